// Disaster recovery: the decisions that turn the data directories of a cluster without a quorum into
// a new cluster of one node (ADR 45). server/disaster_recovery does the I/O.
//
//   log_rebuilder.ts    surviving batches -> a log without gaps or open transactions
//   conflicts.ts        committed batches that the metadata takes for orphans
//   internal_logs.ts    transaction outcomes and group offsets, read from the internal topics
//   new_metadata.ts     the old metadata and the rebuilt logs -> the new cluster's first snapshot
//
// Invariants: a surviving batch keeps its offset; an aborted record never becomes committed; no
// committed group offset is above the end of its partition.

export { type Conflict, findConflict } from "./conflicts.ts";
export { CommittedTransactions, GroupOffsets } from "./internal_logs.ts";
export { LogRebuilder } from "./log_rebuilder.ts";
export { newClusterImage, type RecoveredLog } from "./new_metadata.ts";
export { initialMetadata, StoredMetadata } from "../controller/offline.ts";
