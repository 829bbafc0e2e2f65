// One request for each Kafka API, and the ACLs that it needs. The matrix test holds Pyralog to this
// table, and the differential test sends the same requests to Apache Kafka.

import {
  type Acl,
  type AclOperation,
  denialCodes,
  type GuardedType,
} from "../../../src/contracts/access/acls.ts";
import { encodeAcl, encodeFilter } from "../../../src/wire/acls.ts";
import type { ApiName } from "../../../src/wire/apis.ts";
import { poll, type Request, type Session } from "../../compat/differential/session.ts";
import { encodeBatch, singleRecordBatch } from "../../harness/kafka/batch.ts";

export type Need = readonly [AclOperation, GuardedType];

/** A topic, a group and a transactional id that all have this name. */
export interface Resources {
  readonly name: string;
  readonly topicId: string;
}

export interface Probe {
  readonly api: ApiName;
  readonly needs: readonly Need[];
  readonly request: (resources: Resources, version: number) => Request<ApiName>;
  readonly since?: number;
  readonly until?: number;
  /** Without the ACLs, the resource is left out and there is no error. */
  readonly isListing?: true;
}

function probe<A extends ApiName>(
  api: A,
  needs: readonly Need[],
  request: (resources: Resources, version: number) => Request<A>,
  options: Pick<Probe, "since" | "until" | "isListing"> = {},
): Probe {
  return { api, needs, request, ...options };
}

export function allow(user: string, [operation, resourceType]: Need, name: string): Acl {
  const resourceName = resourceType === "Cluster" ? "kafka-cluster" : name;
  return {
    resourceType,
    resourceName,
    patternType: "Literal",
    principal: `User:${user}`,
    host: "*",
    operation,
    permission: "Allow",
  };
}

const topic = (operation: AclOperation): Need => [operation, "Topic"];
const group = (operation: AclOperation): Need => [operation, "Group"];
const cluster = (operation: AclOperation): Need => [operation, "Cluster"];
const txn = (operation: AclOperation): Need => [operation, "TransactionalId"];

const timeoutMs = 30_000;
const partitions = [{ partitionIndex: 0 }];
const partitionIndexes = [0];
const isListing = true;
const empty = () => ({});
const member = ({ name }: Resources) => ({ groupId: name, memberId: "unknown" });
const producer = ({ name }: Resources) => ({
  transactionalId: name,
  groupId: name,
  producerId: 999_999,
});
const offsets = (each: Resources) => ({
  groupId: each.name,
  generationIdOrMemberEpoch: -1,
  topics: [{ ...each, partitions }],
});
const fetch = ({ name, topicId }: Resources) => ({
  topics: [{ topic: name, topicId, partitions: [{ partitionMaxBytes: 1000 }] }],
});
const produce = (each: Resources, records: Uint8Array) => ({
  acks: 1,
  timeoutMs,
  topics: [{ ...each, partitions: [{ records }] }],
});

const loggers = () => ({ resources: [{ resourceType: 8, resourceName: "1" }], validateOnly: true });

function offsetFetch(groupId: string, topics: Request<"OffsetFetch">["topics"]) {
  return { groupId, topics, groups: [{ groupId, topics }] };
}

function configProbes(resourceType: number, need: typeof topic): Probe[] {
  const request = ({ name }: Resources) => ({
    resources: [{ resourceType, resourceName: need === cluster ? "" : name }],
    validateOnly: true,
  });
  return [
    probe("DescribeConfigs", [need("DescribeConfigs")], request),
    probe("AlterConfigs", [need("AlterConfigs")], request),
    probe("IncrementalAlterConfigs", [need("AlterConfigs")], request),
  ];
}

