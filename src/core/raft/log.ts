// The in-memory log: the entries after `base`, and the configurations among them.
//
// Invariants: entries are contiguous from base + 1, known terms never decrease, the first
// configuration is at or below `base`, and base <= snapshot.index <= last.

import { elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import {
  type Configuration,
  type Entry,
  type Index,
  type SnapshotMetadata,
  type Stored,
  type Term,
  unknownTerm,
} from "./contract.ts";
import { membersOf } from "./quorum.ts";

/** The accounted size of an entry in addition to its payload. */
export const entryOverheadBytes = 64;
const memberBytes = 22;

export function entryBytes(entry: Entry): number {
  switch (entry.kind) {
    case "command":
      return entryOverheadBytes + entry.payload.byteLength;
    case "configuration":
      return entryOverheadBytes + memberBytes * membersOf(entry.configuration).length;
    case "no-op":
    case "corrupt":
      return entryOverheadBytes;
  }
}

export interface ConfigurationAt {
  readonly index: Index;
  readonly configuration: Configuration;
}

export class Log {
  /** The index and term of the last compacted entry. */
  base: Index;
  baseTerm: Term;
  entries: Entry[] = [];
  /** The latest durable snapshot. */
  snapshot: SnapshotMetadata;
  /** Oldest first. */
  configurations: ConfigurationAt[];
  /** Indexes of corrupt entries, ascending. */
  corrupt: Index[] = [];

  constructor(snapshot: SnapshotMetadata) {
    this.base = snapshot.index;
    this.baseTerm = snapshot.term;
    this.snapshot = snapshot;
    this.configurations = [snapshot];
  }

  get last(): Index {
    return this.base + this.entries.length;
  }
  get lastTerm(): Term {
    return this.entries[this.entries.length - 1]?.term ?? this.baseTerm;
  }
  get configuration(): Configuration {
    const newest = this.configurations[this.configurations.length - 1];
    assert(newest !== undefined, "a log has a configuration");
    return newest.configuration;
  }
  /** The index of the latest configuration. */
  get configurationIndex(): Index {
    return elementAt(this.configurations, this.configurations.length - 1).index;
  }
  /** The last index before the first corrupt entry. */
  get lastIntact(): Index {
    const first = this.corrupt[0];
    return first === undefined ? this.last : first - 1;
  }

  configurationAt(index: Index): Configuration {
    let found = this.configurations[0];
    for (const each of this.configurations) if (each.index <= index) found = each;
    assert(found !== undefined, "a log has a configuration");
    return found.configuration;
  }

  at(index: Index): Entry | undefined {
    return this.entries[index - this.base - 1];
  }

  /** Undefined if the entry is not in memory, and `unknownTerm` if its header is corrupt. */
  termAt(index: Index): Term | undefined {
    return index === this.base ? this.baseTerm : this.at(index)?.term;
  }

  append(entry: Entry): void {
    assert(entry.index === this.last + 1, "entries are contiguous");
    assert(entry.term >= this.lastTerm || entry.term === unknownTerm, "terms never decrease");
    this.entries.push(entry);
    if (entry.kind === "configuration") this.configurations.push(entry);
    if (entry.kind === "corrupt") this.corrupt.push(entry.index);
  }

  /** Removes the entries from `index` on, and reverts their configurations. */
  truncateFrom(index: Index): void {
    assert(index > this.base, "compacted entries are never truncated");
    assert(index > this.snapshot.index, "snapshotted entries are never truncated");
    this.entries.length = index - this.base - 1;
    this.configurations = this.configurations.filter((each) => each.index < index);
    this.corrupt = this.corrupt.filter((each) => each < index);
  }

  /** Replaces a corrupt entry. */
  repair(entry: Entry): void {
    assert(entry.kind !== "corrupt", "the replacement is intact");
    assert(this.at(entry.index)?.kind === "corrupt", "only a corrupt entry is repaired");
    this.entries[entry.index - this.base - 1] = entry;
    this.corrupt = this.corrupt.filter((each) => each !== entry.index);
    if (entry.kind !== "configuration") return;
    this.configurations.push(entry);
    this.configurations.sort((a, b) => a.index - b.index);
  }

  /**
   * Marks an entry as corrupt so that it is fetched again. Used when a snapshot replaces a
   * predecessor of unknown term, which leaves no proof that this entry follows it.
   */
  invalidate(index: Index): void {
    const entry = this.at(index);
    if (entry === undefined || entry.kind === "corrupt") return;
    this.entries[index - this.base - 1] = { kind: "corrupt", index, term: entry.term };
    this.configurations = this.configurations.filter((each) => each.index !== index);
    this.corrupt = [...this.corrupt, index].sort((a, b) => a - b);
  }

  /** Discards the entries up to `index`, which the snapshot covers. */
  compact(index: Index): void {
    if (index <= this.base) return;
    assert(index <= this.snapshot.index, "only snapshotted entries are compacted");
    const term = this.termAt(index);
    assert(term !== undefined, "the compacted entry is in memory");
    const configuration = this.configurationAt(index);
    this.configurations = this.configurations.filter((each) => each.index > index);
    this.configurations.unshift({ index, configuration });
    this.entries = this.entries.slice(index - this.base);
    this.corrupt = this.corrupt.filter((each) => each > index);
    this.base = index;
    this.baseTerm = term;
  }

  /** Replaces the entries up to a received snapshot. Their terms and configurations may be lost. */
  replacePrefix(snapshot: SnapshotMetadata): void {
    if (this.termAt(snapshot.index) === unknownTerm) this.invalidate(snapshot.index + 1);
    this.snapshot = snapshot;
    this.compact(snapshot.index);
    this.baseTerm = snapshot.term;
    this.configurations[0] = snapshot;
  }

  /** Discards all entries and restarts the log after the snapshot. */
  reset(snapshot: SnapshotMetadata): void {
    this.base = snapshot.index;
    this.baseTerm = snapshot.term;
    this.snapshot = snapshot;
    this.entries = [];
    this.corrupt = [];
    this.configurations = [snapshot];
  }

  /**
   * Returns about `bytesMax` of intact entries starting at `from`. Two entries always fit, because
   * a follower that lost the first entry's term needs the second to verify it.
   */
  slice(from: Index, bytesMax: number): readonly Entry[] {
    const slice: Entry[] = [];
    let bytes = 0;
    for (let index = from; ; index += 1) {
      const entry = this.at(index);
      if (entry === undefined || entry.kind === "corrupt") return slice;
      bytes += entryBytes(entry);
      if (slice.length > 1 && bytes > bytesMax) return slice;
      slice.push(entry);
    }
  }

  /**
   * The highest index at or below `index` whose term is at most `term`: above it, a log that has
   * `term` at `index` cannot agree with this one.
   */
  findMatchByTerm(index: Index, term: Term): { readonly index: Index; readonly term: Term } {
    let at = Math.min(index, this.last);
    while (at > this.base) {
      const localTerm = this.termAt(at) ?? 0;
      if (localTerm !== unknownTerm && localTerm <= term) return { index: at, term: localTerm };
      at -= 1;
    }
    return { index: this.base, term: this.baseTerm };
  }
}

/** The first entry from `index` on whose term is known. No earlier entry has a higher term. */
export function nextWithTerm(entries: readonly Entry[], index: Index): Entry | undefined {
  for (let at = index - elementAt(entries, 0).index; at < entries.length; at += 1)
    if (elementAt(entries, at).term !== unknownTerm) return entries[at];
  return undefined;
}

/** Whether the entries include the snapshot's last one, or a corrupt entry that could be it. */
export function mayMatchSnapshot(
  entries: readonly Entry[],
  { index, term }: SnapshotMetadata,
): boolean {
  const localTerm = entries.find((entry) => entry.index === index)?.term;
  if (localTerm !== unknownTerm) return localTerm === term;
  return (nextWithTerm(entries, index)?.term ?? term) >= term;
}

/** Builds the log at startup. Returns null if the stored entries do not continue the snapshot. */
export function logFrom({ snapshot, entries, reset }: Stored): Log | null {
  const startsAtSnapshot =
    (reset?.index ?? 0) === snapshot.index || entries[0]?.index === snapshot.index + 1;
  if (!startsAtSnapshot && !mayMatchSnapshot(entries, snapshot)) return null;
  const log = new Log(snapshot);
  for (const entry of entries) if (entry.index > snapshot.index) log.append(entry);
  if (entries.find(({ index }) => index === snapshot.index)?.term === unknownTerm)
    log.invalidate(snapshot.index + 1);
  return log;
}
