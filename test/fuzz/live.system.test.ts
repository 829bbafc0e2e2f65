// A short run of the request fuzzer against a real node.

import { expect, test } from "bun:test";
import { fuzzLive } from "./live.ts";

test("fuzz: a node survives mutated requests and still serves a valid client", async () => {
  const report = await fuzzLive(5, 4000);
  expect(report.responses).toBeGreaterThan(1000);
  expect(report.errors).toBeGreaterThan(500);
  expect(report.closed).toBeGreaterThan(500);
}, 120_000);
