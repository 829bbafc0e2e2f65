// `bun run bench:delayed-ids BASELINE`: what the one order of delayed and queued jobs costs a node, beside another
// Pyralog executable. Both get the same sends to a tracked queue that has delayed jobs.

import { resolve } from "node:path";
import { Command } from "commander";
import { Client } from "../../src/client/client.ts";
import { exitOnSignals } from "../../test/harness/process/child.ts";
import { treeCpuSeconds } from "../../test/harness/process/proc.ts";
import { Server } from "../../test/harness/servers/server.ts";
import { median, pairRatios, rounded } from "../harness/stats.ts";

const command = new Command("bun run bench:delayed-ids")
  .argument("<baseline>", "the path of the other executable")
  .option("--rounds <count>", "runs of each node, of which the median counts", Number, 5)
  .option("--jobs <count>", "in each run", Number, 50_000)
  .option("--in-flight <count>", "concurrent sends", Number, 1000)
  .parse();
const { rounds, jobs, inFlight } = command.opts<Record<"rounds" | "jobs" | "inFlight", number>>();
const value = { text: "x".repeat(89) };
const delayed = { delayMs: 86_400_000 };
const loads = { "sends with IDs beside delayed jobs": {}, "delayed sends": delayed };

/** Returns the node's CPU time for each job, in µs. */
async function measure(server: Server, name: string, options: object): Promise<number> {
  await using client = new Client({ bootstrap: [server.address] });
  const queue = client.queue(name);
  await queue.declare({ trackJobs: true });
  const send = async (prefix: string, count: number, own: object): Promise<void> => {
    for (let from = 0; from < count; from += inFlight)
      await Promise.all(
        Array.from({ length: Math.min(inFlight, count - from) }, (_, i) =>
          queue.send(value, { id: `${prefix}-${from + i}`, ...own }),
        ),
      );
  };
  await send("waiting", Math.ceil(jobs / 10), delayed);
  const before = treeCpuSeconds(server.pid);
  await send("job", jobs, options);
  return (1e6 * (treeCpuSeconds(server.pid) - before)) / jobs;
}

exitOnSignals();
const own = await Server.create({});
const baseline = await Server.create({});
try {
  baseline.executable = [resolve(command.processedArgs[0])];
  await Promise.all([own.start(), baseline.start()]);
  for (const [i, [load, options]] of Object.entries(loads).entries()) {
    const ours: number[] = [];
    const theirs: number[] = [];
    const sides = [[own, ours] as const, [baseline, theirs] as const];
    for (let round = 0; round < rounds; round += 1)
      for (const [server, figures] of round % 2 === 0 ? sides : sides.toReversed())
        figures.push(await measure(server, `load-${i}-${round}`, options));
    console.log(
      `${load}: ${rounded(median(ours))} µs of the node per job, and ${rounded(median(theirs))} of the baseline; ratio ${rounded(median(pairRatios(ours, theirs)))}`,
    );
  }
} finally {
  await Promise.all([own.dispose(), baseline.dispose()]);
}
