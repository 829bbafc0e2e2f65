import { describe, expect, test } from "bun:test";
import * as fc from "fast-check";
import {
  Attribute,
  BatchSummary,
  summaryStride,
  BatchError,
} from "../contracts/log/batch_summary.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchBaseSequence,
  batchBytes,
  batchHeaderBytes,
  batchLastOffsetDelta,
  batchLeaderEpoch,
  batchMaxTimestamp,
  batchProducerEpoch,
  batchProducerId,
  batchRecordsCount,
  checkBatch,
  stampAppendTime,
  stampBatch,
  stampCrc,
} from "./batch.ts";
import { buildBatch, findRecord, type NewRecord, readBatch, type StoredRecord } from "./records.ts";
import { isRejected } from "./rejection.ts";

const now = 1_700_000_000_000;
const utf8 = new TextEncoder();

function summarize(bytes: Uint8Array, start = 0, end = bytes.length): Float64Array {
  const summary = new Float64Array(summaryStride);
  checkBatch(bytes, start, end, summary, 0);
  return summary;
}

function viewOf(bytes: Uint8Array): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength);
}

/** `count` small records, a millisecond apart. */
function batchOf(count: number, keyless = -1): Uint8Array {
  const records = Array.from({ length: count }, (_, i) => ({
    key: i === keyless ? null : utf8.encode(`k${i}`),
    value: utf8.encode(`value ${i}`),
    timestamp: now + i,
  }));
  return buildBatch(records);
}

/** Wraps a hand-written records section in a valid header. */
function wrapRecords(body: readonly number[], count: number, attributes = 0): Uint8Array {
  const bytes = new Uint8Array(batchHeaderBytes + body.length);
  bytes.set(batchOf(1).subarray(0, batchHeaderBytes));
  bytes.set(body, batchHeaderBytes);
  const view = viewOf(bytes);
  view.setInt32(8, bytes.length - 12);
  view.setUint16(21, attributes);
  view.setInt32(23, count - 1);
  view.setInt32(57, count);
  stampCrc(bytes, view, 0);
  return bytes;
}

function errorsOf(bytes: Uint8Array): number {
  return summarize(bytes)[BatchSummary.errors] ?? -1;
}

