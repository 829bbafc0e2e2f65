import { expect, test } from "bun:test";
import { gzipSync } from "node:zlib";
import * as fc from "fast-check";
import embedded from "#native" with { type: "file" };
import { Codec } from "../../contracts/log/batch_summary.ts";
import { Budget } from "../../limits/budget.ts";
import { executeTask, type PageTask } from "../../server/validation/batch_tasks.ts";
import { library } from "../../storage/storage.ts";
import { batchHeaderBytes, replaceRecords } from "../../wire/batch.ts";
import { buildBatch, readBatch } from "../../wire/records.ts";
import { BatchPages } from "./batch_pages.ts";

library(embedded);

const count = 300;
const records = Array.from({ length: count }, (_, i) => ({
  key: Uint8Array.of(i % 3),
  value: new Uint8Array(100),
  timestamp: 1000 * i,
}));
const plain = buildBatch(records, { baseOffset: 50 });
const batch = replaceRecords(plain, gzipSync(plain.subarray(batchHeaderBytes)), Codec.gzip);
const taskOf = (from: number): PageTask => ({
  kind: "page",
  batch,
  from,
  countMax: 9,
  bytesMax: 2000,
});

test("batch pages: kept records never change a page, and stay within their memory", async () => {
  const read = fc.record({
    from: fc.integer({ min: 0, max: 50 + count }),
    countMax: fc.integer({ min: 1, max: 120 }),
    bytesMax: fc.integer({ min: 1, max: 9000 }),
    key: fc.constantFrom(undefined, Uint8Array.of(1)),
  });
  const capacities = fc.constantFrom(80_000, 1e6);
  const property = fc.property(fc.array(read), capacities, async (reads, capacity) => {
    const budget = new Budget(capacity);
    const pages = new BatchPages(budget);
    for (const bounds of reads) {
      const task = { kind: "page", batch, ...bounds } as const;
      const page = await pages.cut(task, "t 0", "owner");
      const expected = executeTask(task, Infinity);
      if (typeof page === "string" || typeof expected === "string") throw new Error("no page");
      expect(readBatch(page.batch, 0)).toEqual(readBatch(expected.batch, 0));
      // With a key, either may pass the other keys' records after the page.
      if (task.key === undefined) expect(page).toEqual(expected);
      else {
        const rest = (from: number | null) => executeTask({ ...task, from: from ?? 999 }, Infinity);
        expect(rest(page.next)).toEqual(rest(expected.next));
      }
      expect(budget.used).toBeLessThanOrEqual(capacity / 8);
    }
  });
  await fc.assert(property, { seed: 1, numRuns: 60 });
});

test("batch pages: an equal batch of another partition does not get the kept records", async () => {
  const pages = new BatchPages(new Budget(1e6));
  for (const [from, source] of [
    [50, "t 0"],
    [59, "t 0"],
    [59, "t 1"],
  ] as const)
    await pages.cut(taskOf(from), source, "owner");
  expect(pages.decompressionCount).toBe(2);
});
