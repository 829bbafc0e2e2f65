// Finds how many partitions a three-node cluster supports. Each step starts a new
// cluster with 50% more partitions, writes to every partition, applies a steady load with half of
// it on 1% of the partitions, and then kills a node. A step fails if latency, memory, file
// descriptors or failover time exceed their limits.
//
// A second result ignores the failover limit, so that systems with slow failover can be compared.

import { readFileSync } from "node:fs";
import { Client } from "../../src/client/client.ts";
import type { Producer } from "../../src/client/producer.ts";
import { freshClusterSide } from "../harness/fresh_clusters.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import type { Options } from "../harness/options.ts";
import type { System } from "../systems/system.ts";
import { type SystemName, startSystem, strategies, type Strategy } from "../systems/systems.ts";
import { descriptorCount, treeRssBytes } from "../../test/harness/process/proc.ts";
import { type Figures, compare, type Side } from "../harness/rounds.ts";
import { controllerOf } from "../harness/servers.ts";
import { rounded, percentile } from "../harness/stats.ts";

const topic = "carried";
const partitionsFirst = 1_000;
const partitionsMax = 60_000;
const growth = 1.5;
const secondsPerRun = 5;
const quickSecondsPerRun = 2;
const hotShare = 0.01;
const sizeBytes = 1024;

/** A partition count is supported if every figure stays within its limit. */
const limits = { p99_ms: 20, failover_ms: 1_000, rss_mb: 2_048, descriptors_share: 0.5 } as const;
const figures = ["p99_ms", "failover_ms", "rss_mb", "descriptors_share"] as const;

type Point = Readonly<Record<(typeof figures)[number] | "partitions", number>>;

/** One record to each of `partitions`; resolves when all are acknowledged. */
async function writeEach(producer: Producer, partitions: readonly number[]): Promise<void> {
  const value = crypto.getRandomValues(new Uint8Array(sizeBytes));
  const errors: Error[] = [];
  for (const partition of partitions) {
    producer.enqueue({ topic, partition, value }, (error) => {
      if (error !== null) errors.push(error);
    });
    await producer.waitForCapacity();
  }
  await producer.flush();
  if (errors[0] !== undefined) throw errors[0];
}

/** Returns the p99 acknowledgment latency in ms under open-loop load. */
async function steadyP99(
  producer: Producer,
  partitions: number,
  { rate, quick }: Options,
): Promise<number> {
  const value = crypto.getRandomValues(new Uint8Array(sizeBytes));
  const hot = Math.ceil(partitions * hotShare);
  const count = rate * (quick ? quickSecondsPerRun : secondsPerRun);
  const millis: number[] = [];
  const startMs = performance.now();
  for (let sent = 0; sent < count; ) {
    for (const due = ((performance.now() - startMs) / 1000) * rate; sent < due; sent += 1) {
      const dueMs = startMs + (sent / rate) * 1000;
      const range = sent % 2 === 0 ? hot : partitions;
      producer.enqueue({ topic, partition: Math.floor(Math.random() * range), value }, (error) => {
        millis.push(error === null ? performance.now() - dueMs : Number.POSITIVE_INFINITY);
      });
    }
    await Bun.sleep(1);
  }
  await producer.flush();
  return percentile(millis, 0.99);
}

function descriptorsMax(pid: number): number {
  const [, max] = /Max open files\s+(\d+)/.exec(readFileSync(`/proc/${pid}/limits`, "utf8")) ?? [];
  return Number(max);
}

/** Kills a node and returns the ms until all partitions that it led accept records again. */
async function failover(system: System, producer: Producer): Promise<number> {
  const client = await KafkaClient.connect(system.address);
  const { leaders } = await client.leaders(topic);
  client.close();
  const victim = [3, 2].find((node) => node !== controllerOf(system)) ?? 3;
  const affected = [...leaders.keys()].filter((partition) => leaders[partition] === victim);
  const startMs = performance.now();
  system.members[victim - 1]?.kill("SIGKILL");
  await writeEach(producer, affected);
  return performance.now() - startMs;
}

async function measurePoint(
  system: System,
  partitions: number,
  configs: Readonly<Record<string, string>>,
  options: Options,
): Promise<Point> {
  const bootstrap = system.members.map(({ address }) => address);
  const client = new Client({ bootstrap, retryMs: 120_000 });
  try {
    const replicas = system.replicationFactor ?? 1;
    await client.admin.createTopic({ name: topic, partitions, replicas, configs });
    const producer = client.producer({ lingerMs: 0 });
    await writeEach(producer, [...Array(partitions).keys()]);
    const p99 = await steadyP99(producer, partitions, options);
    const pids = system.members.map(({ pid }) => pid);
    const rss = Math.max(...pids.map(treeRssBytes));
    const descriptors = Math.max(...pids.map((pid) => descriptorCount(pid) / descriptorsMax(pid)));
    const failover_ms = await failover(system, producer);
    return {
      ...{ partitions, p99_ms: p99, failover_ms, rss_mb: rss / 1e6 },
      descriptors_share: descriptors,
    };
  } finally {
    await client.close();
  }
}

/** Increases the partition count until a limit other than failover time is exceeded. */
async function findCapacity(max: number, measure: (count: number) => Promise<Figures>) {
  let isWithin = true;
  let within = 0;
  let withoutFailover = 0;
  let last: Figures = {};
  for (let count = partitionsFirst; count <= max; count = Math.round(count * growth)) {
    last = await measure(count);
    const labels = Object.entries(last).map(([name, value]) => `${name} ${rounded(value)}`);
    console.error(`  ${labels.join("  ")}`);
    const exceeded = figures.filter((name) => (last[name] ?? 0) > limits[name]);
    isWithin &&= exceeded.length === 0;
    if (isWithin) within = count;
    if (exceeded.some((name) => name !== "failover_ms")) break;
    withoutFailover = count;
  }
  return { ...last, partitions: within, partitions_without_failover: withoutFailover };
}

export async function benchPartitionCapacity(options: Options): Promise<void> {
  const side = (
    name: Strategy | SystemName,
    systemName: SystemName,
    strategy: Strategy | null,
  ): Side => {
    const own = strategy === null ? {} : { "pyralog.copyset.strategy": strategy };
    const start = () => startSystem(systemName, options);
    const measureCount = async (count: number): Promise<Figures> => {
      const measure = (system: System) =>
        measurePoint(system, count, { ...system.topicConfigs, ...own }, options);
      const cluster = freshClusterSide({ name, start, measure });
      await cluster.prepare?.(count);
      return cluster.measure(count);
    };
    const max = options.count ?? (options.quick ? partitionsFirst : partitionsMax);
    return {
      name,
      measure: () => findCapacity(max, measureCount),
    };
  };
  const sides = [
    ...strategies.map((name) => side(name, "pyralog", name)),
    ...options.systems.map((name) => side(name, name, null)),
  ];
  await compare(sides, options, { size: sizeBytes, rate: options.rate, limits });
}
