// Measures what a test waits for: the time from `start()` of the npm package until a kafkajs
// consumer group has the first record of a new topic.

import { copyFileSync, existsSync, mkdirSync, symlinkSync } from "node:fs";
import { createRequire } from "node:module";
import { join } from "node:path";
import { Kafka, logLevel, Partitioners } from "kafkajs";
import type { start } from "../../release/packages/npm/index.d.ts";
import { removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
import type { Options } from "../harness/options.ts";
import { compare } from "../harness/rounds.ts";
import { UsageError } from "../harness/usage_error.ts";

const root = join(import.meta.dir, "../..");
const topic = "orders";

/** Loads the package's module from `folder`, with `executable` as its platform package. */
function loadPackage(folder: string, executable: string): { start: typeof start } {
  if (!existsSync(executable)) throw new UsageError(`${executable} is missing; run bun run build`);
  const platform = join(folder, `node_modules/pyralog-${process.platform}-${process.arch}`);
  mkdirSync(platform, { recursive: true });
  symlinkSync(executable, join(platform, "pyralog"));
  copyFileSync(join(root, "release/packages/npm/index.js"), join(folder, "index.cjs"));
  return createRequire(import.meta.url)(join(folder, "index.cjs"));
}

/** Produces a record, and returns the time at which a group has consumed it. */
async function consumeFirstRecord(brokers: string[]): Promise<number> {
  const kafka = new Kafka({ brokers, logLevel: logLevel.NOTHING });
  const producer = kafka.producer({ createPartitioner: Partitioners.DefaultPartitioner });
  const consumer = kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 100 });
  try {
    await producer.connect();
    await producer.send({ topic, messages: [{ value: "order-1" }] });
    await consumer.subscribe({ topics: [topic], fromBeginning: true });
    const consumed = Promise.withResolvers<number>();
    await consumer.run({ eachMessage: async () => consumed.resolve(performance.now()) });
    return await consumed.promise;
  } finally {
    await Promise.all([producer.disconnect(), consumer.disconnect()]);
  }
}

export async function benchTestStart(options: Options): Promise<void> {
  const folder = scratchDir("package");
  const pyralog = loadPackage(folder, options.executable ?? join(root, "dist/pyralog"));
  const measure = async () => {
    const startMs = performance.now();
    await using cluster = await pyralog.start({ topics: { [topic]: 1 } });
    return { first_record_ms: (await consumeFirstRecord(cluster.brokers)) - startMs };
  };
  await compare([{ name: "pyralog", measure }], options);
  removeScratchDir(folder);
}
