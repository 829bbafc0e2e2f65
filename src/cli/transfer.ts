// `pyralog export` writes a topic's records as NDJSON, and `pyralog import` produces such lines.
// Keys, values, headers, timestamps and partitions are preserved; offsets are not.

import { createReadStream, createWriteStream, statSync } from "node:fs";
import { finished } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, type PartitionId, Time } from "../client/client.ts";
import {
  describeCounts,
  keepsPartition,
  type PartitionChoice,
} from "../record_codec/record_codec.ts";
import { assignmentsOf, checkTopicOf, parseStartPosition } from "./start_position.ts";
import { deliveryTimeoutMs, type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { bytes, count, parseCount, parseDuration } from "./format.ts";
import { formatExportLine, loadParser, splitLines, parseLine, utf8Chunks } from "./lines.ts";
import { ImportBuffer, type Origin } from "./import_buffer.ts";
import { parseCompression } from "./produce.ts";
import { progress } from "./progress.ts";
import { requirePartition } from "./topic.ts";
import { writeOutput, printMessage } from "./terminal.ts";
import { afterWhitespace } from "../text/json_scanner.ts";

export interface ExportOptions {
  readonly from?: string;
  readonly partition?: string;
  readonly file?: string;
  readonly wait: string;
}

const transactionPollMs = 200;
/** An import awaits a record that is this much older than all that it has awaited before. */
const ageStepMs = 3_600_000;
const readBytesMax = 1024 * 1024;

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
  const waitMs = parseDuration(options.wait);
  await withClient(target, async (client, notice) => {
    const { partitions } = await client.admin.topic(topic);
    if (partition !== null) requirePartition(topic, partitions.length, partition);
    await checkTopicOf(client, topic, from);
    const selection = { topic, ...(partition === null ? {} : { partition }) };
    const indexes = partition === null ? partitions.map((each) => each.partition) : [partition];
    const ids = indexes.map((index) => ({ topic, partition: index }));
    const unchecked = await waitForTransactions(client, ids, waitMs, () => notice.pause());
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
        const source = { topic, partition: batch.partition, partitionCount: partitions.length };
        for (const record of batch.records) text += `${formatExportLine(source, record)}\n`;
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
    if (unchecked.length > 0)
      throw new CommandError(
        CommandExit.failed,
        `the export may be incomplete for ${unchecked.join(", ")}, which had no leader at its start`,
        "export again",
      );
    printMessage(`exported ${count(records)} records from ${topic} · ${rate(records, startedMs)}`);
  });
}

/**
 * Returns once every transaction that is open now has ended. Until then, it hides all later records of
 * its partitions, also those that belong to no transaction. The result names the unavailable partitions.
 */
async function waitForTransactions(
  { admin }: Client,
  ids: readonly PartitionId[],
  waitMs: number,
  onWait: () => void,
): Promise<string[]> {
  const all = ids.map((id) => ({ ...id, timestamp: Time.latest }));
  const ends = await admin.availableOffsets(all, "read_uncommitted");
  const nameOf = ({ topic, partition }: PartitionId) => `${topic}/${partition}`;
  let open = all.flatMap((query, i) => (ends[i] ? [{ query, end: ends[i].offset }] : []));
  const deadline = performance.now() + waitMs;
  for (let isFirst = true; ; isFirst = false) {
    const queries = open.map(({ query }) => query);
    const stable = await admin.availableOffsets(queries, "read_committed");
    open = open.filter(({ end }, i) => (stable[i]?.offset ?? -1) < end);
    if (open[0] === undefined) return ids.filter((_, i) => ends[i] === null).map(nameOf);
    const where = nameOf(open[0].query);
    if (performance.now() >= deadline)
      throw new CommandError(
        CommandExit.failed,
        `nothing was exported, because an open transaction hides records of ${where}`,
        "wait longer with --wait, or find the transaction: pyralog txn list",
      );
    onWait();
    if (isFirst) printMessage(`waiting for an open transaction in ${where}`);
    await sleep(transactionPollMs);
  }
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
  readonly byKey?: boolean;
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
  return {
    name: file,
    stream: createReadStream(file, { highWaterMark: readBytesMax }),
    bytes: found.size,
  };
}

