// Remembers the chunks at one offset of a manifest, so that a leader can check retention every second
// without a request to the bucket.

import type { Slot } from "../../../base/ids.ts";
import type { Steps } from "../../../base/steps.ts";
import {
  chunksFrom,
  isManifest,
  type RemoteChunk,
  type RemoteLog,
  summarize,
} from "../../../contracts/log/remote_log.ts";
import type { JobError } from "../scheduler.ts";
import type { RemoteIo } from "./remote_io.ts";

const keptChunksMax = 4;

export class ManifestCursor {
  /** The offset at which the last call of `chunksFrom` needed `open`, or null. */
  neededAt: number | null = null;
  #opened: {
    readonly manifest: RemoteChunk;
    readonly from: number;
    readonly chunks: readonly RemoteChunk[];
  } | null = null;

  /** The log's entries from an offset on. The first is a chunk, unless `neededAt` is set afterward. */
  chunksFrom(log: RemoteLog, from: number): readonly RemoteChunk[] {
    let chunks = chunksFrom(log.chunks, from);
    const opened = this.#opened;
    if (opened !== null && opened.manifest === chunks[0] && opened.from <= from)
      chunks = [...chunksFrom(opened.chunks, from), ...chunks.slice(1)];
    this.neededAt = chunks[0] !== undefined && isManifest(chunks[0]) ? from : null;
    return chunks;
  }

  *open(io: RemoteIo, slot: Slot, from: number): Steps<JobError> {
    const manifest = io.chunkAt(slot, from);
    const chunks = yield* io.open(slot, from);
    if (typeof chunks === "string") return chunks;
    this.#opened = manifest === undefined ? null : { manifest, from, chunks };
    return null;
  }

  /** Keeps only the sums of the later entries, because there can be 100,000 cursors. */
  shrink(): void {
    if (this.#opened === null || this.#opened.chunks.length <= keptChunksMax + 1) return;
    const { chunks } = this.#opened;
    const kept = [...chunks.slice(0, keptChunksMax), summarize(chunks.slice(keptChunksMax))];
    this.#opened = { ...this.#opened, chunks: kept };
  }
}
