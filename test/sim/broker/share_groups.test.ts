// Share groups at their coordinator: members, offsets and the IDs that they share with other groups.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { groupEpochMax, groupJoinEpochMax } from "../../../src/limits/limits.ts";
import { isRejected } from "../../../src/wire/rejection.ts";
import { ShardFixture } from "../../../src/core/coordinator/group/fixture.ts";
import { decodeGroupRecord } from "../../../src/core/coordinator/groups.ts";
import type { ShareGroup } from "../../../src/core/coordinator/share/share_group.ts";
import { ShareGroups } from "../../../src/core/coordinator/share/share_groups.ts";
import type { Request } from "../../compat/differential/session.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { heartbeatRequest } from "./consumer_group_requests.ts";
import { deleteTopic, failOver } from "./coordinator_faults.ts";
import { idOf, joinRequest } from "./group_requests.ts";
import {
  ask,
  configure,
  coordinatorOf,
  earliest,
  enqueue,
  progressOf,
  startQueue,
  Worker,
} from "./share_requests.ts";
import { begin } from "./transaction_requests.ts";

function heartbeat(
  cluster: ScriptedCluster,
  memberId: string,
  memberEpoch = 0,
  fields: Request<"ShareGroupHeartbeat"> = {},
) {
  const subscribedTopicNames = memberEpoch === 0 ? ["t"] : null;
  const request = { groupId: "g", memberId, memberEpoch, subscribedTopicNames, ...fields };
  const response = ask(coordinatorOf(cluster), "ShareGroupHeartbeat", request);
  const partitions = response.assignment?.topicPartitions.flatMap((each) => each.partitions);
  return { ...response, partitions };
}

function describe(cluster: ScriptedCluster) {
  return ask(coordinatorOf(cluster), "ShareGroupDescribe", { groupIds: ["g"] }).groups[0];
}

function reset(cluster: ScriptedCluster, startOffset: number, topicName = "t", groupId = "g") {
  const topics = [{ topicName, partitions: [{ partitionIndex: 0, startOffset }] }];
  const response = ask(coordinatorOf(cluster), "AlterShareGroupOffsets", { groupId, topics });
  return response.responses[0]?.partitions[0]?.errorCode ?? response.errorCode;
}

function deleteOffsets(cluster: ScriptedCluster, groupId = "g") {
  const response = ask(coordinatorOf(cluster), "DeleteShareGroupOffsets", {
    groupId,
    topics: [{ topicName: "t" }],
  });
  return response.responses[0]?.errorCode ?? response.errorCode;
}

function deleteGroup(cluster: ScriptedCluster) {
  return ask(coordinatorOf(cluster), "DeleteGroups", { groupsNames: ["g"] }).results[0]?.errorCode;
}

function offsetsOf(
  cluster: ScriptedCluster,
  topics: { topicName: string; partitions: number[] }[] | null,
) {
  const { groups } = ask(coordinatorOf(cluster), "DescribeShareGroupOffsets", {
    groups: [{ groupId: "g", topics }],
  });
  return groups[0]?.topics.flatMap(({ partitions }) =>
    partitions.map(({ startOffset, lag }) => [startOffset, lag]),
  );
}

test("share groups: a member gets its partitions when it joins, and changes with the next heartbeat", () => {
  const cluster = startQueue();
  const a = heartbeat(cluster, "a");
  expect(a).toMatchObject({ errorCode: 0, partitions: [0, 1, 2], heartbeatIntervalMs: 5000 });
  expect(heartbeat(cluster, "a", a.memberEpoch).assignment).toBeNull();
  const b = heartbeat(cluster, "b");
  expect(b.partitions).toEqual([2]);
  // The second time, the member has missed a response and still has its previous epoch.
  for (let i = 0; i < 2; i += 1)
    expect(heartbeat(cluster, "a", a.memberEpoch)).toMatchObject({
      memberEpoch: b.memberEpoch,
      partitions: [0, 1],
    });
  expect(heartbeat(cluster, "b", -1).memberEpoch).toBe(-1);
  const alone = heartbeat(cluster, "a", b.memberEpoch);
  expect(alone.partitions).toEqual([0, 1, 2]);
  ask(cluster.node(1), "CreatePartitions", {
    topics: [{ name: "t", count: 4, assignments: null }],
  });
  const grown = heartbeat(cluster, "a", alone.memberEpoch);
  expect(grown).toMatchObject({ memberEpoch: alone.memberEpoch + 1, partitions: [0, 1, 2, 3] });
  cluster.createTopic("u", 1);
  const subscribedTopicNames = ["u", "missing", "t"];
  expect(heartbeat(cluster, "a", grown.memberEpoch, { subscribedTopicNames }).partitions).toEqual([
    0, 1, 2, 3, 0,
  ]);
});

