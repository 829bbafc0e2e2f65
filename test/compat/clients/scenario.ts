// Scenarios that run against every client. Each record must be stored and consumed exactly once, in
// order, with its content, headers and timestamp.

import { afterAll, beforeAll, expect, test } from "bun:test";
import {
  createTopic,
  earliest,
  fetchPartition,
  latest,
  listOffset,
  metadata,
} from "../../harness/kafka/apis.ts";
import { readBatches, type Codec, type Header, type NewRecord } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { findCoordinator, offsetFetch } from "../../harness/kafka/groups.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { kcatProduce } from "./kcat_driver.ts";

export interface PartitionRecord extends NewRecord {
  readonly partition: number;
}

export interface ConsumedRecord extends PartitionRecord {
  readonly offset: number;
}

export type Acks = -1 | 0 | 1;

export interface ProduceOptions {
  readonly codec: Codec;
  readonly acks: Acks;
}

export interface ConsumeOptions {
  /** Null consumes from the beginning without a group. A group resumes from its offsets. */
  readonly group: string | null;
  /** The number of records to wait for. In Java, -1 waits until the positions reach the log end. */
  readonly count: number;
}

export interface Session {
  produce(
    topic: string,
    records: readonly PartitionRecord[],
    options: ProduceOptions,
  ): Promise<void>;
  /** With a group: the offsets of everything returned are committed before this resolves. */
  consume(topic: string, options: ConsumeOptions): Promise<ConsumedRecord[]>;
  close(): Promise<void>;
}

/** The capabilities of a client. Scenario records are reduced to what it supports. */
export interface Family {
  readonly name: string;
  /** The codecs that its producer supports. */
  readonly codecs: readonly Codec[];
  readonly acks: readonly Acks[];
  readonly withoutGroup: boolean;
  /** The producer lets the caller set a record's timestamp. */
  readonly timestamps: boolean;
  /** Reduces a record to what the client can represent. */
  shape(record: PartitionRecord): PartitionRecord;
  open(address: string): Promise<Session>;
}

const partitions = 3;
const allCodecs: readonly Codec[] = ["none", "gzip", "snappy", "lz4", "zstd"];
const testTimeoutMs = 120_000;

/** In the past and not round, so that it cannot match a broker's timestamp by chance. */
const firstTimestamp = 1_700_000_000_123;

function headersOf(index: number): readonly Header[] {
  const text = (value: string): Uint8Array => Buffer.from(value);
  switch (index % 6) {
    case 0:
      return [];
    case 1:
      return [["trace", text(`t-${index}`)]];
    case 2:
      return [
        ["same", text("first")],
        ["same", text("second")],
        ["other", text("between")],
        ["same", text("third")],
      ];
    case 3:
      return [["empty", text("")]];
    case 4:
      return [["none", null]];
    default:
      return [["größe-Ω", text("ünïcode ☃")]];
  }
}

const allBytes = Uint8Array.from({ length: 256 }, (_, byte) => byte);

function valueOf(index: number, run: string): Uint8Array | null {
  switch (index % 8) {
    case 3:
      return null;
    case 4:
      return new Uint8Array(0);
    case 5:
      return allBytes;
    case 6:
      return Buffer.from(`${run} long ${index} `.repeat(1500));
    default:
      return Buffer.from(`${run} value ${index} ☃`);
  }
}

function keyOf(index: number): Uint8Array | null {
  switch (index % 5) {
    case 0:
      return null;
    case 1:
      return new Uint8Array(0);
    case 2:
      return allBytes.subarray(100, 200);
    default:
      return Buffer.from(`key-${index}`);
  }
}

/** Records of every shape, assigned to partitions round-robin. */
function scenarioRecords(count: number, run: string): PartitionRecord[] {
  return Array.from({ length: count }, (_, index) => ({
    partition: index % partitions,
    key: keyOf(index),
    // A record with neither key nor value could not be identified.
    value: keyOf(index) === null ? Buffer.from(`${run} keyless ${index}`) : valueOf(index, run),
    headers: headersOf(index),
    timestamp: firstTimestamp + index * 1009,
  }));
}

function hex(bytes: Uint8Array | null): string | null {
  return bytes === null ? null : Buffer.from(bytes).toString("hex");
}

/** Formats a record for readable assertion failures. */
function format(record: PartitionRecord, timestamps: boolean): unknown {
  return {
    key: hex(record.key),
    value: hex(record.value),
    headers: (record.headers ?? []).map(([key, value]) => [key, hex(value)]),
    ...(timestamps ? { timestamp: record.timestamp } : {}),
  };
}

/** Same records, in order within each partition, at consecutive offsets from `start` on. */
function expectSame(
  actual: readonly ConsumedRecord[],
  expected: readonly PartitionRecord[],
  options: { timestamps: boolean; start?: (partition: number) => number },
): void {
  for (let partition = 0; partition < partitions; partition += 1) {
    const actualRecords = actual.filter((record) => record.partition === partition);
    const expectedRecords = expected.filter((record) => record.partition === partition);
    const start = options.start?.(partition) ?? 0;
    expect(actualRecords.map((record) => record.offset)).toEqual(
      expectedRecords.map((_, index) => start + index),
    );
    expect(actualRecords.map((record) => format(record, options.timestamps))).toEqual(
      expectedRecords.map((record) => format(record, options.timestamps)),
    );
  }
  expect(actual).toHaveLength(expected.length);
}

/** Inspects the log through the test client, independently of the client under test. */
class LogInspector {
  readonly #connection: Connection;

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  static async open(address: string): Promise<LogInspector> {
    return new LogInspector(await Connection.open(address));
  }

  close(): void {
    this.#connection.close();
  }

