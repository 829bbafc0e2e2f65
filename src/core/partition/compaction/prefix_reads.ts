// Reads the prefix of a partition: from the first replica that has the chunk, or from the bucket.
//
// A pass replaces chunks at any time. So a reader keeps only its offset, and finds the chunk in the
// current metadata before each attempt.

import { noBytes, viewOf } from "../../../base/arrays.ts";
import type { ChunkQuery } from "../../../contracts/host/chunk_tasks.ts";
import type { Slot } from "../../../base/ids.ts";
import type { LookupBy, ReadPart } from "../../../contracts/host/node_contract.ts";
import { type Chunk, compareIds, localEndOf } from "../../../contracts/log/prefix.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../../wire/batch.ts";
import type { Environment } from "../environment.ts";
import { type ChunkRead, failedRead } from "./chunk_io.ts";
import type { ChunkReplicas } from "./chunk_replicas.ts";
import type { ReadLease } from "./read_lease.ts";
import type { Steps } from "../../../base/steps.ts";
import { ProducerTable } from "../producers/producers.ts";
import type { ReadOptions, RemoteIo } from "../tiered_storage/remote_io.ts";
import type { RemoteQuery } from "../../../contracts/host/remote_tasks.ts";

/** `searchedTo` is the offset at which the caller continues if there was no match. */
export type Search = ChunkRead & { readonly searchedTo: number };

export class PrefixReads {
  readonly lease: ReadLease;
  readonly #env: Environment;
  readonly #chunks: ChunkReplicas;
  readonly #remote: RemoteIo;

  constructor(env: Environment, chunks: ChunkReplicas, lease: ReadLease, remote: RemoteIo) {
    this.#remote = remote;
    this.#env = env;
    this.#chunks = chunks;
    this.lease = lease;
  }

  /** Whether some offset at or above `from` is stored in a chunk. */
  overlaps(slot: Slot, from: number): boolean {
    const { image } = this.#env;
    const { chunks, end, isRemote } = image.prefixOf(slot);
    return from < end && (isRemote ? end > image.logStartOf(slot) : chunks.length > 0);
  }

  /** Whether this offset of the prefix is read from the bucket. */
  isInBucket(slot: Slot, from: number): boolean {
    const prefix = this.#env.image.prefixOf(slot);
    return prefix.isRemote && from >= localEndOf(prefix);
  }

  /** The most that one read at this offset of the prefix can return. */
  bytesAt(slot: Slot, from: number): number {
    if (this.isInBucket(slot, from)) return Infinity;
    return this.#chunkAt(slot, from)?.bytes ?? Infinity;
  }

