// Runs jobs in parallel. Tests of real servers mostly wait, so there are two jobs for each core, and
// CPU-bound background jobs use the idle time.

import type { Job } from "./jobs.ts";

/**
 * Runs every job, honoring `needs` and `lock`. At most `width` background jobs run at a time, and
 * one lane is kept for them until they have all started. They get more only if no other job can start.
 * `run` gets a lane in [0, 2 * width) that no other running job has.
 */
export async function schedule(
  jobs: readonly Job[],
  width: number,
  run: (job: Job, lane: number) => Promise<void>,
): Promise<void> {
  // Otherwise the background jobs would finish early, and leave only jobs that wait.
  const rankOf = ({ suite }: Job): number => Number(suite.background === true);
  const pending = new Set(jobs.toSorted((a, b) => rankOf(a) - rankOf(b)));
  const running = new Map<Job, Promise<void>>();
  const freeLanes = Array.from({ length: 2 * width }, (_, lane) => lane);
  const canStart = ({ suite: { needs, lock, background } }: Job): boolean => {
    const active = [...running.keys()];
    const keptLanes = [...pending].some(({ suite }) => suite.background) ? 1 : 0;
    return (
      active.filter(({ suite }) => suite.background === background).length <
        (background ? width : 2 * width - keptLanes) &&
      (lock === undefined || active.every(({ suite }) => suite.lock !== lock)) &&
      ![...pending, ...active].some(({ suite }) => needs?.includes(suite.name))
    );
  };
  while (pending.size + running.size > 0) {
    for (const job of pending) {
      const lane = freeLanes.length > 0 && canStart(job) ? freeLanes.shift() : undefined;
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
