// What each API requires of its caller. An API without a rule does not compile. HTTP and RPC
// requests become calls to these APIs, so the rules also cover forwarded requests and open streams.
// Source: "Operations and Resources on Protocols" in Kafka's security documentation.

import type { RequestOf, ResponseOf } from "../../../../proto/schema.ts";
import { type AclOperation, type Action, clusterResource } from "../../../contracts/access/acls.ts";
import { none } from "../../../base/ids.ts";
import type { ApiName, apis } from "../../../wire/apis.ts";
import { lacksProtocol } from "../api/14_sync_group.ts";
import type { GatewayApis } from "../api/gateway_apis.ts";
import type { Rule } from "./access.ts";
import * as deny from "./denied_responses.ts";

type Rules = {
  readonly [N in ApiName]: Rule<RequestOf<(typeof apis)[N]>, ResponseOf<(typeof apis)[N]>>;
} & { readonly [N in keyof GatewayApis]: Rule<GatewayApis[N]["request"], never> };

function onCluster(operation: AclOperation) {
  return { requires: (): Action[] => [[operation, "Cluster", clusterResource]] };
}

function onGroup(operation: AclOperation) {
  return {
    requires: ({ groupId }: { groupId: string | null }): Action[] => [
      [operation, "Group", groupId ?? ""],
    ],
  };
}

function onTopic(operation: AclOperation) {
  return { requires: ({ topic }: { topic: string }): Action[] => [[operation, "Topic", topic]] };
}

function readQueue({ groupId, topic }: { groupId: string; topic: string }): Action[] {
  return [
    ["Read", "Group", groupId],
    ["Read", "Topic", topic],
  ];
}

function onConfigs(operation: AclOperation) {
  return { each: { Topic: operation, Group: operation, Cluster: operation } };
}

function writeTransaction({ transactionalId }: { transactionalId: string | null }): Action[] {
  return transactionalId === null ? [] : [["Write", "TransactionalId", transactionalId]];
}

function commitInTransaction(request: { transactionalId: string; groupId: string }): Action[] {
  return [...writeTransaction(request), ["Read", "Group", request.groupId]];
}

function subscribe(request: {
  groupId: string;
  subscribedTopicNames: readonly string[] | null;
}): Action[] {
  const topics = request.subscribedTopicNames ?? [];
  return [
    ["Read", "Group", request.groupId],
    ...topics.map((name): Action => ["Describe", "Topic", name]),
  ];
}

const unrestricted = {};
const describeTopics = { each: { Topic: "Describe" } } as const;
const alterCluster = { ...onCluster("Alter"), isAudited: true } as const;

