// KIP-848 behavior that depends on clocks, restarts or configuration. The differential test compares
// the rest with Kafka.

import { expect, setDefaultTimeout, test } from "bun:test";
import { ConsumerProtocolSubscription } from "../../../proto/records/consumer_protocol.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { partitionIndex } from "../../../src/base/ids.ts";
import { encodeVersioned } from "../../../src/wire/codec.ts";
import { SimRandom } from "../random.ts";
import type { ScriptedNode } from "../scripted.ts";
import { create } from "./admin_requests.ts";
import { describe, heartbeat, joinClassic, memberIds, start } from "./consumer_group_requests.ts";
import { commitRequest, idOf, joinRequest, longMs, roundTrip, send } from "./group_requests.ts";
import { begin, groupOffset, startCluster, TestProducer } from "./transaction_requests.ts";

setDefaultTimeout(longMs);

function configure(node: ScriptedNode, name: string, value: number): number | undefined {
  const resources = [
    {
      resourceType: 32,
      resourceName: "g",
      configs: [{ name, configOperation: 0, value: `${value}` }],
    },
  ];
  return roundTrip<{ responses: { errorCode: number }[] }>(node, "IncrementalAlterConfigs", 1, {
    resources,
    validateOnly: false,
    force: false,
  }).responses[0]?.errorCode;
}

test("consumer groups: a restart keeps a rebalance in progress, and its revocation timeout", () => {
  let node = start();
  heartbeat(node, "a", { instanceId: "i", rackId: "r", subscribedTopicRegex: "t.*" });
  node.tick(10);
  heartbeat(node, "b");
  heartbeat(node, "a");
  const before = describe(node);
  node = node.powerCut();
  expect(describe(node)).toEqual(before);
  node.tick(9000);
  expect([heartbeat(node, "a").assignment, heartbeat(node, "b").assignment]).toEqual([null, null]);
  node.tick(1100);
  expect(memberIds(node)).toEqual(["b"]);
  expect(heartbeat(node, "b").assignment?.topicPartitions[0]?.partitions).toEqual([0, 1]);
});

test("consumer groups: group configs take effect within the broker's bounds", () => {
  const node = start({ "group.consumer.min.session.timeout.ms": "1000" });
  for (const ms of [4000, 60_001])
    expect(configure(node, "consumer.session.timeout.ms", ms)).toBe(ErrorCode.INVALID_CONFIG);
  configure(node, "consumer.session.timeout.ms", 8000);
  configure(node, "consumer.heartbeat.interval.ms", 6000);
  configure(node, "consumer.assignment.interval.ms", 2000);
  expect(heartbeat(node, "a").heartbeatIntervalMs).toBe(6000);
  heartbeat(node, "b");
  expect(describe(node)?.groupState).toBe("Assigning");
  node.tick(2000);
  heartbeat(node, "b");
  expect(describe(node)?.groupState).toBe("Reconciling");
  node.tick(6100);
  expect(memberIds(node)).toEqual(["b"]);
});

test("consumer groups: a regex follows created and deleted topics, over several ticks", () => {
  const node = start();
  create(
    node,
    Array.from({ length: 30 }, (_, i) => ({ name: `${"a".repeat(240)}${i}` })),
  );
  const settle = () => {
    heartbeat(node, "a");
    for (let tick = 0; tick < 20; tick += 1) node.tick(10);
    return heartbeat(node, "a")
      .assignment?.topicPartitions.map(({ topicId }) => topicId)
      .sort();
  };
  heartbeat(node, "a", { subscribedTopicNames: [], subscribedTopicRegex: "t\\d{0,20}|a{800}b" });
  node.tick(10);
  expect(heartbeat(node, "a").assignment).toBeNull();
  expect(settle()).toEqual([idOf(node, "t")]);
  create(node, [{ name: "t2" }, { name: "t2x" }]);
  expect(settle()).toEqual([idOf(node, "t"), idOf(node, "t2")].sort());
  roundTrip(node, "DeleteTopics", 5, {
    topics: [],
    topicNames: ["t"],
    timeoutMs: 1000,
    force: false,
  });
  expect(heartbeat(node, "a").assignment?.topicPartitions).toEqual([
    { topicId: idOf(node, "t2"), partitions: [0] },
  ]);
});

test("consumer groups: a regex matches no delay topic", () => {
  const node = start();
  create(node, [{ name: "__delayed.t", numPartitions: 1 }]);
  heartbeat(node, "a", { subscribedTopicNames: [], subscribedTopicRegex: ".*t" });
  for (let tick = 0; tick < 20; tick += 1) node.tick(10);
  const assigned = heartbeat(node, "a").assignment?.topicPartitions.map(({ topicId }) => topicId);
  expect(assigned).toEqual([idOf(node, "t")]);
  expect(node.image.topicByName("__delayed.t")).toBeDefined();
});

