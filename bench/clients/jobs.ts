// `bun run bench:jobs [LOAD...]`: a tracked queue on one node, beside BullMQ on one Redis. Both sync every
// write to disk, and one process on Node is their client. jobs.mjs describes the steps.

import { join } from "node:path";
import { Argument, Command } from "commander";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { treeCpuSeconds, treeRssBytes } from "../../test/harness/process/proc.ts";
import { median, pairRatios, rounded } from "../harness/stats.ts";
import { startQueueSystems } from "./queue_systems.ts";

/** The measured step, and the jobs for Pyralog and for BullMQ, which take each a few seconds. */
const loads = {
  ids: ["work", 100_000, 15_000],
  results: ["work", 100_000, 15_000],
  priorities: ["work", 100_000, 15_000],
  add: ["add", 100_000, 20_000],
  "round-trip": ["call", 500, 500],
} as const;
const units = { work: "jobs/s", add: "jobs/s", call: "ms" };
const names = [...Object.keys(loads), "lookups", "million"];

const command = new Command("bun run bench:jobs")
  .addArgument(new Argument("[loads...]").choices(names).default(names))
  .option("--rounds <count>", "runs of each system, of which the median counts", Number, 3)
  .option("--scale <factor>", "multiplies the numbers of jobs", Number, 1)
  .option("--baseline <path>", "another Pyralog executable, to run beside this one")
  .parse();
const { rounds, scale, baseline } = command.opts<{
  rounds: number;
  scale: number;
  baseline?: string;
}>();
const selected: readonly string[] = command.processedArgs[0];
const script = join(import.meta.dir, "jobs.mjs");
const show = (samples: readonly number[]) =>
  `${rounded(median(samples))} (${samples.map(rounded).join(", ")})`;

async function compare(): Promise<void> {
  await using peers = await startQueueSystems(script, baseline);
  for (const [load, [step, ...sizes]] of Object.entries(loads)) {
    if (!selected.includes(load)) continue;
    const sides = peers.systems.map((target) => ({
      target,
      jobs: Math.ceil(scale * (sizes[Number(target.system === "bullmq")] ?? 0)),
      figures: new Array<number>(),
      micros: new Array<number>(),
    }));
    for (let round = 0; round < rounds; round += 1)
      for (const { target, jobs, figures, micros } of round % 2 === 0
        ? sides
        : sides.toReversed()) {
        const options = { load, jobs, name: `${load}-${round}` };
        if (step === "work") await peers.run(target, { ...options, step: "add" });
        const before = treeCpuSeconds(target.pid);
        figures.push(Number(await peers.run(target, { ...options, step })));
        micros.push((1e6 * (treeCpuSeconds(target.pid) - before)) / jobs);
      }
    for (const { target, figures, micros } of sides)
      console.log(
        `${load}, ${target.label}: ${show(figures)} ${units[step]}; ${show(micros)} µs of the server per job`,
      );
    const [ours, ...others] = sides;
    for (const { target, figures } of others) {
      const ratio = median(pairRatios(ours?.figures ?? [], figures));
      console.log(`${load}: ratio to ${target.label} ${rounded(ratio)}`);
    }
  }
}

/** A queue that has finished a million jobs. */
async function measureLookups(): Promise<void> {
  await using peers = await startQueueSystems(script);
  const { target } = peers.node;
  const options = { load: "ids", jobs: Math.ceil(1e6 * scale), name: "lookups" };
  for (const step of ["add", "work"]) await peers.run(target, { ...options, step });
  for (const load of ["unknown", "known"]) {
    const figures = [];
    for (let round = 0; round < rounds; round += 1)
      figures.push(Number(await peers.run(target, { ...options, load, step: "lookUp" })));
    console.log(`lookups, ${load} IDs after ${options.jobs} jobs: ${show(figures)} per second`);
  }
}

/**
 * A million waiting jobs, each with its own ID and key. Their memory is what a restarted node gains when it
 * indexes them, because the node that has received them also has its buffers for writes.
 */
async function measureMillion(): Promise<void> {
  await using peers = await startQueueSystems(script);
  const { server, target } = peers.node;
  const options = { load: "million", jobs: Math.ceil(1e6 * scale), name: "million" };
  const megabytes = () => Math.round(treeRssBytes(server.pid) / 1e6);
  const empty = megabytes();
  await peers.run(target, { ...options, step: "add" });
  console.log(
    `million: the node grew by ${megabytes() - empty} MB while it received ${options.jobs} jobs`,
  );
  for (let round = 0; round < rounds; round += 1) {
    await server.kill9();
    const crashedAt = Date.now();
    await server.start();
    const readyAt = Date.now();
    const before = megabytes();
    const times = await peers.run(
      { ...target, address: server.address },
      { ...options, step: "resume" },
    );
    const [start, lookup] = times.split(" ").map((time) => Number(time) - crashedAt);
    const indexed = megabytes() - before;
    // The scan leaves garbage, which an idle node collects.
    await Bun.sleep(10_000);
    console.log(
      `million: after a crash, the node was ready in ${readyAt - crashedAt} ms, a job started in ${start} ms, and lookups worked in ${lookup} ms; the queue took ${indexed} MB, and ${megabytes() - before} MB ten seconds later`,
    );
  }
}

exitOnSignals();
if (selected.some((load) => load in loads)) await compare();
if (selected.includes("lookups")) await measureLookups();
if (selected.includes("million")) await measureMillion();
