// The cluster simulator on fixed seeds. The long tier runs new ones.

import { expect, setDefaultTimeout, test } from "bun:test";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { diskMistakes } from "./disk_mistakes.ts";
import { faults } from "./faults.ts";
import { outageFaults } from "./outage.ts";
import { simulate, simulateOrExplain } from "./simulation.ts";
import type { Overrides } from "./simulators.ts";

// Only ends a hang. These tests run at low priority, so a busy machine slows them severalfold.
setDefaultTimeout(1_200_000);

/** Returns parameters that favor what is `missing`, which random seeds can take long to reach. */
function overridesToCover(missing: ReadonlySet<string>): Overrides {
  const [strategy, durability] = [...missing].find((name) => name.includes(" "))?.split(" ") ?? [];
  const missingFaults = Object.keys(faults).filter((name) => missing.has(name));
  return {
    ...(strategy !== undefined && durability !== undefined && { strategy, durability }),
    ...(missingFaults.length > 0 && { faults: ["crash", ...missingFaults].join() }),
    ...([...missing].some((name) => /short/i.test(name)) && { pools: "tiny" }),
    ...(missing.has("machineFaults") && { machines: 3 }),
  };
}

test.each([1, 2, 3, 4, 5, 6])("[system] cluster: seed %d passes", (seed) => {
  simulateOrExplain(seed);
});

const defaultCluster = {
  nodes: 3,
  replicationFactor: 3,
  writeQuorum: 2,
  quorumFloor: "majority",
  strategy: "per_partition",
  durability: "fsync",
  durationMs: 1500,
  faultIntervalMs: 100,
  thinkMs: 120,
};
const brief = { durationMs: 400, outageMs: 1000, faults: "", workloads: "consumers,offsets" };

/** A run, and the counters that show that its faults have occurred. */
const runOf = (overrides: Overrides, ...counters: string[]) => ({ overrides, counters });
const faultGroups = Map.groupBy(Object.keys(faults), (_, i) => i % 7);
const faultRuns = [
  ...faultGroups
    .values()
    .map((names) =>
      runOf({ faults: names.join(), bucket: Number(names.includes("bucketFaults")) }, ...names),
    ),
  ...Object.keys(outageFaults).map((name) =>
    runOf({ ...brief, outage: "nodes", outageFaults: name }, name),
  ),
  ...Object.keys(diskMistakes).map((name) => runOf({ ...brief, diskMistakes: name }, name)),
  runOf({ ...brief, outage: "rack", nodes: 4 }, "toleratedOutages"),
  runOf({ machines: 3, nodes: 6, faults: "crash,powerCut" }, "machineFaults"),
  ...["partition", "powerCut"].map((name) =>
    runOf({ upgrade: 1, faults: name, durationMs: 3000, faultIntervalMs: 600 }, "upgrades", name),
  ),
  runOf({ faults: "", workloads: "", delays: 1, wrongClock: 1, durationMs: 4000 }, "delayRetries"),
];

for (const [i, { overrides, counters }] of faultRuns.entries())
  test(`[system] cluster: the default configuration passes with ${counters.join(", ")}`, () => {
    let missing = counters;
    // A change to the core alters which faults a seed draws, so further seeds follow if necessary.
    for (let attempt = 0; attempt < 20 && missing.length > 0; attempt += 1) {
      const run = simulateOrExplain(100 + 21 * i + attempt, { ...defaultCluster, ...overrides });
      missing = missing.filter((name) => !(name in run));
    }
    expect(missing).toEqual([]);
  });

test("[long] cluster: at least 10 seeds pass, and cover every strategy, durability mode, fault and workload", () => {
  const missing = new Set([
    ...copysetStrategies.flatMap((strategy) => [`${strategy} fsync`, `${strategy} os`]),
    ...Object.keys(faults),
    ...[
      "recordsAcknowledged",
      "recordsFetched",
      "produceRetries",
      "rebalances",
      "ownershipChanges",
      "compactions",
      "expiredByTime",
      "expiredBySize",
      "tableScans",
      "offsetCommits",
      "transactionCommits",
      "followerAborts",
      "abortScanBytes",
      "shareRedeliveries",
      "provisionalDeliveries",
      "deadLetters",
      "adminOperations",
      "snapshotsRestored",
      "toleratedOutages",
      "machineFaults",
      "requestsShort",
      "shortReads",
      "stateShort",
      "replicationShort",
    ],
  ]);
  for (let seed = 1; seed <= 10 || (missing.size > 0 && seed <= 300); seed += 1) {
    const overrides = seed <= 10 ? {} : overridesToCover(missing);
    const run = simulateOrExplain(seed, overrides);
    missing.delete(`${run.strategy} ${run.durability}`);
    for (const counter of Object.keys(run)) missing.delete(counter);
  }
  expect([...missing]).toEqual([]);
});

