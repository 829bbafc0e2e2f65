// `bun run bench:dead-jobs`: the node's CPU time for an admin page's requests about a queue with many dead
// jobs. One node runs on this machine. The target for the newest 50 of 50,000 is 10 ms.

import { Command } from "commander";
import { Client, PermanentError } from "../../src/client/client.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { treeCpuSeconds } from "../../test/harness/process/proc.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { baseOf } from "../../test/node/registry/http.ts";

const { jobs, requests } = new Command("bun run bench:dead-jobs")
  .option("--jobs <count>", "dead jobs", Number, 50_000)
  .option("--requests <count>", "of each kind, of which the mean counts", Number, 200)
  .parse()
  .opts<{ jobs: number; requests: number }>();
const name = "emails";
const pageJobs = 50;

async function fill(client: Client): Promise<void> {
  const queue = client.queue(name);
  await queue.declare({ trackJobs: true });
  for (let from = 0; from < jobs; from += 1000) {
    const ids = Array.from({ length: Math.min(1000, jobs - from) }, (_, i) => `job-${from + i}`);
    await Promise.all(ids.map((id) => queue.send({ text: "x".repeat(89) }, { id })));
  }
  const options = { untilEmpty: true, concurrency: 500, onError() {} };
  await queue.work(({ id }) => Promise.reject(new PermanentError(`${id} has no address`)), options);
}

/** Repeated requests are measured twice, because the first ones include compiling the node's code. */
async function measure(server: Server, title: string, count: number, call: () => Promise<unknown>) {
  const means = [];
  for (let round = 0; round < (count > 1 ? 2 : 1); round += 1) {
    const before = treeCpuSeconds(server.pid);
    for (let i = 0; i < count; i += 1) await call();
    means.push(((1000 * (treeCpuSeconds(server.pid) - before)) / count).toFixed(1));
  }
  console.log(`${title}: ${means.join(", and then ")} ms of the node's CPU`);
}

exitOnSignals();
const server = await Server.start({ node: { "server.http_addr": "127.0.0.1:0" } });
try {
  await using client = new Client({ bootstrap: [server.address] });
  await fill(client);
  // The node is still compiling and collecting after that load.
  await Bun.sleep(3000);
  const queue = client.queue(name);
  const url = `${baseOf(server)}/v1/groups/${name}/jobs?state=dead&order=newest&limit=${pageJobs}`;
  await measure(server, `the newest ${pageJobs} of ${jobs}, over HTTP`, requests, async () => {
    const { items } = (await (await fetch(url)).json()) as { items: unknown[] }; // proof: the route's schema
    if (items.length !== Math.min(pageJobs, jobs)) throw new Error("the page is short");
  });
  await measure(server, `the newest ${pageJobs} of ${jobs}, in TypeScript`, requests, async () => {
    let count = 0;
    for await (const _ of queue.jobs({ state: "dead", order: "newest" }))
      if (++count === pageJobs) break;
  });
  const counts = async () => {
    if ((await queue.counts()).dead !== jobs) throw new Error("the count is wrong");
  };
  await measure(server, "the first count, which reads the dead letters", 1, counts);
  await measure(server, "a later count", requests, counts);
  await measure(server, "a deletion by ID", 1, () => queue.deleteDead({ id: "job-0" }));
  await measure(server, "a deletion of all", 1, () => queue.deleteDead({ all: true }));
} finally {
  await server.dispose();
}
