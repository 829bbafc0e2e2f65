// When leaderships return or leave a draining node, and how many at once.

import { expect, test } from "bun:test";
import {
  type CopysetStrategy,
  copysetStrategies,
  hasMember,
  nodesetOf,
} from "../../../src/contracts/log/copyset.ts";
import { elementAt } from "../../../src/base/arrays.ts";
import { nodeId, noTopicId, offset } from "../../../src/base/ids.ts";
import {
  epochSettleMs,
  leaderRebalanceIntervalMs,
  leadershipReturnIntervalMs,
} from "../../../src/limits/limits.ts";
import { portionSizes } from "../../../src/limits/portions.ts";
import { MetadataFixture } from "../../../src/core/metadata/fixture.ts";
import { fence, leaderCounts, slotsOf, unfence } from "../../../src/core/metadata/plan/fixture.ts";
import { LeadershipReturn } from "../../../src/core/controller/leadership_return.ts";
import { CountingCluster, name as topicName } from "../scaling/counting_cluster.ts";
import { SteadyCluster } from "../scaling/steady_cluster.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

/** Metadata in which the nodes of rack "a" have been fenced and have returned. */
function start(racks: string, partitionCount: number, strategy: CopysetStrategy = "per_partition") {
  const fixture = new MetadataFixture(
    { "default.replication.factor": "3", "pyralog.copyset.strategy": strategy },
    0,
  );
  for (const [i, rack] of racks.split("").entries()) fixture.start(i + 1, { rack });
  fixture.create("t", partitionCount);
  const { image } = fixture;
  const topic = image.topicByName("t")?.id ?? noTopicId;
  const returns = new LeadershipReturn();
  for (const change of [fence, unfence])
    for (const { node } of [...image.nodes()].filter(({ rack }) => rack === "a")) {
      change(fixture, node);
      returns.onNodeChange(node, image.nodeOf(node));
    }
  let now = 0;
  /** Returns the number of transfers. */
  const poll = (afterMs = leadershipReturnIntervalMs, isStable = true): number => {
    now += afterMs;
    const partitions = returns.poll(image, now, () => isStable);
    fixture.run({ kind: "transfer", partitions });
    return partitions.length;
  };
  const seal = (): void => {
    const seals = slotsOf(fixture)
      .filter((slot) => image.epochStateOf(slot) !== "open")
      .map((slot) => ({
        topic,
        partition: image.slotPartition(slot),
        end: offset(0),
        lossPossible: false,
        target: image.targetOf(slot),
        epoch: image.epochOf(slot),
        spares: [],
        sparesFrom: 0,
        writeQuorum: 0,
      }));
    fixture.run({ kind: "commit-seals", seals });
  };
  /** Gives every partition another leader, which is not node 1. */
  const transferAll = (): void => {
    const partitions = slotsOf(fixture).map((slot) => ({
      topic,
      partition: image.slotPartition(slot),
      leader: nodeId(image.leaderOf(slot) === 2 ? 3 : 2),
    }));
    fixture.run({ kind: "transfer", partitions });
    seal();
  };
  return { fixture, poll, seal, transferAll };
}

test.each([...copysetStrategies])(
  "leadership return: a rack gets its share of 6,000 partitions in portions (%s)",
  (strategy) => {
    const { fixture, poll, seal } = start("abcabc", 6000, strategy);
    seal();
    expect([poll(0, false), poll(epochSettleMs, false)]).toEqual([0, 0]);
    // The share of striped partitions includes some that never changed, which need not wait.
    if (strategy === "per_partition") expect(poll()).toBe(0);
    for (let count = 0; count < 1000; count += portionSizes.leadershipReturns) {
      // The next portion waits until the nodes have recovered this one.
      expect([poll(epochSettleMs), poll()]).toEqual([2 * portionSizes.leadershipReturns, 0]);
      seal();
    }
    expect([poll(), ...leaderCounts(fixture).values()]).toEqual([0, ...Array(6).fill(1000)]);
  },
);

test("leadership return: waits for the epoch to settle after each change", () => {
  const { poll, seal, transferAll } = start("abc", 3);
  expect([poll(), poll(epochSettleMs)]).toEqual([0, 0]);
  for (const change of [seal, transferAll]) {
    change();
    expect([poll(), poll(epochSettleMs - 1)], "moved too early").toEqual([0, 0]);
  }
  expect(poll()).toBe(1);
});

