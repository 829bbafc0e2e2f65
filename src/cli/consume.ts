// `pyralog consume` reads a topic to its end. `pyralog tail` prints the latest records and follows
// the topic, with a status line on a terminal.

import {
  type Client,
  type ConsumedRecord,
  type Consumer,
  type ConsumerOptions,
  type Handler,
  type PartitionId,
  type Position,
  type Received,
  type RecordError,
  Time,
} from "../client/client.ts";
import {
  assignmentsOf,
  checkTopicOf,
  parseStartPosition,
  type StartPosition,
} from "./start_position.ts";
import { type Target, withClient } from "./connect.ts";
import { usageError } from "./command_error.ts";
import { bytes, count, parseCount } from "./format.ts";
import { type Print, printer, type PrintOptions } from "./record_printer.ts";
import { requirePartition, parseTopicPartition } from "./topic.ts";
import { type Format, StatusLine, printMessage } from "./terminal.ts";
import { formatPartitionIds } from "../text/partitions.ts";
import { createDecoder } from "./schema/serde.ts";
import { describeBlocked, isSearch, search, type SearchOptions } from "./search.ts";

export interface ConsumeOptions extends SearchOptions, PrintOptions {
  readonly partition?: string;
  readonly number?: string;
  readonly share?: boolean;
  readonly allowExpiry?: boolean;
}

/** Like `Print`, but it may first have to look up a schema. */
type Render = (...of: Parameters<Print>) => ReturnType<Print> | Promise<ReturnType<Print>>;

export async function consume(
  target: Target,
  format: Format,
  names: readonly string[],
  options: ConsumeOptions,
): Promise<void> {
  const from = parseStartPosition(options.from ?? "earliest");
  const max = options.number === undefined ? Infinity : parseCount(options.number, "-n", 1);
  const partition = options.partition === undefined ? null : parseCount(options.partition, "-p");
  const print = printer(format, options);
  const selections = names.map((each) => parseTopicPartition(each, partition));
  const topics = [...new Set(selections.map(({ topic }) => topic))];
  const decode = options.decode === true ? await createDecoder(target) : null;
  const render: Render =
    decode === null
      ? print
      : async (topic, index, records) => print(topic, index, await decode(records));
  if (options.share === true) return consumeShared(target, selections, options, render, max);
  if (options.allowExpiry === true) throw usageError("--allow-expiry needs --share");
  if (isSearch(options))
    return search(target, selections, options, max, async (...of) => render(...of));
  await withClient(target, async (client, notice) => {
    let partitions = 0;
    for (const { topic: name, partition: one } of selections) {
      const topic = await client.admin.topic(name);
      if (one !== undefined) requirePartition(name, topic.partitions.length, one);
      partitions += one === undefined ? topic.partitions.length : 1;
    }
    notice.pause();
    const { group, follow = false, isolation } = options;
    using output = new LiveOutput(topics, partitions, follow);
    const settings = {
      untilEnd: !follow,
      ...(isolation && { isolation }),
      ...(follow && { onRetry: output.reportRetry }),
    };
    const explainEarlyEnd = async (): Promise<void> => {
      if (!follow && max === Infinity && isolation !== "read_uncommitted")
        await warnIfBlocked(client, output.positions());
    };
    if (group === undefined) {
      const consumer = await assign(client, selections, from, {
        ...settings,
        onOutOfRange: "earliest",
      });
      await read(consumer, output, render, max);
      return explainEarlyEnd();
    }
    if (
      selections.some((each) => each.partition !== undefined) ||
      (typeof from === "object" && "positions" in from)
    )
      throw usageError(
        "--group cannot be combined with partition numbers",
        "name only topics; the group assigns the partitions",
      );
    printMessage(`group ${group}: waiting for partitions`);
    await printEach(output, render, max, (handler, worker, batchRecordsMax) => {
      const { done, positions } = client.consumeInGroup(group, topics, handler, {
        ...settings,
        ...worker,
        from,
        batchRecordsMax,
        onAssigned: (assigned) => output.reportPartitions("assigned", assigned),
        onRevoked: (revoked) =>
          follow && !worker.signal.aborted && output.reportPartitions("revoked", revoked),
      });
      output.positions = positions;
      return done;
    });
    await explainEarlyEnd();
  });
}

