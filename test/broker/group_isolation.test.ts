// One client's groups can neither take uncharged memory, nor make one step large, nor delay the groups
// of other clients.

import { heapStats } from "bun:jsc";
import { expect, spyOn, test } from "bun:test";
import type { JoinGroupResponse } from "../../proto/kafka/11_join_group.ts";
import type { DescribeGroupsResponse } from "../../proto/kafka/15_describe_groups.ts";
import type { ConsumerGroupHeartbeatRequest } from "../../proto/kafka/68_consumer_group_heartbeat.ts";
import {
  ConsumerProtocolAssignment,
  ConsumerProtocolSubscription,
} from "../../proto/records/consumer_protocol.ts";
import { elementAt } from "../../src/base/arrays.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import { noTopicId, partitionIndex, type TopicId } from "../../src/base/ids.ts";
import {
  classicGroupBytesMax,
  consumerGroupBytesMax,
  coordinatorBacklogBytesMax,
  coordinatorResultBytesMax,
  embeddedElementsMax,
  groupPartitionsMax,
  groupTopicsMax,
  joinProtocolsMax,
  namedElementWeight,
  parkedBatchesMax,
  protocolNameMax,
} from "../../src/base/limits.ts";
import { nodeOwner } from "../../src/contracts/host/memory_plan.ts";
import { planShareHeartbeat } from "../../src/core/coordinator/coordinator.ts";
import { ShardFixture } from "../../src/core/coordinator/group/fixture.ts";
import { subscribedTopics } from "../../src/core/coordinator/group_records.ts";
import { immediateResultBytesMax } from "../../src/core/coordinator/runtime/runtime.ts";
import type { Topic } from "../../src/core/metadata/metadata.ts";
import { type ApiName, apis } from "../../src/wire/apis.ts";
import { assignmentOf } from "../../src/wire/assignment.ts";
import { encodeVersioned } from "../../src/wire/codec.ts";
import { complete } from "../differential/session.ts";
import { type ScriptedNode, startNode } from "../sim/scripted.ts";
import { heartbeatRequest, memberIds, start } from "./consumer_group_requests.ts";
import {
  codeOf,
  commitRequest,
  findCoordinator,
  joinAndSync,
  joinRequest,
  noRebalanceDelay,
  roundTrip,
  startCoordinator,
  sync,
  syncRequest,
} from "./group_requests.ts";

const unavailable = ErrorCode.COORDINATOR_NOT_AVAILABLE;
const sessionMs = 45_000;

