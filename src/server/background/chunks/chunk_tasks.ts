// Runs the chunk tasks of contracts/host/chunk_tasks.ts. The code is synchronous and its output is
// deterministic: the server runs it on workers, and the simulator on in-memory files.

import { freeBuffer, noBytes, viewOf } from "../../../base/arrays.ts";
import { decompressedBatchBytesMax } from "../../../limits/limits.ts";
import type {
  ChunkName,
  ChunkQuery,
  ChunkResult,
  ChunkTask,
  RunQuery,
} from "../../../contracts/host/chunk_tasks.ts";
import { batchBaseOffset, batchesOf, batchHeaderBytes } from "../../../wire/batch.ts";
import type { ChunkFiles } from "./chunk_files.ts";
import {
  ChunkFailure,
  chunkFileName,
  ChunkReader,
  ChunkWriter,
  parseChunkFileName,
} from "./chunk_format.ts";
import { isRunId } from "../../../contracts/log/key_index.ts";
import { encodeRunPages, RunReader } from "./run_format.ts";
import { RecordFilter, releaseFilterBuffers } from "./record_filter.ts";

const temporarySuffix = ".tmp";
/** An empty file beside a chunk that has failed a read. */
const markerSuffix = ".corrupt";

/** Each holds 32 KiB for a chunk of 64 MiB. */
const keptReadersMax = 128;
/** Fits a block of small batches. */
const scratchBytes = 128 * 1024;

interface Pass {
  readonly records: RecordFilter;
  writer: ChunkWriter;
}

type TaskSteps = Generator<void, ChunkResult, void>;

export class ChunkTasks {
  readonly #files: ChunkFiles;
  readonly #recordsBytesMax: number;
  readonly #passes = new Map<number, Pass>();
  /** By file name, least recently used first. */
  readonly #readers = new Map<string, ChunkReader>();
  /** Those readers share it. Allocated on first use. */
  #scratch: Uint8Array | undefined;

  /** `recordsBytesMax` limits the decompressed size of a batch. */
  constructor(files: ChunkFiles, recordsBytesMax = decompressedBatchBytesMax) {
    this.#recordsBytesMax = recordsBytesMax;
    this.#files = files;
  }

  /** Returns I/O errors and corruption as results. Throws only because of a bug. */
  run(task: ChunkTask): ChunkResult {
    for (const steps = this.steps(task); ;) {
      const step = steps.next();
      if (step.done === true) return step.value;
    }
  }

  /**
   * Like `run`, but pauses after each batch of a pass, because a few kilobytes can decompress to a
   * hundred megabytes. Any task that is not of the same pass may run during a pause.
   */
  *steps(task: ChunkTask): TaskSteps {
    try {
      return yield* this.#execute(task);
    } catch (error) {
      const isRead = task.kind === "read" || task.kind === "verify";
      if (error instanceof ChunkFailure) {
        if (isRead && error.status === "corrupt") this.#markCorrupt(task.chunk);
        return { kind: "error", status: error.status, message: error.message };
      }
      if (!(error instanceof Error && "code" in error)) throw error;
      const { code, message } = error;
      if (isRead && code === "EIO") {
        this.#markCorrupt(task.chunk);
        return { kind: "error", status: "failed", message, isUnreadable: true };
      }
      return { kind: "error", status: isRead && code === "ENOENT" ? "absent" : "failed", message };
    }
  }

