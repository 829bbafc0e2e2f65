// Runs rdkafka_performance, librdkafka's native load generator. It is built from the sources in the
// node-rdkafka npm package, and every Kafka-compatible system gets the same client.

import { writeFileSync } from "node:fs";
import { availableParallelism } from "node:os";
import { join } from "node:path";
import { Child, output, removeScratchDir, scratchDir } from "../../test/harness/process/child.ts";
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
  /** Requests in flight per connection. Unlimited by default. */
  readonly inFlight?: number;
  readonly idempotent?: boolean;
  readonly codec?: string;
  /** Records per second. Unlimited by default. */
  readonly rate?: number;
}

export interface ConsumeLoad {
  readonly address: string;
  readonly topic: string;
  readonly partition: number;
  readonly count: number;
  /** More librdkafka settings, as KEY=VALUE. */
  readonly settings?: readonly string[];
}

export interface LoadResult {
  readonly records: number;
  readonly bytes: number;
  readonly seconds: number;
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
    ...(load.inFlight === undefined ? [] : [`max.in.flight=${load.inFlight}`]),
    ...queueSettings,
  ];
  return [
    ...["-P", "-t", load.topic, "-b", load.address, "-q", "-a", "-1"],
    ...["-s", String(load.sizeBytes), "-c", String(load.count)],
    ...(load.codec === undefined ? [] : ["-z", load.codec]),
    ...(load.rate === undefined ? [] : ["-r", String(load.rate)]),
    ...settings.flatMap((setting) => ["-X", setting]),
  ];
}

/** Fails unless every record was acknowledged. */
export async function produce(load: ProduceLoad): Promise<LoadResult> {
  // After its queue fills, the program may miscount by one and exit with 1 although nothing failed.
  // The delivered count is authoritative.
  const text = await runLoad(produceArguments(load), [0, 1]);
  // "% N messages produced (B bytes), D delivered (offset O, F failed) in T ms: ..."
  const pattern = /\((\d+) bytes\), (\d+) delivered \(offset \S+ (\d+) failed\) in (\d+)ms/;
  const [, bytes, delivered, failed, millis] = pattern.exec(text) ?? [];
  if (Number(delivered) !== load.count || Number(failed) !== 0) {
    throw new Error(`rdkafka_performance did not deliver ${load.count} records:\n${text}`);
  }
  return { records: load.count, bytes: Number(bytes), seconds: Number(millis) / 1000 };
}

/** Reads `count` records from the start of one partition. */
export async function consume(load: ConsumeLoad): Promise<LoadResult> {
  const settings = [
    "fetch.message.max.bytes=1048576",
    "queued.min.messages=1000000",
    ...(load.settings ?? []),
  ];
  const text = await runLoad([
    ...["-C", "-t", load.topic, "-p", String(load.partition), "-o", "beginning"],
    ...["-b", load.address, "-q", "-B", "1000", "-c", String(load.count)],
    ...settings.flatMap((setting) => ["-X", setting]),
  ]);
  // "% N messages (B bytes) consumed in T ms: ..."
  const found = /% (\d+) messages \((\d+) bytes\) consumed in (\d+)ms/.exec(text);
  const [, records, bytes, millis] = found ?? [];
  if (Number(records) < load.count || found === null) {
    throw new Error(`rdkafka_performance did not consume ${load.count} records:\n${text}`);
  }
  return { records: Number(records), bytes: Number(bytes), seconds: Number(millis) / 1000 };
}

/** A run that takes longer than this is stuck. */
const runMsMax = 180_000;

function runLoad(args: readonly string[], codes: readonly number[] = [0]): Promise<string> {
  return output([rdkafkaPerformance(), ...args], { timeoutMs: runMsMax, codes });
}

/** Splits the load among several producers. The duration is that of the slowest. */
export async function produceInParallel(load: ProduceLoad, producers: number): Promise<LoadResult> {
  const countPerProducer = Math.ceil(load.count / producers);
  const rate = load.rate === undefined ? {} : { rate: Math.ceil(load.rate / producers) };
  const results = await Promise.all(
    Array.from({ length: producers }, () => produce({ ...load, ...rate, count: countPerProducer })),
  );
  return {
    records: results.reduce((sum, each) => sum + each.records, 0),
    bytes: results.reduce((sum, each) => sum + each.bytes, 0),
    seconds: Math.max(...results.map((each) => each.seconds)),
  };
}

/** Starts a producer that ignores delivery failures and runs until killed. */
export function backgroundProducer(load: ProduceLoad): { kill(): Promise<void> } {
  const folder = scratchDir("producer");
  const child = new Child({
    command: [rdkafkaPerformance(), ...produceArguments(load)],
    logPath: join(folder, "producer.log"),
  });
  return {
    async kill() {
      child.kill("SIGKILL");
      await child.exited;
      removeScratchDir(folder);
    },
  };
}
