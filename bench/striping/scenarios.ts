// One scenario for each promise of docs/concepts/copyset_strategies.md. Each returns its figures, and
// the promises that they miss.

import { elementAt } from "../../src/base/arrays.ts";
import { Client } from "../../src/client/client.ts";
import type { NodeDescription } from "../../src/api/http/app.ts";
import { KafkaCluster } from "../../test/harness/servers/kafka_cluster.ts";
import { median, sum } from "../harness/stats.ts";
import { Disk, LimitedCluster } from "./limited_cluster.ts";
import { bufferBytes, Writer } from "./writer.ts";

export interface Outcome {
  readonly figures: Readonly<Record<string, number>>;
  /** By description. */
  readonly checks: Readonly<Record<string, boolean>>;
}

const striped = "per_record_coordinator";
const topic = "t";
const recordBytes = 10_000;
const total = (values: ReadonlyMap<number, number>): number => sum([...values.values()]);

/** The nodes that store the partition, without node 1, which serves the operator. */
async function followersOf(cluster: LimitedCluster): Promise<number[]> {
  const { leader } = elementAt(await cluster.epochs(topic), 0);
  return [...cluster.disks.keys()].filter((id) => id !== 1 && id !== leader).reverse();
}

export async function size(): Promise<Outcome> {
  const limits = { diskMegabytes: 1024, diskBytesPerSecond: 60e6 };
  await using cluster = await LimitedCluster.start(7, limits);
  const { operator, disks } = cluster;
  const capacity = Math.max(...disks.values().map((disk) => disk.capacityBytes));
  await cluster.createTopic(topic, 1, striped);
  const writer = new Writer(operator.client, { topic, recordBytes });
  await writer.write((bytes) => bytes >= 1.5 * capacity);
  const drained = elementAt(await followersOf(cluster), 0);
  console.error(`  draining node ${drained}`);
  const stored = await operator.bytesOn(drained);
  const readBefore = total(await cluster.metric("cold_read_bytes_total"));
  const copied = await cluster.growth("repair_received_bytes_total", async () => {
    await cluster.drain(drained);
    console.error("  rebalancing");
    // An empty node gives the rebalance a reason to move something.
    await operator.run(`cluster undrain ${drained}`);
    await operator.run("cluster rebalance");
  });
  const read = total(await cluster.metric("cold_read_bytes_total")) - readBefore;
  console.error("  writing more, and reading");
  await writer.write((bytes) => bytes >= 20e6);
  const shares = [...(await cluster.metric("topic_disk_bytes")).values()].map(
    (bytes) => bytes / writer.bytes,
  );
  const nodesets = (await cluster.epochs(topic)).map(({ copysets }) => new Set(copysets.flat()));
  const figures = {
    disk_bytes: capacity,
    partition_bytes: writer.bytes,
    copied_per_stored: total(copied) / stored,
    read_per_stored: read / stored,
    largest_share: Math.max(...shares),
    replicas: sum(shares),
    smallest_nodeset: Math.min(...nodesets.map((nodes) => nodes.size)),
  };
  const checks = {
    "every epoch is still striped": figures.smallest_nodeset >= disks.size - 2,
    "the nodes store three replicas": Math.abs(figures.replicas - 3) < 0.05,
    "every record reads back identical": await writer.isIntact(),
  };
  return { figures, checks };
}

export async function rate(): Promise<Outcome> {
  const diskBytesPerSecond = 10e6;
  await using cluster = await LimitedCluster.start(7, { diskMegabytes: 1024, diskBytesPerSecond });
  const sides: { writer: Writer; rates: number[] }[] = [];
  for (const strategy of ["per_partition", striped]) {
    await cluster.createTopic(strategy, 1, strategy);
    const writer = new Writer(cluster.operator.client, { topic: strategy, recordBytes });
    // The leader needs a sample of the records to size the blocks.
    await writer.write((bytes) => bytes >= 40e6);
    sides.push({ writer, rates: [] });
  }
  for (let pair = 0; pair < 5; pair += 1)
    for (const { writer, rates } of sides) rates.push(await writer.rateOver(4));
  const [fixed = [], spread = []] = sides.map(({ rates }) => rates);
  const ratios = spread.map((each, i) => each / elementAt(fixed, i));
  const figures = {
    disk_bytes_per_s: diskBytesPerSecond,
    per_partition: median(fixed),
    per_record_coordinator: median(spread),
    ratio: median(ratios),
    ratio_min: Math.min(...ratios),
    ratio_max: Math.max(...ratios),
  };
  const checks = {
    "the disks limit per_partition": Math.abs(median(fixed) / diskBytesPerSecond - 1) <= 0.1,
    "striping is at least 1.7 times as fast": figures.ratio >= 1.7,
  };
  return { figures, checks };
}

