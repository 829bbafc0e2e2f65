// Sequential access to a store while no node runs on it. One operation may be in flight at a time.

import { viewOf } from "../../base/arrays.ts";
import { leaderEpoch, offset, type PartitionIndex, type TopicId } from "../../base/ids.ts";
import {
  type Completion,
  CompletionKind,
  corruptIndexFile,
  Status,
  type Store,
  type StreamEntry,
} from "../../storage/storage.ts";
import { batchBaseOffset, batchEndOffset, batchLeaderEpoch } from "../../wire/batch.ts";
import { ExitCode, FatalError } from "../process/exit.ts";

const pageBytes = 1024 * 1024;
const request = 1;
const diskFull = 1;
/** Also keeps the event loop alive, which the store's wake callback does not. */
const pollMs = 10;
/** The engine reads one segment to rebuild its index. */
const indexRebuildMsMax = 120_000;

export class OfflineStore {
  readonly #store: Store;
  readonly #path: string;
  readonly #streams = new Map<string, number>();
  /** The log positions of the segments whose index was found corrupt. */
  readonly #corruptIndexes = new Set<number>();
  #wake = (): void => {};

  /** `path` names the data directory in errors. Every method throws `FatalError` on an I/O error. */
  constructor(store: Store, path: string) {
    this.#store = store;
    this.#path = path;
    store.attach(() => this.#wake());
    let from = 0;
    do {
      const { streams, next } = store.listStreams(from);
      for (const { topic, partition, stream } of streams)
        if (!store.streamEntry(stream).isDeleted)
          this.#streams.set(`${topic}/${partition}`, stream);
      from = next;
    } while (from > 0);
  }

  find(topic: TopicId, partition: PartitionIndex): StreamEntry | null {
    const stream = this.#streams.get(`${topic}/${partition}`);
    return stream === undefined ? null : this.#store.streamEntry(stream);
  }

  /** Yields runs of consecutive batches in offset order, skipping gaps and corrupt ranges. */
  async *pages({ stream, logStart, end }: StreamEntry, from: number): AsyncGenerator<Uint8Array> {
    const store = this.#store;
    for (let at = offset(Math.max(from, logStart)); at < end;) {
      let read = await this.#read(() =>
        store.readAsync(request, stream, at, offset(end), pageBytes, true),
      );
      // Every batch matches this timestamp, so the lookup finds the first one after the gap.
      if (read.status === Status.absent)
        read = await this.#read(() =>
          store.lookupAsync(request, stream, 0, Number.MIN_SAFE_INTEGER, at, offset(end)),
        );
      if (read.status !== Status.corrupt) {
        if (read.status !== Status.ok) throw this.#failure(read.status);
        if (read.data.byteLength === 0) return;
        yield read.data;
      }
      at = offset(Math.min(end, Math.max(at + 1, read.nextOffset)));
    }
  }

  /** Appends batches at the offsets and epochs in their headers. Closing the directory syncs them. */
  async append(
    topic: TopicId,
    partition: PartitionIndex,
    batches: readonly Uint8Array[],
  ): Promise<void> {
    if (batches.length === 0) return;
    const { stream } = await this.#retry(() => this.#store.openStream(topic, partition));
    for (const batch of batches) {
      const view = viewOf(batch);
      const base = offset(batchBaseOffset(view, 0));
      const epoch = leaderEpoch(Math.max(1, batchLeaderEpoch(view, 0)));
      const stage = () =>
        this.#store.append(stream, epoch, base, batchEndOffset(view, 0) - base, base, false, batch);
      if (stage() === null) await this.#retry(stage);
    }
  }

  async writeSnapshot(index: number, bytes: Uint8Array): Promise<void> {
    const { status } = await this.#complete(this.#store.snapshotWrite(request, index, bytes));
    if (status !== Status.ok) throw this.#failure(status);
  }

  async #retry<T>(write: () => T | null): Promise<T> {
    for (;;) {
      const result = write();
      if (result !== null) return result;
      if (this.#poll().diskState === diskFull)
        throw new FatalError(
          ExitCode.diskFull,
          `the disk of ${this.#path} is full. Free some space and run the command again.`,
        );
      await this.#progress();
    }
  }

  /** A corrupt index loses no batch, so the read waits until the engine has rebuilt it. */
  async #read(submit: () => number): Promise<Completion & { readonly data: Uint8Array }> {
    for (let position = -1, deadline = 0; ; await Bun.sleep(pollMs)) {
      const read = await this.#complete(submit());
      if (read.status !== Status.corrupt || !this.#corruptIndexes.has(read.position)) return read;
      if (read.position !== position)
        [position, deadline] = [read.position, performance.now() + indexRebuildMsMax];
      if (performance.now() >= deadline)
        throw new FatalError(
          ExitCode.diskFailed,
          `the corrupt index of segment ${read.segment} in ${this.#path} could not be rebuilt. Check the disk, and that TMPDIR has free space.`,
        );
    }
  }

  async #complete(submitted: number): Promise<Completion & { readonly data: Uint8Array }> {
    if (submitted !== Status.ok) throw this.#failure(submitted);
    for (;;) {
      const done = this.#poll().completions.find(
        ({ kind }) => kind !== CompletionKind.corruption && kind !== CompletionKind.repair_needed,
      );
      if (done !== undefined)
        return {
          ...done,
          data: this.#store.takeSlot(done.slot, done.status === Status.ok ? done.bytes : 0),
        };
      await this.#progress();
    }
  }

  #poll() {
    const progress = this.#store.poll();
    if (progress.failure !== 0) throw this.#failure(progress.failure);
    for (const { kind, file, position } of progress.completions)
      if (kind === CompletionKind.corruption && file === corruptIndexFile)
        this.#corruptIndexes.add(position);
    return progress;
  }

  async #progress(): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#wake = resolve;
    const timer = setTimeout(resolve, pollMs);
    await promise;
    clearTimeout(timer);
  }

  #failure(code: number): FatalError {
    return new FatalError(
      ExitCode.diskFailed,
      `a read or write in ${this.#path} failed (error ${code}). Check the disk, or copy the directory to another one.`,
    );
  }
}
