// The records of the metadata log, which the controller appends and every node applies in order.
// Each is stored as the value of a keyless Kafka record:
//
//   frame version (one byte, 1) | type (unsigned varint) | version (unsigned varint) | body
//
// The body uses the flexible encoding. Type codes are never reused. An unknown type or version is
// fatal, because skipping it would build a different image.
//
// Records that change an epoch or a log start offset include their preconditions, which are checked
// when they are applied. Records that change placements list them in full, because placement
// numbers are local to each image.

import type { Acl } from "../../src/contracts/access/acls.ts";
import type { RebalanceStatus } from "../../src/contracts/host/commands.ts";
import type {
  LeaderEpoch,
  MemberId,
  NodeId,
  None,
  Offset,
  LogPosition,
} from "../../src/base/ids.ts";
import { quotaChanges } from "../kafka/49_alter_client_quotas.ts";
import {
  type Fields,
  type Message,
  type MessageOf,
  array,
  bool,
  bytes,
  int16,
  int32,
  int64,
  int8,
  message,
  partitionIndex,
  string,
  struct,
  uuid,
} from "../schema.ts";
import { recovery, truncations } from "../kafka/03_metadata.ts";

const node = int32.as<NodeId>();
const epoch = int32.as<LeaderEpoch>();
const offset = int64.as<Offset>();
/** The number of deleted records in the batch that contains the log start offset. */
const intoBatch = int32.tag(0);

function record<F extends Fields>(name: string, fields: F): Message<F> {
  return message(name, { versions: [0, 0], flexible: 0, fields });
}

/** `Spares` in src/contracts/log/copyset.ts documents the fields. */
const spares = { spares: array(node).tag(0), sparesFrom: int64.tag(1) };

/** How a seal changes its epoch's placement. A quorum of 0 changes nothing. */
export const sealPlacement = { ...spares, writeQuorum: int8.tag(2) };

/** Copyset tables and placements. Other fields of the same record refer to them by index. */
const placementList = {
  tables: array({
    /** Index in `copysetStrategies`. */
    strategy: int8,
    width: int8,
    /** The copysets, concatenated, with `width` nodes each. */
    members: array(node),
    /** The nodeset that an operator has assigned to a striped partition. */
    pinned: array(node).tag(0),
  }),
  placements: array({ table: int32, salt: int32, shift: int8, writeQuorum: int8, ...spares }),
};

const assignment = { leader: node, placement: int32 };

export const chunkId = { epoch: int32, sequence: int64 };

const chunk = { ...chunkId, end: int64, bytes: int64, maxTimestamp: int64 };
/** 0 if it was not recorded. */
const overheadBytes = int64.tag(3);

/** The compacted part of a partition. src/contracts/log/prefix.ts documents the fields. */
export const prefix = struct({
  version: struct(chunkId),
  end: int64,
  chunks: array({ ...chunk, overheadBytes }),
  tombstones: array({ end: int64, ageMs: int64, start: int64.tag(0) }),
  cleanedAt: int64,
  isRemote: bool,
  dirtyStart: int64,
  cleanedTo: int64.tag(0),
  unreadableAt: int64.default(-1).tag(1),
  expiredTo: int64.tag(2),
  erasure: struct({
    startedAt: int64,
    markedTo: int64,
    erasedTo: int64,
    steps: array({ end: int64, dueAt: int64, metadataIndex: int64 }),
  })
    .nullable()
    .default(null)
    .tag(3),
});

/** src/contracts/log/key_index.ts documents the fields. */
export const keyIndex = struct({
  version: struct(chunkId),
  runs: array({
    ...chunkId,
    start: int64,
    end: int64,
    count: int64,
    bytes: int64,
    cleanedTo: int64,
    expiredTo: int64.default(-1).tag(0),
  }),
});

/** src/contracts/log/remote_log.ts documents the fields. */
export const remoteLogChange = struct({
  version: struct(chunkId),
  from: int64,
  to: int64,
  chunks: array({
    ...chunk,
    origin: int16,
    metadataIndex: int64,
    uploadedAt: int64,
    level: int32.tag(0),
    count: int64.tag(1).default(1),
    manifestBytes: int64.tag(2),
    overheadBytes,
  }),
  compactedTo: int64,
  restoredEnds: array(int64),
});

