// A delayed record with `pyralog-if-exists` "skip" or "rerun" leaves a waiting record of its ID as it is. A batch
// must keep its offsets, so a *filler* is stored instead: a tombstone without effect, which says what was
// kept. The sender gets that record's due time, also in the response to a retry.

import { hasBytesAt, viewOf } from "../../base/arrays.ts";
import type { Steps } from "../../base/steps.ts";
import { JobHeader } from "../../contracts/log/jobs.ts";
import { batchBaseOffset, batchHeaderBytes, RecordCursor } from "../../wire/batch.ts";
import { textHeader, textOf, unwrap } from "../../wire/delayed_records.ts";
import { type NewRecord, type RecordHeader, recordAt } from "../../wire/records.ts";
import type { DelayLog } from "./delay_log.ts";
import { readBatchesAt } from "./record_reads.ts";

/** The due time in Unix ms if the leader has it in memory, and otherwise the record's offset. */
export type Kept = { readonly due: number } | { readonly offset: number };

/** It starts with 0, like the keys of the outbox, but has another size. */
const fillerKey = Uint8Array.of(0);
const dueHeader = "pyralog-kept-due";
const offsetHeader = "pyralog-kept-offset";

export function yieldsToWaiting(headers: readonly RecordHeader[]): boolean {
  const header = headers.findLast(({ key }) => key === JobHeader.ifExists);
  return header !== undefined && ["skip", "rerun"].includes(textOf(header.value));
}

export function fillerOf(kept: Kept): NewRecord {
  const header =
    "due" in kept ? textHeader(dueHeader, kept.due) : textHeader(offsetHeader, kept.offset);
  return { key: fillerKey, value: null, headers: [header], timestamp: -1 };
}

function* recordsOf(batch: Uint8Array): Iterable<readonly [RecordCursor, Uint8Array]> {
  const records = batch.subarray(batchHeaderBytes);
  for (const cursor = new RecordCursor(batch, records); cursor.next();) yield [cursor, records];
}

/** Whether a filler can have been stored for this batch of a client. */
export function mayHaveFillers(sent: Uint8Array): boolean {
  for (const record of recordsOf(sent))
    if (yieldsToWaiting(recordAt(...record).headers)) return true;
  return false;
}

/** By index in a stored batch. */
export function fillersIn(batch: Uint8Array): Map<number, Kept> {
  const found = new Map<number, Kept>();
  const records = batch.subarray(batchHeaderBytes);
  for (const cursor = new RecordCursor(batch, records); cursor.next();) {
    const { hasValue, keyStart, keyEnd, offsetDelta } = cursor;
    if (hasValue || !hasBytesAt(records, keyStart, keyEnd - keyStart, fillerKey)) continue;
    for (const { key, value } of recordAt(cursor, records).headers) {
      const number = Number(textOf(value));
      found.set(offsetDelta, key === dueHeader ? { due: number } : { offset: number });
    }
  }
  return found;
}

/** For a retry: reads the fillers of the batch that was stored at `base`. */
export function* readFillers(log: DelayLog, base: number): Steps<Map<number, Kept>> {
  const [batch] = yield* readBatchesAt(log, base);
  const isStored = batch !== undefined && batchBaseOffset(viewOf(batch), 0) === base;
  return isStored ? fillersIn(batch) : new Map();
}

/** Returns the due times by index. They lack a record that compaction has removed meanwhile. */
export function* keptTimesOf(log: DelayLog, fillers: ReadonlyMap<number, Kept>) {
  const wanted = new Set(fillers.values().flatMap((of) => ("due" in of ? [] : [of.offset])));
  const byOffset = new Map<number, number>();
  for (const at of wanted)
    for (const batch of yield* readBatchesAt(log, at))
      for (const [cursor, records] of recordsOf(batch))
        if (wanted.delete(cursor.offset))
          byOffset.set(cursor.offset, unwrap(recordAt(cursor, records)).deliverAt ?? -1);
  const timeOf = (kept: Kept) => ("due" in kept ? kept.due : (byOffset.get(kept.offset) ?? -1));
  return new Map(fillers.entries().map(([index, kept]) => [index, timeOf(kept)]));
}
