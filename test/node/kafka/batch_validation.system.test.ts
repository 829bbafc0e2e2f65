// Validation, timestamps and recompression of produced batches on a real node, in every codec.

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { closeSync, openSync, readFileSync, writeSync } from "node:fs";
import { constants, gunzipSync, gzipSync, zstdCompressSync, zstdDecompressSync } from "node:zlib";
import { createClient } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-node";
import {
  lz4Compress,
  lz4Decompress,
  snappyCompress,
  snappyDecompress,
} from "@platformatic/wasm-utils";
import { Codec } from "../../../src/contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { decodedHeadersMax, decompressedBatchBytesMax } from "../../../src/limits/limits.ts";
import { mirrorSourceConfig } from "../../../src/contracts/operations/mirror.ts";
import { appendBatches, Cluster } from "../../../src/mirror/cluster.ts";
import { PyralogService } from "../../../src/api/rpc/pyralog.gen.ts";
import { batchHeaderBytes, replaceRecords } from "../../../src/wire/batch.ts";
import { convertBatches } from "../../../src/wire/mirrored_batches.ts";
import {
  createTopic,
  deleteRecords,
  fetchPartition,
  listOffset,
  produce,
} from "../../harness/kafka/apis.ts";
import { codecs, encodeBatch, readBatches } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { until } from "../../harness/until.ts";
import { get, type HttpServer, send, startHttp } from "../http/http.ts";

const identity = (bytes: Buffer): Buffer => bytes;
const implementations = {
  none: [identity, identity],
  gzip: [gzipSync, gunzipSync],
  snappy: [snappyCompress, snappyDecompress],
  lz4: [lz4Compress, lz4Decompress],
  zstd: [zstdCompressSync, zstdDecompressSync],
} as const;

const now = Date.now();
const dayMs = 86_400_000;
/** Three records of this size go to a worker. */
const large = 1_000_000;
let node: HttpServer;
let connection: Connection;
let topicCount = 0;

beforeAll(async () => {
  node = await startHttp({ kafka: { "log.retention.check.interval.ms": "100" } });
  connection = await Connection.open(node.server.address);
});

afterAll(async () => {
  connection.close();
  await node.server.dispose();
});

async function newTopic(overrides: Record<string, string> = {}): Promise<string> {
  topicCount += 1;
  const name = `topic-${topicCount}`;
  const configs = { "max.message.bytes": "8000000", ...overrides };
  expect((await createTopic(connection, name, { configs })).error).toBe(0);
  return name;
}

function plainBatch(timestamps: readonly number[], valueBytes = 10): Buffer {
  const value = Buffer.alloc(valueBytes, "x");
  return encodeBatch(timestamps.map((timestamp) => ({ key: null, value, timestamp })));
}

function withMaxTimestamp(batch: Buffer, timestamp: number): Buffer {
  batch.writeBigInt64BE(BigInt(timestamp), 35);
  return batch;
}

const sectionOf = (batch: Buffer) => batch.subarray(batchHeaderBytes);
const urlOf = (topic: string) => `${node.base()}/v1/topics/${topic}/records`;
const errorOf = async (topic: string, batch: Uint8Array) =>
  (await produce(connection, topic, 0, batch)).error;
const offsetAt = async (topic: string, time: number) =>
  (await listOffset(connection, topic, 0, time)).offset;
const post = (topic: string, batch: Uint8Array) =>
  send(`${urlOf(topic)}?partition=0`, "POST", batch, {
    "content-type": "application/vnd.pyralog.batch",
  });

async function storedAt(topic: string, offset: number) {
  const [batch] = readBatches((await fetchPartition(connection, topic, 0, offset)).bytes);
  if (batch?.isCrcValid !== true) throw new Error(`${topic} has no intact batch at ${offset}`);
  return batch;
}

