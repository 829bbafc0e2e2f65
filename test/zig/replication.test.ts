// Runs the replication simulator on the real storage engine, so that simulated crashes and power
// losses affect real segments.

import { expect, test } from "bun:test";
import { buildEngine } from "../sim/component/replication/engine.ts";
import { simulate } from "../sim/component/replication/run.ts";

const knownSeeds = 20;
const newSeeds = 10;
const testMsMax = 600_000;

test(
  `replication: the engine loses no acknowledged record (seeds 1 to ${knownSeeds}, and ${newSeeds} new ones)`,
  async () => {
    const engine = await buildEngine();
    const [first = 0] = crypto.getRandomValues(new Uint32Array(1));
    const sum = { acked: 0, crashes: 0, seals: 0 };
    for (let nth = 0; nth < knownSeeds + newSeeds; nth += 1) {
      const seed = nth < knownSeeds ? nth + 1 : first + nth;
      const run = simulate(seed, {}, null, engine);
      sum.acked += run.acked;
      sum.crashes += run.crashes;
      sum.seals += run.seals;
    }
    expect(sum.acked).toBeGreaterThan(1000);
    expect(sum.crashes).toBeGreaterThan(knownSeeds);
    expect(sum.seals).toBeGreaterThan(knownSeeds);
  },
  testMsMax,
);
