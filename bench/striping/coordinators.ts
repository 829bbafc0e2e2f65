// What a leader without a disk for records can do: the partitions of one dedicated coordinator, and the
// CPU that ten nodes use for each record.

import { checkLoad, sum } from "../capacity/model.ts";
import { jitThread, threadCpuSeconds } from "../harness/cpu.ts";
import { median, percentile } from "../harness/stats.ts";
import { BurstProducer } from "../load/bursts.ts";
import { LimitedCluster } from "./limited_cluster.ts";
import type { Outcome } from "./scenarios.ts";

/**
 * Each partition gets one such batch per second. With smaller ones, a node would spend part of its
 * disk on zeroing new segments (prezero.zig), which a fast disk at its limit does not do.
 */
const batch = { recordsPerBatch: 70, recordBytes: 1000 };
const partitionBytesPerSecond = batch.recordsPerBatch * batch.recordBytes;
const p99MsMax = 400;
const stepSeconds = 4;
/** For each disk bandwidth, as many storage nodes as two cores can keep busy. */
const shapes = [
  { bandwidth: 5e6, storageNodes: 12 },
  { bandwidth: 15e6, storageNodes: 6 },
];

/** The CPU seconds of a node's data thread, and of all its threads except the compiler's. */
function cpuOf({ operator }: LimitedCluster, id: number) {
  const { pid } = operator.cluster.server(id);
  const threads = threadCpuSeconds(pid);
  const working = [...threads.values()].filter(({ name }) => !jitThread.test(name));
  return {
    data: threads.get(pid)?.seconds ?? Number.NaN,
    all: sum(working.map(({ seconds }) => seconds)),
  };
}

/** Loads the first `partitions` of a topic. `cores` is the data thread of the last node. */
async function step(cluster: LimitedCluster, topic: string, partitions: number) {
  const { address } = cluster.operator.cluster.server(1);
  using producer = await BurstProducer.connect(address, topic, partitions);
  const before = cpuOf(cluster, cluster.disks.size).data;
  const p99Ms = percentile(await producer.latencies(batch, stepSeconds), 0.99);
  const cores = (cpuOf(cluster, cluster.disks.size).data - before) / stepSeconds;
  console.error(
    `  ${topic}: ${partitions} partitions, p99 ${Math.round(p99Ms)} ms, ${cores.toFixed(3)} cores`,
  );
  return { partitions, p99Ms, cores };
}

/** Repeats a load until the code is compiled, and returns whether it came within the p99 limit. */
async function warmUp(cluster: LimitedCluster, topic: string, partitions: number) {
  for (let attempt = 0; attempt < 5; attempt += 1)
    if ((await step(cluster, topic, partitions)).p99Ms <= p99MsMax) return true;
  return false;
}

/** Bisects between half and all of the `bound` that the disks allow, to 3% of it. */
async function findPartitions(cluster: LimitedCluster, topic: string, bound: number) {
  let best = { partitions: 0, p99Ms: Number.NaN, cores: Number.NaN };
  for (let load = 0.75, change = 0.125; change > 0.01; change /= 2) {
    const result = await step(cluster, topic, Math.round(load * bound));
    const isWithin = result.p99Ms <= p99MsMax;
    if (isWithin) best = result;
    load += isWithin ? change : -change;
    // The slowest replicas are still writing.
    await Bun.sleep(1000);
  }
  return best;
}

export async function coordinator(): Promise<Outcome> {
  const figures: Record<string, number> = {
    partition_bytes_per_s: partitionBytesPerSecond,
    p99_ms_max: p99MsMax,
  };
  let [isMeasured, isDiskBound] = [true, true];
  for (const { bandwidth, storageNodes } of shapes) {
    const settingsOf = (id: number) => ({ "server.coordinator_only": id > storageNodes });
    const limits = { diskMegabytes: 2048, diskBytesPerSecond: 0 };
    await using cluster = await LimitedCluster.start(storageNodes + 1, limits, { settingsOf });
    const bound = Math.floor((storageNodes * bandwidth) / 3 / partitionBytesPerSecond);
    const strategies = ["per_partition", "per_record_coordinator"];
    for (const strategy of strategies) {
      await cluster.createTopic(strategy, bound, strategy);
      isDiskBound = (await warmUp(cluster, strategy, bound)) && isDiskBound;
    }
    for (const disk of cluster.disks.values()) disk.limit(bandwidth);
    const plain = await findPartitions(cluster, "per_partition", bound);
    const dedicated = await findPartitions(cluster, "per_record_coordinator", bound);
    isMeasured &&= plain.partitions > 0 && dedicated.partitions > 0;
    figures[`${bandwidth}.storage_nodes`] = storageNodes;
    figures[`${bandwidth}.per_partition`] = plain.partitions / storageNodes;
    figures[`${bandwidth}.coordinator`] = dedicated.partitions;
    figures[`${bandwidth}.coordinator_cores`] = dedicated.cores;
  }
  const checks = {
    "every bandwidth has a load within the p99 limit": isMeasured,
    "unlimited disks keep the highest load within it": isDiskBound,
  };
  return { figures, checks };
}

/** Ten nodes lead four partitions each, with as much load as the machine's cores allow. */
export async function cpu(): Promise<Outcome> {
  const [nodes, partitions, batches] = [10, 40, 300];
  const limits = { diskMegabytes: 1024, diskBytesPerSecond: 100e6 };
  await using cluster = await LimitedCluster.start(nodes, limits);
  await cluster.createTopic("t", partitions, "per_record_coordinator");
  await Bun.sleep(1000);
  const { address } = cluster.operator.cluster.server(1);
  using producer = await BurstProducer.connect(address, "t", partitions);
  const used = (threads: "data" | "all"): number =>
    sum(Array.from(cluster.disks.keys(), (id) => cpuOf(cluster, id)[threads]));
  const records = partitions * batches * checkLoad.recordsPerBatch;
  const rounds = [];
  for (let round = 0; round < 10; round += 1) {
    const [data, all] = [used("data"), used("all")];
    const { seconds } = await producer.saturate(checkLoad, batches);
    rounds.push({ seconds, data: used("data") - data, all: used("all") - all });
    console.error(
      `  round ${round + 1}: ${Math.round((1e9 * (used("data") - data)) / records)} ns`,
    );
  }
  // The first rounds include compilation.
  const warm = rounds.slice(5);
  const dataNs = warm.map(({ data }) => (1e9 * data) / records);
  const figures = {
    records_per_s: records / median(warm.map(({ seconds }) => seconds)),
    cores: median(warm.map(({ all, seconds }) => all / seconds)),
    data_thread_ns_per_record: median(dataNs),
    data_thread_ns_min: Math.min(...dataNs),
    data_thread_ns_max: Math.max(...dataNs),
    all_threads_ns_per_record: (1e9 * median(warm.map(({ all }) => all))) / records,
  };
  return { figures, checks: {} };
}
