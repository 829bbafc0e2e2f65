// Cancels waiting records by ID or by key. The log orders steps and cancels, so only one of them ends a record.
// The commit of the tombstones also proves that this node is the leader.

import { noBytes } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { cancelsPerRequestMax } from "../../contracts/log/delays.ts";
import { buildBatch, readPayload } from "../../wire/records.ts";
import { cancelHeader } from "./cancel_results.ts";
import { whenEndCommitted } from "./delay_host.ts";
import type { DelayPartition } from "./delay_partition.ts";
import type { Found } from "./listing.ts";
import { idText } from "./open_transactions.ts";
import { confirm, type Done } from "./requests.ts";

interface CancelRequest {
  /** A retry with the same token gets the same results. */
  readonly token: string;
  readonly owner: string;
}

export interface CanceledByKey {
  readonly canceledCount: number;
  /** Empty in the response to a retry. */
  readonly ids: readonly Uint8Array[];
  /** Where the next request continues, or -1 at the end. */
  readonly nextOffset: number;
}

/** `done` gets for each ID whether a record was waiting. */
export function cancelByIds(
  partition: DelayPartition,
  ids: readonly Uint8Array[],
  request: CancelRequest,
  done: Done<boolean[]>,
): void {
  const { ids: table, transactions, cancels } = partition.state;
  const known = (): boolean[] | undefined => {
    const results = cancels.of(request.token);
    return results?.length === ids.length ? results : undefined;
  };
  // A tombstone also ends the record of an open transaction.
  const isWaiting = (id: Uint8Array): boolean =>
    table.select(id) >= 0 || (!transactions.isEmpty && transactions.hasRecord(idText(id)));
  const write = (): void => {
    const earlier = known();
    const results = earlier ?? ids.map(isWaiting);
    commit(partition, earlier ? [] : ids, results, request, (code) => done(code || results));
  };
  inRound(partition, () => (known() ? [] : ids), write, done);
}

/** Cancels up to `cancelsPerRequestMax` records, in a bounded part of the log. */
export function cancelByKey(
  partition: DelayPartition,
  { keys, fromOffset }: { readonly keys: readonly Uint8Array[]; readonly fromOffset: number },
  request: CancelRequest,
  done: Done<CanceledByKey>,
  isPending: () => boolean,
): void {
  const { host } = partition.log;
  const { ids: table, cancels } = partition.state;
  const cancel = (found: Found | null): void => {
    if (found === null) return done(ErrorCode.NOT_LEADER_OR_FOLLOWER);
    const records = found.records.map(({ offset, payload }) => ({
      offset,
      id: readPayload(payload).key ?? noBytes,
    }));
    // A record that was replaced since the scan may have another key now.
    const select = (): Uint8Array[] =>
      cancels.of(request.token)
        ? []
        : records.filter(({ id, offset }) => table.select(id) === offset).map(({ id }) => id);
    const write = (): void => {
      const known = cancels.of(request.token);
      const ids = select();
      // The next request finds what the first attempt has left, or the records that have moved.
      const movedTo = records.map(({ id }) => (ids.includes(id) ? -1 : table.select(id)));
      const rest = [found.nextOffset, ...movedTo].filter((offset) => offset >= 0);
      const nextOffset = known ? fromOffset : rest.length > 0 ? Math.min(...rest) : -1;
      const result = { canceledCount: (known ?? ids).length, ids, nextOffset };
      if (ids.length === 0) return confirm(host, partition, result, done);
      const results = ids.map(() => true);
      commit(partition, ids, results, request, (code) => done(code || result));
    };
    inRound(partition, select, write, done);
  };
  const query = { keys, fromOffset, countMax: cancelsPerRequestMax, range: null };
  partition.list(query, request.owner, cancel, isPending);
}

function inRound(
  { log, rounds }: DelayPartition,
  canceledIds: () => readonly Uint8Array[],
  write: () => void,
  fail: (code: number) => void,
): void {
  if (log.topic.isMirrored) return fail(ErrorCode.POLICY_VIOLATION);
  if (!rounds.isNeeded) return write();
  const resume = (code: number): void => (code === ErrorCode.NONE ? write() : fail(code));
  rounds.hold({ batch: null, canceledIds, resume });
}

/** Appends a tombstone for each ID, and waits until the log is committed. */
function commit(
  { log }: DelayPartition,
  ids: readonly Uint8Array[],
  results: readonly boolean[],
  { token, owner }: CancelRequest,
  done: (code: number) => void,
): void {
  const { partitions, budgets, wall: timestamp } = log.host;
  if (ids.length > 0) {
    const headers = [cancelHeader(token, results)];
    const batch = buildBatch(
      ids.map((key, i) => ({ key, value: null, timestamp, headers: i === 0 ? headers : [] })),
    );
    const code = partitions.checkAppend(log.slot, batch.length);
    if (code !== ErrorCode.NONE) return done(code);
    if (budgets.replication.isExhausted(owner)) return done(ErrorCode.NOT_ENOUGH_REPLICAS);
    log.append(batch, owner);
  }
  whenEndCommitted(log.host, log.slot, done);
}
