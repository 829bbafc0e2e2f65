// Queues on a partition's leader: the delivery of share groups, their dead letters and declarations.
// The broker's handlers call this module, which sees the broker as `ShareHost`.

export { validateDeadLetterTopic } from "./dead_letter_topic.ts";
export { endBackoffs, resume } from "./leader_commands.ts";
export type { FetchedPartition } from "./fetch/pending_fetch.ts";
export { partitionKey, type ShareSession } from "./fetch/share_sessions.ts";
export { alterJobs } from "./jobs/job_changes.ts";
export { describeJobs, findDuplicates, isOrdering, unknownJob } from "./jobs/job_operations.ts";
export { describeStall, isJobsError } from "./jobs/job_requests.ts";
export { isDelivered } from "./oldest_jobs.ts";
export {
  describeProgress,
  type PartitionProgress,
  queuePartitions,
  surveyAll,
} from "./progress.ts";
export { findGroupless, observeQueue } from "./standstills.ts";
export { timeoutMs } from "./share_host.ts";
export { type Acknowledged, type OnFetched, Shares } from "./shares.ts";
export { findUnsafeReset, planResets, previewReset, type ResetTarget } from "./reset_plans.ts";
export { moveState, OffsetMap, recoveryDigestOf } from "./select/moved_state.ts";