test("share groups: a large group is assigned in the background, and keeps its partitions meanwhile", () => {
  const cluster = startQueue();
  const a = heartbeat(cluster, "a");
  const subscribedTopicNames = ["t", ...Array.from({ length: 18_000 }, (_, i) => `${i}`)];
  const b = heartbeat(cluster, "b", 0, { subscribedTopicNames });
  expect(b).toMatchObject({ errorCode: 0, partitions: [], heartbeatIntervalMs: 500 });
  expect(heartbeat(cluster, "a").partitions).toEqual([0, 1, 2]);
  cluster.tick(100, 10);
  expect([
    heartbeat(cluster, "a", a.memberEpoch),
    heartbeat(cluster, "b", b.memberEpoch),
  ]).toMatchObject([{ partitions: [0, 1] }, { partitions: [2], heartbeatIntervalMs: 5000 }]);
  ask(cluster.node(1), "CreatePartitions", {
    topics: [{ name: "t", count: 4, assignments: null }],
  });
  expect(heartbeat(cluster, "b", b.memberEpoch).assignment).toBeNull();
  cluster.tick(100, 10);
  expect(heartbeat(cluster, "b", b.memberEpoch)).toMatchObject({
    memberEpoch: b.memberEpoch + 1,
    partitions: [2, 3],
  });
});

test("share groups: a change to an unrelated topic does not run the assignor", () => {
  const cluster = startQueue();
  const { memberEpoch } = heartbeat(cluster, "a");
  const { groups, image } = cluster.node(1).node.broker;
  const target = () => groups.loadedShards[0]?.shares.byId.get("g")?.target;
  const before = target();
  cluster.createTopic("u", 1);
  expect(heartbeat(cluster, "a", memberEpoch)).toMatchObject({ memberEpoch, assignment: null });
  expect(target()?.index).toBe(image.index);
  expect(target()?.assignments).toBe(before?.assignments);
});

test("share groups: rejects invalid heartbeats", () => {
  const cluster = startQueue({}, 1, { kafka: { "group.share.max.size": "1" } });
  expect(heartbeat(cluster, "a", 3).errorCode).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  const invalid = [
    { groupId: " " },
    { groupId: "g".repeat(256) },
    { memberId: "m".repeat(37) },
    { rackId: "" },
    { memberEpoch: -2 },
    { subscribedTopicNames: [] },
  ];
  for (const fields of invalid)
    expect(heartbeat(cluster, "a", 0, fields).errorCode).toBe(ErrorCode.INVALID_REQUEST);
  const subscribedTopicNames = Array.from({ length: 400 }, (_, i) => `${i}`.padEnd(20_000));
  expect(heartbeat(cluster, "a", 0, { subscribedTopicNames }).errorCode).toBe(
    ErrorCode.UNKNOWN_SERVER_ERROR,
  );
  const { memberEpoch } = heartbeat(cluster, "a");
  expect(heartbeat(cluster, "a", memberEpoch + 1).errorCode).toBe(ErrorCode.FENCED_MEMBER_EPOCH);
  expect(heartbeat(cluster, "b", memberEpoch).errorCode).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
  expect(heartbeat(cluster, "b").errorCode).toBe(ErrorCode.GROUP_MAX_SIZE_REACHED);
  expect(heartbeat(cluster, "a").errorCode).toBe(ErrorCode.NONE);
});

test("share groups: members survive a failover, and expire without heartbeats", () => {
  const cluster = startQueue({}, 3);
  const { memberEpoch } = heartbeat(cluster, "a");
  heartbeat(cluster, "gone");
  heartbeat(cluster, "gone", -1);
  heartbeat(cluster, "b");
  failOver(coordinatorOf(cluster));
  cluster.tick(30_000, 500);
  expect(heartbeat(cluster, "a", memberEpoch)).toMatchObject({ errorCode: 0, partitions: [0, 1] });
  cluster.tick(20_000, 500);
  expect(describe(cluster)).toMatchObject({ groupState: "Stable", members: [{ memberId: "a" }] });
});