describe.each([...codecs])("batch validation (%s)", (codec) => {
  const [compress, decompress] = implementations[codec];
  const encode = (batch: Buffer, section = sectionOf(batch)) =>
    replaceRecords(batch, compress(section), Codec[codec]);

  test.each([10, large])("malformed records get no offsets (%d-byte values)", async (bytes) => {
    const topic = await newTopic();
    const good = plainBatch([now, now, now], bytes);
    const first = sectionOf(plainBatch([now], bytes));
    const compressed = compress(sectionOf(good));
    for (const batch of [
      encode(good, first),
      encode(good, sectionOf(plainBatch([now, now, now, now], bytes))),
      encode(good, Buffer.concat([first, first, first])),
      encode(good, gzipSync(sectionOf(good))),
      replaceRecords(good, compressed.subarray(0, -1), Codec[codec]),
      replaceRecords(good, Buffer.concat([compressed, Buffer.from("garbage!!")]), Codec[codec]),
      replaceRecords(good, new Uint8Array(0), Codec[codec]),
    ]) {
      expect(await errorOf(topic, batch)).toBe(ErrorCode.INVALID_RECORD);
      expect((await post(topic, batch)).status).toBe(422);
    }
    expect(await produce(connection, topic, 0, encode(good))).toEqual({ error: 0, baseOffset: 0 });
  });

  test("the stored max timestamp comes from the records", async () => {
    const topic = await newTopic();
    for (const [i, claimed] of [0, -1, now + 3650 * dayMs, -(2 ** 63)].entries()) {
      const time = now + i;
      const records = plainBatch([now - 9, time, -1], i < 2 ? 10 : large);
      const batch = encode(withMaxTimestamp(records, claimed));
      if (i % 2 === 0) expect(await errorOf(topic, batch)).toBe(0);
      else expect((await post(topic, batch)).status).toBeLessThan(300);
      expect((await storedAt(topic, 3 * i)).maxTimestamp).toBe(time);
      expect(await offsetAt(topic, time)).toBe(3 * i + 1);
    }
  });

  test("timestamp limits apply to every record, except under LogAppendTime", async () => {
    const limit = { "message.timestamp.before.max.ms": String(dayMs) };
    const createTime = await newTopic(limit);
    const appendTime = await newTopic({ ...limit, "message.timestamp.type": "LogAppendTime" });
    for (const outlier of [now - 2 * dayMs, now + dayMs, -2]) {
      const batch = encode(withMaxTimestamp(plainBatch([now, -1, outlier, now]), now - 5));
      expect(await errorOf(createTime, batch)).toBe(ErrorCode.INVALID_TIMESTAMP);
      expect(await errorOf(appendTime, batch)).toBe(0);
    }
    expect(await errorOf(createTime, encode(plainBatch([-1, now])))).toBe(0);
    expect((await storedAt(appendTime, 0)).logAppendTime).toBe(true);
    expect([await offsetAt(appendTime, now), await offsetAt(appendTime, now + dayMs)]).toEqual([
      0, -1,
    ]);
  });

  test("LogAppendTime replaces a timestamp of any size", async () => {
    const createTime = await newTopic();
    const appendTime = await newTopic({ "message.timestamp.type": "LogAppendTime" });
    const plain = plainBatch([now, now + 1]);
    plain.writeBigInt64BE(BigInt(now) * 1_000_000n, 27);
    expect(await errorOf(createTime, encode(plain))).toBe(ErrorCode.INVALID_TIMESTAMP);
    expect(await errorOf(appendTime, encode(plain))).toBe(0);
    expect(await offsetAt(appendTime, now)).toBe(0);
    const page = await (await fetch(`${urlOf(appendTime)}?from=earliest`)).json();
    expect(page).toMatchObject({ records: [{ offset: 0 }, { offset: 1 }] });
    plain.writeBigInt64BE(2n ** 53n, 43);
    plain.writeInt32BE(0, 53);
    expect(await errorOf(appendTime, encode(plain))).not.toBe(0);
  });

  test("retention follows the records, or the append time if they have no timestamp", async () => {
    const fresh = await newTopic();
    await errorOf(fresh, encode(withMaxTimestamp(plainBatch([now, now - 8 * dayMs]), 0)));
    const undated = await newTopic();
    await errorOf(undated, encode(plainBatch([-1])));
    for (const timestamp of [now, -1]) {
      const topic = await newTopic({ "retention.ms": "1" });
      await errorOf(topic, encode(withMaxTimestamp(plainBatch([timestamp]), now + dayMs)));
      await until("the record expires", async () => (await offsetAt(topic, -2)) === 1);
    }
    for (const topic of [fresh, undated]) expect((await storedAt(topic, 0)).baseOffset).toBe(0);
  });

  test("compression.type converts from every codec and keeps retries idempotent", async () => {
    const topic = await newTopic({ "compression.type": codec === "none" ? "uncompressed" : codec });
    for (const [sequence, source] of codecs.entries()) {
      const records = [{ key: null, value: Buffer.alloc(100_000, source), timestamp: now }];
      const plain = encodeBatch(records, { producer: { id: 7, epoch: 0, sequence } });
      const batch = replaceRecords(
        plain,
        implementations[source][0](sectionOf(plain)),
        Codec[source],
      );
      for (let attempt = 0; attempt < 2; attempt += 1) {
        expect(await produce(connection, topic, 0, batch)).toEqual({
          error: 0,
          baseOffset: sequence,
        });
      }
      const stored = await storedAt(topic, sequence);
      expect(stored.codec).toBe(codec);
      expect(decompress(sectionOf(stored.bytes)).equals(sectionOf(plain))).toBe(true);
    }
    await send(urlOf(topic), "POST", { value: "json" });
    await rpc().produce({ topic, records: [{ value: Buffer.from("rpc") }] });
    for (const offset of [5, 6]) expect((await storedAt(topic, offset)).codec).toBe(codec);
  });

  test("max.decompressed.message.bytes limits each record of a compressed batch", async () => {
    const topic = await newTopic({ "max.decompressed.message.bytes": "1000" });
    expect(await errorOf(topic, encode(plainBatch([now, now, now], 993)))).toBe(0);
    const expected = codec === "none" ? 0 : ErrorCode.INVALID_RECORD;
    expect(await errorOf(topic, encode(plainBatch([now], 994)))).toBe(expected);
  });
});

