// Runs jobs in parallel. Tests of real servers mostly wait, so a second pool runs CPU-bound
// background jobs on the idle time.

import type { Job } from "./jobs.ts";

/**
 * Runs every job, at most `width` at a time in each pool, honoring `needs` and `lock`. `run` gets a
 * lane in [0, 2 * width) that no other running job has.
 */
export async function schedule(
  jobs: readonly Job[],
  width: number,
  run: (job: Job, lane: number) => Promise<void>,
): Promise<void> {
  const pending = new Set(jobs);
  const running = new Map<Job, Promise<void>>();
  const freeLanes = Array.from({ length: 2 * width }, (_, lane) => lane);
  const canStart = ({ suite: { needs, lock, background } }: Job): boolean => {
    const active = [...running.keys()];
    return (
      active.filter(({ suite }) => suite.background === background).length < width &&
      (lock === undefined || active.every(({ suite }) => suite.lock !== lock)) &&
      ![...pending, ...active].some(({ suite }) => needs?.includes(suite.name))
    );
  };
  while (pending.size + running.size > 0) {
    for (const job of pending) {
      const lane = canStart(job) ? freeLanes.shift() : undefined;
      if (lane === undefined) continue;
      pending.delete(job);
      const done = run(job, lane).then(() => {
        running.delete(job);
        freeLanes.push(lane);
      });
      running.set(job, done);
    }
    if (running.size === 0) throw new Error("the `needs` of the remaining suites form a cycle");
    await Promise.race(running.values());
  }
}
