// The journal of the metadata Raft in the metadata store: one record for each write, in a batch of
// its own, at rising offsets. A start reads it again and finds what `Stored` wants.
//
// The Raft knows a write by its offset here. The store may have no room for it at once: then it waits,
// in order, and the Raft notices nothing but a slow disk.
//
// A record whose bytes are bad leaves a hole, never an absence: every record says which entry the log
// ended with before it, so what the lost one may have changed is known to be damaged, and comes again
// from another member. Only the newest record cannot be missed, for it has the term and the vote.
//
// Invariants: offsets rise by one; what is durable is a beginning of what was written; the newest
// record, which holds term and vote, is never trimmed.

import { assert } from "../../base/assert.ts";
import { type Ticket, ticket } from "../../base/ids.ts";
import { frameOverheadBytes } from "../../base/limits.ts";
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

/** How a disk came to its cluster: as one of its founders, or later. */
export interface Origin {
  readonly clusterId: string;
  /** Nobody, where it came later. */
  readonly configuration: Configuration;
}

/** The store appends at `offset`, syncs as soon as possible, and returns its ticket. */
export type Append = (offset: number, batch: Uint8Array) => Ticket;

/** Neighbouring records that are trimmed together, by the highest entry that they hold. */
interface Stretch {
  readonly offset: number;
  reach: Index;
  bytes: number;
}

export class Journal {
  origin: Origin | null = null;
  #term: Term = 0;
  #vote: Stored["vote"] = null;
  #commit: Index = 0;
  #reset: Stored["reset"] = null;
  /** Of the log at a start; given away then. */
  #entries: Entry[] = [];
  #first: Index = 1;
  /** The last entry of the log. */
  #last = { index: 0, term: 0 };
  /** Offset of the newest record. */
  #offset = 0;
  readonly #stretches: Stretch[] = [];
  readonly #stretchBytes: number;
  /** Up to here a snapshot holds everything. */
  snapshot = { index: 0, term: 0 };
  /** The newest record that was read is damaged. */
  #isTorn = false;
  #credit = 0;
  readonly #waiting: { readonly offset: number; readonly batch: Uint8Array }[] = [];
  #written: { readonly offset: number; readonly ticket: number }[] = [];

  constructor(stretchBytes: number) {
    this.#stretchBytes = stretchBytes;
  }

  /** Nothing was ever written here. */
  get empty(): boolean {
    return this.#offset === 0;
  }

  /** The newest record is damaged: nobody knows whom this disk voted for. */
  get isTorn(): boolean {
    return this.#isTorn;
  }

  /** Everything has gone to the store and is durable there. */
  get idle(): boolean {
    return this.#waiting.length === 0 && this.#written.length === 0;
  }

  /** Room for so many bytes of an entry, at once. */
  takes(bytes: number): boolean {
    return this.#waiting.length === 0 && bytes + recordOverheadBytes <= this.#credit;
  }