const zstd = (batch: Buffer) =>
  replaceRecords(batch, zstdCompressSync(sectionOf(batch)), Codec.zstd);

function rpc() {
  return createClient(
    PyralogService,
    createConnectTransport({ baseUrl: node.base(), httpVersion: "1.1" }),
  );
}

test.each([
  ["gzip", 1, 9],
  ["lz4", 1, 17],
  ["zstd", -50, 19],
])("batch validation: a higher %s level stores fewer bytes", async (codec, low, high) => {
  const value = Buffer.from(await Bun.file(import.meta.path).bytes());
  const storedBytes = async (level: number) => {
    const topic = await newTopic({
      "compression.type": codec,
      [`compression.${codec}.level`]: String(level),
    });
    await errorOf(topic, encodeBatch([{ key: null, value, timestamp: now }]));
    return (await storedAt(topic, 0)).bytes.length;
  };
  expect(await storedBytes(high)).toBeLessThan(await storedBytes(low));
});

test("batch validation: a zstd frame must be complete even if all its records are", async () => {
  const topic = await newTopic();
  const plain = plainBatch([now]);
  const params = { [constants.ZSTD_c_checksumFlag]: 1, [constants.ZSTD_c_contentSizeFlag]: 0 };
  const frame = zstdCompressSync(sectionOf(plain), { params });
  expect(await errorOf(topic, replaceRecords(plain, frame.subarray(0, -4), Codec.zstd))).toBe(
    ErrorCode.INVALID_RECORD,
  );
  expect(await errorOf(topic, replaceRecords(plain, frame, Codec.zstd))).toBe(0);
});

test("batch validation: a batch that is too large once decompressed is MESSAGE_TOO_LARGE", async () => {
  const topic = await newTopic({ "compression.type": "uncompressed", "max.message.bytes": "5000" });
  expect(await errorOf(topic, zstd(plainBatch([now], 5000)))).toBe(ErrorCode.MESSAGE_TOO_LARGE);
  const frames = new Array(129).fill(
    zstdCompressSync(Buffer.alloc(decompressedBatchBytesMax / 128)),
  );
  const bomb = replaceRecords(plainBatch([now]), Buffer.concat(frames), Codec.zstd);
  expect(await errorOf(await newTopic(), bomb)).toBe(ErrorCode.MESSAGE_TOO_LARGE);
});

