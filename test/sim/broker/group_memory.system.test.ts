// What one client's groups keep in memory is charged to that client, and freed with them.

import { heapStats } from "bun:jsc";
import { expect, test } from "bun:test";
import { elementAt } from "../../../src/base/arrays.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId } from "../../../src/base/ids.ts";
import {
  embeddedElementsMax,
  groupPartitionsMax,
  joinProtocolsMax,
  namedElementWeight,
  protocolNameMax,
} from "../../../src/limits/limits.ts";
import { nodeOwner } from "../../../src/limits/memory_plan.ts";
import { planShareHeartbeat } from "../../../src/core/coordinator/coordinator.ts";
import { apis } from "../../../src/wire/apis.ts";
import { complete } from "../../compat/differential/session.ts";
import type { ScriptedNode } from "../scripted.ts";
import { heartbeatRequest, start } from "./consumer_group_requests.ts";
import { assignmentTo, Coordinator, namesOf, subscriptionTo } from "./group_fixture.ts";
import {
  codeOf,
  commitRequest,
  joinRequest,
  restart,
  roundTrip,
  sendAs,
  sync,
} from "./group_requests.ts";

const unavailable = ErrorCode.COORDINATOR_NOT_AVAILABLE;
const poolBytes = 16_000_000;

/** `state` lends up to half of its size. */
function shrinkReplication({ node }: ScriptedNode): void {
  const { replication, state } = node.broker.budgets;
  [replication.capacity, state.capacity] = [poolBytes - 1_000_000, 2_000_000];
}

test("group memory: small requests that rewrite a large record fill only their owner's allowance", () => {
  const node = start();
  const rejoin = joinRequest({ groupInstanceId: "i" });
  const first = roundTrip<{ memberId: string; generationId: number }>(node, "JoinGroup", 9, rejoin);
  const assignment = new Uint8Array(1_000_000);
  sync(node, first.memberId, first.generationId, [{ memberId: first.memberId, assignment }]);
  shrinkReplication(node);
  node.autoSync = false;
  const calls = Array.from({ length: 20 }, () => sendAs(node, "mallory", "JoinGroup", 9, rejoin));
  const { replication } = node.node.broker.budgets;
  expect(replication.used).toBeWithin(2 * assignment.length, poolBytes);
  const commit = sendAs(
    node,
    "alice",
    "OffsetCommit",
    9,
    commitRequest(node, 9, 1, { groupId: "a" }),
  );
  expect(replication.heldBy("User:alice")).toBeGreaterThan(0);
  expect(replication.used).toBe(
    replication.heldBy("User:mallory") + replication.heldBy("User:alice"),
  );
  node.autoSync = true;
  node.cluster.tick(200, 10);
  expect(node.responseTo(elementAt(calls, 19))).toMatchObject({ errorCode: 0 });
  expect([codeOf(node.responseTo(commit)), replication.used]).toEqual([0, 0]);
  expect(node.responseTo(sendAs(node, "mallory", "JoinGroup", 9, rejoin))).toMatchObject({
    errorCode: 0,
  });
});

test.each(["OffsetFetch", "DescribeGroups", "SyncGroup"] as const)(
  "group memory: large results that wait for a commit fill only their owner's allowance (%s)",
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
    const { replication } = node.node.broker.budgets;
    shrinkReplication(node);
    for (const offset of [1, 2]) {
      node.autoSync = false;
      sendAs(node, "alice", "OffsetCommit", 9, commitRequest(node, 9, offset, { groupId: "a" }));
      const calls = Array.from({ length: 200 }, () => sendAs(node, "mallory", api, 3, request));
      const { used } = replication;
      expect(used).toBeWithin(50 * assignment.length, poolBytes);
      sendAs(node, "alice", api, 3, request);
      expect(replication.used).toBeGreaterThan(used);
      node.autoSync = true;
      node.cluster.tick(100, 10);
      expect(node.responseTo(elementAt(calls, 199))).toEqual(node.responseTo(elementAt(calls, 0)));
    }
  },
);

test("group memory: the topics of a classic group are charged, or else stay unknown", () => {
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

test("group memory: an upgrade needs the memory for its partitions, and has a limit on them", () => {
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

test("group memory: a static member needs the memory for a longer member ID", () => {
  const shard = new Coordinator();
  shard.beat("a", { instanceId: "i" });
  shard.beat("a", { instanceId: "i", memberEpoch: -2 });
  shard.pool.capacity = 0;
  const rejoin = (id: string) => shard.beat(id, { instanceId: "i" }).errorCode;
  expect([rejoin("x".repeat(30_000)), rejoin("b")]).toEqual([unavailable, 0]);
});

test("group memory: a target is charged at once for the partitions that its member will own", () => {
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

test("group memory: background assignors are charged, limited, and canceled with their group", () => {
  const shard = new Coordinator({ t: 20_000 });
  const { work } = shard.settings;
  shard.pool.capacity = 20_000_000;
  const ids = namesOf(20);
  for (const groupId of ids) shard.beat("a", { groupId });
  expect(shard.pool.heldBy("User:mallory")).toBeWithin(10_000_000, 15_000_000);
  for (const groupId of ids) shard.beat("a", { groupId, memberEpoch: -1 });
  expect([work.hasJobs("User:mallory"), shard.pool.used < 100_000]).toEqual([false, true]);
});

test("group memory: regexes that are replaced while another one is being matched are freed", () => {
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

test("group memory: a downgrade needs the memory for its members' protocols", () => {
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

test("group memory: a share assignor does not build a target that its owner has no room for", () => {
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

test("group memory: groups that are deleted during a scan for deleted topics are freed", () => {
  const shard = new Coordinator();
  shard.checked = false;
  const heapSize = () => (Bun.gc(true), heapStats().heapSize);
  // The scan begins, and then waits for an earlier job.
  shard.settings.work.deferJob(
    nodeOwner,
    shard.settings.memory,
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

test("group memory: a group without members is charged for its protocol, and then does not grow", () => {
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

test("group memory: a stored protocol type above the limit is loaded", () => {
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

test("group memory: classic and share members are charged for their IDs", () => {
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
  const joined = beat(0);
  const left = beat(-1);
  expect(joined - left).toBeGreaterThan(60_000);
  // The target assignment still has the ID.
  expect(left).toBeGreaterThan(60_000);
});

test("group memory: a static member that rejoins an inherited group stays charged to its client", () => {
  const before = start();
  const beat = (node: ScriptedNode, id: string, fields: object) =>
    sendAs(node, "mallory", "ConsumerGroupHeartbeat", 1, { ...heartbeatRequest(id, 0), ...fields });
  beat(before, "first", {});
  const node = restart(before);
  const pool = node.node.broker.budgets.state;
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
