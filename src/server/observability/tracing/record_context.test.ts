import { expect, spyOn, test } from "bun:test";
import { buildBatch } from "../../../wire/records.ts";
import { Varints } from "../../../wire/varints.ts";
import { traceparentOf } from "./record_context.ts";

const traceparent = `00-${"1".repeat(32)}-${"2".repeat(16)}-01`;

test.each([
  [31, traceparent],
  [32, null],
])("tracing: only the first headers of a record are read (traceparent at %d)", (at, expected) => {
  const headers = Array.from({ length: 1000 }, (_, i) => ({
    key: i === at ? "traceparent" : "other",
    value: Buffer.from(traceparent),
  }));
  const records = buildBatch([{ key: null, value: null, timestamp: 1, headers }]);
  using reads = spyOn(Varints.prototype, "int32");
  expect(traceparentOf({ topics: [{ partitions: [{ records }] }] } as never)).toBe(expected);
  expect(reads.mock.calls.length).toBeLessThan(100);
});
