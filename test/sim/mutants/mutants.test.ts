// Tests the simulators and explorers themselves: they must find every planted bug. To run all tiers:
// `bun run test --tier system --tier long planted`. If PLANTED_SINCE names a commit, only the bugs in
// files that have changed since that commit are planted.

import { $ } from "bun";
import { expect, setDefaultTimeout, test } from "bun:test";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { replay } from "../component/replication/run.ts";
import type { SavedRun } from "../component/replication/shrink.ts";
import { type CatalogEntry, plantedBugs } from "./catalog.ts";
import { findBug, runWithBug, searchTimeoutMs } from "./find.ts";
import { type PlantedBug, root } from "./plant.ts";
import { scriptedBugs } from "./scripted.ts";

setDefaultTimeout(searchTimeoutMs);

const since = process.env["PLANTED_SINCE"];
// A file that was only moved counts as unchanged.
const changed =
  since && (await $`git diff --name-only -M100% --diff-filter=AM ${since}`.cwd(root).text());

function isSelected({ edits }: PlantedBug): boolean {
  return changed === undefined || edits.some(([file]) => changed.split("\n").includes(file));
}

/**
 * Any change to the core can alter the schedule of a recorded seed, and the search then starts again.
 * The recorded seed shows how long that takes, so CI runs only the bugs with seed 1, and only
 * in the component simulators, whose seeds are cheap.
 */
function tierTagOf(bug: CatalogEntry): string {
  const { simulator, seed } = bug;
  if (bug === plantedBugs.find((each) => each.simulator === simulator && each.seed === 1))
    return "";
  return !["cluster", "saturation", "links", "job-ids", "erasure"].includes(simulator) && seed === 1
    ? "[system] "
    : "[long] ";
}

for (const bug of plantedBugs.filter(isSelected))
  test(`${tierTagOf(bug)}${bug.simulator} simulator: finds ${bug.name} (${bug.description})`, async () => {
    expect((await findBug(bug)).violation).toMatch(bug.violation);
  });

// Each bug takes a process that loads and warms up the core, so CI runs only the first.
for (const [i, bug] of scriptedBugs.filter(isSelected).entries())
  test(`${i === 0 ? "[system]" : "[long]"} scripted cluster: finds ${bug.name} (${bug.description})`, async () => {
    const [file, name] = bug.test;
    const { stderr } = await runWithBug(bug.name, ["test", `./${file}`, "-t", name]);
    expect(Bun.stripANSI(stderr)).toMatch(bug.violation);
  });

const selectedNames = new Set(
  [...plantedBugs, ...scriptedBugs].filter(isSelected).map(({ name }) => name),
);
const exploredBugs = [
  [
    "raft.ts --timeouts 2 --proposals 1",
    /grant|leader completeness|durable on 1/,
    "votes-twice no-log-check match-from-next",
  ],
  [
    "raft.ts --timeouts 1 --crashes 1",
    /durable on 1|unsynced/,
    "own-disk-not-counted ack-before-sync vote-not-synced",
  ],
  [
    "replication.ts failover --records 1",
    /with 1 replicas|was acknowledged|orphan/,
    "commit-before-repair truncate-at-high-watermark seal-lists-what-is-staged seal-without-fence one-absent-response keep-orphans",
  ],
  ["replication.ts failover-empty-disk", /was acknowledged/, "trust-a-lossy-restart"],
  ["replication.ts failover-older-disk", /was acknowledged/, "unproven-absence-believed"],
  [
    "replication.ts catch-up-while-writing --records 1",
    /in sync without|lacks it/,
    "leader-vouches-for-restored-disk repair-skips-first-batch reassigned-before-durable",
  ],
  ["replication.ts catch-up-lag", /in sync without/, "rejoins-in-open-epoch"],
] as const;

for (const [command, violation, names] of exploredBugs)
  for (const [i, name] of names
    .split(" ")
    .filter((each) => selectedNames.has(each))
    .entries())
    test(`${i === 0 ? "[system]" : "[long]"} explorer: finds ${name} and prints a trace (${command})`, async () => {
      const { stderr } = await runWithBug(name, `test/sim/explore/${command}`.split(" "));
      expect(
        /^Violation: (.*)\n {2}(a|node|controller) /m.exec(Bun.stripANSI(stderr))?.[1],
      ).toMatch(violation);
    });

test("[long] replication simulator: a failing run is shrunk, saved and replayed", async () => {
  const directory = scratchDir("shrink");
  const file = join(directory, "run.json");
  const sim = (...args: string[]) =>
    runWithBug("limbo-waits-for-a-write", ["test/sim/main.ts", ...args]);
  try {
    const failed = await sim("--of", "replication", "--shrink", file);
    expect(failed.stderr).toMatch(/reproduce: bun run sim --of replication --seed \d+/);
    expect(failed.exitCode).toBe(1);
    const saved: SavedRun = await Bun.file(file).json();
    expect(saved.invariant).toBe("I20");
    expect(saved.faults.length).toBeLessThan(5);
    expect((await sim("--replay", file)).stderr).toContain("Violation: I20");
    expect(replay(file).acked).toBeGreaterThan(0);
  } finally {
    removeScratchDir(directory);
  }
});
