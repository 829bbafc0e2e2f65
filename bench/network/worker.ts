// The rate of queue workers with a backlog, at the shortest and the longest distance. Each worker has
// its own queue and client. They mostly wait, so they run at the same time.

import { ok } from "node:assert/strict";
import { Client } from "../../src/client/client.ts";
import { linkFor } from "../../test/harness/network/emulated_links.ts";
import { until } from "../../test/harness/until.ts";
import type { Figures } from "../harness/rounds.ts";
import { setLinks, type Site } from "./site.ts";
import { distances, workers } from "./workloads.ts";

/** The time that a worker gets to adapt to a new distance. */
const settlingMs = 1500;
const measuredMs = 4000;
/** The backlog lasts this long at the worker's highest rate. */
const backlogMs = 16_000;

interface Worker {
  readonly name: string;
  readonly concurrency: number;
  readonly jobCount: number;
  /** When each job ended. */
  readonly ends: number[];
}

export async function measureWorkers(site: Site, prefix: string): Promise<Figures> {
  await using cleanup = new AsyncDisposableStack();
  setLinks(site, {});
  const starts = await Promise.all(
    Object.entries(workers).map(async ([name, { concurrency, handlerMs }]) => {
      const client = cleanup.use(new Client({ bootstrap: [site.system.address] }));
      const queue = client.queue<number>(`${prefix}-${name}`);
      await queue.declare();
      const jobCount = (concurrency * backlogMs) / handlerMs;
      await Promise.all(Array.from({ length: jobCount }, (_, i) => queue.send(i)));
      return (): Worker => {
        const ends: number[] = [];
        const handle = async (): Promise<void> => {
          await Bun.sleep(handlerMs);
          ends.push(performance.now());
        };
        // A failure is an unhandled rejection, which ends the benchmark.
        void queue.work(handle, { concurrency });
        return { name, concurrency, jobCount, ends };
      };
    }),
  );
  const running = starts.map((start) => start());
  await until("every worker runs jobs", () => running.every(({ ends }) => ends.length > 0));
  const figures: Record<string, number> = {};
  for (const [distance, roundTripMs] of Object.entries(distances)) {
    setLinks(site, linkFor({ roundTripMs }));
    await Bun.sleep(settlingMs + measuredMs);
    for (const worker of running) figures[`${worker.name}_${distance}_per_s`] = rateOf(worker);
  }
  return figures;
}

/** Jobs end in waves of `concurrency`, so it measures a whole number of waves. */
function rateOf({ name, concurrency, jobCount, ends }: Worker): number {
  ok(ends.length < jobCount, `the worker "${name}" has run out of jobs`);
  const startMs = performance.now() - measuredMs;
  const recent = ends.filter((at) => at >= startMs);
  const count = concurrency * Math.floor((recent.length - 1) / concurrency);
  const first = recent[0];
  const last = recent[count];
  ok(first !== undefined && last !== undefined && count > 0, `the worker "${name}" has stalled`);
  return (1000 * count) / (last - first);
}
