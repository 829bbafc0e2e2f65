// What guards a release, and how many seconds each part may take on two cores (ADR 32).

/** `.ci/run`, in a fresh clone. */
export const ciBudget = 33 * 60;

/**
 * The jobs of `bun run test:release`, by the core that they run on. The first core's jobs are CPU-bound,
 * and the second core's jobs start real nodes, and mostly wait.
 */
export const releaseBudgets: readonly Readonly<Record<string, number>>[] = [
  {
    seeds: 380,
    "planted-changed": 600,
    "coverage-strict": 300,
  },
  {
    "test/release/golden/rolling_upgrade.long.test.ts": 200,
    "chaos-rehearsal-small": 240,
    "chaos-mixed-small": 100,
    "chaos-queue-small": 100,
    "chaos-jobs-small": 80,
    "chaos-keys-small": 100,
    "chaos-delays-small": 100,
    "chaos-tiered-small": 100,
    "long-powercut": 100,
    "long-differential": 160,
    "time-zones": 20,
  },
];

/** The native library, the executable, the previous release and Apache Kafka. */
export const setupBudget = 120;