test("batch validation: 40 MB in a few kilobytes can be searched, trimmed and read", async () => {
  const topic = await newTopic();
  const offsets = Array.from({ length: 40 }, (_, i) => i);
  expect(
    await errorOf(
      topic,
      zstd(
        plainBatch(
          offsets.map((i) => now + i),
          large,
        ),
      ),
    ),
  ).toBe(0);
  expect(await offsetAt(topic, now + 33)).toBe(33);
  const page = await get(`${urlOf(topic)}?from=offset:38`);
  expect(page.body.records.map(({ offset }: { offset: number }) => offset)).toEqual([38, 39]);
  const pages: number[][] = [];
  for await (const { records } of rpc().consume({ topic, untilEnd: true })) {
    pages.push(records.map(({ offset }) => Number(offset)));
  }
  expect(pages.flat()).toEqual(offsets);
  // gRPC clients reject a message above 4 MiB by default.
  expect(Math.max(...pages.map((each) => each.length))).toBeLessThanOrEqual(4);
  await deleteRecords(connection, topic, 0, 20);
  expect(await offsetAt(topic, 0)).toBe(20);
});

test.each([
  ["512MiB", 20, 30, [8, 12]],
  // The smaller batch exceeds one worker's share.
  ["1GiB", 40, 70, [30, 35]],
] as const)(
  "batch validation: a node with %s reads %d MB of a mirrored batch, but not %d",
  async (limit, fittingCount, bombCount, [acceptedCount, rejectedCount]) => {
    const settings = { "server.memory_limit": "1GiB" };
    const small = await startHttp({ node: settings });
    try {
      await using cluster = new Cluster({ bootstrap: [small.server.address] });
      const configs = { [mirrorSourceConfig]: "a/b" };
      const { topicId } = await cluster.admin.createTopic({ name: "copy", configs });
      await cluster.admin.createTopic({ name: "plain" });
      const [fitting, bomb] = [fittingCount, bombCount].map((size, i) =>
        zstd(plainBatch(new Array(size).fill(now + i), large)),
      ) as [Uint8Array, Uint8Array];
      const records = Buffer.concat([fitting, bomb]);
      records.writeBigInt64BE(BigInt(fittingCount), fitting.length);
      for (const batch of convertBatches({ records, abortedTransactions: null }, 0).batches) {
        const appended = [{ topic: "copy", partition: 0, topicId, batch }];
        expect(await appendBatches(await cluster.network.any(), appended)).toEqual([null]);
      }
      if (limit !== settings["server.memory_limit"]) {
        await small.server.stop();
        settings["server.memory_limit"] = limit;
        await small.server.start();
      }
      const direct = await Connection.open(small.server.address);
      const errorAt = async (count: number) => {
        const batch = zstd(plainBatch(new Array(count).fill(now), large));
        return (await produce(direct, "plain", 0, batch)).error;
      };
      await until("the batch is accepted", async () => (await errorAt(acceptedCount)) === 0);
      expect(await errorAt(rejectedCount)).toBe(ErrorCode.MESSAGE_TOO_LARGE);
      const url = `${small.base()}/v1/topics/copy`;
      expect((await get(`${url}/records?from=0:0&limit=1`)).body.records).toHaveLength(1);
      const page = await get(`${url}/records?from=0:${fittingCount}`);
      expect([page.status, page.body.detail]).toEqual([
        422,
        expect.stringContaining("memory_limit"),
      ]);
      expect((await listOffset(direct, "copy", 0, now + 1)).error).toBe(
        ErrorCode.KAFKA_STORAGE_ERROR,
      );
      direct.close();
    } finally {
      await small.server.dispose();
    }
  },
);

test("batch validation: a small node limits a mirrored batch like a new one, and skips no offset", async () => {
  const { server } = await startHttp({ node: { "server.memory_limit": "512MB" } });
  try {
    await using cluster = new Cluster({ bootstrap: [server.address] });
    const configs = { [mirrorSourceConfig]: "a/b" };
    const { topicId } = await cluster.admin.createTopic({ name: "copy", partitions: 2, configs });
    const mirrored = (partition: number, base: number, records: Uint8Array) => {
      Buffer.from(records.buffer, records.byteOffset).writeBigInt64BE(BigInt(base));
      const { batches } = convertBatches({ records, abortedTransactions: null }, base);
      return batches.map((batch) => ({ topic: "copy", partition, topicId, batch }));
    };
    const megabytes = (count: number) => zstd(plainBatch(new Array(count).fill(now), large));
    const malformed = replaceRecords(megabytes(1), Buffer.from("no gzip"), Codec.gzip);
    const errors = await appendBatches(await cluster.network.any(), [
      ...mirrored(0, 0, megabytes(7)),
      ...mirrored(0, 7, megabytes(8)),
      ...mirrored(0, 15, megabytes(1)),
      ...mirrored(1, 0, megabytes(2)),
      ...mirrored(1, 2, malformed),
    ]);
    expect(errors).toMatchObject([
      null,
      { retriable: false, message: expect.stringMatching(/memory_limit.*1GiB/) },
      { code: ErrorCode.OFFSET_OUT_OF_RANGE },
      null,
      null,
    ]);
  } finally {
    await server.dispose();
  }
});

