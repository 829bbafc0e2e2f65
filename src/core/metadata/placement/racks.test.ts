import { expect, setDefaultTimeout, test } from "bun:test";
import * as fc from "fast-check";
import { type CopysetStrategy, copysetStrategies } from "../../../contracts/log/copyset.ts";
import { nodeId, offset, slot as slotOf } from "../../../base/ids.ts";
import { reassignmentNodes } from "../../../contracts/log/epochs.ts";
import { MetadataFixture } from "../fixture.ts";
import { Balancer } from "./balancer.ts";
import { generateTable } from "./copyset_tables.ts";
import { copysetsOf } from "./failure_domains.ts";

setDefaultTimeout(60_000);

/** A layout has one letter per node, starting with node 1. "-" is a node without a rack. */
const layouts = fc.string({
  unit: fc.constantFrom(..."aabbcd-".split("")),
  minLength: 3,
  maxLength: 9,
});

/** The members per rack, largest first, such as "221". */
function sharesOf(layout: string, nodes: readonly number[]): string {
  const byRack = Map.groupBy(nodes, (node) => layout[node - 1]);
  return Array.from(byRack.values(), ({ length }) => length)
    .sort((a, b) => b - a)
    .join("");
}

/** The most even shares that any `width` of `nodes` have, by trying every subset. */
function bestSharesOf(layout: string, nodes: readonly number[], width: number): string | undefined {
  return Array.from({ length: 2 ** nodes.length }, (_, mask) =>
    nodes.filter((_each, i) => mask & (1 << i)),
  )
    .filter(({ length }) => length === width)
    .map((subset) => sharesOf(layout, subset))
    .sort()[0];
}

class RackFixture extends MetadataFixture {
  readonly layout: string;

  /** Starts the first `count` nodes. */
  constructor(layout: string, strategy: CopysetStrategy, width: number, count = layout.length) {
    super(
      {
        "default.replication.factor": `${width}`,
        "min.insync.replicas": `${(width >> 1) + 1}`,
        "pyralog.copyset.strategy": strategy,
      },
      0,
    );
    this.layout = layout;
    for (let node = 1; node <= count; node += 1) this.join(node);
  }

  get slots() {
    return [...this.image.topics()].flatMap((topic) => Array.from(topic.slots, slotOf));
  }

  join(node: number): void {
    const rack = this.layout[node - 1] ?? "-";
    this.start(node, { rack: rack === "-" ? null : rack });
  }

  change(kind: "fence" | "unfence" | "declare-lost", rack: string): void {
    for (const { node, incarnation } of [...this.image.nodes()])
      if (this.layout[node - 1] === rack) this.run({ kind, node, incarnation });
  }

  /** Plays the data threads: every epoch gets a record, and every reassignment completes. */
  settle(): void {
    const { image } = this;
    for (const { id: topic, slots } of image.topics())
      for (const slot of Array.from(slots, slotOf)) {
        const name = { topic, partition: image.slotPartition(slot) };
        const next = () => ({
          ...name,
          epoch: image.epochOf(slot),
          end: offset(image.targetStartOf(slot) + 1),
        });
        const incarnationOf = (node: number) => image.nodeOf(nodeId(node))?.incarnation ?? 0;
        this.run({
          kind: "commit-seals",
          seals: [
            {
              ...next(),
              target: image.targetOf(slot),
              lossPossible: false,
              spares: [],
              sparesFrom: 0,
              writeQuorum: 0,
            },
          ],
        });
        const incarnation = incarnationOf(image.leaderOf(slot));
        this.run({
          kind: "soft-bumps",
          bumps: [{ ...next(), incarnation, isTransactional: false }],
        });
        const reassignment = image.reassignmentOf(slot);
        if (reassignment === null) continue;
        const { since } = reassignment;
        for (const node of reassignmentNodes(reassignment, image.placementOf(slot)))
          this.run({
            kind: "caught-up",
            node,
            incarnation: incarnationOf(node),
            partitions: [{ ...name, since }],
          });
      }
  }

  /** Returns the number of moves that copy records. */
  rebalance(): number {
    const usage = { partitions: new Map(), spareBytes: new Map() };
    const planning = new Balancer(this.image, usage).plan();
    for (;;) {
      const next = planning.next();
      if (next.done !== true) continue;
      this.run({ kind: "rebalance", status: this.image.rebalance, moves: next.value.moves });
      this.settle();
      return next.value.moves.filter(({ copiesData }) => copiesData).length;
    }
  }

  /** Checks every copyset of every epoch against the active nodes. */
  expectSpread(): void {
    const active = [...this.image.nodes()]
      .filter(({ state }) => state === "active")
      .map(({ node }) => node);
    const tables = new Set(
      this.slots.flatMap((slot) => this.image.placementsOf(slot).map(({ table }) => table)),
    );
    for (const [width, same] of Map.groupBy(tables, (table) => table.width)) {
      const shares = new Set(same.flatMap(copysetsOf).map((each) => sharesOf(this.layout, each)));
      expect<unknown>([...shares]).toEqual([bestSharesOf(this.layout, active, width)]);
    }
  }
}

