import { expect, test } from "bun:test";
import { nodesetOf } from "../../../contracts/log/copyset.ts";
import { type NodeId, nodeId, noTopicId, type Slot } from "../../../base/ids.ts";
import { MetadataFixture } from "../fixture.ts";
import { type BalancePlan, Balancer } from "./balancer.ts";

const replicated = { "default.replication.factor": "3", "min.insync.replicas": "2" };
const megabyte = 1_000_000;

function planOf(
  { image }: MetadataFixture,
  sizeOf: (slot: Slot, node: NodeId) => number,
  spareBytes = new Map<NodeId, number>(),
): BalancePlan {
  const slots = [...image.topics()].flatMap((topic) => [...topic.slots] as Slot[]);
  const nodesOf = (slot: Slot): readonly NodeId[] => {
    const { table } = image.placementOf(slot);
    // Older epochs of a striped partition can be on any node.
    if (table.strategy !== "per_partition") return Array.from(image.nodes(), ({ node }) => node);
    return nodesetOf(table);
  };
  const partitions = new Map(
    slots.map((slot) => [slot, new Map(nodesOf(slot).map((node) => [node, sizeOf(slot, node)]))]),
  );
  const planning = new Balancer(image, { partitions, spareBytes }).plan();
  for (;;) {
    const next = planning.next();
    if (next.done === true) return next.value;
  }
}

/** The largest deviation from the mean, as a fraction of it. */
function skewOf({ nodes }: BalancePlan, load: "leaders" | "bytes" | "replicas"): number {
  const mean = nodes.reduce((sum, { after }) => sum + after[load], 0) / nodes.length;
  return Math.max(...nodes.map(({ after }) => Math.abs(after[load] / mean - 1)));
}

function grown(
  from: number,
  to: number,
  partitions: readonly number[],
  racks = 0,
): MetadataFixture {
  const fixture = new MetadataFixture(replicated, 0);
  for (let node = 1; node <= to; node += 1) {
    fixture.start(node, { rack: racks === 0 ? null : `r${node % racks}` });
    if (node === from)
      for (const [i, count] of partitions.entries()) fixture.create(`t${i}`, count);
  }
  return fixture;
}

test.each([
  ["equal sizes", 3, 5, [60], () => megabyte],
  ["varied sizes", 3, 5, [12, 30, 30], (slot: number) => (1 + ((slot * 37) % 50)) * megabyte],
  [
    "one busy topic among idle ones",
    3,
    5,
    [15, 50, 50],
    (slot: number) => (slot < 15 ? 99 * megabyte : 0),
  ],
  ["single-partition topics", 3, 4, Array<number>(80).fill(1), () => megabyte],
  ["50 nodes", 40, 50, [1000, 500, 500], (slot: number) => (1 + (slot % 7)) * megabyte],
])(
  "balancer: evens out a grown cluster and copies little more than the new nodes' share (%s)",
  (_, from, to, partitions, sizeOf) => {
    const plan = planOf(grown(from, to, partitions), sizeOf);
    expect(skewOf(plan, "bytes")).toBeLessThan(0.1);
    expect(skewOf(plan, "leaders")).toBeLessThan(0.1);
    const total = plan.nodes.reduce((sum, { before }) => sum + before.bytes, 0);
    const copied = plan.moves.reduce((sum, { bytes }) => sum + bytes, 0);
    expect(copied).toBeLessThan((1.15 * total * (to - from)) / to);
  },
);

test("balancer: a balanced cluster needs no moves", () => {
  expect(planOf(grown(5, 5, [20, 40]), (slot) => megabyte + slot).moves).toEqual([]);
});

test("balancer: racks take precedence over even bytes", () => {
  const { moves, nodes } = planOf(grown(3, 5, [30], 3), () => megabyte);
  for (const { to } of moves) expect(to.map((node) => node % 3).sort()).toEqual([0, 1, 2]);
  expect(nodes.map(({ after }) => after.replicas)).toEqual([15, 15, 30, 15, 15]);
  expect(nodes.map(({ after }) => after.leaders)).toEqual([6, 6, 6, 6, 6]);
});