/** Says where the output has ended before the log does, because of an open transaction. */
async function warnIfBlocked(client: Client, positions: readonly Position[]): Promise<void> {
  const finished = positions
    .filter(({ lag }) => lag === 0)
    .map(({ topic, partition }) => ({ topic, partition }));
  if (finished.length === 0) return;
  // In this order, a record that arrives between the two lookups does not look like a transaction.
  const ends = await client.admin.offsets(
    finished.map((each) => ({ ...each, timestamp: Time.latest })),
  );
  const stable = client.consumer(finished.map((each) => ({ ...each, from: "latest" })));
  await stable.start().finally(() => stable.close());
  const blocked = stable.positions.filter(({ offset }, i) => offset < (ends[i]?.offset ?? 0));
  if (blocked.length > 0) printMessage(describeBlocked(formatPartitionIds(blocked)));
}

type Selection = ReturnType<typeof parseTopicPartition>;

/** Accepts each record once it is printed. */
async function consumeShared(
  target: Target,
  selections: readonly Selection[],
  options: ConsumeOptions,
  render: Render,
  max: number,
): Promise<void> {
  const { group, follow = false } = options;
  if (group === undefined) throw usageError("--share needs a group", "add --group NAME");
  const hasPosition =
    (options.from ?? "earliest") !== "earliest" || options.isolation !== undefined;
  if (
    hasPosition ||
    isSearch(options) ||
    selections.some(({ partition }) => partition !== undefined)
  )
    throw usageError(
      "--share cannot be combined with partitions, positions, filters or --isolation",
      `the group's configs select the records: pyralog group config ${group}`,
    );
  await withClient(target, async (client, notice) => {
    const topics = selections.map(({ topic }) => topic);
    for (const topic of topics) await client.admin.topic(topic);
    notice.pause();
    using output = new LiveOutput(topics, 0, false);
    await printEach(output, render, max, (handler, worker) =>
      client.workInGroup(group, topics, handler, {
        ...worker,
        untilEmpty: !follow,
        allowExpiry: options.allowExpiry,
        ...(follow && { onRetry: output.reportRetry }),
      }),
    );
  });
}

/** Runs a group's or a queue's worker, for which a record is finished once it is printed. */
async function printEach(
  output: LiveOutput,
  render: Render,
  max: number,
  start: (
    handler: Handler<unknown>,
    options: { readonly signal: AbortSignal; readonly onError: (error: RecordError) => unknown },
    countLeft: () => number,
  ) => Promise<void>,
): Promise<void> {
  const stopping = new AbortController();
  const stop = (): void => stopping.abort();
  const failures: unknown[] = [];
  const closedPipe = new Error("the reader closed the pipe");
  let left = max;
  const write = (text: string | Uint8Array, records: readonly ConsumedRecord[]) =>
    new Promise((resolve, reject) => {
      // The worker must give its records back and leave its group before the process exits.
      const beforeExit = (): Promise<unknown> => {
        reject(closedPipe);
        return Promise.allSettled([done]);
      };
      let size = 0;
      for (const { key, value } of records) size += (key?.length ?? 0) + (value?.length ?? 0);
      output.print(text, records.length, size, beforeExit).then(resolve, reject);
    });
  const print = async ({ topic, partition, raw, batch = [raw] }: Received<unknown>) => {
    try {
      await write(await render(topic, partition, batch), batch);
    } catch (error) {
      // Unlike a service's handler, this one would fail for the next record too.
      failures.push(error);
      stop();
      throw error;
    }
    left -= batch.length;
    if (left === 0) stop();
  };
  process.once("SIGINT", stop).once("SIGTERM", stop);
  const onError = ({ kind, message }: RecordError) => kind === "lost" && printMessage(message);
  const done = start(print, { signal: stopping.signal, onError }, () => left);
  await done.catch((error: unknown) => failures.push(error));
  process.off("SIGINT", stop).off("SIGTERM", stop);
  if (failures.length > 0 && failures[0] !== closedPipe) throw failures[0];
}

