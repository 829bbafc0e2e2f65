// Checks that the storage engine's model test catches ordering bugs. All bugs are planted in one
// copy of the sources, which is compiled once. An environment variable enables one bug per run.

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { cpSync, writeFileSync } from "node:fs";
import { join, relative } from "node:path";
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { root } from "../../harness/tools/tools.ts";
import { mutate } from "./plant.ts";
import { findZig } from "../../../release/build/toolchain.ts";

interface PlantedBug {
  readonly name: string;
  readonly file: string;
  /** Source text that occurs exactly once in `file`, ignoring its formatting. */
  readonly original: string;
  /** Its replacement. `BUG` is true only while this bug is enabled. */
  readonly replacement: string;
  /** Where the search starts, for a bug that few seeds expose. */
  readonly firstSeed?: number;
}

/** The first seed with which the model test enables segment merges. */
const mergeSeed = 1000;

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
  },
  {
    name: "recycles a segment that a reader has pinned",
    file: "zig/store/background/recycle.zig",
    original: "if (segment.pins > 1) {",
    replacement: "if (segment.pins > 1 and !BUG) {",
    firstSeed: 74,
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
    original: "try write(store, bytes, writer.choice.is_direct(shape), durability);",
    replacement:
      "if (BUG) store.ring.written.store(writer.ring_cursor + writer.offset + group.bytes, .release);\n" +
      "            try write(store, bytes, writer.choice.is_direct(shape), durability);",
  },
  {
    name: "deletes the inputs of a merge before its checkpoint",
    file: "zig/store/background/merge.zig",
    original: "if (segment.freed_at <",
    replacement: "if (BUG or segment.freed_at <",
    firstSeed: mergeSeed,
  },
  {
    name: "commits a merge that relies on an unsynced trim",
    file: "zig/store/format/checkpoint.zig",
    original: "if (store.durable.load(.seq_cst) < checkpoint.required_position)",
    replacement: "if (!BUG and store.durable.load(.seq_cst) < checkpoint.required_position)",
    firstSeed: mergeSeed,
  },
  {
    name: "merges truncated batches",
    file: "zig/store/background/merge_copy.zig",
    original: ".live_end = store",
    replacement: ".live_end = if (BUG) end else store",
    firstSeed: mergeSeed,
  },
  {
    name: "skips a corrupt batch in a merge",
    file: "zig/store/background/merge_copy.zig",
    original: "cursor.next() orelse return copy",
    replacement: "cursor.next() orelse return if (!BUG) copy",
    firstSeed: mergeSeed,
  },
  {
    name: "applies old truncations to merged batches",
    file: "zig/store/segments.zig",
    original: "if (segment.is_merged()) segment.merged_span else offset",
    replacement: "if (segment.is_merged() and !BUG) segment.merged_span else offset",
    firstSeed: mergeSeed,
  },
  {
    name: "continues a search across a merge",
    file: "zig/store/index/search.zig",
    original: "if (scan.version !=",
    replacement: "if (!BUG and scan.version !=",
    firstSeed: mergeSeed,
  },
  {
    name: "trusts the summary of a segment that a merge has replaced",
    file: "zig/store/index/summary.zig",
    original: "if (summaries.find(generation)) |summary| summary.invalidate(generation);",
    replacement:
      "if (summaries.find(generation)) |summary| if (!BUG) summary.invalidate(generation);",
  },
  {
    name: "bisects timestamps that are out of order",
    file: "zig/store/index/walk.zig",
    original: "if (series.is_time_ordered)",
    replacement: "if (BUG or series.is_time_ordered)",
  },
  {
    name: "drops a repaired batch as a duplicate",
    file: "zig/store/read/digest.zig",
    original: "if (store.segments.segments[ref.table.file_id].health",
    replacement: "if (!BUG and store.segments.segments[ref.table.file_id].health",
  },
  {
    name: "forgets a lost range while a stream has a gap",
    file: "zig/store/background/lost_ranges.zig",
    original: "if (state.offset < state.end",
    replacement: "if (!BUG and state.offset < state.end",
  },
  {
    name: "skips truncated segments in a usage pass",
    file: "zig/store/write/append.zig",
    original: "store.usage_scan.invalidate(header.stream, .{ .start = header.base });",
    replacement: "if (!BUG) store.usage_scan.invalidate(header.stream, .{ .start = header.base });",
  },
];

const seeds = 100;
const testMsMax = 600_000;
const copy = scratchDir("planted-engine");
afterAll(() => removeScratchDir(copy));

const binary = join(copy, "model");

function plantAll(): ReadonlyMap<string, string> {
  const edits = bugs.map(({ file, original, replacement }, index) => {
    const isEnabled = `(@import("std").c.getenv("PLANTED_BUG_${index}") != null)`;
    return [file, original, replacement.replace("BUG", isEnabled)] as const;
  });
  return mutate({ edits });
}

async function compile(): Promise<void> {
  cpSync(join(root, "zig"), join(copy, "zig"), { recursive: true });
  for (const [path, source] of plantAll()) writeFileSync(join(copy, relative(root, path)), source);
  const flags = ["-fllvm", "-fstrip", "-lc", "-mcpu", "baseline", "--test-no-exec"];
  const paths = ["--cache-dir", join(copy, "cache"), `-femit-bin=${binary}`];
  const filter = [
    "model: the store",
    "extents: thousands",
    "extents: the only",
    "merge: a corrupt",
    "merge: a read",
    "merge: an unsynced",
    "summary: lookups match",
    "usage: a pass matches",
  ].flatMap((name) => ["--test-filter", name]);
  await output([await findZig(), "test", "zig/tests.zig", ...flags, ...filter, ...paths], {
    cwd: copy,
  });
}

async function passes(seed: number, bug: number | "NONE"): Promise<boolean> {
  const env = { ...process.env, PYRALOG_SEEDS: `${seed}:1`, [`PLANTED_BUG_${bug}`]: "1" };
  const child = Bun.spawn([binary], { cwd: copy, env, stdout: "ignore", stderr: "ignore" });
  return (await child.exited) === 0;
}

test("engine: every planted bug matches its source exactly once", () => {
  expect(plantAll).not.toThrow();
});

describe("engine:", () => {
  beforeAll(compile, testMsMax);

  for (const [index, { name, firstSeed = 0 }] of bugs.entries()) {
    test(
      `[long] the model test catches a store that ${name}`,
      async () => {
        let seed = firstSeed;
        while (seed < firstSeed + seeds && (await passes(seed, index))) seed += 1;
        expect(seed).toBeLessThan(firstSeed + seeds);
        expect(await passes(seed, "NONE")).toBe(true);
      },
      testMsMax,
    );
  }
});