/** The Kafka listeners of a node other than the default one. */
export const listeners = array({ name: string, host: string, port: int32 }).tag(5);

/** The first node on the same machine, or -1 if that is the node itself. */
export const machine = int32.as<NodeId | None>().tag(7).default(-1);

/** The node stores no replicas. */
export const isCoordinatorOnly = bool.tag(10);

/** `FileDefaults` in src/contracts/host/commands.ts. Null if they were not recorded. */
const fileDefaults = array({ name: string, value: string });
export const registeredDefaults = fileDefaults.nullable().tag(13).default(null);

/** src/contracts/access/sasl.ts documents the fields. */
export const scramUser = {
  name: string,
  credentials: array({
    mechanism: int8,
    iterations: int32,
    salt: bytes,
    storedKey: bytes,
    serverKey: bytes,
  }),
};

/** The node has restarted, and has yet to compare its replicas. */
const isUnproven = bool.tag(14);

const registration = {
  node,
  /** The advertised Kafka address. */
  host: string,
  port: int32,
  listeners,
  /** The peer listeners: `peerPort` for the control thread, `dataPort` for the data thread. */
  peerHost: string,
  peerPort: int32,
  dataPort: int32,
  rack: string.nullable(),
  machine,
  isCoordinatorOnly,
  /** The random ID of the data directory. A wiped disk is a new member. */
  memberId: string.as<MemberId>(),
  /** The release of the executable, and the highest feature level that it supports. */
  version: string.tag(0),
  featureLevelMax: int16.tag(1).default(1),
  fileDefaults: registeredDefaults,
  /** Random per process, so that a retried registration is recognized. */
  bootId: int64,
  /** The number of times that the data directory was opened, including this one. */
  bootCount: int64,
  /** The durable log position of the node at startup. */
  logPosition: int64.as<LogPosition>(),
  /** The node may have lost replicas and has not finished repairing them. */
  isLimbo: bool,
  /** In limbo, but synced data survived: only topics with durability "os" are affected. */
  isSyncedDataIntact: bool,
  isUnproven,
};

/** The first record of every cluster. */
const ClusterRecord = record("ClusterRecord", { clusterId: string });

/** Selects the formats and messages that the cluster may use, like Kafka's metadata.version. */
const FeatureLevelRecord = record("FeatureLevelRecord", { level: int16 });

/**
 * A node has started and is active. The index of this record is its incarnation. Every partition
 * that it leads implicitly moves to a new, recovering epoch.
 */
const RegisterRecord = record("RegisterRecord", registration);

/** The tags must also be free in `registration`. */
const nodeMarks = {
  isDiskImpaired: bool.tag(9),
  fullness: int8.tag(11),
  isIsolated: bool.tag(12),
  isStopping: bool.tag(15),
  hasFinishedWrites: bool.tag(16),
};

/** Changes the state of a node, unless it has registered again since `incarnation`. */
const NodeStateRecord = record("NodeStateRecord", {
  node,
  incarnation: int64,
  /** Index in `nodeStates`. */
  state: int8,
  isLimbo: bool,
  isUnproven,
  ...nodeMarks,
});

/** Only in stored journals: completes a registration that has no `fileDefaults`. */
const NodeDefaultsRecord = record("NodeDefaultsRecord", { node, fileDefaults });

const UnregisterRecord = record("UnregisterRecord", { node });

/**
 * Reassigns any number of partitions. Those with this `leader` and the desired placement `from` are
 * distributed round-robin over `to`, in topic and partition order. A new leader starts a recovering
 * epoch; an unchanged leader adopts the new placement with a soft bump.
 */
const MovesRecord = record("MovesRecord", {
  ...placementList,
  moves: array({ leader: node, from: int32, to: array(assignment) }),
});

