// `pyralog produce TOPIC [VALUE...]`: sends each argument, or each line of standard input, as a
// record.

import { isUtf8 } from "node:buffer";
import { storedTimeOf } from "../admin/admin.ts";
import {
  type Client,
  type Compression,
  compressions,
  type Delivered,
  type OnDelivery,
} from "../client/client.ts";
import { findWriteProblem } from "../contracts/log/internal_topics.ts";
import { findSecondsProblem } from "../text/time.ts";
import { headersOfText } from "../text/value_type.ts";
import { deliveryTimeoutMs, type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit, usageError } from "./command_error.ts";
import { bytes, count, milliseconds, parseCount, parsePair } from "./format.ts";
import { chunksOf, isBlank, splitLines, utf8Chunks } from "./lines.ts";
import type { WaitNotice } from "./wait_notice.ts";
import { requirePartition } from "./topic.ts";
import { type Format, writeOutput, printMessage, yaml } from "./terminal.ts";
import { type EncodeOptions, encodeRecords, type KeyValue } from "./schema/serde.ts";
import { carriageReturnsProblem } from "../text/export_line.ts";
import { EncodingError } from "../text/decode.ts";
import { type DelayFlags, parseDelay, withFlagNames } from "./delay_options.ts";
import { toDelayed } from "../client/internal.ts";

export interface ProduceOptions extends EncodeOptions, DelayFlags {
  readonly key?: string;
  readonly delimiter?: string;
  readonly header: readonly string[];
  readonly partition?: string;
  readonly timestamp?: string;
  readonly acks: string;
  readonly compression: string;
  readonly binary?: boolean;
  readonly quiet?: boolean;
  readonly force?: boolean;
}

type Acks = "all" | "leader" | "none";

/** Kafka's numeric values are accepted too. */
const acksByName: ReadonlyMap<string, Acks> = new Map([
  ["all", "all"],
  ["-1", "all"],
  ["leader", "leader"],
  ["1", "leader"],
  ["none", "none"],
  ["0", "none"],
]);

export function parseAcks(text: string): Acks {
  const acks = acksByName.get(text);
  if (acks === undefined) throw usageError(`--acks must be all, leader or none, not "${text}"`);
  return acks;
}

export function parseCompression(text: string): Compression {
  const found = compressions.find((each) => each === text);
  if (found === undefined)
    throw usageError(`-z must be one of ${compressions.join(", ")}, not "${text}"`);
  return found;
}

export function requireWritable(topic: string, { force }: { readonly force?: boolean }): void {
  const problem = force === true ? null : findWriteProblem(topic);
  if (problem !== null)
    throw new CommandError(CommandExit.rejected, problem, "to accept that, add --force");
}

/** Offsets are printed for this many records. After that, only a summary is. */
const shownMax = 10;

