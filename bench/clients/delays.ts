// `bun run bench:delays`: delayed jobs of about 100 bytes from a process on Node, on one Pyralog node and
// on BullMQ with one Redis. Both sync every write to disk. The other modes measure only Pyralog.

import { strictEqual } from "node:assert";
import { join } from "node:path";
import { Command } from "commander";
import { Client, type Queue } from "../../src/client/client.ts";
import { delayPausedConfig, delayTopicOf } from "../../src/contracts/log/delays.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { peakRssBytes, treeCpuSeconds } from "../../test/harness/process/proc.ts";
import { Cluster } from "../../test/harness/servers/cluster.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { until } from "../../test/harness/until.ts";
import { median } from "../harness/stats.ts";
import { startQueueSystems } from "./queue_systems.ts";

const { rounds, jobs, memory, crash, growth, baseline } = new Command("bun run bench:delays")
  .option("--rounds <count>", "runs of each system, of which the median counts", Number, 3)
  .option("--jobs <count>", "jobs that are due at once", Number, 1_000_000)
  .option("--memory", "instead, fill a node with 1 GB until it rejects jobs, and restart it")
  .option("--crash", "instead, measure the pause after a crash in a cluster of three")
  .option("--growth", "instead, measure the CPU time of a delivery with many topics or jobs")
  .option("--baseline <path>", "also run this Pyralog executable, with the current client")
  .parse()
  .opts<{
    rounds: number;
    jobs: number;
    memory?: true;
    crash?: true;
    growth?: true;
    baseline?: string;
  }>();
const dayMs = 86_400_000;
const megabytesOf = (pid: number): number => Math.round(peakRssBytes(pid) / 1e6);

async function compare(): Promise<void> {
  await using peers = await startQueueSystems(join(import.meta.dir, "delays.mjs"), baseline);
  const figures = new Map<string, number[]>();
  for (let round = 0; round < rounds; round += 1)
    for (const target of peers.systems) {
      const run = async (name: string, mode: string, count: number, dueAt = 0) =>
        Number(await peers.run(target, { name: `${name}-${round}`, mode, jobs: count, dueAt }));
      const note = (title: string, figure: number) =>
        figures.getOrInsert(`${title}, ${target.label}`, []).push(figure);
      note(
        "p99 of lateness at 1,000 jobs/s, in ms",
        await run("steady", "lateness", Math.ceil(jobs / 50)),
      );
      // A trial tells how far away the due time must be for all jobs to be added before it.
      const trialRate = await run("trial", "add", Math.ceil(jobs / 20), Date.now() + dayMs);
      const dueAt = Math.ceil(Date.now() + (1500 * jobs) / trialRate + 2000);
      note("jobs added per second", await run("burst", "add", jobs, dueAt));
      note("peak memory of the server, in MB", megabytesOf(target.pid));
      note("due jobs run per second", await run("burst", "work", jobs, dueAt));
    }
  for (const [title, all] of [...figures].sort(([a], [b]) => a.localeCompare(b)))
    console.log(`${title}: ${median(all).toFixed(0)} (${all.map(Math.round).join(", ")})`);
}

/** Sends up to `count` jobs for tomorrow. Returns how many were accepted, and the first rejection. */
async function fill(queue: Queue<string>, count: number) {
  const value = "x".repeat(98);
  let accepted = 0;
  const rejections: Error[] = [];
  while (accepted < count && rejections.length === 0)
    await Promise.all(
      Array.from({ length: Math.min(10_000, count - accepted) }, (_, i) =>
        queue.send(value, { delayMs: dayMs + i }).then(
          () => (accepted += 1),
          (error: Error) => rejections.push(error),
        ),
      ),
    );
  return { accepted, rejection: rejections[0] ?? null };
}

