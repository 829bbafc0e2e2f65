// Removes the waiting jobs of one partition, for AlterJobs (ADR 440).

import { ErrorCode } from "../../../base/error_code.ts";
import { truncateGroupId } from "../../coordinator/groups.ts";
import type { JobsError, OpenedQueue } from "./job_requests.ts";

/** The waiting jobs of a tracked queue that one request removes. Each gets an outcome. */
const trackedJobsMax = 20_000;
const countMax = 0x7fffffff;

/**
 * `firstEnd` is the log's end at the caller's first request, or 0 in that request. It is the `nextOffset` of
 * each response but the last, so that senders cannot keep a clear from ending.
 */
export function clearJobs(
  { state, loaded, supplies: { host }, end: logEnd }: OpenedQueue,
  firstEnd: number,
): { readonly counts: number[]; readonly nextOffset: number } | JobsError {
  const end = firstEnd > 0 ? Math.min(firstEnd, logEnd) : logEnd;
  state.trim(host.partitions.logStartOf(loaded.slot), loaded.rules, host.now);
  const { count, isDone } = state.clear(end, loaded.rules, host.now, trackedJobsMax);
  loaded.markChanged();
  if (isDone || count > 0)
    return { counts: [Math.min(count, countMax)], nextOffset: isDone ? -1 : end };
  const errorMessage = `queue ${truncateGroupId(loaded.group)} cannot be cleared now, because its leader has not read all of its jobs; check "pyralog health", and try again`;
  return { errorCode: ErrorCode.REQUEST_TIMED_OUT, errorMessage };
}
