// `pyralog bench`: produces fixed-size records for a set time, and reports throughput and latency.

import { type Client, KafkaError } from "../../client/client.ts";
import { deliveryTimeoutMs, type Target, withClient } from "../connect.ts";
import { CommandError, CommandExit, usageError } from "../command_error.ts";
import {
  bytes,
  count,
  milliseconds,
  parseCount,
  parseDuration,
  parseInstant,
  parseSize,
} from "../format.ts";
import { Latencies } from "./histogram.ts";
import { createPayloads } from "./payloads.ts";
import { type BenchResult, report } from "./result.ts";
import { parseAcks, parseCompression } from "../produce.ts";
import { progress } from "../progress.ts";
import { type Format, printMessage } from "../terminal.ts";

export interface BenchOptions {
  readonly size: string;
  readonly duration: string;
  readonly acks: string;
  readonly compression: string;
  readonly partitions: string;
  readonly rate?: string;
  readonly inFlight: string;
  readonly keep?: boolean;
  readonly startAt?: string;
}

const redrawMs = 200;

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
  const startAtMs =
    options.startAt === undefined ? null : parseInstant(options.startAt, "--start-at");
  // Other processes with the same start time may still be writing to a named topic.
  const isKept = options.keep === true || (startAtMs !== null && topicName !== undefined);
  await withClient(target, async (client, notice) => {
    const isCreated = await ensureTopic(client, topic, partitions);
    notice.pause();
    try {
      const load = { topic, size, durationMs, inFlight, rate, startAtMs };
      const result = await run(client, load, options);
      await report(format, result);
      if (result.failure !== null) throw result.failure;
    } finally {
      if (isCreated && !isKept) await client.admin.deleteTopic(topic);
    }
  });
}

/** Returns true if the topic had to be created. */
async function ensureTopic(client: Client, topic: string, partitions: number): Promise<boolean> {
  // A user who may write to the topic does not need permission to create it.
  if ((await client.admin.cluster()).topics.some(({ name }) => name === topic)) return false;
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
  /** Unix time, or null to start at once. */
  readonly startAtMs: number | null;
}

async function waitForStart(startAtMs: number, isInterrupted: () => boolean): Promise<void> {
  const seconds = (startAtMs - Date.now()) / 1000;
  printMessage(
    seconds >= 0
      ? `starting in ${seconds.toFixed(1)} s`
      : `--start-at passed ${(-seconds).toFixed(1)} s ago; starting now`,
  );
  while (Date.now() < startAtMs && !isInterrupted())
    await Bun.sleep(Math.min(redrawMs, startAtMs - Date.now()));
}

async function run(
  client: Client,
  load: Load,
  options: BenchOptions,
): Promise<BenchResult & { readonly failure: Error | null }> {
  const producer = client.producer({
    allowAutoTopicCreation: false,
    acks: parseAcks(options.acks),
    compression: parseCompression(options.compression),
    lingerMs: 1,
    deliveryTimeoutMs,
  });
  const payloadOf = createPayloads(load.size);
  const latencies = new Latencies();
  let sent = 0;
  let done = 0;
  let failed = 0;
  let failure: Error | null = null;
  let wake: (() => void) | null = null;
  const stop = (): void => {
    failure ??= new CommandError(CommandExit.failed, "interrupted");
    wake?.();
  };
  process.once("SIGINT", stop);
  process.once("SIGTERM", stop);
  if (load.startAtMs !== null) await waitForStart(load.startAtMs, () => failure !== null);
  const startedAtMs = Date.now();
  const bar = progress(load.durationMs);
  const startMs = performance.now();
  const endMs = startMs + load.durationMs;
  let drawnMs = startMs;
  while (performance.now() < endMs && failure === null) {
    const allowed = Math.min(1000, load.inFlight - (sent - done), recordsDue(load, startMs, sent));
    const before = sent;
    while (sent - before < allowed && producer.hasCapacity) {
      // At a fixed rate, a stall also counts against the records that it kept from being sent.
      const sentMs =
        load.rate === null ? performance.now() : startMs + ((sent + 1) / load.rate) * 1000;
      const value = payloadOf(sent);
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
  const { topic, size: recordBytes } = load;
  return {
    topic,
    recordBytes,
    startedAtMs,
    records: done - failed,
    failed,
    seconds,
    latencies,
    failure,
  };
}

/** How many records the rate limit allows right now. */
function recordsDue({ rate }: Load, startMs: number, sent: number): number {
  if (rate === null) return Number.POSITIVE_INFINITY;
  return Math.floor(((performance.now() - startMs) / 1000) * rate) - sent;
}

function progressText(size: number, records: number, ms: number, latencies: Latencies): string {
  const perSecond = (records / Math.max(1, ms)) * 1000;
  const [p50, p99, p999] = [50, 99, 99.9].map((each) => milliseconds(latencies.percentile(each)));
  return (
    `${(ms / 1000).toFixed(1)} s  ${count(perSecond)} rec/s  ${bytes(perSecond * size)}/s  ` +
    `p50 ${p50}  p99 ${p99}  p99.9 ${p999} ms`
  );
}
