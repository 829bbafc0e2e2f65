// `bun run bench:queue`: one worker process on Node works off a backlog, from one Pyralog node and from
// BullMQ on one Redis. Both sync every write to disk. It prints the table in docs/performance.md.

import { join } from "node:path";
import { Command } from "commander";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { treeCpuSeconds } from "../../test/harness/process/proc.ts";
import { median } from "../harness/stats.ts";
import { startQueueSystems } from "./queue_systems.ts";

const { rounds, idle, ordered, scale, baseline } = new Command("bun run bench:queue")
  .option("--rounds <count>", "runs of each system, of which the median counts", Number, 3)
  .option("--idle", "measure 200 workers without jobs instead")
  .option("--ordered", "order Pyralog's queue by key, in one partition; BullMQ's has no order")
  .option("--scale <factor>", "multiplies the numbers of jobs", Number, 1)
  .option("--baseline <path>", "also run this Pyralog executable, with the current client")
  .parse()
  .opts<{ rounds: number; idle?: true; ordered?: true; scale: number; baseline?: string }>();

interface Load {
  readonly title: string;
  readonly handlerMs: number;
  readonly concurrency: number;
  readonly jobs: number;
  readonly workers?: number;
  /** The jobs have this many keys, in turn. */
  readonly keys?: number;
  /** Further jobs of one key whose first job always fails. They are evenly spread among the others. */
  readonly stuckJobs?: number;
}

const plain = { handlerMs: 0, concurrency: 100 };
const manyKeys = { ...plain, jobs: 100_000 * scale, keys: 10_000 };
const loads: readonly Load[] = idle
  ? [{ title: "idle", handlerMs: 0, concurrency: 1, jobs: 0, workers: 200 }]
  : ordered
    ? [
        { title: "10,000 keys", ...manyKeys },
        { title: "10,000 keys and a stuck one", ...manyKeys, stuckJobs: 1_000_000 * scale },
        { title: "one key", handlerMs: 0, concurrency: 1, jobs: 2000 * scale, keys: 1 },
      ]
    : [
        { title: "0 ms", ...plain, jobs: 50_000 * scale },
        { title: "50 ms", ...plain, handlerMs: 50, jobs: 20_000 * scale },
      ];

exitOnSignals();
await using peers = await startQueueSystems(join(import.meta.dir, "queue.mjs"), baseline);
const figures = new Map<string, number[][]>();
for (let round = 0; round < rounds; round += 1)
  for (const [index, load] of loads.entries())
    for (const target of peers.systems) {
      if (load.stuckJobs !== undefined && target.system === "bullmq") continue;
      const name = `jobs-${round}-${index}`;
      const run = (mode: string) => peers.run(target, { ...load, name, mode });
      await run("fill");
      if (idle) {
        const [own, workers] = (await run("idle"))
          .split(" ")
          .map((each) => (100 * Number(each)).toFixed(1));
        console.log(
          `${target.label}: the server uses ${own}% of a core, and the workers ${workers}%`,
        );
        continue;
      }
      const before = treeCpuSeconds(target.pid);
      const [seconds = 0, workerCpu = 0] = (await run("work")).split(" ").map(Number);
      const cpu = [workerCpu, treeCpuSeconds(target.pid) - before].map(
        (each) => (1e6 * each) / load.jobs,
      );
      const key = `${load.title}, ${target.label}`;
      figures.set(key, [...(figures.get(key) ?? []), [load.jobs / seconds, ...cpu]]);
    }
for (const [key, runs] of figures) {
  const columns = ["jobs/s", "µs of the worker per job", "µs of the server per job"].map(
    (unit, i) => {
      const all = runs.map((each) => each[i] ?? Number.NaN);
      return `${median(all).toFixed(0)} ${unit} (${all.map((each) => each.toFixed(0)).join(", ")})`;
    },
  );
  console.log(`${key}: ${columns.join("; ")}`);
}
