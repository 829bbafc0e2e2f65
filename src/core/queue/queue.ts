// Queues on a partition's leader: the delivery of share groups, their dead letters and declarations,
// and delayed records. The broker's handlers call this module, which sees the broker as `ShareHost`.

export { validateDeadLetterTopic } from "./dead_letter_topic.ts";
export type { Schedule } from "./delays/schedules.ts";
export { Delays } from "./delays/delays.ts";
export type { Found } from "./delays/listing.ts";
export { confirm, serveDelays } from "./delays/requests.ts";
export { retryPartitions } from "./early_retries.ts";
export type { FetchedPartition } from "./fetch/pending_fetch.ts";
export { partitionKey, type ShareSession } from "./fetch/share_sessions.ts";
export { alterJobs, describeJobs, findDuplicates, unknownJob } from "./jobs/job_operations.ts";
export { isJobsError } from "./jobs/job_requests.ts";
export { TrackedSelector } from "./select/tracked/tracked_selector.ts";
export { describeProgress, type PartitionProgress, storedPartitions, survey } from "./progress.ts";
export { timeoutMs } from "./share_host.ts";
export { type Acknowledged, type OnFetched, Shares } from "./shares.ts";
export { planResets, previewReset, type ResetTarget } from "./reset_plans.ts";
export { moveState, OffsetMap } from "./store/moved_state.ts";
