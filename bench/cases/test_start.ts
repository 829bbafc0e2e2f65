// Measures what a test waits for: the time from `start()` of the npm package until a kafkajs
// consumer group has the first record of a new topic. Formatting Kafka's data directory is not
// counted, and its client retries every 10 ms instead of backing off. It then measures `reset()`
// with that group and ten topics.

import { copyFileSync, existsSync, mkdirSync, symlinkSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { Kafka, logLevel, Partitioners, type RetryOptions } from "kafkajs";
import type { start } from "../../release/packages/npm/index.d.ts";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures, type Side } from "../harness/rounds.ts";
import { UsageError } from "../harness/usage_error.ts";
import { prepare as prepareKafka } from "../systems/kafka.ts";
import { startServer } from "../systems/system.ts";

const root = join(import.meta.dir, "../..");
const topic = "orders";
const eagerRetries = { initialRetryTime: 10, maxRetryTime: 10, multiplier: 1, retries: 10_000 };

/** Loads the package's module from `folder`, with `dist/pyralog` as its platform package. */
function loadPackage(folder: string): { start: typeof start } {
  const executable = join(root, "dist/pyralog");
  if (!existsSync(executable)) throw new UsageError(`${executable} is missing; run bun run build`);
  const platform = join(folder, `node_modules/pyralog-${process.platform}-${process.arch}`);
  mkdirSync(platform, { recursive: true });
  symlinkSync(executable, join(platform, "pyralog"));
  copyFileSync(join(root, "release/packages/npm/index.js"), join(folder, "index.cjs"));
  return createRequire(import.meta.url)(join(folder, "index.cjs"));
}

/** Produces a record to a topic that is created on first use, and consumes it in a group. */
async function consumeFirstRecord(
  brokers: string[],
  startMs: number,
  retry: RetryOptions = {},
): Promise<Figures> {
  const readyMs = performance.now() - startMs;
  const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING, retry });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner, retry });
  const consumer = kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 100, retry });
  try {
    await producer.connect();
    await producer.send({ topic, messages: [{ value: "order-1" }] });
    await consumer.subscribe({ topics: [topic], fromBeginning: true });
    const consumed = Promise.withResolvers<number>();
    await consumer.run({ eachMessage: async () => consumed.resolve(performance.now()) });
    return { ready_ms: readyMs, first_record_ms: (await consumed.promise) - startMs };
  } finally {
    await Promise.all([producer.disconnect(), consumer.disconnect()]);
  }
}

const kafkaSide: Side = {
  name: "kafka",
  async measure() {
    // The same as in a test cluster. Kafka's default of 50 partitions takes longer.
    const config = prepareKafka({ extra: { "offsets.topic.num.partitions": "3" } });
    const startMs = performance.now();
    const server = await startServer(config, 120_000);
    try {
      return await consumeFirstRecord([server.address], startMs, eagerRetries);
    } finally {
      await server.stop();
    }
  },
};

export async function benchTestStart(options: Options): Promise<void> {
  const folder = scratchDir("package");
  const pyralog = loadPackage(folder);
  const pyralogSide: Side = {
    name: "pyralog",
    async measure() {
      const startMs = performance.now();
      await using cluster = await pyralog.start({ topics: { [topic]: 1 } });
      const figures = await consumeFirstRecord(cluster.brokers, startMs);
      for (let i = 1; i < 10; i += 1) await cluster.createTopic(`${topic}-${i}`, 3);
      const resetStartMs = performance.now();
      await cluster.reset();
      return { ...figures, reset_ms: performance.now() - resetStartMs };
    },
  };
  const sides = [pyralogSide, ...options.systems.map(() => kafkaSide)];
  await compare(sides, { ...options, durability: "os" });
  removeScratchDir(folder);
}
