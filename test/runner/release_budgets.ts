// What guards a release, and how many seconds each part may take on two cores (ADR 32).

/** `.ci/run`, in a fresh clone. */
export const ciBudget = 31 * 60;

/**
 * The jobs of `bun run test:release`, by the core that they run on. The first core's jobs are CPU-bound,
 * and the second core's jobs start real nodes, and mostly wait.
 */
export const releaseBudgets: readonly Readonly<Record<string, number>>[] = [
  {
    seeds: 390,
    "planted-changed": 440,
    "coverage-strict": 190,
    "seeds-wrong-clock": 330,
  },
  {
    "test/release/golden/rolling_upgrade.long.test.ts": 130,
    "chaos-rehearsal-small": 290,
    "chaos-mixed-small": 200,
    "chaos-queue-small": 40,
    "chaos-jobs-small": 60,
    "chaos-keys-small": 80,
    "chaos-delays-small": 40,
    "chaos-tiered-small": 50,
    "chaos-distance-small": 150,
    "long-powercut": 30,
    "long-kill": 90,
    "long-exactly-once": 360,
    "long-differential": 70,
    "time-zones": 20,
  },
];

/** The native library, the executable, the previous release and Apache Kafka. */
export const setupBudget = 120;
