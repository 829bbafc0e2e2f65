// The Raft write-ahead log, kept in the metadata store. Each Raft write is one record in its own
// batch and is identified by its offset. Startup replays the records to rebuild the Raft state. If
// the store is full, writes queue in order, which Raft sees as a slow disk.
//
// A corrupt record is never mistaken for a missing one. Each record names the last log entry before
// it, so the entries that a corrupt record may have written are marked corrupt and repaired from a
// peer. Only the latest record is irreplaceable, because it has the current term and vote.
//
// Invariants: offsets are consecutive; the durable records are a prefix of the written ones; the
// latest record is never trimmed.

import { elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { type LogPosition, toLogPosition } from "../../base/ids.ts";
import { frameOverheadBytes } from "../../limits/limits.ts";
import {
  type Configuration,
  type Entry,
  type Index,
  type SnapshotMetadata,
  type Stored,
  type Term,
  unknownTerm,
  type Write,
} from "../raft/raft.ts";
import { JournalRecord } from "../../../proto/records/raft.ts";
import { decodeVersioned, encodeVersioned } from "../../wire/codec.ts";
import { buildBatch, readValues } from "../../wire/records.ts";
import { type DecodeRejection, isRejected, rejection } from "../../wire/rejection.ts";
import { entriesOf, entryOf, fieldsOf } from "./raft_values.ts";

/** The cluster that a data directory belongs to. */
export interface Origin {
  readonly clusterId: string;
  /** The initial membership. Empty if the node joined an existing cluster. */
  readonly configuration: Configuration;
}

/** Appends at `offset`, schedules a sync and returns the log position. */
export type Append = (offset: number, batch: Uint8Array) => LogPosition;

/** Consecutive records that are trimmed together once their highest entry is in a snapshot. */
interface Chunk {
  readonly offset: number;
  maxIndex: Index;
  bytes: number;
}

export class Journal {
  origin: Origin | null = null;
  #term: Term = 0;
  #vote: Stored["vote"] = null;
  #commit: Index = 0;
  #reset: Stored["reset"] = null;
  /** The replayed log, until it is handed to Raft. */
  #entries: Entry[] = [];
  #first: Index = 1;
  /** The last entry of the log. */
  #last = { index: 0, term: 0 };
  /** Offset of the newest record. */
  #offset = 0;
  readonly #chunks: Chunk[] = [];
  readonly #chunkBytes: number;
  /** The last entry that the snapshot covers. */
  snapshot = { index: 0, term: 0 };
  #isTorn = false;
  #credit = 0;
  readonly #waiting: { readonly offset: number; readonly batch: Uint8Array }[] = [];
  #written: { readonly offset: number; readonly logPosition: number }[] = [];

  constructor(chunkBytes: number) {
    this.#chunkBytes = chunkBytes;
  }

  get isEmpty(): boolean {
    return this.#offset === 0;
  }

  /** The latest record is corrupt, so the vote is unknown. */
  get isTorn(): boolean {
    return this.#isTorn;
  }

  /** All writes are durable. */
  get isIdle(): boolean {
    return this.#waiting.length === 0 && this.#written.length === 0;
  }

  /** Whether an entry of this size can be written without queuing. */
  canAccept(bytes: number): boolean {
    return this.#waiting.length === 0 && bytes + recordOverheadBytes <= this.#credit;
  }

  /** Replays journal batches, in order, at startup. */
  replay(batches: Uint8Array): DecodeRejection | null {
    return readValues(batches, (value, offset) =>
      this.#replayRecord(new Uint8Array(value), offset),
    );
  }

  /** Notes during replay that the record at this offset is corrupt. */
  markCorrupt(offset: number): void {
    this.#offset = offset;
    this.#isTorn = true;
  }

  /**
   * Called after a corrupt record that left the log ending at `last`. Committed entries are intact;
   * all later ones up to `last` may have been replaced.
   */
  #markEntriesCorrupt(last: { readonly index: Index; readonly term: Term }): void {
    const committed = Math.max(this.#commit, this.snapshot.index);
    this.#entries.length = Math.min(this.#entries.length, Math.max(0, committed + 1 - this.#first));
    if (this.#entries.length === 0 || this.#first + this.#entries.length <= committed) {
      // The log was reset after a snapshot, or the snapshot covers all of it.
      this.#entries = [];
      this.#first = committed + 1;
      if (last.index <= committed) this.#reset = last;
    }
    // Terms never decrease, so entries between two equal terms have that term too.
    const before =
      this.#entries.at(-1) ?? (committed === this.snapshot.index ? this.snapshot : null);
    const between = before?.term === last.term ? last.term : unknownTerm;
    for (let index = this.#first + this.#entries.length; index <= last.index; index += 1) {
      const term = index === last.index ? last.term : between;
      this.#entries.push({ kind: "corrupt", index, term });
    }
  }

  #replayRecord(value: Uint8Array, offset: number): DecodeRejection | null {
    const record = decodeVersioned(JournalRecord, value);
    if (isRejected(record)) return record;
    const entries = entriesOf(record.entries);
    if (isRejected(entries)) return entries;
    if (this.#offset > 0 && offset !== this.#offset + 1) return rejection("count");
    const { after, reset } = record;
    const isContiguous = after.index === this.#last.index && after.term === this.#last.term;
    if (!this.isEmpty && !isContiguous && !this.#isTorn) return rejection("count");
    if (this.#isTorn && !isContiguous) this.#markEntriesCorrupt(after);
    this.#isTorn = false;
    this.#last = after;
    this.#offset = offset;
    this.#term = record.term;
    this.#vote = record.vote;
    this.#commit = Math.max(this.#commit, record.commit);
    this.origin = record.origin ?? this.origin;
    if (reset !== null) {
      this.#reset = reset;
      this.#last = reset;
      this.#entries = [];
    }
    for (const each of record.repaired) {
      const at = each.index - this.#first;
      if (this.#entries[at] !== undefined) this.#entries[at] = entryOf(each);
    }
    const [head] = entries;
    if (head !== undefined) {
      if (head.index < this.#first) this.#entries = [];
      if (this.#entries.length === 0) this.#first = head.index;
      if (head.index > this.#last.index + 1) return rejection("count");
      this.#entries.length = Math.max(0, head.index - this.#first);
      this.#entries.push(...entries);
    }
    this.#trackRecord(entries, record.repaired, value.byteLength);
    return null;
  }

  /** Returns the replayed state for starting Raft, which takes ownership of the entries. */
  takeState(snapshot: SnapshotMetadata): Stored {
    const entries = this.#entries;
    this.#entries = [];
    return {
      term: this.#term,
      vote: this.#vote,
      commit: this.#commit,
      snapshot,
      reset: this.#reset,
      entries,
    };
  }

  /** Writes the first record. */
  begin(origin: Origin, append: Append): LogPosition {
    assert(this.isEmpty, "a data directory joins only one cluster");
    this.origin = origin;
    const write = { term: 0, vote: null, commit: 0, reset: null, entries: [], repaired: [] };
    return this.write(write, append);
  }

  write(write: Write, append: Append): LogPosition {
    const record = {
      ...write,
      entries: write.entries.map(fieldsOf),
      repaired: write.repaired.map(fieldsOf),
      after: this.#last,
      // Raft cannot repair this from another member, so every record repeats it.
      origin: this.origin,
    };
    if (write.reset !== null) this.#last = write.reset;
    const value = encodeVersioned(JournalRecord, 0, record);
    const offset = this.#offset + 1;
    const batch = buildBatch([{ key: null, value, timestamp: -1 }], { baseOffset: offset });
    this.#offset = offset;
    this.#trackRecord(write.entries, write.repaired, value.byteLength);
    this.#waiting.push({ offset, batch });
    this.#flush(append);
    return toLogPosition(offset);
  }

  /** Updates the last entry and the trim chunks. */
  #trackRecord(
    entries: readonly { readonly index: Index; readonly term: Term }[],
    repaired: readonly { readonly index: Index }[],
    bytes: number,
  ): void {
    const last = entries.at(-1);
    if (last !== undefined) this.#last = { index: last.index, term: last.term };
    let maxIndex = last?.index ?? 0;
    for (const { index } of repaired) maxIndex = Math.max(maxIndex, index);
    const newest = this.#chunks.at(-1);
    if (newest === undefined || newest.bytes >= this.#chunkBytes) {
      this.#chunks.push({ offset: this.#offset, maxIndex, bytes });
    } else {
      newest.maxIndex = Math.max(newest.maxIndex, maxIndex);
      newest.bytes += bytes;
    }
  }

  #flush(append: Append): void {
    let count = 0;
    for (const { offset, batch } of this.#waiting) {
      const cost = batch.byteLength + frameOverheadBytes;
      if (cost > this.#credit) break;
      this.#credit -= cost;
      this.#written.push({ offset, logPosition: append(offset, batch) });
      count += 1;
    }
    this.#waiting.splice(0, count);
  }

  /** Handles store progress. Returns the offset of the latest newly durable write, or 0. */
  onProgress(durable: LogPosition, credit: number, append: Append): number {
    this.#credit = credit;
    let count = 0;
    let newest = 0;
    for (const each of this.#written) {
      if (each.logPosition > durable) break;
      newest = each.offset;
      count += 1;
    }
    if (count > 0) this.#written = this.#written.slice(count);
    this.#flush(append);
    return newest;
  }

  /** Releases the entries up to `index` and returns the first offset that is still needed. */
  trim(index: Index): number {
    while (this.#chunks.length > 1 && elementAt(this.#chunks, 0).maxIndex <= index)
      this.#chunks.shift();
    return this.#chunks[0]?.offset ?? 0;
  }
}

/** An upper bound on the size of a stored record beyond its payload. */
const recordOverheadBytes = frameOverheadBytes + 1024;
