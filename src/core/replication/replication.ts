// The replication protocol (src/core/replication/README.md).
//
// A node's `Replicator` consumes metadata, disk progress, peer
// messages and ticks, and runs five state machines:
//
//   Leader          assigns offsets and commits a batch once a write quorum (W) has stored it
//   Member          stores batches and enforces fences; `MemberReads` serves them
//   EpochRecovery   finds the end of the previous leader's epoch and seals it
//   Repair          pulls missing batches from other replicas
//   CatchUp         learns from the leader how far to repair, and decides when a replica is in sync
//
// Batches are opaque bytes here; `core/partition` gives them their Kafka meaning.
//
// The state machines use `private` instead of `#` fields so that the state-space explorer can clone
// and compare them.

export { type Evidence, evidenceOf, isAbsenceBelieved } from "./absence.ts";
export type { AppendWaiter, Proposal, ReplicationEffects } from "./effects.ts";
export { FixedDelay } from "./fixed_delay.ts";
export type { LagObserver, Leader } from "./leader.ts";
export { noDigest, type PeerMessage, replicationTables } from "./messages.ts";
export { Replicator } from "./replicator.ts";
export { replicationLimits, replicationLimitsOf } from "./settings.ts";
export type { Repair } from "./repair.ts";
export type { RepairSource } from "./repair_source.ts";
export { Throttle } from "./throttle.ts";
