// Runs chunk tasks off the data thread. Reads have their own worker, so that a consumer never waits
// for a cleaning pass or an fsync, and so do timestamp lookups, which decompress batches. Each
// worker starts on first use. The core bounds the tasks in flight.
//
// Only the worker learns the size of a read, so it enforces the bound on their memory: it starts no
// read while `unacknowledgedBytesMax` of results are unacknowledged. The data thread acknowledges in a
// later turn of its event loop, because Bun polls no socket while messages keep arriving.

import { statSync } from "node:fs";
import { resolve } from "node:path";
import type { ChunkResult, ChunkTask } from "../../../contracts/host/chunk_tasks.ts";
import { type MemoryPlan, storedRecordsBytesMaxOf } from "../../../limits/memory_plan.ts";
import { type WorkerError, WorkerPool } from "../../process/worker_pool.ts";

export type ChunkWork =
  | (ChunkTask & { readonly reservedBytes: number })
  /** The data thread has consumed results of this total `resultBytesOf`. */
  | { readonly kind: "acknowledge"; readonly size: number };

/** The results of reads, of all owners and peers together, exceed this by at most one result. */
export const unacknowledgedBytesMax = 4 * 1024 * 1024;

/** A result keeps the whole blocks that it was read from. */
export function resultBytesOf(result: ChunkResult): number {
  return result.kind === "read" ? result.bytes.buffer.byteLength : 0;
}

export interface ChunkSetup {
  readonly directory: string;
  readonly recordsBytesMax: number;
  readonly fullFsync: boolean;
}

export class ChunkWorkers {
  /** See `ChunkDirectory.reservedBytes`. */
  reservedBytes = 0;
  readonly #directory: string;
  readonly #reader: WorkerPool<ChunkWork, ChunkResult>;
  readonly #searcher: WorkerPool<ChunkWork, ChunkResult>;
  readonly #writer: WorkerPool<ChunkWork, ChunkResult>;
  #consumedBytes = 0;
  #isClosed = false;

  constructor(dataDirectory: string, memory?: MemoryPlan, fullFsync = true) {
    this.#directory = resolve(dataDirectory, "chunks");
    const recordsBytesMax = storedRecordsBytesMaxOf(memory);
    const setup: ChunkSetup = { directory: this.#directory, recordsBytesMax, fullFsync };
    const options = { isPipelined: true, setup };
    this.#reader = new WorkerPool("chunk", options);
    this.#searcher = new WorkerPool("chunk", { setup });
    this.#writer = new WorkerPool("chunk", options);
  }

  /** Takes over the task's buffers. Calls `onResult` once, possibly before it returns. */
  run(task: ChunkTask, onResult: (result: ChunkResult) => void): void {
    if (this.#isClosed) return;
    // A node without compacted data never starts a worker.
    if (task.kind === "list" && isMissing(this.#directory))
      return onResult({ kind: "list", chunks: [] });
    const [pool, owner] = this.#route(task);
    void pool.run({ ...task, reservedBytes: this.reservedBytes }, owner).then(
      (result) => {
        if (pool === this.#reader) this.#acknowledge(resultBytesOf(result));
        onResult(result);
      },
      ({ message }: WorkerError) =>
        // The worker holds only uncommitted work, so its crash does not have to stop the node.
        onResult({
          kind: "error",
          status: "failed",
          message: `the chunk worker crashed: ${message}`,
        }),
    );
  }

  #route(task: ChunkTask): readonly [WorkerPool<ChunkWork, ChunkResult>, owner?: string] {
    if (task.kind !== "read") return [this.#writer];
    const { query, chunk } = task;
    return "value" in query ? [this.#searcher, query.owner ?? chunk.topic] : [this.#reader];
  }

  #acknowledge(resultBytes: number): void {
    this.#consumedBytes += resultBytes;
    const size = this.#consumedBytes;
    if (size < unacknowledgedBytesMax / 4) return;
    this.#consumedBytes = 0;
    setImmediate(() => {
      // A crash is reported by the reads that it fails, and the next worker starts from zero.
      if (!this.#isClosed) this.#reader.run({ kind: "acknowledge", size }).catch(() => {});
    });
  }

  /** Abandons all tasks. The next start removes their temporary files. */
  close(): void {
    this.#isClosed = true;
    this.#reader.stop();
    this.#searcher.stop();
    this.#writer.stop();
  }
}

function isMissing(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false }) === undefined;
  } catch {
    return false; // The worker reports the error.
  }
}