export async function produce(
  target: Target,
  format: Format,
  topic: string,
  values: readonly string[],
  options: ProduceOptions,
): Promise<void> {
  requireWritable(topic, options);
  const acks = parseAcks(options.acks);
  const compression = parseCompression(options.compression);
  const headers = options.header.map((text) => parsePair(text, "-H"));
  const partition = options.partition === undefined ? null : parseCount(options.partition, "-p");
  const timestamp =
    options.timestamp === undefined ? null : parseCount(options.timestamp, "--timestamp");
  const inSeconds = timestamp === null ? null : findSecondsProblem(timestamp);
  if (inSeconds !== null) throw usageError(`--timestamp ${inSeconds}`);
  const delay = parseDelay(options);
  if (delay !== null && timestamp !== null)
    throw usageError(
      "a delayed record gets its timestamp when it is delivered",
      "omit --timestamp",
    );
  if (delay?.id !== undefined && values.length > 1) throw severalRecords();
  const splitter = createSplitter(options);
  if (values.length === 0 && process.stdin.isTTY) {
    printMessage("enter one record per line; press Ctrl-D to finish");
  }
  const use = async (client: Client, notice: WaitNotice): Promise<void> => {
    const { partitions } = await client.admin.topic(topic);
    notice.pause();
    if (partition !== null) requirePartition(topic, partitions.length, partition);
    const producer = client.producer({
      acks,
      compression,
      deliveryTimeoutMs,
      timesOutOnlyIfStalled: true,
      // The topic exists, but its delay topic may not.
      allowAutoTopicCreation: delay !== null,
    });
    const source = new Source(values, options.binary ?? false);
    const report = new DeliveryReport(format, options.quiet ?? false, (error) =>
      source.stop(error),
    );
    let read = 0;
    let completed = 0;
    const removeHandlers = (): void => {
      process.off("SIGINT", interrupt);
      process.off("SIGTERM", interrupt);
    };
    const interrupt = (): void => {
      removeHandlers();
      source.stop(new CommandError(CommandExit.failed, "interrupted"));
      if (completed === read) return;
      const { lastError } = producer;
      const cause = lastError === null ? "" : ` (${lastError.message})`;
      const waiting = `${count(read - completed)} of ${count(read)} records`;
      printMessage(`${waiting} are still in flight${cause}; press Ctrl-C to exit now`);
    };
    // A closure inside the loop would keep the input alive until it is acknowledged.
    const onDelivery =
      (size: number, sentMs: number, id: string | undefined): OnDelivery =>
      (error, delivered) => {
        completed += 1;
        if (completed === read) notice.pause();
        else notice.restart();
        // Later records would probably fail too, so stop instead of reading a long input to its
        // end.
        if (error !== null) source.stop(error);
        if (delivered === null) return;
        const deliverAt = delay && storedTimeOf(delay, delivered);
        const waiting = id === undefined ? null : { topic, id, deliverAt };
        report.add(delivered, size, performance.now() - sentMs, waiting);
      };
    process.on("SIGINT", interrupt);
    process.on("SIGTERM", interrupt);
    try {
      const input = source.records(splitter);
      const isEncoded = (options.schema ?? options.keySchema) !== undefined;
      for await (const [key, value] of isEncoded ? encodeRecords(target, options, input) : input) {
        read += 1;
        if (completed === read - 1) notice.restart();
        if (delay?.id !== undefined && read > 1) throw severalRecords();
        const record = {
          topic,
          key,
          value,
          headers: isEncoded || !isUtf8(value) ? headers : [...headers, ...headersOfText(value)],
          ...(partition === null ? {} : { partition }),
          ...(timestamp === null ? {} : { timestamp }),
        };
        const delayed = delay === null ? null : toDelayed(record, delay);
        if (typeof delayed === "string") throw usageError(withFlagNames(delayed));
        producer.enqueue(
          delayed?.record ?? record,
          onDelivery(value.length, performance.now(), delayed?.id),
        );
        await producer.waitForCapacity();
        await report.flush();
      }
    } catch (error) {
      source.stop(error);
    }
    await producer.flush();
    removeHandlers();
    await report.flush();
    report.close();
    if (source.failure === null) return;
    printMessage(`${count(report.records)} of ${count(source.recordCount)} records were stored`);
    throw source.failure;
  };
  await withClient(target, use, { writes: true });
}

function severalRecords(): CommandError {
  return usageError("--id names one record, but the input has several", "omit --id");
}

/** `deliverAt` is null if the node has not reported it. */
interface Waiting {
  readonly topic: string;
  readonly id: string;
  readonly deliverAt: number | null;
}

const encoder = new TextEncoder();

/** The input lines, which can be stopped early. */
class Source {
  readonly #values: readonly string[];
  readonly #isBinary: boolean;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array> | null;
  #hasNewline = false;
  /** The first reason for stopping. */
  failure: Error | null = null;
  /** Includes a line that is rejected, but none that is skipped. */
  recordCount = 0;

  /** Reads standard input if `values` is empty. */
  constructor(values: readonly string[], isBinary: boolean) {
    this.#values = values;
    this.#isBinary = isBinary;
    this.#reader = values.length > 0 ? null : Bun.stdin.stream().getReader();
  }

  /** Also interrupts a pending read. */
  stop(reason: unknown): void {
    this.failure ??= reason instanceof Error ? reason : new Error(String(reason));
    void this.#reader?.cancel();
  }

