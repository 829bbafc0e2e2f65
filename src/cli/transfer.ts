// `pyralog export` writes a topic's records as NDJSON, and `pyralog import` produces such lines.
// Keys, values, headers and timestamps are preserved; offsets are not.

import { createReadStream, createWriteStream, statSync } from "node:fs";
import { finished } from "node:stream/promises";
import { assignmentsOf, checkTopicOf, parseStartPosition } from "./start_position.ts";
import { deliveryTimeoutMs, type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { bytes, count, parseCount } from "./format.ts";
import { formatLine, loadParser, splitLines, parseLine } from "./lines.ts";
import { parseCompression } from "./produce.ts";
import { progress } from "./progress.ts";
import { requirePartition } from "./topic.ts";
import { writeOutput, printMessage } from "./terminal.ts";

export interface ExportOptions {
  readonly from?: string;
  readonly partition?: string;
  readonly file?: string;
}

function rate(records: number, startedMs: number): string {
  return `${count((records / Math.max(1, performance.now() - startedMs)) * 1000)}/s`;
}

export async function exportTopic(
  target: Target,
  topic: string,
  options: ExportOptions,
): Promise<void> {
  const from = parseStartPosition(options.from ?? "earliest");
  const partition = options.partition === undefined ? null : parseCount(options.partition, "-p");
  await withClient(target, async (client, notice) => {
    const { partitions } = await client.admin.topic(topic);
    if (partition !== null) requirePartition(topic, partitions.length, partition);
    await checkTopicOf(client, topic, from);
    const selection = { topic, ...(partition === null ? {} : { partition }) };
    // Importing the file would turn aborted records into ordinary ones.
    const consumer = client.consumer(assignmentsOf(selection, from), {
      untilEnd: true,
      isolation: "read_committed",
    });
    await consumer.start();
    notice.pause();
    const total = consumer.positions.reduce((sum, { lag }) => sum + Math.max(0, lag), 0);
    const sink = new Sink(options.file);
    const bar = progress(total);
    const startedMs = performance.now();
    let records = 0;
    try {
      for await (const batch of consumer) {
        let text = "";
        for (const record of batch.records)
          text += `${formatLine(topic, batch.partition, record)}\n`;
        records += batch.records.length;
        await sink.write(text);
        bar.update(records, `${count(records)} of ${count(total)} · ${rate(records, startedMs)}`);
      }
    } finally {
      bar.stop();
      if (consumer.incomplete.length > 0)
        printMessage(`the export is incomplete for ${consumer.incomplete.join(", ")}`);
      await sink.close();
    }
    printMessage(`exported ${count(records)} records from ${topic} · ${rate(records, startedMs)}`);
  });
}

/** A file, or standard output. */
class Sink {
  readonly #stream: ReturnType<typeof createWriteStream> | null;
  readonly #failed: Promise<never> | null;

  constructor(file: string | undefined) {
    this.#stream = file === undefined || file === "-" ? null : createWriteStream(file);
    const { promise, reject } = Promise.withResolvers<never>();
    promise.catch(() => {});
    this.#stream?.once("error", (error) =>
      reject(new CommandError(CommandExit.failed, `${file}: ${error.message}`)),
    );
    this.#failed = this.#stream === null ? null : promise;
  }

  async write(text: string): Promise<void> {
    const stream = this.#stream;
    if (stream === null || this.#failed === null) return writeOutput(text);
    if (stream.write(text)) return;
    const drained = new Promise<void>((resolve) => stream.once("drain", resolve));
    await Promise.race([drained, this.#failed]);
  }

  async close(): Promise<void> {
    if (this.#stream === null || this.#failed === null) return;
    this.#stream.end();
    await Promise.race([finished(this.#stream), this.#failed]);
  }
}

export interface ImportOptions {
  readonly compression: string;
  readonly keepPartitions?: boolean;
}

interface Source {
  readonly name: string;
  readonly stream: AsyncIterable<Uint8Array>;
  /** 0 = unknown. */
  readonly bytes: number;
}

function openSource(file: string | undefined): Source {
  if (file === undefined || file === "-") {
    return { name: "standard input", stream: Bun.stdin.stream(), bytes: 0 };
  }
  const found = statSync(file, { throwIfNoEntry: false });
  if (found === undefined)
    throw new CommandError(CommandExit.notFound, `file ${file} does not exist`);
  if (!found.isFile()) throw new CommandError(CommandExit.failed, `${file} is not a regular file`);
  return { name: file, stream: createReadStream(file), bytes: found.size };
}

export async function importTopic(
  target: Target,
  topic: string,
  file: string | undefined,
  options: ImportOptions,
): Promise<void> {
  loadParser();
  const compression = parseCompression(options.compression);
  const source = openSource(file);
  await withClient(
    target,
    async (client, notice) => {
      const { partitions } = await client.admin.topic(topic);
      notice.pause();
      const producer = client.producer({
        allowAutoTopicCreation: false,
        compression,
        compressesOversized: true,
        deliveryTimeoutMs,
      });
      const bar = progress(source.bytes);
      const startedMs = performance.now();
      let readBytes = 0;
      let delivered = 0;
      let number = 0;
      let failure: Error | null = null;
      const onDelivery = (error: Error | null): void => {
        if (error === null) delivered += 1;
        else failure ??= error;
      };
      try {
        const lines = splitLines(source.stream, (more) => {
          readBytes += more;
        });
        for await (const line of lines) {
          number += 1;
          if (line.length === 0) continue;
          const record = parseLine(line, `${source.name}:${number}`);
          const keep = options.keepPartitions === true ? record.partition : null;
          if (keep !== null) requirePartition(topic, partitions.length, keep);
          producer.enqueue(
            {
              topic,
              key: record.key,
              value: record.value,
              headers: record.headers,
              ...(record.timestamp === null ? {} : { timestamp: record.timestamp }),
              ...(keep === null ? {} : { partition: keep }),
            },
            onDelivery,
          );
          await producer.waitForCapacity();
          if (failure !== null) break;
          if (number % 1000 === 0) {
            bar.update(
              readBytes,
              `${count(delivered)} records · ${bytes(readBytes)} · ${rate(delivered, startedMs)}`,
            );
          }
        }
      } catch (error) {
        failure ??= error instanceof Error ? error : new Error(String(error));
      }
      await producer.flush();
      bar.stop();
      printMessage(
        `imported ${count(delivered)} records to ${topic} · ${rate(delivered, startedMs)}`,
      );
      if (failure !== null) throw failure;
    },
    { writes: true },
  );
}