describe("wire: the batch check", () => {
  test("wire: the summary of a valid batch has no errors and matches its header", () => {
    const records = [5, 9, -3].map((delta, i) => ({
      key: i === 1 ? null : utf8.encode("key"),
      value: null,
      timestamp: now + delta,
      headers: [{ key: "h", value: null }],
    }));
    const bytes = buildBatch(records, {
      baseOffset: 77,
      leaderEpoch: 9,
      producerId: 2 ** 40,
      producerEpoch: 4,
      baseSequence: 1000,
      attributes: Attribute.transactional,
    });
    const expected = new Float64Array(summaryStride);
    expected[BatchSummary.bytes] = bytes.length;
    expected[BatchSummary.attributes] = Attribute.transactional;
    expected[BatchSummary.lastOffsetDelta] = 2;
    expected[BatchSummary.baseTimestamp] = now + 5;
    expected[BatchSummary.maxTimestamp] = now + 9;
    expected[BatchSummary.producerId] = 2 ** 40;
    expected[BatchSummary.producerEpoch] = 4;
    expected[BatchSummary.baseSequence] = 1000;
    expected[BatchSummary.recordsCount] = 3;
    expected[BatchSummary.lowestTimestamp] = now - 3;
    expected[BatchSummary.highestTimestamp] = now + 9;
    expected[BatchSummary.firstWithoutKey] = 1;
    expected[BatchSummary.partitionLeaderEpoch] = 9;
    expected[BatchSummary.baseOffset] = 77;
    expected[BatchSummary.firstBadRecord] = -1;
    expect(summarize(bytes)).toEqual(expected);
  });

  test("wire: the check reads only its range and writes only its summary", () => {
    const bytes = batchOf(2);
    const framed = new Uint8Array(bytes.length + 20).fill(0xee);
    framed.set(bytes, 10);
    const summary = new Float64Array(summaryStride * 3).fill(7);
    checkBatch(framed, 10, 10 + bytes.length, summary, summaryStride);
    expect(summary[summaryStride]).toBe(0);
    expect([...summary.subarray(summaryStride, summaryStride * 2)]).toEqual([...summarize(bytes)]);
    expect([summary[summaryStride - 1], summary[summaryStride * 2]]).toEqual([7, 7]);
  });

  test("wire: truncation is a size error, and trailing bytes count as a second batch", () => {
    const bytes = batchOf(2);
    for (let end = 0; end < bytes.length; end += 1) {
      const summary = summarize(bytes, 0, end);
      expect(summary[BatchSummary.errors]).toBe(BatchError.size);
      expect([summary[BatchSummary.firstWithoutKey], summary[BatchSummary.firstBadRecord]]).toEqual(
        [-1, -1],
      );
    }
    const longer = new Uint8Array(bytes.length + 1);
    longer.set(bytes);
    expect(errorsOf(longer)).toBe(BatchError.severalBatches);
    expect(summarize(longer)[BatchSummary.bytes]).toBe(bytes.length);
    for (const length of [-2147483648, -1, 0, 48, 2147483647]) {
      viewOf(bytes).setInt32(8, length);
      expect(errorsOf(bytes)).toBe(BatchError.size);
    }
  });

  test("wire: a flipped bit is found wherever the CRC covers it, and nowhere else", () => {
    const bytes = batchOf(2);
    for (let at = 0; at < bytes.length; at += 1) {
      bytes[at] = (bytes[at] ?? 0) ^ 4;
      const errors = errorsOf(bytes) & ~BatchError.unsafeInt64;
      if (at >= 17) expect(errors).toBe(BatchError.crc);
      else if (at === 16) expect(errors).toBe(BatchError.magic);
      else expect(errors & BatchError.crc).toBe(0);
      bytes[at] = (bytes[at] ?? 0) ^ 4;
    }
    expect(errorsOf(bytes)).toBe(0);
  });

  test("wire: the header is summarized even if the CRC is wrong", () => {
    const bytes = batchOf(2);
    bytes[bytes.length - 1] = 0x7f;
    const summary = summarize(bytes);
    expect(summary[BatchSummary.errors]).toBe(BatchError.crc);
    expect([summary[BatchSummary.bytes], summary[BatchSummary.recordsCount]]).toEqual([
      bytes.length,
      2,
    ]);
  });

  test("wire: an int64 beyond 2^53 is an error and the largest safe one is not (each field and sign)", () => {
    for (const at of [0, 27, 43]) {
      for (const [value, error] of [
        [2n ** 53n, BatchError.unsafeInt64],
        [-(2n ** 53n), BatchError.unsafeInt64],
        [2n ** 63n - 1n, BatchError.unsafeInt64],
        [2n ** 53n - 1n, 0],
        [1n - 2n ** 53n, 0],
      ] as const) {
        const bytes = batchOf(1);
        viewOf(bytes).setBigInt64(at, value);
        stampCrc(bytes, viewOf(bytes), 0);
        expect(errorsOf(bytes)).toBe(error);
      }
    }
  });

  test("wire: a record timestamp is range-checked after adding base and delta", () => {
    const ordinary = batchOf(1);
    const unsafe = [0x7e, 0, ...zigzag(2n ** 53n - BigInt(now)), 0, 1, 1, 0];
    unsafe[0] = (unsafe.length - 1) * 2;
    expect(errorsOf(wrapRecords(unsafe, 1))).toBe(BatchError.unsafeInt64);
    const edge = [0x7e, 0, ...zigzag(2n ** 53n - BigInt(now) - 1n), 0, 1, 1, 0];
    edge[0] = (edge.length - 1) * 2;
    expect(errorsOf(wrapRecords(edge, 1))).toBe(0);
    expect(summarize(wrapRecords(edge, 1))[BatchSummary.highestTimestamp]).toBe(
      Number.MAX_SAFE_INTEGER,
    );
    // The base is far below zero and the delta beyond 2^53: their sum is fine.
    const offsetting = [0x7e, 0, ...zigzag(2n ** 53n + 100n), 0, 1, 1, 0];
    offsetting[0] = (offsetting.length - 1) * 2;
    const bytes = wrapRecords(offsetting, 1);
    viewOf(bytes).setBigInt64(27, -(2n ** 52n));
    stampCrc(bytes, viewOf(bytes), 0);
    expect(errorsOf(bytes)).toBe(0);
    expect(summarize(bytes)[BatchSummary.highestTimestamp]).toBe(2 ** 52 + 100);
    expect(errorsOf(ordinary)).toBe(0);
  });

  // length, attributes, timestamp delta, offset delta, key length, value length, header count
  const good = [0x0c, 0, 0, 0, 1, 1, 0];
  const cases: readonly (readonly [string, readonly number[], number, number, number])[] = [
    ["one good record", good, 1, 0, -1],
    ["fewer records than counted", good, 2, BatchError.records, 1],
    ["more records than counted", [...good, ...good], 1, BatchError.records, -1],
    ["no records, none counted", [], 0, 0, -1],
    ["no records, one counted", [], 1, BatchError.records, 0],
    ["a negative count", good, -1, BatchError.records, -1],
    ["offset delta 1 first", [0x0c, 0, 0, 2, 1, 1, 0], 1, BatchError.records, 0],
    ["the same delta twice", [...good, ...good], 2, BatchError.records, 1],
    ["consecutive deltas", [...good, 0x0c, 0, 0, 2, 1, 1, 0], 2, 0, -1],
    ["length 0", [0x00], 1, BatchError.records, 0],
    ["length -1", [0x01], 1, BatchError.records, 0],
    ["length past the batch", [0x0e, 0, 0, 0, 1, 1, 0], 1, BatchError.records, 0],
    ["length short of the record", [0x0a, 0, 0, 0, 1, 1, 0], 1, BatchError.records, 0],
    ["bytes left in the record", [0x0e, 0, 0, 0, 1, 1, 0, 0], 1, BatchError.records, 0],
    ["key length -2", [0x0c, 0, 0, 0, 3, 1, 0], 1, BatchError.records, 0],
    ["key past the record", [0x0c, 0, 0, 0, 8, 1, 0], 1, BatchError.records, 0],
    ["value length -2", [0x0c, 0, 0, 0, 1, 3, 0], 1, BatchError.records, 0],
    ["header count -1", [0x0c, 0, 0, 0, 1, 1, 1], 1, BatchError.records, 0],
    ["header count past the record", [0x0c, 0, 0, 0, 1, 1, 2], 1, BatchError.records, 0],
    ["header without key", [0x10, 0, 0, 0, 1, 1, 2, 1, 1], 1, BatchError.records, 0],
    ["header with empty key", [0x10, 0, 0, 0, 1, 1, 2, 0, 1], 1, 0, -1],
    ["record attributes", [0x0c, 1, 0, 0, 1, 1, 0], 1, 0, -1],
    ["attributes, then malformed", [0x0c, 1, 0, 0, 1, 1, 0, 0], 2, BatchError.records, 1],
  ];
  for (const [name, body, count, errors, bad] of cases) {
    test(`wire: records are validated (${name})`, () => {
      const summary = summarize(wrapRecords(body, count));
      expect(summary[BatchSummary.errors]).toBe(errors);
      expect(summary[BatchSummary.firstBadRecord]).toBe(bad);
    });
  }

  test("wire: the records of a compressed batch are skipped (codecs 1 to 7)", () => {
    for (let codec = 1; codec <= 7; codec += 1) {
      const summary = summarize(wrapRecords([0xff, 0xff, 0xff], 5, codec));
      expect(summary[BatchSummary.errors]).toBe(0);
      expect(summary[BatchSummary.lowestTimestamp]).toBe(-1);
      expect(summary[BatchSummary.highestTimestamp]).toBe(-1);
      expect(summary[BatchSummary.firstWithoutKey]).toBe(-1);
    }
  });

  test("wire: corrupt batches never throw (20000 batches, with and without a valid CRC)", async () => {
    const property = fc.property(
      fc.integer({ min: 1, max: 4 }),
      fc.array(fc.tuple(fc.nat(500), fc.nat(255)), { maxLength: 6 }),
      fc.boolean(),
      (count, mutations, fixesCrc) => {
        const bytes = batchOf(count, count - 2);
        for (const [at, byte] of mutations) bytes[at % bytes.length] = byte;
        const view = viewOf(bytes);
        if (fixesCrc && batchBytes(view, 0) <= bytes.length && batchBytes(view, 0) >= 61) {
          stampCrc(bytes, view, 0);
        }
        const summary = summarize(bytes);
        expect(summary.every((field) => Number.isFinite(field))).toBe(true);
        const records = readBatch(bytes);
        if (
          summary[BatchSummary.errors] === 0 &&
          Number.isSafeInteger(summary[BatchSummary.maxTimestamp])
        )
          expect(isRejected(records)).toBe(batchAttributes(view, 0) % 8 > 0);
      },
    );
    await fc.assert(property, { seed: 5, numRuns: 20_000 });
  });
});

