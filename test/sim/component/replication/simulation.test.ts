// Replication component simulation: fixed seeds and saved regression runs.

import { expect, test } from "bun:test";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { savedRuns, replay, simulate } from "./run.ts";
import { strategies } from "./simulation.ts";

const knownSeeds = 8;
const testMsMax = 120_000;

for (const strategy of strategies)
  test(
    `replication: acknowledged batches are never lost or changed (${strategy}, ${knownSeeds} seeds)`,
    () => {
      const runs = Array.from({ length: knownSeeds }, (_, i) => simulate(1 + i, { strategy }));
      const sum = (of: (run: (typeof runs)[number]) => number): number =>
        runs.reduce((total, run) => total + of(run), 0);
      for (const { acked, reads } of runs) expect(acked * reads).toBeGreaterThan(0);
      // The runs must include recoveries, epoch bumps, crashes and stale proposals.
      expect(sum(({ seals }) => seals)).toBeGreaterThan(knownSeeds);
      expect(sum(({ softBumps }) => softBumps)).toBeGreaterThan(knownSeeds);
      expect(sum(({ crashes }) => crashes)).toBeGreaterThan(knownSeeds / 2);
      expect(sum(({ stale }) => stale)).toBeGreaterThan(0);
    },
    testMsMax,
  );

for (const file of readdirSync(savedRuns))
  test(`replication: saved regression run passes (${file})`, () => {
    expect(replay(join(savedRuns, file)).acked).toBeGreaterThan(0);
  });

test("replication: the trace hash is determined by the seed", () => {
  expect(simulate(7)).toEqual(simulate(7));
  expect(simulate(8).traceHash).not.toBe(simulate(7).traceHash);
});
