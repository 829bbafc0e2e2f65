// Requests whose ACL or user is removed while they wait.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import type { Acl } from "../../src/contracts/access/acls.ts";
import { Attribute } from "../../src/contracts/log/batch_summary.ts";
import { mirrorSourceConfig } from "../../src/contracts/operations/mirror.ts";
import { type ApiName, apis } from "../../src/wire/apis.ts";
import { convertBatches } from "../../src/wire/mirrored_batches.ts";
import { allow } from "../access/probes.ts";
import { complete } from "../differential/session.ts";
import type { ScriptedNode } from "../sim/scripted.ts";
import { batchOf, createTopic, produceRequest } from "./data_requests.ts";
import {
  commitRequest,
  findCoordinator,
  noRebalanceDelay,
  roundTrip,
  startCoordinator,
} from "./group_requests.ts";

const { NONE, CLUSTER_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED } = ErrorCode;
const { TOPIC_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED } = ErrorCode;
const { COORDINATOR_LOAD_IN_PROGRESS } = ErrorCode;

const { transactional } = Attribute;

const acls = {
  group: allow("tenant", ["All", "Group"], "g"),
  topic: allow("tenant", ["All", "Topic"], "t"),
  transaction: allow("tenant", ["All", "TransactionalId"], "x"),
  cluster: allow("tenant", ["All", "Cluster"], "kafka-cluster"),
  unrelated: allow("tenant", ["All", "Group"], "other"),
};
const initRequest = {
  transactionalId: "x",
  transactionTimeoutMs: 60_000,
  producerId: -1,
  producerEpoch: -1,
};

function start() {
  const superUsers = ["User:ANONYMOUS"];
  const authorization = { mode: "on", superUsers, allowsUnprotected: false } as const;
  const node = startCoordinator(noRebalanceDelay, ["t"], { authorization });
  node.cluster.commit({ kind: "create-acls", acls: Object.values(acls) });
  const key = new Uint8Array(32);
  const credential = { mechanism: 1, iterations: 4096, salt: key, storedKey: key, serverKey: key };
  node.image.users.set({ name: "tenant", credentials: [credential] });
  findCoordinator(node, 4, 1, "x");
  roundTrip(node, "OffsetCommit", 9, commitRequest(node, 9, 7));
  const producer = roundTrip<object>(node, "InitProducerId", 4, initRequest);
  return { node, producer };
}

/** The nodes on which the tenant's token has expired. */
const expired = new WeakSet<ScriptedNode>();

function send(node: ScriptedNode, api: ApiName, version: number, fields: object) {
  const request = complete(apis[api].request.root.spec, version, fields);
  const identity = { isValid: () => !expired.has(node) };
  const call = { ...node.createCall(api, version, request, 2), principal: "User:tenant", identity };
  node.step({ kind: "request", call });
  return call;
}

function remove(node: ScriptedNode, acl: Acl): void {
  node.image.authorizer.apply([], [acl]);
}

/** The first error code in a response, at any depth. */
function errorOf(response: unknown): number {
  expect(response).toBeDefined();
  return Number(/"errorCode":([1-9]\d*)/.exec(JSON.stringify(response))?.[1] ?? NONE);
}

const topics = [{ name: "t", partitionIndexes: [0] }];

