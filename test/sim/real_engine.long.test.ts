// Runs the replication simulator on the real storage engine, so that simulated crashes and power
// losses affect real segments.

import { expect, test } from "bun:test";
import { buildEngine } from "./component/replication/engine.ts";
import { simulate } from "./component/replication/run.ts";

const seeds = 100;
const testMsMax = 600_000;

test(
  `replication: the engine loses no acknowledged record (seeds 1 to ${seeds})`,
  async () => {
    const engine = await buildEngine();
    const sum = { acked: 0, crashes: 0, seals: 0 };
    for (let seed = 1; seed <= seeds; seed += 1) {
      const run = simulate(seed, {}, null, engine);
      sum.acked += run.acked;
      sum.crashes += run.crashes;
      sum.seals += run.seals;
    }
    expect(sum.acked).toBeGreaterThan(1000);
    expect(sum.crashes).toBeGreaterThan(seeds);
    expect(sum.seals).toBeGreaterThan(seeds);
  },
  testMsMax,
);