async function assign(
  client: Client,
  selections: readonly Selection[],
  from: StartPosition,
  settings: ConsumerOptions,
): Promise<Consumer> {
  for (const { topic } of selections) await checkTopicOf(client, topic, from);
  const consumer = client.consumer(
    selections.flatMap((selection) => assignmentsOf(selection, from)),
    settings,
  );
  await consumer.startAvailable();
  warnIfBeyondEnd(consumer);
  if (typeof from === "object" && ("offset" in from || "positions" in from))
    await warnIfDeleted(client, consumer);
  return consumer;
}

function warnIfBeyondEnd(consumer: Consumer): void {
  for (const { topic, partition, offset, end } of consumer.positions)
    if (end >= 0 && offset > end)
      printMessage(`${topic}/${partition}: offset ${offset} is beyond the end offset ${end}`);
}

/** Warns if a requested offset is below the log start offset, where reading begins instead. */
async function warnIfDeleted(client: Client, consumer: Consumer): Promise<void> {
  const positions = consumer.positions.filter(({ end }) => end >= 0);
  const timestamp = Time.earliest;
  const starts = await client.admin.offsets(positions.map((each) => ({ ...each, timestamp })));
  for (const [i, { topic, partition, offset }] of positions.entries()) {
    const start = starts[i]?.offset ?? 0;
    if (offset < start)
      printMessage(`${topic}/${partition} starts at offset ${start}; earlier records were deleted`);
  }
}

async function read(
  consumer: Consumer,
  output: LiveOutput,
  render: Render,
  max: number,
): Promise<void> {
  const stop = (): void => consumer.close();
  process.once("SIGINT", stop).once("SIGTERM", stop);
  output.positions = () => consumer.positions;
  let left = max;
  try {
    for await (const { topic, partition, records, bytes } of consumer) {
      const shown = records.slice(0, Math.min(left, records.length));
      left -= shown.length;
      await output.print(await render(topic, partition, shown), shown.length, bytes, stop);
      if (left === 0) return;
    }
  } finally {
    process.off("SIGINT", stop).off("SIGTERM", stop);
  }
}

const redrawMs = 250;

/** Prints records above a status line with running totals. */
class LiveOutput implements Disposable {
  positions = (): readonly Position[] => [];
  readonly #line = new StatusLine();
  readonly #topics: string;
  readonly #partitionCount: number;
  readonly #timer: Timer | null;
  #records = 0;
  #bytes = 0;
  #recent = 0;
  #recentSince = performance.now();
  #rate = 0;

  constructor(topics: readonly string[], partitions: number, live: boolean) {
    this.#topics = topics.join(",");
    this.#partitionCount = partitions;
    this.#timer = live ? setInterval(() => this.#draw(), redrawMs) : null;
  }

  /** `beforeExit` runs if the reader has closed the pipe. */
  async print(
    text: string | Uint8Array,
    records: number,
    size: number,
    beforeExit: () => unknown,
  ): Promise<void> {
    this.#records += records;
    this.#recent += records;
    this.#bytes += size;
    await this.#line.printAbove(text, beforeExit);
    if (this.#timer !== null && process.stdout.isTTY) this.#draw();
  }

  reportPartitions(change: string, partitions: readonly PartitionId[]): void {
    this.#line.clear();
    printMessage(
      `${change} ${partitions.map(({ topic, partition }) => `${topic}/${partition}`).join(", ")}`,
    );
  }

  readonly reportRetry = ({ message }: Error): void => {
    this.#line.clear();
    printMessage(`retrying: ${message}`);
  };

  [Symbol.dispose](): void {
    if (this.#timer !== null) clearInterval(this.#timer);
    this.#line.clear();
  }

  #draw(): void {
    const elapsedMs = performance.now() - this.#recentSince;
    if (elapsedMs >= 1000) {
      this.#rate = (this.#recent / elapsedMs) * 1000;
      this.#recent = 0;
      this.#recentSince = performance.now();
    }
    const positions = this.positions();
    const partitions = Math.max(this.#partitionCount, positions.length);
    const lag = positions.reduce((sum, each) => sum + Math.max(0, each.lag), 0);
    this.#line.draw(
      `▏ ${count(this.#records)} records · ${bytes(this.#bytes)} · ${count(this.#rate)}/s · ` +
        `lag ${count(lag)} · ${this.#topics} ${partitions} partition${partitions === 1 ? "" : "s"}`,
    );
  }
}
