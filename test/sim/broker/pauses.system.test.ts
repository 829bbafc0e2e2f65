// Paused processes and machines, and false alarms. All times are virtual, and therefore exact.

import { expect, setDefaultTimeout, test } from "bun:test";
import type { ProduceResponse } from "../../../proto/kafka/00_produce.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { nodeId, partitionIndex, slot as slotOf } from "../../../src/base/ids.ts";
import type { SimNode } from "../node/node.ts";
import { SteadyCluster } from "../scaling/steady_cluster.ts";
import type { ScriptedOptions } from "../scripted.ts";
import { batchOf, produceRequest } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

setDefaultTimeout(60_000);

/** One batch is committed, and a second one reaches `followerCount` followers and cannot commit. */
function withPendingBatch(followerCount: number, options: ScriptedOptions = {}) {
  const cluster = new OperatedCluster(3, options);
  cluster.createTopic("t", 1);
  cluster.fill(1);
  const leader = cluster.leader();
  const { id } = leader.machine;
  const followers = [...cluster.nodes.keys()].filter((each) => each !== id);
  for (const follower of followers.slice(followerCount)) cluster.partition(id, follower);
  const call = leader.send("Produce", 9, { ...produceRequest(batchOf(["x"])), timeoutMs: 30_000 });
  const result = () => leader.responseTo<ProduceResponse>(call)?.topics[0]?.partitions[0];
  cluster.runUntilIdle();
  expect(result()).toBeUndefined();
  const depose = (): void => {
    const name = { topic: cluster.topic.id, partition: partitionIndex(0) };
    cluster.commit({ kind: "transfer", partitions: [{ ...name, leader: followers[0] ?? id }] });
    cluster.runUntilIdle();
  };
  return { cluster, leader, result, depose };
}

test.each([...copysetStrategies])(
  "deposed leader: acknowledges a batch that its successor recovered (%s)",
  (strategy) => {
    const { cluster, result, depose } = withPendingBatch(1, { strategy, writeQuorum: 3 });
    depose();
    expect(result()).toMatchObject({ errorCode: ErrorCode.NONE, baseOffset: 1 });
    expect(cluster.readAll()).toEqual([2]);
  },
);

test("deposed leader: acknowledges a batch in the epoch in which it was last sent", () => {
  const { cluster, leader, result, depose } = withPendingBatch(1, { writeQuorum: 3 });
  const slot = slotOf(cluster.topic.slots[0] ?? 0);
  cluster.configure("topic", "pyralog.copyset.strategy", "per_record_hybrid");
  // The leader first waits a moment for the batch to commit.
  cluster.tickUntil(() => cluster.image.epochOf(slot) === 2);
  expect([cluster.leader() === leader, result()]).toEqual([true, undefined]);
  depose();
  expect(result()).toMatchObject({ errorCode: ErrorCode.NONE, baseOffset: 1 });
  expect(cluster.readAll()).toEqual([2]);
});

test("deposed leader: rejects a batch that its successor did not recover", () => {
  const { cluster, result, depose } = withPendingBatch(0);
  depose();
  expect(result()).toMatchObject({ errorCode: ErrorCode.NOT_LEADER_OR_FOLLOWER, baseOffset: -1 });
  expect(cluster.readAll()).toEqual([1]);
});

function pauseProcess(cluster: SteadyCluster, { process }: SimNode, ms: number): void {
  const loops = [process?.control.loop, process?.data.loop];
  for (const loop of loops) loop?.pause();
  cluster.runFor(ms);
  for (const loop of loops) loop?.resume();
}

/** Pauses the whole machine, whose kernel then acknowledges nothing. */
function pause(cluster: SteadyCluster, node: SimNode, ms: number): void {
  const heal = cluster.network.partition(
    [node.id],
    cluster.nodes.map(({ id }) => id),
    "both",
  );
  pauseProcess(cluster, node, ms);
  heal();
}

function start(nodeCount: number, partitions: number, settings = {}) {
  const cluster = new SteadyCluster(nodeCount, settings).start();
  const fenced: unknown[] = [];
  cluster.observers.push({
    onLog: (_node, _level, event, fields) => {
      if (event === "node-fenced" && "node" in fields) fenced.push(fields.node);
    },
  });
  cluster.createTopic("t", partitions);
  const victim = cluster.node(cluster.controller?.id === nodeCount ? 1 : nodeCount);
  const slots = Array.from(cluster.image.topicByName("t")?.slots ?? [], slotOf);
  const ledBy = ({ id }: SimNode) =>
    slots.filter(
      (slot) => cluster.image.isLedBy(slot, id) && cluster.image.epochStateOf(slot) === "open",
    );
  return { cluster, victim, fenced, slots, ledBy };
}