  #markCorrupt(chunk: ChunkName): void {
    const marker = chunkFileName(chunk) + markerSuffix;
    try {
      this.#files.write(marker + temporarySuffix, 0, noBytes);
      this.#files.commit(marker + temporarySuffix, marker);
    } catch (error) {
      // The read's own error is reported. After a restart, only the scrubber would find it again.
      if (!(error instanceof Error && "code" in error)) throw error;
    }
  }

  *#execute(task: ChunkTask): TaskSteps {
    const files = this.#files;
    switch (task.kind) {
      case "list":
        return this.#list();
      case "read":
        return { kind: "read", bytes: this.#read(task.chunk, task.query) };
      case "verify":
        this.#verify(task.chunk);
        files.remove(chunkFileName(task.chunk) + markerSuffix);
        break;
      case "import":
        this.#import(task);
        break;
      case "write-run": {
        const bytes = encodeRunPages(task);
        this.#import({ ...task, bytes });
        return { kind: "write-run", bytes: task.position + bytes.length };
      }
      case "delete":
        files.remove(chunkFileName(task.chunk));
        files.remove(chunkFileName(task.chunk) + temporarySuffix);
        files.remove(chunkFileName(task.chunk) + markerSuffix);
        break;
      case "check-space":
        files.checkSpace(task.bytes);
        break;
      case "begin-pass":
        this.#passes.set(task.pass, {
          records: new RecordFilter(task, this.#recordsBytesMax),
          writer: new ChunkWriter(files, outputFileOf(task.pass)),
        });
        break;
      case "map":
        return yield* this.#continuePass(task.pass, (pass) => mapBatches(pass, task.batches));
      case "scan":
        return yield* this.#continuePass(task.pass, (pass) => scanBatches(pass, task.batches));
      case "filter":
        return yield* this.#continuePass(task.pass, (pass) => filterBatches(pass, task.batches));
      case "finish-chunk":
        return yield* this.#continuePass(task.pass, (pass) => {
          const summary = pass.writer.finish(task.chunk, task.producers);
          pass.writer = new ChunkWriter(files, outputFileOf(task.pass));
          return { kind: "finish-chunk", ...summary };
        });
      case "end-pass":
        this.#passes.delete(task.pass);
        if (this.#passes.size === 0) releaseFilterBuffers();
        files.remove(outputFileOf(task.pass));
        break;
    }
    return { kind: task.kind };
  }

  /** A step that throws ends the pass, so that a chunk with missing batches is never finished. */
  *#continuePass(id: number, step: (pass: Pass) => TaskSteps | ChunkResult): TaskSteps {
    const pass = this.#passes.get(id);
    if (pass === undefined)
      throw new ChunkFailure("failed", "the pass was interrupted by an earlier error");
    try {
      const result = step(pass);
      return "kind" in result ? result : yield* result;
    } catch (error) {
      this.#passes.delete(id);
      throw error;
    }
  }

  #list(): ChunkResult {
    const names = this.#files.list().toSorted();
    for (const name of names) if (name.endsWith(temporarySuffix)) this.#files.remove(name);
    const chunks = names.flatMap((name) => parseChunkFileName(name) ?? []);
    const markers = new Set(names.filter((name) => name.endsWith(markerSuffix)));
    const corrupt = chunks.filter((chunk) => markers.delete(chunkFileName(chunk) + markerSuffix));
    for (const orphan of markers) this.#files.remove(orphan);
    return { kind: "list", chunks, ...(corrupt.length > 0 && { corrupt }) };
  }

  #verify(chunk: ChunkName, file = chunkFileName(chunk)): void {
    if (isRunId(chunk)) this.#files.withOpen(file, (open) => new RunReader(open, chunk).verify());
    else this.#scan(chunk, (reader) => reader.verify(), file);
  }

  #read(chunk: ChunkName, query: ChunkQuery | RunQuery): Uint8Array {
    if (query.kind === "entries" || "probes" in query)
      return this.#files.withOpen(chunkFileName(chunk), (open) =>
        new RunReader(open, chunk).read(query),
      );
    if (query.kind === "file")
      return this.#files.read(chunkFileName(chunk), query.from, query.bytesMax);
    if ("value" in query)
      return this.#scan(chunk, (reader) =>
        reader.lookUp(query.kind, query.value, query.from, this.#recordsBytesMax),
      );
    if (query.kind === "producers") return new ChunkReader(this.#files, chunk).producers();
    const { from, bytesMax } = query;
    if (bytesMax > 1) return new ChunkReader(this.#files, chunk).batches(from, bytesMax);
    const batch = this.#keptReader(chunk).batches(from, bytesMax);
    return batch.buffer === this.#scratch?.buffer ? batch.slice() : batch;
  }

  /**
   * A read by key takes single batches, and the index of a chunk costs more to load than one of its blocks.
   * A chunk never changes, and a reader holds no file open, so a kept one still finds a deleted file absent.
   * It reads into `#scratch`, because a new buffer for each block costs more than a copy of the batch.
   */
  #keptReader(chunk: ChunkName): ChunkReader {
    const name = chunkFileName(chunk);
    const scratch = (this.#scratch ??= new Uint8Array(scratchBytes));
    const files: Pick<ChunkFiles, "size" | "read"> = {
      size: (file) => this.#files.size(file),
      read: (file, position, size) => this.#files.read(file, position, size, scratch),
    };
    const reader = this.#readers.get(name) ?? new ChunkReader(files, chunk);
    this.#readers.delete(name);
    this.#readers.set(name, reader);
    const [oldest = ""] = this.#readers.keys();
    if (this.#readers.size > keptReadersMax) this.#readers.delete(oldest);
    return reader;
  }

  /** Gives `use` a reader that frees each block at the next read, so the result must be a copy. */
  #scan<T>(chunk: ChunkName, use: (reader: ChunkReader) => T, file?: string): T {
    let block: Uint8Array = noBytes;
    const files: Pick<ChunkFiles, "size" | "read"> = {
      size: (name) => this.#files.size(name),
      read: (name, position, size) => {
        freeBuffer(block);
        block = this.#files.read(name, position, size);
        return block;
      },
    };
    try {
      return use(new ChunkReader(files, chunk, file));
    } finally {
      freeBuffer(block);
    }
  }

  #import({
    chunk,
    position,
    bytes,
    isLast,
  }: Omit<Extract<ChunkTask, { kind: "import" }>, "kind">): void {
    const temporary = chunkFileName(chunk) + temporarySuffix;
    try {
      this.#files.write(temporary, position, bytes);
      if (!isLast) return;
      this.#verify(chunk, temporary);
      this.#files.commit(temporary, chunkFileName(chunk));
      this.#files.remove(chunkFileName(chunk) + markerSuffix);
    } catch (error) {
      // After a failed sync the page cache may differ from the disk, so the copy must start over.
      this.#files.remove(temporary);
      throw error;
    }
  }
}

