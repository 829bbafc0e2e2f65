// Records of the metadata log: what the control thread appends and every node applies, in order.
// A record travels as the value of a Kafka record without a key:
//
//   frame version (one byte, 1) | type (unsigned varint) | version (unsigned varint) | body
//
// The body is the flexible encoding of its table. Numbers of types are never reused. A reader that
// meets a type or a version that it does not know refuses the log: it would build another image.
//
// Records that move an epoch or a trim point carry what their guard needs, so that the guard can be
// judged where they are applied.
//
// Where copies lie is said in full by every record that changes it, once for all partitions that it
// names: the numbers that an image gives its placements differ from image to image.

import type { LeaderEpoch, MemberId, NodeId, Offset, Ticket } from "../../src/base/ids.ts";
import {
  type Fields,
  type Message,
  type MessageOf,
  array,
  bool,
  int16,
  int32,
  int64,
  int8,
  message,
  partitionIndex,
  string,
  uuid,
} from "../schema.ts";

const node = int32.as<NodeId>();
const epoch = int32.as<LeaderEpoch>();
const offset = int64.as<Offset>();
/** Records in front of the log start that lie in one batch with it. */
const intoBatch = int32.tag(0);

function record<F extends Fields>(name: string, fields: F): Message<F> {
  return message(name, { versions: [0, 0], flexible: 0, fields });
}

/** Copyset tables, and what epochs are opened with. Other fields of a record name an index of these. */
const placing = {
  tables: array({
    /** Index in `copysetStrategies`. */
    strategy: int8,
    width: int8,
    /** Row after row, `width` nodes each. */
    members: array(node),
  }),
  placements: array({ table: int32, salt: int32, shift: int8, writeQuorum: int8 }),
};

/** Who leads a partition and where its copies lie. */
const home = { leader: node, placement: int32 };

const registration = {
  node,
  /** Address for clients and tools; a client is told the listener that it used. */
  host: string,
  port: int32,
  /** Where other nodes find its control thread, and on the same host its data thread. */
  peerHost: string,
  peerPort: int32,
  dataPort: int32,
  /** Nodes of one rack fail together. */
  rack: string.nullable(),
  /** Identity of the data directory: random, never reused. A wiped disk is another member. */
  memberId: string.as<MemberId>(),
  /** Drawn by the process: one registration may be asked for twice. */
  life: int64,
  /** How often the directory was started, this start included. */
  starts: int64,
  /** Durable ticket of the node's log at its start. */
  ticket: int64.as<Ticket>(),
  /** It may have lost copies and has not pulled them again. */
  isLimbo: bool,
  /** Then: only copies of topics at durability "os", because nothing is lost that was synced. */
  keptSynced: bool,
};

/** First record of a cluster: the identity of everything that follows. */
export const ClusterRecord = record("ClusterRecord", { clusterId: string });

/** What formats and messages the whole cluster may use. */
export const FeatureLevelRecord = record("FeatureLevelRecord", { level: int16 });

/**
 * A node has started: its incarnation is the index of this record, and it is active. Every partition
 * that it leads goes to its next epoch, in recovery, without a record of its own.
 */
export const RegisterRecord = record("RegisterRecord", registration);

/** What the cluster thinks of a node, unless it has registered anew since. */
export const NodeStateRecord = record("NodeStateRecord", {
  node,
  incarnation: int64,
  /** Index in `nodeStates`. */
  state: int8,
  isLimbo: bool,
});

export const UnregisterRecord = record("UnregisterRecord", { node });

/**
 * Partitions find other homes, however many there are: those with this leader that are to be placed
 * like `from` are dealt out over `to`, in the order of topics and partitions. One that gets another
 * leader goes to its next epoch, in recovery; of the others the leader moves when it has learned it.
 */
export const MovesRecord = record("MovesRecord", {
  ...placing,
  moves: array({ leader: node, from: int32, to: array(home) }),
});

export const TopicRecord = record("TopicRecord", {
  topicId: uuid,
  name: string,
  partitions: int32,
  replicationFactor: int16,
  ...placing,
  /** Home of partition i = homes[i mod length]. Epoch 1 is open and starts at offset 0. */
  homes: array(home),
  configs: array({ name: string, value: string }),
});

/** The topic has `count` partitions from now on. */
export const PartitionsRecord = record("PartitionsRecord", {
  topicId: uuid,
  count: int32,
  ...placing,
  /** Home of the i-th new partition = homes[i mod length]. */
  homes: array(home),
});

export const DeleteTopicRecord = record("DeleteTopicRecord", { topicId: uuid });

