// Commands for the leader of the metadata, and their outcomes, as they travel from a node to it and
// back. src/base/commands.ts says what they mean.

import type { ConfigChange } from "../../src/base/commands.ts";
import type { LeaderEpoch, MemberId, NodeId, Offset } from "../../src/base/ids.ts";
import {
  type Fields,
  type Message,
  type MessageOf,
  array,
  bool,
  int16,
  int32,
  int64,
  message,
  nodeId,
  partitionIndex,
  string,
  struct,
  uuid,
} from "../schema.ts";

function flat<F extends Fields>(name: string, fields: F): Message<F> {
  return message(name, { versions: [0, 0], flexible: 0, fields });
}

const node = int32.as<NodeId>();
const epoch = int32.as<LeaderEpoch>();
const offset = int64.as<Offset>();
const partition = { topic: uuid, partition: partitionIndex };
const nothing = {};
const ofLife = { node, incarnation: int64 };
const ofNode = { node };

/** Every command with its number. Numbers are never reused. */
export const commandTables = {
  register: {
    type: 1,
    table: flat("Register", {
      node,
      host: string,
      port: int32,
      peerHost: string,
      peerPort: int32,
      dataPort: int32,
      rack: string.nullable(),
      isLossy: bool,
      lostCache: bool,
      diskId: string,
      life: int64,
      starts: int64,
      ticket: int64,
      clusterId: string,
    }),
  },
  "create-topics": {
    type: 2,
    table: flat("CreateTopics", {
      topics: array({
        name: string,
        partitions: int32,
        replicationFactor: int32,
        assignments: array({ partition: int32, nodes: array(int32) }),
        configs: array({ name: string, value: string.nullable() }),
        internal: bool,
      }),
      validateOnly: bool,
    }),
  },
  "delete-topics": { type: 3, table: flat("DeleteTopics", { topics: array(uuid) }) },
  "create-partitions": {
    type: 4,
    table: flat("CreatePartitions", {
      topics: array({
        name: string,
        count: int32,
        assignments: array(array(int32)).nullable(),
      }),
      validateOnly: bool,
    }),
  },
  "alter-configs": {
    type: 5,
    table: flat("AlterConfigs", {
      changes: array({
        resource: string.as<ConfigChange["resource"]>(),
        name: string,
        replace: bool,
        operations: array({
          name: string,
          operation: string.as<ConfigChange["operations"][number]["operation"]>(),
          value: string.nullable(),
        }),
      }),
      validateOnly: bool,
    }),
  },
  "allocate-producer-ids": { type: 6, table: flat("AllocateProducerIds", { count: int32 }) },
  "commit-seals": {
    type: 7,
    table: flat("CommitSeals", {
      seals: array({ ...partition, target: epoch, epoch, end: offset, lossPossible: bool }),
    }),
  },
  "soft-bumps": {
    type: 8,
    table: flat("SoftBumps", {
      bumps: array({ ...partition, epoch, incarnation: int64, end: offset }),
    }),
  },
  resigns: { type: 9, table: flat("Resigns", { resigns: array({ ...partition, epoch }) }) },
  trim: {
    type: 10,
    table: flat("Trim", { trims: array({ ...partition, offset, intoBatch: int32 }) }),
  },
  fence: { type: 11, table: flat("Fence", ofLife) },
  unfence: { type: 12, table: flat("Unfence", ofLife) },
  repaired: { type: 13, table: flat("Repaired", ofLife) },
  drain: { type: 14, table: flat("Drain", ofNode) },
  undrain: { type: 15, table: flat("Undrain", ofNode) },
  unregister: { type: 16, table: flat("Unregister", { node, force: bool }) },
  place: {
    type: 17,
    table: flat("Place", {
      partitions: array({ ...partition, nodes: array(int32).nullable() }),
    }),
  },
  transfer: {
    type: 18,
    /** Leader -1: the preferred one. */
    table: flat("Transfer", { partitions: array({ ...partition, leader: nodeId }) }),
  },
  "describe-quorum": { type: 19, table: flat("DescribeQuorum", nothing) },
  "give-up": { type: 20, table: flat("GiveUp", ofLife) },
  gathered: {
    type: 21,
    table: flat("Gathered", {
      ...ofLife,
      partitions: array({ ...partition, since: int64 }),
    }),
  },
} as const;

const verdictFields = { code: int16, message: string.nullable() };
const verdict = struct(verdictFields);
const verdicts = array(verdictFields);
const member = { member: string.as<MemberId>(), node: nodeId, end: int64 };

/** Every outcome with its number: that of its command, and one for what was refused. */
export const outcomeTables = {
  register: { type: 1, table: flat("Registered", { verdict }) },
  "create-topics": {
    type: 2,
    table: flat("TopicsCreated", {
      topics: array({
        ...verdictFields,
        name: string,
        /** Zero: there is none. */
        id: uuid,
        partitions: int32,
        replicationFactor: int32,
      }),
    }),
  },
  "delete-topics": { type: 3, table: flat("TopicsDeleted", { topics: verdicts }) },
  "create-partitions": { type: 4, table: flat("PartitionsCreated", { topics: verdicts }) },
  "alter-configs": { type: 5, table: flat("ConfigsAltered", { changes: verdicts }) },
  "allocate-producer-ids": {
    type: 6,
    table: flat("ProducerIdsAllocated", { verdict, first: int64, count: int32 }),
  },
  "commit-seals": { type: 7, table: flat("SealsCommitted", nothing) },
  "soft-bumps": { type: 8, table: flat("SoftlyBumped", nothing) },
  resigns: { type: 9, table: flat("Resigned", nothing) },
  trim: { type: 10, table: flat("Trimmed", nothing) },
  fence: { type: 11, table: flat("Fenced", nothing) },
  unfence: { type: 12, table: flat("Unfenced", nothing) },
  repaired: { type: 13, table: flat("RepairNoted", nothing) },
  drain: { type: 14, table: flat("Drained", { verdict }) },
  undrain: { type: 15, table: flat("Undrained", { verdict }) },
  unregister: { type: 16, table: flat("Unregistered", { verdict }) },
  place: { type: 17, table: flat("Placed", { partitions: verdicts }) },
  transfer: { type: 18, table: flat("Transferred", { partitions: verdicts }) },
  "describe-quorum": {
    type: 19,
    table: flat("QuorumDescribed", {
      leader: node,
      term: int64,
      committed: int64,
      voters: array(member),
      learners: array(member),
    }),
  },
  "give-up": { type: 20, table: flat("GivenUp", nothing) },
  gathered: { type: 21, table: flat("GatheredNoted", nothing) },
  refused: { type: 100, table: flat("Refused", { verdict }) },
} as const;

type FieldsOf<T extends Record<string, { readonly table: unknown }>> = {
  [K in keyof T]: { readonly kind: K } & MessageOf<T[K]["table"]>;
}[keyof T];

export type CommandFields = FieldsOf<typeof commandTables>;
export type OutcomeFields = FieldsOf<typeof outcomeTables>;