test("leadership return: only the periodic election undoes a transfer, and it waits too", () => {
  const { poll, seal, transferAll } = start("abc", 3);
  seal();
  expect([poll(), poll(epochSettleMs)]).toEqual([0, 1]);
  transferAll();
  expect([poll(), poll(epochSettleMs), poll(leaderRebalanceIntervalMs)]).toEqual([0, 0, 0]);
  expect(poll(epochSettleMs)).toBe(3);
});

test("leadership return: a node that still repairs one replica gets no partition", () => {
  const cluster = new OperatedCluster(3, { kafka: { "auto.leader.rebalance.enable": "true" } });
  cluster.createTopic("t", 3);
  const { id } = cluster.leader(0).machine;
  cluster.configure("broker", "pyralog.repair.rate", "100000");
  cluster.kill(id);
  cluster.fence(id);
  for (let i = 0; i < 30; i += 1)
    produceBatch(cluster.leader(1), batchOf(["x".repeat(50_000)]), { index: 1 });
  cluster.tick(1000, 50);
  cluster.restart(id);
  const ms = cluster.tickUntil(() => cluster.leader(0).machine.id === id);
  expect(cluster.storedBatches(id)).toBe(30);
  expect(ms).toBeGreaterThan(2 * epochSettleMs);
});

test("leadership return: a node that has begun to shut down gets no partition", () => {
  const cluster = new SteadyCluster(3).start();
  cluster.createTopic("t", 3);
  const node = cluster.node(1);
  node.crash();
  cluster.runFor(1000);
  node.start();
  cluster.runFor(2000);
  node.process?.control.core.step({ kind: "stopping" }, node.process.control);
  cluster.runFor(2 * epochSettleMs);
  const slots = [...(cluster.image.topicByName("t")?.partitionSlots() ?? [])];
  expect(slots.map((slot) => cluster.image.isLedBy(slot, node.id))).toEqual([false, false, false]);
});

test.each([...copysetStrategies])("drain: leaderships leave in portions (%s)", (strategy) => {
  const { fixture, poll, seal } = start("bbbb", 600, strategy);
  const { image } = fixture;
  const returns = new LeadershipReturn();
  const node = nodeId(1);
  const led = () => slotsOf(fixture).filter((slot) => image.isLedBy(slot, node));
  let now = 0;
  const resign = (): number => {
    const resigns = returns.pollDrains(image, (now += leadershipReturnIntervalMs));
    fixture.run({ kind: "resigns", resigns });
    return resigns.length;
  };
  const epochs = new Map(led().map((slot) => [slot, image.epochOf(slot)]));
  fixture.run({ kind: "drain", node, isMachine: false });
  expect(led()).toHaveLength(150);
  // The drain must also finish for a partition that another command has moved meanwhile.
  const slot = elementAt(led(), 0);
  const leader = nodesetOf(image.placementOf(slot).table).find((each) => each !== node) ?? node;
  const name = {
    topic: image.slotTopic(slot)?.id ?? noTopicId,
    partition: image.slotPartition(slot),
  };
  fixture.run({ kind: "transfer", partitions: [{ ...name, leader }] });
  for (const count of [
    portionSizes.drainedLeaderships,
    portionSizes.drainedLeaderships,
    portionSizes.drainedLeaderships - 1,
  ]) {
    expect([resign(), resign(), poll()]).toEqual([count, 0, 0]);
    seal();
  }
  expect([led(), resign()]).toEqual([[], 0]);
  for (const [each, epoch] of epochs) expect(image.epochOf(each) - epoch).toBe(1);
  expect(slotsOf(fixture).filter((each) => hasMember(image.placementOf(each).table, node))).toEqual(
    [],
  );
});

test("drain: a node that fails during its drain loses its other leaderships at once", () => {
  const { fixture } = start("bbbb", 600);
  fixture.run({ kind: "drain", node: nodeId(1), isMachine: false });
  fence(fixture, nodeId(1));
  expect(slotsOf(fixture).filter((slot) => fixture.image.isLedBy(slot, nodeId(1)))).toEqual([]);
});

test("drain: a node that leads more than a portion becomes empty, and every partition moves its records", () => {
  const cluster = new CountingCluster(4).start();
  cluster.createTopic(topicName, 4 * portionSizes.drainedLeaderships + 20);
  cluster.write(1);
  const { id: node } = cluster.node(1);
  cluster.commit({ kind: "drain", node, isMachine: false });
  expect(cluster.slots.some((slot) => cluster.image.isLedBy(slot, node))).toBe(true);
  cluster.runUntil("the drain", () => cluster.image.slotsOn(node).length === 0);
  cluster.write(2);
}, 60_000);