  /** At start: batches of the journal, in order. */
  replay(batches: Uint8Array): DecodeRejection | null {
    return readValues(batches, (value, offset) => this.#take(new Uint8Array(value), offset));
  }

  /** At start: the record at this offset is damaged. */
  lost(offset: number): void {
    this.#offset = offset;
    this.#isTorn = true;
  }

  /**
   * Behind a damaged record, where the log ended with `last`: what was committed before is as it was,
   * everything else up to there may have been replaced.
   */
  #doubt(last: { readonly index: Index; readonly term: Term }): void {
    const certain = Math.max(this.#commit, this.snapshot.index);
    this.#entries.length = Math.min(this.#entries.length, Math.max(0, certain + 1 - this.#first));
    if (this.#entries.length === 0 || this.#first + this.#entries.length <= certain) {
      // The log began anew behind a snapshot, or all of it is in one.
      this.#entries = [];
      this.#first = certain + 1;
      if (last.index <= certain) this.#reset = last;
    }
    // Terms do not fall: between two equal ones all are the same.
    const before = this.#entries.at(-1) ?? (certain === this.snapshot.index ? this.snapshot : null);
    const between = before?.term === last.term ? last.term : unknownTerm;
    for (let index = this.#first + this.#entries.length; index <= last.index; index += 1) {
      const term = index === last.index ? last.term : between;
      this.#entries.push({ kind: "corrupt", index, term });
    }
  }

  #take(value: Uint8Array, offset: number): DecodeRejection | null {
    const record = decodeVersioned(JournalRecord, value);
    if (isRejected(record)) return record;
    const entries = entriesOf(record.entries);
    if (isRejected(entries)) return entries;
    if (this.#offset > 0 && offset !== this.#offset + 1) return rejection("count");
    const { after, reset } = record;
    const continues = after.index === this.#last.index && after.term === this.#last.term;
    if (!this.empty && !continues && !this.#isTorn) return rejection("count");
    if (this.#isTorn && !continues) this.#doubt(after);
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
    this.#follow(entries, record.repaired, value.byteLength);
    return null;
  }

  /** What a start of the Raft wants to know. The entries are its own from now on. */
  stored(snapshot: SnapshotMetadata): Stored {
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

  /** How this disk came to its cluster: the first record of all. */
  begin(origin: Origin, append: Append): Ticket {
    assert(this.empty, "a disk comes to one cluster");
    this.origin = origin;
    const write = { term: 0, vote: null, commit: 0, reset: null, entries: [], repaired: [] };
    return this.#write(write, origin, append);
  }

  write(write: Write, append: Append): Ticket {
    return this.#write(write, null, append);
  }

  #write(write: Write, origin: Origin | null, append: Append): Ticket {
    const record = {
      ...write,
      entries: write.entries.map(fieldsOf),
      repaired: write.repaired.map(fieldsOf),
      after: this.#last,
      origin,
    };
    if (write.reset !== null) this.#last = write.reset;
    const value = encodeVersioned(JournalRecord, 0, record);
    const offset = this.#offset + 1;
    const batch = buildBatch([{ key: null, value, timestamp: -1 }], { baseOffset: offset });
    this.#offset = offset;
    this.#follow(write.entries, write.repaired, value.byteLength);
    this.#waiting.push({ offset, batch });
    this.#run(append);
    return ticket(offset);
  }

  /** Keeps in mind where the log ends, and what may be trimmed together. */
  #follow(
    entries: readonly { readonly index: Index; readonly term: Term }[],
    repaired: readonly { readonly index: Index }[],
    bytes: number,
  ): void {
    const last = entries.at(-1);
    if (last !== undefined) this.#last = { index: last.index, term: last.term };
    let reach = last?.index ?? 0;
    for (const { index } of repaired) reach = Math.max(reach, index);
    const newest = this.#stretches.at(-1);
    if (newest === undefined || newest.bytes >= this.#stretchBytes) {
      this.#stretches.push({ offset: this.#offset, reach, bytes });
    } else {
      newest.reach = Math.max(newest.reach, reach);
      newest.bytes += bytes;
    }
  }

  #run(append: Append): void {
    let count = 0;
    for (const { offset, batch } of this.#waiting) {
      const cost = batch.byteLength + frameOverheadBytes;
      if (cost > this.#credit) break;
      this.#credit -= cost;
      this.#written.push({ offset, ticket: append(offset, batch) });
      count += 1;
    }
    this.#waiting.splice(0, count);
  }

  /** The store has made progress. Returns the newest write that is durable; 0 = none that is new. */
  progress(durable: Ticket, credit: number, append: Append): number {
    this.#credit = credit;
    let count = 0;
    let newest = 0;
    for (const each of this.#written) {
      if (each.ticket > durable) break;
      newest = each.offset;
      count += 1;
    }
    if (count > 0) this.#written = this.#written.slice(count);
    this.#run(append);
    return newest;
  }

  /** Entries up to `index` are not needed any more; returns the first offset that still is. */
  trim(index: Index): number {
    while (this.#stretches.length > 1 && (this.#stretches[0]?.reach ?? 0) <= index)
      this.#stretches.shift();
    return this.#stretches[0]?.offset ?? 0;
  }
}

/** What an entry costs in the store beside its payload, whatever else the record says. */
const recordOverheadBytes = frameOverheadBytes + 1024;
