// How many partitions a cluster of three carries (shape D1). Each number is tried on a new cluster, half
// as many again as the last: every partition takes a record, a steady load is spread over all of them
// with half of it on a hundredth, and then a node dies that leads a third of them. What is too much is
// what makes clients wait, memory or descriptors run out, or the death of a node last.
//
// The partitions of one side that fails over too slowly at any number are counted without that limit as
// well, so that it can still be compared.

import { readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { Client } from "../../src/client/client.ts";
import type { Producer } from "../../src/client/producer.ts";
import { FreshClusters } from "../harness/fresh_clusters.ts";
import { KafkaClient } from "../kafka_client.ts";
import type { Options } from "../harness/options.ts";
import type { Peer } from "../systems/system.ts";
import { type PeerName, startPeer, strategies, type Strategy } from "../systems/systems.ts";
import { descriptorCount, treeRssBytes } from "../../test/harness/proc.ts";
import { publish } from "../report/report.ts";
import { type Figures, runRounds, type Side } from "../harness/rounds.ts";
import { metadataLeader } from "../harness/servers.ts";
import { rounded, shareWithin } from "../harness/stats.ts";

const subject: Strategy = "per_record_coordinator";
const topic = "carried";
const clusterNodes = 3;
const partitionsFirst = 1_000;
const partitionsMost = 60_000;
const growth = 1.5;
const secondsPerRun = 5;
const quickSecondsPerRun = 2;
const hotShare = 0.01;
const sizeBytes = 1024;

/** What a number of partitions must stay within, each by its figure. */
const limits = { p99_ms: 20, failover_ms: 1_000, rss_mb: 2_048, descriptors_share: 0.5 } as const;
const figures = ["p99_ms", "failover_ms", "rss_mb", "descriptors_share"] as const;

type Point = Readonly<Record<(typeof figures)[number] | "partitions", number>>;

/** One record to each of `partitions`; resolves when all are acknowledged. */
async function writeEach(producer: Producer, partitions: readonly number[]): Promise<void> {
  const value = crypto.getRandomValues(new Uint8Array(sizeBytes));
  const refused: Error[] = [];
  for (const partition of partitions) {
    producer.enqueue({ topic, partition, value }, (error) => {
      if (error !== null) refused.push(error);
    });
    await producer.room();
  }
  await producer.flush();
  if (refused[0] !== undefined) throw refused[0];
}

/** Milliseconds within which 99 of 100 records were acknowledged, at a rate that does not wait. */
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
      const among = sent % 2 === 0 ? hot : partitions;
      producer.enqueue({ topic, partition: Math.floor(Math.random() * among), value }, (error) => {
        millis.push(error === null ? performance.now() - dueMs : Number.POSITIVE_INFINITY);
      });
    }
    await Bun.sleep(1);
  }
  await producer.flush();
  return shareWithin(millis, 0.99);
}

function descriptorsMax(pid: number): number {
  const [, most] = /Max open files\s+(\d+)/.exec(readFileSync(`/proc/${pid}/limits`, "utf8")) ?? [];
  return Number(most);
}

/** Until each partition that the dead node led has taken a record again. */
async function failover(peer: Peer, producer: Producer): Promise<number> {
  const client = await KafkaClient.connect(peer.address);
  const { leaders = [] } = (await client.metadata([topic])).topics[0] ?? {};
  client.close();
  const victim = [3, 2].find((node) => node !== metadataLeader(peer)) ?? 3;
  const led = [...leaders.keys()].filter((partition) => leaders[partition] === victim);
  const startMs = performance.now();
  peer.members[victim - 1]?.kill("SIGKILL");
  await writeEach(producer, led);
  return performance.now() - startMs;
}

async function pointOf(
  peer: Peer,
  partitions: number,
  configs: Readonly<Record<string, string>>,
  options: Options,
): Promise<Point> {
  const bootstrap = peer.members.map(({ address }) => address);
  const client = new Client({ bootstrap, retryMs: 120_000 });
  try {
    const replicas = peer.copies ?? 1;
    await client.admin.createTopic({ name: topic, partitions, replicas, configs });
    const producer = client.producer({ lingerMs: 0 });
    await writeEach(producer, [...Array(partitions).keys()]);
    const p99 = await steadyP99(producer, partitions, options);
    const pids = peer.members.map(({ pid }) => pid);
    const rss = Math.max(...pids.map(treeRssBytes));
    const descriptors = Math.max(...pids.map((pid) => descriptorCount(pid) / descriptorsMax(pid)));
    const failover_ms = await failover(peer, producer);
    return {
      ...{ partitions, p99_ms: p99, failover_ms, rss_mb: rss / 1e6 },
      descriptors_share: descriptors,
    };
  } finally {
    await client.close();
  }
}

/** Steps up until something else than the failover is too much. */
async function carried(most: number, measure: (count: number) => Promise<Figures>) {
  let isWithin = true;
  let within = 0;
  let withoutFailover = 0;
  let last: Figures = {};
  for (let count = partitionsFirst; count <= most; count = Math.round(count * growth)) {
    last = await measure(count);
    const shown = Object.entries(last).map(([name, value]) => `${name} ${rounded(value)}`);
    console.error(`  ${shown.join("  ")}`);
    const broken = figures.filter((name) => (last[name] ?? 0) > limits[name]);
    isWithin &&= broken.length === 0;
    if (isWithin) within = count;
    if (broken.some((name) => name !== "failover_ms")) break;
    withoutFailover = count;
  }
  return { ...last, partitions: within, partitions_without_failover: withoutFailover };
}

export async function benchCarried(given: Options, command: string): Promise<void> {
  const options = { ...given, nodes: clusterNodes, copies: clusterNodes };
  const { durability, settings, nodes, copies, peers } = options;
  const clusters = new FreshClusters();
  const side = (name: Strategy | PeerName, ofPeer: PeerName, strategy: Strategy | null): Side => {
    const own = strategy === null ? {} : { "pyralog.copyset.strategy": strategy };
    const start = () => startPeer(ofPeer, { durability, settings, nodes, copies });
    const one = async (count: number): Promise<Figures> => {
      const measure = (peer: Peer) =>
        pointOf(peer, count, { ...peer.topicConfigs, ...own }, options);
      const cluster = clusters.side({ name, start, measure });
      await cluster.prepare(count);
      return cluster.measure(count);
    };
    const most = options.partitions ?? partitionsMost;
    return { name, prepare: () => Promise.resolve(), measure: () => carried(most, one) };
  };
  const own = [subject, ...strategies.filter((name) => name !== subject)];
  const sides = [
    ...own.map((name) => side(name, options.subject, name)),
    ...peers.map((name) => side(name, name, null)),
  ];
  const runs = await runRounds(sides, options);
  publish({
    options,
    folder: tmpdir(),
    shape: { name: "D1", size: sizeBytes, rate: options.rate, strategy: subject },
    ours: clusters.report(subject, runs),
    others: [...own.slice(1), ...peers].map((name) => clusters.report(name, runs)),
    compared: { partitions: "rate", partitions_without_failover: "rate" },
    extra: { limits },
    command,
  });
}