test("share groups: an ID belongs to one type of group", () => {
  const cluster = startQueue();
  const node = cluster.node(1);
  heartbeat(cluster, "a");
  const commit = (groupId: string) => {
    const topics = [{ name: "t", partitions: [{ partitionIndex: 0 }] }];
    return begin(node, "OffsetCommit", 9, { groupId, generationIdOrMemberEpoch: -1, topics })()
      .topics[0]?.partitions[0]?.errorCode;
  };
  expect(commit("g")).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  expect(ask(node, "JoinGroup", joinRequest()).errorCode).toBe(
    ErrorCode.INCONSISTENT_GROUP_PROTOCOL,
  );
  expect(ask(node, "ConsumerGroupHeartbeat", heartbeatRequest("c", 0)).errorCode).toBe(
    ErrorCode.GROUP_ID_NOT_FOUND,
  );
  expect(commit("other")).toBe(ErrorCode.NONE);
  expect(heartbeat(cluster, "a", 0, { groupId: "other" }).errorCode).toBe(
    ErrorCode.GROUP_ID_NOT_FOUND,
  );
  expect(reset(cluster, 0, "t", "other")).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  expect(new Worker(cluster, "a", 0, "other").fetch().responses[0]?.partitions[0]?.errorCode).toBe(
    ErrorCode.GROUP_ID_NOT_FOUND,
  );
  expect(
    ask(node, "ListGroups", { typesFilter: ["Share"], statesFilter: ["stable"] }).groups,
  ).toEqual([{ groupId: "g", protocolType: "share", groupState: "Stable", groupType: "share" }]);
  expect(node.node.broker.groups.summaries()).toContainEqual({
    type: "share",
    state: "Stable",
    members: 1,
  });
});

test("share groups: lag counts the unfinished records", () => {
  const cluster = startQueue(earliest, 3);
  expect(offsetsOf(cluster, null)).toEqual([]);
  enqueue(cluster, 10);
  const worker = new Worker(cluster, "a");
  worker.take(8);
  worker.settle(0, 1);
  worker.settle(4, 5);
  worker.settle(6, 6, "release");
  worker.settle(7, 7, "reject");
  expect(progressOf(cluster)).toMatchObject({
    startOffset: 2,
    lag: 5,
    inFlight: 2,
    retried: 1,
    dead: 1,
  });
  expect(offsetsOf(cluster, null)).toEqual([[2, 5]]);
  const topics = ["t", "missing"].map((topicName) => ({ topicName, partitions: [1, 0] }));
  expect(offsetsOf(cluster, topics)).toEqual([
    [-1, -1],
    [2, 5],
    [-1, -1],
    [-1, -1],
  ]);
});

test("share groups: progress does not wait for a leader that is offline", () => {
  const cluster = startQueue(earliest, 3);
  const coordinator = coordinatorOf(cluster);
  const { nodeId } = coordinator.node.broker.settings;
  const offline = (nodeId % 3) + 1;
  const assignments = [offline, nodeId].map((id, partitionIndex) => ({
    partitionIndex,
    brokerIds: [id],
  }));
  const topic = { name: "single", numPartitions: -1, replicationFactor: -1, assignments };
  ask(coordinator, "CreateTopics", { topics: [topic] });
  const partitions = [0, 1].map((partitionIndex) => ({ partitionIndex, startOffset: 0 }));
  const topics = [{ topicName: "single", partitions }];
  ask(coordinator, "AlterShareGroupOffsets", { groupId: "g", topics });
  cluster.kill(offline);
  cluster.fence(offline);
  expect(progressOf(cluster, 1)?.lag).toBe(0);
  const { now } = coordinator.node.broker;
  expect(progressOf(cluster, 0)).toMatchObject({ startOffset: 0, lag: -1 });
  expect(coordinator.node.broker.now).toBe(now);
});