/** Changes of the settings of one resource. */
export const ConfigsRecord = record("ConfigsRecord", {
  /** 2 = topic, 4 = node (without a name: all nodes), 16 = client metrics, 32 = group. */
  resource: int8,
  name: string,
  /** A null value takes the setting out. */
  changes: array({ name: string, value: string.nullable() }),
});

/** Producer ids first .. first + count - 1 are handed out. */
export const ProducerIdsRecord = record("ProducerIdsRecord", { first: int64, count: int32 });

/** CommitSeal, many in one record: the epoch `target` ends, and `epoch` opens, at `end`. */
export const SealsRecord = record("SealsRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({
      partition: partitionIndex,
      target: epoch,
      epoch,
      end: offset,
      /** Offsets from the end on may have been acknowledged, and no member holds them any more. */
      lossPossible: bool,
    }),
  }),
});

/**
 * SoftBump, many in one record: the leader goes on in its next epoch from `end` on, with the
 * placement that the partition is to have.
 */
export const BumpsRecord = record("BumpsRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, epoch, incarnation: int64, end: offset }),
  }),
});

/** Assign: the epoch behind `epoch` recovers, under this leader. */
export const AssignsRecord = record("AssignsRecord", {
  ...placing,
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, epoch, ...home }),
  }),
});

/** Where copies are to lie from the next epoch on, which the leader opens when it has learned this. */
export const PlacesRecord = record("PlacesRecord", {
  ...placing,
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, placement: int32 }),
  }),
});

/**
 * Sealed epochs follow their partitions to where the next one is to lie: those that are named, and all
 * with an epoch on one of these nodes that the next one is not to lie on.
 */
export const GatherRecord = record("GatherRecord", {
  nodes: array(node),
  topics: array({ topicId: uuid, partitions: array({ partition: partitionIndex }) }),
});

/**
 * The node holds its part of partitions that are gathered since an index. When all nodes of the new
 * placement do, it is that of the sealed epochs.
 */
export const GatheredRecord = record("GatheredRecord", {
  node,
  incarnation: int64,
  topics: array({ topicId: uuid, partitions: array({ partition: partitionIndex, since: int64 }) }),
});

/** Nothing below `offset` may be read again. */
export const TrimsRecord = record("TrimsRecord", {
  topics: array({
    topicId: uuid,
    partitions: array({ partition: partitionIndex, offset, intoBatch }),
  }),
});

/** Opens a snapshot of the image at `index`; all records up to the end of it have that index. */
export const SnapshotRecord = record("SnapshotRecord", { index: int64 });

/** In snapshots: a registered node. */
export const NodeRecord = record("NodeRecord", {
  ...registration,
  incarnation: int64,
  /** Index in `nodeStates`. */
  state: int8,
});

/** In snapshots: where the partitions from `first` on stand. */
export const PartitionStatesRecord = record("PartitionStatesRecord", {
  topicId: uuid,
  first: partitionIndex,
  ...placing,
  partitions: array({
    leader: node,
    epoch,
    since: epoch,
    logStart: offset,
    intoBatch,
    placement: int32,
    /** What the next epoch is opened with. */
    wanted: int32,
    /** The epoch whose end is not known; it is `epoch` unless that is recovering. */
    target: epoch,
    targetStart: offset,
    targetLeader: node,
    targetPlacement: int32,
    /** Sealed epochs that hold records, newest first; each ends where the one before it starts. */
    sealed: array({ epoch, start: offset, ...home, lossPossible: bool }),
  }),
});

/** In snapshots, behind their states: partitions that are gathered. */
export const GatheringsRecord = record("GatheringsRecord", {
  topicId: uuid,
  partitions: array({ partition: partitionIndex, since: int64, held: array(node) }),
});

/** Closes a snapshot. Without it the snapshot is not whole. */
export const SnapshotEndRecord = record("SnapshotEndRecord", {
  /** Records of the snapshot, without the first and this one. */
  records: int32,
});

/** Every table with its number. */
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
  places: { type: 16, table: PlacesRecord },
  gather: { type: 17, table: GatherRecord },
  gathered: { type: 18, table: GatheredRecord },
  snapshot: { type: 100, table: SnapshotRecord },
  node: { type: 101, table: NodeRecord },
  "partition-states": { type: 102, table: PartitionStatesRecord },
  "snapshot-end": { type: 103, table: SnapshotEndRecord },
  gatherings: { type: 104, table: GatheringsRecord },
} as const;

export type MetadataKind = keyof typeof metadataTables;

/** One record of the metadata log, told apart by `kind`. */
export type MetadataRecord = {
  [K in MetadataKind]: { readonly kind: K } & MessageOf<(typeof metadataTables)[K]["table"]>;
}[MetadataKind];

export type MetadataRecordOf<K extends MetadataKind> = Extract<MetadataRecord, { kind: K }>;
