// Which tests `bun run coverage` runs and counts.

/**
 * Only these test files count for the strict modules. A line that a real cluster or a random seed
 * happens to reach could be uncovered in the next run or after an unrelated change.
 */
export const deterministicTests = /\/(src|test\/broker|test\/sim\/explore)\/.*\.test\.ts$/;

function filesIn(folder: string, names: string): readonly string[] {
  return names.split(" ").map((name) => `test/${folder}/${name}.test.ts`);
}

/**
 * Arguments for the test runner, one list for each run. To save time, this leaves out most tests of
 * real clusters. Tests that read, type-check or edit the sources cannot run on instrumented code.
 * A suite's name selects only its plain tests, and a file's name also selects a file of another tier.
 */
export const defaultRuns: readonly (readonly string[])[] = [
  [...["--tier=system", "broker-full", "src/core/metadata"], ...filesIn("cli", "dev")],
  [
    "--tier=system",
    "--tier=long",
    "--again",
    "console",
    ...filesIn("cluster", "object_stores tracing"),
    ...["chaos-catch-up-small", "chaos-resize-small", "chaos-tiered-outage-small"],
  ],
  [
    ...["src", "broker", "test/sim/explore", "http", "cli", "server"],
    ...filesIn("access", "audit cluster routes"),
    ...filesIn("authentication", "config http sasl"),
    ...filesIn("cli", "bench rebalance running slow_node test_cluster transfer"),
    ...filesIn("client", "admin_retries client faults hanging_transactions"),
    ...filesIn("cluster", "cutover direct_reads disaster_recovery group_consumers"),
    ...filesIn("cluster", "machines mirror queues"),
    ...filesIn("e2e", "executable kafka_listener metrics shutdown"),
    ...filesIn("http", "search"),
    ...filesIn("registry", "access api formats hostile restore store"),
    ...filesIn("server", "registry_requests rpc_memory"),
  ],
];
