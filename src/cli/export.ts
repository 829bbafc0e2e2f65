// `pyralog export` writes a topic's records as NDJSON, with their keys, values, headers, timestamps and
// partitions (ADR 290).

import { createWriteStream } from "node:fs";
import { finished } from "node:stream/promises";
import { setTimeout as sleep } from "node:timers/promises";
import { type Client, type PartitionId, Time } from "../client/client.ts";
import { formatExportLine } from "../text/export_line.ts";
import { assignmentsOf, checkTopicOf, parseStartPosition } from "./start_position.ts";
import { type Target, withClient } from "./connect.ts";
import { CommandError, CommandExit } from "./command_error.ts";
import { count, parseCount, parseDuration } from "./format.ts";
import { describeTransfer, formatRate } from "./lines.ts";
import { progress } from "./progress.ts";
import { requirePartition } from "./topic.ts";
import { writeOutput, printMessage } from "./terminal.ts";

export interface ExportOptions {
  readonly from?: string;
  readonly partition?: string;
  readonly file?: string;
  readonly wait: string;
}

const transactionPollMs = 200;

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
        for (const record of batch.records) {
          const { offset, timestamp } = record;
          text += `${formatExportLine({ ...source, offset, timestamp }, record)}\n`;
        }
        records += batch.records.length;
        await sink.write(text);
        bar.update(
          records,
          `${count(records)} of ${count(total)} · ${formatRate(records, startedMs)}`,
        );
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
    printMessage(
      `exported ${describeTransfer({ recordCount: records, waitingCount: 0 }, `from ${topic}`, startedMs)}`,
    );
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
