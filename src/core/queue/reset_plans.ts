// Applies select/reset_state.ts to the state that a group's coordinator has stored.

import { ErrorCode } from "../../base/error_code.ts";
import type { PartitionIndex, TopicId } from "../../base/ids.ts";
import { coveredEnd, runsOf } from "../../contracts/log/share.ts";
import { release11Level } from "../../contracts/operations/features.ts";
import type { JobEffect } from "../../text/job_effect.ts";
import { type Operation, planReset, type Shard } from "../coordinator/coordinator.ts";
import type { ClusterImage } from "../metadata/metadata.ts";
import {
  countKeptDropped,
  effectOfReset,
  lacksDroppedJobs,
  markUnscanned,
  type PagedState,
  rewindTo,
  skipTo,
} from "./select/reset_state.ts";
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
  /** The caller accepts that canceled jobs and duplicates may run. */
  readonly runsCanceled: boolean;
}

function logStartOf(image: ClusterImage, { topicId, partition }: PartitionKey): number {
  const slot = image.topicById(topicId)?.slotOf(partition);
  return slot === undefined ? 0 : image.logStartOf(slot);
}

/** Returns the state that a reset changes, or null if the reset replaces it with a new one. */
function keptStateOf(image: ClusterImage, shard: Shard, group: string, target: ResetTarget) {
  const paged = pagedStateOf(shard, group, target);
  const canRewind = image.featureLevel >= release11Level && target.startOffset >= 0;
  return target.skipsAhead || (canRewind && paged?.state.tracked) ? paged : null;
}

/** Returns why a reset could run a canceled job or a duplicate without its caller's consent, or null. */
export function findUnsafeReset(
  image: ClusterImage,
  shard: Shard,
  group: string,
  targets: readonly ResetTarget[],
): string | null {
  for (const target of targets) {
    if (target.skipsAhead || target.runsCanceled) continue;
    const state = keptStateOf(image, shard, group, target)?.state;
    const from = Math.max(target.startOffset, logStartOf(image, target));
    if (state === undefined || !lacksDroppedJobs(state, from)) continue;
    const { droppedFrom = -1 } = state.tracked ?? {};
    const known = droppedFrom < 0 ? coveredEnd(state) : droppedFrom;
    const topic = image.topicById(target.topicId)?.name ?? "";
    return `the queue does not know which jobs of ${topic} below offset ${known} were canceled or duplicates, so they could run; reset it to that offset or later, or accept that with runCanceled (--run-canceled)`;
  }
  return null;
}

/**
 * Like `planReset`, but keeps the later deliveries of a partition that skips ahead, and what a tracked queue
 * has decided.
 */
export function planResets(
  image: ClusterImage,
  shard: Shard,
  operation: Operation,
  group: string,
  targets: readonly ResetTarget[],
): number {
  const { shares } = shard;
  const entries = targets.map((target) => {
    return { ...target, paged: keptStateOf(image, shard, group, target) };
  });
  const forgotten = entries.filter(({ paged }) => paged === null);
  const code = planReset(shares, operation, group, forgotten);
  if (code !== ErrorCode.NONE) return code;
  for (const { topicId, partition, startOffset: target, skipsAhead, paged } of entries) {
    if (paged === null || (skipsAhead && target <= paged.state.startOffset)) continue;
    const state =
      image.featureLevel >= release11Level ? markUnscanned(paged.state, target) : paged.state;
    // A load cuts the state off where its epoch has ended, and the target may be in a later epoch.
    const isInEpoch = target <= coveredEnd({ ...state, runs: runsOf(state) });
    const value = {
      ...state,
      ...(skipsAhead ? skipTo({ ...paged, state }, target).state : rewindTo(state, target)),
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
  const logStart = logStartOf(image, key);
  const gaps = slot === undefined ? noGaps : image.offsetGapsOf(slot);
  const { offsetReset } = image.configs.shareRules(group);
  const paged: PagedState | null =
    pagedStateOf(shard, group, key) ??
    (offsetReset === "earliest"
      ? { state: { ...unread, startOffset: logStart }, pages: [] }
      : null);
  if (paged === null)
    return { repeated: 0, skipped: 0, isUpperBound: false, mayRunCanceled: false };
  const from = Math.max(target ?? 0, logStart);
  const effect = effectOfReset(paged, logStart, from, gaps);
  const { state } = paged;
  const isBackward = from <= Math.max(state.startOffset, logStart);
  const droppedCount = isBackward ? countKeptDropped(paged, from) : 0;
  const isLacking = isBackward && lacksDroppedJobs(state, from);
  if (target !== null)
    return {
      ...effect,
      repeated: Math.max(0, effect.repeated - droppedCount),
      mayRunCanceled: isLacking,
    };
  const replay = { ...effect, mayRunCanceled: isLacking || droppedCount > 0 };
  if (offsetReset === "earliest") return replay;
  // A Kafka client starts at the end, but the first use by one of our workers may select the oldest job.
  return { ...replay, skipped: Math.max(0, key.lag), isUpperBound: true };
}

export const unread = { runs: [], packedRuns: [], deadCount: 0, deletedCount: 0 };
