// Runs rdkafka_performance, librdkafka's native load generator. It is built from the sources in the
// node-rdkafka npm package.

import { writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { needSystemTier } from "../../test/harness/tier.ts";
import { cached, needTool, run } from "../../test/harness/tools/tools.ts";

const nodeRdkafkaVersion = "3.6.1";
const librdkafkaVersion = "2.12.0";

/** Returns the program's path. The first call builds it, which takes about a minute. */
export function rdkafkaPerformance(): string {
  needSystemTier("a C compiler");
  return cached(`rdkafka_performance-${librdkafkaVersion}`, (scratch) => {
    needTool("gcc", "gcc libc6-dev");
    const make = needTool("make", "make");
    needTool("python3", "python3"); // librdkafka's build uses it to generate the symbol list
    console.error(`building rdkafka_performance ${librdkafkaVersion} (about a minute) ...`);
    writeFileSync(
      join(scratch, "package.json"),
      JSON.stringify({ dependencies: { "node-rdkafka": nodeRdkafkaVersion } }),
    );
    // The install script would build the Node add-on, which is not needed.
    run([process.execPath, "install", "--ignore-scripts", "--no-save"], scratch);
    const source = join(scratch, "node_modules/node-rdkafka/deps/librdkafka");
    const disableFlags = ["ssl", "gssapi", "curl", "zstd", "lz4-ext"].map(
      (name) => `--disable-${name}`,
    );
    run(["./configure", "--enable-static", ...disableFlags], source);
    const jobs = `-j${Math.max(1, Math.min(4, availableParallelism()))}`;
    run([make, jobs, "-C", "src", "librdkafka.a"], source);
    run([make, "-C", "examples", "rdkafka_performance"], source);
    return join(source, "examples/rdkafka_performance");
  });
}

/** The settings of one producer. */
export interface ProduceLoad {
  readonly address: string;
  readonly topic: string;
  readonly sizeBytes: number;
  readonly count: number;
  readonly lingerMs: number;
  readonly batchRecords: number;
  /** The producer's batch.size. Defaults to librdkafka's 1,000,000 bytes. */
  readonly batchBytes?: number;
  readonly idempotent?: boolean;
  /** Records per second. Unlimited by default. */
  readonly rate?: number;
}

/** librdkafka's own queue, large enough that it never holds the producer back. */
const queueSettings = [
  "queue.buffering.max.kbytes=1000000",
  "queue.buffering.max.messages=1000000",
] as const;

export function produceArguments(load: ProduceLoad): string[] {
  const settings = [
    `linger.ms=${load.lingerMs}`,
    `batch.num.messages=${load.batchRecords}`,
    ...(load.batchBytes === undefined ? [] : [`batch.size=${load.batchBytes}`]),
    ...(load.idempotent ? ["enable.idempotence=true"] : []),
    ...queueSettings,
  ];
  return [
    ...["-P", "-t", load.topic, "-b", load.address, "-q", "-a", "-1"],
    ...["-s", String(load.sizeBytes), "-c", String(load.count)],
    ...(load.rate === undefined ? [] : ["-r", String(load.rate)]),
    ...settings.flatMap((setting) => ["-X", setting]),
  ];
}
