// Which tests `bun run coverage` runs and counts.

/**
 * Only these test files count for the strict modules. A line that a real cluster or a random seed
 * happens to reach could be uncovered in the next run or after an unrelated change.
 */
export const deterministicTests = /\/(src|test\/broker|test\/sim\/explore)\/.*\.test\.ts$/;

/** Arguments for the test runner, one list for each run. */
export const defaultRuns: readonly (readonly string[])[] = [
  [
    "unit",
    "broker",
    "wire",
    "e2e",
    "http",
    "registry",
    "access",
    "cli",
    "client",
    "authentication",
    "server",
  ],
  ["--tier", "system", "console"],
];