test("batch validation: HTTP returns a record with very many headers, and packs the rest into one", async () => {
  const topic = await newTopic();
  const ordinary = { key: null, value: null, timestamp: now };
  const headers = new Array(decodedHeadersMax + 1).fill(["", null]);
  const crowded = { ...ordinary, value: Buffer.from("crowded"), headers };
  await errorOf(topic, zstd(encodeBatch([ordinary, crowded, ordinary])));
  const read = async (offset: number) => (await get(`${urlOf(topic)}?from=offset:${offset}`)).body;
  const search = urlOf(topic).replace(/records$/, "search");
  const found = await send(search, "POST", { text: "crowded" });
  for (const { records } of [await read(1), found.body]) {
    expect(records[0]).toMatchObject({ offset: 1, value: "crowded", headers: { length: 1000 } });
    const valueBase64 = btoa("\0\x01".repeat(headers.length - 999));
    expect(records[0].headers.slice(-2)).toEqual([
      { key: "", value: null },
      { key: "pyralog.more.headers", valueBase64 },
    ]);
  }
  expect((await read(2)).records).toHaveLength(1);
});

/** Garbles the length of the stored value `text`. XOR with its polynomial does not change a CRC. */
async function makeMalformed(text: string): Promise<void> {
  connection.close();
  await node.server.stop();
  for (const path of new Bun.Glob("log/*.seg").scanSync({
    cwd: node.server.dataDir,
    absolute: true,
  })) {
    const at = readFileSync(path).indexOf(text) - 1;
    if (at < 0) continue;
    const bytes = Buffer.from([2 * text.length, ...Buffer.from(text)]);
    const garbled = Buffer.from([0xf1, 0x76, 0xec, 0x05, 0x01]).map(
      (bits, i) => bits ^ (bytes[i] ?? 0),
    );
    const file = openSync(path, "r+");
    writeSync(file, garbled, 0, garbled.length, at);
    closeSync(file);
  }
  await node.server.start();
  connection = await Connection.open(node.server.address);
}

test("batch validation: skipping an undecodable record over HTTP skips no other record", async () => {
  const topic = "undecodable";
  await createTopic(connection, topic, { partitions: 2 });
  const append = (partition: number, value: string) =>
    send(urlOf(topic), "POST", { partition, value });
  // Another test stores the text of this file.
  const value = Buffer.from("soon malformed".toUpperCase());
  await append(0, "before");
  await errorOf(topic, encodeBatch([{ key: null, value, timestamp: now }]));
  await append(0, "after");
  await makeMalformed(value.toString());
  expect((await get(urlOf(topic))).body.records).toMatchObject([{ value: "before" }]);
  expect((await get(`${urlOf(topic)}?from=0:1,1:0`)).body.detail).toContain("from=0:2,1:0");

  const group = `${node.base()}/v1/groups/skipping`;
  const poll = async () =>
    (await send(`${group}/poll`, "POST", { topic, waitMs: 30_000, leaseMs: 300_000 })).body;
  const first = await poll();
  expect(first.records).toMatchObject([{ value: "before" }]);
  await send(`${group}/ack`, "POST", { lease: first.lease });
  const problem = await poll();
  expect(problem).toMatchObject({ status: 422, partition: 0, next: 2 });
  await append(1, "other");
  expect((await poll()).records).toMatchObject([{ value: "other" }]);
  await send(`${group}/ack`, "POST", { lease: problem.skipLease });
  expect((await poll()).records).toMatchObject([{ value: "after" }]);
});
