// Admin operations, written once for the TypeScript client and the HTTP API. Each builds a Kafka request,
// checks the response and returns plain data. The caller's `Endpoint` routes and retries it.

export * from "./access.ts";
export * from "./configs.ts";
export * from "./delay_listing.ts";
export * from "./delays.ts";
export * from "./dead_letters.ts";
export * from "./redrive_progress.ts";
export * from "./endpoint.ts";
export * from "./erasures.ts";
export * from "./group_listing.ts";
export * from "./groups.ts";
export * from "./hanging_transactions.ts";
export * from "./health.ts";
export * from "./imports.ts";
export * from "./job_protocol/dead_jobs.ts";
export * from "./job_protocol/job_actions.ts";
export * from "./job_protocol/job_sends.ts";
export { JobLookups } from "./job_protocol/job_lookups.ts";
export * from "./job_protocol/job_waits.ts";
export * from "./job_protocol/jobs.ts";
export * from "./keyed_topics.ts";
export * from "./queue_listing.ts";
export * from "./queues.ts";
export * from "./reset.ts";
export * from "./share_groups.ts";
export * from "./start_position.ts";
export * from "./storage.ts";
export * from "./mirrors.ts";
export * from "./lag.ts";
export { lagFindingCodes } from "./lag_rules.ts";
export * from "./partition_map.ts";
export * from "./topics.ts";
export * from "./transactions.ts";
export { headersDroppedFor } from "../wire/job_options.ts";