test.each([
  ["DescribeGroups", 5, "group", GROUP_AUTHORIZATION_FAILED, { groups: ["g"] }],
  ["DescribeGroups", 5, "unrelated", NONE, { groups: ["g"] }],
  ["ConsumerGroupDescribe", 0, "group", GROUP_AUTHORIZATION_FAILED, { groupIds: ["g"] }],
  ["ShareGroupDescribe", 1, "group", GROUP_AUTHORIZATION_FAILED, { groupIds: ["g"] }],
  ["DescribeProgress", 0, "group", GROUP_AUTHORIZATION_FAILED, { groupId: "g" }],
  ["DescribeShareProgress", 0, "group", GROUP_AUTHORIZATION_FAILED, { groupId: "g" }],
  [
    "DescribeShareGroupOffsets",
    0,
    "group",
    GROUP_AUTHORIZATION_FAILED,
    { groups: [{ groupId: "g" }] },
  ],
  ["OffsetFetch", 7, "group", GROUP_AUTHORIZATION_FAILED, { groupId: "g", topics }],
  ["OffsetFetch", 7, "topic", TOPIC_AUTHORIZATION_FAILED, { groupId: "g", topics }],
  [
    "DescribeTransactions",
    0,
    "transaction",
    TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    { transactionalIds: ["x"] },
  ],
] as const)(
  "revocation: %s v%d waits for a commit and is checked again (%s ACL)",
  (api, version, acl, code, request) => {
    const { node } = start();
    node.autoSync = false;
    node.request("OffsetCommit", 9, commitRequest(node, 9, 8));
    node.request("InitProducerId", 4, initRequest, 3);
    const call = send(node, api, version, request);
    remove(node, acls[acl]);
    expect(node.responseTo(call)).toBeUndefined();
    node.sync();
    node.runUntilIdle();
    expect(errorOf(node.responseTo(call))).toBe(code);
  },
);

test("revocation: a response that is replaced by a denial releases its result", () => {
  const { node } = start();
  const { pendingResults } = node.node.broker;
  node.autoSync = false;
  node.request("OffsetCommit", 9, commitRequest(node, 9, 8));
  const call = send(node, "DescribeProgress", 0, { groupId: "g" });
  pendingResults.charge(call, 1e9);
  remove(node, acls.group);
  node.sync();
  node.runUntilIdle();
  expect(errorOf(node.responseTo(call))).toBe(GROUP_AUTHORIZATION_FAILED);
  const next = send(node, "DescribeTransactions", 0, { transactionalIds: ["x"] });
  node.runUntilIdle();
  expect(errorOf(node.responseTo(next))).toBe(NONE);
});

test.each([
  ["topic", TOPIC_AUTHORIZATION_FAILED],
  ["unrelated", NONE],
] as const)("revocation: ListOffsets is checked again after its lookup (%s ACL)", (acl, code) => {
  const { node } = start();
  roundTrip(node, "Produce", 9, produceRequest(batchOf(["a"])));
  const lookup = node.lookup.bind(node);
  const queued: Parameters<typeof lookup>[] = [];
  spyOn(node, "lookup").mockImplementation((...args) => void queued.push(args));
  const partitions = [{ partitionIndex: 0, timestamp: 0 }];
  const call = send(node, "ListOffsets", 7, { topics: [{ name: "t", partitions }] });
  node.runUntilIdle();
  expect(queued).toHaveLength(1);
  remove(node, acls[acl]);
  for (const args of queued) lookup(...args);
  node.runUntilIdle();
  expect(errorOf(node.responseTo(call))).toBe(code);
});

const revocations = {
  ACL: remove,
  user: (node: ScriptedNode) => node.image.users.set({ name: "tenant", credentials: [] }),
  token: (node: ScriptedNode) => expired.add(node),
};

test.each(["ACL", "user"] as const)(
  "revocation: TxnOffsetCommit stores nothing if its %s is removed during the verification",
  (removed) => {
    const { node, producer } = start();
    node.autoSync = false;
    const call = send(node, "TxnOffsetCommit", 5, {
      ...commitRequest(node, 9, 8),
      ...producer,
      transactionalId: "x",
    });
    revocations[removed](node, acls.topic);
    expect(node.responseTo(call)).toBeUndefined();
    node.autoSync = true;
    node.sync();
    node.cluster.tick(200);
    expect(errorOf(node.responseTo(call))).not.toBe(NONE);
    const stable = send(node, "OffsetFetch", 7, { groupId: "g", topics, requireStable: true });
    expect(errorOf(node.responseTo(stable))).not.toBe(ErrorCode.UNSTABLE_OFFSET_COMMIT);
  },
);