test("[long] cluster: nodes that share machines survive the loss of one, in every strategy", () => {
  // Without "admin": a topic that is created while a machine is drained has two replicas on another.
  const workloads = "consumerGroups,offsets,compaction,transactions,share,retention";
  for (const [i, strategy] of copysetStrategies.entries()) {
    const overrides = { outage: "machine", nodes: 6, replicationFactor: 3, writeQuorum: 2 };
    expect(simulate(1 + i, { ...overrides, workloads, strategy, durationMs: 400 })).toMatchObject({
      toleratedOutages: 1,
    });
  }
});

test("[system] cluster: delayed records are appended once and on time, with each copyset strategy", () => {
  const faults = "crash,partition,clockJump";
  for (const strategy of ["per_partition", "per_record_hybrid", "per_record_coordinator"]) {
    const run = simulateOrExplain(1, { nodes: 4, faults, workloads: "", delays: 1, strategy });
    expect(Object.keys(run)).toContain("delayedRecords");
  }
});

test("[system] cluster: retention passes no unfinished job of a held queue, through failovers", () => {
  const overrides = { nodes: 3, faults: "crash", workloads: "", heldQueue: 1, durationMs: 4000 };
  const runs = [1, 2, 3, 4, 5].map((seed) => simulateOrExplain(seed, overrides));
  expect(runs.some((run) => "heldJobsExpired" in run)).toBe(true);
});

for (const strategy of copysetStrategies)
  test(`[system] cluster: an ordered queue keeps its invariants (${strategy})`, () => {
    for (const seed of [1, 2])
      simulateOrExplain(seed, { strategy, workloads: "", orderedQueue: 1 });
  });

for (const strategy of copysetStrategies)
  test(`[system] cluster: a tracked queue keeps its invariants (${strategy})`, () => {
    for (const seed of [1, 2])
      simulateOrExplain(seed, { strategy, workloads: "", trackedQueue: 1 });
  });

test("[system] cluster: share groups keep their invariants", () => {
  for (const seed of [1, 2, 3, 4, 5])
    simulateOrExplain(seed, { workloads: seed % 2 === 0 ? "share" : "share,deleteRecords,admin" });
});

test.each([
  ["", 3],
  ["[system] ", 12],
  ["[long] ", 50],
])("%scluster: %d nodes survive crashes and partitions", (_, nodes) => {
  const overrides = {
    nodes,
    faults: "crash,partition",
    durationMs: 1000,
    faultIntervalMs: 200,
  };
  expect(simulate(1, overrides).traffic.filter(({ control }) => control.bytesIn > 0)).toHaveLength(
    nodes,
  );
});

test("[system] cluster: the trace hash depends only on the seed, not on tracing or the process", () => {
  const run = simulate(7, { nodes: 3 });
  expect(simulate(7, { nodes: 3 }, () => {})).toEqual(run);
  expect(simulate(8, { nodes: 3 }).traceHash).not.toBe(run.traceHash);
  const child = Bun.spawnSync([
    process.execPath,
    `${import.meta.dir}/main.ts`,
    "--seed",
    "7",
    "--set",
    "nodes=3",
  ]);
  expect(JSON.parse(child.stdout.toString())).toMatchObject(run);
});

test("cluster: the counters show that a leader sends each batch to both followers", () => {
  const { traffic } = simulate(1, {
    nodes: 3,
    replicationFactor: 3,
    partitions: 1,
    strategy: "per_partition",
    faults: "",
    workloads: "",
    pools: "full",
  });
  const [leader, ...followers] = traffic
    .map(({ data }) => data)
    .sort((a, b) => b.bytesOut - a.bytesOut);
  for (const { bytesIn } of followers)
    expect(bytesIn / (leader?.bytesOut ?? 0)).toBeCloseTo(0.5, 1);
});

test("cluster: an unknown parameter or fault is rejected", () => {
  expect(() => simulate(1, { node: 3 })).toThrow("unknown parameter node");
  expect(() => simulate(1, { faults: "flood" })).toThrow("faults must be one of");
});

test.each([{ workloads: "share" }, { orderedQueue: 1 }, { trackedQueue: 1 }])(
  "cluster: a queue can promise to repeat no job (%j)",
  (queue) => {
    const faults = { nodes: 3, faults: "crash", durability: "fsync", durationMs: 3000 };
    const counts = simulateOrExplain(1, { ...faults, workloads: "", ...queue, noRepeats: 1 });
    expect(counts).toHaveProperty("unrepeatedDeliveries");
  },
);
