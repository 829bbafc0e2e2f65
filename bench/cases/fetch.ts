// Measures the throughput of one native consumer, its server CPU cost, and the tail cache hit rate.
//
// B1 reads one partition in batches of about 1 MB, so the request rate is not the bottleneck. S5
// has one group member read a 2 GiB backlog of interleaved partitions, after dropping the page
// cache (if run as root).

import { writeFileSync } from "node:fs";
import { removeScratchDir, scratchDir, waitUntil } from "../../test/harness/process/child.ts";
import { floorSide, limitReports } from "../harness/limits.ts";
import { recreateStream } from "../load/nats_client.ts";
import { consume, GroupMember, produceInParallel } from "../load/rdkafka.ts";
import { metricsPort, readMetrics } from "../harness/metrics.ts";
import type { Options } from "../harness/options.ts";
import { natsConsume, natsFill } from "../systems/nats.ts";
import { startSystem } from "../systems/systems.ts";
import { publish, sideReport } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { type Shape, shapeFields, shapeOf } from "../harness/workloads.ts";
import { UsageError } from "../harness/usage_error.ts";
import { loadOf } from "./produce.ts";

const topic = "fetch";
const memberMsMax = 180_000;

async function fill({ name, system }: Server, shape: Shape): Promise<void> {
  const { address } = system;
  console.error(`filling ${name} with ${shape.count} records ...`);
  if (name === "nats") {
    await recreateStream(address, topic);
    await natsFill(address, topic, shape.sizeBytes, shape.count);
    return;
  }
  await replaceTopic(system, topic, shape.partitions, undefined);
  await produceInParallel({ ...loadOf(shape, false), address, topic }, 1);
}

/** Returns the seconds that the only member of a new group takes to read the topic. */
async function groupSeconds(address: string, shape: Shape, group: string): Promise<number> {
  const folder = scratchDir("group");
  const member = new GroupMember(address, topic, group, folder, shape.count);
  try {
    await waitUntil("the group has consumed all records", undefined, memberMsMax, () =>
      member.running ? undefined : true,
    );
    const { records, seconds } = member.consumed();
    if (records < shape.count) throw new Error("the consumer exited early");
    return seconds;
  } finally {
    await member.stop();
    removeScratchDir(folder);
  }
}

async function secondsToRead(
  { name, system }: Server,
  shape: Shape,
  round: number,
): Promise<number> {
  const { address } = system;
  const { count, sizeBytes } = shape;
  if (name === "nats") return natsConsume(address, topic, sizeBytes, count);
  if (shape.partitions > 1) return groupSeconds(address, shape, `${topic}-${round}`);
  return (await consume({ address, topic, partition: 0, count })).seconds;
}

function sideOf(server: Server, shape: Shape): Side {
  const { name, system } = server;
  const bytes = shape.count * shape.sizeBytes;
  return {
    name,
    fillsBytes: bytes,
    async prepare() {
      if (shape.name !== "S5" || process.getuid?.() !== 0) return;
      await Bun.spawn(["sync"]).exited;
      writeFileSync("/proc/sys/vm/drop_caches", "3");
    },
    async measure(round) {
      const start = system.cpuSeconds();
      const seconds = await secondsToRead(server, shape, round);
      return {
        records_per_s: shape.count / seconds,
        mb_per_s: bytes / 1e6 / seconds,
        cpu_s_per_gb: (system.cpuSeconds() - start) / (bytes / 1e9),
        rss_mb: system.rssBytes() / 1e6,
      };
    },
  };
}

/** Records per second: a rate at which the consumer never falls a second behind. */
const tailRate = 100_000;
const tailSeconds = 5;
const hits = "pyralog_tail_cache_hits_total";
const misses = "pyralog_tail_cache_misses_total";

/**
 * Runs a tailing consumer and a steady producer on a separate node. Returns the tail cache hit rate
 * and the bytes read from files and from disk.
 */
async function nearTail(options: Options, { sizeBytes }: Shape): Promise<Figures> {
  const { port, setting } = metricsPort();
  const { durability, quick } = options;
  const count = (tailRate * tailSeconds) / (quick ? 5 : 1);
  const settings = [...options.settings, setting];
  const system = await startSystem("pyralog", { durability, settings });
  try {
    const { address } = system;
    await replaceTopic(system, topic, 1, undefined);
    const before = await readMetrics(port, [hits, misses]);
    const start = system.io();
    const load = { address, topic, sizeBytes, count };
    await Promise.all([
      consume({ ...load, partition: 0 }),
      produceInParallel({ ...load, lingerMs: 5, batchRecords: 10_000, rate: tailRate }, 1),
    ]);
    const end = system.io();
    const after = await readMetrics(port, [hits, misses]);
    const hit = after(hits) - before(hits);
    const missed = after(misses) - before(misses);
    return {
      rate: tailRate,
      hits: hit,
      misses: missed,
      hit_rate: hit / (hit + missed),
      file_read_bytes: end.fileReadBytes - start.fileReadBytes,
      disk_read_bytes: end.diskReadBytes - start.diskReadBytes,
    };
  } finally {
    await system.stop();
  }
}

export async function benchFetch(options: Options, command: string): Promise<void> {
  const shape = shapeOf(options);
  if (shape.partitions > 1 && options.systems.some((name) => name === "null" || name === "nats")) {
    throw new UsageError(`${shape.name} is read by a Kafka consumer group: --vs none, os or kafka`);
  }
  await withServers(options, async (ours, others) => {
    const servers = [ours, ...others];
    for (const server of servers) await fill(server, shape);
    const sides = servers.map((server) => sideOf(server, shape));
    for (const _ of options.limits) sides.push(floorSide("send", shape.count, shape.sizeBytes));
    for (const side of sides) {
      await side.prepare(-1);
      // Warm up the JIT. One run has only a few hundred fetches.
      for (let run = 0; run < (options.quick ? 1 : 3); run += 1) await side.measure(-1);
    }
    const runs = await runRounds(sides, options);
    const tail = options.subject === "pyralog" ? await nearTail(options, shape) : undefined;
    publish({
      options,
      folder: ours.system.folder,
      shape: { ...shapeFields(shape, options), consumers: 1, group: shape.partitions > 1 },
      ours: sideReport(ours, runs),
      others: [...others.map((other) => sideReport(other, runs)), ...limitReports(options, runs)],
      compared: { records_per_s: "rate", cpu_s_per_gb: "cost" },
      ...(tail === undefined ? {} : { extra: { tail } }),
      command,
    });
  });
}
