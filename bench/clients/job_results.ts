// `bun run bench:results`: how long a queue's coordinator takes to fail over, after the queue has finished
// 100,000 jobs with results of 10 KB, beside the same jobs without results. Three nodes run on this machine.

import { Command } from "commander";
import { Client } from "../../src/client/client.ts";
import { shardOf } from "../../src/core/coordinator/runtime/runtime.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { Cluster } from "../../test/harness/servers/cluster.ts";
import { until } from "../../test/harness/until.ts";
import { median, rounded } from "../harness/stats.ts";

const { jobs, rounds } = new Command("bun run bench:results")
  .option("--jobs <count>", "finished jobs", Number, 100_000)
  .option("--rounds <count>", "failovers, of which the median counts", Number, 5)
  .parse()
  .opts<{ jobs: number; rounds: number }>();
const name = "reports";
const validate = (value: unknown) => ({ value });
const result = { "~standard": { version: 1, vendor: "bench", validate } } as const;

async function fill(client: Client, resultBytes: number): Promise<void> {
  const queue = client.queue(name, resultBytes > 0 ? { result } : {});
  await queue.declare({ trackJobs: true });
  for (let from = 0; from < jobs; from += 1000) {
    const ids = Array.from({ length: Math.min(1000, jobs - from) }, (_, i) => `job-${from + i}`);
    await Promise.all(ids.map((id) => queue.send(1, { id })));
  }
  const text = "x".repeat(resultBytes);
  await queue.work(() => text, { untilEmpty: true, concurrency: 100 });
  if (resultBytes > 0 && (await queue.result({ id: "job-0" })) !== text)
    throw new Error("the oldest result is wrong");
}

async function coordinatorOf(client: Client): Promise<number> {
  const { partitions } = await client.admin.topic("__consumer_offsets");
  return partitions[shardOf(name, partitions.length)]?.leader ?? -1;
}

/** The ms from the kill until another node has loaded the group, for each round. */
async function measure(resultBytes: number): Promise<number[]> {
  const cluster = await Cluster.start(3, { hasDefaultTimeouts: true });
  const connect = (without = -1) => {
    const servers = [...cluster.servers].filter(([id]) => id !== without);
    return new Client({ bootstrap: servers.map(([, { address }]) => address) });
  };
  try {
    await using first = connect();
    await fill(first, resultBytes);
    const times = [];
    for (let round = 0; round < rounds; round += 1) {
      await using observer = connect();
      const id = await coordinatorOf(observer);
      await using client = connect(id);
      await client.admin.groups.describe(name);
      await cluster.server(id).kill9();
      const killedAt = performance.now();
      await client.admin.groups.describe(name);
      times.push(performance.now() - killedAt);
      await cluster.server(id).start();
      await until("all replicas are in sync", async () => {
        const { partitions } = await client.admin.topic("__consumer_offsets");
        return partitions.every(({ inSync }) => inSync.length === 3);
      });
    }
    return times;
  } finally {
    await cluster.dispose();
  }
}

exitOnSignals();
const medians = [];
for (const resultBytes of [0, 10_000]) {
  const times = await measure(resultBytes);
  medians.push(median(times));
  const all = times.map(rounded).join(", ");
  console.log(`results of ${resultBytes} bytes: ${rounded(median(times))} ms (${all})`);
}
const [plain = 0, withResults = 0] = medians;
console.log(`ratio ${rounded(withResults / plain)}`);