const namesOf = (count: number, prefix = "n") =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}`);

function subscriptionTo(topics: string[]) {
  const fields = { topics, userData: null, ownedPartitions: [], generationId: -1, rackId: null };
  return [{ name: "range", metadata: encodeVersioned(ConsumerProtocolSubscription, 0, fields) }];
}

function assignmentTo(topic: string, count: number): Uint8Array {
  const partitions = Array.from({ length: count }, (_, i) => partitionIndex(i));
  const assignedPartitions = [{ topic, partitions }];
  return encodeVersioned(ConsumerProtocolAssignment, 0, { assignedPartitions, userData: null });
}

/** A shard in a cluster whose topics are only names and partition counts. A topic's ID is its name. */
class Coordinator extends ShardFixture {
  constructor(counts: Record<string, number> = { t: 1 }, hidden: string | null = null) {
    const names = Object.keys(counts);
    const topics = new Map(
      Object.entries(counts).map(([name, length]) => [
        name,
        { id: name, name, slots: { length }, slotOf: (index: number) => index } as unknown as Topic,
      ]),
    );
    const cluster = {
      index: 0,
      configs: {
        brokerValue: (name: string) => (name.endsWith("assignors") ? "range" : "bidirectional"),
        brokerNumber: () => Infinity,
        groupNumber: (_: string, name: string) => (name.includes("session") ? sessionMs : 0),
      },
      authorizer: {
        isEnabled: hidden !== null,
        isAllowed: (...[, , , name]: unknown[]) => name !== hidden,
        version: 0,
      },
      topicByName: (name: string) => topics.get(name),
      topicById: (id: TopicId) => topics.get(id),
      topicNamesVersion: 0,
      topicNames: () => names,
    };
    super({ cluster, initialRebalanceDelayMs: 0 }, subscribedTopics);
    this.owner = "User:mallory";
  }

  beat(memberId: string, fields: Partial<ConsumerGroupHeartbeatRequest> = {}) {
    const caller = { principal: this.owner ?? "", clientAddress: "" };
    const request = { ...heartbeatRequest(memberId, 0), caller, clientId: "", clientHost: "" };
    return this.run((operation) =>
      this.shard.consumerHeartbeat(operation, { ...request, ...fields }),
    );
  }

  epochOf(groupId: string): number {
    return this.shard.membershipOf(groupId).epoch;
  }

  /** Loads a classic group whose members all have the same subscription and assignment. */
  loadClassic(group: string, count: number, topics: string[], assignment: Uint8Array): void {
    const subscription = subscriptionTo(topics)[0]?.metadata ?? new Uint8Array();
    const members = namesOf(count).map((memberId) => ({
      ...{ memberId, instanceId: null, clientId: "", clientHost: "", subscription, assignment },
      ...{ rebalanceTimeoutMs: sessionMs, sessionTimeoutMs: sessionMs },
    }));
    const value = { protocolType: "consumer", generation: 1, protocol: "range", leader: "n0" };
    this.log.push({
      kind: "group-metadata",
      group,
      value: { ...value, stateTimestamp: 0, members },
    });
  }
}

function sendAs(node: ScriptedNode, user: string, api: ApiName, version: number, body: unknown) {
  const call = { ...node.createCall(api, version, body, 1), principal: `User:${user}` };
  node.post({ kind: "request", call });
  node.runUntilIdle();
  return call;
}

test("group isolation: small requests that rewrite a large record fill only their owner's backlog", () => {
  const node = start();
  const rejoin = joinRequest({ groupInstanceId: "i" });
  const first = roundTrip<{ memberId: string; generationId: number }>(node, "JoinGroup", 9, rejoin);
  const assignment = new Uint8Array(1_000_000);
  sync(node, first.memberId, first.generationId, [{ memberId: first.memberId, assignment }]);
  node.autoSync = false;
  const calls = Array.from({ length: 20 }, () => sendAs(node, "mallory", "JoinGroup", 9, rejoin));
  const queued = calls.filter((call) => node.responseTo(call) === undefined);
  expect(queued.length).toBeWithin(2, coordinatorBacklogBytesMax / assignment.length);
  expect(node.responseTo(elementAt(calls, 19))).toMatchObject({
    errorCode: ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
  });
  const commit = sendAs(
    node,
    "alice",
    "OffsetCommit",
    9,
    commitRequest(node, 9, 1, { groupId: "a" }),
  );
  const { replication } = node.node.broker.budgets;
  expect(replication.used).toBe(
    replication.heldBy("User:mallory") + replication.heldBy("User:alice"),
  );
  node.autoSync = true;
  node.cluster.tick(100);
  expect([codeOf(node.responseTo(commit)), replication.used]).toEqual([0, 0]);
  expect(node.responseTo(sendAs(node, "mallory", "JoinGroup", 9, rejoin))).toMatchObject({
    errorCode: 0,
  });
});

test.each(["OffsetFetch", "DescribeGroups", "SyncGroup"] as const)(
  "group isolation: large results that wait for a commit fill only their owner's share (%s)",
  (api) => {
    const node = start({ "offset.metadata.max.bytes": "32000" });
    const metadata = "m".repeat(32_000);
    for (const partition of [0, 1])
      roundTrip(node, "OffsetCommit", 9, commitRequest(node, 9, 1, { partition, metadata }));
    const member = roundTrip<{ memberId: string; generationId: number }>(
      node,
      "JoinGroup",
      9,
      joinRequest({ groupInstanceId: "i" }),
    );
    const assignment = new Uint8Array(6 * metadata.length);
    sync(node, member.memberId, member.generationId, [{ ...member, assignment }]);
    const fields = {
      OffsetFetch: { groupId: "g", topics: null },
      DescribeGroups: { groups: ["g"] },
      SyncGroup: { groupId: "g", ...member },
    }[api];
    const request = complete(apis[api].request.root.spec, 3, fields);
    const waits = (user: string) =>
      node.responseTo(sendAs(node, user, api, 3, request)) === undefined;
    for (const offset of [1, 2]) {
      node.autoSync = false;
      sendAs(node, "alice", "OffsetCommit", 9, commitRequest(node, 9, offset, { groupId: "a" }));
      const waiting = Array.from({ length: 200 }, () => waits("mallory")).filter(Boolean);
      expect(waiting.length).toBeWithin(50, coordinatorResultBytesMax / assignment.length);
      expect(waits("alice")).toBe(true);
      if (api === "SyncGroup")
        expect(node.responseTo(sendAs(node, "mallory", api, 3, request))).toMatchObject({
          errorCode: ErrorCode.REBALANCE_IN_PROGRESS,
        });
      node.autoSync = true;
      node.cluster.tick(100);
    }
  },
);

test.each(["ticks", "a disconnect"])(
  "group isolation: a request for many large groups continues in later steps (%s)",
  (end) => {
    const node = start();
    const groups = namesOf(12);
    const assignment = new Uint8Array(immediateResultBytesMax / 4);
    for (const groupId of groups) {
      const join = joinRequest({ groupId, groupInstanceId: "i" });
      const member = roundTrip<JoinGroupResponse>(node, "JoinGroup", 9, join);
      const { memberId, generationId } = member;
      const request = syncRequest(memberId, generationId, [{ memberId, assignment }], { groupId });
      roundTrip(node, "SyncGroup", 5, request);
    }
    node.cluster.tick(200, 10);
    expect(node.node.broker.isBusy).toBe(false);
    const request = { groups, includeAuthorizedOperations: false };
    const call = sendAs(node, "mallory", "DescribeGroups", 3, request);
    const codes = () =>
      node.responseTo<DescribeGroupsResponse>(call)?.groups.map(({ errorCode }) => errorCode);
    expect([codes(), node.node.broker.isBusy]).toEqual([undefined, true]);
    if (end === "ticks") node.cluster.tick(200, 10);
    else node.step({ kind: "closed", connection: call.connection });
    const last = end === "ticks" ? ErrorCode.NONE : ErrorCode.COORDINATOR_LOAD_IN_PROGRESS;
    expect([codes()?.[0], codes()?.[11]]).toEqual([ErrorCode.NONE, last]);
    expect(node.node.broker.pendingResults.bytesOf(call)).toBe(0);
  },
);

test("group isolation: one owner cannot queue more batches than a shard's partition accepts", () => {
  const node = start();
  const commit = (user: string) =>
    node.responseTo(
      sendAs(node, user, "OffsetCommit", 9, commitRequest(node, 9, 1, { groupId: user })),
    );
  commit("mallory");
  node.autoSync = false;
  let queued = 0;
  while (queued < parkedBatchesMax && commit("mallory") === undefined) queued += 1;
  expect([queued, commit("alice")]).toEqual([parkedBatchesMax / 2, undefined]);
});

test("group isolation: a client stays charged for its state in a group that another one writes to", () => {
  const node = start();
  const { groups } = node.node.broker.budgets;
  const metadata = "m".repeat(4000);
  sendAs(node, "mallory", "OffsetCommit", 9, commitRequest(node, 9, 1, { metadata }));
  const held = groups.heldBy("User:mallory");
  sendAs(node, "alice", "OffsetCommit", 9, commitRequest(node, 9, 1, { partition: 1 }));
  expect(groups.heldBy("User:mallory")).toBe(held);
  expect(groups.heldBy("User:alice")).toBeWithin(1, 1000);
  roundTrip(node, "DeleteGroups", 2, { groupsNames: ["g"] });
  expect(groups.holders()).toEqual([]);
});

test("group isolation: DeleteGroups waits for the audit log", () => {
  const node = start();
  roundTrip(node, "OffsetCommit", 9, commitRequest(node, 9, 1));
  node.auditBacklogOf = () => Infinity;
  expect(roundTrip<object>(node, "DeleteGroups", 2, { groupsNames: ["g"] })).toMatchObject({
    results: [{ errorCode: ErrorCode.THROTTLING_QUOTA_EXCEEDED }],
  });
});

/** Takes more than one tick to validate. */
const slowRegex = namesOf(3000, "table_").join("|");
const slowJoin = { ...heartbeatRequest("a", 0), subscribedTopicRegex: slowRegex };

const authorization = { mode: "on", superUsers: [], allowsUnprotected: true } as const;

/** The first ACL on the group denies every other user. */
function reserveGroupForAnonymous(node: ScriptedNode): void {
  const acl = {
    resourceType: "Group",
    resourceName: "g",
    patternType: "Literal",
    principal: "User:ANONYMOUS",
    host: "*",
    operation: "Read",
    permission: "Allow",
  } as const;
  node.cluster.commit({ kind: "create-acls", acls: [acl] });
}

test.each(["JoinGroup", "SyncGroup"])(
  "group isolation: a waiting %s whose ACL is revoked returns no data",
  (api) => {
    const node = startCoordinator(noRebalanceDelay, ["t"], { authorization });
    const { memberId, generationId } = joinAndSync(node);
    let call = sendAs(node, "mallory", "JoinGroup", 3, joinRequest());
    if (api === "JoinGroup") reserveGroupForAnonymous(node);
    roundTrip(node, "JoinGroup", 9, joinRequest({ memberId }));
    if (api === "SyncGroup") {
      const joined = node.responseTo(call) as { memberId: string };
      call = sendAs(node, "mallory", api, 5, syncRequest(joined.memberId, generationId + 1));
      reserveGroupForAnonymous(node);
      expect(sync(node, memberId, generationId + 1, []).errorCode).toBe(ErrorCode.NONE);
    }
    expect(node.responseTo(call)).toMatchObject({
      errorCode: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    });
  },
);

test("group isolation: a heartbeat whose ACL is revoked while its regex is validated does not join", () => {
  const node = startCoordinator(noRebalanceDelay, ["t"], { authorization });
  const call = sendAs(node, "mallory", "ConsumerGroupHeartbeat", 1, slowJoin);
  reserveGroupForAnonymous(node);
  node.cluster.tick(1000, 10);
  expect(node.responseTo(call)).toMatchObject({ errorCode: ErrorCode.GROUP_AUTHORIZATION_FAILED });
  expect(memberIds(node)).toEqual([]);
});

test("group isolation: a heartbeat whose user is deleted while its regex is validated does not join", () => {
  const node = start();
  findCoordinator(node);
  const key = new Uint8Array(32);
  const credential = { mechanism: 1, iterations: 4096, salt: key, storedKey: key, serverKey: key };
  node.image.users.set({ name: "mallory", credentials: [credential] });
  const call = sendAs(node, "mallory", "ConsumerGroupHeartbeat", 1, slowJoin);
  node.image.users.set({ name: "mallory", credentials: [] });
  node.cluster.tick(1000, 10);
  expect(node.responseTo(call)).toMatchObject({ errorCode: ErrorCode.GROUP_AUTHORIZATION_FAILED });
  expect(memberIds(node)).toEqual([]);
});

test("group isolation: members that expire together bump the epoch once", () => {
  const shard = new Coordinator();
  for (const id of namesOf(100)) shard.beat(id);
  const epoch = shard.epochOf("g");
  shard.advance(sessionMs);
  expect(shard.shard.membershipOf("g")).toMatchObject({ epoch: epoch + 1, memberCount: 0 });
});

test.each(["classic", "consumer"])(
  "group isolation: an owner's large groups expire over several ticks, without delaying others (%s)",
  (protocol) => {
    const shard = new Coordinator();
    const join = (groupId: string, bytes: number) => {
      const protocols = [{ name: "p", metadata: new Uint8Array(bytes) }];
      if (protocol === "consumer") shard.beat("a", { groupId, rackId: "r".repeat(bytes / 2) });
      else shard.join({ groupId, protocols, requiresMemberId: false, sessionTimeoutMs: sessionMs });
    };
    const large = namesOf(5);
    for (const groupId of large) join(groupId, 2_000_000);
    shard.owner = "User:alice";
    join("small", 2);
    const count = (ids: string[]) =>
      ids.filter((id) => shard.shard.membershipOf(id).memberCount > 0).length;
    shard.advance(sessionMs);
    expect([count(large), count(["small"])]).toEqual([4, 0]);
    shard.advance(1000);
    expect(count(large)).toBe(0);
  },
);

test("group isolation: a KIP-848 group has limits on its topics, partitions and size", () => {
  const shard = new Coordinator({ t: 1, wide: groupPartitionsMax + 1 });
  shard.checked = false;
  const join = (groupId: string, id: string, subscribedTopicNames: string[]) =>
    shard.beat(id, { groupId, subscribedTopicNames }).errorCode;
  expect(join("names", "a", namesOf(groupTopicsMax))).toBe(0);
  expect([join("names", "b", ["t"]), join("names", "b", ["n0"])]).toEqual([
    ErrorCode.GROUP_MAX_SIZE_REACHED,
    0,
  ]);

  join("wide", "a", ["wide"]);
  shard.advance(5000);
  expect(shard.shard.describeConsumerGroup("wide")?.groupState).toBe("Assigning");

  const name = "x".repeat(1_000_000);
  const codes = namesOf(25).map((id) => join("large", id, [name]));
  expect(codes.indexOf(ErrorCode.GROUP_MAX_SIZE_REACHED)).toBe(
    Math.floor(consumerGroupBytesMax / 3e6),
  );
  shard.shard.invariants();
});

test("group isolation: a classic group has limits on its size and its members' protocols", () => {
  const shard = new Coordinator();
  const join = (protocols: { name: string; metadata: Uint8Array }[]) =>
    shard.join({ protocols, protocolType: "x", requiresMemberId: false }).result?.code;
  const many = namesOf(joinProtocolsMax + 1).map((name) => ({ name, metadata: new Uint8Array() }));
  expect(join(many)).toBe(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  const large = [{ name: "p", metadata: new Uint8Array(classicGroupBytesMax / 4 - 1000) }];
  expect(
    namesOf(5)
      .map(() => join(large))
      .indexOf(ErrorCode.GROUP_MAX_SIZE_REACHED),
  ).toBe(4);
});

test("group isolation: a classic member of a KIP-848 group cannot choose a very long ID", () => {
  const shard = new Coordinator();
  shard.beat("a");
  const { result } = shard.join({ memberId: "x".repeat(2000), protocols: subscriptionTo(["t"]) });
  expect(result?.code).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
});

test("group isolation: the topics of a classic group are charged, or else stay unknown", () => {
  const isKnown = (shard: Coordinator) => !shard.shard.membershipOf("g").isSubscribedTo("other");
  const join = (capacity: number) => {
    const shard = new Coordinator();
    shard.pool.capacity = capacity;
    shard.join({ protocols: subscriptionTo(namesOf(10_000)), requiresMemberId: false });
    return [isKnown(shard), shard.pool.heldBy("User:mallory") > 10_000 * 64];
  };
  expect([join(2 ** 30), join(500_000)]).toEqual([
    [true, true],
    [false, false],
  ]);

  const shard = new Coordinator();
  const topics = namesOf(embeddedElementsMax / namedElementWeight / 10);
  shard.loadClassic("g", 11, topics, new Uint8Array());
  shard.reload();
  expect([isKnown(shard), shard.beat("a").errorCode]).toEqual([
    false,
    ErrorCode.GROUP_ID_NOT_FOUND,
  ]);
});

test("group isolation: a load parses the subscriptions of large groups over several ticks", () => {
  const shard = new Coordinator();
  const ids = namesOf(3);
  for (const id of ids) shard.loadClassic(id, 100, ["x".repeat(20_000)], new Uint8Array());
  shard.reload();
  const known = () => ids.filter((id) => !shard.shard.membershipOf(id).isSubscribedTo("t")).length;
  expect(known()).toBe(1);
  shard.advance(500);
  expect(known()).toBe(3);
});

test("group isolation: an owner's timers rest after they have parsed many topic names", () => {
  const shard = new Coordinator();
  const ids = namesOf(3);
  for (const id of ids) shard.loadClassic(id, 1, namesOf(10_000), new Uint8Array());
  shard.reload();
  const known = () => ids.filter((id) => !shard.shard.membershipOf(id).isSubscribedTo("t")).length;
  const counts = [known()];
  for (let i = 0; i < 30; i += 1) {
    shard.advance(10);
    counts.push(known());
  }
  const ticksWith = (count: number) => counts.filter((each) => each === count).length;
  expect(Math.min(ticksWith(1), ticksWith(2), ticksWith(3))).toBeGreaterThan(4);
});

test("group isolation: an upgrade needs the memory for its partitions, and has a limit on them", () => {
  const shard = new Coordinator({ t: 1000 });
  shard.loadClassic("g", 10, ["t"], assignmentTo("t", 1000));
  shard.loadClassic("large", groupPartitionsMax / 1000 + 1, ["t"], assignmentTo("t", 1000));
  shard.reload();
  expect(shard.beat("a", { groupId: "large" }).errorMessage).toContain(
    "too many topics or partitions",
  );
  shard.pool.capacity = shard.pool.used + 500_000;
  expect(shard.beat("a").errorCode).toBe(unavailable);
  shard.pool.capacity = 2 ** 30;
  expect(shard.beat("a").errorCode).toBe(0);
});

test("group isolation: a static member needs the memory for a longer member ID", () => {
  const shard = new Coordinator();
  shard.beat("a", { instanceId: "i" });
  shard.beat("a", { instanceId: "i", memberEpoch: -2 });
  shard.pool.capacity = 0;
  const rejoin = (id: string) => shard.beat(id, { instanceId: "i" }).errorCode;
  expect([rejoin("x".repeat(30_000)), rejoin("b")]).toEqual([unavailable, 0]);
});

test("group isolation: a target is charged at once for the partitions that its member will own", () => {
  const shard = new Coordinator({ t: 20_000 });
  const { memberEpoch } = shard.beat("a");
  shard.advance(1000);
  const { used } = shard.pool;
  const { assignment } = shard.beat("a", { memberEpoch });
  expect([assignment?.topicPartitions[0]?.partitions.length, shard.pool.used]).toEqual([
    20_000,
    used,
  ]);
});

test("group isolation: background assignors are charged, limited, and canceled with their group", () => {
  const shard = new Coordinator({ t: 20_000 });
  const { work } = shard.settings;
  shard.pool.capacity = 20_000_000;
  const ids = namesOf(20);
  for (const groupId of ids) shard.beat("a", { groupId });
  expect(shard.pool.heldBy("User:mallory")).toBeWithin(10_000_000, 15_000_000);
  for (const groupId of ids) shard.beat("a", { groupId, memberEpoch: -1 });
  expect([work.hasJobs("User:mallory"), shard.pool.used < 100_000]).toEqual([false, true]);
});

test("group isolation: one owner's regexes do not delay another's, and are charged to it after a load", () => {
  const shard = new Coordinator(Object.fromEntries(namesOf(1000).map((name) => [name, 1])));
  const byRegex = (groupId: string, subscribedTopicRegex: string) =>
    shard.beat("a", { groupId, subscribedTopicNames: [], subscribedTopicRegex });
  const ids = namesOf(20);
  for (const id of ids) byRegex(id, `n.*|${id}`);
  shard.reload();
  for (const id of ids) byRegex(id, `n.*|${id}`);
  shard.owner = "User:alice";
  byRegex("small", "n1");
  shard.advance(300);
  const isResolved = (id: string) => shard.shard.membershipOf(id).isSubscribedTo("n1");
  expect([isResolved("small"), ids.filter(isResolved).length < 4]).toEqual([true, true]);
  expect(shard.pool.holders().filter(({ owner }) => owner.startsWith("id:"))).toEqual([]);
});

test("group isolation: regexes that are replaced while another one is being matched are freed", () => {
  const shard = new Coordinator(Object.fromEntries(namesOf(20_000).map((name) => [name, 1])));
  const byRegex = (groupId: string, subscribedTopicRegex: string) =>
    shard.beat("a", { groupId, subscribedTopicNames: [], subscribedTopicRegex });
  const heapSize = () => (Bun.gc(true), heapStats().heapSize);
  byRegex("slow", "n.*x");
  shard.tick();
  const before = heapSize();
  for (let i = 0; i < 1000; i += 1) byRegex(`g${i % 4}`, Buffer.alloc(30_000, `${i}|`).toString());
  shard.log = [];
  expect(heapSize() - before).toBeLessThan(4_000_000);
  expect(shard.settings.work.hasJobs("User:mallory")).toBe(true);
});

test("group isolation: a downgrade needs the memory for its members' protocols", () => {
  const shard = new Coordinator();
  const others = namesOf(joinProtocolsMax - 1).map((name) => ({
    name,
    metadata: new Uint8Array(),
  }));
  const protocols = [...subscriptionTo([]), ...others];
  for (const id of ["a", "b"]) shard.beat(id);
  for (let i = 0; i < 50; i += 1) shard.join({ protocols, requiresMemberId: false });
  shard.beat("a", { memberEpoch: -1 });
  shard.pool.capacity = Math.floor(1.6 * shard.pool.used);
  shard.beat("b", { memberEpoch: -1 });
  expect(shard.pool.used).toBeLessThan(shard.pool.capacity);
  shard.pool.capacity = 2 ** 30;
  shard.join({ protocols, requiresMemberId: false });
  expect(shard.shard.describe("g")?.members).toHaveLength(51);
});

test("group isolation: deleting topics scans the groups over several ticks", () => {
  const shard = new Coordinator();
  shard.checked = false;
  const ids = namesOf(2000);
  for (const groupId of ids) shard.commit(1, { groupId });
  shard.shard.deletedTopics.startScan({ names: new Set(["t"]), ids: new Set([noTopicId]) });
  shard.tick();
  const remaining = () => shard.shard.byId.size;
  expect(remaining()).toBeWithin(1000, 2000);
  shard.advance(3000);
  expect(remaining()).toBe(0);
});

test("group isolation: a scan for deleted topics visits few long group IDs per tick", () => {
  const shard = new Coordinator();
  shard.checked = false;
  for (const groupId of namesOf(200, "g".repeat(30_000))) shard.commit(1, { groupId });
  const { deletedTopics } = shard.shard;
  deletedTopics.startScan({ names: new Set(["other"]), ids: new Set([noTopicId]) });
  shard.tick();
  expect(deletedTopics.isScanning).toBe(true);
  shard.advance(300);
  expect(deletedTopics.isScanning).toBe(false);
});

test("group isolation: a share assignor does not build a target that its owner has no room for", () => {
  const subscribedTopicNames = namesOf(600);
  const shard = new Coordinator(Object.fromEntries(subscribedTopicNames.map((name) => [name, 1])));
  shard.checked = false;
  const { shares } = shard.shard;
  const beat = (id: string) => {
    const request = { ...heartbeatRequest(id, 0), clientId: "", clientHost: "" };
    shard.run((operation) =>
      planShareHeartbeat(shares, operation, { ...request, subscribedTopicNames }),
    );
  };
  for (const id of namesOf(100)) beat(id);
  shard.advance(5000);
  const assign = (capacity: number) => {
    shard.pool.capacity = capacity;
    beat("n0");
    let ticks = 0;
    for (; shares.byId.get("g")?.assignorRun; ticks += 1) shard.tick();
    return { ticks, size: shares.byId.get("g")?.target.assignments.size };
  };
  const short = assign(4_000_000);
  const enough = assign(12_000_000);
  expect(short.size).toBeLessThan(100);
  expect(enough.size).toBe(100);
  expect(short.ticks).toBeLessThan(enough.ticks / 2);
});

test("group isolation: groups that are deleted during a scan for deleted topics are freed", () => {
  const shard = new Coordinator();
  shard.checked = false;
  const heapSize = () => (Bun.gc(true), heapStats().heapSize);
  // The scan begins, and then waits for an earlier job.
  shard.settings.work.start(
    nodeOwner,
    (function* () {
      for (;;) yield 100_000;
    })(),
  );
  const ids = namesOf(2000, "m");
  for (const groupId of ids) shard.commit(1, { groupId });
  shard.shard.deletedTopics.startScan({ names: new Set(["t"]), ids: new Set([noTopicId]) });
  for (const id of ids) shard.run((operation) => shard.shard.delete(operation, id));
  const before = heapSize();
  for (let i = 0; i < 100; i += 1) {
    const batch = namesOf(10).map((name) => Buffer.alloc(30_000, `${i}${name}|`).toString());
    for (const groupId of batch) shard.commit(1, { groupId });
    for (const id of batch) shard.run((operation) => shard.shard.delete(operation, id));
  }
  shard.log = [];
  expect(heapSize() - before).toBeLessThan(4_000_000);
  expect(shard.shard.deletedTopics.isScanning).toBe(true);
});

test("group isolation: an assignment that is too large to describe counts as empty", () => {
  const lengthOf = (topic: string, count: number) =>
    assignmentOf(assignmentTo(topic, count)).length;
  expect([
    lengthOf("t", 2),
    lengthOf("t", groupPartitionsMax + 1),
    lengthOf("t".repeat(300), 2),
  ]).toEqual([2, 0, 0]);
});

test("group isolation: a group without members is charged for its protocol, and then does not grow", () => {
  const shard = new Coordinator();
  const join = (length: number, instanceId: string | null, typeLength = length) => {
    const protocols = [{ name: "p".repeat(length), metadata: new Uint8Array() }];
    return shard.join({ instanceId, protocolType: "t".repeat(typeLength), protocols }).result?.code;
  };
  expect(join(protocolNameMax + 1, "i", 1)).toBe(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  expect(join(1, "i", protocolNameMax + 1)).toBe(ErrorCode.INCONSISTENT_GROUP_PROTOCOL);
  // The pending member ID keeps the join phase open after the last member has left.
  for (const instanceId of ["i", null, "i"]) join(protocolNameMax, instanceId);
  shard.leave({ instanceId: "i" });
  expect(shard.shard.describe("g")).toMatchObject({ state: "PreparingRebalance", members: [] });
  const charged = shard.pool.used;
  shard.advance(11_000);
  expect(shard.shard.describe("g")?.state).toBe("Empty");
  expect(shard.pool.used).toBeLessThanOrEqual(charged);
  shard.run((operation) => shard.shard.delete(operation, "g"));
  expect(shard.pool.used).toBe(0);
});

test("group isolation: a stored protocol type above the limit is loaded", () => {
  const shard = new Coordinator();
  const protocolType = "t".repeat(32_000);
  const value = {
    protocolType,
    generation: 1,
    protocol: null,
    leader: null,
    stateTimestamp: 0,
    members: [],
  };
  shard.log.push({ kind: "group-metadata", group: "g", value });
  expect(shard.reload().describe("g")?.protocolType).toBe(protocolType);
});

test("group isolation: classic and share members are charged for their IDs", () => {
  const classic = new Coordinator();
  const memberId = classic.join({ clientId: "c".repeat(1000) }).result?.memberId ?? "";
  const pending = classic.pool.used;
  expect(classic.join({ memberId, clientId: "" }).result?.code).toBe(ErrorCode.NONE);
  expect(classic.pool.used).toBeGreaterThan(pending);

  const share = new Coordinator();
  const beat = (memberEpoch: number) => {
    const request = {
      ...heartbeatRequest("m".repeat(30_000), memberEpoch),
      clientId: "",
      clientHost: "",
    };
    share.run((operation) => planShareHeartbeat(share.shard.shares, operation, request));
    return share.pool.used;
  };
  const [joined, left] = [beat(0), beat(-1)];
  expect(joined - left).toBeGreaterThan(60_000);
  // The target assignment still has the ID.
  expect(left).toBeGreaterThan(60_000);
});

test("group isolation: a classic member is not assigned a topic that it may not describe", () => {
  const shard = new Coordinator({ t: 1, secret: 3 }, "secret");
  shard.beat("m", { subscribedTopicNames: [] });
  const protocols = subscriptionTo(["secret", "t"]);
  const { memberId = "", generation = 0 } =
    shard.join({ protocols, requiresMemberId: false }).result ?? {};
  expect(shard.sync(memberId, generation).result?.assignment).toEqual(assignmentTo("t", 1));
  expect(shard.shard.membershipOf("g").isSubscribedTo("secret")).toBe(false);
});

test.each(["secret", "missing"])(
  "group isolation: an upgrade requires Describe on the topics that the members name (%s)",
  (hidden) => {
    const codeOfUpgrade = (subscribed: string, assigned: string, owned: string) => {
      const shard = new Coordinator({ t: 1, secret: 3 }, hidden);
      shard.loadClassic("g", 1, ["t"], assignmentTo(assigned, 1));
      shard.reload();
      const metadata = encodeVersioned(ConsumerProtocolSubscription, 1, {
        ...{ topics: [subscribed], userData: null, generationId: -1, rackId: null },
        ownedPartitions: [{ topic: owned, partitions: [partitionIndex(0)] }],
      });
      shard.join({ protocols: [{ name: "range", metadata }], requiresMemberId: false });
      return shard.beat("m").errorCode;
    };
    expect(codeOfUpgrade("t", "t", "t")).toBe(ErrorCode.NONE);
    expect(codeOfUpgrade(hidden, "t", "t")).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
    expect(codeOfUpgrade("t", hidden, "t")).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
    expect(codeOfUpgrade("t", "t", hidden)).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  },
);

test("group isolation: an offset reset is retried while the audit log is behind on its user", () => {
  const node = start();
  const commit = () => codeOf(roundTrip(node, "OffsetCommit", 8, commitRequest(node, 8, 1)));
  expect(commit()).toBe(ErrorCode.NONE);
  node.auditBacklogOf = () => Infinity;
  expect(commit()).toBe(ErrorCode.COORDINATOR_LOAD_IN_PROGRESS);
});

/** Restarts the node, and waits until its coordinator has loaded the groups. */
function restart({ cluster }: ScriptedNode): ScriptedNode {
  cluster.restart(1);
  cluster.tick(500, 50);
  return cluster.node(1);
}

test("group isolation: a static member that rejoins an inherited group stays charged to its client", () => {
  const before = start();
  const beat = (node: ScriptedNode, id: string, fields: object) =>
    sendAs(node, "mallory", "ConsumerGroupHeartbeat", 1, { ...heartbeatRequest(id, 0), ...fields });
  beat(before, "first", {});
  const node = restart(before);
  const pool = node.node.broker.budgets.groups;
  pool.capacity = 400_000;
  for (const instanceId of namesOf(50)) {
    const fields = { instanceId, rackId: "r".repeat(2500), subscribedTopicNames: [] };
    beat(node, instanceId, fields);
    sendAs(node, "mallory", "OffsetCommit", 9, commitRequest(node, 9, 1, { groupId: "other" }));
    beat(node, instanceId, fields);
  }
  expect(pool.used).toBeWithin(pool.capacity / 2, pool.capacity);
  expect(pool.heldBy(nodeOwner)).toBeLessThan(10_000);
});

test("group isolation: a static member that rejoins does not pass its memory to another client", () => {
  const shard = new Coordinator();
  const fields = { instanceId: "i", rackId: "r".repeat(30_000) };
  shard.beat("m", fields);
  shard.owner = "User:alice";
  shard.beat("a");
  shard.commit(1, { groupId: "other" });
  shard.owner = "User:mallory";
  shard.beat("m", fields);
  expect(shard.pool.heldBy("User:alice")).toBeLessThan(10_000);
});

test("group isolation: inherited groups that timers downgrade leave room for other clients", () => {
  const shard = new Coordinator();
  const protocols = [{ name: "range", metadata: new Uint8Array(20_000) }];
  shard.checked = false;
  for (const groupId of namesOf(100)) {
    shard.beat("a", { groupId });
    shard.join({ groupId, protocols, requiresMemberId: false, sessionTimeoutMs: 10 * sessionMs });
  }
  shard.pool.capacity = shard.pool.used;
  shard.settings.memory.clear();
  shard.reload();
  for (const groupId of namesOf(100)) {
    shard.beat("a", { groupId });
    shard.advance(100);
  }
  shard.advance(sessionMs);
  shard.owner = "User:alice";
  const codes = namesOf(30, "a").map((groupId) => shard.commit(1, { groupId }));
  expect(new Set(codes)).toEqual(new Set([ErrorCode.NONE]));
});

test.each(["classic", "consumer"])(
  "group isolation: the timers of an inherited group do not postpone those of another client (%s)",
  (protocol) => {
    const before = start({ "offsets.topic.num.partitions": "2" });
    // Once "short" expires, the join phase of the other member times out in every tick.
    const member = (groupInstanceId: string, sessionTimeoutMs: number, bytes: number) =>
      joinRequest({
        ...{ groupId: "l", groupInstanceId, sessionTimeoutMs, rebalanceTimeoutMs: 0 },
        ...{ protocolType: "p", protocols: [{ name: "range", metadata: new Uint8Array(bytes) }] },
      });
    const joinAll = (groupId: string, protocolType: string, requests: object[]) => {
      let joined: JoinGroupResponse[] = [];
      for (const request of requests) {
        const calls = [
          request,
          ...joined.map(({ memberId }) => ({ ...requests[0], memberId })),
        ].map((each) => sendAs(before, groupId, "JoinGroup", 9, each));
        joined = calls.map((call) => before.responseTo(call) as JoinGroupResponse);
      }
      const { leader, generationId } = elementAt(joined, 0);
      const request = syncRequest(leader, generationId, [], { groupId, protocolType });
      sendAs(before, groupId, "SyncGroup", 5, request);
      return { groupId, memberId: leader, generationId, groupInstanceId: null };
    };
    joinAll("l", "p", [member("long", 600_000, 2_000_000), member("short", 6000, 0)]);

    const statics = ["a", "b"].map((groupInstanceId) =>
      joinRequest({ groupInstanceId, sessionTimeoutMs: sessionMs }),
    );
    const classic = protocol === "classic" ? joinAll("g", "consumer", statics) : null;
    const beat = (node: ScriptedNode, id: string) =>
      classic === null
        ? sendAs(node, "g", "ConsumerGroupHeartbeat", 1, heartbeatRequest(id, 0))
        : sendAs(node, "g", "Heartbeat", 4, classic);
    for (const id of ["b", "a", "a"]) beat(before, id);

    const node = restart(before);
    for (let i = 0; i < 5; i += 1) {
      beat(node, "a");
      node.cluster.tick(10_000, 200);
    }
    const summaries = node.node.broker.groups.summaries();
    expect(summaries.map(({ members }) => members)).toEqual([1, 1]);
  },
);

test("group isolation: a JoinGroup whose ACL is revoked while the offsets topic is created does not join", () => {
  const node = startNode(noRebalanceDelay, { authorization });
  const propose = spyOn(node, "propose").mockImplementation(() => {});
  sendAs(node, "mallory", "JoinGroup", 3, joinRequest());
  const proposals = [...propose.mock.calls];
  propose.mockRestore();
  reserveGroupForAnonymous(node);
  for (const proposal of proposals) node.propose(...proposal);
  node.cluster.tick(1000, 10);
  expect(node.image.topicByName("__consumer_offsets")).toBeDefined();
  expect(node.node.broker.groups.summaries()).toEqual([]);
});
