import { expect, test } from "bun:test";
import { noBytes } from "../../../base/arrays.ts";
import { noTopicId, partitionIndex } from "../../../base/ids.ts";
import { run } from "../../../base/steps.ts";
import { cacheSizesOf, type RemoteQuery } from "../../../contracts/host/remote_tasks.ts";
import { singleChunk } from "../../../contracts/log/remote_log.ts";
import { library, resolveLibrary } from "../../../storage/storage.ts";
import { buildBatch } from "../../../wire/records.ts";
import type { Bucket } from "./bucket.ts";
import { ObjectWriter } from "./object_format.ts";
import { ObjectReads } from "./object_reads.ts";

const resolved = resolveLibrary(".");
if (resolved.kind === "found") library(resolved.path);

const cacheBytes = 1_500_000;
const count = 30;

/** One object with `count` batches of 400 KB. Each `step` ends all waits, like a turn of the event loop. */
function start(producers = noBytes) {
  const place = { topic: noTopicId, partition: partitionIndex(0) };
  const id = { epoch: 1, sequence: 1, metadataIndex: 1 };
  const writer = new ObjectWriter(noBytes);
  const value = new Uint8Array(400_000);
  for (let at = 0; at < count; at += 1)
    writer.append(buildBatch([{ key: null, value, timestamp: at }], { baseOffset: at }));
  const name = { ...place, ...id, cluster: "c" };
  const summary = writer.finish({ kind: "put", upload: 1, name, aborted: [], producers });
  const chunk = { ...id, ...summary, ...singleChunk, end: count, uploadedAt: 0, origin: 0 };
  const waits: (() => void)[] = [];
  const inFlight = { bytes: 0, bytesMax: 0 };
  const bucket: Pick<Bucket, "get" | "pause"> = {
    *get(_, from, to) {
      inFlight.bytes += to - from;
      inFlight.bytesMax = Math.max(inFlight.bytesMax, inFlight.bytes);
      yield (resume) => waits.push(resume);
      inFlight.bytes -= to - from;
      return writer.buffer.slice(from, to);
    },
    *pause() {
      yield (resume) => waits.push(resume);
    },
  };
  const reads = new ObjectReads(bucket as Bucket, cacheBytes);
  const results: { query: RemoteQuery; bytes: number; step: number }[] = [];
  let step = 0;
  return {
    inFlight,
    read(query: Extract<RemoteQuery, { from: number }>): void {
      const range = { ...place, clusters: ["c"], from: query.from, chunks: [chunk] };
      run(reads.read({ kind: "read", range, query, skipsAborted: true }), ({ length }) =>
        results.push({ query, bytes: length, step }),
      );
    },
    finish() {
      for (; waits.length > 0; step += 1) for (const resume of waits.splice(0)) resume();
      return results;
    },
  };
}

test.each([
  ["lookups", noBytes],
  ["reads", noBytes],
  ["reads", new Uint8Array(300_000)],
])("object reads: %s of large batches do not download more than the cache holds", (kind, state) => {
  const object = start(state);
  // In reverse, so that nothing is read ahead.
  for (let at = count - 1; at >= 0; at -= 1)
    object.read(
      kind === "reads"
        ? { kind: "batches", from: at, bytesMax: 1 }
        : { kind: "timestamp", from: 0, value: at },
    );
  expect(object.finish().filter(({ bytes }) => bytes > 0)).toHaveLength(count);
  expect(object.inFlight.bytesMax).toBeLessThan(cacheSizesOf(cacheBytes).rangeBytes);
});

test("object reads: owners take turns to look up, with one lookup per turn of the event loop", () => {
  const object = start();
  for (const owner of [...Array<string>(count).fill("hostile"), "other"])
    object.read({ kind: "timestamp", from: 0, value: 1, owner });
  const results = object.finish();
  expect(new Set(results.map(({ step }) => step)).size).toBe(count + 1);
  const position = results.findIndex(({ query }) => "owner" in query && query.owner === "other");
  expect(position).toBeWithin(0, 5);
});
