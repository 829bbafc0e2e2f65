// Records of JSON text: what Zig takes in bulk against RecordReader, which reads them one by one and
// knows all their words. Whatever Zig takes means the same there, and plain records are taken.

import { expect, test } from "bun:test";
import fc from "fast-check";
import embedded from "#native" with { type: "file" };
import { jsonBytesMax } from "../../src/base/limits.ts";
import { Problem } from "../../src/server/gateway/problems.ts";
import { RecordReader, type SentRecord } from "../../src/server/http/ingest/record_json.ts";
import { library } from "../../src/storage/library.ts";
import { JsonRecords, JsonTexts, placeBlank, placeOther } from "../../src/storage/storage.ts";
import { partitionOfKey } from "../../src/wire/murmur2.ts";
import { readBatch, type StoredRecord } from "../../src/wire/records.ts";

library(embedded);
const taker = new JsonRecords();
const reader = new RecordReader();
const timestamp = 1_700_000_000_000;
const wanted = {
  timestamp,
  partitions: 300,
  partition: null,
  partitionKeyless: 7,
  batchBytesMax: 2000,
};

function read(text: Uint8Array<ArrayBuffer>): SentRecord | null {
  try {
    return reader.read(text, 0, text.byteLength, timestamp, 0, "the record");
  } catch (error) {
    if (error instanceof Problem) return null;
    throw error;
  }
}

/** What Zig made of each text: a record with its partition, or why there is none. */
function taken(texts: readonly Uint8Array[]) {
  const all = new JsonTexts();
  for (const text of texts) all.add(text);
  taker.takeTexts(all, wanted);
  expect(taker.texts).toBe(texts.length);
  const batches = Array.from({ length: taker.batches }, (_, i) => {
    const records = readBatch(taker.bytesOf(i));
    if (!Array.isArray(records)) throw new Error("a batch of ours can be read");
    expect(records).toHaveLength(taker.countOf(i));
    return { partition: taker.partitionOf(i), left: [...(records as readonly StoredRecord[])] };
  });
  return [...taker.places.subarray(0, taker.texts)].map((place) => {
    if (place === placeOther || place === placeBlank) return place;
    const batch = batches[place];
    const record = batch?.left.shift();
    if (batch === undefined || record === undefined) throw new Error("a place in a batch");
    return { partition: batch.partition, record };
  });
}

function hex(bytes: Uint8Array | null): string | null {
  return bytes === null ? null : Buffer.from(bytes).toString("hex");
}

function agree(texts: readonly Uint8Array<ArrayBuffer>[]): number {
  let plain = 0;
  for (const [i, got] of taken(texts).entries()) {
    if (typeof got === "number") continue;
    plain += 1;
    const told = read(texts[i] ?? new Uint8Array(0));
    if (told === null)
      throw new Error(`refused elsewhere: ${Buffer.from(texts[i] ?? []).toString()}`);
    const { key, value, partition, headers } = told;
    const at = partition ?? (key === null ? 7 : partitionOfKey(key, wanted.partitions));
    expect([got.partition, hex(got.record.key), hex(got.record.value)]).toEqual([
      ...[at, hex(key), hex(value)],
    ]);
    expect([got.record.timestamp, headers]).toEqual([timestamp, []]);
  }
  return plain;
}

const json = fc.jsonValue({ maxDepth: 4 });
const keyText = fc.string({ unit: fc.constantFrom("a", "Z", "0", " ", "ä", "€", "😀") });
const plain = fc
  .record(
    {
      value: json,
      key: fc.oneof(keyText, fc.integer(), fc.constant(null)),
      partition: fc.nat(299),
    },
    { requiredKeys: ["value"] },
  )
  .map((record) => JSON.stringify(record, null, Object.keys(record).length % 3));

test("engine: plain JSON records become the same records in Zig and in TypeScript", () => {
  fc.assert(
    fc.property(fc.array(plain, { minLength: 1, maxLength: 40 }), (texts) => {
      const all = texts.map((text) => new Uint8Array(Buffer.from(text)));
      expect(agree(all)).toBe(texts.length);
    }),
    { numRuns: 500 },
  );
});

test("engine: of any JSON text, harmed or not, Zig takes nothing that TypeScript refuses", () => {
  const pieces = [
    ...['"', "\\", "\\u", "\\ud800", "\\udc00", "{", "}", "[", "]", ",", ":", "0", "-", ".", "e"],
    ...['"value":', '"key":', '"partition":', '"headers":[]', "null", "tru", " ", "\n", "\0", "é"],
  ];
  const harm = fc.record({
    at: fc.nat(200),
    cut: fc.nat(4),
    piece: fc.constantFrom("", ...pieces),
  });
  fc.assert(
    fc.property(fc.array(fc.tuple(plain, fc.array(harm, { maxLength: 3 }))), (drawn) => {
      const texts = drawn.map(([text, harms]) => {
        let bytes = Buffer.from(text);
        for (const { at, cut, piece } of harms) {
          const place = at % (bytes.length + 1);
          const parts = [bytes.subarray(0, place), Buffer.from(piece), bytes.subarray(place + cut)];
          bytes = Buffer.concat(parts);
        }
        return new Uint8Array(bytes);
      });
      if (texts.length > 0) agree(texts);
    }),
    { numRuns: 2000 },
  );
});

test("engine: as many texts as fit are taken by one call, whatever their size", () => {
  const line = (bytes: number) => `{"value":"${"x".repeat(Math.max(0, bytes - 12))}"}`;
  for (const bytes of [0, 13, 100, 4000, 16_384, jsonBytesMax]) {
    const text = new Uint8Array(Buffer.from(bytes === 0 ? "" : line(bytes)));
    const texts = new JsonTexts();
    while (texts.fits(text.byteLength)) texts.add(text);
    expect(texts.count).toBeGreaterThan(0);
    taker.takeTexts(texts, { ...wanted, batchBytesMax: jsonBytesMax });
    expect([bytes, taker.texts]).toEqual([bytes, texts.count]);
    const other = bytes === 0 ? placeOther : 0;
    expect(taker.places[texts.count - 1]).toBe(other);
  }
});