  async *records(split: Splitter): AsyncGenerator<KeyValue> {
    const reader = this.#reader;
    const isText = reader !== null && !this.#isBinary;
    const chunks = reader && this.#chunks(reader);
    const all =
      chunks === null
        ? [this.#values.map((each) => encoder.encode(each))]
        : splitLines(isText ? utf8Chunks(chunks, "standard input") : chunks);
    let number = 0;
    for await (const lines of all)
      for (const line of lines) {
        if (this.failure !== null) return;
        number += 1;
        if (isText && !this.#hasNewline && line.subarray(0, -1).includes(0x0d))
          throw new CommandError(
            CommandExit.failed,
            carriageReturnsProblem,
            "or add --binary to store one record",
          );
        this.recordCount += 1;
        const record = split(isText ? textOf(line, number) : line, number);
        if (record === null) this.recordCount -= 1;
        else yield record;
      }
  }

  async *#chunks(reader: ReadableStreamDefaultReader<Uint8Array>): AsyncGenerator<Uint8Array> {
    for await (const chunk of chunksOf(reader)) {
      this.#hasNewline ||= chunk.includes(0x0a);
      yield chunk;
    }
  }
}

function textOf(line: Uint8Array, number: number): Uint8Array {
  if (isUtf8(line) && !line.includes(0)) return line.at(-1) === 0x0d ? line.subarray(0, -1) : line;
  throw new CommandError(
    CommandExit.failed,
    new EncodingError(`line ${number}`).message,
    "to store the bytes as they are, add --binary",
  );
}

/** Returns null for a line that is no record. */
type Splitter = (line: Uint8Array, number: number) => KeyValue | null;

/** A blank line is a record only where it can be one: without a delimiter, and without a schema. */
function createSplitter({ key, delimiter, schema }: ProduceOptions): Splitter {
  if (delimiter === undefined)
    return (line) => (schema !== undefined && isBlank(line) ? null : [key ?? null, line]);
  const separator = encoder.encode(delimiter);
  return (line, number) => {
    const at = Buffer.from(line.buffer, line.byteOffset, line.length).indexOf(separator);
    if (at >= 0) return [line.subarray(0, at), line.subarray(at + separator.length)];
    if (isBlank(line)) return null;
    throw new CommandError(
      CommandExit.failed,
      `line ${number} has no "${delimiter}" between key and value`,
      "omit -K, or use another delimiter",
    );
  };
}

/** Prints each delivery as it is acknowledged, and a summary if there are many. */
class DeliveryReport {
  readonly #format: Format;
  readonly #quiet: boolean;
  readonly #onFailure: (error: unknown) => void;
  readonly #started = performance.now();
  readonly #partitions = new Set<number>();
  #text = "";
  #written: Promise<void> = Promise.resolve();
  #bytes = 0;
  records = 0;

  /** `onFailure` is called if writing the output fails. */
  constructor(format: Format, quiet: boolean, onFailure: (error: unknown) => void) {
    this.#format = format;
    this.#quiet = quiet;
    this.#onFailure = onFailure;
  }

  add(delivered: Delivered, size: number, ms: number, waiting: Waiting | null): void {
    this.records += 1;
    this.#partitions.add(delivered.partition);
    this.#bytes += size;
    if (this.#quiet) return;
    const { topic, partition, offset } = delivered;
    if (this.#format === "json") this.#print(`${JSON.stringify(waiting ?? delivered)}\n`);
    else if (this.#format === "yaml") this.#print(`---\n${yaml(waiting ?? delivered)}\n`);
    else if (this.records <= shownMax) {
      const time = waiting?.deliverAt ? ` until ${new Date(waiting.deliverAt).toISOString()}` : "";
      const place =
        waiting === null ? `${topic}/${partition} @ ${offset}` : `${waiting.id} waits${time}`;
      this.#print(`${place}   ${bytes(size)}   ${milliseconds(ms)} ms\n`);
    }
  }

  /** Buffers the output so that a whole batch takes one write. */
  #print(text: string): void {
    if (this.#text === "") queueMicrotask(() => void this.flush());
    this.#text += text;
  }

  /** Resolves when the buffered output has been written, or has failed. */
  flush(): Promise<void> {
    if (this.#text !== "") {
      this.#written = writeOutput(this.#text).catch(this.#onFailure);
      this.#text = "";
    }
    return this.#written;
  }

  close(): void {
    if (this.records <= shownMax || this.#quiet) return;
    const ms = performance.now() - this.#started;
    const rate = (this.records / Math.max(ms, 1)) * 1000;
    printMessage(
      `${count(this.records)} records · ${bytes(this.#bytes)} · ${this.#partitions.size} partitions · ` +
        `${milliseconds(ms)} ms · ${count(rate)}/s`,
    );
  }
}
