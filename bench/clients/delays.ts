// `bun run bench:delays`: delayed jobs of about 100 bytes from a process on Node, on one Pyralog node and
// on BullMQ with one Redis. Both sync every write to disk. `--limits` measures only Pyralog: the memory
// for ten times as many waiting jobs, and the pause after a crash in a cluster of three.

import { join } from "node:path";
import { Command } from "commander";
import { Client } from "../../src/client/client.ts";
import { delayTopicOf } from "../../src/contracts/log/delays.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { peakRssBytes } from "../../test/harness/process/proc.ts";
import { Cluster } from "../../test/harness/servers/cluster.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { until } from "../../test/harness/until.ts";
import { median } from "../harness/stats.ts";
import { startQueueSystems } from "./queue_systems.ts";

const { rounds, jobs, limits } = new Command("bun run bench:delays")
  .option("--rounds <count>", "runs of each system, of which the median counts", Number, 3)
  .option("--jobs <count>", "jobs that are due at once", Number, 1_000_000)
  .option("--limits", "measure the memory and a crash instead")
  .parse()
  .opts<{ rounds: number; jobs: number; limits?: true }>();
const dayMs = 86_400_000;

async function compare(): Promise<void> {
  await using peers = await startQueueSystems(join(import.meta.dir, "delays.mjs"));
  const figures = new Map<string, number[]>();
  for (let round = 0; round < rounds; round += 1)
    for (const target of peers.systems) {
      const run = async (name: string, mode: string, count: number, dueAt = 0) =>
        Number(await peers.run(target, { name: `${name}-${round}`, mode, jobs: count, dueAt }));
      const note = (title: string, figure: number) =>
        figures.getOrInsert(`${title}, ${target.system}`, []).push(figure);
      note("p99 of lateness at 1,000 jobs/s, in ms", await run("steady", "lateness", 8000));
      // A trial tells how far away the due time must be for all jobs to be added before it.
      const trialRate = await run("trial", "add", Math.ceil(jobs / 20), Date.now() + dayMs);
      const dueAt = Math.ceil(Date.now() + (1300 * jobs) / trialRate + 2000);
      note("jobs added per second", await run("burst", "add", jobs, dueAt));
      note("due jobs run per second", await run("burst", "work", jobs, dueAt));
    }
  for (const [title, all] of [...figures].sort(([a], [b]) => a.localeCompare(b)))
    console.log(`${title}: ${median(all).toFixed(0)} (${all.map(Math.round).join(", ")})`);
}

async function fill(client: Client, count: number) {
  const queue = client.queue<{ text: string }>("waiting");
  await queue.declare();
  const value = { text: "x".repeat(89) };
  for (let sent = 0; sent < count; sent += 10_000)
    await Promise.all(
      Array.from({ length: 10_000 }, (_, i) => queue.send(value, { delayMs: dayMs + sent + i })),
    );
  return queue;
}

async function measureMemory(): Promise<void> {
  const server = await Server.start({ node: { "server.memory_limit": "1GB" } });
  try {
    await using client = new Client({ bootstrap: [server.address] });
    const { count } = await (await fill(client, 10 * jobs)).delays();
    const peak = (peakRssBytes(server.pid) / 1e6).toFixed(0);
    console.log(
      `${count} waiting jobs on a node with a limit of 1 GB: at most ${peak} MB resident`,
    );
  } finally {
    await server.dispose();
  }
}

async function measureCrash(): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const cluster = cleanup.adopt(await Cluster.start(3, { hasDefaultTimeouts: true }), (each) =>
    each.dispose(),
  );
  const bootstrap = Array.from(cluster.servers.values(), ({ address }) => address);
  const client = cleanup.use(new Client({ bootstrap }));
  const queue = await fill(client, jobs);
  await queue.schedule({ text: "tick" }, { id: "tick", everyMs: 100 });
  let times: number[] = [];
  void queue.work(() => void times.push(performance.now()));
  const pauses = [];
  for (let round = 0; round < rounds; round += 1) {
    await until("jobs run", () => times.length > 30);
    const { partitions } = await client.admin.topic(delayTopicOf(queue.name));
    const leader = cluster.server(partitions[0]?.leader ?? -1);
    times = [performance.now()];
    await leader.kill9();
    await until("jobs run again", () => times.length > 20, 60_000);
    pauses.push(Math.max(...times.map((time, i) => time - (times[i - 1] ?? time))));
    await leader.start();
    times = [];
  }
  const all = pauses.map(Math.round).join(", ");
  console.log(`pause after a crash with ${jobs} waiting jobs, in ms: ${all}`);
}

exitOnSignals();
if (limits) await measureMemory().then(measureCrash);
else await compare();