  /**
   * Reads the first surviving batches at or above the part's offset. They may exceed its limit. A brief
   * read makes one query, and may find none although later chunks have some.
   */
  *readBatches(part: ReadPart, options: ReadOptions = {}): Steps<Search> {
    const { slot, offset, limit, bytesMax, skipsAborted } = part;
    for (let from: number = offset; ;) {
      const chunk = this.#chunkAt(slot, from);
      if (chunk === undefined && this.overlaps(slot, from))
        return { ...failedRead, searchedTo: from };
      if (chunk === undefined || from >= limit)
        return { status: "ok", bytes: noBytes, searchedTo: from };
      const read = yield* this.#query(
        slot,
        chunk,
        { kind: "batches", from, bytesMax },
        skipsAborted,
        options,
      );
      if (read === "replaced") continue;
      if (options.isBrief === true || read.status !== "ok" || read.bytes.byteLength > 0)
        return { ...read, searchedTo: from };
      from = chunk.end;
    }
  }

  /** Like `TimeLookups.find`, for the chunks. The caller owns the result. */
  *lookup(
    slot: Slot,
    by: LookupBy,
    value: number,
    start: number,
    limit: number,
    owner: string,
  ): Steps<Search> {
    let best = noBytes;
    let minimum = by === "timestamp" ? value : 0;
    for (let from = start; ;) {
      const chunk = this.#chunkAt(slot, from);
      if (chunk === undefined && this.overlaps(slot, from))
        return { ...failedRead, searchedTo: from };
      if (chunk === undefined || (by === "timestamp" && best.byteLength > 0))
        return { status: "ok", bytes: best, searchedTo: from };
      if (chunk.maxTimestamp >= minimum) {
        const read = yield* this.#query(slot, chunk, { kind: by, from, value, owner });
        if (read === "replaced") continue;
        if (read.status !== "ok") return { ...read, searchedTo: from };
        const view = viewOf(read.bytes);
        // A pass may have added later records since the lookup began. A chunk returns only its maximum.
        if (
          view.byteLength > 0 &&
          (by === "max-timestamp" || batchBaseOffset(view, 0) < limit) &&
          batchMaxTimestamp(view, 0) >= minimum
        ) {
          best = new Uint8Array(read.bytes);
          minimum = batchMaxTimestamp(view, 0) + 1;
        }
      }
      from = chunk.end;
    }
  }

  /** Reads the producer snapshot as of `searchedTo`, the end of the prefix. Requires `overlaps`. */
  *readProducers(slot: Slot): Steps<Search> {
    for (;;) {
      const { chunks, end } = this.#env.image.prefixOf(slot);
      const chunk = chunks.findLast((each) => each.end === end);
      // A restore discards the producer state.
      if (chunk === undefined && this.overlaps(slot, 0))
        return { status: "ok", bytes: new ProducerTable().snapshot(), searchedTo: end };
      if (chunk === undefined) return { ...failedRead, searchedTo: 0 };
      const read = yield* this.#read(slot, chunk, { kind: "producers" });
      if (read !== "replaced") return { ...read, searchedTo: chunk.end };
    }
  }

  /** During a restore, this can be undefined for an offset in the prefix. */
  #chunkAt(slot: Slot, from: number): Chunk | undefined {
    const { chunks, end } = this.#env.image.prefixOf(slot);
    if (!this.isInBucket(slot, from)) return chunks.find((chunk) => chunk.end > from);
    const entry = this.overlaps(slot, from) ? this.#remote.chunkAt(slot, from) : undefined;
    // A manifest may extend beyond the prefix.
    return entry && { ...entry, end: Math.min(entry.end, end) };
  }

  /** Coordinators and the cleaner rely on a cleaned topic's prefix having no aborted records. */
  #query(
    slot: Slot,
    chunk: Chunk,
    query: Extract<RemoteQuery, { from: number }>,
    skipsAborted = false,
    options: ReadOptions = {},
  ): Steps<ChunkRead | "replaced"> {
    const { image } = this.#env;
    if (!this.isInBucket(slot, query.from)) return this.#read(slot, chunk, query);
    const isCommittedOnly = skipsAborted || image.slotTopic(slot)?.isCleaned === true;
    const from = Math.max(query.from, image.logStartOf(slot));
    return this.#remote.read(
      slot,
      from,
      { ...query, from },
      isCommittedOnly && image.isTransactional(slot),
      options,
    );
  }

  /** The result is "absent" or "corrupt" only if no replica has a readable copy. */
  *#read(slot: Slot, chunk: Chunk, query: ChunkQuery): Steps<ChunkRead | "replaced"> {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    const epochs = image.epochsOf(slot);
    const sources = this.#chunks.sourcesOf(slot, chunk);
    let status: ChunkRead["status"] = "absent";
    for (const source of sources) {
      const read = yield* this.#chunks.io.read(source, slot, chunk, query);
      // The timeouts of several replicas would outlast the quarantine of a deleted topic's slot.
      if (image.slotTopic(slot) !== topic) return failedRead;
      if (read.status === "ok") return read;
      if (status === "absent" || read.status === "failed") status = read.status;
    }
    // The replicas may have deleted the chunk because their metadata is newer.
    const isCurrent = yield* this.lease.confirm();
    const { chunks } = image.prefixOf(slot);
    if (!chunks.some((each) => compareIds(each, chunk) === 0)) return "replaced";
    const hasTriedAll = this.#chunks.hasTriedAll(slot, chunk, sources, epochs);
    return isCurrent && hasTriedAll ? { status, bytes: noBytes } : failedRead;
  }
}
