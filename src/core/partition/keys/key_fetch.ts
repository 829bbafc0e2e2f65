// Reads the records of some keys from a partition with an index. The result looks like a compacted log, as
// that of a scan does (ADR 246), so readers need no rule for the index.
//
// It skips the markers that a reader's filter of aborted transactions relies on. So it removes the aborted
// records itself, and its Fetch response lists none.
//
// A fetch of one key starts at the key's last erasure marker (ADR 415). A fetch of several keys only returns
// their markers in order, because a compressed batch can hold both an erased key and another.

import { concatBytes, elementAt, viewOf } from "../../../base/arrays.ts";
import { offset } from "../../../base/ids.ts";
import { all, type Steps } from "../../../base/steps.ts";
import type { ReadOutcome, ReadPart, ReadStatus } from "../../../contracts/host/node_contract.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import { epochContaining } from "../../../contracts/log/epochs.ts";
import { fetchKeyLastMax } from "../../../contracts/operations/keys.ts";
import type { Holding } from "../../../limits/budget.ts";
import { ownerOf } from "../../../limits/memory_plan.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchesOf,
  batchProducerId,
  batchRecordsCount,
} from "../../../wire/batch.ts";
import { isErasureBatch } from "../../../wire/erasure_markers.ts";
import { KeyFilter, type KeyHints } from "../../../wire/key_filter.ts";
import { digestOfKey } from "../../../wire/record_keys.ts";
import { buildEmptyBatch } from "../../../wire/records.ts";
import type { Topic } from "../../metadata/metadata.ts";
import type { Environment } from "../environment.ts";
import type { MarkerSearch } from "../erasure/marker_search.ts";
import type { Client } from "../reads/client_lookups.ts";
import type { Reads } from "../reads/reads.ts";
import type { PartitionTransactions } from "../transactions/transactions.ts";
import type { IndexView, Probe } from "./index_view.ts";
import type { KeyIndexes } from "./key_indexes.ts";

interface Logs {
  readonly keyIndexes: KeyIndexes;
  readonly markers: MarkerSearch;
  readonly reads: Reads;
  readonly transactions: PartitionTransactions;
}

interface KeyRequest {
  readonly keys: readonly Uint8Array[];
  /** If positive, each key's records before its last this many entries are left out. */
  readonly last: number;
  readonly bytesMax: number;
  readonly client: Client;
}

/** What one read has of the keys in [from, next). It has failed if that is empty. */
interface Piece {
  readonly from: number;
  readonly next: number;
  readonly status: ReadStatus;
  readonly batches: readonly Uint8Array[];
}

/** The reader continues with another fetch after this much work. */
const fetchMax = { reads: 512, bytes: 32 * 1024 * 1024, ms: 2000 };
const offsetsPerPart = 2048;
const concurrentReads = 16;
/** Where a key has this many records among `denseOffsets`, one read takes many batches. */
const dense = { count: 4, offsets: 64, bytes: 128 * 1024 };
const scanBytes = 1024 * 1024;

export class KeyFetch {
  /** For each key, the offset below which its records were left out. Empty if none were. */
  keyStarts: readonly number[] = [];
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #request: KeyRequest;
  readonly #filter: KeyFilter;
  readonly #deadline: number;
  /** The batches that were kept, until the fetch ends. */
  readonly #memory: Holding;
  #readCount = 0;
  #readBytes = 0;

  constructor(env: Environment, logs: Logs, request: KeyRequest) {
    this.#env = env;
    this.#logs = logs;
    this.#request = request;
    this.#filter = new KeyFilter(request.keys, Infinity);
    this.#deadline = env.now + fetchMax.ms;
    this.#memory = env.budgets.responses.hold(ownerOf(request.client));
  }

  /** The stored bytes that were read and left out. */
  get skippedBytes(): number {
    return this.#filter.skippedBytes;
  }

  /** Like `Reads.read`, for parts whose partitions have an index. */
  *read(parts: readonly ReadPart[]): Steps<ReadOutcome[]> {
    const { image } = this.#env;
    const topics = parts.map(({ slot }) => image.slotTopic(slot));
    const outcomes: ReadOutcome[] = [];
    for (const [i, part] of parts.entries()) {
      const topic = topics[i];
      const isCurrent = topic !== undefined && this.#isCurrent(part, topic);
      outcomes.push(
        isCurrent && (i === 0 || this.#hasBudget)
          ? yield* this.#readVisible(part, topic, parts.length === 1)
          : nothing(part, "ok"),
      );
    }
    this.#memory.resize(0);
    return outcomes;
  }

  #isCurrent({ slot }: ReadPart, topic: Topic): boolean {
    return this.#env.image.slotTopic(slot) === topic && this.#logs.keyIndexes.has(slot);
  }

