// Lists a topic's waiting records, and cancels those of a key. The leader has no index by key or by due
// time, and reads a bounded part of the delay topic for each request, so one call can send several.

import { topicId } from "../base/ids.ts";
import { listedRecordsMax } from "../contracts/log/delays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { newCancelToken, type WaitingRecord, waitingRecordOf } from "./delays.ts";
import { checkResult, type Endpoint } from "./endpoint.ts";

export interface DelayedQuery {
  /** Only the records that are delivered with this key. */
  readonly key?: Uint8Array | undefined;
  /** From 1 to 1,000. Default 100. A page also ends at about 1 MiB. */
  readonly limit?: number | undefined;
  /** The `next` of the previous page. */
  readonly after?: string | undefined;
}

export interface DelayedPage {
  /** A schedule is one record, with its next time. */
  readonly records: readonly WaitingRecord[];
  /** Null on the last page. */
  readonly next: string | null;
}

interface Place {
  readonly deliverAt: number;
  readonly order: number;
}

const end: Place = { deliverAt: Number.MAX_SAFE_INTEGER, order: 0 };

function compare(a: Place, b: Place): number {
  return a.deliverAt - b.deliverAt || a.order - b.order;
}

/** Throws INVALID_REQUEST for a limit or a cursor that is not valid. */
function parseQuery(leader: Endpoint, { key, limit = 100, after }: DelayedQuery, cursor: RegExp) {
  const invalid = (message: string) => leader.errorOf(ErrorCode.INVALID_REQUEST, "", message);
  if (!Number.isInteger(limit) || limit < 1 || limit > listedRecordsMax)
    throw invalid(`limit must be a whole number from 1 to ${listedRecordsMax}`);
  const parts = after === undefined ? [] : cursor.exec(after)?.slice(1).map(Number);
  if (parts === undefined) throw invalid("the cursor is not the `next` of a page of this listing");
  return { key: key ?? null, limit, parts };
}

async function request(
  leader: Endpoint,
  query: { topic: string; key: Uint8Array | null; limit: number; fromOffset: number },
  range: readonly [after: Place, until: Place] | null,
) {
  const [after, until] = range ?? [end, end];
  const response = await leader.call("ListDelayed", {
    ...query,
    isByDueTime: range !== null,
    afterDeliverAt: after.deliverAt,
    afterOrder: after.order,
    untilDeliverAt: until.deliverAt,
    untilOrder: until.order,
  });
  return checkResult(leader, response, `topic ${query.topic}`);
}

/**
 * Returns one page of waiting records in the order of delivery. The first pages without a key come from
 * the leader's memory. Any other page can cost a read of all waiting records.
 */
export async function listDelayed(
  leader: Endpoint,
  topic: string,
  query: DelayedQuery = {},
): Promise<DelayedPage> {
  const { key, limit, parts } = parseQuery(leader, query, /^(\d{1,15})-(\d{1,15})$/);
  const after = { deliverAt: parts[0] ?? -1, order: parts[1] ?? -1 };
  let found: (Place & { readonly record: WaitingRecord })[] = [];
  let until = end;
  for (let fromOffset = 0; fromOffset >= 0;) {
    const part = await request(leader, { topic, key, limit, fromOffset }, [after, until]);
    const added = part.records.map(({ payload, ...place }) => ({
      ...place,
      record: waitingRecordOf(payload),
    }));
    if (part.isTruncated) until = added.at(-1) ?? until;
    const byId = new Map([...found, ...added].map((each) => [each.record.id, each]));
    found = [...byId.values()].filter((each) => compare(each, until) <= 0).sort(compare);
    if (found.splice(limit).length > 0) until = found.at(-1) ?? until;
    fromOffset = part.nextOffset;
  }
  const next = until === end ? null : `${until.deliverAt}-${until.order}`;
  return { records: found.map(({ record }) => record), next };
}

/**
 * Returns one page of waiting records in the order in which they are stored. All pages together read each
 * record once, so use this to visit them all. A page can be empty before the last one. A record that waits
 * throughout is in at least one page, and an ID can repeat, in which case its later record counts.
 */
export async function scanDelayed(
  leader: Endpoint,
  topic: string,
  query: DelayedQuery = {},
): Promise<DelayedPage> {
  const { key, limit, parts } = parseQuery(leader, query, /^(\d{1,15})$/);
  const part = await request(leader, { topic, key, limit, fromOffset: parts[0] ?? 0 }, null);
  return {
    records: part.records.map(({ payload }) => waitingRecordOf(payload)),
    next: part.nextOffset < 0 ? null : String(part.nextOffset),
  };
}

/**
 * Cancels the waiting records and schedules that would be delivered with this key, and returns their number.
 * It reads all waiting records. After an error, some may be canceled, and the call can be repeated.
 * It adds the canceled IDs that it learns to `ids`. The same read covers `otherKeys`, which need feature level 11.
 */
export async function cancelDelayedByKey(
  leader: Endpoint,
  topic: string,
  key: Uint8Array,
  { ids, otherKeys = [] }: { ids?: Uint8Array[]; otherKeys?: readonly Uint8Array[] } = {},
): Promise<number> {
  let count = 0;
  for (let fromOffset = 0; fromOffset >= 0;) {
    const token = topicId(newCancelToken());
    const query = { topic, token, key, fromOffset, otherKeys };
    const response = await leader.call("CancelDelayedByKey", query);
    count += checkResult(leader, response, `topic ${topic}`).canceledCount;
    ids?.push(...response.ids.map((id) => new Uint8Array(id)));
    fromOffset = response.nextOffset;
  }
  return count;
}
