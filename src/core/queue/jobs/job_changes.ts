// What AlterJobs does with a queue that `JobRequests` has opened.

import type {
  AlterJobsRequest,
  AlterJobsResponse,
} from "../../../../proto/kafka/1071_alter_jobs.ts";
import { noTopicId } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import { JobAction, JobState, jobsPerRequestMax } from "../../../contracts/log/jobs.ts";
import { release11Level } from "../../../contracts/operations/features.ts";
import type { TrackedJobs } from "../select/tracked_jobs.ts";
import { clearJobs } from "./job_clearing.ts";
import { cancelDelayed } from "./delayed_jobs.ts";
import { isJobsError, type JobsError, type OpenedQueue } from "./job_requests.ts";
import { searchJobs } from "./job_search.ts";

type Altered = Pick<AlterJobsResponse, "counts" | "nextOffset" | "nextDelayedOffset">;

const encoder = new TextEncoder();

export function* alterJobs(
  opened: OpenedQueue,
  request: AlterJobsRequest,
): Steps<Altered | JobsError> {
  if (request.action === JobAction.clear) {
    const cleared = clearJobs(opened, request.fromOffset);
    return isJobsError(cleared) ? cleared : { ...cleared, nextDelayedOffset: -1 };
  }
  const { ids, key, token, delayedFrom, delayedIds } = request;
  const { tracked, loaded } = opened;
  for (const id of delayedIds) if (tracked && lacksCancel(tracked, id)) tracked.markCanceled(id);
  if (delayedIds.length > 0) loaded.markChanged();
  const delayed =
    delayedFrom < 0
      ? { queue: opened, counts: [], nextOffset: -1 }
      : yield* cancelDelayed(opened, { ids, key, token, fromOffset: delayedFrom });
  if (isJobsError(delayed)) return delayed;
  const { queue, nextOffset: nextDelayedOffset } = delayed;
  const earlier = countsOf(queue, request);
  const altered =
    nextDelayedOffset < 0
      ? yield* alterQueued(queue, request, earlier)
      : { counts: [earlier.of(0)], nextOffset: request.fromOffset };
  if (isJobsError(altered)) return altered;
  const counts = altered.counts.map((count, i) => count + (delayed.counts[i] ?? 0));
  return { counts, nextOffset: altered.nextOffset, nextDelayedOffset };
}

/**
 * With a delay topic in the order, its leader has had the outcome stored, and a newer one may follow it. But a
 * client may have canceled the delayed job just before the order began.
 */
function lacksCancel(tracked: TrackedJobs, id: Uint8Array): boolean {
  const { order, outcomes } = tracked;
  const latest = order.link === null ? undefined : outcomes.latestOf(tracked.digestOf(id));
  return latest === undefined || (latest.offset >= 0 && latest.offset < order.checksFrom);
}

/** What the attempts of one cancel request have canceled so far, by the index of the count in its response. */
function countsOf({ tracked, supplies }: OpenedQueue, { action, token }: AlterJobsRequest) {
  const isStored =
    action === JobAction.cancel && supplies.host.image.featureLevel >= release11Level;
  const store = isStored && token !== noTopicId ? tracked : null;
  const digestOf = (index: number) => store?.digestOf(encoder.encode(token + index)).id ?? 0;
  return {
    of: (index: number): number => store?.cancelCounts.of(digestOf(index)) ?? 0,
    /** Call it in the step that cancels the jobs, so that one save has both. */
    set: (index: number, count: number): void => store?.cancelCounts.set(digestOf(index), count),
  };
}

function* alterQueued(
  queue: OpenedQueue,
  { action, reason, ids, offsets, key, fromOffset }: AlterJobsRequest,
  earlier: ReturnType<typeof countsOf>,
): Steps<{ readonly counts: number[]; readonly nextOffset: number } | JobsError> {
  const { state, tracked, loaded, supplies } = queue;
  const alter = (offset: number): boolean => {
    const { now } = supplies.host;
    loaded.markChanged();
    if (action === JobAction.cancel) return tracked?.cancel(offset) === true;
    const job = state.describe(offset, null, loaded.rules);
    if (job?.state !== JobState.retrying) return false;
    if (action === JobAction.retry) state.retry(offset, now);
    else state.reject(offset, reason || job.error, loaded.rules, now);
    return true;
  };
  if (key === null) {
    // A retry must not cancel a job that was sent after the first attempt.
    const counts = [...ids, ...offsets].map((job, i) => {
      const known = earlier.of(i);
      if (known > 0) return known;
      const selected = typeof job === "number" ? [job] : (tracked?.offsetsOf(job) ?? []);
      const count = selected.filter(alter).length;
      if (count > 0) earlier.set(i, count);
      return count;
    });
    return { counts, nextOffset: -1 };
  }
  const states = JobState.retrying | (action === JobAction.cancel ? JobState.waiting : 0);
  const known = earlier.of(0);
  let count = 0;
  const found = yield* searchJobs(queue, { states, key, fromOffset }, ({ offset }) => {
    if (alter(offset)) earlier.set(0, known + (count += 1));
    return count < jobsPerRequestMax;
  });
  return isJobsError(found) ? found : { counts: [known + count], ...found };
}