export const probes: readonly Probe[] = [
  probe("Produce", [topic("Write")], (each) =>
    produce(each, singleRecordBatch(Buffer.from("v"), Date.now())),
  ),
  // CVE-2023-50976: Redpanda did not authorize transactions.
  probe("Produce", [topic("Write"), txn("Write")], (each) => ({
    ...produce(each, transactionalBatch()),
    transactionalId: each.name,
  })),
  // The transactional id matters only to transactional batches.
  probe("Produce", [topic("Write")], (each) => ({
    ...produce(each, singleRecordBatch(Buffer.from("v"), Date.now())),
    transactionalId: each.name,
  })),
  probe("Fetch", [topic("Read")], fetch),
  // CVE-2018-1288: a client posing as a replica.
  probe("Fetch", [cluster("ClusterAction")], (each) => ({
    ...fetch(each),
    replicaId: 7,
    replicaState: { replicaId: 7 },
  })),
  probe("ListOffsets", [topic("Describe")], ({ name }) => ({
    replicaId: -1,
    topics: [{ name, partitions }],
  })),
  probe("Metadata", [topic("Describe")], ({ name }) => ({
    topics: [{ name }],
    includeTopicAuthorizedOperations: true,
    includeClusterAuthorizedOperations: true,
  })),
  probe("Metadata", [topic("Describe")], ({ topicId }) => ({ topics: [{ topicId }] }), {
    since: 12,
  }),
  probe("Metadata", [topic("Describe")], (_, version) => ({ topics: version === 0 ? [] : null }), {
    isListing,
  }),
  probe("OffsetCommit", [group("Read"), topic("Read")], offsets),
  probe("OffsetFetch", [group("Describe"), topic("Describe")], (each) =>
    offsetFetch(each.name, [{ ...each, partitionIndexes }]),
  ),
  probe(
    "OffsetFetch",
    [group("Describe"), topic("Describe")],
    ({ name }) => offsetFetch(name, null),
    { since: 2, until: 7, isListing },
  ),
  probe("FindCoordinator", [group("Describe")], ({ name }) => ({
    key: name,
    coordinatorKeys: [name],
  })),
  probe(
    "FindCoordinator",
    [txn("Describe")],
    ({ name }) => ({ key: name, coordinatorKeys: [name], keyType: 1 }),
    { since: 1 },
  ),
  probe("JoinGroup", [group("Read")], member),
  probe("Heartbeat", [group("Read")], member),
  probe("LeaveGroup", [group("Read")], member),
  probe("SyncGroup", [group("Read")], (each) => ({
    ...member(each),
    protocolType: "consumer",
    protocolName: "range",
  })),
  probe("SyncGroup", [], member, { since: 5 }),
  probe("DescribeGroups", [group("Describe")], ({ name }) => ({
    groups: [name],
    includeAuthorizedOperations: true,
  })),
  probe("ListGroups", [group("Describe")], empty, { isListing }),
  probe("ListGroups", [cluster("Describe")], empty, { isListing }),
  ...[topic, cluster].map((need) =>
    probe("CreateTopics", [need("Create")], ({ name }) => ({
      topics: [{ name, numPartitions: 1, replicationFactor: 1 }],
      timeoutMs,
    })),
  ),
  probe("DeleteTopics", [topic("Delete")], ({ name }) => ({
    topicNames: [name],
    topics: [{ name }],
    timeoutMs,
  })),
  probe(
    "DeleteTopics",
    [topic("Delete")],
    ({ topicId }) => ({ topics: [{ topicId }], timeoutMs }),
    { since: 6 },
  ),
  probe("DeleteRecords", [topic("Delete")], ({ name }) => ({
    topics: [{ name, partitions }],
    timeoutMs,
  })),
  probe("InitProducerId", [txn("Write")], ({ name }) => ({
    transactionalId: name,
    transactionTimeoutMs: timeoutMs,
  })),
  probe("InitProducerId", [topic("Write")], empty),
  probe("InitProducerId", [cluster("IdempotentWrite")], empty),
  probe("OffsetForLeaderEpoch", [topic("Describe")], ({ name }) => ({
    topics: [{ topic: name, partitions: [{}] }],
  })),
  probe(
    "AddPartitionsToTxn",
    [txn("Write"), topic("Write")],
    ({ name }) => ({
      v3AndBelowTransactionalId: name,
      v3AndBelowProducerId: 999_999,
      v3AndBelowTopics: [{ name, partitions: [0] }],
    }),
    { until: 3 },
  ),
  probe(
    "AddPartitionsToTxn",
    [cluster("ClusterAction")],
    (each) => ({
      transactions: [{ ...producer(each), topics: [{ name: each.name, partitions: [0] }] }],
    }),
    { since: 4 },
  ),
  probe("AddOffsetsToTxn", [txn("Write"), group("Read")], producer),
  probe("EndTxn", [txn("Write")], producer),
  probe("WriteTxnMarkers", [cluster("Alter")], () => ({
    markers: [{ topics: [{ name: "missing", partitionIndexes }] }],
  })),
  probe("TxnOffsetCommit", [txn("Write"), group("Read"), topic("Read")], (each) => ({
    ...offsets(each),
    ...producer(each),
  })),
  probe("DescribeAcls", [cluster("Describe")], () => encodeFilter({ principal: "User:probe" })),
  probe("CreateAcls", [cluster("Alter")], () => ({
    creations: [encodeAcl(allow("probe", topic("Read"), "missing"))],
  })),
  probe("DeleteAcls", [cluster("Alter")], () => ({
    filters: [encodeFilter({ principal: "User:probe" })],
  })),
  ...configProbes(2, topic),
  ...configProbes(4, cluster),
  ...configProbes(32, group),
  probe("AlterConfigs", [], loggers),
  probe("IncrementalAlterConfigs", [cluster("AlterConfigs")], loggers),
  probe("DescribeConfigs", [cluster("DescribeConfigs")], loggers),
  probe("AlterReplicaLogDirs", [cluster("Alter")], ({ name }) => ({
    dirs: [{ path: "/missing", topics: [{ name, partitions: [0] }] }],
  })),
  probe("CreateDelegationToken", [], empty),
  probe("RenewDelegationToken", [], empty),
  probe("ExpireDelegationToken", [], empty),
  probe("DescribeDelegationToken", [], empty),
  probe(
    "DescribeLogDirs",
    [cluster("Describe")],
    ({ name }) => ({ topics: [{ topic: name, partitions: [0] }] }),
    { isListing },
  ),
  probe("CreatePartitions", [topic("Alter")], ({ name }) => ({
    topics: [{ name, count: 2 }],
    validateOnly: true,
    timeoutMs,
  })),
  probe("DeleteGroups", [group("Delete")], ({ name }) => ({ groupsNames: [name] })),
  probe("ElectLeaders", [cluster("Alter")], ({ name }) => ({
    topicPartitions: [{ topic: name, partitions: [0] }],
  })),
  probe("AlterPartitionReassignments", [cluster("Alter")], ({ name }) => ({
    topics: [{ name, partitions }],
  })),
  probe("ListPartitionReassignments", [cluster("Describe")], empty),
  probe("OffsetDelete", [group("Delete"), topic("Read")], ({ name }) => ({
    groupId: name,
    topics: [{ name, partitions: [{ partitionIndex: 1 }] }],
  })),
  probe("DescribeClientQuotas", [cluster("DescribeConfigs")], empty),
  probe("AlterClientQuotas", [cluster("AlterConfigs")], () => ({
    entries: [{ entity: [{ entityType: "user" }] }],
    validateOnly: true,
  })),
  probe("DescribeUserScramCredentials", [cluster("Describe")], () => ({ users: [] })),
  probe("AlterUserScramCredentials", [cluster("Alter")], () => ({
    deletions: [{ name: "missing", mechanism: 1 }],
  })),
  probe("DescribeQuorum", [cluster("Describe")], () => ({
    topics: [{ topicName: "__cluster_metadata", partitions }],
  })),
  probe("UpdateFeatures", [cluster("Alter")], () => ({
    featureUpdates: [{ feature: "unknown", maxVersionLevel: 1 }],
  })),
  probe("DescribeCluster", [], () => ({ includeClusterAuthorizedOperations: true })),
  probe("DescribeProducers", [topic("Read")], ({ name }) => ({
    topics: [{ name, partitionIndexes }],
  })),
  probe("UnregisterBroker", [cluster("Alter")], () => ({ brokerId: 99 })),
  probe("DescribeTransactions", [txn("Describe")], ({ name }) => ({ transactionalIds: [name] })),
  probe("ListTransactions", [txn("Describe")], empty, { isListing }),
  probe("ConsumerGroupHeartbeat", [group("Read"), topic("Describe")], (each) => ({
    ...member(each),
    memberEpoch: 5,
    subscribedTopicNames: [each.name],
  })),
  probe("ConsumerGroupDescribe", [group("Describe")], ({ name }) => ({ groupIds: [name] })),
  probe("ListConfigResources", [cluster("DescribeConfigs")], () => ({ resourceTypes: [2] })),
  probe("DescribeTopicPartitions", [topic("Describe")], ({ name }) => ({ topics: [{ name }] })),
  probe("DescribeTopicPartitions", [topic("Describe")], empty, { isListing }),
  probe("ShareGroupHeartbeat", [group("Read"), topic("Describe")], (each) => ({
    ...member(each),
    memberEpoch: 5,
    subscribedTopicNames: [each.name],
  })),
  probe("ShareGroupDescribe", [group("Describe")], ({ name }) => ({ groupIds: [name] })),
  // Their topics are checked only in a share session, which test/sim/broker/share_fetch.test.ts has.
  probe("ShareFetch", [group("Read")], (each) => ({ ...member(each), shareSessionEpoch: 5 })),
  probe("ShareAcknowledge", [group("Read")], (each) => ({ ...member(each), shareSessionEpoch: 5 })),
  probe("DescribeShareGroupOffsets", [group("Describe")], ({ name }) => ({
    groups: [{ groupId: name, topics: null }],
  })),
  probe("AlterShareGroupOffsets", [group("Read")], ({ name }) => ({ groupId: name })),
  probe("DeleteShareGroupOffsets", [group("Delete")], ({ name }) => ({ groupId: name })),
  probe("RetryShareRecords", [group("Read")], ({ name }) => ({ groupId: name, topic: null })),
  probe("ExportShareState", [group("Describe")], ({ name }) => ({ groupId: name })),
  probe("ImportShareState", [group("Read"), cluster("ClusterAction")], ({ name }) => ({
    groupId: name,
  })),
  // The probes have no share group. test/node/client/permissions.test.ts lists one.
  probe("ListQueues", [], () => ({ name: null })),
  probe("DescribeShareProgress", [group("Describe")], ({ name }) => ({ groupId: name })),
  // An invalid request, so that the probe leaves no share group behind.
  probe("DeclareQueue", [group("AlterConfigs")], ({ name }) => ({ groupId: name, topic: "" })),
  probe("UseQueue", [group("Read"), topic("Read")], ({ name }) => ({ groupId: name, topic: name })),
  probe("DescribeDelays", [topic("Describe")], ({ name }) => ({ topic: name })),
  probe("LookUpDelayed", [topic("Read")], ({ name }) => ({ topic: name })),
  probe("CancelDelayed", [topic("Write")], ({ name }) => ({ topic: name })),
  probe("ListSchedules", [topic("Read")], ({ name }) => ({ topic: name })),
  probe("ListDelayed", [topic("Read")], ({ name }) => ({ topic: name })),
  probe("CancelDelayedByKey", [topic("Write")], ({ name }) => ({ topic: name })),
  probe("DescribeJobs", [group("Read"), topic("Read")], ({ name }) => ({
    groupId: name,
    topic: name,
  })),
  probe("AlterJobs", [group("Read"), topic("Read")], ({ name }) => ({
    groupId: name,
    topic: name,
  })),
  probe("ConfirmJobs", [topic("Write")], ({ name }) => ({ groupId: name, topic: name })),
  probe("DescribeDeadJobs", [group("Read"), topic("Read")], ({ name }) => ({
    groupId: name,
    topic: name,
  })),
  // It also needs Read on the group GROUP.redrive, which test/node/client/dead_jobs.test.ts covers.
  probe("AlterDeadJobs", [group("Read"), group("DescribeConfigs")], ({ name }) => ({
    groupId: name,
  })),
  probe("CountDeadJobs", [], empty),
  probe("DescribeErasures", [topic("Read")], ({ name }) => ({ topic: name })),
  probe("DescribeCopysets", [topic("Describe")], ({ name }) => ({ topics: [name] })),
  probe("DescribeHealth", [cluster("Describe")], empty),
  probe("DescribeTraffic", [cluster("Describe")], empty),
  probe("DescribeTopicStats", [topic("Describe")], ({ name }) => ({ topics: [name] }), {
    isListing,
  }),
  probe("DescribeProgress", [group("Describe")], ({ name }) => ({ groupId: name })),
  probe("DescribeBacklog", [topic("Describe")], ({ name }) => ({ topics: [{ name }] }), {
    isListing,
  }),
  probe("PreviewRetention", [topic("AlterConfigs")], ({ name }) => ({
    resourceType: 2,
    resourceName: name,
  })),
  probe("PreviewRetention", [cluster("AlterConfigs")], () => ({ resourceType: 4 })),
  probe("CheckBucket", [cluster("Alter")], empty),
  probe("ShutdownNode", [cluster("Alter")], () => ({ nodeId: 99 })),
  probe("DescribeStorage", [topic("Describe")], ({ name }) => ({ topic: name })),
];

