// Smoke tests of the benchmarks. Speed is never asserted.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { output } from "../test/harness/process/child.ts";
import { cacheDir } from "../test/harness/tools/tools.ts";

const limitMs = 1_800_000;
const bench = (...args: readonly string[]) =>
  output([process.execPath, join(import.meta.dir, "main.ts"), ...args, "--quick"]);

test(
  "bench: release measures every figure of the pages",
  async () => {
    await bench("release");
    for (const page of ["docs/performance", "docs/capacity", "bench/targets"]) {
      const text = await Bun.file(join(cacheDir, `release/quick/${page}.md`)).text();
      expect(text).not.toMatch(/NaN|undefined/);
    }
  },
  limitMs,
);

test(
  "bench: tls measures the data threads",
  async () => {
    const { sides } = JSON.parse(await bench("tls", "--vs", "none"));
    expect(sides.pyralog.data_threads_s_per_gb[0]).toBeGreaterThan(0);
  },
  limitMs,
);

test(
  "bench: cold counts the reads of a rebuild",
  async () => {
    const text = await bench("cold", "--vs", "none", "--workload", "per_partition,rebuild");
    const { sides } = JSON.parse(text.trim().split("\n").at(-1) ?? "");
    expect(sides.pyralog.read_mb[0]).toBeGreaterThan(0);
  },
  limitMs,
);