export async function growth(): Promise<Outcome> {
  const limits = { diskMegabytes: 1024, diskBytesPerSecond: 50e6 };
  await using cluster = await LimitedCluster.start(5, limits);
  const { operator } = cluster;
  const partitions = 7;
  await cluster.createTopic(topic, partitions, striped);
  const partitionOf = (i: number): number => i % partitions;
  const load = { topic, recordBytes, bytesPerSecond: 25e6, partitionOf };
  const copiedBy = async (work: () => Promise<unknown>): Promise<number> =>
    total(await cluster.growth("repair_received_bytes_total", work));
  return await new Writer(operator.client, load).during(async () => {
    await Bun.sleep(5000);
    const oldEpochs = await cluster.epochs(topic);
    let written: ReadonlyMap<number, number> = new Map();
    // A new epoch can cut off the third replica of a batch in flight, which is then repaired.
    const copiedToGrow = await copiedBy(async () => {
      for (const id of [6, 7]) await operator.cluster.add(id);
      // The last half of the ten seconds after the processes start.
      await Bun.sleep(5000);
      written = await cluster.growth("topic_disk_bytes", () => Bun.sleep(5000));
    });
    // The new nodes lead nothing yet, so they are in every nodeset and should get 7/6.
    const shareOf = (id: number): number => (7 * (written.get(id) ?? 0)) / total(written);
    const copiedToRebalance = await copiedBy(() => operator.run("cluster rebalance"));
    const copysetsOf = (epochs: typeof oldEpochs): string =>
      JSON.stringify(epochs.slice(0, oldEpochs.length).map(({ copysets }) => copysets));
    const isUnmoved = copysetsOf(await cluster.epochs(topic)) === copysetsOf(oldEpochs);
    const stored = await operator.bytesOn(3);
    const figures = {
      share_of_node_6: shareOf(6),
      share_of_node_7: shareOf(7),
      copied_to_grow: copiedToGrow,
      copied_to_rebalance: copiedToRebalance,
      stored_bytes: stored,
      copied_per_stored: (await copiedBy(() => cluster.drain(3))) / stored,
    };
    const checks = {
      "the new nodes are within 20% of an even share": [6, 7].every(
        (id) => Math.abs(shareOf(id) - 1) <= 0.2,
      ),
      "old records stay on their nodes": isUnmoved,
      "growing copies no more than is in flight": copiedToGrow <= bufferBytes,
      "a rebalance copies no more than is in flight": copiedToRebalance <= bufferBytes,
      "a drain copies at most 1.3 times what the node stored": figures.copied_per_stored <= 1.3,
    };
    return { figures, checks };
  });
}

const skewLimits = { diskMegabytes: 1024, diskBytesPerSecond: 40e6 };
const skewPartitions = 30;

/** Writes with a Zipf distribution of exponent 1, and returns each disk's bytes over the mean. */
async function writeSkewed(
  client: Client,
  name: string,
  disks: readonly Disk[],
  { totalBytes, lingerMs } = { totalBytes: 300e6, lingerMs: 5 },
): Promise<number[]> {
  const weights = Array.from({ length: skewPartitions }, (_, rank) => 1 / (rank + 1));
  const bounds = weights.map((_, i) => sum(weights.slice(0, i + 1)) / sum(weights));
  const partitionOf = (i: number): number =>
    bounds.findIndex((bound) => (i * 0.6180339887) % 1 <= bound);
  const before = disks.map((disk) => disk.writtenBytes());
  const load = { topic: name, recordBytes: 2000, bytesPerSecond: 20e6, lingerMs, partitionOf };
  await new Writer(client, load).write((bytes) => bytes >= totalBytes);
  const written = disks.map((disk, i) => disk.writtenBytes() - elementAt(before, i));
  return written.map((bytes) => (bytes * disks.length) / sum(written)).sort((a, b) => b - a);
}