test.each([...copysetStrategies])(
  "racks: every generated copyset is spread (%s)",
  async (strategy) => {
    await fc.assert(
      fc.property(layouts, fc.integer({ min: 1, max: 5 }), fc.nat(50), (layout, width, variant) => {
        fc.pre(width <= layout.length);
        const candidates = Array.from(layout, (rack, i) => ({
          node: nodeId(i + 1),
          machine: nodeId(i + 1),
          rack,
        }));
        const best = bestSharesOf(
          layout,
          candidates.map(({ node }) => node),
          width,
        );
        for (const { node: leader } of candidates) {
          const request = { strategy, width, leader, candidates, variant };
          for (const copyset of copysetsOf(generateTable(request))) {
            expect(new Set(copyset).size).toBe(width);
            expect<unknown>(sharesOf(layout, copyset)).toBe(best);
            if (strategy !== "per_record_coordinator") expect(copyset[0]).toBe(leader);
          }
        }
      }),
    );
  },
);

test.each([
  ["per_record_hybrid", "aabbcc", "6 0 3 3 3 3"],
  ["per_record_coordinator", "aabbcc", "0 6 3 3 3 3"],
  ["per_record_coordinator", "aaabbcc", "0 3 3 3 3 3 3"],
  ["per_record_coordinator", "abbcc", "4 2 2 2 2"],
  ["per_record_coordinator", "aabc", "0 1 1 1"],
] as const)("racks: the nodes of a rack are used equally (%s, %s)", (strategy, layout, uses) => {
  const candidates = Array.from(layout, (rack, i) => ({
    node: nodeId(i + 1),
    machine: nodeId(i + 1),
    rack,
  }));
  const request = { strategy, width: 3, leader: nodeId(1), candidates, variant: 0 };
  const { members } = generateTable(request);
  expect(
    candidates.map(({ node }) => members.filter((each) => each === node).length).join(" "),
  ).toBe(uses);
});

test.each([...copysetStrategies])(
  "racks: every epoch is spread after growth, a drain, a lost rack and its return (%s)",
  async (strategy) => {
    await fc.assert(
      fc.property(layouts, fc.constantFrom(2, 3, 5), fc.nat(), (layout, width, pick) => {
        fc.pre(width < layout.length);
        const fixture = new RackFixture(layout, strategy, width, width);
        fixture.create("t", 12);
        fixture.settle();
        for (let node = width + 1; node <= layout.length; node += 1) fixture.join(node);
        fixture.rebalance();
        fixture.expectSpread();

        const node = nodeId(1 + (pick % layout.length));
        fixture.run({ kind: "drain", node, isMachine: false });
        fixture.settle();
        fixture.expectSpread();
        fixture.run({ kind: "undrain", node, isMachine: false });
        fixture.rebalance();
        fixture.expectSpread();

        const rack = layout[node - 1] ?? "";
        if (layout.replaceAll(rack, "").length < width) return;
        fixture.change("fence", rack);
        fixture.create("during", 12);
        fixture.change("declare-lost", rack);
        fixture.settle();
        fixture.change("unfence", rack);
        fixture.rebalance();
        fixture.expectSpread();
      }),
      { numRuns: 20 },
    );
  },
);

test.each(
  copysetStrategies.flatMap((strategy) =>
    ["aaabbcc", "aabc"].map((layout) => [strategy, layout] as const),
  ),
)(
  "racks: a short outage of a rack moves no replica of 1,000 partitions (%s, %s)",
  (strategy, layout) => {
    const fixture = new RackFixture(layout, strategy, 3);
    fixture.create("t", 1000);
    fixture.change("fence", "a");
    for (const slot of fixture.slots)
      expect(layout[fixture.image.leaderOf(slot) - 1]).not.toBe("a");
    fixture.settle();
    fixture.change("unfence", "a");
    fixture.expectSpread();
  },
);

test.each([...copysetStrategies])(
  "racks: a rebalance spreads 1,000 partitions that predate the racks (%s)",
  (strategy) => {
    const fixture = new RackFixture("aaabbcc", strategy, 3, 0);
    for (let node = 1; node <= 7; node += 1) fixture.start(node);
    fixture.create("t", 1000);
    fixture.settle();
    for (let node = 1; node <= 7; node += 1) fixture.join(node);
    expect(fixture.rebalance()).toBeGreaterThan(300);
    fixture.expectSpread();
    expect(fixture.rebalance()).toBe(0);
  },
);

test.each([...copysetStrategies])("racks: a new replication factor is spread (%s)", (strategy) => {
  const fixture = new RackFixture("aaaabbcc", strategy, 2);
  fixture.create("t", 24);
  const topic = fixture.image.topicByName("t")?.id;
  if (topic === undefined) throw new Error("the topic does not exist");
  for (const replicationFactor of [5, 3]) {
    fixture.run({ kind: "set-replication-factor", topic, replicationFactor });
    fixture.settle();
    expect(fixture.image.topicById(topic)?.replicationFactor).toBe(replicationFactor);
    fixture.expectSpread();
  }
});