export const apiRules: Rules = {
  Produce: { each: { TransactionalId: "Write", Topic: "Write" }, usesRecords: true },
  // The cluster is checked in place of the topics if the request has a replica id.
  Fetch: { each: { Topic: "Read", Cluster: "ClusterAction" }, usesRecords: true },
  ListOffsets: { ...describeTopics, isRepeatable: true },
  // Creating a topic automatically also requires what CreateTopics does.
  Metadata: describeTopics,
  OffsetCommit: {
    ...onGroup("Read"),
    each: { Topic: "Read" },
    denied: deny.offsetCommit,
    changesGroup: true,
  },
  OffsetFetch: { each: { Group: "Describe", Topic: "Describe" }, isRepeatable: true },
  FindCoordinator: { each: { Group: "Describe", TransactionalId: "Describe" } },
  JoinGroup: { ...onGroup("Read"), denied: deny.joinGroup },
  Heartbeat: onGroup("Read"),
  LeaveGroup: onGroup("Read"),
  // As in Kafka, a request without its protocol is rejected before it is authorized.
  SyncGroup: {
    requires: (request, version) =>
      lacksProtocol(request, version) ? [] : onGroup("Read").requires(request),
  },
  DescribeGroups: { each: { Group: "Describe" }, isRepeatable: true },
  ListGroups: { each: { Group: "Describe" }, orCluster: "Describe" },
  SaslHandshake: unrestricted,
  SaslAuthenticate: unrestricted,
  ApiVersions: unrestricted,
  CreateTopics: { each: { Topic: "Create" }, orCluster: "Create", isAudited: true },
  DeleteTopics: { each: { Topic: "Delete" }, orCluster: "Delete", isAudited: true },
  DeleteRecords: { each: { Topic: "Delete" }, isAudited: true },
  // Without a transactional id, the handler requires IdempotentWrite, or Write on any topic.
  InitProducerId: {
    requires: writeTransaction,
    each: { Cluster: "IdempotentWrite" },
    denied: () => ({ producerId: none, producerEpoch: none }),
  },
  OffsetForLeaderEpoch: { ...describeTopics, orCluster: "ClusterAction", isRepeatable: true },
  AddPartitionsToTxn: {
    requires: ({ v3AndBelowTransactionalId: transactionalId }, version) =>
      version >= 4 ? onCluster("ClusterAction").requires() : writeTransaction({ transactionalId }),
    each: { Topic: "Write" },
    denied: deny.addPartitionsToTxn,
  },
  AddOffsetsToTxn: { requires: commitInTransaction },
  EndTxn: { requires: writeTransaction },
  WriteTxnMarkers: { ...alterCluster, orCluster: "ClusterAction", denied: deny.writeTxnMarkers },
  TxnOffsetCommit: {
    requires: commitInTransaction,
    each: { Topic: "Read" },
    denied: deny.offsetCommit,
  },
  DescribeAcls: onCluster("Describe"),
  CreateAcls: {
    ...alterCluster,
    denied: ({ creations }, error) => ({ results: creations.map(() => error) }),
  },
  DeleteAcls: {
    ...alterCluster,
    denied: ({ filters }, error) => ({
      filterResults: filters.map(() => ({ ...error, matchingAcls: [] })),
    }),
  },
  DescribeConfigs: onConfigs("DescribeConfigs"),
  AlterConfigs: { ...onConfigs("AlterConfigs"), isAudited: true },
  AlterReplicaLogDirs: { ...onCluster("Alter"), denied: deny.alterReplicaLogDirs },
  DescribeLogDirs: onCluster("Describe"),
  CreateDelegationToken: unrestricted,
  RenewDelegationToken: unrestricted,
  ExpireDelegationToken: unrestricted,
  DescribeDelegationToken: unrestricted,
  CreatePartitions: { each: { Topic: "Alter" }, isAudited: true },
  DeleteGroups: { each: { Group: "Delete" }, isAudited: true },
  ElectLeaders: { ...alterCluster, denied: deny.electLeaders },
  IncrementalAlterConfigs: { ...onConfigs("AlterConfigs"), isAudited: true },
  AlterPartitionReassignments: { ...alterCluster, denied: deny.alterReassignments },
  ListPartitionReassignments: onCluster("Describe"),
  OffsetDelete: { ...onGroup("Delete"), each: { Topic: "Read" }, isAudited: true },
  DescribeClientQuotas: onCluster("DescribeConfigs"),
  AlterClientQuotas: {
    ...onCluster("AlterConfigs"),
    isAudited: true,
    denied: ({ entries }, error) => ({
      entries: entries.map(({ entity }) => ({ ...error, entity })),
    }),
  },
  DescribeUserScramCredentials: onCluster("Describe"),
  AlterUserScramCredentials: {
    ...alterCluster,
    denied: ({ deletions, upsertions }, error) => ({
      results: [...new Set([...deletions, ...upsertions].map(({ name }) => name))].map((user) => ({
        ...error,
        user,
      })),
    }),
  },
  DescribeQuorum: { ...onCluster("Describe"), isRepeatable: true },
  DescribeCluster: unrestricted,
  DescribeProducers: { each: { Topic: "Read" }, isRepeatable: true },
  UnregisterBroker: alterCluster,
  UpdateFeatures: alterCluster,
  DescribeTransactions: {
    each: { TransactionalId: "Describe", Topic: "Describe" },
    isRepeatable: true,
  },
  ListTransactions: { each: { TransactionalId: "Describe" }, isRepeatable: true },
  ConsumerGroupHeartbeat: { requires: subscribe, changesGroup: true },
  ConsumerGroupDescribe: { each: { Group: "Describe", Topic: "Describe" }, isRepeatable: true },
  ListConfigResources: onCluster("DescribeConfigs"),
  DescribeTopicPartitions: describeTopics,
  ShareGroupHeartbeat: { requires: subscribe },
  ShareGroupDescribe: { each: { Group: "Describe", Topic: "Describe" }, isRepeatable: true },
  ShareFetch: {
    ...onGroup("Read"),
    each: { Topic: "Read" },
    changesGroup: true,
    usesRecords: true,
  },
  ShareAcknowledge: { ...onGroup("Read"), each: { Topic: "Read" }, changesGroup: true },
  DescribeShareGroupOffsets: { each: { Group: "Describe", Topic: "Describe" }, isRepeatable: true },
  AlterShareGroupOffsets: { ...onGroup("Read"), each: { Topic: "Read" }, isAudited: true },
  RetryShareRecords: { ...onGroup("Read"), each: { Topic: "Read" }, isAudited: true },
  // The state of an ordered group has digests of keys.
  ExportShareState: { ...onGroup("Describe"), each: { Topic: "Read" }, isRepeatable: true },
  ImportShareState: {
    requires: (request) => [
      ...onGroup("Read").requires(request),
      ...onCluster("ClusterAction").requires(),
    ],
    each: { Topic: "Read" },
    isAudited: true,
  },
  DeleteShareGroupOffsets: { ...onGroup("Delete"), each: { Topic: "Read" }, isAudited: true },
  DescribeCopysets: describeTopics,
  DescribeHealth: { ...onCluster("Describe"), isRepeatable: true },
  ShutdownNode: alterCluster,
  CheckBucket: onCluster("Alter"),
  DescribeTraffic: onCluster("Describe"),
  DescribeTopicStats: { ...describeTopics, isRepeatable: true },
  DescribeProgress: { ...onGroup("Describe"), ...describeTopics, isRepeatable: true },
  DescribeShareProgress: { ...onGroup("Describe"), ...describeTopics, isRepeatable: true },
  ListQueues: { each: { Group: "Describe", Topic: "Describe" }, isRepeatable: true },
  // Creating or changing a topic also requires what CreateTopics, CreatePartitions or AlterConfigs does.
  DeclareQueue: { ...onGroup("AlterConfigs"), isAudited: true },
  UseQueue: { requires: readQueue, changesGroup: true },
  DescribeJobs: { requires: readQueue, isRepeatable: true, usesRecords: true },
  AlterJobs: {
    // As for CancelDelayed.
    requires: (request) => [
      ...readQueue(request),
      ...(request.delayedFrom >= 0 ? [["Write", "Topic", request.topic] as const] : []),
    ],
    isAudited: true,
  },
  ConfirmJobs: { ...onTopic("Write"), isRepeatable: true },
  DescribeDeadJobs: { requires: readQueue, usesRecords: true },
  // Its reads and appends are requests of the caller, which need their own permissions.
  AlterDeadJobs: {
    requires: ({ groupId }) => [
      ["Read", "Group", groupId],
      ["DescribeConfigs", "Group", groupId],
    ],
    isAudited: true,
  },
  CountDeadJobs: { each: { Group: "Describe", Topic: "Describe" } },
  // Delete is sufficient too, because the client that erases a key must see that its marker has taken effect.
  DescribeErasures: { each: { Topic: "Read" }, isRepeatable: true },
  DescribeDelays: { ...onTopic("Describe"), isRepeatable: true },
  LookUpDelayed: { ...onTopic("Read"), isRepeatable: true, usesRecords: true },
  CancelDelayed: { ...onTopic("Write"), usesRecords: true, isAudited: true },
  ListSchedules: { ...onTopic("Read"), isRepeatable: true, usesRecords: true },
  ListDelayed: { ...onTopic("Read"), isRepeatable: true, usesRecords: true },
  CancelDelayedByKey: { ...onTopic("Write"), usesRecords: true, isAudited: true },
  DescribeBacklog: { ...describeTopics, isRepeatable: true },
  PreviewRetention: { each: { Topic: "AlterConfigs", Cluster: "AlterConfigs" } },
  DescribeStorage: { requires: ({ topic }) => [["Describe", "Topic", topic]] },

  ListTopics: describeTopics,
  DescribeEpoch: describeTopics,
  ListEpochs: describeTopics,
  DescribeNodes: onCluster("Describe"),
  DescribeFeatures: onCluster("Describe"),
  SyncMetadata: { ...onCluster("Describe"), isRepeatable: true },
  AlterNode: alterCluster,
  LocateObject: { ...describeTopics, isRepeatable: true },
  RestoreCluster: alterCluster,
  // The report names every topic.
  DescribeRestore: onCluster("Alter"),
  CheckRestart: { ...onCluster("Describe"), isRepeatable: true },
  DescribeRebalance: onCluster("Describe"),
  PlanRebalance: { ...onCluster("Alter"), isRepeatable: true },
  AlterRebalance: alterCluster,
  SetReplicationFactor: alterCluster,
  ElectUnclean: alterCluster,
  CreateLinkKey: { requires: ({ topic }) => [["Read", "Topic", topic]] },
  ReplaceLinkKey: onCluster("Alter"),
  EndSession: {},
  // The handler reports a denial in its response, which may have to reach a peer.
  LeasePartitions: { each: { Group: "Read", Topic: "Read" }, changesGroup: true },
};

/** Whether the API writes records or makes an admin change. */
export function isWrite(api: string): boolean {
  return api === "Produce" || apiRules[api as keyof Rules].isAudited === true; // proof: every API has a rule
}

/** Whether the API is a write or changes a group. Its result must then reach the client. */
export function changesState(api: string): boolean {
  return isWrite(api) || apiRules[api as keyof Rules].changesGroup === true; // proof: every API has a rule
}
