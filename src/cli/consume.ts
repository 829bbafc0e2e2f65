// `pyralog consume` reads a topic to its end. `pyralog tail` prints the latest records and follows
// the topic, with a status line on a terminal.

import {
  type Client,
  type ConsumedBatch,
  type ConsumedRecord,
  type Consumer,
  type ConsumerOptions,
  type GroupConsumer,
  type GroupConsumerOptions,
  KafkaError,
  type PartitionId,
  type Received,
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
import { bytes, count, localTime, parseCount } from "./format.ts";
import { formatLine, toDisplayText } from "./lines.ts";
import { requirePartition, parseTopicPartition } from "./topic.ts";
import {
  type Format,
  escapeControls,
  colorize,
  StatusLine,
  printMessage,
  yaml,
} from "./terminal.ts";
import { frameOf, schemaIdOf } from "../contracts/log/schema_frame.ts";
import { createDecoder, type Decoder } from "./schema/serde.ts";
import { isSearch, search, type SearchOptions } from "./search.ts";

export interface ConsumeOptions extends SearchOptions {
  readonly partition?: string;
  readonly number?: string;
  readonly format?: string;
  readonly decode?: boolean;
  readonly raw?: boolean;
  readonly share?: boolean;
}

function displayText(bytes: Uint8Array | null): string {
  return escapeControls(toDisplayText(bytes));
}

/** Formats records of one partition for output. */
type Print = (
  topic: string,
  partition: number,
  records: readonly ConsumedRecord[],
) => string | Uint8Array;
type PrintOne = (topic: string, partition: number, record: ConsumedRecord) => string;

/** The `--format` specifiers, which match kcat's. */
const specifiers: ReadonlyMap<string, PrintOne> = new Map<string, PrintOne>([
  ["%t", (topic) => topic],
  ["%p", (_topic, partition) => String(partition)],
  ["%o", (_topic, _partition, { offset }) => String(offset)],
  ["%k", (_topic, _partition, { key }) => displayText(key)],
  ["%s", (_topic, _partition, { value }) => displayText(value)],
  ["%T", (_topic, _partition, { timestamp }) => String(timestamp)],
  ["%h", (_topic, _partition, { headers }) => formatHeaders(headers)],
  ["%%", () => "%"],
]);

function formatHeaders(headers: ConsumedRecord["headers"]): string {
  return headers.map(({ key, value }) => `${escapeControls(key)}=${displayText(value)}`).join(",");
}

function template(text: string): PrintOne {
  const parts = text
    .replaceAll("\\n", "\n")
    .replaceAll("\\t", "\t")
    .split(/(%[a-zA-Z%])/)
    .map((part, index): PrintOne => {
      // `split` puts the captured specifiers at odd indexes.
      const isSpecifier = index % 2 === 1;
      const print = isSpecifier ? specifiers.get(part) : () => part;
      if (print !== undefined) return print;
      const known = [...specifiers.keys()].join(", ");
      throw usageError(`unknown --format specifier "${part}"`, `use one of ${known}`);
    });
  return (...of) => parts.map((print) => print(...of)).join("");
}

function printer(format: Format, options: ConsumeOptions): Print {
  if (options.raw === true) return (_topic, _partition, records) => rawLines(records);
  const one = recordPrinter(format, options);
  return (topic, partition, records) =>
    records.map((record) => one(topic, partition, record)).join("");
}

const newline = Buffer.from("\n");

/** The exact value bytes, one per line, as `pyralog produce` reads them. */
function rawLines(records: readonly ConsumedRecord[]): Uint8Array {
  return Buffer.concat(
    records.flatMap(({ value }) => (value === null ? [newline] : [value, newline])),
  );
}

function recordPrinter(format: Format, options: ConsumeOptions): PrintOne {
  if (options.format !== undefined) return template(options.format);
  if (format === "json") return (...of) => `${formatLine(...of)}\n`;
  if (format === "yaml") {
    return (...of) => `---\n${yaml(JSON.parse(formatLine(...of)))}\n`;
  }
  let canHint = options.decode !== true;
  return (topic, partition, record) => {
    const frame = canHint ? frameOf(record, "value") : null;
    // A small big-endian number also starts with zeros.
    if (frame !== null && schemaIdOf(frame) !== 0) {
      canHint = false;
      printMessage("the values seem to have a schema ID; --decode prints them as JSON");
    }
    const selection = `${format === "wide" ? `${topic}/` : ""}${partition}@${record.offset}`;
    const headers =
      format === "wide" && record.headers.length > 0 ? `  ${formatHeaders(record.headers)}` : "";
    const value = record.value === null ? colorize("red", "(null)") : displayText(record.value);
    const key = colorize("cyan", displayText(record.key));
    return `${colorize("dim", `${localTime(record.timestamp)}  ${selection}`)}  ${key}  ${value}${headers}\n`;
  };
}

export async function consume(
  target: Target,
  format: Format,
  names: readonly string[],
  options: ConsumeOptions,
): Promise<void> {
  const from = parseStartPosition(options.from ?? "earliest");
  const max = options.number === undefined ? null : parseCount(options.number, "-n", 1);
  const partition = options.partition === undefined ? null : parseCount(options.partition, "-p");
  const print = printer(format, options);
  const selections = names.map((each) => parseTopicPartition(each, partition));
  const topics = [...new Set(selections.map(({ topic }) => topic))];
  const decode = options.decode === true ? await createDecoder(target) : null;
  if (options.share === true)
    return consumeShared(target, selections, options, max ?? Infinity, async (job) =>
      print(job.topic, job.partition, (await decode?.([job.raw])) ?? [job.raw]),
    );
  if (isSearch(options))
    return search(target, selections, options, max ?? Infinity, async (topic, index, records) =>
      print(topic, index, (await decode?.(records)) ?? records),
    );
  await withClient(target, async (client, notice) => {
    let partitions = 0;
    for (const { topic: name, partition: one } of selections) {
      const topic = await client.admin.topic(name);
      if (one !== undefined) requirePartition(name, topic.partitions.length, one);
      partitions += one === undefined ? topic.partitions.length : 1;
    }
    notice.pause();
    const line = new StatusLine();
    const settings: ConsumerOptions = {
      untilEnd: options.follow !== true,
      onOutOfRange: "earliest",
      isolation: options.isolation ?? "read_uncommitted",
      ...(options.follow === true ? { onRetry: reportRetry(line) } : {}),
    };
    const consumer =
      options.group === undefined
        ? await assign(client, selections, from, settings)
        : joinGroup(client, options.group, selections, from, {
            ...settings,
            onAssignment: (assigned) => output.reportAssignment(assigned),
          });
    const stop = (): void => ("stop" in consumer ? consumer.stop() : consumer.close());
    process.once("SIGINT", stop);
    process.once("SIGTERM", stop);
    const output: LiveOutput = new LiveOutput(
      line,
      topics,
      partitions,
      consumer,
      options.follow === true,
    );
    try {
      await read(consumer, output, print, max, decode);
    } finally {
      output.close();
      process.off("SIGINT", stop);
      process.off("SIGTERM", stop);
    }
  });
}

type Selection = ReturnType<typeof parseTopicPartition>;

/** Accepts each record once it is printed. */
async function consumeShared(
  target: Target,
  selections: readonly Selection[],
  options: ConsumeOptions,
  max: number,
  format: (job: Received<unknown>) => Promise<string | Uint8Array>,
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
    await explainShareStart(client, group, topics);
    notice.pause();
    const line = new StatusLine();
    const stopping = new AbortController();
    const stop = (): void => stopping.abort();
    const failures: unknown[] = [];
    let left = max;
    const print = async (job: Received<unknown>): Promise<void> => {
      const closedPipe = Promise.withResolvers<never>();
      // The worker must release the job and leave its group before the process exits.
      const beforeExit = (): Promise<void> => {
        stop();
        closedPipe.reject(new Error("the reader closed the pipe"));
        return done;
      };
      const printed = format(job).then((text) => line.printAbove(text, beforeExit));
      // Unlike a service's handler, this one would fail for the next job too.
      printed.catch((error: unknown) => {
        failures.push(error);
        stop();
      });
      await Promise.race([printed, closedPipe.promise]);
      left -= 1;
      if (left === 0) stop();
    };
    process.once("SIGINT", stop).once("SIGTERM", stop);
    const done = client.workInGroup(group, topics, print, {
      signal: stopping.signal,
      untilEmpty: !follow,
      onError: ({ kind, message }) => kind === "lost" && printMessage(message),
      ...(follow && { onRetry: reportRetry(line) }),
    });
    await done.finally(() => process.off("SIGINT", stop).off("SIGTERM", stop));
    if (failures.length > 0) throw failures[0];
  });
}

