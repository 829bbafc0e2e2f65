// Leaves a gap in the offsets of a topic before its failover, so that no new record gets the offset of a lost
// one (ADR 386). A reader that was ahead of the copy is then inside the gap, and continues after it.

import { keyOf, type PartitionId } from "../admin/admin.ts";
import { elementAt, viewOf } from "../base/arrays.ts";
import { ErrorCode } from "../base/error_code.ts";
import { KafkaError, type TopicMetadata } from "../client/client.ts";
import { atLeader, gapsOf } from "../client/internal.ts";
import { Attribute } from "../contracts/log/batch_summary.ts";
import {
  failoverGapDefault,
  formatGaps,
  gapsWithin,
  type OffsetGaps,
} from "../contracts/operations/offset_gaps.ts";
import { batchAttributes, batchEndOffset, batchRecordsCount } from "../wire/batch.ts";
import { buildMarkedGap, offsetsPerBatchMax } from "../wire/mirrored_batches.ts";
import {
  appendBatches,
  type Cluster,
  forEachConcurrently,
  type OffsetRange,
  partitionsOf,
} from "./cluster.ts";

/** More than the batches of a gap of the default size. */
const stepsMax = 8;

/** Appends `size` unused offsets to each partition, and returns the topic's new `offsetGapsConfig`. */
export async function leaveGaps(
  destination: Cluster,
  topic: TopicMetadata,
  size: number,
): Promise<string> {
  const all: OffsetGaps[] = [];
  await forEachConcurrently(partitionsOf(topic), (id) =>
    atLeader(destination.network, id, async (node) => {
      const range = await destination.range(id);
      const from = await findGapStart(destination, id, range, size);
      const to = range.end + size;
      const gap = buildMarkedGap(range.end, to, Date.now());
      const batches = gap.map((batch) => ({ ...id, topicId: topic.topicId, batch }));
      const error = (await appendBatches(node, batches)).find((each) => each !== null);
      // A mirror that is still running has appended first.
      if (error?.code === ErrorCode.OFFSET_OUT_OF_RANGE)
        throw new KafkaError(error.code, keyOf(id), 'stop "pyralog mirror" first', true);
      if (error) throw error;
      // The copy may end before, or inside, a gap of its source.
      all[id.partition] = [...gapsWithin(gapsOf(topic, id.partition), 0, from), { from, to }];
    }),
  );
  return formatGaps(all);
}

/**
 * Returns the `offsetGapsConfig` of a topic that gets no new gap, and whose partitions have these `ends`, or -1
 * if unavailable. It has what an earlier attempt has left, and none of the offsets that new records will get.
 */
export async function findGaps(
  destination: Cluster,
  topic: TopicMetadata,
  ends: readonly number[],
): Promise<string> {
  const all: OffsetGaps[] = [];
  await forEachConcurrently(partitionsOf(topic), async (id) => {
    const to = elementAt(ends, id.partition);
    const from =
      to < offsetsPerBatchMax
        ? to
        : await findGapStart(destination, id, await destination.range(id), failoverGapDefault);
    const earlier = gapsWithin(gapsOf(topic, id.partition), 0, from);
    all[id.partition] = from < to ? [...earlier, { from, to }] : earlier;
  });
  return all.every((gaps) => gaps.length === 0) ? "" : formatGaps(all);
}

/** An interrupted failover has left unused offsets at the end, which belong to the same gap. */
async function findGapStart(
  destination: Cluster,
  id: PartitionId,
  { start, end }: OffsetRange,
  size: number,
): Promise<number> {
  const isUnused = async (from: number, to: number): Promise<boolean> => {
    for (let at = from; at < to;) {
      const { records } = await destination.fetchOne(id, at);
      if (records.length === 0) return false;
      const view = viewOf(records);
      const isMarker = (batchAttributes(view, 0) & Attribute.control) !== 0;
      if (!isMarker && batchRecordsCount(view, 0) > 0) return false;
      at = batchEndOffset(view, 0);
    }
    return true;
  };
  let from = end;
  // It has appended some batches of a gap, or all of them.
  for (const step of [size, offsetsPerBatchMax])
    for (let count = 0; count < stepsMax && from - step >= start; count += 1) {
      if (!(await isUnused(from - step, from))) break;
      from -= step;
    }
  return from;
}