const TopicRecord = record("TopicRecord", {
  topicId: uuid,
  name: string,
  partitions: int32,
  replicationFactor: int16,
  /** After a disaster recovery: the replication factor to restore when nodes join. Otherwise 0. */
  pendingReplicationFactor: int16.tag(0),
  /** In snapshots and restores: `Topic.growths`. */
  growths: array({ fromCount: int32, wall: int64 }).tag(1),
  /** A recovery or a restore has brought the topic back. */
  isRecovered: bool.tag(2),
  /** Index in `singleReplicaOrigins`. */
  singleReplica: int8.tag(3),
  /** In snapshots and restores: the topic is keyed, but was not always. */
  wasKeyedLater: bool.tag(4),
  /** In snapshots and restores: `Topic.recovery`. */
  recovery: recovery.nullable().tag(9).default(null),
  /** In snapshots: `Topic.truncations`. Needs feature level 11. */
  truncations: truncations.tag(10),
  ...placementList,
  /** Partition i gets entry i mod length. Epoch 1 is open and starts at offset 0. */
  assignments: array(assignment),
  configs: array({ name: string, value: string }),
});

/** Increases the partition count of a topic to `count`. */
const PartitionsRecord = record("PartitionsRecord", {
  topicId: uuid,
  count: int32,
  /** Unix ms. Unless it is 0, the increase is added to `Topic.growths`. */
  wall: int64.tag(0),
  ...placementList,
  /** The i-th new partition gets entry i mod length. */
  assignments: array(assignment),
});

const DeleteTopicRecord = record("DeleteTopicRecord", { topicId: uuid });

/** Changes the configs of one resource. */
const ConfigsRecord = record("ConfigsRecord", {
  /**
   * 2 = topic, 4 = broker (an empty name is the cluster default), 16 = client metrics, 32 = group.
   */
  resource: int8,
  name: string,
  /** A null value deletes the config. */
  changes: array({ name: string, value: string.nullable() }),
});

export const acl = {
  resourceType: string.as<Acl["resourceType"]>(),
  resourceName: string,
  patternType: string.as<Acl["patternType"]>(),
  principal: string,
  host: string,
  operation: string.as<Acl["operation"]>(),
  permission: string.as<Acl["permission"]>(),
};

const AclsRecord = record("AclsRecord", { added: array(acl), removed: array(acl) });

const QuotasRecord = record("QuotasRecord", { changes: quotaChanges });

/** Replaces the credentials of a user. An empty list deletes the user. */
const UserRecord = record("UserRecord", {
  ...scramUser,
  /** Since feature level 9. See `hasSessionEnded`. */
  endedSessions: array(int64).tag(0),
});

/** Allocates the producer IDs [first, first + count). */
const ProducerIdsRecord = record("ProducerIdsRecord", { first: int64, count: int32 });

/** Completes recoveries: epoch `target` ends and `epoch` opens at `end`. */
const SealsRecord = record("SealsRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({
      partition: partitionIndex,
      target: epoch,
      epoch,
      end: offset,
      /** Offsets from `end` on may have been acknowledged, but no replica has them anymore. */
      lossPossible: bool,
      ...sealPlacement,
    }),
  }),
});

/** Soft bumps: the same leader continues at `end` in a new epoch with the desired placement. */
const BumpsRecord = record("BumpsRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({
      partition: partitionIndex,
      epoch,
      incarnation: int64,
      end: offset,
      isTransactional: bool,
    }),
  }),
});

/** Leader changes: if `epoch` is current, the next epoch starts recovering under this leader. */
const AssignsRecord = record("AssignsRecord", {
  ...placementList,
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, epoch, ...assignment }),
  }),
});

/** Sets desired placements. The leader adopts one with a soft bump. */
const PlacementsRecord = record("PlacementsRecord", {
  ...placementList,
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, placement: int32 }),
  }),
});

/**
 * Starts copying sealed epochs to the desired placement, for the listed partitions and for every
 * partition that has data on one of `nodes` but no longer includes that node in its desired
 * placement. From feature level 3, the epochs of a striped partition keep as many replicas as they
 * can instead (src/core/metadata/image/epoch_moves.ts).
 */
const StartReassignmentRecord = record("StartReassignmentRecord", {
  nodes: array(node),
  topics: array({ topicId: uuid, partitions: array({ partition: partitionIndex }) }),
});

/**
 * The node has caught up on the reassignments that began at the index `since`. A reassignment
 * completes when every node of the desired placement has caught up.
 */
