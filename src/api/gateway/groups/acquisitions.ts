// Lets the concurrent receives of a queue share one ShareFetch, and divides the records that it acquires
// among them (ADR 310). The leader applies its limits to the whole response, and no receive gets more than
// a part of it, so a suspect that is alone in the response is also alone at its worker.
//
// A receive gets an empty result only from a fetch that has acquired nothing:
// 1. Three receives share a fetch for three records, and the leader returns one, because it is large.
// 2. The first receive gets that record.
// 3. The other two fetch again at once. Each is alone, because the last response served only one.

import type {
  ShareFetchRequest,
  ShareFetchResponse,
} from "../../../../proto/kafka/78_share_fetch.ts";
import { elementAt } from "../../../base/arrays.ts";
import { type NodeId, offset } from "../../../base/ids.ts";
import { recordBytesOf } from "../../../server/access/quotas/record_bytes.ts";
import { AcquiredRecords } from "../../../server/requests/acquired_records.ts";
import { shuttingDown } from "../problems.ts";
import { partitionsIn } from "../routing.ts";
import { commonSession, type Member, TurnGroups } from "./turn_groups.ts";

export type Fetched = ShareFetchResponse["responses"][number]["partitions"][number];

export interface Demand extends Member {
  readonly leader: NodeId;
  readonly maxRecords: number;
  /** Fires when the client has left. */
  readonly signal: AbortSignal;
  /** Builds the request of all demands with this key. */
  readonly requestOf: (holder: string, maxRecords: number) => ShareFetchRequest;
  /** Releases the memory that the receive has reserved, because the leader waits for room. */
  onWait(): void;
}

/** One receive's part of a response. */
export interface Portion {
  readonly holder: string;
  readonly response: ShareFetchResponse;
  /** They list only its own ranges. If another client has left, those can exceed `maxRecords`. */
  readonly partitions: readonly Fetched[];
  /** Its part of the response's records, for its quota. */
  readonly bytes: number;
  /** Call once, after copying the records. They stay charged until every portion is released. */
  readonly release: () => void;
}

interface Waiting extends Demand {
  readonly result: PromiseWithResolvers<Portion>;
}

const groups = new TurnGroups<Waiting>(send);

/** Rejects with a `Problem` if the leader does not respond. */
export function acquire(demand: Demand): Promise<Portion> {
  const result = Promise.withResolvers<Portion>();
  demand.session.park();
  groups.add({ ...demand, result });
  return result.promise;
}

/** Otherwise it fails, and gets no records, which would stay locked and lose a delivery. */
function canContinue({ signal, session, result }: Waiting): boolean {
  try {
    if (signal.aborted) throw shuttingDown();
    session.checkAccess();
    return true;
  } catch (error) {
    result.reject(error);
    return false;
  }
}

async function send(all: readonly Waiting[]): Promise<void> {
  const members = all.filter(canContinue);
  if (members.length === 0) return;
  const { session, leader, requestOf } = elementAt(members, 0);
  const holder = crypto.getRandomValues(new Uint8Array(8)).toHex();
  const acquired = new AcquiredRecords(session.gateway.budgets.responses, session.owner, () => {
    for (const member of members) member.onWait();
  });
  const maxRecords = members.reduce((sum, member) => sum + member.maxRecords, 0);
  const deserted = new AbortController();
  const onLeft = (): void => {
    if (members.every(({ signal }) => signal.aborted)) deserted.abort();
  };
  for (const { signal } of members) signal.addEventListener("abort", onLeft);
  try {
    const response = await commonSession(members, "some").requestAt(
      leader,
      "ShareFetch",
      requestOf(holder, maxRecords),
      deserted.signal,
      { acquired },
    );
    distribute(members.filter(canContinue), holder, response, acquired);
  } catch (error) {
    acquired.resize(0);
    for (const { result } of members) result.reject(error);
  } finally {
    for (const { signal } of members) signal.removeEventListener("abort", onLeft);
  }
}

function distribute(
  members: readonly Waiting[],
  holder: string,
  response: ShareFetchResponse,
  acquired: AcquiredRecords,
): void {
  if (members.length === 0) return acquired.resize(0);
  const all = partitionsIn(response.responses);
  const portions = divide(all, members);
  const total = portions.reduce((sum, { count }) => sum + count, 0);
  const served = total === 0 ? members.map(() => ({ partitions: all, count: 0 })) : portions;
  const recordBytes = recordBytesOf(response.responses);
  let holderCount = served.length;
  const release = (): void => {
    if (--holderCount === 0) acquired.resize(0);
  };
  for (const [i, { partitions, count }] of served.entries()) {
    const bytes = Math.ceil((recordBytes * count) / Math.max(1, total));
    elementAt(members, i).result.resolve({ holder, response, partitions, bytes, release });
  }
  groups.sendInGroups(members.slice(served.length), served.length);
}

/** Fills the members in order, and returns the portions that have a record. The last member takes the rest. */
function divide(all: readonly Fetched[], members: readonly Demand[]) {
  const portions: { partitions: Fetched[]; count: number }[] = [];
  let room = 0;
  for (const fetched of all) {
    let ranges: Fetched["acquiredRecords"][number][] = [];
    for (const range of fetched.acquiredRecords)
      for (let at: number = range.firstOffset; at <= range.lastOffset;) {
        if (room === 0) {
          const isLast = portions.length === members.length - 1;
          room = isLast ? Infinity : elementAt(members, portions.length).maxRecords;
          portions.push({ partitions: [], count: 0 });
          ranges = [];
        }
        const portion = elementAt(portions, portions.length - 1);
        if (ranges.length === 0) portion.partitions.push({ ...fetched, acquiredRecords: ranges });
        const count = Math.min(room, range.lastOffset + 1 - at);
        ranges.push({ ...range, firstOffset: offset(at), lastOffset: offset(at + count - 1) });
        portion.count += count;
        room -= count;
        at += count;
      }
  }
  return portions;
}
