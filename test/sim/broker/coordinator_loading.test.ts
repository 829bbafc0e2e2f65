// Creating a coordinator's topic and loading its shards, while other things happen.

import { expect, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import {
  coordinatorRequestsParkedMax,
  coordinatorSegmentMsMax,
} from "../../../src/limits/limits.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { type ScriptedNode, startNode } from "../scripted.ts";
import { heartbeatRequest } from "./consumer_group_requests.ts";
import { commit, commitRequest, noRebalanceDelay, send } from "./group_requests.ts";
import { begin, groupOffset, leaderOf, slotOf, startCluster } from "./transaction_requests.ts";

const offsets = "__consumer_offsets";
const fetchRequest = { groupId: "g", topics: [{ name: "t", partitionIndexes: [0] }] };
const beginFetch = (node: ScriptedNode) => begin(node, "OffsetFetch", 7, fetchRequest);

test("coordinator loading: a limited number of requests wait for the topic to be created", () => {
  const node = startNode();
  const request = { key: "g", keyType: 0, coordinatorKeys: [] };
  const calls = Array.from({ length: coordinatorRequestsParkedMax + 1 }, () =>
    node.send("FindCoordinator", 3, request),
  );
  node.runUntilIdle();
  expect(node.responses).toHaveLength(calls.length);
  expect(calls.slice(-2).map((call) => node.responseTo(call))).toMatchObject([
    { errorCode: 0 },
    { errorCode: ErrorCode.COORDINATOR_NOT_AVAILABLE },
  ]);
});

test("coordinator loading: ListGroups fails instead of omitting a shard that cannot commit", () => {
  const node = startCluster().node(1);
  commit(node, 9, 1);
  node.autoSync = false;
  send(node, "OffsetCommit", 9, commitRequest(node, 9, 2));
  const call = send(node, "ListGroups", 4, { statesFilter: [], typesFilter: [] });
  node.cluster.tick(6000, 100);
  expect(node.responseTo(call)).toMatchObject({ errorCode: ErrorCode.COORDINATOR_NOT_AVAILABLE });
});

test("coordinator loading: a reload waits for the appends that are still in flight", () => {
  const node = startCluster(1, noRebalanceDelay).node(1);
  commit(node, 9, 1);
  node.autoSync = false;
  send(node, "OffsetCommit", 9, commitRequest(node, 9, 2));
  // A group that cannot be stored unloads the shard.
  node.step({ kind: "disk-state", isWritable: false });
  expect(begin(node, "ConsumerGroupHeartbeat", 1, heartbeatRequest("a", 0))().errorCode).toBe(
    ErrorCode.NOT_COORDINATOR,
  );
  node.step({ kind: "disk-state", isWritable: true });
  const response = beginFetch(node);
  node.autoSync = true;
  expect(response().topics).toMatchObject([{ partitions: [{ committedOffset: 2 }] }]);
});

test("coordinator loading: a deposed coordinator fails its uncommitted writes", () => {
  const cluster = startCluster(3);
  const node = leaderOf(cluster, offsets);
  commit(node, 9, 1);
  for (const id of cluster.nodes.keys()) cluster.partition(node.machine.id, id);
  const response = begin(node, "OffsetCommit", 9, commitRequest(node, 9, 2));
  cluster.fence(node.machine.id);
  expect([response().topics[0]?.partitions[0]?.errorCode, groupOffset(cluster)]).toEqual([
    ErrorCode.NOT_COORDINATOR,
    1,
  ]);
});

test.each(["recovers", "reads"])(
  "coordinator loading: a coordinator that is deposed while it %s the log loads nothing",
  (phase) => {
    const cluster = startCluster(3);
    const first = leaderOf(cluster, offsets);
    commit(first, 9, 1);
    if (phase === "recovers") for (const each of cluster.nodes.values()) each.heldReads = [];
    cluster.fence(first.machine.id);
    const node = leaderOf(cluster, offsets);
    node.heldReads ??= [];
    const response = beginFetch(node);
    cluster.unfence(first.machine.id);
    cluster.fence(node.machine.id);
    for (const each of cluster.nodes.values()) each.releaseReads();
    expect([response().errorCode, node.node.broker.groups.loadedShards.length]).toEqual([
      ErrorCode.NOT_COORDINATOR,
      0,
    ]);
    expect(groupOffset(cluster)).toBe(1);
  },
);

test("coordinator loading: a load reads no old commit from the log", () => {
  const cluster = startCluster();
  for (let offset = 1; offset <= 100; offset += 1) commit(cluster.node(1), 9, offset);
  cluster.tick(coordinatorSegmentMsMax + 60_000, 5000);
  const { cache } = cluster.node(1).store;
  cache.missCount = 0;
  cluster.restart(1);
  expect([groupOffset(cluster), cache.missCount]).toEqual([100, 0]);
});

test("coordinator loading: a load starts over if the log is compacted meanwhile", () => {
  const cluster = startCluster(1, { "log.roll.ms": "1", "log.cleaner.backoff.ms": "100" });
  for (const offset of [1, 2]) commit(cluster.node(1), 9, offset);
  const node = cluster.restart(1);
  const reads = (node.heldReads = []);
  const response = beginFetch(node);
  node.heldReads = null;
  cluster.tick(500);
  expect([reads.length, cluster.image.tailStartOf(slotOf(cluster, offsets))]).toEqual([1, 2]);
  node.heldReads = reads;
  node.releaseReads();
  expect(response().topics).toMatchObject([{ partitions: [{ committedOffset: 2 }] }]);
});

test.each([
  ["of an unknown type is skipped", [0, 99], ErrorCode.NONE],
  ["that is malformed keeps the shard unavailable", [0, 1], ErrorCode.NOT_COORDINATOR],
])("coordinator loading: a record %s", (_, key, code) => {
  const cluster = startCluster();
  const node = cluster.node(1);
  commit(node, 9, 1);
  const { broker } = node.node;
  const batch = buildBatch([{ key: Uint8Array.from(key), value: null, timestamp: 0 }]);
  broker.begin(node);
  broker.partitions.append(slotOf(cluster, offsets), batch, 1, -1, { committed() {}, failed() {} });
  broker.end();
  node.runUntilIdle();
  expect(beginFetch(node.powerCut())().errorCode).toBe(code);
});
