// Reads whose ACL or user is removed while they wait.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import type { Acl } from "../../../src/contracts/access/acls.ts";
import { type ApiName, apis } from "../../../src/wire/apis.ts";
import { allow } from "../../node/access/probes.ts";
import { complete } from "../../compat/differential/session.ts";
import type { ScriptedNode } from "../scripted.ts";
import { batchOf, produceRequest } from "./data_requests.ts";
import {
  commitRequest,
  findCoordinator,
  noRebalanceDelay,
  roundTrip,
  startCoordinator,
} from "./group_requests.ts";

const { NONE, CLUSTER_AUTHORIZATION_FAILED, GROUP_AUTHORIZATION_FAILED } = ErrorCode;
const { TOPIC_AUTHORIZATION_FAILED, TRANSACTIONAL_ID_AUTHORIZATION_FAILED } = ErrorCode;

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
  roundTrip(node, "InitProducerId", 4, initRequest);
  return node;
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
    const node = start();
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

test("revocation: ListGroups omits a group whose ACL is removed while it waits", () => {
  const node = start();
  remove(node, acls.cluster);
  const before = send(node, "ListGroups", 4, {});
  node.cluster.tick(200);
  expect(node.responseTo(before)).toMatchObject({ groups: [{ groupId: "g" }] });
  node.autoSync = false;
  node.request("OffsetCommit", 9, commitRequest(node, 9, 8));
  const call = send(node, "ListGroups", 4, {});
  remove(node, acls.group);
  expect(node.responseTo(call)).toBeUndefined();
  node.sync();
  node.runUntilIdle();
  expect(node.responseTo(call)).toMatchObject({ errorCode: NONE, groups: [] });
});

test.each([
  ["topic", TOPIC_AUTHORIZATION_FAILED],
  ["unrelated", NONE],
] as const)("revocation: ListOffsets is checked again after its lookup (%s ACL)", (acl, code) => {
  const node = start();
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
  user: (node: ScriptedNode) => node.image.users.set({ name: "tenant", credentials: [] }),
  token: (node: ScriptedNode) => expired.add(node),
};

/** The health of this many partitions takes several ticks to survey. */
function startLarge(): ScriptedNode {
  const node = start();
  node.cluster.createTopic("large", 9000);
  return node;
}

test("revocation: DescribeHealth returns nothing if its ACL is removed during the survey", () => {
  const node = startLarge();
  const call = send(node, "DescribeHealth", 0, { includeCluster: true });
  remove(node, acls.cluster);
  expect(node.responseTo(call)).toBeUndefined();
  node.cluster.tick(200, 10);
  expect(errorOf(node.responseTo(call))).toBe(CLUSTER_AUTHORIZATION_FAILED);
});

test("revocation: a request that starts again within a step records its first grant again", () => {
  const node = start();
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
    const node = start();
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