/** Decides whether the records of an import keep their partitions. */
class Partitioner {
  readonly #topic: string;
  readonly #targetCount: number;
  readonly #choice: PartitionChoice | undefined;
  readonly #file: string | undefined;
  #countInFile: number | undefined;

  constructor(
    topic: string,
    targetCount: number,
    file: string | undefined,
    options: ImportOptions,
  ) {
    this.#topic = topic;
    this.#targetCount = targetCount;
    this.#file = file === "-" ? undefined : file;
    if (options.keepPartitions === true) this.#choice = "keep";
    if (options.byKey === true) this.#choice = "by-key";
  }

  /** Whether `scan` must come before `partitionOf`. Older exports and HTTP's lines state no count. */
  needsScan({ partition, partitionCount }: Origin): boolean {
    const isOpen = partition !== null && partitionCount === null && this.#choice === undefined;
    return isOpen && this.#file !== undefined && this.#countInFile === undefined;
  }

  /** Takes the count from the highest partition in the file. */
  async scan(): Promise<void> {
    let highest = 0;
    const { name, stream } = openSource(this.#file);
    const location = { name, line: 0 };
    for await (const lines of splitLines(utf8Chunks(stream, name)))
      for (const line of lines) {
        location.line += 1;
        if (afterWhitespace(line, 0) < line.length)
          highest = Math.max(highest, parseLine(line, location).partition ?? 0);
      }
    this.#countInFile = highest + 1;
  }

  /** Null if the record's key decides. */
  partitionOf({ partition, partitionCount }: Origin): number | null {
    if (partition === null) return null;
    // With one partition on each side, there is nothing to choose.
    const impliedCount = partition === 0 && this.#targetCount === 1 ? 1 : null;
    const sourceCount = partitionCount ?? this.#countInFile ?? impliedCount;
    const keeps = keepsPartition(this.#choice, sourceCount, this.#targetCount);
    if (keeps === null)
      throw new CommandError(
        CommandExit.usage,
        sourceCount === null
          ? "the input does not say how many partitions its topic had"
          : describeCounts(sourceCount, this.#topic, this.#targetCount),
        "pass --keep-partitions, or --by-key, which can move a key to another partition",
      );
    if (!keeps) return null;
    requirePartition(this.#topic, this.#targetCount, partition);
    return partition;
  }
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
      const partitioner = new Partitioner(topic, partitions.length, file, options);
      const bar = progress(source.bytes);
      const startedMs = performance.now();
      let readBytes = 0;
      const location = { name: source.name, line: 0 };
      let oldestAwaited = Infinity;
      const buffer = new ImportBuffer(producer, topic);
      try {
        const chunks = utf8Chunks(source.stream, source.name, (more) => {
          readBytes += more;
        });
        for await (const lines of splitLines(chunks)) {
          for (const line of lines) {
            location.line += 1;
            if (afterWhitespace(line, 0) === line.length) continue;
            let record = buffer.parse(line, location);
            if (partitioner.needsScan(record)) {
              await partitioner.scan();
              record = buffer.parse(line, location);
            }
            buffer.accept(partitioner.partitionOf(record));
            // If it has expired, no later line may be stored: the user's next attempt would repeat that line.
            if (record.timestamp !== null && record.timestamp < oldestAwaited - ageStepMs) {
              oldestAwaited = record.timestamp;
              await buffer.flush();
            }
            if (!producer.hasCapacity) await producer.waitForCapacity();
            if (buffer.failure !== null) break;
          }
          if (buffer.failure !== null) break;
          const delivered = buffer.deliveredCount;
          bar.update(
            readBytes,
            `${count(delivered)} records · ${bytes(readBytes)} · ${rate(delivered, startedMs)}`,
          );
        }
      } catch (error) {
        buffer.failure ??= error instanceof Error ? error : new Error(String(error));
      }
      await buffer.flush();
      bar.stop();
      const delivered = buffer.deliveredCount;
      printMessage(
        `imported ${count(delivered)} records to ${topic} · ${rate(delivered, startedMs)}`,
      );
      if (buffer.failure !== null) throw buffer.failure;
    },
    { writes: true },
  );
}