test.each([
  ["ACL", "topic", TOPIC_AUTHORIZATION_FAILED],
  ["ACL", "transaction", TRANSACTIONAL_ID_AUTHORIZATION_FAILED],
  ["ACL", "unrelated", NONE],
  ["user", "topic", ErrorCode.NOT_LEADER_OR_FOLLOWER],
] as const)(
  "revocation: Produce is checked again after the verification (%s, %s)",
  (removed, acl, code) => {
    const { node, producer } = start();
    node.autoSync = false;
    const batch = batchOf(["a"], { ...producer, baseSequence: 0, attributes: transactional });
    const call = send(node, "Produce", 12, { ...produceRequest(batch), transactionalId: "x" });
    revocations[removed](node, acls[acl]);
    expect(node.responseTo(call)).toBeUndefined();
    node.autoSync = true;
    node.sync();
    node.cluster.tick(200);
    expect(errorOf(node.responseTo(call))).toBe(code);
  },
);

test.each([
  ["cluster", CLUSTER_AUTHORIZATION_FAILED],
  ["unrelated", NONE],
] as const)(
  "revocation: a mirrored batch is checked again after it waits (%s ACL)",
  (acl, code) => {
    const { node } = start();
    createTopic(node, "m", 1, [{ name: mirrorSourceConfig, value: "cluster/topic" }]);
    node.cluster.commit({ kind: "create-acls", acls: [allow("tenant", ["All", "Topic"], "m")] });
    node.cluster.tick(200);
    spyOn(node.node.broker.partitions.producers, "isReady").mockReturnValueOnce(false);
    const waits = spyOn(node.node.broker.partitions.producers, "whenReady");
    waits.mockImplementationOnce(() => {});
    const { batches } = convertBatches({ records: batchOf(["a"]), abortedTransactions: null }, 0);
    const partitions = batches.map((records) => ({ index: 0, records }));
    const request = { acks: -1, timeoutMs: 5000, topics: [{ name: "m", partitions }] };
    const call = send(node, "Produce", 9, request);
    remove(node, acls[acl]);
    spyOn(node.node.broker.partitions, "tick").mockImplementationOnce(() =>
      waits.mock.calls[0]?.[3](NONE),
    );
    node.cluster.tick(200);
    expect(errorOf(node.responseTo(call))).toBe(code);
  },
);

test("revocation: OffsetCommit stores nothing if its user is deleted while the shard loads", () => {
  const { node } = start();
  node.node.broker.groups.logOf("g")?.resign();
  node.heldReads = [];
  const call = send(node, "OffsetCommit", 9, commitRequest(node, 9, 8));
  revocations.user(node);
  node.releaseReads();
  node.runUntilIdle();
  expect(errorOf(node.responseTo(call))).toBe(COORDINATOR_LOAD_IN_PROGRESS);
});

test.each([
  ["OffsetCommit", 9],
  ["LeaveGroup", 5],
  ["Heartbeat", 4],
  ["ConsumerGroupHeartbeat", 1],
] as const)(
  "revocation: %s does not run if its token expires while the shard loads",
  (api, version) => {
    const { node } = start();
    node.node.broker.groups.logOf("g")?.resign();
    node.heldReads = [];
    const member = { memberId: "m", memberEpoch: 1, members: [{ memberId: "m" }] };
    const fields = api === "OffsetCommit" ? commitRequest(node, 9, 8) : { groupId: "g", ...member };
    const call = send(node, api, version, fields);
    revocations.token(node);
    node.releaseReads();
    node.runUntilIdle();
    expect(errorOf(node.responseTo(call))).toBeOneOf([
      COORDINATOR_LOAD_IN_PROGRESS,
      ErrorCode.COORDINATOR_NOT_AVAILABLE,
    ]);
  },
);

