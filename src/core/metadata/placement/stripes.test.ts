import { expect, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { nodeId } from "../../../base/ids.ts";
import { planMemory } from "../../../limits/memory_plan.ts";
import { nodesetOf } from "../../../contracts/log/copyset.ts";
import { MetadataFixture } from "../fixture.ts";
import { isSpread, locationLookup } from "./failure_domains.ts";
import { Placer } from "./placement.ts";

const partitions = 500;

function clusterOf(nodes: number, strategy: string, racks = 0) {
  const configs = { "default.replication.factor": "3", "pyralog.copyset.strategy": strategy };
  const fixture = new MetadataFixture(configs, 0);
  const join = (node: number, isCoordinatorOnly = false) =>
    fixture.start(node, {
      isCoordinatorOnly,
      rack: racks === 0 ? null : `r${node % racks}`,
    });
  for (let node = 1; node <= nodes; node += 1) join(node);
  fixture.create("t", partitions);
  const tables = () =>
    Array.from(
      { length: partitions },
      (_, i) => fixture.image.placementOf(fixture.slot("t", i)).table,
    );
  /** The node's share of the writes, relative to an even one. */
  const shareOf = (node: number): number => {
    const shares = tables().map(
      ({ members }) => members.filter((id) => id === node).length / members.length,
    );
    return (shares.reduce((a, b) => a + b) / partitions) * fixture.image.nodeCount;
  };
  return { fixture, join, tables, shareOf };
}

test.each([
  ["per_record_coordinator", 50, 0],
  ["per_record_coordinator", 24, 3],
  ["per_record_hybrid", 20, 4],
])(
  "stripes: nodesets are bounded and load all nodes evenly (%s, %d nodes, %d racks)",
  (strategy, nodes, racks) => {
    const { fixture, tables, shareOf } = clusterOf(nodes, strategy, racks);
    const all = [...fixture.image.nodes()];
    for (const table of new Set(tables())) {
      expect(nodesetOf(table).length).toBeLessThanOrEqual(
        strategy === "per_record_hybrid" ? 10 : 9,
      );
      expect(
        isSpread(
          table,
          all.map(({ node }) => node),
          locationLookup(all),
        ),
      ).toBe(true);
    }
    for (const { node } of all) expect(Math.abs(shareOf(node) - 1)).toBeLessThan(0.2);
  },
);

test("stripes: a new node of a large cluster gets its share without a reassignment", () => {
  const { fixture, join, shareOf } = clusterOf(20, "per_record_coordinator");
  for (const node of [21, 22]) join(node);
  for (const node of [21, 22]) expect(Math.abs(shareOf(node) - 1)).toBeLessThan(0.2);
  expect(fixture.image.reassignmentCount).toBe(0);
});

test("stripes: a failure changes only the nodesets that have the node or are next to it", () => {
  const { fixture, tables } = clusterOf(50, "per_record_coordinator");
  const before = tables();
  const node = nodeId(7);
  fixture.run({ kind: "fence", node, incarnation: fixture.image.nodeOf(node)?.incarnation ?? 0 });
  expect(tables().some(({ members }) => members.includes(node))).toBe(false);
  expect(tables().filter((table, i) => table !== before[i]).length).toBeLessThan(partitions / 4);
});

test("stripes: a node with replicas cannot become a dedicated coordinator", () => {
  const { fixture, join } = clusterOf(3, "per_partition");
  join(3, true);
  join(4, true);
  expect(Array.from(fixture.image.nodes(), (each) => each.isCoordinatorOnly)).toEqual([
    false,
    false,
    false,
    true,
  ]);
  const topic = {
    name: "u",
    partitions: 1,
    replicationFactor: 4,
    assignments: [],
    configs: [],
    internal: false,
  };
  expect(
    fixture.run({ kind: "create-topics", topics: [topic], validateOnly: false }),
  ).toMatchObject({
    topics: [{ code: ErrorCode.INVALID_REPLICATION_FACTOR }],
  });
});

test.each([
  [512e6, false],
  [2e9, true],
])("stripes: the cache of placements follows the memory limit (%d)", (limit, isKept) => {
  const { image, settings } = new MetadataFixture({}, 9);
  Object.assign(settings, { memory: planMemory(limit) });
  const placerOf = (width: number) =>
    new Placer(image, { strategy: "per_record_hybrid", width, writeQuorum: 1 });
  const first = placerOf(1).at(nodeId(1), 0);
  for (const placer of [1, 2, 3, 4, 5, 6, 7].map(placerOf))
    for (let i = 0; i < 9 * 128; i += 1) placer.at(nodeId(1 + (i % 9)), i);
  expect(placerOf(1).at(nodeId(1), 0) === first).toBe(isKept);
});
