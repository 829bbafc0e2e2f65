// `pyralog bench`: produces fixed-size records for a set time, and reports throughput and latency.

import { type Client, KafkaError } from "../client/client.ts";
import { deliveryTimeoutMs, type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { bytes, count, milliseconds, parseCount, parseDuration, parseSize } from "./format.ts";
import { Latencies } from "./histogram.ts";
import { parseAcks, parseCompression } from "./produce.ts";
import { progress } from "./progress.ts";
import { type Format, writeOutput, showOne, printMessage } from "./terminal.ts";

export interface BenchOptions {
  readonly size: string;
  readonly duration: string;
  readonly acks: string;
  readonly compression: string;
  readonly partitions: string;
  readonly rate?: string;
  readonly inFlight: string;
  readonly keep?: boolean;
}

const redrawMs = 200;

interface BenchResult {
  readonly records: number;
  readonly failed: number;
  readonly seconds: number;
  readonly latencies: Latencies;
  readonly failure: Error | null;
}

export async function bench(
  target: Target,
  format: Format,
  topicName: string | undefined,
  options: BenchOptions,
): Promise<void> {
  // A unique name, because a killed run may have left a topic with a different partition count.
  const topic = topicName ?? `pyralog-bench-${crypto.randomUUID().slice(0, 8)}`;
  const size = parseSize(options.size);
  if (size < 1) throw usageError("--size must be at least 1 byte");
  const durationMs = parseDuration(options.duration);
  const partitions = parseCount(options.partitions, "-p", 1);
  const inFlight = parseCount(options.inFlight, "--in-flight", 1);
  const rate = options.rate === undefined ? null : parseCount(options.rate, "--rate", 1);
  parseAcks(options.acks);
  parseCompression(options.compression);
  await withClient(target, async (client, notice) => {
    const isCreated = await ensureTopic(client, topic, partitions);
    notice.pause();
    try {
      const load = { topic, size, durationMs, inFlight, rate };
      const result = await run(client, load, options);
      await report(format, topic, size, result);
      if (result.failure !== null) throw result.failure;
    } finally {
      if (isCreated && options.keep !== true) await client.admin.deleteTopic(topic);
    }
  });
}

/** Returns true if the topic had to be created. */
async function ensureTopic(client: Client, topic: string, partitions: number): Promise<boolean> {
  try {
    await client.admin.createTopic({ name: topic, partitions });
    return true;
  } catch (error) {
    if (error instanceof KafkaError && error.codeName === "TOPIC_ALREADY_EXISTS") return false;
    throw error;
  }
}

interface Load {
  readonly topic: string;
  readonly size: number;
  readonly durationMs: number;
  /** Maximum unacknowledged records. */
  readonly inFlight: number;
  /** Records per second, or null for no limit. */
  readonly rate: number | null;
}

async function run(client: Client, load: Load, options: BenchOptions): Promise<BenchResult> {
  const producer = client.producer({
    acks: parseAcks(options.acks),
    compression: parseCompression(options.compression),
    lingerMs: 1,
    deliveryTimeoutMs,
  });
  const value = createPayload(load.size);
  const latencies = new Latencies();
  const bar = progress(load.durationMs);
  const startMs = performance.now();
  const endMs = startMs + load.durationMs;
  let sent = 0;
  let done = 0;
  let failed = 0;
  let failure: Error | null = null;
  let drawnMs = startMs;
  let wake: (() => void) | null = null;
  const stop = (): void => {
    failure ??= new CommandError(CommandExit.failed, "interrupted");
    wake?.();
  };
  process.once("SIGINT", stop);
  process.once("SIGTERM", stop);
  while (performance.now() < endMs && failure === null) {
    const allowed = Math.min(1000, load.inFlight - (sent - done), recordsDue(load, startMs, sent));
    const before = sent;
    while (sent - before < allowed && producer.hasCapacity) {
      const sentMs = performance.now();
      producer.enqueue({ topic: load.topic, value, timestamp: Date.now() }, (error) => {
        done += 1;
        if (error === null) latencies.add(performance.now() - sentMs);
        else {
          failed += 1;
          failure ??= error;
        }
        wake?.();
      });
      sent += 1;
    }
    if (performance.now() - drawnMs > redrawMs) {
      drawnMs = performance.now();
      bar.update(
        drawnMs - startMs,
        progressText(load.size, done - failed, drawnMs - startMs, latencies),
      );
    }
    if (sent > before || load.rate !== null) await Bun.sleep(sent > before ? 0 : 1);
    else {
      const { promise, resolve } = Promise.withResolvers<void>();
      wake = resolve;
      await promise;
      wake = null;
    }
  }
  await producer.flush();
  process.off("SIGINT", stop);
  process.off("SIGTERM", stop);
  bar.stop();
  const seconds = (performance.now() - startMs) / 1000;
  return { records: done - failed, failed, seconds, latencies, failure };
}

/** How many records the rate limit allows right now. */
function recordsDue({ rate }: Load, startMs: number, sent: number): number {
  if (rate === null) return Number.POSITIVE_INFINITY;
  return Math.floor(((performance.now() - startMs) / 1000) * rate) - sent;
}

/** Deterministic pseudorandom text that does not compress well. */
function createPayload(size: number): Uint8Array {
  const value = new Uint8Array(size);
  let state = 0x2545f491;
  for (let i = 0; i < size; i += 1) {
    state = Math.imul(state ^ (state >>> 15), 0x2c1b3c6d) ^ i;
    value[i] = 32 + ((state >>> 8) % 95);
  }
  return value;
}

function progressText(size: number, records: number, ms: number, latencies: Latencies): string {
  const perSecond = (records / Math.max(1, ms)) * 1000;
  const [p50, p99, p999] = [50, 99, 99.9].map((each) => milliseconds(latencies.percentile(each)));
  return (
    `${(ms / 1000).toFixed(1)} s  ${count(perSecond)} rec/s  ${bytes(perSecond * size)}/s  ` +
    `p50 ${p50}  p99 ${p99}  p99.9 ${p999} ms`
  );
}

async function report(
  format: Format,
  topic: string,
  size: number,
  { records, failed, seconds, latencies }: BenchResult,
): Promise<void> {
  const perSecond = records / seconds;
  const data = {
    topic,
    recordBytes: size,
    records,
    failed,
    seconds,
    recordsPerSecond: perSecond,
    bytesPerSecond: perSecond * size,
    latencyMs: {
      mean: latencies.mean,
      p50: latencies.percentile(50),
      p90: latencies.percentile(90),
      p99: latencies.percentile(99),
      p999: latencies.percentile(99.9),
      max: latencies.max,
    },
  };
  const { latencyMs } = data;
  await showOne(format, data, [
    ["topic", topic],
    ["records", `${count(records)} of ${bytes(size)} in ${seconds.toFixed(1)} s`],
    ["rate", `${count(perSecond)} rec/s · ${bytes(perSecond * size)}/s`],
    [
      "latency",
      `p50 ${milliseconds(latencyMs.p50)} · p90 ${milliseconds(latencyMs.p90)} · ` +
        `p99 ${milliseconds(latencyMs.p99)} · p99.9 ${milliseconds(latencyMs.p999)} · ` +
        `max ${milliseconds(latencyMs.max)} ms`,
    ],
  ]);
  if (format !== "table" && format !== "wide") return;
  if (latencies.count > 0) await writeOutput(`\n${latencies.chart().join("\n")}\n`);
  if (failed > 0) printMessage(`${count(failed)} records were not acknowledged`);
}
