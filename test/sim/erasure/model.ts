// The acknowledged writes of an erasable partition, and the invariants that follow from them (ADR 415).
//
// F1. Apart from retention, a committed record is missing only if a later marker has its key.
// F2. A key's last marker stays until the log start offset passes it.
// F3. A read of a key returns nothing from before its last visible marker, and every earlier version conflicts.
// F4. Folding a replay, and resetting a key at each marker, gives the same state whenever passes run.
// F5. After `removed`, no node returns the records. After `erased`, no file and no object has them.
// F6. Each erasure stores one marker, and a writer without Delete stores none.

import { fail } from "../violation.ts";
import type { Entry, ReadRecord } from "./ledger.ts";

export interface Transaction {
  outcome: "open" | "commit" | "abort";
}

interface Written extends ReadRecord {
  readonly transaction: Transaction | null;
}

interface Replay {
  readonly start: number;
  readonly end: number;
  readonly records: readonly ReadRecord[];
}

export class Model {
  /** In offset order. */
  #written: Written[] = [];

  add(base: number, entries: readonly Entry[], kind: "marker" | Transaction | null): void {
    if (base <= (this.#written.at(-1)?.offset ?? -1)) fail(`offset ${base} was assigned twice`);
    const isMarker = kind === "marker";
    const transaction = isMarker ? null : kind;
    this.#written.push(
      ...entries.map((entry, i) => ({ ...entry, offset: base + i, isMarker, transaction })),
    );
  }

  /** A restore has lost the records from this offset on. */
  truncate(end: number): void {
    this.#written = this.#written.filter(({ offset }) => offset < end);
  }

  lastMarkerOf(key: string | null, end = Infinity): number {
    const isMatch = (each: Written) => each.isMarker && each.key === key && each.offset < end;
    return this.#written.findLast(isMatch)?.offset ?? -1;
  }

  /** Includes the values of aborted records, and of those that retention has deleted. */
  valuesBefore(key: string, end: number): string[] {
    return this.#written.flatMap((each) =>
      each.key === key && each.offset < end ? (each.value ?? []) : [],
    );
  }

  #committed({ start, end }: Replay): Written[] {
    return this.#written.filter(
      ({ offset, transaction }) =>
        offset >= start && offset < end && (transaction?.outcome ?? "commit") === "commit",
    );
  }

  checkReplay(replay: Replay): void {
    const committed = this.#committed(replay);
    const expected = new Map(committed.map((each) => [each.offset, each]));
    const found = new Set(replay.records.map(({ offset }) => offset));
    for (const { offset, key, value, isMarker } of replay.records) {
      const known = expected.get(offset);
      if (isMarker && known?.isMarker !== true)
        fail(`F6: no client erased ${key} at offset ${offset}`);
      if (known?.key !== key || known.value !== value) fail(`offset ${offset} has another record`);
    }
    for (const { offset, key, isMarker } of committed) {
      if (found.has(offset) || offset < this.lastMarkerOf(key, replay.end)) continue;
      if (isMarker) fail(`F2: the last marker of ${key}, at offset ${offset}, is missing`);
      fail(`F1: offset ${offset} is missing, although no later marker has the key ${key}`);
    }
    const state = fold(replay.records);
    if (state !== fold(committed)) fail(`F4: a replay gives ${state}, not ${fold(committed)}`);
  }

  checkKeyRead(key: string, read: Replay): void {
    const marker = this.lastMarkerOf(key, read.end);
    const offsetsOf = (records: readonly ReadRecord[]) =>
      records.map(({ offset }) => offset).join();
    const expected = this.#committed(read).filter(
      (each) => each.key === key && each.offset >= marker,
    );
    if (offsetsOf(read.records) !== offsetsOf(expected))
      fail(`F3: a read of ${key} has [${offsetsOf(read.records)}], not [${offsetsOf(expected)}]`);
  }
}

/** The offsets of each key's records since its last marker. */
function fold(records: readonly ReadRecord[]): string {
  const state = new Map<string | null, number[]>();
  for (const { key, offset, isMarker } of records)
    if (isMarker) state.delete(key);
    else state.getOrInsert(key, []).push(offset);
  return Array.from(state, ([key, offsets]) => `${key}: ${offsets.join()}`)
    .sort()
    .join("; ");
}
