// Writes and reads 100,000 partitions on one node (shape S8). Measures memory and file descriptors
// per partition, produce latency compared with a single partition, and restart time. Ten topics are
// added in turn, so the per-partition cost is a slope over ten points.

import { removeScratchDir } from "../../test/harness/process/child.ts";
import { startUntilAcknowledged } from "../harness/first_ack.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { singleRecordBatch } from "../../test/harness/kafka/batch.ts";
import { latencyFigures, measureLatency } from "../load/open_loop.ts";
import type { Options } from "../harness/options.ts";
import type { LaunchConfig } from "../systems/system.ts";
import { prepareSystem, startSystem } from "../systems/systems.ts";
import { descriptorCount, treeRssBytes } from "../../test/harness/process/proc.ts";
import { publish, type SideReport, sideReport } from "../report/report.ts";
import { runRounds, type Side } from "../harness/rounds.ts";
import { rounded, slope } from "../harness/stats.ts";
import { UsageError } from "../harness/usage_error.ts";
import { benchPartitionCapacity } from "./partition_capacity.ts";

const topicPrefix = "density-";
const topics = 10;
const partitionsDefault = 100_000;
const sizeDefaultBytes = 100;
/** The pause before sampling memory. */
const pauseMs = 2_000;
const secondsPerRun = 10;
const quickSecondsPerRun = 2;
const warmupSeconds = 1;

interface Point {
  readonly partitions: number;
  readonly rssBytes: number;
  readonly descriptors: number;
}

/** Writes one record to every partition of one more topic and reads them all back. */
async function addTopic(address: string, name: string, partitions: number, sizeBytes: number) {
  const client = await KafkaClient.connect(address);
  try {
    await client.createTopic(name, partitions);
    const batch = singleRecordBatch(crypto.getRandomValues(new Uint8Array(sizeBytes)), Date.now());
    await client.produceEach(name, partitions, batch);
    const found = await client.countBatches(name, partitions);
    if (found !== partitions) throw new Error(`${name} has ${found} batches, not ${partitions}`);
  } finally {
    client.close();
  }
}

async function grow(
  address: string,
  pid: number,
  perTopic: number,
  sizeBytes: number,
): Promise<readonly Point[]> {
  const points: Point[] = [];
  for (let index = 0; index < topics; index += 1) {
    await addTopic(address, `${topicPrefix}${index}`, perTopic, sizeBytes);
    await Bun.sleep(pauseMs);
    const partitions = (index + 1) * perTopic;
    const rssBytes = treeRssBytes(pid);
    points.push({ partitions, rssBytes, descriptors: descriptorCount(pid) });
    console.error(`${partitions} partitions: RSS ${rounded(rssBytes / 1e6)} MB`);
  }
  return points;
}

function latencySide(
  name: "pyralog" | "one",
  address: string,
  options: Options,
  spread: { readonly topics: number; readonly partitions: number },
): Side {
  const { rate: requestsPerSecond, sizeBytes = sizeDefaultBytes, quick } = options;
  const warmupCount = requestsPerSecond * warmupSeconds;
  const seconds = quick ? quickSecondsPerRun : secondsPerRun;
  const count = (options.count ?? requestsPerSecond * seconds) + warmupCount;
  const topic = `${topicPrefix}0`;
  return {
    name,
    prepare: () => Promise.resolve(),
    async measure() {
      const load = { address, topic, sizeBytes, requestsPerSecond, count, warmupCount, spread };
      return latencyFigures(await measureLatency(load));
    },
  };
}

/** Measures the time to the first acknowledged record after a clean stop and after kill -9. */
async function restarts(launchConfig: LaunchConfig, stop: () => Promise<unknown>) {
  await stop();
  const clean = await startUntilAcknowledged(launchConfig, `${topicPrefix}0`);
  clean.child.kill("SIGKILL");
  await clean.child.exited;
  const killed = await startUntilAcknowledged(launchConfig, `${topicPrefix}0`);
  const descriptors = descriptorCount(killed.child.pid);
  await killed.child.stop();
  return {
    restart_clean_ms: rounded(clean.millis),
    restart_killed_ms: rounded(killed.millis),
    descriptors_after_restart: descriptors,
  };
}

export async function benchDensity(options: Options, command: string): Promise<void> {
  if (options.shape === "D1") return benchPartitionCapacity(options, command);
  if (options.systems.length > 0)
    throw new UsageError("S8 supports only Pyralog; use --shape D1 to compare systems");
  const { durability, settings, sizeBytes = sizeDefaultBytes } = options;
  const perTopic = Math.ceil((options.partitions ?? partitionsDefault) / topics);
  const launchConfig = prepareSystem(options.subject, { durability, settings }, true);
  const { child, address } = await startUntilAcknowledged(launchConfig);
  const one = await startSystem(options.subject, { durability, settings });
  try {
    await addTopic(one.address, `${topicPrefix}0`, 1, sizeBytes);
    const points = await grow(address, child.pid, perTopic, sizeBytes);
    const sides = [
      latencySide("pyralog", address, options, { topics, partitions: perTopic }),
      latencySide("one", one.address, options, { topics: 1, partitions: 1 }),
    ];
    for (const side of sides) await side.measure(-1);
    const runs = await runRounds(sides, options);
    const single: SideReport = { ...sideReport({ name: "one", system: one }, runs), name: "one" };
    const rssSlope = slope(
      points.map((point) => point.partitions),
      points.map((point) => point.rssBytes),
    );
    publish({
      options,
      folder: launchConfig.folder,
      shape: { name: "S8", partitions: perTopic * topics, size: sizeBytes, rate: options.rate },
      ours: sideReport({ name: "pyralog", system: launchConfig }, runs),
      others: [single],
      compared: { p50_us: "cost", p99_us: "cost" },
      extra: {
        rss_bytes_per_partition: rounded(rssSlope),
        rss_mb: points.map((point) => rounded(point.rssBytes / 1e6)),
        descriptors: points.map((point) => point.descriptors),
        ...(await restarts(launchConfig, () => child.stop())),
      },
      command,
    });
  } finally {
    await child.stop();
    await one.stop();
    removeScratchDir(launchConfig.folder);
  }
}
