// Runs the unmodified code on the seed and parameters that find each planted cluster bug (ADR 32). A
// seed that has drifted still passes here, but guards less: `bun run sim --bug all --record` renews it.

import { setDefaultTimeout, test } from "bun:test";
import { simulateOrExplain } from "../simulation.ts";
import { plantedBugs } from "./catalog.ts";

setDefaultTimeout(1_200_000);

const clusterBugs = plantedBugs.filter(({ simulator }) => simulator === "cluster");
const runs = Map.groupBy(clusterBugs, ({ seed, overrides }) => JSON.stringify([seed, overrides]));

for (const [run, bugs] of runs)
  test(`cluster: the seed of ${bugs.map(({ name }) => name).join(", ")} passes`, () => {
    const [seed, overrides] = JSON.parse(run);
    simulateOrExplain(seed, overrides);
  });
