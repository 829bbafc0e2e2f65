// Wire format of the commands that nodes forward to the controller, and of their outcomes.
// src/contracts/host/commands.ts documents the fields.

import type { AclFilter } from "../../src/contracts/access/acls.ts";
import type { ConfigChange } from "../../src/contracts/host/commands.ts";
import type { LeaderEpoch, MemberId, NodeId, Offset } from "../../src/base/ids.ts";
import { quotaChanges } from "../kafka/49_alter_client_quotas.ts";
import {
  type Fields,
  type Message,
  type MessageOf,
  array,
  bool,
  int8,
  bytes,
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
import {
  acl,
  bucketClaim,
  chunkId,
  keyIndex,
  registeredDefaults,
  gap,
  sealPlacement,
  listeners,
  isCoordinatorOnly,
  machine,
  prefix,
  remoteLogChange,
  scramUser,
  rebalanceStatus,
} from "./metadata.ts";

function singleVersion<F extends Fields>(name: string, fields: F): Message<F> {
  return message(name, { versions: [0, 0], flexible: 0, fields });
}

const node = int32.as<NodeId>();
const epoch = int32.as<LeaderEpoch>();
const offset = int64.as<Offset>();
const partition = { topic: uuid, partition: partitionIndex };
const requester = struct({ principal: string, clientAddress: string, credentialsId: string })
  .nullable()
  .tag(0)
  .default(null);
const noFields = {};
const incarnationFields = { node, incarnation: int64 };
const drainFields = { node, isMachine: bool.tag(0) };

/** Type codes are never reused. */
export const commandTables = {
  register: {
    type: 1,
    table: singleVersion("Register", {
      node,
      host: string,
      port: int32,
      listeners,
      bootstrapUsers: array(scramUser).tag(6),
      peerHost: string,
      peerPort: int32,
      dataPort: int32,
      rack: string.nullable(),
      machine,
      isCoordinatorOnly,
      version: string,
      featureLevelMax: int16,
      fileDefaults: registeredDefaults,
      failedBoot: int64,
      lostCache: bool,
      isReplacement: bool.tag(8),
      diskId: string,
      bootId: int64,
      bootCount: int64,
      logPosition: int64,
      clusterId: string,
    }),
  },
  "create-topics": {
    type: 2,
    table: singleVersion("CreateTopics", {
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
  "delete-topics": { type: 3, table: singleVersion("DeleteTopics", { topics: array(uuid) }) },
  "create-partitions": {
    type: 4,
    table: singleVersion("CreatePartitions", {
      topics: array({
        name: string,
        count: int32,
        assignments: array(array(int32)).nullable(),
      }),
      validateOnly: bool,
      wall: int64.tag(0),
    }),
  },
  "alter-configs": {
    type: 5,
    table: singleVersion("AlterConfigs", {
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
  "allocate-producer-ids": {
    type: 6,
    table: singleVersion("AllocateProducerIds", { count: int32 }),
  },
  "commit-seals": {
    type: 7,
    table: singleVersion("CommitSeals", {
      seals: array({
        ...partition,
        target: epoch,
        epoch,
        end: offset,
        lossPossible: bool,
        ...sealPlacement,
      }),
    }),
  },
  "soft-bumps": {
    type: 8,
    table: singleVersion("SoftBumps", {
      bumps: array({ ...partition, epoch, incarnation: int64, end: offset, isTransactional: bool }),
    }),
  },
  resigns: {
    type: 9,
    table: singleVersion("Resigns", { resigns: array({ ...partition, epoch }) }),
  },
  trim: {
    type: 10,
    table: singleVersion("Trim", {
      trims: array({
        ...partition,
        offset,
        intoBatch: int32,
        target: int32.tag(0),
        retentionMs: int64.tag(1).default(-1),
        retentionBytes: int64.tag(2).default(-1),
        holds: int32.tag(3),
      }),
    }),
  },
  fence: { type: 11, table: singleVersion("Fence", incarnationFields) },
  unfence: { type: 12, table: singleVersion("Unfence", incarnationFields) },
  repaired: { type: 13, table: singleVersion("Repaired", incarnationFields) },
  "mark-node": {
    type: 66,
    table: singleVersion("MarkNode", {
      ...incarnationFields,
      isDiskImpaired: bool,
      isIsolated: bool,
    }),
  },
  "mark-fullness": {
    type: 97,
    table: singleVersion("MarkFullness", { ...incarnationFields, fullness: int8 }),
  },
  "mark-stopping": {
    type: 111,
    table: singleVersion("MarkStopping", { ...incarnationFields, hasFinishedWrites: bool }),
  },
  "resize-blocks": {
    type: 98,
    table: singleVersion("ResizeBlocks", { partitions: array({ ...partition, shift: int8 }) }),
  },
  drain: { type: 14, table: singleVersion("Drain", drainFields) },
  undrain: { type: 15, table: singleVersion("Undrain", drainFields) },
  "resume-drains": { type: 110, table: singleVersion("ResumeDrains", noFields) },
  unregister: { type: 16, table: singleVersion("Unregister", { node, force: bool }) },
  reassign: {
    type: 17,
    table: singleVersion("Reassign", {
      partitions: array({ ...partition, nodes: array(int32).nullable() }),
    }),
  },
  transfer: {
    type: 18,
    /** A leader of -1 selects the preferred leader. */
    table: singleVersion("Transfer", { partitions: array({ ...partition, leader: nodeId }) }),
  },
  "elect-unclean": {
    type: 36,
    table: singleVersion("ElectUnclean", { partitions: array(partition) }),
  },
  "update-features": {
    type: 46,
    table: singleVersion("UpdateFeatures", { level: int16, validateOnly: bool }),
  },
  "set-link-key": {
    type: 41,
    table: singleVersion("SetLinkKey", { secret: string, replaces: bool }),
  },
  "end-session": {
    type: 42,
    table: singleVersion("EndSession", { user: string, expiresAt: int64 }),
  },
  "describe-quorum": { type: 19, table: singleVersion("DescribeQuorum", noFields) },
  "declare-lost": { type: 20, table: singleVersion("DeclareLost", incarnationFields) },
  "caught-up": {
    type: 21,
    table: singleVersion("CaughtUp", {
      ...incarnationFields,
      partitions: array({ ...partition, since: int64 }),
    }),
  },
  "alter-isr": {
    type: 30,
    table: singleVersion("AlterIsr", {
      ...incarnationFields,
      gaps: array({ ...partition, ...gap }),
      closed: array({ ...partition, version: int64 }),
    }),
  },
  rebalance: {
    type: 31,
    table: singleVersion("Rebalance", {
      status: rebalanceStatus,
      moves: array({
        ...partition,
        from: array(node),
        to: array(node),
        leader: node,
        copiesData: bool,
      }),
    }),
  },
  "cancel-rebalance": { type: 32, table: singleVersion("CancelRebalance", { at: int64 }) },
  "set-replication-factor": {
    type: 33,
    table: singleVersion("SetReplicationFactor", { topic: uuid, replicationFactor: int32 }),
  },
  "commit-prefix": {
    type: 22,
    table: singleVersion("CommitPrefix", {
      ...partition,
      parent: struct(chunkId),
      prefix,
      acks: array({ ...incarnationFields, sequences: array(int64) }),
      deleteRetentionMs: int64.tag(0).default(-1),
      minCompactionLagMs: int64.tag(1).default(-1),
    }),
  },
  "commit-key-index": {
    type: 80,
    table: singleVersion("CommitKeyIndex", {
      ...partition,
      parent: struct(chunkId),
      index: keyIndex,
    }),
  },
  "create-acls": { type: 60, table: singleVersion("CreateAcls", { acls: array(acl), requester }) },
  "delete-acls": {
    type: 61,
    table: singleVersion("DeleteAcls", {
      filters: array({
        resourceType: acl.resourceType.nullable(),
        resourceName: string.nullable(),
        patternType: string.nullable().as<AclFilter["patternType"]>(),
        principal: string.nullable(),
        host: string.nullable(),
        operation: acl.operation.nullable(),
        permission: acl.permission.nullable(),
      }),
      requester,
    }),
  },
  "alter-quotas": {
    type: 62,
    table: singleVersion("AlterQuotas", { changes: quotaChanges, validateOnly: bool }),
  },
  "alter-users": {
    type: 40,
    table: singleVersion("AlterUsers", {
      users: array({ ...scramUser, deletions: array(int8) }),
      requester,
    }),
  },
  "commit-upload": {
    type: 70,
    table: singleVersion("CommitUpload", {
      ...partition,
      parent: struct(chunkId),
      change: remoteLogChange,
    }),
  },
  reset: { type: 93, table: singleVersion("Reset", noFields) },
  restore: { type: 71, table: singleVersion("Restore", { records: bytes }) },
  "choose-bucket": { type: 72, table: singleVersion("ChooseBucket", { marker: string }) },
  "claim-bucket": { type: 73, table: singleVersion("ClaimBucket", { claim: bucketClaim }) },
} as const;

const resultFields = { code: int16, message: string.nullable() };
const result = struct(resultFields);
const results = array(resultFields);
const member = { member: string.as<MemberId>(), node: nodeId, end: int64 };

/** An outcome has the type code of its command, except for a rejection. */
export const outcomeTables = {
  register: { type: 1, table: singleVersion("Registered", { result }) },
  "create-topics": {
    type: 2,
    table: singleVersion("TopicsCreated", {
      topics: array({
        ...resultFields,
        name: string,
        /** The zero UUID if the topic was not created. */
        id: uuid,
        partitions: int32,
        replicationFactor: int32,
      }),
    }),
  },
  "delete-topics": { type: 3, table: singleVersion("TopicsDeleted", { topics: results }) },
  "create-partitions": { type: 4, table: singleVersion("PartitionsCreated", { topics: results }) },
  "alter-configs": { type: 5, table: singleVersion("ConfigsAltered", { changes: results }) },
  "allocate-producer-ids": {
    type: 6,
    table: singleVersion("ProducerIdsAllocated", { result, first: int64, count: int32 }),
  },
  "commit-seals": { type: 7, table: singleVersion("SealsCommitted", noFields) },
  "soft-bumps": { type: 8, table: singleVersion("SoftlyBumped", noFields) },
  resigns: { type: 9, table: singleVersion("Resigned", noFields) },
  trim: { type: 10, table: singleVersion("Trimmed", noFields) },
  fence: { type: 11, table: singleVersion("Fenced", noFields) },
  unfence: { type: 12, table: singleVersion("Unfenced", noFields) },
  repaired: { type: 13, table: singleVersion("RepairNoted", noFields) },
  "mark-node": { type: 66, table: singleVersion("NodeMarked", noFields) },
  "mark-fullness": { type: 97, table: singleVersion("FullnessMarked", noFields) },
  "mark-stopping": { type: 111, table: singleVersion("StoppingMarked", noFields) },
  "resize-blocks": { type: 98, table: singleVersion("BlocksResized", noFields) },
  drain: { type: 14, table: singleVersion("Drained", { result }) },
  undrain: { type: 15, table: singleVersion("Undrained", { result }) },
  "resume-drains": { type: 110, table: singleVersion("DrainsResumed", noFields) },
  unregister: { type: 16, table: singleVersion("Unregistered", { result }) },
  reassign: { type: 17, table: singleVersion("Reassigned", { partitions: results }) },
  transfer: { type: 18, table: singleVersion("Transferred", { partitions: results }) },
  "elect-unclean": { type: 36, table: singleVersion("ElectedUnclean", { partitions: results }) },
  "update-features": { type: 46, table: singleVersion("FeaturesUpdated", { result }) },
  "set-link-key": { type: 41, table: singleVersion("LinkKeySet", { result }) },
  "end-session": { type: 42, table: singleVersion("SessionEnded", { result }) },
  "describe-quorum": {
    type: 19,
    table: singleVersion("QuorumDescribed", {
      leader: node,
      term: int64,
      committed: int64,
      voters: array(member),
      learners: array(member),
    }),
  },
  "declare-lost": { type: 20, table: singleVersion("DeclaredLost", noFields) },
  "caught-up": { type: 21, table: singleVersion("CatchUpRecorded", noFields) },
  "alter-isr": { type: 30, table: singleVersion("IsrAltered", noFields) },
  rebalance: { type: 31, table: singleVersion("RebalanceUpdated", { result }) },
  "cancel-rebalance": { type: 32, table: singleVersion("RebalanceCanceled", { result }) },
  "set-replication-factor": { type: 33, table: singleVersion("ReplicationFactorSet", { result }) },
  "commit-key-index": { type: 80, table: singleVersion("KeyIndexCommitted", noFields) },
  "commit-prefix": { type: 22, table: singleVersion("PrefixCommitted", noFields) },
  "create-acls": { type: 60, table: singleVersion("AclsCreated", { changes: results }) },
  "delete-acls": { type: 61, table: singleVersion("AclsDeleted", { matches: array(array(acl)) }) },
  "alter-quotas": { type: 62, table: singleVersion("QuotasAltered", { changes: results }) },
  "alter-users": { type: 40, table: singleVersion("UsersAltered", { changes: results }) },
  "commit-upload": { type: 70, table: singleVersion("UploadCommitted", noFields) },
  reset: { type: 93, table: singleVersion("ResetDone", noFields) },
  restore: { type: 71, table: singleVersion("Restored", noFields) },
  "choose-bucket": { type: 72, table: singleVersion("BucketChosen", noFields) },
  "claim-bucket": { type: 73, table: singleVersion("BucketClaimed", noFields) },
  rejected: { type: 100, table: singleVersion("Rejected", { result }) },
} as const;

type FieldsOf<T extends Record<string, { readonly table: unknown }>> = {
  [K in keyof T]: { readonly kind: K } & MessageOf<T[K]["table"]>;
}[keyof T];

export type CommandFields = FieldsOf<typeof commandTables>;
export type OutcomeFields = FieldsOf<typeof outcomeTables>;
