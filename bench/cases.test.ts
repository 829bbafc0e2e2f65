// Smoke tests of the benchmarks: each runs and prints one result line. Speed is never asserted.

import { describe, expect, test } from "bun:test";
import { join } from "node:path";

const root = join(import.meta.dir, "..");
/** The first run builds librdkafka's load program. */
const limitMs = 900_000;

function quickBench(...args: readonly string[]): Record<string, unknown> {
  const command = [process.execPath, join(root, "bench/main.ts"), ...args, "--quick"];
  const done = Bun.spawnSync(command, { cwd: root, stdout: "pipe", stderr: "pipe" });
  const lines = done.stdout.toString().trimEnd().split("\n");
  if (done.exitCode !== 0 || lines.length !== 1) throw new Error(done.stderr.toString());
  return JSON.parse(lines[0] ?? "") as Record<string, unknown>; // proof: a result line is an object
}

const twoFigures = [expect.any(Number), expect.any(Number)];

describe("bench", () => {
  test(
    "[system] bench: produce delivers every record to Pyralog and to the null broker",
    () => {
      const line = quickBench("produce", "--count", "50000");
      expect(line).toMatchObject({
        case: "produce",
        shape: { name: "B1", count: 50_000, durability: "fsync" },
        ours: { name: "pyralog", records_per_s: twoFigures, cpu_s_per_gb: twoFigures },
        control: { null: { records_per_s: twoFigures } },
        ratio: { null: { records_per_s: { of: "ours/null", median: expect.any(Number) } } },
        pairs: 2,
        quick: true,
      });
    },
    limitMs,
  );

  test(
    "[system] bench: http sends records one by one and as lines, to Pyralog and to bare routes",
    () => {
      for (const shape of ["H2", "H3"]) {
        const line = quickBench("http", "--shape", shape, "--count", "20000");
        expect(line).toMatchObject({
          shape: { name: shape, count: 2000, durability: "fsync" },
          ours: { records_per_s: twoFigures, cpu_us_per_record: twoFigures },
          ratio: { bare: { records_per_s: { of: "ours/bare", median: expect.any(Number) } } },
        });
      }
    },
    limitMs,
  );

  test(
    "[system] bench: replay reads interleaved batches back",
    () => {
      expect(quickBench("replay", "--vs", "none")).toMatchObject({
        ours: { records_per_s: twoFigures, cpu_us_per_record: twoFigures },
      });
    },
    limitMs,
  );

  test(
    "[system] bench: repair reads while a node catches up",
    () => {
      expect(quickBench("repair", "--count", "1200")).toMatchObject({
        ours: { throughput_ratio: twoFigures },
      });
    },
    limitMs,
  );

  test(
    "[system] bench: fetch reads every record back",
    () => {
      const line = quickBench("fetch", "--count", "50000", "--vs", "null,floor");
      expect(line).toMatchObject({
        ours: { name: "pyralog", records_per_s: twoFigures },
        control: { null: { records_per_s: twoFigures }, floor: { cpu_s_per_gb: twoFigures } },
      });
    },
    limitMs,
  );

  test(
    "[system] bench: latency counts every request except the warm-up",
    () => {
      const line = quickBench("latency", "--count", "500", "--vs", "null,fdatasync");
      expect(line).toMatchObject({
        ours: { name: "pyralog", p50_us: twoFigures, p99_us: twoFigures },
        control: { null: { p99_us: twoFigures }, fdatasync: { p99_us: twoFigures } },
        merged: { pyralog: { count: 1000 }, null: { count: 1000 } },
      });
    },
    limitMs,
  );

  test(
    "[system] bench: startup sees an acknowledged record on an empty and on an existing directory",
    () => {
      const line = quickBench("startup");
      expect(line).toMatchObject({
        ours: { name: "pyralog", empty_ms: twoFigures, existing_ms: twoFigures },
      });
    },
    limitMs,
  );
});