test("consumer groups: offsets stay while subscribed, then expire with the group", () => {
  const node = start({
    "offsets.retention.minutes": "1",
    "offsets.retention.check.interval.ms": "1000",
  });
  roundTrip(node, "OffsetCommit", 9, commitRequest(node, 9, 7));
  for (let i = 0; i < 3; i += 1) {
    heartbeat(node, "a");
    node.tick(30_000);
  }
  expect(
    roundTrip(node, "OffsetFetch", 7, {
      groupId: "g",
      topics: null,
      groups: [],
      requireStable: false,
    }),
  ).toMatchObject({ topics: [{ partitions: [{ committedOffset: 7 }] }] });
  node.tick(30_000);
  expect(describe(node)?.errorCode).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
  expect(describe(node.powerCut())?.errorCode).toBe(ErrorCode.GROUP_ID_NOT_FOUND);
});

test("consumer groups: a full group and an oversized subscription are rejected", () => {
  const node = start({ "group.consumer.max.size": "1" });
  const subscribedTopicNames = Array.from({ length: 200 }, (_, i) => "x".repeat(30_000) + i);
  expect(heartbeat(node, "a", { subscribedTopicNames }).errorMessage).toContain("too large");
  expect(heartbeat(node, "a").errorCode).toBe(ErrorCode.NONE);
  expect(heartbeat(node, "b").errorCode).toBe(ErrorCode.GROUP_MAX_SIZE_REACHED);
});

test.each([
  ["bidirectional", true, undefined],
  ["upgrade", true, 0],
  ["downgrade", false, undefined],
  ["disabled", false, undefined],
])(
  "consumer groups: the migration policy decides conversions (%s)",
  (policy, upgrades, remainingType) => {
    const node = start({ "group.consumer.migration.policy": policy });
    joinClassic(node);
    expect(heartbeat(node, "a").errorCode).toBe(
      upgrades ? ErrorCode.NONE : ErrorCode.GROUP_ID_NOT_FOUND,
    );
    heartbeat(node, "a", { memberEpoch: -1 });
    expect(describe(node)?.members[0]?.memberType).toBe(remainingType);
  },
);

test("consumer groups: an upgrade waits for partitions that a cooperative member is revoking", () => {
  const node = start();
  const ownedPartitions = [{ topic: "t", partitions: [partitionIndex(0), partitionIndex(1)] }];
  const metadata = encodeVersioned(ConsumerProtocolSubscription, 1, {
    topics: ["t"],
    userData: null,
    ownedPartitions,
    generationId: -1,
    rackId: null,
  });
  const { memberId } = joinClassic(node, { protocols: [{ name: "range", metadata }] });
  expect(heartbeat(node, "a").assignment?.topicPartitions).toEqual([]);
  joinClassic(node, { memberId });
  expect(heartbeat(node, "a").assignment?.topicPartitions[0]?.partitions).toHaveLength(1);
});

test("consumer groups: the rebalance after a downgrade survives a restart", () => {
  const node = start();
  heartbeat(node, "a");
  const classic = joinClassic(node);
  heartbeat(node, "a", { memberEpoch: -1 });
  expect(roundTrip(node.powerCut(), "Heartbeat", 4, classic)).toMatchObject({
    errorCode: ErrorCode.REBALANCE_IN_PROGRESS,
  });
});

test("consumer groups: any mix of both protocols and identities keeps one owner and replays to the same state", () => {
  const random = new SimRandom(1);
  let node = start();
  let mixedSteps = 0;
  for (let step = 0; step < 1500; step += 1) {
    const group = describe(node);
    const members = group?.members ?? [];
    const owned = members.flatMap(({ assignment }) =>
      assignment.topicPartitions.flatMap(({ partitions }) => partitions),
    );
    expect(new Set(owned).size).toBe(owned.length);
    if (new Set(members.map(({ memberType }) => memberType)).size === 2) mixedSteps += 1;
    if (step % 100 === 99) {
      node = node.powerCut();
      expect(describe(node)?.members).toEqual(members);
    }
    const memberId = random.pick(["", "a", ...members.map((member) => member.memberId)]);
    const instanceId = random.pick([null, null, "x", "y"]);
    const subscribed = {
      subscribedTopicNames: random.pick([["t"], []]),
      subscribedTopicRegex: random.pick([null, "", "t|u"]),
    };
    random.pick<() => unknown>([
      () =>
        heartbeat(node, memberId, {
          ...subscribed,
          instanceId,
          memberEpoch: 0,
          topicPartitions: [],
        }),
      () => heartbeat(node, memberId, { ...subscribed, topicPartitions: random.pick([null, []]) }),
      () => heartbeat(node, memberId, { instanceId, memberEpoch: random.pick([-1, -1, -2]) }),
      () => send(node, "JoinGroup", 5, joinRequest({ memberId, groupInstanceId: instanceId })),
      () => send(node, "DeleteGroups", 2, { groupsNames: ["g"] }),
      () => node.tick(random.below(8000)),
    ])();
  }
  expect(mixedSteps).toBeGreaterThan(100);
});

