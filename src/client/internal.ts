// The parts of the client that src/mirror and src/cli build on. They are not in the published package's API.

export { Admin } from "./admin/admin.ts";
export { compressBatch } from "./records/compression.ts";
export { Consumer } from "./consumer/consumer.ts";
export { toDelayed } from "./delays/delayed_sends.ts";
export { isTransient } from "./errors.ts";
export { type FetchedBatch, hasMarkers, recordsOf } from "./records/fetched_batch.ts";
export { commitOffsets } from "./group/group_offsets.ts";
export { nextFetchBytes } from "./network/fetch_size.ts";
export { backoffMs, gapsOf, Network, networkOptionsOf } from "./network/network.ts";
export { atLeader, leaderOf, listOffsets } from "./consumer/offsets.ts";
export { recordBytes } from "./producer/partition_queue.ts";
export { Producer } from "./producer/producer.ts";