const CaughtUpRecord = record("CaughtUpRecord", {
  node,
  incarnation: int64,
  topics: array({ topicId: uuid, partitions: array({ partition: partitionIndex, since: int64 }) }),
});

/** src/contracts/log/epochs.ts documents the fields. */
export const gap = {
  node,
  from: int64,
  epoch: int32,
  limboEpoch: int32.tag(0),
  divergedTo: int64.tag(1),
  conflictEpoch: int32.tag(2),
  committedTo: int64.tag(3),
  committedEpoch: int32.tag(4),
};

/**
 * Removes replicas from the ISR, or widens their gaps. `version` is the metadata index at which that
 * last happened. Snapshots use this record too.
 */
const OutOfSyncRecord = record("OutOfSyncRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, ...gap, version: int64 }),
  }),
});

/**
 * `UncleanElection` in src/core/metadata/image/metadata_view.ts documents the
 * fields. In snapshots, it precedes the partition states.
 */
const UncleanElectionsRecord = record("UncleanElectionsRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({
      partition: partitionIndex,
      epoch: int32,
      abandoned: array(node),
      divergedTo: int64,
    }),
  }),
});

/** Returns the node to the ISR of these partitions. */
const InSyncRecord = record("InSyncRecord", {
  node,
  topics: array({ topicId: uuid, partitions: array({ partition: partitionIndex }) }),
});

/** src/contracts/host/commands.ts documents the fields. */
export const rebalanceStatus = struct({
  id: int64,
  version: int64,
  state: string.as<RebalanceStatus["state"]>(),
  isAutomatic: bool,
  startedAt: int64,
  finishedAt: int64,
  waitingFor: string.nullable(),
  movesTotal: int64,
  bytesTotal: int64,
  movesDone: int64,
  bytesDone: int64,
  moving: array({ topic: uuid, partition: partitionIndex, bytes: int64 }),
});

const RebalanceRecord = record("RebalanceRecord", { status: rebalanceStatus });

/** Raises log start offsets. */
const TrimsRecord = record("TrimsRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, offset, intoBatch }),
  }),
});

/** Replaces the prefix of a partition. */
const PrefixRecord = record("PrefixRecord", { topicId: uuid, partition: partitionIndex, prefix });

/** Replaces the key index of a partition. In snapshots, it follows the partition states. Level 10. */
const KeyIndexRecord = record("KeyIndexRecord", {
  topicId: uuid,
  partition: partitionIndex,
  index: keyIndex,
});

/** Adds or replaces chunks in the bucket. In snapshots, it follows the partition states. */
const RemoteLogRecord = record("RemoteLogRecord", {
  topicId: uuid,
  partition: partitionIndex,
  change: remoteLogChange,
});

/** Only in stored journals. It has no effect. */
const SizesRecord = record("SizesRecord", {
  topicId: uuid,
  partition: partitionIndex,
  ranges: array({ start: int64, end: int64, bytes: int64 }),
});

/** Replaces the key that signs links, which ends every link (ADR 170). */
const LinkKeyRecord = record("LinkKeyRecord", { generation: int32, secret: string });

/** Identifies the cluster's bucket by the key of an object in it. */
const BucketRecord = record("BucketRecord", { marker: string });

/** src/contracts/log/bucket_claim.ts documents the fields. */
export const bucketClaim = struct({
  generation: int64,
  node: int32,
  bootId: int64,
  starts: array(int64),
  wall: int64,
  snapshotRetentionMs: int64,
  retiredClusters: array(string),
});

/** Replaces the cluster's claim to its bucket. */
const BucketClaimRecord = record("BucketClaimRecord", { claim: bucketClaim });

/** Begins each entry of a restore. */
const RestoreRecord = record("RestoreRecord", {
  state: struct({ ancestors: array(string), snapshot: int64, step: int32, stepCount: int32 }),
});

/** Begins a snapshot of the image at `index`. All records of the snapshot share that index. */
const SnapshotRecord = record("SnapshotRecord", { index: int64 });

/** In snapshots: a registered node. */
const NodeRecord = record("NodeRecord", {
  ...registration,
  incarnation: int64,
  /** Index in `nodeStates`. */
  state: int8,
  ...nodeMarks,
});