function transactionalBatch(): Uint8Array {
  const record = { key: null, value: null, timestamp: Date.now() };
  return encodeBatch([record], {
    producer: { id: 999_999, epoch: 0, sequence: 0 },
    transactional: true,
  });
}

/** Creates the resources on a single node, as a super user. The group has a committed offset. */
export async function createResources(session: Session, name: string): Promise<Resources> {
  const { topics } = await session.query("CreateTopics", 7, {
    topics: [{ name, numPartitions: 1, replicationFactor: 1 }],
    timeoutMs,
  });
  const resources = { name, topicId: topics[0]?.topicId ?? "" };
  await poll("the coordinators", async () => {
    for (const keyType of [0, 1]) await session.query("FindCoordinator", 3, { key: name, keyType });
    const commit = await session.query("OffsetCommit", 8, offsets(resources));
    const init = await session.query("InitProducerId", 4, {
      transactionalId: name,
      transactionTimeoutMs: timeoutMs,
    });
    return commit.topics[0]?.partitions[0]?.errorCode === 0 && init.errorCode === 0;
  });
  return resources;
}

/** The parts of a response that depend on ACLs. */
export function accessOf(response: unknown, name: string) {
  const codes: readonly unknown[] = Object.values(denialCodes);
  const denials = new Set<number>();
  const operations: unknown[] = [];
  let isNamed = false;
  JSON.stringify(response, (field, value) => {
    if (/errorCode$/i.test(field) && codes.includes(value)) denials.add(value);
    if (/authorizedOperations$/i.test(field)) operations.push(value);
    isNamed ||= value === name;
    return value;
  });
  return { denials: [...denials], operations, isNamed };
}
