// Counts the server's system calls per batch under load. strace slows the server and makes batches
// larger, so only the counts are meaningful, not the times.

import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { produceInParallel } from "../load/rdkafka.ts";
import { metricsPort, readMetrics } from "../harness/metrics.ts";
import type { Options } from "../harness/options.ts";
import { publish, sideReport } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { type Shape, shapeFields, shapeOf } from "../harness/workloads.ts";
import { rounded } from "../harness/stats.ts";
import { type Calls, groupsOf, traceCalls } from "../harness/strace.ts";
import { loadOf } from "./produce.ts";

/** strace makes each call about ten times slower, so runs are shorter. */
const recordsMax = 200_000;
/** Metrics for group commits and for bytes zero-filled ahead of the log. */
const groupsName = "pyralog_commit_groups_total";
const filledName = "pyralog_prezeroed_bytes_total";
const filledPauseMs = 1000;
const filledTriesMax = 60;

/** Waits until segment preallocation ends, so that its writes are not charged to batches. */
async function waitForPreallocation(port: number): Promise<void> {
  let before = -1;
  for (let tries = 0; tries < filledTriesMax; tries += 1) {
    const filled = (await readMetrics(port, [filledName]))(filledName);
    if (filled === before) return;
    before = filled;
    await Bun.sleep(filledPauseMs);
  }
  throw new Error(`the node is still preallocating segments after ${filledTriesMax} s`);
}

async function batchesOf({ system }: Server, topic: string, partitions: number): Promise<number> {
  const client = await KafkaClient.connect(system.address);
  try {
    return await client.countBatches(topic, partitions);
  } finally {
    client.close();
  }
}

export function callFigures(calls: Calls, batches: number, groups: number): Figures {
  const { receive, send, write, sync, other } = groupsOf(calls);
  return {
    batches,
    data_calls_per_batch: (receive + send + write + sync) / batches,
    receive_per_batch: receive / batches,
    send_per_batch: send / batches,
    storage_per_batch: (write + sync) / batches,
    batches_per_group: batches / groups,
    storage_per_group: (write + sync) / groups,
    other_per_batch: other / batches,
  };
}

function sideOf(
  server: Server,
  shape: Shape,
  { idempotent }: Options,
  port: number,
  samples: Calls[],
): Side {
  const { name, system } = server;
  let topic: string | undefined;
  return {
    name,
    async prepare(round) {
      const next = `syscalls-${round}`;
      await replaceTopic(system, next, shape.partitions, topic);
      topic = next;
      await waitForPreallocation(port);
    },
    async measure(round): Promise<Figures> {
      const to = `syscalls-${round}`;
      const load = { ...loadOf(shape, idempotent), address: system.address, topic: to };
      const before = await readMetrics(port, [groupsName]);
      const { calls } = await traceCalls(system.pid, () =>
        produceInParallel(load, shape.producers),
      );
      const after = await readMetrics(port, [groupsName]);
      samples.push(calls);
      const batches = await batchesOf(server, to, shape.partitions);
      return callFigures(calls, batches, after(groupsName) - before(groupsName));
    },
  };
}

/** Returns calls per batch by name over all runs, most frequent first. */
function callsPerBatch(all: readonly Calls[], batches: number): Record<string, number> {
  const sums = new Map<string, number>();
  for (const calls of all) {
    for (const [name, count] of calls) sums.set(name, (sums.get(name) ?? 0) + count);
  }
  const rows = [...sums].sort(([, left], [, right]) => right - left);
  return Object.fromEntries(rows.map(([name, count]) => [name, rounded(count / batches)]));
}

export async function benchSyscalls(options: Options, command: string): Promise<void> {
  const full = shapeOf(options);
  const shape = { ...full, count: options.count ?? Math.min(full.count, recordsMax) };
  const { port, setting } = metricsPort();
  const settings = [...options.settings, setting];
  await withServers({ ...options, settings }, async (ours) => {
    const samples: Calls[] = [];
    const runs = await runRounds([sideOf(ours, shape, options, port, samples)], options);
    const batches = (runs.get(ours.name) ?? []).reduce(
      (sum, run) => sum + (run.figures["batches"] ?? 0),
      0,
    );
    publish({
      options,
      folder: ours.system.folder,
      shape: shapeFields(shape, options),
      ours: sideReport(ours, runs),
      others: [],
      compared: {},
      extra: { calls_per_batch: callsPerBatch(samples, batches) },
      command,
    });
  });
}