/** In snapshots and restores: the states of consecutive partitions, starting at `first`. */
const PartitionStatesRecord = record("PartitionStatesRecord", {
  topicId: uuid,
  first: partitionIndex,
  ...placementList,
  partitions: array({
    leader: node,
    epoch,
    since: epoch,
    logStart: offset,
    intoBatch,
    isTransactional: bool,
    prefix: prefix.nullable(),
    placement: int32,
    /** The placement that the next epoch will use. */
    desired: int32,
    /** The unsealed epoch. Equal to `epoch` except during epoch recovery. */
    target: epoch,
    targetStart: offset,
    targetLeader: node,
    targetPlacement: int32,
    /** Sealed epochs that hold records, newest first; each ends where the one before it starts. */
    sealed: array({ epoch, start: offset, ...assignment, lossPossible: bool }),
  }),
});

/** In snapshots, after the partition states: the reassignments in progress. */
const ReassignmentsRecord = record("ReassignmentsRecord", {
  topicId: uuid,
  /** `moves` refers to these. */
  tables: placementList.tables.tag(0),
  placements: placementList.placements.tag(1),
  partitions: array({
    partition: partitionIndex,
    since: int64,
    caughtUp: array(node),
    moves: array({ from: int32, to: int32 }).tag(0),
  }),
});

/** Ends a snapshot. A snapshot without this record is truncated. */
const SnapshotEndRecord = record("SnapshotEndRecord", {
  /** The number of records between the first record and this one. */
  records: int32,
});

export const metadataTables = {
  cluster: { type: 1, table: ClusterRecord },
  "feature-level": { type: 2, table: FeatureLevelRecord },
  register: { type: 3, table: RegisterRecord },
  topic: { type: 4, table: TopicRecord },
  partitions: { type: 5, table: PartitionsRecord },
  "delete-topic": { type: 6, table: DeleteTopicRecord },
  configs: { type: 7, table: ConfigsRecord },
  "producer-ids": { type: 8, table: ProducerIdsRecord },
  seals: { type: 9, table: SealsRecord },
  trims: { type: 10, table: TrimsRecord },
  "node-state": { type: 11, table: NodeStateRecord },
  unregister: { type: 12, table: UnregisterRecord },
  moves: { type: 13, table: MovesRecord },
  bumps: { type: 14, table: BumpsRecord },
  assigns: { type: 15, table: AssignsRecord },
  placements: { type: 16, table: PlacementsRecord },
  "start-reassignment": { type: 17, table: StartReassignmentRecord },
  "caught-up": { type: 18, table: CaughtUpRecord },
  prefix: { type: 19, table: PrefixRecord },
  "out-of-sync": { type: 30, table: OutOfSyncRecord },
  "in-sync": { type: 31, table: InSyncRecord },
  rebalance: { type: 32, table: RebalanceRecord },
  "unclean-elections": { type: 36, table: UncleanElectionsRecord },
  sizes: { type: 37, table: SizesRecord },
  "node-defaults": { type: 47, table: NodeDefaultsRecord },
  acls: { type: 60, table: AclsRecord },
  quotas: { type: 61, table: QuotasRecord },
  user: { type: 40, table: UserRecord },
  "link-key": { type: 41, table: LinkKeyRecord },
  "remote-log": { type: 70, table: RemoteLogRecord },
  restore: { type: 71, table: RestoreRecord },
  bucket: { type: 72, table: BucketRecord },
  "bucket-claim": { type: 73, table: BucketClaimRecord },
  "key-index": { type: 80, table: KeyIndexRecord },
  snapshot: { type: 100, table: SnapshotRecord },
  node: { type: 101, table: NodeRecord },
  "partition-states": { type: 102, table: PartitionStatesRecord },
  "snapshot-end": { type: 103, table: SnapshotEndRecord },
  reassignments: { type: 104, table: ReassignmentsRecord },
} as const;

export type MetadataKind = keyof typeof metadataTables;

/** One record of the metadata log. */
export type MetadataRecord = {
  [K in MetadataKind]: { readonly kind: K } & MessageOf<(typeof metadataTables)[K]["table"]>;
}[MetadataKind];

export type MetadataRecordOf<K extends MetadataKind> = Extract<MetadataRecord, { kind: K }>;