test.each([
  ["InitProducerId", 4, "ACL", "transaction"],
  ["InitProducerId", 4, "user", "transaction"],
  ["EndTxn", 4, "token", "transaction"],
  ["AddOffsetsToTxn", 3, "ACL", "group"],
  ["AddPartitionsToTxn", 3, "ACL", "topic"],
  ["AddPartitionsToTxn", 3, "ACL", "unrelated"],
] as const)(
  "revocation: %s v%d waits for markers and is checked again (%s, %s)",
  (api, version, removed, acl) => {
    const { node, producer } = start();
    const { producerId, producerEpoch } = producer as typeof initRequest;
    const fields = {
      ...initRequest,
      ...producer,
      groupId: "g",
      committed: true,
      v3AndBelowTransactionalId: "x",
      v3AndBelowProducerId: producerId,
      v3AndBelowProducerEpoch: producerEpoch,
      v3AndBelowTopics: [{ name: "t", partitions: [0] }],
    };
    send(node, "AddPartitionsToTxn", 3, fields);
    node.runUntilIdle();
    node.autoSync = false;
    send(node, "EndTxn", 4, fields);
    const call = send(node, api, version, fields);
    revocations[removed](node, acls[acl]);
    expect(node.responseTo(call)).toBeUndefined();
    node.autoSync = true;
    node.sync();
    node.cluster.tick(200);
    const response = JSON.stringify(node.responseTo(call)).replace(
      "partitionErrorCode",
      "errorCode",
    );
    expect(errorOf(JSON.parse(response))).toBe(
      acl === "unrelated" ? NONE : COORDINATOR_LOAD_IN_PROGRESS,
    );
  },
);

test.each(["ACL", "user", "token"] as const)(
  "revocation: WriteTxnMarkers appends nothing if it loses its %s while it waits for the partition",
  (removed) => {
    const { node, producer } = start();
    const call = send(node, "WriteTxnMarkers", 1, { markers: [{ ...producer, topics }] });
    revocations[removed](node, acls.cluster);
    expect(node.responseTo(call)).toBeUndefined();
    node.cluster.tick(200);
    expect(errorOf(node.responseTo(call))).toBe(CLUSTER_AUTHORIZATION_FAILED);
  },
);

/** The health of this many partitions takes several ticks to survey. */
function startLarge(): ScriptedNode {
  const { node } = start();
  node.cluster.createTopic("large", 9000);
  return node;
}

test.each(["ACL", "user"] as const)(
  "revocation: ShutdownNode does nothing if its %s is removed during the restart check",
  (removed) => {
    const node = startLarge();
    const shutDown = spyOn(node, "shutDown").mockImplementation(() => {});
    const request = { clusterId: node.image.clusterId, nodeId: 1, force: true };
    const call = send(node, "ShutdownNode", 0, request);
    revocations[removed](node, acls.cluster);
    expect(node.responseTo(call)).toBeUndefined();
    node.cluster.tick(100, 10);
    expect(errorOf(node.responseTo(call))).toBe(CLUSTER_AUTHORIZATION_FAILED);
    expect(shutDown).not.toHaveBeenCalled();
  },
);

test("revocation: DescribeHealth returns nothing if its ACL is removed during the survey", () => {
  const node = startLarge();
  const call = send(node, "DescribeHealth", 0, { includeCluster: true });
  remove(node, acls.cluster);
  expect(node.responseTo(call)).toBeUndefined();
  node.cluster.tick(200, 10);
  expect(errorOf(node.responseTo(call))).toBe(CLUSTER_AUTHORIZATION_FAILED);
});

test("revocation: a request that starts again within a step records its first grant again", () => {
  const { node } = start();
  const { broker } = node.node;
  const { access } = broker;
  const request = node.createCall("DescribeGroups", 5, { groups: ["g"] }, 2);
  const call = { ...request, principal: "User:tenant" };
  broker.begin({} as never);
  for (let run = 0; run < 2; run += 1) {
    expect(access.admit(call)).toBe(true);
    expect(access.check(call, "Group", "g")).toBeNull();
  }
  remove(node, acls.group);
  expect(access.hasLostGrant(call)).toBe(true);
});

test.each(["user", "token"] as const)(
  "revocation: CreateTopics returns no configs if it loses its %s while it waits",
  (removed) => {
    const { node } = start();
    node.cluster.commit({ kind: "create-acls", acls: [allow("tenant", ["All", "Topic"], "new")] });
    const topic = { name: "new", numPartitions: 1, replicationFactor: 1 };
    const call = send(node, "CreateTopics", 7, { topics: [topic] });
    expect(node.responseTo(call)).toBeUndefined();
    revocations[removed](node);
    node.cluster.tick(200);
    expect(node.responseTo(call)).toMatchObject({
      topics: [{ errorCode: NONE, topicConfigErrorCode: TOPIC_AUTHORIZATION_FAILED, configs: [] }],
    });
  },
);
