// Runs steady load on topics with short retention and checks that disk use, memory and file
// descriptors do not grow. Prints a JSON summary and exits with 1 if they do, or if the load
// falls short of its rate.
//
//   bun bench/endurance/soak.ts [--minutes 46] [--warmup 22] [--mb-per-s 16] [--consumers 1]
//                          [--record-bytes 1024] [--set section.key=value]...
//                          [--subject pyralog|kafka]
//
// One topic has time-based retention, a producer and a consumer group. The other has size-based
// retention and an idempotent producer. The group matters because its committed offsets outlive the
// expired records stored alongside them.

import { readdirSync, readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { coordinatorSegmentMsMax } from "../../src/limits/limits.ts";
import { Child, exitOnSignals } from "../../test/harness/process/child.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { earliest, latest } from "../../test/harness/kafka/apis.ts";
import { kcatCommand } from "../../test/harness/tools/kcat.ts";
import { describeMachine } from "../../test/harness/process/machine.ts";
import { start as startKafka } from "../systems/kafka.ts";
import type { System } from "../systems/system.ts";
import { start as startNode } from "../systems/pyralog.ts";
import { descriptorCount } from "../../test/harness/process/proc.ts";
import { metricsPort } from "../harness/metrics.ts";
import { median, rounded, slope } from "../harness/stats.ts";
import { memoryParts, type ResidentMemory, splitResidentMemory } from "./resident_memory.ts";

const partitions = 6;
const sampleSeconds = 5;
const retentionSeconds = 60;
/**
 * Maximum growth after the warm-up that counts as flat, as a fraction of the median. Native memory
 * takes about 45 minutes to level off, so look for a slow leak with `--minutes 120 --warmup 60`.
 */
const driftMax = { disk: 0.01, rss: 0.05 };
/** Retention and a merge may each hold one more file at the moment of a sample. */
const descriptorGrowthMax = 2;
/** A node that stores nothing is flat too, so a run must reach this fraction of its target rate. */
const rateFractionMin = 0.9;
const feedIntervalMs = 10;

/** The default five-minute check interval would delay the steady state. */
const soakSettings = ["kafka.log_retention_check_interval_ms=10000"];

/**
 * The first two compactions of the committed offsets each start a worker thread. Together they add
 * about 5% to the RSS, once.
 */
const warmupMinutesDefault = (2 * coordinatorSegmentMsMax) / 60_000 + 2;
/** The RSS minimums scatter by 2%, so a slope through only a few of them can exceed `driftMax`. */
const steadyMinutesDefault = 24;

/** A slope needs at least three windows. */
const windowSeconds = 120;
const steadyMinutesMin = (3 * windowSeconds) / 60;

interface Options {
  readonly minutes: number;
  readonly warmupMinutes: number;
  readonly megabytesPerSecond: number;
  readonly recordBytes: number;
  readonly consumers: number;
  readonly settings: readonly string[];
  readonly subject: string;
}

function parse(args: readonly string[]): Options {
  const values = new Map<string, string>();
  const settings: string[] = [];
  for (let index = 0; index < args.length; index += 2) {
    const name = args[index] ?? "";
    const value = args[index + 1];
    if (value === undefined) throw new Error(`${name} needs a value`);
    if (name === "--set") settings.push(value);
    else values.set(name, value);
  }
  const number = (name: string, fallback: number) => Number(values.get(name) ?? fallback);
  const minutes = number("--minutes", warmupMinutesDefault + steadyMinutesDefault);
  const warmupMinutes = number("--warmup", warmupMinutesDefault);
  if (!(minutes - warmupMinutes >= steadyMinutesMin)) {
    throw new Error(`a verdict needs ${steadyMinutesMin} minutes after the warm-up`);
  }
  return {
    minutes,
    warmupMinutes,
    megabytesPerSecond: number("--mb-per-s", 16),
    recordBytes: number("--record-bytes", 1024),
    consumers: number("--consumers", 1),
    settings,
    subject: values.get("--subject") ?? "pyralog",
  };
}

interface Sample {
  readonly seconds: number;
  readonly diskBytes: number;
  /** Without mapped files: the kernel may evict them at any time, which would hide a leak. */
  readonly rssBytes: number;
  readonly memory: ResidentMemory;
  readonly descriptors: number;
  /** Records between log start and log end of both topics. */
  readonly liveRecords: number;
  readonly producedRecords: number;
}

/** Returns the disk space and inodes of the files in a folder. */
export function diskUse(folder: string): { bytes: number; inodes: Set<number> } {
  let bytes = 0;
  const inodes = new Set<number>();
  for (const name of readdirSync(folder, { recursive: true, encoding: "utf8" })) {
    const found = statSync(join(folder, name), { throwIfNoEntry: false });
    if (found === undefined || !found.isFile()) continue;
    bytes += found.blocks * 512;
    inodes.add(found.ino);
  }
  return { bytes, inodes };
}

/**
 * The size limit, in seconds at the target rate. It is far below the warm-up time, so that even a
 * busy machine reaches the limit during warm-up.
 */
const sizeSeconds = 20;
const byTime = "soak-by-time";
const bySize = "soak-by-size";

/** A topic with retention by time, and one with retention by size. */
async function createTopics(client: KafkaClient, options: Options): Promise<void> {
  const bytes = (options.megabytesPerSecond / 2) * 1e6 * sizeSeconds;
  // Kafka drops only whole segments of a partition; ours are shared and need no such hint.
  const rolling: Record<string, string> =
    options.subject === "kafka" ? { "segment.ms": "10000", "segment.bytes": "16777216" } : {};
  await client.createTopic(byTime, partitions, {
    "retention.ms": String(retentionSeconds * 1000),
    ...rolling,
  });
  await client.createTopic(bySize, partitions, {
    "retention.bytes": String(Math.floor(bytes / partitions)),
    ...rolling,
  });
}

/**
 * Yields lines at a rate that follows the clock, so it makes up for delays. A producer that pauses after
 * each record falls short on a busy machine, and the disk use of the topic then follows its rate.
 */
function pacedLines(lineBytes: number, bytesPerSecond: number): ReadableStream<Uint8Array> {
  const line = `${"x".repeat(lineBytes)}\n`;
  const startMs = performance.now();
  let sentCount = 0;
  return new ReadableStream({
    async pull(controller) {
      await Bun.sleep(feedIntervalMs);
      const dueCount = Math.ceil(
        ((performance.now() - startMs) * bytesPerSecond) / 1000 / lineBytes,
      );
      // After a stall, one chunk holds at most a second of records.
      const count = Math.min(dueCount - sentCount, Math.ceil(bytesPerSecond / lineBytes));
      sentCount += count;
      controller.enqueue(Buffer.alloc(count * line.length, line));
    },
  });
}

function startLoad(
  address: string,
  folder: string,
  options: Pick<Options, "megabytesPerSecond" | "recordBytes" | "consumers">,
): readonly Child[] {
  const kcat = kcatCommand(address, ["-q"]);
  const producers = [byTime, bySize].map((topic) => {
    const settings = ["batch.size=16384", `enable.idempotence=${topic === bySize}`];
    const lines = pacedLines(options.recordBytes, (options.megabytesPerSecond / 2) * 1e6);
    return new Child({
      command: [...kcat, "-P", "-t", topic, ...settings.flatMap((setting) => ["-X", setting])],
      input: lines,
      logPath: join(folder, `${topic}.log`),
    });
  });
  const command = [...kcat, "-G", "soak", "-o", "end", "-f", "", byTime];
  const consumers = Array.from(
    { length: options.consumers },
    (_, index) => new Child({ command, logPath: join(folder, `consumer-${index}.log`) }),
  );
  return [...producers, ...consumers];
}

/** Opens a new connection each time, because a stalled machine could hit the idle timeout. */
async function recordsOf(address: string): Promise<{ live: number; produced: number }> {
  const client = await KafkaClient.connect(address);
  let live = 0;
  let produced = 0;
  for (const topic of [byTime, bySize]) {
    const starts = await client.listOffsets(topic, partitions, earliest);
    const ends = await client.listOffsets(topic, partitions, latest);
    for (const [partition, end] of ends.entries()) {
      produced += end;
      live += end - (starts[partition] ?? 0);
    }
  }
  client.close();
  return { live, produced };
}

interface Observations {
  readonly samples: readonly Sample[];
  /** Files created after the warm-up, and the final file count. */
  readonly newFiles: number;
  readonly files: number;
}

/** Kafka does not report its heap here, so it counts as native memory. */
async function memoryOf({ name, pid }: System, port: number): Promise<ResidentMemory> {
  const url = `http://127.0.0.1:${port}/metrics`;
  const metrics = name === "pyralog" ? await (await fetch(url)).text() : "";
  return splitResidentMemory(readFileSync(`/proc/${pid}/smaps`, "utf8"), metrics);
}

async function observe(system: System, port: number, options: Options, load: readonly Child[]) {
  const startMs = performance.now();
  const samples: Sample[] = [];
  let known = new Set<number>();
  let newFiles = 0;
  let files = 0;
  const elapsedSeconds = () => (performance.now() - startMs) / 1000;
  while (elapsedSeconds() < options.minutes * 60) {
    await Bun.sleep(sampleSeconds * 1000);
    const exited = load.find((child) => !child.running);
    if (exited !== undefined)
      throw new Error(`the load exited early:\n${exited.log().slice(-2000)}`);
    const { bytes, inodes } = diskUse(system.dataDir);
    const { live, produced } = await recordsOf(system.address);
    const memory = await memoryOf(system, port);
    const seconds = elapsedSeconds();
    if (seconds >= options.warmupMinutes * 60) newFiles += inodes.difference(known).size;
    known = known.union(inodes);
    files = inodes.size;
    samples.push({
      seconds,
      diskBytes: bytes,
      rssBytes: memory.heaps + memory.code + memory.native,
      memory,
      descriptors: descriptorCount(system.pid),
      liveRecords: live,
      producedRecords: produced,
    });
    const figures = [
      `${Math.round(seconds)} s`,
      `disk ${Math.round(bytes / 1e6)} MB in ${files} files`,
      `rss ${Math.round(system.rssBytes() / 1e6)} MB`,
      ...memoryParts.map((part) => `${part} ${rounded(memory[part] / 1e6)} MB`),
      `descriptors ${descriptorCount(system.pid)}`,
      `records ${live} of ${produced}`,
    ];
    console.error(figures.join("  "));
  }
  return { samples, newFiles, files } satisfies Observations;
}

/** Growth across the sampled period, as a fraction of the median. Can be negative. */
export function drift(times: readonly number[], values: readonly number[]): number {
  const spanSeconds = (times.at(-1) ?? 0) - (times[0] ?? 0);
  return (slope(times, values) * spanSeconds) / median(values);
}

/**
 * Returns the minimum of each two-minute window and the window's start. Garbage-collected memory is
 * a sawtooth, and only a leak raises its minimums. Windows with less than half the samples are
 * ignored because they may have missed the minimum.
 */
export function windowMinimums(
  times: readonly number[],
  values: readonly number[],
): { times: number[]; values: number[] } {
  const windows: number[][] = [];
  for (const [index, time] of times.entries()) {
    const window = Math.floor((time - (times[0] ?? 0)) / windowSeconds);
    (windows[window] ??= []).push(values[index] ?? Number.NaN);
  }
  const fullest = Math.max(...windows.map((window) => window.length));
  const complete = [...windows.entries()].filter(([, window]) => window.length * 2 >= fullest);
  return {
    times: complete.map(([window]) => window * windowSeconds),
    values: complete.map(([, window]) => Math.min(...window)),
  };
}

/**
 * The minimum of the second half, less that of the first. Small segments collect for minutes and are
 * then merged, so a slope through the open files would depend on where in that cycle the run ends.
 */
function growthOfMinimum(values: readonly number[]): number {
  const half = values.length >> 1;
  return Math.min(...values.slice(half)) - Math.min(...values.slice(0, half));
}

/** Returns the window minimums of each part of the memory, and their slope. */
export function memoryGrowth(samples: readonly Pick<Sample, "seconds" | "memory">[]) {
  const seconds = samples.map((sample) => sample.seconds);
  return Object.fromEntries(
    memoryParts.map((part) => {
      const megabytes = samples.map(({ memory }) => memory[part] / 1e6);
      const { times, values } = windowMinimums(seconds, megabytes);
      const mb_per_hour = rounded(3600 * slope(times, values));
      return [part, { mb_per_hour, mb_lows: values.map((value) => rounded(value)) }];
    }),
  );
}

function evaluate({ samples, newFiles, files }: Observations, options: Options) {
  const steady = samples.filter(({ seconds }) => seconds >= options.warmupMinutes * 60);
  const last = steady.at(-1);
  const first = steady[0];
  if (first === undefined || last === undefined) throw new Error("no sample after the warm-up");
  const times = steady.map(({ seconds }) => seconds);
  const rss = steady.map((sample) => sample.rssBytes);
  const lowest = windowMinimums(times, rss);
  const drifts = {
    disk: drift(
      times,
      steady.map((sample) => sample.diskBytes),
    ),
    rss: drift(lowest.times, lowest.values),
  };
  const descriptorGrowth = growthOfMinimum(steady.map((sample) => sample.descriptors));
  const writtenBytes = (last.producedRecords - first.producedRecords) * options.recordBytes;
  const megabytesPerSecond = writtenBytes / 1e6 / (last.seconds - first.seconds);
  // A ratio above 1 shows that the space of expired records was reused.
  const diskMax = Math.max(...steady.map((sample) => sample.diskBytes));
  const reused = writtenBytes / diskMax;
  const flat =
    drifts.disk < driftMax.disk &&
    drifts.rss < driftMax.rss &&
    descriptorGrowth <= descriptorGrowthMax;
  return {
    flat,
    reached_rate: megabytesPerSecond >= rateFractionMin * options.megabytesPerSecond,
    written_mb_per_s: rounded(megabytesPerSecond),
    drift: Object.fromEntries(
      Object.entries(drifts).map(([name, value]) => [name, rounded(value)]),
    ),
    rss_drift_of_all_samples: rounded(drift(times, rss)),
    disk_mb: [first.diskBytes, last.diskBytes, diskMax].map((bytes) => Math.round(bytes / 1e6)),
    rss_mb: [first.rssBytes, last.rssBytes].map((bytes) => Math.round(bytes / 1e6)),
    rss_mb_lows: lowest.values.map((bytes) => Math.round(bytes / 1e6)),
    memory: memoryGrowth(steady),
    descriptors: [first.descriptors, last.descriptors],
    descriptor_growth: descriptorGrowth,
    files,
    files_new_after_warmup: newFiles,
    written_mb_after_warmup: Math.round(writtenBytes / 1e6),
    written_over_disk: rounded(reused),
    records_live: last.liveRecords,
    records_produced: last.producedRecords,
    samples: samples.length,
  };
}

async function main(): Promise<number> {
  const args = process.argv.slice(2);
  const options = parse(args);
  const { port, setting } = metricsPort();
  const system =
    options.subject === "kafka"
      ? await startKafka({ extra: { "log.retention.check.interval.ms": "5000" } })
      : await startNode({ settings: [...soakSettings, setting, ...options.settings] });
  const { address, folder } = system;
  let load: readonly Child[] = [];
  try {
    const client = await KafkaClient.connect(address);
    await createTopics(client, options);
    client.close();
    load = startLoad(address, folder, options);
    const verdict = evaluate(await observe(system, port, options, load), options);
    const { minutes, consumers, recordBytes, megabytesPerSecond: mb_per_s } = options;
    const { name, version, config } = system;
    const line = JSON.stringify({
      case: "soak",
      ...describeMachine(system.dataDir),
      shape: {
        minutes,
        mb_per_s,
        record_bytes: recordBytes,
        retention_s: retentionSeconds,
        consumers,
      },
      ours: { name, version, config },
      ...verdict,
      command: ["bun bench/endurance/soak.ts", ...args].join(" "),
    });
    console.log(line);
    return verdict.flat && verdict.reached_rate ? 0 : 1;
  } finally {
    await Promise.all(load.map((child) => child.stop(2_000)));
    await system.stop();
  }
}

if (import.meta.main) {
  exitOnSignals();
  process.exit(await main());
}
