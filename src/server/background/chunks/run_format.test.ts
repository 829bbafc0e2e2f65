import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, truncateSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { noTopicId, partitionIndex } from "../../../base/ids.ts";
import { Random } from "../../../base/random.ts";
import type { RunQuery } from "../../../contracts/host/chunk_tasks.ts";
import { runPageBytes, toRunId } from "../../../contracts/log/key_index.ts";
import { library, resolveLibrary } from "../../../storage/storage.ts";
import { ChunkDirectory } from "./chunk_files.ts";
import { chunkFileName } from "./chunk_format.ts";
import { ChunkTasks } from "./chunk_tasks.ts";

const resolved = resolveLibrary(".");
if (resolved.kind === "found") library(resolved.path);

const directory = mkdtempSync(join(tmpdir(), "runs-"));
afterAll(() => rmSync(directory, { recursive: true }));
const tasks = new ChunkTasks(new ChunkDirectory(directory));
const chunk = {
  topic: noTopicId,
  partition: partitionIndex(0),
  ...toRunId({ epoch: 1, sequence: 1 }),
};
const baseOffset = 2 ** 40;
const random = new Random([7, 1, 2, 3], 0);
const digests = [0, 2 ** 53 - 1, ...Array.from({ length: 2000 }, () => random.uint32() * 2 ** 21)];
/** One key has half of the entries. */
const entries = Array.from(
  { length: 10_000 },
  (_, i) => [digests[i % 2 === 0 ? 5 : (i >> 1) % digests.length] ?? 0, baseOffset + i] as const,
);

/** In two parts, and with an empty last page. */
function write(): void {
  const parts = [
    entries.filter(([digest]) => digest < 2 ** 52),
    entries.filter(([digest]) => digest >= 2 ** 52),
    [],
  ];
  let position = 0;
  for (const part of parts) {
    const bytes = new Uint8Array(Float64Array.from(part.flat()).buffer);
    const result = tasks.run({
      kind: "write-run",
      chunk,
      position,
      baseOffset,
      entries: bytes,
      isLast: part.length === 0,
    });
    position = result.kind === "write-run" ? result.bytes : NaN;
  }
  expect(position / entries.length).toBeLessThan(14);
}

function read(query: RunQuery): number[] | string {
  const result = tasks.run({ kind: "read", chunk, query });
  return result.kind === "read"
    ? [...new Float64Array(result.bytes.buffer)]
    : result.kind === "error"
      ? result.status
      : result.kind;
}

test("runs: a lookup finds the neighbors of any offset, in both directions", () => {
  write();
  for (const digest of [...digests.slice(0, 300), 12_345]) {
    const bound = baseOffset + (random.uint32() % 10_001);
    const offsets = entries.filter(([each]) => each === digest).map(([, offset]) => offset);
    const query = { probes: Float64Array.of(digest, bound), countMax: 400 };
    const pairsOf = (found: number[]) => found.slice(0, 400).flatMap((offset) => [0, offset]);
    expect(read({ kind: "keys-from", ...query })).toEqual(
      pairsOf(offsets.filter((each) => each >= bound)),
    );
    expect(read({ kind: "keys-before", ...query })).toEqual(
      pairsOf(offsets.filter((each) => each < bound).reverse()),
    );
  }
  const sorted = entries.toSorted(([a], [b]) => a - b).flat();
  expect(read({ kind: "entries", from: 0, bytesMax: 64 * runPageBytes })).toEqual(sorted);
});

test("runs: a file that has lost whole pages is corrupt", () => {
  write();
  expect(tasks.run({ kind: "verify", chunk })).toEqual({ kind: "verify" });
  truncateSync(join(directory, chunkFileName(chunk)), 10 * runPageBytes);
  expect(tasks.run({ kind: "verify", chunk })).toMatchObject({ status: "corrupt" });
  expect(read({ kind: "keys-from", probes: Float64Array.of(2 ** 53 - 1, 0), countMax: 1 })).toBe(
    "corrupt",
  );
  expect(read({ kind: "entries", from: 64 * runPageBytes, bytesMax: runPageBytes })).toBe(
    "corrupt",
  );
});
