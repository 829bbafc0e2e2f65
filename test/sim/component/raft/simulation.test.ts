// Raft component simulation on fixed seeds.

import { expect, test } from "bun:test";
import { simulate } from "./simulation.ts";

const knownSeeds = 150;
const testMsMax = 120_000;

test(
  `raft: a group is safe under faults and converges afterward (${knownSeeds} seeds)`,
  () => {
    const runs = Array.from({ length: knownSeeds }, (_, i) => simulate(1 + i));
    // Each kind of event must occur in a reasonable share of the runs.
    for (const kind of [
      "acknowledged",
      "reads",
      "crashes",
      "repaired",
      "restored",
      "changes",
    ] as const)
      expect(runs.filter((run) => run[kind] > 0).length).toBeGreaterThan(knownSeeds / 10);
  },
  testMsMax,
);

test(
  "raft: a group whose members bypass their slow disks is safe and converges (20 seeds)",
  () => {
    for (let seed = 1; seed <= 20; seed += 1) simulate(seed, { stalls: 3 });
  },
  testMsMax,
);

test("raft: the trace hash is determined by the seed", () => {
  expect(simulate(7)).toEqual(simulate(7));
  expect(simulate(8).traceHash).not.toBe(simulate(7).traceHash);
});