async function measureMemory(): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const started = await Server.start({ node: { "server.memory_limit": "1GB" } });
  const server = cleanup.adopt(started, (each) => each.dispose());
  const client = cleanup.use(new Client({ bootstrap: [server.address], retryMs: 120_000 }));
  const queue = client.queue<string>("waiting");
  await queue.declare();
  let accepted = 0;
  const report = async (title: string) => {
    const { count } = await queue.delays();
    strictEqual(count, accepted, "the waiting jobs are those that were accepted");
    console.log(`${title}: ${count} waiting jobs, at most ${megabytesOf(server.pid)} MB resident`);
  };
  for (const count of [10_000_000, Infinity]) {
    const { accepted: added, rejection } = await fill(queue, count);
    accepted += added;
    await report(rejection === null ? "a node with a limit of 1 GB" : rejection.message);
  }
  await server.kill9();
  const killedAt = performance.now();
  await server.start();
  await queue.delays();
  await report(`${((performance.now() - killedAt) / 1000).toFixed(1)} s after a kill`);
}

async function measureCrash(): Promise<void> {
  await using cleanup = new AsyncDisposableStack();
  const cluster = cleanup.adopt(await Cluster.start(3, { hasDefaultTimeouts: true }), (each) =>
    each.dispose(),
  );
  const bootstrap = Array.from(cluster.servers.values(), ({ address }) => address);
  const client = cleanup.use(new Client({ bootstrap }));
  const queue = client.queue<string>("waiting");
  await queue.declare();
  strictEqual((await fill(queue, jobs)).rejection, null);
  await queue.schedule("tick", { id: "tick", everyMs: 100 });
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

/** Returns the µs of CPU time that three nodes spend on each of `count` jobs in random order. */
async function costOfDelivery(count: number, topicCount: number): Promise<number> {
  await using cleanup = new AsyncDisposableStack();
  const cluster = cleanup.adopt(await Cluster.start(3, { hasDefaultTimeouts: true }), (each) =>
    each.dispose(),
  );
  const servers = [...cluster.servers.values()];
  const client = cleanup.use(new Client({ bootstrap: servers.map(({ address }) => address) }));
  for (let first = 1; first < topicCount; first += 50)
    await Promise.all(
      Array.from({ length: Math.min(50, topicCount - first) }, async (_, i) => {
        const idle = client.topic(`idle-${first + i}`);
        await idle.declare({ partitions: 1 });
        await idle.send("renew", { delayMs: 365 * dayMs });
      }),
    );
  // With a pause and due times in the past, an hour's jobs are delivered at the highest rate.
  const topic = client.topic("busy");
  await topic.declare({ partitions: 1, configs: { [delayPausedConfig]: "true" } });
  const value = "x".repeat(98);
  const now = Date.now();
  for (let sent = 0; sent < count; sent += 5000)
    await Promise.all(
      Array.from({ length: Math.min(5000, count - sent) }, () =>
        topic.send(value, { deliverAt: now - Math.floor(Math.random() * 3_600_000) }),
      ),
    );
  const usedSeconds = () => servers.reduce((sum, { pid }) => sum + treeCpuSeconds(pid), 0);
  const before = usedSeconds();
  await client.admin.configureTopic(topic.name, { [delayPausedConfig]: "false" });
  while ((await topic.delays()).count > 0) await Bun.sleep(50);
  return (1e6 * (usedSeconds() - before)) / count;
}

async function measureGrowth(): Promise<void> {
  const few = Math.ceil(jobs / 10);
  for (const [count, topicCount] of [
    [few, 1],
    [few, Math.ceil(jobs / 1000)],
    [jobs, 1],
  ] as const) {
    const costs = [];
    for (let round = 0; round < rounds; round += 1)
      costs.push(await costOfDelivery(count, topicCount));
    const all = costs.map((each) => each.toFixed(1)).join(", ");
    const title = `${count} jobs in random order, delay topics: ${topicCount}`;
    console.log(`${title}: ${median(costs).toFixed(1)} µs of CPU time for each (${all})`);
  }
}

exitOnSignals();
if (memory) await measureMemory();
if (crash) await measureCrash();
if (growth) await measureGrowth();
if (!memory && !crash && !growth) await compare();
