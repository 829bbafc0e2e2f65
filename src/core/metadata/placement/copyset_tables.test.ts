import { describe, expect, test } from "bun:test";
import {
  type CopysetStrategy,
  nodesetOf,
  positionOf,
  copysetIndex,
  copysetCount,
} from "../../../contracts/log/copyset.ts";
import { nodeId } from "../../../base/ids.ts";
import { generateTable } from "./copyset_tables.ts";

const strategies: readonly CopysetStrategy[] = [
  "per_partition",
  "per_record_hybrid",
  "per_record_coordinator",
];
const leader = nodeId(0);

function tableOf(strategy: CopysetStrategy, count: number, width = 3, seed = 1, racks = 1) {
  const candidates = Array.from({ length: count }, (_, node) => ({
    node: nodeId(node),
    machine: nodeId(node),
    rack: String(node % racks),
  }));
  return generateTable({ strategy, width, leader, candidates, variant: seed });
}

describe("metadata: copyset tables", () => {
  for (const strategy of strategies)
    test(`every copyset is complete and has distinct members (${strategy})`, () => {
      for (let count = 3; count <= 50; count += 1)
        for (const width of [1, 2, 3]) {
          const { members } = tableOf(strategy, count, width, count);
          expect(members.length % width).toBe(0);
          for (let from = 0; from < members.length; from += width)
            expect(new Set(members.slice(from, from + width)).size).toBe(width);
        }
    });

  test("per_partition has one copyset, with the leader first", () => {
    expect(copysetCount(tableOf("per_partition", 9))).toBe(1);
    expect(tableOf("per_partition", 9).members[0]).toBe(leader);
  });

  test("hybrid leaders at the same offset write to different followers", () => {
    const candidates = Array.from({ length: 50 }, (_, id) => ({
      node: nodeId(id),
      machine: nodeId(id),
      rack: "",
    }));
    const request = { strategy: "per_record_hybrid", width: 3, candidates, variant: 0 } as const;
    const tables = candidates.map(({ node }) => generateTable({ ...request, leader: node }));
    for (let i = 0; i < 49 * 3; i += 1)
      expect(new Set(tables.map(({ members }) => members[i])).size).toBe(50);
  });

  test("hybrid has the leader in every copyset and uses followers equally", () => {
    const table = tableOf("per_record_hybrid", 9);
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1)
      expect(positionOf(table, copyset, leader)).toBe(0);
    for (let node = 1; node < 9; node += 1)
      expect(table.members.filter((member) => member === node)).toHaveLength(2);
  });

  test("coordinator excludes the leader and uses the other nodes equally", () => {
    for (let count = 4; count <= 50; count += 1)
      for (let seed = 1; seed < 6; seed += 1) {
        const table = tableOf("per_record_coordinator", count, 3, seed);
        expect(nodesetOf(table)).toHaveLength(count - 1);
        expect(nodesetOf(table)).not.toContain(leader);
        const uses = new Set(
          nodesetOf(table).map((node) => table.members.filter((one) => one === node).length),
        );
        expect(uses.size).toBe(1);
      }
  });

  test("coordinator includes the leader if there are too few nodes", () => {
    expect(nodesetOf(tableOf("per_record_coordinator", 3))).toHaveLength(3);
  });

  test("a per-partition copyset spans racks", () => {
    for (let variant = 0; variant < 8; variant += 1) {
      const { members } = tableOf("per_partition", 9, 3, variant, 3);
      expect(new Set([...members].map((node) => node % 3)).size).toBe(3);
    }
  });

  test("one partition per leader loads all nodes equally", () => {
    const candidates = [1, 2, 3, 4, 5].map((node) => ({
      node: nodeId(node),
      machine: nodeId(node),
      rack: "",
    }));
    for (let variant = 0; variant < 4; variant += 1) {
      const request = { strategy: "per_partition", width: 3, candidates, variant } as const;
      const copysets = candidates.map(({ node }) => generateTable({ ...request, leader: node }));
      const members = copysets.flatMap((table) => [...table.members]).toSorted((a, b) => a - b);
      expect(members).toEqual([1, 1, 1, 2, 2, 2, 3, 3, 3, 4, 4, 4, 5, 5, 5].map(nodeId));
    }
  });

  for (const strategy of ["per_record_hybrid", "per_record_coordinator"] as const)
    test(`blocks spread evenly over the nodes (${strategy}, 10 nodes, 1,024 blocks)`, () => {
      const table = tableOf(strategy, 10);
      const placement = { table, salt: 5, shift: 12, writeQuorum: 2 };
      const load = new Map<number, number>();
      for (let block = 0; block < 1024; block += 1) {
        const copyset = copysetIndex(placement, block * 4096);
        for (const node of table.members.slice(copyset * 3, copyset * 3 + 3))
          if (node !== leader) load.set(node, (load.get(node) ?? 0) + 1);
      }
      expect(load.size).toBe(9);
      const loads = [...load.values()];
      const mean = loads.reduce((sum, one) => sum + one, 0) / loads.length;
      expect(Math.max(...loads) / mean).toBeLessThan(1.02);
      expect(Math.min(...loads) / mean).toBeGreaterThan(0.98);
    });
});