function figuresOf(side: string, loads: readonly number[]): Record<string, number> {
  return Object.fromEntries(loads.map((load, rank) => [`${side}.${rank + 1}`, load]));
}

export async function skew(): Promise<Outcome> {
  await using cluster = await LimitedCluster.start(7, skewLimits);
  const figures: Record<string, number> = {};
  for (const strategy of ["per_partition", striped]) {
    await cluster.createTopic(strategy, skewPartitions, strategy);
    const loads = await writeSkewed(cluster.operator.client, strategy, [...cluster.disks.values()]);
    Object.assign(figures, figuresOf(strategy, loads));
  }
  const isEven = (figures[`${striped}.1`] ?? Infinity) <= 1.25;
  return { figures, checks: { "the busiest disk is within 25% of the mean": isEven } };
}

export async function skewOfKafka(): Promise<Outcome> {
  await using cleanup = new AsyncDisposableStack();
  const { diskMegabytes, diskBytesPerSecond } = skewLimits;
  const disks = Array.from({ length: 7 }, () =>
    cleanup.use(new Disk(diskMegabytes, diskBytesPerSecond)),
  );
  const kafka = await KafkaCluster.start(7, (id) => ({
    dataDir: elementAt(disks, id - 1).dataDir,
  }));
  cleanup.defer(() => kafka.dispose());
  console.error("  writing");
  const client = new Client({ bootstrap: [kafka.server(1).address], retryMs: 120_000 });
  cleanup.defer(() => client.close());
  await client.admin.createTopic({ name: topic, partitions: skewPartitions, replicas: 3 });
  // Seven JVMs on two cores need large batches. With fixed replicas, the shares do not depend on them.
  const loads = await writeSkewed(client, topic, disks, { totalBytes: 100e6, lingerMs: 500 });
  return { figures: figuresOf("kafka", loads), checks: {} };
}

export async function faults(): Promise<Outcome> {
  await using cluster = await LimitedCluster.start(7, {
    diskMegabytes: 1024,
    diskBytesPerSecond: 20e6,
  });
  const { operator, disks } = cluster;
  await cluster.createTopic(topic, 1, striped);
  const [dead = 0, slow = 0, full = 0] = await followersOf(cluster);
  const bytesPerSecond = 8e6;
  const writer = new Writer(operator.client, { topic, recordBytes, bytesPerSecond });
  const inject = {
    dead: () => operator.cluster.server(dead).kill9(),
    slow: () => disks.get(slow)?.limit(100e3),
    full: () => disks.get(full)?.volume.fill(),
  };
  const figures: Record<string, number> = {};
  const checks: Record<string, boolean> = {};
  await writer.write((bytes) => bytes >= 8e6);
  const faulty: number[] = [];
  for (const [name, id] of [
    ["dead", dead],
    ["slow", slow],
    ["full", full],
  ] as const) {
    faulty.push(id);
    const startMs = performance.now();
    await writer.during(async () => {
      await inject[name]();
      await operator.until(`new records avoid node ${id}`, async () => {
        return (await operator.get<NodeDescription>(`/v1/nodes/${id}`)).assignedCount === 0;
      });
      figures[`${name}.avoided_after_s`] = (performance.now() - startMs) / 1000;
    });
    const before = writer.bytes;
    const written = await cluster.growth("topic_disk_bytes", async () => {
      await writer.write((bytes) => bytes >= 10e6);
      // The third replica may still be writing.
      await Bun.sleep(500);
    });
    const healthy = [...written].filter(([each]) => !faulty.includes(each));
    const replicas = total(new Map(healthy)) / (writer.bytes - before);
    figures[`${name}.replicas`] = replicas;
    checks[`healthy nodes store three replicas despite a ${name} node`] = replicas >= 3;
  }
  disks.get(slow)?.limit(0);
  checks["every record reads back identical"] = await writer.isIntact();
  return { figures, checks };
}