test("balancer: striped records stay where they are, and do not displace other replicas", () => {
  const fixture = grown(3, 5, [30]);
  fixture.create("striped", 30, { "pyralog.copyset.strategy": "per_record_hybrid" });
  const { image } = fixture;
  const isStriped = (slot: Slot): boolean => image.slotTopic(slot)?.name === "striped";
  const plan = planOf(fixture, (slot, node) => (!isStriped(slot) || node <= 3 ? megabyte : 0));
  expect(plan.moves.filter((move) => move.topicName === "striped" && move.copiesData)).toEqual([]);
  expect(skewOf(plan, "replicas")).toBeLessThan(0.1);
});

test("balancer: a node receives no more than it has space for", () => {
  const plan = planOf(grown(3, 4, [40]), () => megabyte, new Map([[nodeId(4), 5.5 * megabyte]]));
  expect(plan.nodes[3]?.after.bytes).toBe(5 * megabyte);
});

test("balancer: one huge partition stays, and does not displace the small ones", () => {
  const plan = planOf(grown(3, 5, [1, 49]), (slot) => (slot === 0 ? 1e12 : 1000));
  expect(plan.moves.every(({ bytes }) => bytes < megabyte)).toBe(true);
  expect(skewOf(plan, "replicas")).toBeLessThan(0.1);
});

test.each(["per_record_hybrid", "per_record_coordinator"])(
  "balancer: spreads striped leaders per topic and in total (%s)",
  (strategy) => {
    const fixture = new MetadataFixture({ "pyralog.copyset.strategy": strategy }, 1);
    fixture.create("t", 8);
    for (let i = 0; i < 6; i += 1) fixture.create(`one-${i}`, 1);
    for (const node of [2, 3, 4]) fixture.start(node);
    const { moves, nodes } = planOf(fixture, () => 0);
    expect(nodes.map(({ after }) => after.leaders).sort()).toEqual([3, 3, 4, 4]);
    fixture.run({ kind: "rebalance", status: fixture.image.rebalance, moves });
    const leaders = Array.from({ length: 8 }, (_, i): number =>
      fixture.image.leaderOf(fixture.slot("t", i)),
    );
    expect(leaders.sort()).toEqual([1, 1, 2, 2, 3, 3, 4, 4]);
    expect(planOf(fixture, () => 0).moves).toEqual([]);
  },
);

function impair(fixture: MetadataFixture, id: number): void {
  const node = nodeId(id);
  const incarnation = fixture.image.nodeOf(node)?.incarnation ?? 0;
  fixture.run({ kind: "mark-node", node, incarnation, isDiskImpaired: true, isIsolated: false });
}

test.each(["per_partition", "per_record_hybrid"])(
  "balancer: a node whose disk is impaired gets no leadership or replica (%s)",
  (strategy) => {
    const fixture = new MetadataFixture({ ...replicated, "pyralog.copyset.strategy": strategy }, 4);
    fixture.create("t", 20);
    fixture.start(5);
    // The driver waits for healthy disks, but one can fail while it collects the sizes.
    impair(fixture, 5);
    const { moves } = planOf(fixture, () => megabyte);
    expect(moves.some(({ leader }) => leader === 5)).toBe(true);
    fixture.run({ kind: "rebalance", status: fixture.image.rebalance, moves });
    for (let i = 0; i < 20; i += 1) {
      const slot = fixture.slot("t", i);
      expect<number>(fixture.image.leaderOf(slot)).not.toBe(5);
      expect<readonly number[]>(nodesetOf(fixture.image.placementOf(slot).table)).not.toContain(5);
    }
  },
);

test("reassignment: the new leader is the first replica whose disk works", () => {
  const fixture = new MetadataFixture({}, 3);
  fixture.create("t", 1);
  const slot = fixture.slot("t", 0);
  const [first = 0, second = 0] = [1, 2, 3].filter((node) => node !== fixture.image.leaderOf(slot));
  impair(fixture, first);
  const topic = fixture.image.slotTopic(slot)?.id ?? noTopicId;
  const partition = fixture.image.slotPartition(slot);
  fixture.run({ kind: "reassign", partitions: [{ topic, partition, nodes: [first, second] }] });
  expect<number>(fixture.image.leaderOf(slot)).toBe(second);
});