test.each([3, 4, 6])("pauses: no process of %d is fenced for less than 2 s", (nodeCount) => {
  const { cluster, fenced, slots } = start(nodeCount, 12);
  const epochs = () => slots.map((slot) => cluster.image.epochOf(slot));
  const before = epochs();
  for (const node of cluster.nodes) {
    pauseProcess(cluster, node, 1900);
    cluster.runFor(2000);
  }
  expect(fenced).toEqual([]);
  expect(epochs()).toEqual(before);
});

test.each([
  ["a frozen process", Infinity, 1940, 2020],
  ["a power loss", 0, 190, 270],
  ["a power loss during a pause", 600, 790, 870],
])("pauses: the time to detect %s", (_, powerMs, msMin, msMax) => {
  const { cluster, victim, fenced } = start(3, 3);
  victim.process?.control.loop.pause();
  if (powerMs < Infinity) cluster.clock.schedule(powerMs, () => victim.cutPower(1));
  expect(cluster.runUntil("a fence", () => fenced.length > 0)).toBeWithin(msMin, msMax);
});

test("pauses: a new controller does not fence a paused learner", () => {
  const { cluster, fenced } = start(4, 4);
  const { controller } = cluster;
  const voters: readonly string[] = controller?.process?.control.core.members.voters ?? [];
  const learners = cluster.nodes.filter(({ drive }) => !voters.includes(drive.id));
  expect(learners).toHaveLength(1);
  cluster.clock.schedule(500, () => controller?.crash());
  for (const learner of learners) pauseProcess(cluster, learner, 1500);
  expect(fenced).toEqual([controller?.id]);
});

test("pauses: a process that hardly runs is fenced", () => {
  const { cluster, victim, fenced } = start(3, 3);
  for (let i = 0; i < 4; i += 1) {
    pauseProcess(cluster, victim, 1500);
    cluster.runFor(100);
  }
  expect(fenced).toEqual([victim.id]);
});

test.each([
  ["a voter", 3],
  ["a learner in the heartbeat ring", 6],
  ["the controller", 3],
])("pauses: only the first of several fences a node (%s)", (role, nodeCount) => {
  const { cluster, victim, fenced, ledBy } = start(nodeCount, 12);
  const node = role === "the controller" ? (cluster.controller ?? victim) : victim;
  const before = ledBy(node);
  for (let i = 0; i < 3; i += 1) {
    pause(cluster, node, role === "the controller" ? 1200 : 500);
    cluster.runFor(2000);
  }
  expect(fenced).toEqual([node.id]);
  cluster.runFor(2000);
  expect(ledBy(node)).toEqual(before);
  node.crash();
  const isFenced = () => cluster.image.nodeOf(node.id)?.state === "fenced";
  expect(cluster.runUntil("a fence", isFenced)).toBeLessThan(10);
});

test.each([...copysetStrategies])(
  "pauses: leaderships move within 300 ms and return within 7 s (%s)",
  (copysetStrategy) => {
    const { cluster, victim, ledBy } = start(3, 30, { copysetStrategy });
    const counts = () => cluster.nodes.map((node) => ledBy(node).length);
    pause(cluster, victim, 290);
    expect([ledBy(victim).length, counts().reduce((a, b) => a + b)]).toEqual([0, 30]);
    cluster.runFor(7000);
    expect(counts()).toEqual([10, 10, 10]);
  },
);

test("pauses: the return of leaderships does not undo a later transfer", () => {
  const { cluster, victim, ledBy } = start(3, 3);
  pause(cluster, victim, 500);
  cluster.runUntil("the return", () => ledBy(victim).length === 1);
  const topic = cluster.image.topicByName("t")?.id;
  const leader = nodeId((victim.id % 3) + 1);
  const partitions = ledBy(victim).flatMap((slot) =>
    topic === undefined ? [] : [{ topic, partition: cluster.image.slotPartition(slot), leader }],
  );
  cluster.commit({ kind: "transfer", partitions });
  cluster.runFor(7000);
  expect(ledBy(victim)).toEqual([]);
});