function outputFileOf(pass: number): string {
  return `cleaner-${pass}${temporarySuffix}`;
}

function* mapBatches({ records }: Pass, batches: Uint8Array): TaskSteps {
  let mappedBytes = 0;
  const unreadable: number[] = [];
  for (const batch of batchesOf(batches)) {
    const outcome = records.map(batch);
    if (outcome === "full") break;
    if (outcome === "unreadable") unreadable.push(batchBaseOffset(viewOf(batch), 0));
    mappedBytes += batch.length;
    yield;
  }
  return {
    kind: "map",
    mappedBytes,
    fullAt: records.fullAt,
    tombstones: { ...records.tombstones },
    unreadable,
  };
}

function* scanBatches({ records }: Pass, batches: Uint8Array): TaskSteps {
  const unreadable: number[] = [];
  for (const batch of batchesOf(batches)) {
    // A read that ends in a gap returns a batch without records, which no chunk holds.
    if (batch.length === batchHeaderBytes) continue;
    yield;
    const retained = records.filter(batch);
    if (retained?.batch !== batch) {
      freeBuffer(retained?.batch ?? noBytes);
      return { kind: "scan", isChanged: true, unreadable };
    }
    if (!retained.isReadable) unreadable.push(batchBaseOffset(viewOf(batch), 0));
  }
  return { kind: "scan", isChanged: false, unreadable };
}

function* filterBatches({ records, writer }: Pass, batches: Uint8Array): TaskSteps {
  let retainedBytes = 0;
  const unreadable: number[] = [];
  for (const batch of batchesOf(batches)) {
    yield;
    const retained = records.filter(batch);
    if (retained === null) continue;
    writer.append(retained.batch);
    retainedBytes += retained.batch.length;
    if (retained.batch !== batch) freeBuffer(retained.batch);
    if (!retained.isReadable) unreadable.push(batchBaseOffset(viewOf(batch), 0));
  }
  return { kind: "filter", retainedBytes, unreadable };
}
