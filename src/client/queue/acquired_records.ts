// Decodes the records that a share fetch has acquired in one partition.
//
// A batch can kill the process that decodes it. The leader does not count a provisional delivery until the
// worker has renewed it, so its batch is decoded only after that. Otherwise it would return forever.

import type { ShareFetchResponse } from "../../../proto/kafka/78_share_fetch.ts";
import { viewOf } from "../../base/arrays.ts";
import { Attribute } from "../../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchesOf,
  batchLeaderEpoch,
} from "../../wire/batch.ts";
import { keyOf, type PartitionId } from "../consumer/offsets.ts";
import { checkBatch, decodeBatch } from "../records/fetched_batch.ts";
import type { ConsumedRecord } from "../records/records.ts";

export type FetchedPartition = ShareFetchResponse["responses"][number]["partitions"][number];

/** Returns undefined if the offset has no record. @throws CorruptBatchError */
export type Decode = () => ConsumedRecord | undefined;

/**
 * Returns each acquired record by its offset, or for a provisional one the function that decodes it. A
 * response can have whole batches, of which the worker has acquired only a few records.
 * @throws CorruptBatchError
 */
export function recordsIn(source: PartitionId, { records, acquiredRecords }: FetchedPartition) {
  const location = keyOf(source);
  const counted = acquiredRecords.filter(({ isProvisional }) => !isProvisional);
  const provisional = acquiredRecords.filter(({ isProvisional }) => isProvisional);
  const first = counted[0]?.firstOffset ?? 0;
  const last = counted.at(-1)?.lastOffset ?? -1;
  const isWanted = (offset: number): boolean => first <= offset && offset <= last;
  const byOffset = new Map<number, ConsumedRecord | Decode>();
  let leaderEpoch = 0;
  for (const batch of batchesOf(records)) {
    checkBatch(location, batch);
    const view = viewOf(batch);
    leaderEpoch = batchLeaderEpoch(view, 0);
    if ((batchAttributes(view, 0) & Attribute.control) !== 0) continue;
    const from = batchBaseOffset(view, 0);
    const to = batchEndOffset(view, 0);
    const isCounted =
      provisional.length === 0 ||
      counted.some((each) => each.firstOffset < to && from <= each.lastOffset);
    if (isCounted)
      for (const record of decodeBatch(location, batch, isWanted))
        byOffset.set(record.offset, record);
    for (const { firstOffset, lastOffset } of provisional)
      for (let at = Math.max(from, firstOffset); at < to && at <= lastOffset; at += 1)
        if (!byOffset.has(at))
          byOffset.set(at, () => decodeBatch(location, batch, (offset) => offset === at)[0]);
  }
  return { records: byOffset, leaderEpoch };
}
