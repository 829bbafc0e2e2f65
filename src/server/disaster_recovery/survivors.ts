// The data of all surviving directories as one source: merged logs, and intact chunk files.

import { isRunId } from "../../contracts/log/key_index.ts";
import { elementAt, viewOf } from "../../base/arrays.ts";
import type { ChunkName } from "../../contracts/host/chunk_tasks.ts";
import type { PartitionName } from "../../contracts/host/commands.ts";
import { batchBaseOffset, batchEndOffset, batchesOf, batchLeaderEpoch } from "../../wire/batch.ts";
import { minCopysetOverlap } from "../../contracts/log/copyset.ts";
import { unsealedEpoch } from "../../contracts/log/epochs.ts";
import type { Slot } from "../../base/ids.ts";
import { type Conflict, findConflict } from "../../core/disaster_recovery/disaster_recovery.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import type { ChunkFiles } from "../background/chunks/chunk_files.ts";
import {
  ChunkFailure,
  chunkFileName,
  ChunkReader,
  parseChunkFileName,
} from "../background/chunks/chunk_format.ts";
import type { OfflineStore } from "./offline_store.ts";

const pageBytes = 1024 * 1024;

/** What recovery reads of an `OfflineDirectory`. */
export interface SurvivingDirectory {
  readonly path: string;
  readonly opened: { readonly diskId: string };
  readonly log: Pick<OfflineStore, "find" | "pages">;
  readonly chunks: ChunkFiles;
}

export interface SurvivingBatch {
  readonly bytes: Uint8Array;
  readonly base: number;
  readonly epoch: number;
  readonly isCompacted: boolean;
}

export class SurvivingChunk {
  readonly name: ChunkName;
  readonly reader: ChunkReader;
  readonly #files: ChunkFiles;

  /** Throws `ChunkFailure` if any part of the file is corrupt. */
  constructor(files: ChunkFiles, name: ChunkName) {
    this.name = name;
    this.#files = files;
    this.reader = new ChunkReader(files, name);
    this.reader.verify();
  }

  *batches(start: number): Generator<Uint8Array> {
    for (let from = start; ;) {
      const page = this.reader.batches(from, pageBytes);
      if (page.byteLength === 0) return;
      for (const batch of batchesOf(page)) {
        from = batchEndOffset(viewOf(batch), 0);
        yield batch;
      }
    }
  }

  copyTo(target: ChunkFiles): void {
    const file = chunkFileName(this.name);
    const size = this.#files.size(file);
    for (let at = 0; at < size; at += pageBytes)
      target.write("copy", at, this.#files.read(file, at, pageBytes));
    target.commit("copy", file);
  }
}

export class Survivors {
  readonly #directories: readonly SurvivingDirectory[];
  readonly #chunks: ReadonlyMap<string, { readonly files: ChunkFiles; readonly name: ChunkName }[]>;

  constructor(directories: readonly SurvivingDirectory[]) {
    this.#directories = directories;
    const chunks = directories.flatMap(({ chunks: files }) =>
      files
        .list()
        .flatMap((file) => parseChunkFileName(file) ?? [])
        .filter((name) => !isRunId(name))
        .map((name) => ({ files, name })),
    );
    this.#chunks = Map.groupBy(chunks, ({ name }) => `${name.topic}/${name.partition}`);
  }

  /** The partition's intact chunk files, including those that the metadata does not list. */
  chunksOf({ topic, partition }: PartitionName): readonly SurvivingChunk[] {
    return (this.#chunks.get(`${topic}/${partition}`) ?? []).flatMap(({ files, name }) => {
      try {
        return new SurvivingChunk(files, name);
      } catch (error) {
        if (error instanceof ChunkFailure) return [];
        throw error;
      }
    });
  }

  /** Whether each copyset of the partition's last epoch with records has a survivor. */
  hasReplica(image: ClusterImage, slot: Slot): boolean {
    const nodes = [...image.nodes()].filter(({ memberId }) =>
      this.#directories.some(({ opened }) => opened.diskId === memberId),
    );
    const epochs = image.epochsOf(slot);
    return (
      minCopysetOverlap(
        (unsealedEpoch(epochs) ?? epochs).placement.table,
        nodes.map(({ node }) => node),
      ) > 0
    );
  }

  get count(): number {
    return this.#directories.length;
  }

  /** The survivors that have committed batches beyond the end of their epoch. */
  conflictsOf(
    image: ClusterImage,
    slot: Slot,
    { topic, partition }: PartitionName,
  ): (Conflict & { readonly path: string })[] {
    return this.#directories.flatMap(({ path, opened, log }) => {
      const node = [...image.nodes()].find(({ memberId }) => memberId === opened.diskId)?.node;
      const entry = log.find(topic, partition);
      const conflict = entry && findConflict(image, slot, node, entry);
      return conflict === null ? [] : { ...conflict, path };
    });
  }

  /** Every offset below the result was committed, or is in a corrupt batch. */
  knownEndOf({ topic, partition }: PartitionName): number {
    const entries = this.#directories.flatMap(({ log }) => log.find(topic, partition) ?? []);
    return Math.max(
      0,
      ...entries.map(({ isCorrupt, end, highWatermark }) => (isCorrupt ? end : highWatermark)),
    );
  }

  /**
   * Yields the batches of all logs and of `chunks`, with duplicates, in offset order. At one offset,
   * higher epochs come first, and then compacted batches.
   */
  async *batchesOf(
    { topic, partition }: PartitionName,
    from: number,
    chunks: readonly SurvivingChunk[],
  ): AsyncGenerator<SurvivingBatch> {
    const sources = chunks.map((chunk) => split(chunk.batches(from), true));
    for (const { log } of this.#directories) {
      const entry = log.find(topic, partition);
      if (entry !== null) sources.push(split(log.pages(entry, from), false));
    }
    const heads: (SurvivingBatch | undefined)[] = [];
    for (const source of sources) heads.push((await source.next()).value);
    for (;;) {
      let first: SurvivingBatch | undefined;
      for (const head of heads)
        if (
          head !== undefined &&
          (first === undefined || (head.base - first.base || first.epoch - head.epoch) < 0)
        )
          first = head;
      if (first === undefined) return;
      yield first;
      const index = heads.indexOf(first);
      heads[index] = (await elementAt(sources, index).next()).value;
    }
  }
}

async function* split(
  pages: Iterable<Uint8Array> | AsyncIterable<Uint8Array>,
  isCompacted: boolean,
): AsyncGenerator<SurvivingBatch, undefined> {
  for await (const page of pages)
    for (const bytes of batchesOf(page)) {
      const view = viewOf(bytes);
      yield {
        bytes,
        base: batchBaseOffset(view, 0),
        epoch: batchLeaderEpoch(view, 0),
        isCompacted,
      };
    }
}
