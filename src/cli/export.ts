// `pyralog export` writes a topic's records as NDJSON, with their keys, values, headers, timestamps and
// partitions, and then its waiting records and schedules (ADR 353).

import { createWriteStream } from "node:fs";
import { finished } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { mayHaveErasures, withPortableHeaders } from "../admin/admin.ts";
import {
  type Assignment,
  type Client,
  type ConsumedRecord,
  type PartitionId,
  Time,
} from "../client/client.ts";
import { delayTopicOf } from "../contracts/log/delays.ts";
import { formatExportLine } from "../text/export_line.ts";
import { describeWaiting } from "../text/waiting.ts";
import {
  assignmentsOf,
  checkTopicOf,
  parseStartPosition,
  type StartPosition,
} from "./start_position.ts";
import { type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { count, parseCount, parseDuration } from "./format.ts";
import { describeTransfer, formatRate } from "./lines.ts";
import { progress } from "./progress.ts";
import { requirePartition } from "./topic.ts";
import { warnOfQueues } from "./topic_loss.ts";
import { writeOutput, printMessage } from "./terminal.ts";
import { ExportedErasures } from "./export_erasures.ts";
import { WaitingExport } from "./export_waiting.ts";
import { countWaiting } from "./waiting.ts";
import { RegistrySchemas } from "./export_schemas.ts";

export interface ExportOptions {
  readonly from?: string;
  readonly partition?: string;
  readonly file?: string;
  readonly wait: string;
  readonly waiting: boolean;
}

const transactionPollMs = 200;

/** Writes the committed records of some partitions, in one pass or several. */
class RecordExport {
  count = 0;
  /** Null unless the topic erases keys. */
  erasures: ExportedErasures | null = null;
  readonly #client: Client;
  readonly #source: { readonly topic: string; readonly partitionCount: number };
  readonly #sink: Sink;
  readonly #schemas: RegistrySchemas;
  readonly #startedMs = performance.now();
  /** By partition, the offset after what has been written. */
  readonly #next = new Map<number, number>();

  constructor(
    client: Client,
    topic: string,
    partitionCount: number,
    sink: Sink,
    schemas: RegistrySchemas,
  ) {
    this.#schemas = schemas;
    this.#client = client;
    this.#source = { topic, partitionCount };
    this.#sink = sink;
  }

  /** Where a further pass starts. */
  get position(): StartPosition {
    return { positions: new Map(this.#next) };
  }

  #lineOf(partition: number, record: ConsumedRecord): string {
    const { topic, partitionCount } = this.#source;
    const { offset, timestamp } = record;
    const head = { topic, partition, partitionCount, offset, timestamp };
    this.count += 1;
    return `${formatExportLine({ ...head, ...this.#schemas.fieldsOf(record) }, withPortableHeaders(record))}\n`;
  }

  async write(
    assignments: readonly Assignment[],
    onStart: () => void,
    isSkipped?: (record: ConsumedRecord) => boolean,
  ): Promise<void> {
    // Importing the file would turn aborted records into ordinary ones.
    const options = { untilEnd: true, isolation: "read_committed" } as const;
    const consumer = this.#client.consumer(assignments, options);
    await consumer.start();
    onStart();
    for (const { partition, offset } of consumer.positions) this.#next.set(partition, offset);
    const total = consumer.positions.reduce((sum, { lag }) => sum + Math.max(0, lag), this.count);
    const bar = progress(total);
    try {
      for await (const { partition, records } of consumer) {
        await this.#schemas.lookUp(records);
        let text = "";
        for (const record of records) {
          if (isSkipped?.(record) === true) continue;
          if (this.erasures === null) text += this.#lineOf(partition, record);
          else
            for (const each of this.erasures.replace(partition, record))
              text += this.#lineOf(...each);
        }
        const last = records.at(-1);
        if (last !== undefined) this.#next.set(partition, last.offset + 1);
        await this.#sink.write(text);
        const rate = formatRate(this.count, this.#startedMs);
        bar.update(this.count, `${count(this.count)} of ${count(total)} · ${rate}`);
      }
    } finally {
      bar.stop();
      if (consumer.incomplete.length > 0)
        printMessage(`the export is incomplete for ${consumer.incomplete.join(", ")}`);
    }
  }
}

export async function exportTopic(
  target: Target,
  topic: string,
  options: ExportOptions,
): Promise<void> {
  const from = parseStartPosition(options.from ?? "earliest");
  const partition = options.partition === undefined ? null : parseCount(options.partition, "-p");
  const waitMs = parseDuration(options.wait);
  const includesWaiting = options.waiting && from === "earliest" && partition === null;
  await withClient(target, async (client, notice) => {
    const { partitions } = await client.admin.topic(topic);
    if (partition !== null) requirePartition(topic, partitions.length, partition);
    await checkTopicOf(client, topic, from);
    await warnOfQueues(client, topic);
    const selection = { topic, ...(partition === null ? {} : { partition }) };
    const indexes = partition === null ? partitions.map((each) => each.partition) : [partition];
    const ids = indexes.map((index) => ({ topic, partition: index }));
    const pause = () => notice.pause();
    const unchecked = await waitForTransactions(client, ids, waitMs, pause, "nothing was exported");
    const startedMs = performance.now();
    const sink = new Sink(options.file);
    const schemas = new RegistrySchemas(target, topic);
    const records = new RecordExport(client, topic, partitions.length, sink, schemas);
    const waiting = new WaitingExport(client, topic, schemas);
    try {
      if (await mayHaveErasures(client.erasureHost(topic))) {
        pause();
        records.erasures = await ExportedErasures.find(client, assignmentsOf(selection, from));
      }
      await records.write(assignmentsOf(selection, from), pause);
      if (!includesWaiting) {
        const leftCount = (await countWaiting(client, [topic]))(topic);
        if (leftCount !== 0) printMessage(`the export leaves out ${describeWaiting(leftCount)}`);
      } else if ((await client.admin.cluster([delayTopicOf(topic)])).topics.length > 0) {
        await waiting.write(partitions.length, (text) => sink.write(text));
        await waiting.awaitDeliveries(waitMs);
        unchecked.push(
          ...(await waitForTransactions(client, ids, waitMs, pause, "the export is incomplete")),
        );
        const rest = assignmentsOf(selection, records.position);
        await records.write(rest, pause, (record) => waiting.hasWritten(record));
      }
    } finally {
      await sink.close();
    }
    if (unchecked.length > 0)
      throw new CommandError(
        CommandExit.failed,
        `the export may be incomplete for ${[...new Set(unchecked)].join(", ")}, which had no leader`,
        "export again",
      );
    const counts = { recordCount: records.count, waitingCount: waiting.count };
    printMessage(`exported ${describeTransfer(counts, `from ${topic}`, startedMs)}`);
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
  consequence: string,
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
        `${consequence}, because an open transaction hides records of ${where}`,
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
