// The contents of one Raft member's disk. A crash preserves all writes. A power failure preserves
// the synced writes and a prefix of the rest. Corruption destroys an entry's payload and possibly
// its header.

import {
  type Entry,
  type Index,
  emptyConfiguration,
  type SnapshotMetadata,
  type Stored,
  type Term,
  unknownTerm,
  type Write,
} from "../../../../src/core/raft/raft.ts";
import type { Configuration } from "../../../../src/core/raft/raft.ts";
import type { MemberId } from "../../../../src/base/ids.ts";
import { Violation } from "../../violation.ts";

export interface SavedSnapshot {
  readonly mark: SnapshotMetadata;
  readonly bytes: Uint8Array;
}

/** The state that results from applying writes in order. */
class Image {
  term: Term = 0;
  vote: MemberId | null = null;
  commit: Index = 0;
  reset: Write["reset"] = null;
  /** Index of the first entry; meaningless while there is none. */
  first: Index = 1;
  entries: Entry[] = [];

  get last(): Index {
    return this.entries.length === 0
      ? (this.reset?.index ?? 0)
      : this.first + this.entries.length - 1;
  }

  at(index: Index): Entry | undefined {
    return this.entries[index - this.first];
  }

  put(write: Write): void {
    if (write.term < this.term) throw new Violation("the durable term decreased");
    if (write.term === this.term && this.vote !== null && write.vote !== this.vote)
      throw new Violation(`two votes in term ${write.term}: ${this.vote}, ${write.vote}`);
    this.term = write.term;
    this.vote = write.vote;
    this.commit = Math.max(this.commit, write.commit);
    if (write.reset !== null) {
      this.reset = write.reset;
      this.entries = [];
    }
    for (const entry of write.repaired) this.entries[entry.index - this.first] = entry;
    const [head] = write.entries;
    if (head === undefined) return;
    if (this.entries.length === 0) this.first = head.index;
    else if (head.index > this.last + 1)
      throw new Violation(`the durable log has a gap before ${head.index}`);
    this.entries.length = Math.min(this.entries.length, head.index - this.first);
    this.entries.push(...write.entries);
  }

  trim(index: Index): void {
    if (this.entries.length === 0 || index < this.first) return;
    this.entries.splice(0, index - this.first + 1);
    this.first = index + 1;
  }

  copy(): Image {
    const copy = Object.assign(new Image(), this);
    copy.entries = [...this.entries];
    return copy;
  }
}

export class RaftDisk {
  readonly durableImage = new Image();
  #unsynced: { readonly position: number; readonly write: Write }[] = [];
  #position = 0;
  written = 0;
  durable = 0;
  /** Nothing becomes durable before this time. */
  stalledUntil = 0;
  saved: SavedSnapshot;

  constructor(initialVoters: readonly MemberId[]) {
    const configuration: Configuration = { ...emptyConfiguration, voters: initialVoters };
    const mark = { index: 0, term: 0, configuration, bytes: 0 };
    this.saved = { mark, bytes: new Uint8Array(0) };
  }

  get staged(): number {
    return this.#position;
  }

  write(): void {
    this.written = this.#position;
  }

  stage(write: Write): number {
    this.#position += 1;
    this.#unsynced.push({ position: this.#position, write });
    return this.#position;
  }

  /** Makes the writes up to this position durable. */
  sync(position: number): void {
    while (this.#unsynced.length > 0) {
      const [next] = this.#unsynced;
      if (next === undefined || next.position > position) break;
      this.durableImage.put(next.write);
      this.#unsynced.shift();
    }
    this.durable = Math.max(this.durable, position);
  }

  /** The number of writes that a power failure can lose. */
  get unsynced(): number {
    return this.#unsynced.length;
  }

  /** Discards all but the first `surviving` unsynced writes. */
  loseUnsynced(surviving: number): void {
    for (const { write } of this.#unsynced.slice(0, surviving)) this.durableImage.put(write);
    this.#unsynced = [];
    this.durable = this.#position;
  }

  trim(index: Index): void {
    this.durableImage.trim(index);
  }

  /** The latest durable configuration. */
  get configuration(): Configuration {
    const last = this.durableImage.entries.findLast(({ kind }) => kind === "configuration");
    return last?.kind === "configuration" ? last.configuration : this.saved.mark.configuration;
  }

  corrupt(index: Index, hasHeader: boolean): void {
    const image = this.durableImage;
    const entry = image.at(index);
    if (entry === undefined) return;
    // Equal terms on both sides determine the entry's term.
    const before = image.at(index - 1)?.term;
    const isTermKnown = hasHeader || (before !== undefined && before === image.at(index + 1)?.term);
    const term = isTermKnown ? entry.term : unknownTerm;
    image.entries[index - image.first] = { kind: "corrupt", index, term };
  }

  stored(): Stored {
    const { term, vote, commit, reset, entries } = this.durableImage.copy();
    return { term, vote, commit, reset, entries, snapshot: this.saved.mark };
  }
}