test.each([1, 2] as const)(
  "consumer groups: member epochs fence transactional offset commits (transaction version %d)",
  (version) => {
    const cluster = startCluster(1, { "group.consumer.assignment.interval.ms": "0" });
    const node = cluster.node(1);
    const producer = new TestProducer(cluster, version);
    const as = (memberId: string, generationIdOrMemberEpoch: number) => ({
      memberId,
      generationIdOrMemberEpoch,
    });
    const first = heartbeat(node, "a", { serverAssignor: "range" }).memberEpoch;
    expect(producer.commitOffset(1, as("a", first))).toBe(ErrorCode.NONE);

    // Partition 0 stays with "a", so its previous epoch remains valid for that partition.
    const second = heartbeat(node, "b").memberEpoch;
    const topicPartitions = heartbeat(node, "a").assignment?.topicPartitions ?? [];
    expect(heartbeat(node, "a", { topicPartitions }).memberEpoch).toBe(second);
    expect(producer.commitOffset(2, as("a", first))).toBe(ErrorCode.NONE);
    for (const stale of [as("a", first - 1), as("a", second + 1), as("b", first)])
      expect(producer.commitOffset(99, stale)).toBe(ErrorCode.ILLEGAL_GENERATION);
    const revoked = begin(node, "TxnOffsetCommit", 6, {
      ...producer.identity,
      ...as("a", first),
      groupId: "g",
      topics: [{ topicId: idOf(node, "t"), partitions: [{ partitionIndex: 2 }] }],
    })();
    expect(revoked.topics[0]?.partitions[0]?.errorCode).toBe(ErrorCode.STALE_MEMBER_EPOCH);

    // The pending offset outlives its member and the coordinator, and the next owner waits for it.
    heartbeat(node, "a", { memberEpoch: -1 });
    expect(producer.commitOffset(99, as("a", second))).toBe(ErrorCode.UNKNOWN_MEMBER_ID);
    const third = heartbeat(node.powerCut(), "b").memberEpoch;
    expect(groupOffset(cluster)).toBe(`error ${ErrorCode.UNSTABLE_OFFSET_COMMIT}`);
    expect([producer.end("commit"), groupOffset(cluster)]).toEqual([ErrorCode.NONE, 2]);
    expect(producer.commitOffset(3, as("b", third))).toBe(ErrorCode.NONE);
    expect([producer.end("abort"), groupOffset(cluster)]).toEqual([ErrorCode.NONE, 2]);
  },
);

test("consumer groups: a large assignment finishes in the background, across changes to the group", () => {
  let node = start();
  create(node, [{ name: "wide", numPartitions: 6000 }]);
  const wide = { subscribedTopicNames: ["wide"] };
  const targetSizes = () => {
    for (let tick = 0; tick < 5; tick += 1) node.tick(10);
    return describe(node)?.members.map(
      ({ targetAssignment }) => targetAssignment.topicPartitions[0]?.partitions.length ?? 0,
    );
  };
  expect(heartbeat(node, "a", { ...wide, instanceId: "i" }).assignment?.topicPartitions).toEqual(
    [],
  );
  heartbeat(node, "a", { instanceId: "i", memberEpoch: -2 });
  heartbeat(node, "restarted", { ...wide, instanceId: "i" });
  heartbeat(node, "b", wide);
  expect(targetSizes()).toEqual([6000, 0]);
  expect(describe(node)?.groupState).toBe("Assigning");

  heartbeat(node, "b");
  node = node.powerCut();
  heartbeat(node, "b");
  expect(targetSizes()).toEqual([3000, 3000]);

  heartbeat(node, "c", wide);
  for (const id of ["restarted", "b", "c"]) heartbeat(node, id, { memberEpoch: -1 });
  // The empty group has canceled its assignor, so the next member does not wait for it.
  expect(heartbeat(node, "b").assignment?.topicPartitions).toEqual([
    { topicId: idOf(node, "t"), partitions: [0, 1] },
  ]);
});
