// A short, repeatable run of the wire fuzzer; `bun test/fuzz/wire.ts` runs it for longer.

import { expect, test } from "bun:test";
import { fuzzWire } from "./wire.ts";

test("fuzz: decoding mutated messages, headers and batches never throws (5000 rounds)", async () => {
  const report = await fuzzWire(0x77697265, 5000);
  expect(report.accepted).toBeGreaterThan(500);
  expect(report.rejected).toBeGreaterThan(500);
}, 120_000);

test("fuzz: a wire run is reproducible from its seed", async () => {
  expect(await fuzzWire(5, 500)).toEqual(await fuzzWire(5, 500));
});
