// Finds how many partitions one dedicated coordinator leads when disks are the limit.

import { elementAt } from "../../src/base/arrays.ts";
import { produceBody, resultFor, sendProduce } from "../../test/harness/kafka/apis.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { threadCpuSeconds } from "../harness/cpu.ts";
import { percentile } from "../harness/stats.ts";
import { batchOf } from "../load/saturate.ts";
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

/**
 * Sends one batch per second on each connection, evenly spaced, however slow the cluster is. Returns the
 * milliseconds from when each was due until its acknowledgment, or Infinity if it was rejected.
 */
async function latencies(connections: readonly Connection[], topic: string): Promise<number[]> {
  const bytes = batchOf(batch.recordsPerBatch, batch.recordBytes);
  const bodies = connections.map((_, index) => produceBody(topic, index, bytes, -1));
  const pending: Promise<number>[] = [];
  const startMs = performance.now();
  for (let i = 0; i < connections.length * stepSeconds; i += 1) {
    const index = i % connections.length;
    const dueMs = startMs + (i * 1000) / connections.length;
    if (dueMs > performance.now()) await Bun.sleep(dueMs - performance.now());
    pending.push(
      sendProduce(elementAt(connections, index), elementAt(bodies, index)).then(
        (results) => (resultFor(results, index).error === 0 ? performance.now() - dueMs : Infinity),
        () => Infinity,
      ),
    );
  }
  return await Promise.all(pending);
}

/** Loads the first `partitions` of a topic. `cores` is the data thread of the last node. */
async function step({ operator, disks }: LimitedCluster, topic: string, partitions: number) {
  const { address } = operator.cluster.server(1);
  const client = await KafkaClient.connect(address);
  const { nodes, leaders } = await client.leaders(topic).finally(() => client.close());
  const connections = await Promise.all(
    leaders.slice(0, partitions).map((leader) => Connection.open(nodes.get(leader) ?? address)),
  );
  const { pid } = operator.cluster.server(disks.size);
  const dataSeconds = () => threadCpuSeconds(pid).get(pid)?.seconds ?? Number.NaN;
  const before = dataSeconds();
  const p99Ms = percentile(await latencies(connections, topic), 0.99);
  const cores = (dataSeconds() - before) / stepSeconds;
  for (const connection of connections) connection.close();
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

/** Returns the partitions that one node of each kind leads. */
export async function comparePartitions(bandwidth: number, storageNodes: number) {
  const settingsOf = (id: number) => ({ "server.coordinator_only": id > storageNodes });
  const limits = { diskMegabytes: 2048, diskBytesPerSecond: 0 };
  await using cluster = await LimitedCluster.start(storageNodes + 1, limits, { settingsOf });
  const bound = Math.floor((storageNodes * bandwidth) / 3 / partitionBytesPerSecond);
  let isDiskBound = true;
  for (const strategy of ["per_partition", "per_record_coordinator"]) {
    await cluster.createTopic(strategy, bound, strategy);
    isDiskBound = (await warmUp(cluster, strategy, bound)) && isDiskBound;
  }
  for (const disk of cluster.disks.values()) disk.limit(bandwidth);
  const plain = await findPartitions(cluster, "per_partition", bound);
  const dedicated = await findPartitions(cluster, "per_record_coordinator", bound);
  const figures = {
    storage_nodes: storageNodes,
    per_partition: plain.partitions / storageNodes,
    coordinator: dedicated.partitions,
    coordinator_cores: dedicated.cores,
  };
  return { figures, isDiskBound, isMeasured: plain.partitions > 0 && dedicated.partitions > 0 };
}

export async function coordinator(): Promise<Outcome> {
  const figures: Record<string, number> = {
    partition_bytes_per_s: partitionBytesPerSecond,
    p99_ms_max: p99MsMax,
  };
  let isMeasured = true;
  let isDiskBound = true;
  for (const { bandwidth, storageNodes } of shapes) {
    const found = await comparePartitions(bandwidth, storageNodes);
    isMeasured &&= found.isMeasured;
    isDiskBound &&= found.isDiskBound;
    for (const [name, value] of Object.entries(found.figures))
      figures[`${bandwidth}.${name}`] = value;
  }
  const checks = {
    "every bandwidth has a load within the p99 limit": isMeasured,
    "unlimited disks keep the highest load within it": isDiskBound,
  };
  return { figures, checks };
}
