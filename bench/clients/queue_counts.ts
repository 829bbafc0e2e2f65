// `bun run bench:queue-counts`: the node's CPU time for an admin page that shows the counts of 20 queues,
// alone and beside 1,000 other queues. Each of the 20 has waiting jobs, a delayed job and a dead letter.

import { Command } from "commander";
import { Client, type JobCounts } from "../../src/client/client.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { startCpuMeter, threadCpuSeconds } from "../harness/cpu.ts";
import { median, rounded } from "../harness/stats.ts";

const { others, rounds } = new Command("bun run bench:queue-counts")
  .option("--others <count>", "other queues", Number, 1000)
  .option("--rounds <count>", "rounds of 20 pages, of which the median counts", Number, 5)
  .parse()
  .opts<{ others: number; rounds: number }>();
const names = Array.from({ length: 20 }, (_, i) => `page-${i}`);
const pagesPerRound = 20;
const targetMs = 10;

async function fill(client: Client, name: string): Promise<void> {
  const queue = client.queue(name);
  await queue.declare({ attempts: 1 });
  await queue.send(0);
  await queue.work(() => Promise.reject(new Error("failed")), { untilEmpty: true, onError() {} });
  await Promise.all([1, 2, 3].map((job) => queue.send(job)));
  await queue.send(4, { delayMs: 3_600_000 });
}

/** The CPU ms of each round's mean page. It includes the node's idle work, but no JIT compilation. */
async function measure(client: Client, pid: number, isConcurrent: boolean): Promise<number[]> {
  const queues = names.map((name) => client.queue(name));
  const cpuSeconds = () =>
    [...threadCpuSeconds(pid).values()].reduce((sum, { seconds }) => sum + seconds, 0);
  const countAll = (): Promise<JobCounts[]> =>
    isConcurrent
      ? Promise.all(queues.map((queue) => queue.counts()))
      : Array.fromAsync(queues, (queue) => queue.counts());
  const times = [];
  // The first round warms up.
  for (let round = 0; round <= rounds; round += 1) {
    const meter = startCpuMeter({ members: [{ pid }], cpuSeconds });
    for (let page = 0; page < pagesPerRound; page += 1)
      for (const counts of await countAll())
        if (counts.waiting !== 3 || counts.delayed !== 1 || counts.dead !== 1)
          throw new Error(`wrong counts: ${JSON.stringify(counts)}`);
    times.push((1000 * meter().seconds) / pagesPerRound);
  }
  return times.slice(1);
}

exitOnSignals();
const server = await Server.start();
try {
  await using client = new Client({ bootstrap: [server.address] });
  await Promise.all(names.map((name) => fill(client, name)));
  for (const count of [0, others]) {
    for (let from = 0; from < count; from += 20) {
      const length = Math.min(20, count - from);
      const batch = Array.from({ length }, (_, i) => client.queue(`other-${from + i}`));
      await Promise.all(batch.map((queue) => queue.declare()));
    }
    for (const isConcurrent of [true, false]) {
      const times = await measure(client, server.pid, isConcurrent);
      const label = `${isConcurrent ? "at once" : "one by one"}, beside ${count} queues`;
      console.log(`${label}: ${rounded(median(times))} ms (${times.map(rounded).join(", ")})`);
    }
  }
  console.log(`target: ${targetMs} ms`);
} finally {
  await server.dispose();
}