test("share groups: offsets change only while the group is empty, and the leader notices", () => {
  const cluster = startQueue();
  enqueue(cluster, 10);
  expect([deleteOffsets(cluster), deleteOffsets(cluster, "")]).toEqual([
    ErrorCode.GROUP_ID_NOT_FOUND,
    ErrorCode.INVALID_GROUP_ID,
  ]);
  heartbeat(cluster, "a");
  const worker = new Worker(cluster, "a");
  worker.take();
  worker.settle(0, 8);
  for (const code of [reset(cluster, 3), deleteOffsets(cluster), deleteGroup(cluster)])
    expect(code).toBe(ErrorCode.NON_EMPTY_GROUP);
  heartbeat(cluster, "a", -1);
  expect([reset(cluster, -2), reset(cluster, 0, "missing")]).toEqual([
    ErrorCode.INVALID_REQUEST,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ]);
  expect(reset(cluster, 3)).toBe(ErrorCode.NONE);
  expect(worker.settle(9, 9)).toBe(ErrorCode.NOT_LEADER_OR_FOLLOWER);
  expect(new Worker(cluster, "b").take()).toBe("3-9");
  expect([deleteOffsets(cluster), deleteOffsets(cluster)]).toEqual([
    ErrorCode.NONE,
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ]);
  expect(new Worker(cluster, "c").take()).toBe("0-9");
  expect([deleteGroup(cluster), describe(cluster)?.errorCode]).toEqual([
    ErrorCode.NONE,
    ErrorCode.GROUP_ID_NOT_FOUND,
  ]);
  expect(cluster.node(1).node.broker.groups.bytes).toBe(0);
  cluster.restart(1);
  expect(describe(cluster)?.errorCode).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  expect(reset(cluster, 99)).toBe(ErrorCode.NONE);
  expect(new Worker(cluster, "d").take()).toBe("");
  expect(progressOf(cluster)?.startOffset).toBe(10);
});

test("share groups: the state of a deleted topic is removed, also from a shard that was not loaded", () => {
  for (const isLoaded of [true, false]) {
    const cluster = startQueue(earliest, 1, {
      kafka: { "offsets.retention.check.interval.ms": "1000" },
    });
    new Worker(cluster, "a").take();
    const topicId = idOf(cluster.node(1), "t");
    if (!isLoaded) cluster.node(1).node.broker.groups.logOf("g")?.resign();
    deleteTopic(cluster);
    describe(cluster);
    const hasState = () =>
      cluster
        .node(1)
        .node.broker.groups.loadedShards[0]?.shares.byId.get("g")
        ?.partitions.has(topicId);
    expect(hasState()).toBe(!isLoaded);
    cluster.tick(1500, 100);
    expect(hasState()).toBe(false);
  }
});

test("share groups: a client cannot exceed its allowance of the memory for groups", () => {
  const cluster = startQueue();
  heartbeat(cluster, "a");
  cluster.node(1).node.broker.budgets.state.capacity = 0;
  expect(heartbeat(cluster, "b").errorCode).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
  expect(reset(cluster, 0, "t", "new")).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
  // Only the coordinator is short of memory. The leader does not retry, so no time needs to pass.
  const { shares } = cluster.node(1).node.broker;
  shares.sessions.charge = () => true;
  shares.loaded.canOpen = () => true;
  expect(new Worker(cluster, "a").startFetch()()?.responses[0]?.partitions[0]?.errorCode).toBe(
    ErrorCode.NOT_LEADER_OR_FOLLOWER,
  );
  expect(heartbeat(cluster, "a").errorCode).toBe(ErrorCode.NONE);
});

test("share groups: an assignment needs memory, also if its topic is created after the join", () => {
  const cluster = startQueue();
  const { state: groups } = cluster.node(1).node.broker.budgets;
  const { memberEpoch } = heartbeat(cluster, "a", 0, { subscribedTopicNames: ["wide"] });
  cluster.createTopic("wide", 1000);
  const { capacity, used } = groups;
  groups.capacity = used + 6000;
  expect(heartbeat(cluster, "a", memberEpoch)).toMatchObject({ errorCode: 0, assignment: null });
  expect(groups.used).toBe(used);
  groups.capacity = capacity;
  expect(heartbeat(cluster, "a", memberEpoch).partitions).toHaveLength(1000);
  expect(groups.used - used).toBeGreaterThan(2 * 8 * 1000);
});

test("share groups: an assignor in the background is charged, and ends with its group", () => {
  const cluster = startQueue();
  const { state: groups } = cluster.node(1).node.broker.budgets;
  const subscribedTopicNames = Array.from({ length: 18_000 }, (_, i) => `${i}`);
  const { memberEpoch } = heartbeat(cluster, "a", 0, { subscribedTopicNames });
  const running = groups.used;
  cluster.tick(100, 10);
  expect(running).toBeGreaterThan(2 * groups.used);
  cluster.createTopic("new", 1);
  heartbeat(cluster, "a", memberEpoch);
  heartbeat(cluster, "a", -1);
  ask(cluster.node(1), "DeleteGroups", { groupsNames: ["g"] });
  cluster.tick(100, 10);
  expect(groups.used).toBe(0);
});

