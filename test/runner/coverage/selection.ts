// Which tests `bun run coverage` runs and counts.

/**
 * Only these test files count for the strict modules. A line that a real cluster or a random seed
 * happens to reach could be uncovered in the next run or after an unrelated change.
 */
export const deterministicTests = /\/(src|test\/sim\/(broker|explore))\/.*\.test\.ts$/;

function filesIn(folder: string, names: string): readonly string[] {
  return names.split(" ").map((name) => `test/${folder}/${name}.test.ts`);
}

/**
 * Arguments for the test runner, one list for each run. To save time, this leaves out most tests of
 * real clusters. Tests that read, type-check or edit the sources cannot run on instrumented code.
 * A suite's name selects only its plain tests, and a file's name also selects a file of another tier.
 */
export const defaultRuns: readonly (readonly string[])[] = [
  [...["--tier=system", "broker", "src/core/metadata"], ...filesIn("node/cli", "dev")],
  [
    "--tier=system",
    "--tier=long",
    "console",
    ...filesIn("cluster", "object_stores tracing"),
    ...["chaos-catch-up-small", "chaos-resize-small", "chaos-tiered-outage-small"],
  ],
  [
    ...["src", "broker", "test/sim/explore", "http", "cli", "server"],
    ...filesIn("sim", "availability.system disk_faults.system"),
    ...filesIn("node/access", "audit routes.system"),
    ...filesIn("node/authentication", "config http sasl"),
    ...filesIn("node/cli", "bench.system rebalance.system running.system slow_node.system"),
    ...filesIn("node/cli", "test_cluster.system transfer.system"),
    ...filesIn("node/client", "admin_retries client faults hanging_transactions"),
    ...filesIn("cluster", "access cutover direct_reads disaster_recovery group_consumers"),
    ...filesIn("cluster", "machines mirror queues"),
    ...filesIn("node/kafka", "executable kafka_listener metrics shutdown"),
    ...filesIn("node/http", "search.system"),
    ...filesIn("node/registry", "access api formats hostile.system restore.system store"),
    ...filesIn("node/server", "registry_requests.system rpc_memory.system"),
  ],
];

/** The arguments that run every deterministic test of the strict modules. */
export const strictRun: readonly string[] = ["--tier=system", "broker", "src/core", "explore"];
