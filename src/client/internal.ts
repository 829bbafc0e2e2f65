// The parts of the client that src/mirror and src/cli build on. They are not in the published package's API.

export { Admin } from "./admin.ts";
export { compressBatch } from "./compression.ts";
export { Consumer } from "./consumer.ts";
export { toDelayed } from "./delayed_sends.ts";
export { isTransient } from "./errors.ts";
export { type FetchedBatch, recordsOf } from "./fetched_batch.ts";
export { commitOffsets } from "./group_offsets.ts";
export { backoffMs, Network, networkOptionsOf } from "./network.ts";
export { atLeader, leaderOf, listOffsets } from "./offsets.ts";
export { recordBytes } from "./partition_queue.ts";
export { Producer } from "./producer.ts";
