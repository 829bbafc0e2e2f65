// Checks that the storage engine's model test catches ordering bugs. All bugs are planted in one
// copy of the sources, which is compiled once. An environment variable enables one bug per run.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { output, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { root } from "../harness/tools/tools.ts";
import { findZig } from "../../release/build/toolchain.ts";

interface PlantedBug {
  readonly name: string;
  readonly file: string;
  /** Source text that occurs exactly once in `file`. */
  readonly original: string;
  /** Its replacement. `BUG` is true only while this bug is enabled. */
  readonly replacement: string;
  /** Where the search starts, for a bug that few seeds expose. */
  readonly firstSeed?: number;
}

const bugs: readonly PlantedBug[] = [
  {
    name: "marks a commit group durable before it is synced",
    file: "zig/store/write/writer.zig",
    original: "try store.io.sync_data(store.writer.file);",
    replacement:
      "if (BUG) store.raise_durable(store.writer.first_position + store.writer.offset);\n" +
      "            try store.io.sync_data(store.writer.file);",
  },
  {
    name: "treats the sync of one group as covering all earlier groups",
    file: "zig/store/write/writer.zig",
    original: "writer.file_synced and store.durable.load(.monotonic) == start;",
    replacement:
      "writer.file_synced and (if (BUG) store.durable.load(.monotonic) <= start else store.durable.load(.monotonic) == start);",
  },
  {
    name: "rolls to the next segment before syncing the current one",
    file: "zig/store/write/writer.zig",
    original: "if (store.durable.load(.seq_cst) < end) try sync(store);",
    replacement: "if (!BUG and store.durable.load(.seq_cst) < end) try sync(store);",
  },
  {
    name: "closes the file of a segment while the flusher syncs it",
    file: "zig/store/background/maintenance.zig",
    original: "if (flushing) return false;",
    replacement: "if (flushing and !BUG) return false;",
    firstSeed: 360,
  },
  {
    name: "recycles a segment that a reader has pinned",
    file: "zig/store/background/recycle.zig",
    original: "if (segment.pins > 1) {",
    replacement: "if (segment.pins > 1 and !BUG) {",
  },
  {
    name: "writes to a new segment whose directory entry is not synced",
    file: "zig/store/format/segment_file.zig",
    original: "if (size == 0) {",
    replacement: "if (size == 0 and !BUG) {",
  },
  {
    name: "frees the ring before the bytes are written",
    file: "zig/store/write/writer.zig",
    original: "try write(store, bytes, durability);",
    replacement:
      "if (BUG) store.ring.written.store(writer.ring_cursor + writer.offset + group.bytes, .release);\n" +
      "            try write(store, bytes, durability);",
  },
];

const seeds = 100;
const testMsMax = 600_000;
const copy = scratchDir("planted-engine");
cpSync(join(root, "zig"), join(copy, "zig"), { recursive: true });
afterAll(() => removeScratchDir(copy));

const binary = join(copy, "model");

beforeAll(async () => {
  for (const [index, { file, original, replacement }] of bugs.entries()) {
    const source = readFileSync(join(copy, file), "utf8");
    expect(source.split(original).length - 1, `occurrences of ${original} in ${file}`).toBe(1);
    const isEnabled = `(@import("std").c.getenv("PLANTED_BUG_${index}") != null)`;
    writeFileSync(
      join(copy, file),
      source.replace(original, replacement.replace("BUG", isEnabled)),
    );
  }
  const flags = ["-fllvm", "-lc", "-mcpu", "baseline", "--test-no-exec"];
  const paths = ["--cache-dir", join(copy, "cache"), `-femit-bin=${binary}`];
  const filter = ["--test-filter", "model: the store"];
  await output([await findZig(), "test", "zig/tests.zig", ...flags, ...filter, ...paths], {
    cwd: copy,
  });
}, testMsMax);

async function passes(seed: number, bug: number | "NONE"): Promise<boolean> {
  const env = { ...process.env, PYRALOG_SEEDS: `${seed}:1`, [`PLANTED_BUG_${bug}`]: "1" };
  const child = Bun.spawn([binary], { cwd: copy, env, stdout: "ignore", stderr: "ignore" });
  return (await child.exited) === 0;
}

for (const [index, { name, firstSeed = 0 }] of bugs.entries()) {
  test(
    `engine: the model test catches a store that ${name}`,
    async () => {
      let seed = firstSeed;
      while (seed < firstSeed + seeds && (await passes(seed, index))) seed += 1;
      expect(seed).toBeLessThan(firstSeed + seeds);
      expect(await passes(seed, "NONE")).toBe(true);
    },
    testMsMax,
  );
}
