// The leases of HTTP polls on an in-memory node, whose topic "t" has two partitions.

import { expect, setDefaultTimeout, test } from "bun:test";
import { LeaseAction } from "../../../proto/records/lease_partitions.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { noTopicId, partitionIndex } from "../../../src/base/ids.ts";
import { anonymous } from "../../../src/base/principals.ts";
import type { LeaseRequest, LeaseResponse } from "../../../src/core/coordinator/coordinator.ts";
import type { ScriptedNode } from "../scripted.ts";
import { heartbeat, memberIds, start } from "./consumer_group_requests.ts";
import { deleteTopic } from "./coordinator_faults.ts";
import { idOf, longMs, roundTrip } from "./group_requests.ts";
import { ask, declare, startQueue } from "./share_requests.ts";
import { startCluster, TestProducer } from "./transaction_requests.ts";

setDefaultTimeout(longMs);

const first = "a".repeat(16);
const second = "b".repeat(16);
const range = (partition: number, start = 0, end = 5) => ({ partition, start, end });
const both = [range(0), range(1)];

function send(
  node: ScriptedNode,
  action: number,
  fields: Partial<LeaseRequest> = {},
  principal = anonymous,
) {
  const defaults = { groupId: "g", topic: "t", token: first, leaseMs: 300_000, partitions: [] };
  const request = { ...defaults, topicId: idOf(node, "t"), action, ...fields };
  const call = { ...node.createCall("LeasePartitions", 0, request, 1), principal };
  node.post({ kind: "request", call });
  node.runUntilIdle();
  return node.responseTo(call) as LeaseResponse;
}

/** Returns "partition@offset" for each free partition. */
const free = (node: ScriptedNode) =>
  send(node, LeaseAction.list)
    .free.map(({ partition, offset }) => `${partition}@${offset}`)
    .sort();

const assignedTo = (node: ScriptedNode, member: string) =>
  heartbeat(node, member).assignment?.topicPartitions[0]?.partitions ?? [];

/** Both partitions are committed at 0, and leased to `first`. */
function startLeased(leaseMs = 300_000): ScriptedNode {
  const node = start({ "group.consumer.session.timeout.ms": "600000" });
  send(node, LeaseAction.skip, { partitions: [range(0, -1, 0), range(1, -1, 0)] });
  expect(send(node, LeaseAction.lease, { partitions: both, leaseMs }).isApplied).toBe(true);
  return node;
}

test("leases: a lease is stored in the metadata of its committed offset", () => {
  const node = startLeased();
  const [shard] = node.node.broker.groups.loadedShards;
  const stored = shard?.committed("g", "t", idOf(node, "t"), partitionIndex(0));
  const memberId = `http-${idOf(node, "t")}`;
  expect(stored).toMatchObject({
    offset: 0,
    metadata: `${memberId} ${first} ${node.wall + 300_000}`,
  });
  expect(memberIds(node)).toEqual([memberId]);
});

test("leases: only its own token ends a lease, and only an acknowledgment commits it", () => {
  const node = startLeased(100);
  const isApplied = (action: number, token: string, partitions = both) =>
    send(node, action, { token, partitions }).isApplied;
  for (const action of [LeaseAction.lease, LeaseAction.skip, LeaseAction.release, 99])
    expect(isApplied(action, second)).toBe(false);
  node.tick(100);
  expect(isApplied(LeaseAction.lease, second)).toBe(true);
  expect(isApplied(LeaseAction.acknowledge, first)).toBe(false);
  expect(free(node)).toEqual([]);
  expect(isApplied(LeaseAction.release, second, [range(0)])).toBe(true);
  expect(isApplied(LeaseAction.acknowledge, second, [range(1)])).toBe(true);
  expect(free(node)).toEqual(["0@0", "1@5"]);
});

test("leases: the member stays while it has a lease, and a repeated acknowledgment does not join", () => {
  const node = startLeased();
  node.cluster.tick(60_000, 500);
  expect(memberIds(node)).toHaveLength(1);
  expect(send(node, LeaseAction.acknowledge, { partitions: both }).isApplied).toBe(true);
  node.cluster.tick(9500, 500);
  expect(memberIds(node)).toHaveLength(1);
  node.cluster.tick(1500, 500);
  expect(send(node, LeaseAction.acknowledge, { partitions: both }).isApplied).toBe(true);
  expect(memberIds(node)).toEqual([]);
  expect(node.node.broker.groups.stats.expirations).toBe(0);
});

test("leases: a restart keeps the lease of a revoked partition, which moves once that expires", () => {
  let node = startLeased(20_000);
  heartbeat(node, "kafka");
  node.cluster.tick(1000, 500);
  node = node.powerCut();
  node.cluster.tick(15_000, 500);
  expect(assignedTo(node, "kafka")).toEqual([]);
  node.cluster.tick(5000, 500);
  expect(assignedTo(node, "kafka")).toHaveLength(1);
  expect(free(node)).toHaveLength(1);
});

