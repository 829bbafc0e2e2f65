// Several control threads: seeds that are the same in every run, and bugs that the simulator has to
// find. `bun test/sim/control/run.ts --seed N` tries others.

import { afterAll, expect, test } from "bun:test";
import { removeScratchDir, scratchDir } from "../../harness/child.ts";
import { copySources, huntEdit } from "../raft/bugs.ts";
import { bugs } from "./bugs.ts";
import { simulateControl } from "./run.ts";

const knownSeeds = 10;
const testMsMax = 120_000;
/** More seeds than this take too long for every change. */
const seedsMax = 10;

const folder = scratchDir("control-planted");
copySources(folder, ["src/base", "src/core"]);
afterAll(() => removeScratchDir(folder));

test(
  "sim: control threads agree, and come to rest",
  () => {
    for (let seed = 1; seed <= knownSeeds; seed += 1)
      expect(simulateControl(seed).faults).toBeGreaterThan(10);
  },
  testMsMax,
);

test(
  "sim: a seed gives the same run twice, and another one does not",
  () => {
    expect(simulateControl(3)).toEqual(simulateControl(3));
    expect(simulateControl(5).fingerprint).not.toBe(simulateControl(3).fingerprint);
  },
  testMsMax,
);

for (const { file, found, seeds, ...bug } of bugs.filter((each) => each.seeds <= seedsMax)) {
  test(
    `sim: finds control threads with ${bug.name}`,
    async () => {
      const edit = { ...bug, file: `src/core/controller/${file}` };
      const command = ["test/sim/control/run.ts", "--seeds", String(seeds)];
      expect(await huntEdit(edit, folder, command)).toMatch(found);
    },
    testMsMax,
  );
}