async function explainShareStart(
  { admin: { groups } }: Client,
  group: string,
  topics: readonly string[],
): Promise<void> {
  try {
    const reset = (await groups.configs(group)).find(
      ({ name }) => name === "share.auto.offset.reset",
    );
    if (reset?.value !== "latest") return;
    const started = new Set((await groups.offsets(group)).map(({ topic }) => topic));
    for (const topic of topics.filter((each) => !started.has(each)))
      printMessage(
        `group ${group} starts at the end of ${topic}; to get the older records: pyralog group reset ${group} --topic ${topic} --to earliest`,
      );
  } catch (error) {
    // A worker does not need the permission to read its group's configs.
    if (!(error instanceof KafkaError)) throw error;
  }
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

function joinGroup(
  client: Client,
  group: string,
  selections: readonly Selection[],
  from: StartPosition,
  settings: GroupConsumerOptions,
): GroupConsumer {
  if (
    selections.some(({ partition }) => partition !== undefined) ||
    (typeof from === "object" && "positions" in from)
  )
    throw usageError(
      "--group cannot be combined with partition numbers",
      "name only topics; the group assigns the partitions",
    );
  printMessage(`group ${group}: waiting for partitions`);
  return client.groupBatches(
    group,
    selections.map(({ topic }) => topic),
    { ...settings, from },
  );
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
  consumer: Consumer | GroupConsumer,
  output: LiveOutput,
  print: Print,
  max: number | null,
  decode: Decoder | null,
): Promise<void> {
  let left = max ?? Number.POSITIVE_INFINITY;
  for await (const batch of consumer) {
    const records = batch.records.slice(0, Math.min(left, batch.records.length));
    left -= records.length;
    const shown = decode === null ? records : await decode(records);
    await output.print(print(batch.topic, batch.partition, shown), batch, records.length);
    if (left > 0) continue;
    if ("commit" in consumer) await consumer.commit(records.at(-1));
    return;
  }
}

function reportRetry(line: StatusLine): (error: Error) => void {
  return ({ message }) => {
    line.clear();
    printMessage(`retrying: ${message}`);
  };
}

const redrawMs = 250;

/** Prints records above a status line with running totals. */
class LiveOutput {
  readonly #line: StatusLine;
  readonly #topics: string;
  readonly #partitionCount: number;
  readonly #consumer: Consumer | GroupConsumer;
  readonly #timer: Timer | null;
  #records = 0;
  #bytes = 0;
  #recent = 0;
  #recentSince = performance.now();
  #rate = 0;

  constructor(
    line: StatusLine,
    topics: readonly string[],
    partitions: number,
    consumer: Consumer | GroupConsumer,
    live: boolean,
  ) {
    this.#line = line;
    this.#topics = topics.join(",");
    this.#partitionCount = partitions;
    this.#consumer = consumer;
    this.#timer = live ? setInterval(() => this.#draw(), redrawMs) : null;
  }

  async print(text: string | Uint8Array, batch: ConsumedBatch, records: number): Promise<void> {
    this.#records += records;
    this.#recent += records;
    this.#bytes += batch.bytes;
    // A member that exits without leaving holds its partitions for a session timeout.
    await this.#line.printAbove(text, () => this.#consumer.close());
    if (this.#timer !== null) this.#draw();
  }

  reportAssignment(partitions: readonly PartitionId[]): void {
    const names = partitions.map(({ topic, partition }) => `${topic}/${partition}`);
    this.#line.clear();
    printMessage(`assigned ${names.join(", ") || "no partitions"}`);
  }

  close(): void {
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
    const { positions } = this.#consumer;
    const partitions = Math.max(this.#partitionCount, positions.length);
    const lag = positions.reduce((sum, each) => sum + Math.max(0, each.lag), 0);
    this.#line.draw(
      `▏ ${count(this.#records)} records · ${bytes(this.#bytes)} · ${count(this.#rate)}/s · ` +
        `lag ${count(lag)} · ${this.#topics} ${partitions} partition${partitions === 1 ? "" : "s"}`,
    );
  }
}
