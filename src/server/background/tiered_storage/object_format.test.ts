import { expect, test } from "bun:test";
import { noBytes } from "../../../base/arrays.ts";
import { library, resolveLibrary } from "../../../storage/storage.ts";
import { buildBatch } from "../../../wire/records.ts";
import { ObjectWriter } from "./object_format.ts";

const resolved = resolveLibrary(".");
if (resolved.kind === "found") library(resolved.path);

test.each([
  [100_000, 300_000],
  [1_000_000, 4_000_000],
])("an upload of %d bytes has a buffer of at most %d", (bytes, bytesMax) => {
  const writer = new ObjectWriter(noBytes, 4_000_000);
  writer.append(buildBatch([{ key: null, value: new Uint8Array(bytes), timestamp: 0 }]));
  const name = { topic: "t", partition: 0, id: 1, start: 0, end: 1 };
  const summary = writer.finish({ name, aborted: [], producers: noBytes } as never);
  expect(summary.bytes).toBeGreaterThan(bytes);
  expect(writer.buffer.length).toBeWithin(summary.bytes, bytesMax + 1);
});