  get #hasBudget(): boolean {
    return (
      this.#readCount < fetchMax.reads &&
      this.#readBytes < fetchMax.bytes &&
      this.#env.now < this.#deadline &&
      this.#memory.amount < Math.max(1, this.#request.bytesMax)
    );
  }

  /** Leaves out the records before the key's last erasure marker. */
  *#readVisible(part: ReadPart, topic: Topic, isOnly: boolean): Steps<ReadOutcome> {
    const { keys, client } = this.#request;
    const { slot, limit } = part;
    let read = yield* this.#readPart(part, topic, isOnly);
    if (!topic.configs.isErasable || keys.length > 1) return read;
    // Most reads reach the limit, and have then met every marker of the key.
    if (read.nextOffset > part.offset && read.nextOffset < limit) {
      const { markers } = this.#logs;
      const found = yield* markers.findLast(slot, keys, read.nextOffset, limit, ownerOf(client));
      if (found === null || !this.#isCurrent(part, topic)) return nothing(part, "ok");
      const marker = elementAt(found, 0);
      if (marker !== null) {
        read = yield* this.#readPart({ ...part, offset: offset(marker.offset) }, topic, isOnly);
        if (read.nextOffset <= marker.offset) return nothing(part, read.status);
      }
    }
    const last = [...batchesOf(read.records)].findLast((each) => isErasureBatch(viewOf(each), 0));
    const start = last === undefined ? 0 : last.byteOffset - read.records.byteOffset;
    return { ...read, records: read.records.subarray(start) };
  }

  *#readPart(part: ReadPart, topic: Topic, isOnly: boolean): Steps<ReadOutcome> {
    const { image } = this.#env;
    const { slot } = part;
    const epoch = image.leaderSinceOf(slot);
    const view = yield* this.#logs.keyIndexes.view(slot);
    const { starts, hints } = yield* this.#lookUp(view, part, isOnly ? this.#request.last : 0);
    const isCurrent = () => this.#isCurrent(part, topic) && image.leaderSinceOf(slot) === epoch;
    const found = yield* this.#readAt(part, hints, isCurrent);
    const next = found.stoppedAt ?? Math.max(found.next, hints.to);
    if (!isCurrent()) return nothing(part, "ok");
    // The index skips a record that a trim has deleted meanwhile, and the reader must learn of that.
    if (part.offset < image.logStartOf(slot)) return nothing(part, "out-of-range");
    if (next <= part.offset) return nothing(part, found.status);
    this.keyStarts = starts;
    const batches = [...found.batches];
    const last = batches.at(-1);
    if (last === undefined || batchEndOffset(viewOf(last), 0) < next)
      batches.push(
        buildEmptyBatch(next - 1, epochContaining(image.epochsOf(slot), next - 1)?.epoch ?? -1),
      );
    return { status: "ok", records: concatBytes(batches), nextOffset: offset(next) };
  }

  /**
   * Returns where the index has entries of the keys, and for `last`, the `keyStarts`. An entry is only a
   * hint, so the reader checks that it has got enough records, and asks again if not.
   */
  *#lookUp(
    view: IndexView,
    part: ReadPart,
    last: number,
  ): Steps<{ readonly starts: number[]; readonly hints: KeyHints }> {
    const digests = this.#request.keys.map((key) => digestOfKey(key));
    let starts: number[] = [];
    if (last > 0 && last * digests.length <= fetchKeyLastMax) {
      const probes = digests.map((digest) => ({ digest, bound: part.limit }));
      const newest = yield* view.findBefore(probes, part.offset, part.limit, last);
      starts = newest.offsets.map((each) => each[last - 1] ?? 0);
      if (newest.from <= part.offset || newest.offsets.every(({ length }) => length === last)) {
        const offsets = newest.offsets.flat().sort((a, b) => a - b);
        return { starts, hints: { offsets, to: part.limit } };
      }
    }
    // Some key lacks entries, and may have them in a range without a run.
    const probes = digests.map((digest, i): Probe => ({ digest, bound: starts[i] ?? 0 }));
    const countMax = Math.ceil(offsetsPerPart / probes.length);
    const hints = yield* view.findFrom(probes, part.offset, part.limit, countMax);
    return { starts, hints };
  }

  /**
   * Reads the batches at the hints in order, or scans if there are none. `stoppedAt` is the first offset
   * that it has not read.
   */
  *#readAt(part: ReadPart, hints: KeyHints, isCurrent: () => boolean) {
    const isScan = hints.to <= part.offset;
    const offsets = isScan ? [part.offset] : hints.offsets;
    const batches: Uint8Array[] = [];
    let pieces: readonly Piece[] = [];
    let next: number = 0;
    let stride: number = 1024;
    for (const [i, at] of offsets.entries()) {
      if (at < next) continue;
      const stop = (status: ReadStatus) => ({ batches, next, status, stoppedAt: at });
      let piece = pieces.find(({ from }) => from === at);
      if (piece === undefined) {
        if (!isCurrent() || (i > 0 && !this.#hasBudget)) return stop("ok");
        const wanted = this.#pickReads(part, offsets.slice(i), stride);
        const bytesOf = (each: ReadPart) => (isScan ? { ...each, bytesMax: scanBytes } : each);
        const ahead = yield* all(
          wanted.map((each) => this.#readPiece(bytesOf(each), hints, isCurrent)),
        );
        pieces = [...pieces.filter(({ from }) => from > at), ...ahead];
        piece = elementAt(ahead, 0);
      }
      if (piece.next <= at) return stop(piece.status);
      batches.push(...piece.batches);
      [next, stride] = [piece.next, piece.next - at];
    }
    return { batches, next, status: "ok" as const, stoppedAt: null };
  }

  /** Offsets that are less than `stride` apart are probably in one batch. */
  #pickReads(part: ReadPart, offsets: readonly number[], stride: number): ReadPart[] {
    const { budgets, image } = this.#env;
    const room = budgets.responses.roomFor(ownerOf(this.#request.client));
    const fitting = Math.floor(room / (image.slotTopic(part.slot)?.maxMessageBytes ?? 1));
    const parts: ReadPart[] = [];
    for (const [i, at] of offsets.entries()) {
      if (parts.length >= Math.max(1, Math.min(concurrentReads, fitting))) break;
      if (at < (parts.at(-1)?.offset ?? -Infinity) + stride) continue;
      const isDense = (offsets[i + dense.count] ?? Infinity) - at <= dense.offsets;
      parts.push({
        ...part,
        offset: offset(at),
        bytesMax: isDense ? dense.bytes : 1,
        canDefer: false,
      });
      if (isDense) break;
    }
    return parts;
  }

  *#readPiece(part: ReadPart, hints: KeyHints, isCurrent: () => boolean): Steps<Piece> {
    const { slot, offset: from } = part;
    const { image } = this.#env;
    const tailStart = image.tailStartOf(slot);
    const { status, records, nextOffset } = yield* this.#logs.reads.readOne(
      part,
      this.#request.client,
    );
    this.#readCount += 1;
    this.#readBytes += records.byteLength;
    const kept = this.#filter.apply(records, hints);
    this.#memory.resize(this.#memory.amount + kept.byteLength);
    const batches: Uint8Array[] = [];
    for (const batch of batchesOf(new Uint8Array(kept))) {
      const view = viewOf(batch);
      const attributes = batchAttributes(view, 0);
      if ((attributes & Attribute.control) !== 0 || batchRecordsCount(view, 0) === 0) continue;
      const base = batchBaseOffset(view, 0);
      // A chunk is read without its aborted records.
      const mayBeAborted =
        part.skipsAborted === true &&
        (attributes & Attribute.transactional) !== 0 &&
        base >= tailStart;
      const isAborted = mayBeAborted ? yield* this.#isAborted(part, view, isCurrent) : false;
      if (isAborted === null) return { from, next: Math.max(from, base), status, batches };
      if (!isAborted) batches.push(batch);
    }
    return { from, next: status === "ok" ? nextOffset : from, status, batches };
  }

  /** Returns null if that is not known in time, or if compaction has dropped the marker since the read. */
  *#isAborted(
    { slot }: ReadPart,
    batch: DataView,
    isCurrent: () => boolean,
  ): Steps<boolean | null> {
    const base = batchBaseOffset(batch, 0);
    const owner = ownerOf(this.#request.client);
    while (isCurrent() && base >= this.#env.image.tailStartOf(slot)) {
      const range = this.#logs.transactions.stableRange(slot, base, base + 1, owner);
      if (range !== null && range.to > base)
        return range.aborted.some(
          (each) =>
            each.producerId === batchProducerId(batch, 0) &&
            each.firstOffset <= base &&
            base <= each.lastOffset,
        );
      if (this.#env.now >= this.#deadline) break;
      yield* this.#logs.keyIndexes.ticked.wait();
    }
    return null;
  }
}

function nothing(part: ReadPart, status: ReadStatus): ReadOutcome {
  return { status, records: new Uint8Array(0), nextOffset: part.offset };
}