function zigzag(value: bigint): number[] {
  const out: number[] = [];
  let rest = value < 0n ? -value * 2n - 1n : value * 2n;
  for (; rest > 127n; rest >>= 7n) out.push(Number(rest & 127n) | 128);
  out.push(Number(rest));
  return out;
}

const content = fc.option(fc.uint8Array({ maxLength: 80 }), { nil: null });
const record: fc.Arbitrary<Required<NewRecord>> = fc.record({
  key: content,
  value: content,
  headers: fc.array(fc.record({ key: fc.string({ maxLength: 5 }), value: content }), {
    maxLength: 3,
  }),
  timestamp: fc.oneof(
    fc.nat(10_000).map((ms) => now + ms),
    fc.maxSafeNat(),
    fc.constant(-1),
  ),
});

describe("wire: building batches", () => {
  test("wire: a built batch is valid and round-trips", async () => {
    const records = fc.array(record, { minLength: 1, maxLength: 20 });
    const property = fc.property(records, fc.nat(2 ** 31), (input, baseOffset) => {
      const bytes = buildBatch(input, { baseOffset });
      expect(summarize(bytes)[BatchSummary.errors]).toBe(0);
      const expected: StoredRecord[] = input.map((one, i) => ({ ...one, offset: baseOffset + i }));
      expect(readBatch(bytes)).toEqual(expected);
    });
    await fc.assert(property, { seed: 6, numRuns: 300 });
  });

  test("wire: setting base offset and leader epoch keeps the CRC valid", () => {
    const bytes = batchOf(3);
    const view = viewOf(bytes);
    stampBatch(view, 0, 2 ** 52 + 1, 12);
    expect(errorsOf(bytes)).toBe(0);
    expect([batchBaseOffset(view, 0), batchLeaderEpoch(view, 0)]).toEqual([2 ** 52 + 1, 12]);
  });

  test("wire: a stored max timestamp beyond 2^53 reads as no timestamp", () => {
    const header = new DataView(new ArrayBuffer(61));
    for (const timestamp of [2n ** 62n, -(2n ** 62n)]) {
      header.setBigInt64(35, timestamp);
      expect(batchMaxTimestamp(header, 0)).toBe(-1);
    }
  });

  test("wire: LogAppendTime overrides the timestamp of every record", () => {
    const bytes = batchOf(2);
    const view = viewOf(bytes);
    stampAppendTime(bytes, view, 0, now + 50_000);
    expect(errorsOf(bytes)).toBe(0);
    expect(batchMaxTimestamp(view, 0)).toBe(now + 50_000);
    const records = readBatch(bytes);
    if (isRejected(records)) throw new Error(records.reason);
    expect(records.map((one) => one.timestamp)).toEqual([now + 50_000, now + 50_000]);
  });

  test("wire: the accessors read what the builder wrote, at any position", () => {
    const batch = buildBatch([{ key: null, value: null, timestamp: now }], {
      producerId: 5,
      producerEpoch: 6,
      baseSequence: 7,
    });
    const bytes = new Uint8Array(batch.length + 3);
    bytes.set(batch, 3);
    const view = viewOf(bytes);
    expect([
      batchBytes(view, 3),
      batchProducerId(view, 3),
      batchProducerEpoch(view, 3),
      batchBaseSequence(view, 3),
      batchLastOffsetDelta(view, 3),
      batchRecordsCount(view, 3),
      batchAttributes(view, 3),
    ]).toEqual([batch.length, 5, 6, 7, 0, 1, 0]);
    view.setBigInt64(3 + 43, 2n ** 60n);
    expect(batchProducerId(view, 3)).toBeNaN();
  });

  test("wire: readBatch rejects a compressed, truncated or legacy batch", () => {
    const bytes = batchOf(2);
    for (let end = 0; end < bytes.length; end += 1) {
      expect(isRejected(readBatch(bytes, 0, end))).toBe(true);
    }
    bytes[22] = 4;
    expect(isRejected(readBatch(bytes))).toBe(true);
    bytes[22] = 0;
    bytes[16] = 1;
    expect(isRejected(readBatch(bytes))).toBe(true);
  });
});

