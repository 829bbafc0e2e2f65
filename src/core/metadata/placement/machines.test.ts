import { expect, setDefaultTimeout, test } from "bun:test";
import * as fc from "fast-check";
import { ErrorCode } from "../../../base/error_code.ts";
import { type NodeId, nodeId, none, slot as slotOf } from "../../../base/ids.ts";
import { type CopysetStrategy, copysetStrategies } from "../../../contracts/log/copyset.ts";
import { buildImage, MetadataFixture, snapshotOf } from "../fixture.ts";
import { generateTable } from "./copyset_tables.ts";
import { copysetsOf, isSpread, locationLookup } from "./failure_domains.ts";

setDefaultTimeout(60_000);

/** Machine M has the nodes M, 1000 + M, 2000 + M and so on. */
class MachineFixture extends MetadataFixture {
  constructor(machines: number, nodesEach: number, strategy: CopysetStrategy = "per_partition") {
    // A nodeset has all nodes, so that their shares are exact. stripes.test.ts covers smaller ones.
    const striping = { "pyralog.copyset.strategy": strategy, "pyralog.copyset.nodeset.size": "12" };
    super({ "default.replication.factor": "3", ...striping }, 0);
    for (let index = 0; index < nodesEach; index += 1)
      for (let machine = 1; machine <= machines; machine += 1)
        this.start(machine + 1000 * index, {
          machine: index === 0 ? none : nodeId(machine),
        });
  }

  fence(machine: number): void {
    for (const { node, incarnation } of this.image.nodesOn(nodeId(machine)))
      this.run({ kind: "fence", node, incarnation });
  }

  /** The distinct sets of machines in the topic's current copysets, such as "123". */
  machineSets(name: string): readonly string[] {
    const copysets = Array.from(this.image.topicByName(name)?.slots ?? [], (slot) =>
      copysetsOf(this.image.placementOf(slotOf(slot)).table),
    ).flat();
    const machinesOf = (copyset: readonly NodeId[]) => copyset.map((node) => node % 1000).sort();
    return [...new Set(copysets.map((copyset) => machinesOf(copyset).join("")))].sort();
  }
}

test.each([...copysetStrategies])(
  "machines: a copyset spans as many machines and then racks as it can (%s)",
  async (strategy) => {
    const machines = fc.array(fc.tuple(fc.constantFrom("a", "b", "c"), fc.nat(2)), {
      minLength: 1,
      maxLength: 5,
    });
    await fc.assert(
      fc.property(machines, fc.integer({ min: 1, max: 5 }), fc.nat(20), (all, width, variant) => {
        const candidates = all.flatMap(([rack, extra], machine) =>
          Array.from({ length: 1 + extra }, (_, i) => ({
            node: nodeId(machine + 1000 * i),
            machine: nodeId(machine),
            rack,
          })),
        );
        fc.pre(width <= candidates.length);
        const nodes = candidates.map(({ node }) => node);
        const racks = new Set(all.map(([rack]) => rack)).size;
        for (const leader of nodes) {
          const request = { strategy, width, leader, candidates, variant };
          const table = generateTable(request);
          expect(isSpread(table, nodes, locationLookup(candidates))).toBe(true);
          for (const copyset of copysetsOf(table)) {
            const used = new Set(copyset.map((node) => node % 1000));
            expect(new Set(copyset).size).toBe(width);
            expect(used.size).toBe(Math.min(width, all.length));
            expect(new Set([...used].map((i) => all[i]?.[0])).size).toBe(Math.min(width, racks));
          }
        }
      }),
      { numRuns: 60 },
    );
  },
);

test.each([...copysetStrategies])("machines: all nodes get an equal share (%s)", (strategy) => {
  const fixture = new MachineFixture(3, 4, strategy);
  fixture.create("t", 24);
  const members = Array.from({ length: 24 }, (_, i) => [
    ...fixture.image.placementOf(fixture.slot("t", i)).table.members,
  ]).flat();
  const shares = Array.from(Map.groupBy(members, (node) => node).values(), ({ length }) => length);
  expect(shares).toEqual(Array(12).fill(members.length / 12));
});

test.each([...copysetStrategies])(
  "machines: while one restarts, old and new topics keep a replica on it (%s)",
  (strategy) => {
    const fixture = new MachineFixture(3, 4, strategy);
    fixture.create("before", 1000);
    fixture.fence(2);
    fixture.create("during", 24);
    for (const name of ["before", "during"]) expect(fixture.machineSets(name)).toEqual(["123"]);
    for (let i = 0; i < 1000; i += 1)
      expect(fixture.image.leaderOf(fixture.slot("before", i)) % 1000).not.toBe(2);
  },
);

test.each([...copysetStrategies])("machines: a drain moves to other machines (%s)", (strategy) => {
  const fixture = new MachineFixture(4, 3, strategy);
  fixture.create("t", 48);
  const logged = fixture.log.length;
  fixture.run({ kind: "drain", node: nodeId(1002), isMachine: true });
  expect(fixture.machineSets("t")).toEqual(["134"]);
  expect(fixture.log.slice(logged).filter(({ kind }) => kind === "moves")).toHaveLength(1);
  const states = () => fixture.image.nodesOn(nodeId(2)).map(({ state }) => state);
  expect(states()).toEqual(Array(3).fill("draining"));
  fixture.run({ kind: "undrain", node: nodeId(2), isMachine: true });
  expect(states()).toEqual(Array(3).fill("active"));
});

test("machines: the only one cannot be drained", () => {
  const fixture = new MachineFixture(1, 2);
  expect(fixture.run({ kind: "drain", node: nodeId(1), isMachine: true }).result).toEqual({
    code: ErrorCode.INVALID_REQUEST,
    message: "machine 1 is the only machine; add another one before draining it",
  });
});

test("machines: a snapshot names a machine only for its further nodes", () => {
  const { settings, image } = new MachineFixture(1, 2);
  const records = snapshotOf(image);
  expect<unknown>(records.flatMap((each) => (each.kind === "node" ? each.machine : []))).toEqual([
    -1, 1,
  ]);
  expect([...buildImage(settings, records).nodes()]).toEqual([...image.nodes()]);
});

test("machines: a further node never replaces another node", () => {
  const fixture = new MachineFixture(1, 1);
  fixture.start(1001);
  fixture.start(1001, { machine: nodeId(1), diskId: "another" });
  expect(fixture.image.nodeOf(nodeId(1001))).toMatchObject({
    memberId: "disk-1001",
    machine: 1001,
  });
});
