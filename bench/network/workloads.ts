// What `bun run bench network` measures. The published page reads these sizes too.

/** A node that lacks these megabytes returns on a link of this rate. */
export const repairs = {
  "repair-50": { megabits: 50, megabytes: 25 },
  "repair-250": { megabits: 250, megabytes: 100 },
} as const;

/** The round trips between any two hosts, including the client's, in ms. */
export const distances = { "2ms": 2, "65ms": 65 } as const;

/** The catch-up beside Kafka. The rate is well below what the emulator carries. */
export const catchUp = { megabits: 250, megabytes: 20 } as const;

export const workers = {
  quick: { concurrency: 1, handlerMs: 10 },
  slow: { concurrency: 1, handlerMs: 200 },
  parallel: { concurrency: 100, handlerMs: 200 },
} as const;

export const networkWorkloads = [...Object.keys(repairs), "worker", ...Object.keys(distances)];
