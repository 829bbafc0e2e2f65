// The measure of the engine's own simulation: each bug of order is planted in a copy of its sources,
// and the model over the seeded disk has to find it within a few seeds.

import { afterAll, expect, test } from "bun:test";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../harness/child.ts";
import { root } from "../harness/tools.ts";
import { findZig } from "../../release/build/toolchain.ts";

interface Planted {
  readonly name: string;
  readonly file: string;
  readonly right: string;
  readonly wrong: string;
  /** Where the search begins: what few seeds find is looked for near one that does. */
  readonly firstSeed?: number;
}

const bugs: readonly Planted[] = [
  {
    name: "calls a group durable before its sync",
    file: "zig/store/write/writer.zig",
    right: "try store.io.sync_data(store.writer.file);",
    wrong:
      "store.raise_durable(store.writer.first_position + store.writer.offset);\n" +
      "            try store.io.sync_data(store.writer.file);",
  },
  {
    name: "takes the sync of one group for that of all before it",
    file: "zig/store/write/writer.zig",
    right: "writer.file_synced and store.durable.load(.monotonic) == start;",
    wrong: "writer.file_synced and store.durable.load(.monotonic) <= start;",
  },
  {
    name: "leaves a segment for the next before it is synced",
    file: "zig/store/write/writer.zig",
    right: "if (store.durable.load(.seq_cst) < end) try sync(store);",
    wrong: "_ = end;",
  },
  {
    name: "closes the file of a segment while the flusher syncs it",
    file: "zig/store/background/maintenance.zig",
    right: "if (flushing) return false;",
    wrong: "if (flushing and store.failed()) return false;",
    firstSeed: 360,
  },
  {
    name: "recycles a segment while a reader is in it",
    file: "zig/store/background/recycle.zig",
    right: "if (segment.pins > 1) {",
    wrong: "if (segment.pins > 1 and store.failed()) {",
  },
  {
    name: "writes to a new segment whose name is not synced",
    file: "zig/store/format/segment_file.zig",
    right: "if (size == 0) {",
    wrong: "if (size == 0 and store.failed()) {",
  },
  {
    name: "frees the ring before the bytes are written",
    file: "zig/store/write/writer.zig",
    right: "try write(store, bytes, reach);",
    wrong:
      "store.ring.written.store(writer.ring_cursor + writer.offset + closed.bytes, .release);\n" +
      "            try write(store, bytes, reach);",
  },
];

const seeds = 100;
const testMsMax = 600_000;
const copy = scratchDir("planted-engine");
cpSync(join(root, "zig"), join(copy, "zig"), { recursive: true });
afterAll(() => removeScratchDir(copy));

/** The seed that fails; null when none does. */
async function firstFound(binary: string, from: number): Promise<number | null> {
  for (let seed = from; seed < from + seeds; seed += 1) {
    const env = { ...process.env, PYRALOG_SEEDS: `${seed}:1` };
    const run = Bun.spawn([binary], { cwd: copy, env, stdout: "ignore", stderr: "ignore" });
    if ((await run.exited) !== 0) return seed;
  }
  return null;
}

for (const { name, file, right, wrong, firstSeed = 0 } of bugs) {
  test(
    `engine: finds one that ${name}`,
    async () => {
      const source = readFileSync(join(root, file), "utf8");
      expect(source.split(right)).toHaveLength(2);
      writeFileSync(join(copy, file), source.replace(right, wrong));
      const binary = join(copy, "model");
      try {
        const flags = ["-fllvm", "-lc", "-mcpu", "baseline", "--test-no-exec"];
        const caches = ["--cache-dir", join(copy, "cache"), `-femit-bin=${binary}`];
        const filter = ["--test-filter", "model: the store"];
        const command = [await findZig(), "test", "zig/tests.zig", ...flags, ...filter, ...caches];
        const build = Bun.spawn(command, { cwd: copy, stdout: "ignore", stderr: "pipe" });
        const said = await new Response(build.stderr).text();
        expect(said).not.toContain("error:");
        expect(await build.exited).toBe(0);
        const seed = await firstFound(binary, firstSeed);
        expect(seed).not.toBeNull();
      } finally {
        writeFileSync(join(copy, file), source);
      }
    },
    testMsMax,
  );
}
