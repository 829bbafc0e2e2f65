// Applies select/reset_state.ts to the state that a group's coordinator has stored.

import { ErrorCode } from "../../base/error_code.ts";
import type { PartitionIndex, TopicId } from "../../base/ids.ts";
import { coveredEnd, runsOf } from "../../contracts/log/share.ts";
import type { JobEffect } from "../../text/job_effect.ts";
import { type Operation, planReset, type Shard } from "../coordinator/coordinator.ts";
import type { ClusterImage } from "../metadata/metadata.ts";
import { effectOfReset, type PagedState, skipTo } from "./select/reset_state.ts";
import { noGaps } from "../../contracts/operations/offset_gaps.ts";

interface PartitionKey {
  readonly topicId: TopicId;
  readonly partition: PartitionIndex;
}

/** Returns null unless a worker or a reset has given the partition a start offset. */
function pagedStateOf({ shares }: Shard, id: string, { topicId, partition }: PartitionKey) {
  const group = shares.byId.get(id);
  const state = group?.partitions.get(topicId)?.get(partition);
  if (state === undefined || state.startOffset < 0) return null;
  return { state, pages: [...(group?.backoffs.get(topicId)?.get(partition)?.values() ?? [])] };
}

export interface ResetTarget extends PartitionKey {
  readonly startOffset: number;
  /** If the partition is past the offset already, it stays as it is. */
  readonly skipsAhead: boolean;
}

/** Like `planReset`, but keeps the later deliveries of a partition that skips ahead. */
export function planResets(
  shard: Shard,
  operation: Operation,
  group: string,
  targets: readonly ResetTarget[],
): number {
  const { shares } = shard;
  const entries = targets.map((target) => {
    return { ...target, paged: target.skipsAhead ? pagedStateOf(shard, group, target) : null };
  });
  const forgotten = entries.filter(({ paged }) => paged === null);
  const code = planReset(shares, operation, group, forgotten);
  if (code !== ErrorCode.NONE) return code;
  for (const { topicId, partition, startOffset: target, paged } of entries) {
    if (paged === null || target <= paged.state.startOffset) continue;
    const { state } = paged;
    // A load cuts the state off where its epoch has ended, and the target may be in a later epoch.
    const isInEpoch = target <= coveredEnd({ ...state, runs: runsOf(state) });
    const value = {
      ...state,
      ...skipTo(paged, target).state,
      deadCount: 0,
      deletedCount: 0,
      // As in any reset, the new ID rejects the saves of the current leader.
      stateId: shares.state.random.id(),
      bootId: 0,
      logEpoch: isInEpoch ? state.logEpoch : -1,
    };
    shares.write(operation, { kind: "share-partition", group, topicId, partition, value });
  }
  return code;
}

/**
 * What a reset to `target` would do. A null target deletes the state, after which the group starts where
 * its config says. `lag` is the number of unfinished jobs.
 */
export function previewReset(
  image: ClusterImage,
  shard: Shard,
  group: string,
  key: PartitionKey & { readonly lag: number },
  target: number | null,
): JobEffect {
  const slot = image.topicById(key.topicId)?.slotOf(key.partition);
  const logStart = slot === undefined ? 0 : image.logStartOf(slot);
  const gaps = slot === undefined ? noGaps : image.offsetGapsOf(slot);
  const { offsetReset } = image.configs.shareRules(group);
  const paged: PagedState | null =
    pagedStateOf(shard, group, key) ??
    (offsetReset === "earliest"
      ? { state: { ...unread, startOffset: logStart }, pages: [] }
      : null);
  if (paged === null) return { repeated: 0, skipped: 0, isUpperBound: false };
  if (target !== null) return effectOfReset(paged, logStart, Math.max(target, logStart), gaps);
  const replay = effectOfReset(paged, logStart, logStart, gaps);
  if (offsetReset === "earliest") return replay;
  // A Kafka client starts at the end, but the first use by one of our workers may select the oldest job.
  return { repeated: replay.repeated, skipped: Math.max(0, key.lag), isUpperBound: true };
}

export const unread = { runs: [], packedRuns: [], deadCount: 0, deletedCount: 0 };