  /** Creates a topic and waits until every partition serves requests. */
  async topic(name: string): Promise<string> {
    const { error, message } = await createTopic(this.#connection, name, { partitions });
    if (error !== 0) throw new Error(`CreateTopics ${name}: error ${error} ${message}`);
    await until(`${name} has leaders`, async () => {
      const [state] = await metadata(this.#connection, [name]);
      const found = state?.partitions ?? [];
      if (found.length < partitions || found.some((each) => each.error !== 0)) return false;
      const ends = await Promise.all(
        found.map((_, index) => listOffset(this.#connection, name, index, latest)),
      );
      return ends.every((end) => end.error === 0);
    });
    return name;
  }

  /** Kafka creates the offsets topic on the first lookup and loads it asynchronously. */
  async coordinator(group: string): Promise<void> {
    await until(`${group} has a coordinator`, async () => {
      if ((await findCoordinator(this.#connection, group)) !== 0) return false;
      return (await offsetFetch(this.#connection, group, "any", [0])).error === 0;
    });
  }

  /** Records in the log, over all partitions. */
  async count(topic: string): Promise<number> {
    let sum = 0;
    for (let partition = 0; partition < partitions; partition += 1) {
      const end = await listOffset(this.#connection, topic, partition, latest);
      const start = await listOffset(this.#connection, topic, partition, earliest);
      sum += end.offset - start.offset;
    }
    return sum;
  }

  /** Codecs that batches of the topic carry in their attributes. */
  async codecs(topic: string): Promise<Set<Codec>> {
    const found = new Set<Codec>();
    for (let partition = 0; partition < partitions; partition += 1) {
      for (let offset = 0; ;) {
        const { bytes } = await fetchPartition(this.#connection, topic, partition, offset);
        const batches = readBatches(bytes);
        for (const batch of batches) found.add(batch.codec);
        const last = batches.at(-1);
        if (last === undefined) break;
        expect(batches.every((batch) => batch.isCrcValid)).toBe(true);
        offset = last.lastOffset + 1;
      }
    }
    return found;
  }
}

/** A client may send a batch uncompressed if compression would not shrink it. */
function expectCodec(found: ReadonlySet<Codec>, codec: Codec): void {
  expect([...found]).toContain(codec);
  expect([...found].filter((each) => each !== codec && each !== "none")).toEqual([]);
}

const recordsPerRun = 120;

/** Registers the tests of one family. The server starts once for all of them. */
export function roundTrips(family: Family): void {
  let server: Server;
  let log: LogInspector;
  let session: Session;
  const nameFor = (what: string): string => `${family.name.replaceAll(/[^a-z0-9]+/g, "-")}-${what}`;
  const expected = (run: string, count = recordsPerRun): PartitionRecord[] =>
    scenarioRecords(count, run).map((record) => family.shape(record));

  beforeAll(async () => {
    server = await Server.start({ kafka: { "group.initial.rebalance.delay.ms": 0 } });
    log = await LogInspector.open(server.address);
    session = await family.open(server.address);
  }, 600_000);

  afterAll(async () => {
    await session?.close();
    log?.close();
    await server?.stop();
    await server?.dispose();
  }, testTimeoutMs);

  /** Consumes without a group if the client can. */
  const read = async (topic: string, count: number): Promise<ConsumedRecord[]> => {
    const group = family.withoutGroup ? null : `${topic}-readers`;
    if (group !== null) await log.coordinator(group);
    return session.consume(topic, { group, count });
  };

  for (const codec of family.codecs) {
    test(
      `${family.name}: produces and consumes every shape of record (${codec})`,
      async () => {
        const topic = await log.topic(nameFor(`codec-${codec}`));
        const records = expected(codec);
        await session.produce(topic, records, { codec, acks: -1 });
        expect(await log.count(topic)).toBe(records.length);
        expectCodec(await log.codecs(topic), codec);
        expectSame(await read(topic, records.length), records, family);
      },
      testTimeoutMs,
    );
  }

  for (const acks of family.acks.filter((each) => each !== -1)) {
    test(
      `${family.name}: produces with acks=${acks}`,
      async () => {
        const topic = await log.topic(nameFor(`acks-${acks}`));
        const records = expected(`acks ${acks}`);
        await session.produce(topic, records, { codec: "none", acks });
        // With acks=0, the client does not know when the records are stored.
        await until("every record is in the log", async () => {
          return (await log.count(topic)) >= records.length;
        });
        expectSame(await read(topic, records.length), records, family);
        expect(await log.count(topic)).toBe(records.length);
      },
      testTimeoutMs,
    );
  }

  for (const codec of allCodecs) {
    test(
      `${family.name}: consumes batches compressed by librdkafka (${codec})`,
      async () => {
        const topic = await log.topic(nameFor(`foreign-${codec}`));
        const records = await kcatProduce(server.address, topic, scenarioRecords(60, codec), {
          codec,
          acks: -1,
        });
        expectCodec(await log.codecs(topic), codec);
        const visible = records.map((record) => family.shape(record));
        expectSame(await read(topic, records.length), visible, { timestamps: false });
      },
      testTimeoutMs,
    );
  }

  test(
    `${family.name}: a group resumes from its committed offsets`,
    async () => {
      const topic = await log.topic(nameFor("group"));
      const group = nameFor("members");
      await log.coordinator(group);
      const first = expected("first");
      await session.produce(topic, first, { codec: "none", acks: -1 });
      expectSame(await session.consume(topic, { group, count: first.length }), first, family);
      const second = expected("second", recordsPerRun / 2);
      await session.produce(topic, second, { codec: "none", acks: -1 });
      expectSame(await session.consume(topic, { group, count: second.length }), second, {
        ...family,
        start: (partition) => first.filter((record) => record.partition === partition).length,
      });
    },
    testTimeoutMs,
  );
}