test("leases: the lease of a deleted user ends", () => {
  const node = start();
  const user = { name: "alice", mechanism: 1 };
  const password = { iterations: 4096, salt: Uint8Array.of(1), saltedPassword: new Uint8Array(32) };
  const alter = (deletions: object[], upsertions: object[]) =>
    roundTrip(node, "AlterUserScramCredentials", 0, { deletions, upsertions });
  alter([], [{ ...user, ...password }]);
  send(node, LeaseAction.skip, { partitions: [range(0, -1, 0), range(1, -1, 0)] });
  send(node, LeaseAction.lease, { partitions: both }, "User:alice");
  expect(free(node)).toEqual([]);
  alter([user], []);
  expect(free(node)).toEqual(["0@0", "1@0"]);
  expect(send(node, LeaseAction.lease, { token: second, partitions: both }).isApplied).toBe(true);
});

test("leases: a group skips to the end only once, and not in a topic that it has waited for", () => {
  const node = start();
  const skips = (topic: string, partition: number) => {
    const fields = { topic, topicId: idOf(node, topic), isStart: true };
    return send(node, LeaseAction.skip, { ...fields, partitions: [range(partition, -1)] })
      .isApplied;
  };
  expect([skips("t", 0), skips("t", 1)]).toEqual([true, false]);
  const awaited = { topic: "later", topicId: noTopicId };
  expect(send(node, LeaseAction.awaitTopic, awaited).errorCode).toBe(ErrorCode.NONE);
  node.cluster.createTopic("later", 1);
  expect(skips("later", 0)).toBe(false);
});

test("leases: waiting for a topic stores no offset under the name of a share group", () => {
  const cluster = startQueue();
  expect(declare(cluster).errorCode).toBe(ErrorCode.NONE);
  const node = cluster.node(1);
  const awaited = { topic: "later", topicId: noTopicId };
  expect(send(node, LeaseAction.awaitTopic, awaited).errorCode).toBe(ErrorCode.NONE);
  expect(ask(node, "ListGroups", {}).groups).toMatchObject([{ groupId: "g", groupType: "share" }]);
});

test("leases: the member leaves when its topic is deleted", () => {
  const node = startLeased();
  const topicId = idOf(node, "t");
  deleteTopic(node.cluster);
  node.cluster.createTopic("t", 1);
  expect(send(node, LeaseAction.list, { topicId }).errorCode).toBe(ErrorCode.UNKNOWN_TOPIC_ID);
  node.tick(600);
  expect(memberIds(node)).toEqual([]);
});

test("leases: a partition is not free while a transaction has a pending offset for it", () => {
  const cluster = startCluster();
  const producer = new TestProducer(cluster, 2);
  expect(producer.commitOffset(3)).toBe(ErrorCode.NONE);
  expect(free(cluster.node(1))).toEqual(["1@-1", "2@-1"]);
  producer.end("commit");
  expect(free(cluster.node(1))).toEqual(["0@3", "1@-1", "2@-1"]);
});

test("leases: a malformed request changes nothing", () => {
  const node = start();
  for (const [fields, errorCode] of [
    [{ groupId: " " }, ErrorCode.INVALID_REQUEST],
    [{ topic: "missing" }, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
    [{ partitions: [range(-1)] }, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
    [{ partitions: [range(2)] }, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION],
    [{ partitions: [range(0, -1, -7)] }, ErrorCode.NONE],
    [{ partitions: [range(0, -1, Number.MAX_SAFE_INTEGER)] }, ErrorCode.OFFSET_OUT_OF_RANGE],
  ] as const)
    expect(send(node, LeaseAction.skip, fields)).toMatchObject({ errorCode, isApplied: false });
  expect(free(node)).toEqual(["0@-1", "1@-1"]);
});

test("leases: a poll of a full group gets the error of its join", () => {
  const node = start({ "group.consumer.max.size": "1" });
  heartbeat(node, "kafka");
  expect(send(node, LeaseAction.list).errorCode).toBe(ErrorCode.GROUP_MAX_SIZE_REACHED);
  expect(memberIds(node)).toEqual(["kafka"]);
});

test("leases: a member that was removed stays away, and its lease does not follow the partition", () => {
  const node = startLeased();
  const [memberId = ""] = memberIds(node) ?? [];
  heartbeat(node, memberId, { memberEpoch: -1 });
  node.cluster.tick(1000, 500);
  expect(memberIds(node)).toEqual([]);
  expect(assignedTo(node, "kafka")).toEqual([0, 1]);
  expect(send(node, LeaseAction.acknowledge, { partitions: both }).isApplied).toBe(false);
});

test("leases: a partition that has moved to a Kafka consumer is no longer listed", () => {
  const node = start();
  expect(free(node)).toEqual(["0@-1", "1@-1"]);
  heartbeat(node, "kafka");
  node.cluster.tick(1000, 500);
  const [moved = -1] = assignedTo(node, "kafka");
  expect(free(node)).toEqual([`${1 - moved}@-1`]);
});

test("leases: a pending offset outlasts the deletion of another topic", () => {
  const cluster = startCluster();
  cluster.createTopic("other", 1);
  const producer = new TestProducer(cluster, 2);
  expect(producer.commitOffset(3)).toBe(ErrorCode.NONE);
  deleteTopic(cluster, "other");
  cluster.tick(500, 50);
  producer.end("commit");
  expect(free(cluster.node(1))).toEqual(["0@3", "1@-1", "2@-1"]);
});
