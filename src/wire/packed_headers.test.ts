import { expect, test } from "bun:test";
import { batchHeaderBytes, RecordCursor } from "./batch.ts";
import { crc32c } from "./crc32c.ts";
import { packHeaders } from "./packed_headers.ts";
import { buildBatch, readBatch } from "./records.ts";

test("packed headers: the record keeps its fields, and the last header has the bytes of the rest", () => {
  const headers = Array.from({ length: 1100 }, (_, i) => ({ key: "k", value: Uint8Array.of(i) }));
  const first = { key: null, value: null, timestamp: 5 };
  const record = { key: Uint8Array.of(1), value: null, timestamp: 7, headers };
  const batch = buildBatch([first, record, first], { baseOffset: 10 });
  const records = batch.subarray(batchHeaderBytes);
  const cursor = new RecordCursor(batch, records);
  expect(cursor.next() && cursor.next()).toBe(true);
  const rest = headers.slice(999).flatMap(({ value }) => [2, "k".charCodeAt(0), 2, ...value]);
  const packed = { key: "pyralog.more.headers", value: Uint8Array.from(rest) };
  expect(readBatch(packHeaders(batch, records, cursor, crc32c))).toEqual([
    { ...record, offset: 11, headers: [...headers.slice(0, 999), packed] },
  ]);
});