describe("wire: timestamp lookup within a batch", () => {
  const timed = fc.record({
    key: content,
    value: content,
    timestamp: fc.nat(9).map((t) => now + t),
  });

  test("wire: findRecord agrees with a scan of the decoded records", async () => {
    const property = fc.property(
      fc.array(timed, { minLength: 1, maxLength: 12 }),
      fc.nat(10),
      fc.nat(14),
      fc.boolean(),
      (input, time, from, isAppendTime) => {
        const baseOffset = 2 ** 40;
        const bytes = buildBatch(input, { baseOffset });
        if (isAppendTime) stampAppendTime(bytes, viewOf(bytes), 0, now + 5);
        const records = readBatch(bytes);
        if (isRejected(records)) throw new Error(records.reason);
        const remaining = records.filter((one) => one.offset >= baseOffset + from);
        const locate = (one: StoredRecord | undefined) =>
          one === undefined ? null : { offset: one.offset, timestamp: one.timestamp };
        const value = now + time;
        expect(findRecord(bytes, "timestamp", value, baseOffset + from)).toEqual(
          locate(remaining.find((one) => one.timestamp >= value)),
        );
        const highest = Math.max(...remaining.map((one) => one.timestamp));
        expect(findRecord(bytes, "max-timestamp", -1, baseOffset + from)).toEqual(
          locate(remaining.find((one) => one.timestamp === highest)),
        );
      },
    );
    await fc.assert(property, { seed: 8, numRuns: 2000 });
  });

  test("wire: missing records and out-of-range offset deltas are rejected", () => {
    const body = (delta: number) => [6 * 2, 0, 0, ...zigzag(BigInt(delta)), 1, 1, 0];
    const find = (bytes: Uint8Array) => findRecord(bytes, "max-timestamp", -1, 0);
    expect(find(wrapRecords(body(0), 1))).toEqual({ offset: 0, timestamp: now });
    for (const delta of [-1, -5, 1, 60])
      expect(isRejected(find(wrapRecords(body(delta), 1)))).toBe(true);
    expect(isRejected(find(wrapRecords(body(0), 2)))).toBe(true);
    expect(isRejected(find(wrapRecords(body(0), 1, 1)))).toBe(true);
    expect(isRejected(find(wrapRecords([...body(0), ...body(0)].slice(0, 12), 2)))).toBe(true);
    expect(isRejected(findRecord(wrapRecords([...body(0), 9], 1), "timestamp", now + 1, 0))).toBe(
      true,
    );
    const bytes = batchOf(3);
    for (let end = 0; end < bytes.length; end += 1)
      expect(isRejected(find(bytes.subarray(0, end)))).toBe(true);
  });
});

test("records: a header name is not mistaken for that of the record before", () => {
  const names = ["ab", "ab", "ac", "a", "", "Ã©", "é", "é", "\ufeffa", "x".repeat(99), "ab"];
  const all = names.map((key) => [{ key, value: null }]);
  const batch = buildBatch(
    all.map((headers) => ({ key: null, value: null, timestamp: 0, headers })),
  );
  expect(readBatch(batch)).toMatchObject(all.map((headers) => ({ headers })));
});
