import { expect, test } from "bun:test";
import embedded from "#native" with { type: "file" };
import { Codec } from "../../contracts/log/batch_summary.ts";
import { library } from "../../storage/storage.ts";
import { compressRecords } from "./compression.ts";

library(embedded);

test.each([
  ["gzip", 6, 9],
  ["lz4", 12, 17],
  ["zstd", 9, 22],
] as const)("compression: %s levels above %d act as that level", (name, levelMax, highest) => {
  // Two letters make the search for matches slowest.
  const records = Uint8Array.from({ length: 65_536 }, (_, i) => Number(Bun.hash(`${i}`) & 1n));
  const sizeAt = (level: number) => compressRecords(records, Codec[name], level).length;
  expect(sizeAt(highest)).toBe(sizeAt(levelMax));
  expect(sizeAt(levelMax)).toBeLessThan(sizeAt(1));
});
