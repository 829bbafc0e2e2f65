// Writes and reads 100,000 partitions on one node. Measures memory and file descriptors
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
import { publish, runRounds, type Side } from "../harness/rounds.ts";
import { rounded, slope } from "../harness/stats.ts";

const topicPrefix = "density-";
const topics = 10;
const partitionsDefault = 100_000;
const sizeBytes = 100;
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
async function addTopic(address: string, name: string, partitions: number) {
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

async function grow(address: string, pid: number, perTopic: number): Promise<readonly Point[]> {
  const points: Point[] = [];
  for (let index = 0; index < topics; index += 1) {
    await addTopic(address, `${topicPrefix}${index}`, perTopic);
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
  const { rate: requestsPerSecond, quick } = options;
  const warmupCount = requestsPerSecond * warmupSeconds;
  const seconds = quick ? quickSecondsPerRun : secondsPerRun;
  const count = requestsPerSecond * seconds + warmupCount;
  const topic = `${topicPrefix}0`;
  return {
    name,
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

export async function benchDensity(options: Options): Promise<void> {
  const { durability, settings } = options;
  const perTopic = Math.ceil(
    (options.count ?? (options.quick ? 1000 : partitionsDefault)) / topics,
  );
  const launchConfig = prepareSystem("pyralog", { durability, settings });
  const { child, address } = await startUntilAcknowledged(launchConfig);
  const one = await startSystem("pyralog", { durability, settings });
  try {
    await addTopic(one.address, `${topicPrefix}0`, 1);
    const points = await grow(address, child.pid, perTopic);
    const sides = [
      latencySide("pyralog", address, options, { topics, partitions: perTopic }),
      latencySide("one", one.address, options, { topics: 1, partitions: 1 }),
    ];
    for (const side of sides) await side.measure(-1);
    const runs = await runRounds(sides, options);
    const rssSlope = slope(
      points.map((point) => point.partitions),
      points.map((point) => point.rssBytes),
    );
    const figures = {
      rss_bytes_per_partition: rssSlope,
      rss_mb: (points.at(-1)?.rssBytes ?? Number.NaN) / 1e6,
      descriptors: Math.max(...points.map((point) => point.descriptors)),
      ...(await restarts(launchConfig, () => child.stop())),
    };
    const all = new Map(runs).set("node", [{ figures, quiet: true }]);
    publish(all, options, { partitions: perTopic * topics, rate: options.rate });
  } finally {
    await child.stop();
    await one.stop();
    removeScratchDir(launchConfig.folder);
  }
}
