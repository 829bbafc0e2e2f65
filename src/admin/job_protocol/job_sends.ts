// The options of a job, which an ordinary write carries as headers, and what its sender asks the queue before
// and after that write (ADR 327).

import { ErrorCode } from "../../base/error_code.ts";
import { type IfExists, JobHeader } from "../../contracts/log/jobs.ts";
import { validateId } from "../delays.ts";
import { checkResult } from "../endpoint.ts";
import { isRejectedByQueue, type JobHost, lookUpDelayedJob, trackingRemedy } from "./jobs.ts";
import type { QueueId } from "../queues.ts";

/** Each needs a tracked queue, except for the ID of a delayed job or a schedule. */
export interface JobOptions {
  /** 1 to 256 bytes. Two jobs with one ID never overlap, and the ID is free once its job has finished. */
  readonly id?: string | undefined;
  /**
   * What happens if the ID has an unfinished job. "skip" drops the new job. "rerun" drops it unless the
   * existing job is running. "replace" cancels the existing job unless it is running. The default is
   * "replace" for a delayed job, and otherwise "skip".
   */
  readonly ifExists?: IfExists | undefined;
  /** From 1, which goes first, to 5. Default 3. */
  readonly priority?: number | undefined;
  /** From 1 to 25. Default: the queue's. */
  readonly attempts?: number | undefined;
  /** The delay before the second attempt. Default: the queue's. */
  readonly backoffMs?: number | undefined;
}

/** When a job enters its queue. */
export type JobTiming = "now" | "delayed" | "scheduled";

export interface Tracking {
  readonly isTracked: boolean;
  readonly isOrdered: boolean;
  /** The cluster keeps one order of the queue's delayed and queued jobs (ADR 400). */
  readonly ordersDelays: boolean;
}

/** How long a sender waits to learn whether its stored job was a duplicate. */
const confirmMs = 5000;
const untracked: Tracking = { isTracked: false, isOrdered: false, ordersDelays: false };

/** Returns the name of an option that only a tracked queue applies, or null. */
export function findTrackedOption(options: JobOptions, timing: JobTiming): string | null {
  const names = ["ifExists", "priority", "attempts", "backoffMs"] as const;
  const name = names.find((each) => options[each] !== undefined);
  return name ?? (timing === "now" && options.id !== undefined ? "id" : null);
}

/** Returns why the queue cannot take a job with these options, or null. The caller checks their ranges. */
export function validateJob(
  { topic }: QueueId,
  options: JobOptions,
  timing: JobTiming,
  tracking: Tracking | null,
): string | null {
  const { id, ifExists, priority } = options;
  if (id === undefined && ifExists !== undefined) return "ifExists needs an id";
  const option = findTrackedOption(options, timing);
  if (option !== null && tracking?.isTracked !== true) {
    const other = option === "id" ? ", or give the job a delay" : "";
    return `${option} needs a tracked queue, and ${topic} is not tracked, or its topic or group was deleted; ${trackingRemedy}${other}`;
  }
  if (priority !== undefined && tracking?.isOrdered)
    return `queue ${topic} is ordered by key, so its jobs cannot have a priority`;
  return id === undefined ? null : validateId(id);
}

/** A delay topic adds the header of the ID itself. */
export function jobHeadersOf(
  options: JobOptions,
  timing: JobTiming,
): [name: string, text: string][] {
  const { id, ifExists = timing === "delayed" ? "replace" : "skip" } = options;
  const headers: [string, string][] = [];
  if (id !== undefined && timing === "now") headers.push([JobHeader.id, id]);
  if (id !== undefined) headers.push([JobHeader.ifExists, ifExists]);
  for (const name of ["priority", "attempts", "backoffMs"] as const)
    if (options[name] !== undefined) headers.push([JobHeader[name], `${options[name]}`]);
  return headers;
}

/**
 * Returns the due time of the delayed job that makes a new delayed job unnecessary, or null. A cluster that
 * orders delays decides that itself, when it stores the job.
 */
export async function findKeptDueTime(
  host: JobHost,
  { topic }: QueueId,
  { id, ifExists = "replace" }: JobOptions,
  tracking: Tracking | null,
): Promise<number | null> {
  if (tracking?.ordersDelays) return null;
  if (id === undefined || ifExists === "replace" || !(await host.hasDelays(topic))) return null;
  const job = await lookUpDelayedJob(host, topic, id);
  // The delay topic rejects a job that has the ID of a schedule.
  return job?.schedule === null ? job.deliverAt : null;
}

/** Needs only Write on the topic. */
export function describeTracking(host: JobHost, { topic, group }: QueueId): Promise<Tracking> {
  return host.atLeader({ topic, partition: 0 }, async (node) => {
    if (node.newestVersion("ConfirmJobs") < 0) return untracked;
    const response = await node.call("ConfirmJobs", { groupId: group, topic, offsets: [] });
    // The cluster's feature level is too low. A declaration with tracking would say so.
    if (response.errorCode === ErrorCode.POLICY_VIOLATION && !isRejectedByQueue(node, response))
      return untracked;
    return checkResult(node, response, `queue ${topic}`);
  });
}

/** Whether a stored job was dropped as a duplicate. Null means unknown, and "untracked" that no queue has decided. */
export type Verdict = boolean | null | "untracked";

/** The queue was deleted or changed between a sender's check and its write. */
export function describeUntrackedSend({ topic }: QueueId): string {
  return `the job is stored, but its ID has had no effect, because ${topic} is no longer tracked, or its topic or group was deleted; ${trackingRemedy}`;
}

/** Takes up to `jobsPerRequestMax` offsets. It never fails, because a sender would then repeat a job that is stored. */
export async function findDuplicates(
  host: JobHost,
  { topic, group }: QueueId,
  offsets: readonly number[],
): Promise<Verdict[]> {
  const request = { groupId: group, topic, offsets };
  const found = await host
    .atLeader(
      { topic, partition: 0 },
      async (node) => checkResult(node, await node.call("ConfirmJobs", request)),
      confirmMs,
    )
    .catch(() => null);
  return offsets.map((_, i) => {
    const code = found?.duplicates[i] ?? -1;
    if (code !== 1 && found?.isTracked === false) return "untracked";
    return code < 0 ? null : code === 1;
  });
}
