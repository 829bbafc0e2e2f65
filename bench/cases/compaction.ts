// The cost of key compaction: server CPU per megabyte of log, and produce latency on another topic
// while the cleaner runs unthrottled. Each is measured on a pass of its own, over one partition with
// 20 records per key, 20% tombstones and 16 KB batches.

import { appendFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { alterConfigs, fetchPartition } from "../../test/harness/kafka/apis.ts";
import { readBatches } from "../../test/harness/kafka/batch.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import { kcat } from "../../test/harness/tools/kcat.ts";
import { until } from "../../test/harness/until.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, compare, type Side } from "../harness/rounds.ts";
import { replaceTopic, type Server, withServers } from "../harness/servers.ts";
import { type Latency, measureLatency, mergedPercentileMicros } from "../load/open_loop.ts";
import type { System } from "../systems/system.ts";

const Resource = { topic: 2, broker: 4 } as const;
const recordsPerKey = 20;
const latencyTopic = "latency";
/** Latency is sampled in windows of this length for as long as a pass runs. */
const windowSeconds = 0.1;
const baselineWindows = 10;

interface Load {
  readonly path: string;
  /** Of the latency probe, in requests per second. */
  readonly rate: number;
}

/** Writes "key:value" lines of about 100 bytes. An empty value is a tombstone. */
function writeUpdates(path: string, count: number): void {
  for (let first = 0; first < count; first += 50_000) {
    const lines = Array.from({ length: Math.min(50_000, count - first) }, (_, i) => {
      const draw = (field: string, range: number) => Bun.hash.xxHash32(field, first + i) % range;
      const value = `{"version":${first + i},"balance":${draw("balance", 1e9)},"session":${draw("session", 1e9)},"status":"active","plan":"standard"}`;
      return `account-${draw("key", Math.ceil(count / recordsPerKey))}:${draw("delete", 5) === 0 ? "" : value}\n`;
    });
    appendFileSync(path, lines.join(""));
  }
}

class CompactionSide implements Side {
  readonly name: string;
  readonly #system: System;
  readonly #connection: Connection;
  readonly #load: Load;
  #previousRound: number | undefined;

  constructor({ name, system }: Server, connection: Connection, load: Load) {
    this.name = name;
    this.#system = system;
    this.#connection = connection;
    this.#load = load;
  }

  async prepare(round: number): Promise<void> {
    const previous = this.#previousRound;
    this.#previousRound = round;
    if (previous === undefined) {
      await this.#configure(Resource.broker, "", { "log.cleaner.backoff.ms": "20" });
      await replaceTopic(this.#system, latencyTopic, 1, undefined);
    }
    for (const purpose of ["cpu", "load"]) {
      const topic = `${purpose}${round}`;
      await replaceTopic(
        this.#system,
        topic,
        1,
        previous === undefined ? undefined : `${purpose}${previous}`,
      );
      await this.#configure(Resource.topic, topic, { "flush.messages": "1000000000" });
      const flags = ["-P", "-t", topic, "-K:", "-Z", "-X", "batch.size=16384"];
      await kcat(this.#system.address, [...flags, "-l", this.#load.path]);
      // Kafka rolls the segment at the next append. One segment is replaced in one step.
      await this.#configure(Resource.topic, topic, { "segment.ms": "1" });
      await Bun.sleep(200);
      await kcat(this.#system.address, flags, "last:record\n");
    }
  }

  async measure(round: number): Promise<Figures> {
    const idle: Latency[] = [];
    while (idle.length < baselineWindows) idle.push(await this.#sampleLatency());
    const cleaning: Latency[] = [];
    await this.#compact(`load${round}`, async () => cleaning.push(await this.#sampleLatency()));
    const [startCpu, startMs] = [this.#system.cpuSeconds(), performance.now()];
    await this.#compact(`cpu${round}`, () => Bun.sleep(50));
    const megabytes = statSync(this.#load.path).size / 1e6;
    const [idleP99, cleaningP99] = [
      mergedPercentileMicros(idle, 0.99),
      mergedPercentileMicros(cleaning, 0.99),
    ];
    return {
      mb_per_cpu_s: megabytes / (this.#system.cpuSeconds() - startCpu),
      mb_per_s: (1000 * megabytes) / (performance.now() - startMs),
      idle_p99_us: idleP99,
      cleaning_p99_us: cleaningP99,
      p99_ratio: cleaningP99 / idleP99,
    };
  }

  /** Turns compaction on, and repeats `meanwhile` until the first batch has been removed. */
  async #compact(topic: string, meanwhile: () => Promise<unknown>): Promise<void> {
    await this.#configure(Resource.topic, topic, { "cleanup.policy": "compact" });
    await until(`${this.name} has compacted ${topic}`, async () => {
      await meanwhile();
      const { bytes } = await fetchPartition(this.#connection, topic, 0, 0, {
        partitionMaxBytes: 1,
      });
      return (readBatches(bytes)[0]?.baseOffset ?? 0) > 0;
    });
  }

  #sampleLatency(): Promise<Latency> {
    const { rate } = this.#load;
    const warmupCount = 5;
    const count = warmupCount + Math.ceil(rate * windowSeconds);
    return measureLatency({
      address: this.#system.address,
      topic: latencyTopic,
      sizeBytes: 100,
      requestsPerSecond: rate,
      count,
      warmupCount,
    });
  }

  async #configure(resource: number, name: string, configs: Record<string, string>): Promise<void> {
    const changes = Object.entries(configs).map(([key, value]) => [key, "set", value] as const);
    const { error, message } = await alterConfigs(this.#connection, resource, name, changes);
    if (error !== 0) throw new Error(`${this.name} rejected a config: ${message}`);
  }
}

/** Megabytes count the keys and values before compaction. */
export async function benchCompaction(options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 200_000 : 2_000_000);
  const folder = scratchDir("updates");
  const connections: Connection[] = [];
  try {
    const load = { path: join(folder, "updates.txt"), rate: options.rate };
    writeUpdates(load.path, count);
    await withServers(options, async (ours, others) => {
      const sides: Side[] = [];
      for (const server of [ours, ...others]) {
        const connection = await Connection.open(server.system.address);
        connections.push(connection);
        const side = new CompactionSide(server, connection, load);
        sides.push(side);
        // An unmeasured round lets the JIT compilers finish.
        await side.prepare(-1);
        await side.measure(-1);
      }
      await compare(sides, options, { count, rate: options.rate });
    });
  } finally {
    for (const connection of connections) connection.close();
    removeScratchDir(folder);
  }
}
