// Finds the waiting records of given IDs, in the window or in the log.

import type { Steps } from "../../base/steps.ts";
import { batchesOf } from "../../wire/batch.ts";
import type { DelayLog } from "./delay_log.ts";
import type { DelayState } from "./delay_state.ts";
import { idText } from "./open_transactions.ts";

/** Returns the batches from the one with this offset on, which are valid until the next wait. */
export function* readBatchesAt(log: DelayLog, offset: number): Steps<Uint8Array[]> {
  const { partitions } = log.host;
  // The limit of a read must be the end of a batch.
  const committedEnd = partitions.highWatermarkOf(log.slot);
  const limit = offset < committedEnd ? committedEnd : partitions.endOf(log.slot);
  return [...batchesOf((yield* log.read(offset, limit, 1)).records)];
}

/**
 * Returns what `pick` makes of the key, value and headers of each ID's waiting record, by `idText`. The
 * result describes the state at the return, and IDs in one batch share a read.
 */
export function* findRecords<T extends object | number | null>(
  log: DelayLog,
  state: DelayState,
  ids: readonly Uint8Array[],
  pick: (payload: Uint8Array, offset: number) => T,
): Steps<Map<string, T>> {
  /** Undefined if a read has not found the record. It was replaced, and then compacted away. */
  const byOffset = new Map<number, T | undefined>();
  for (;;) {
    const found = new Map<string, T>();
    const missing = new Set<number>();
    for (const id of ids) {
      const at = state.ids.select(id);
      if (at < 0) continue;
      if (!byOffset.has(at)) {
        const payload = state.window.payloadAt(at);
        if (payload === undefined) missing.add(at);
        else byOffset.set(at, pick(payload, at));
      }
      const value = byOffset.get(at);
      if (value !== undefined) found.set(idText(id), value);
    }
    if (missing.size === 0) return found;
    for (const at of [...missing].sort((a, b) => a - b)) {
      if (byOffset.has(at)) continue;
      const batches = yield* readBatchesAt(log, at);
      byOffset.set(at, undefined);
      for (const { offset, payload } of state.waitingIn(batches, (each) =>
        missing.has(each.offset),
      ))
        byOffset.set(offset, pick(payload, offset));
    }
  }
}