test("share groups: a client without memory gets only one assignor in the background", () => {
  const cluster = startQueue();
  const { budgets, groups } = cluster.node(1).node.broker;
  const subscribedTopicNames = Array.from({ length: 18_000 }, (_, i) => `${i}`);
  const members = ["g", "h"].map((groupId) => ({
    groupId,
    epoch: heartbeat(cluster, "a", 0, { groupId, subscribedTopicNames }).memberEpoch,
  }));
  cluster.tick(200, 10);
  cluster.createTopic("new", 1);
  budgets.state.capacity = 0;
  const started = members.map(({ groupId, epoch }) => {
    expect(heartbeat(cluster, "a", epoch, { groupId }).errorCode).toBe(ErrorCode.NONE);
    return groups.loadedShards[0]?.shares.byId.get(groupId)?.assignorRun !== null;
  });
  expect(started).toEqual([true, false]);
});

test("share groups: a tombstone that compaction left behind does not create its group", () => {
  const fixture = new ShardFixture();
  fixture.log.push({ kind: "share-member", group: "g", memberId: "a", value: null });
  expect([fixture.replayed().shares.byId.size, fixture.pool.used]).toEqual([0, 0]);
});

test("share groups: an ID is short", () => {
  const cluster = startQueue();
  expect(reset(cluster, 0, "t", "g".repeat(256))).toBe(ErrorCode.INVALID_GROUP_ID);
});

test("share groups: the broker's configs bound those of a group", () => {
  const cluster = startQueue({}, 1, {
    kafka: { "group.share.min.record.lock.duration.ms": "1000" },
  });
  const invalid = [
    ["share.record.lock.duration.ms", "60001"],
    ["share.delivery.count.limit", "26"],
    ["share.auto.offset.reset", "by_duration:PT"],
    ["errors.deadletterqueue.topic.name", "__consumer_offsets"],
  ] as const;
  for (const [name, value] of invalid)
    expect(configure(cluster, { [name]: value })).toBe(ErrorCode.INVALID_CONFIG);
  expect(configure(cluster, { "share.record.lock.duration.ms": "1000" })).toBe(ErrorCode.NONE);
  expect(new Worker(cluster, "a").fetch().acquisitionLockTimeoutMs).toBe(1000);
});

test("share groups: ApiVersions lists share.version", () => {
  const cluster = startQueue();
  const node = cluster.node(1);
  const features = () =>
    begin(node, "ApiVersions", 3, { clientSoftwareName: "a", clientSoftwareVersion: "1" })()
      .finalizedFeatures;
  expect(features()).toContainEqual({
    name: "share.version",
    minVersionLevel: 2,
    maxVersionLevel: 2,
  });
});

test("share groups: a malformed record is rejected", () => {
  const decode = (key: number[], value: number[]) =>
    decodeGroupRecord({
      key: Uint8Array.from(key),
      value: Uint8Array.from(value),
      headers: [],
      timestamp: 0,
      offset: 0,
    });
  expect([decode([3, 232, 0], []), decode([3, 232, 0, 1, 103], [0, 0])].map(isRejected)).toEqual([
    true,
    true,
  ]);
});

test("share groups: near the end of int32, members can stay or leave, but not join or change", () => {
  const cluster = startQueue();
  const bumps = spyOn(ShareGroups.prototype, "bumpEpoch");
  const { memberEpoch } = heartbeat(cluster, "a");
  const group = bumps.mock.calls[0]?.[1] as ShareGroup;
  bumps.mockRestore();
  heartbeat(cluster, "b");
  group.epoch = groupJoinEpochMax;
  for (const [id, epoch] of [
    ["a", memberEpoch],
    ["new", 0],
  ] as const)
    expect(heartbeat(cluster, id, epoch, { subscribedTopicNames: ["u"] }).errorMessage).toContain(
      "delete the group",
    );
  expect(heartbeat(cluster, "a", memberEpoch).memberEpoch).toBe(groupJoinEpochMax);
  group.epoch = groupEpochMax - 1;
  for (const id of ["a", "b"]) expect(heartbeat(cluster, id, -1).errorCode).toBe(ErrorCode.NONE);
  expect(describe(cluster)?.groupEpoch).toBe(groupEpochMax);
});
