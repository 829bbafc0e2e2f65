// Finds the offsets that may have a key, in the runs and the tail of one partition at one moment.
//
// Invariant: a result covers one unbroken range. It ends where a part is missing or cannot be read, so
// unknown never means absent.

import { elementAt, f64At } from "../../../base/arrays.ts";
import { all, type Steps } from "../../../base/steps.ts";
import type { KeyHints } from "../../../wire/key_filter.ts";
import type { KeyQuery } from "../../../contracts/host/chunk_tasks.ts";

/** A run, or the tail. */
export interface IndexPart {
  readonly start: number;
  readonly end: number;
  /** Returns null if the part cannot be read. The result may have offsets outside the part. */
  find(query: KeyQuery): Steps<Float64Array | null>;
}

export interface Probe {
  readonly digest: number;
  /** The first offset of interest when searching forward, and the end when searching backward. */
  readonly bound: number;
}

export class IndexView {
  /** In offset order. */
  readonly #parts: readonly IndexPart[];

  constructor(parts: readonly IndexPart[]) {
    this.#parts = parts.filter(({ start, end }) => start < end);
  }

  /** Returns a view in which `last` replaces every part that ends after its start. */
  endingWith(last: IndexPart): IndexView {
    return new IndexView([...this.#parts.filter(({ end }) => end <= last.start), last]);
  }

  /** Returns the end of the unbroken range that includes `offset`, or `offset` if no part has it. */
  endFrom(offset: number): number {
    return this.#parts.reduce(
      (end, part) => (part.start <= end ? Math.max(end, part.end) : end),
      offset,
    );
  }

  /**
   * Returns, in order, every offset in [from, to) at which one of the keys may have a record. `to` is at
   * most `limit`, and lower if a key has more than `countMax` of them in one part.
   */
  *findFrom(
    probes: readonly Probe[],
    from: number,
    limit: number,
    countMax: number,
  ): Steps<KeyHints> {
    let to = Math.min(limit, this.endFrom(from));
    const parts = this.#parts.filter(({ start, end }) => end > from && start < to);
    const results = yield* all(
      parts.map((part) =>
        findIn(part, "keys-from", probes, countMax, (bound) => Math.max(bound, from, part.start)),
      ),
    );
    const offsets: number[] = [];
    for (const [i, found] of results.entries()) {
      if (found === null) to = Math.min(to, Math.max(from, elementAt(parts, i).start));
      for (const ofKey of found ?? []) {
        if (ofKey.length === countMax) to = Math.min(to, elementAt(ofKey, countMax - 1) + 1);
        offsets.push(...ofKey);
      }
    }
    return { offsets: offsets.filter((each) => each < to).sort((a, b) => a - b), to };
  }

  /**
   * Returns for each probe its newest `countMax` offsets in [from, bound), newest first. The bounds are at
   * most `end`. `from` is at least `floor`, and above it if the index knows no more, or if every probe has
   * enough offsets. Older parts are read only for the probes that have too few. Each round takes twice as
   * many parts, because waking a worker costs more than its reads of a cached run.
   */
  *findBefore(
    probes: readonly Probe[],
    floor: number,
    end: number,
    countMax: number,
  ): Steps<{ readonly offsets: number[][]; readonly from: number }> {
    const states = probes.map((probe): Probe & { found: number[] } => ({ ...probe, found: [] }));
    const parts = this.#partsBefore(floor, end);
    let from = end;
    let open = states;
    for (let count = 1; parts.length > 0 && open.length > 0; count *= 2) {
      const round = parts.splice(0, count);
      const results = yield* all(
        round.map((part) =>
          findIn(part, "keys-before", open, countMax, (bound) => Math.min(bound, part.end)),
        ),
      );
      for (const [at, offsets] of results.entries()) {
        if (offsets === null) return { offsets: states.map(({ found }) => found), from };
        from = Math.max(floor, elementAt(round, at).start);
        for (const [i, { found }] of open.entries())
          for (const offset of elementAt(offsets, i))
            if (offset >= from && found.length < countMax) found.push(offset);
      }
      open = open.filter(({ found }) => found.length < countMax);
    }
    return { offsets: states.map(({ found }) => found), from };
  }

  /** The parts of the unbroken range that ends at `end`, newest first, down to `floor`. */
  #partsBefore(floor: number, end: number): IndexPart[] {
    let from = end;
    return this.#parts.toReversed().filter((part) => {
      const isNext = from > floor && part.start < from && part.end >= from;
      if (isNext) from = part.start;
      return isNext;
    });
  }
}

/** Returns the offsets of each probe. */
function* findIn(
  part: IndexPart,
  kind: KeyQuery["kind"],
  probes: readonly Probe[],
  countMax: number,
  clip: (bound: number) => number,
): Steps<number[][] | null> {
  const pairs = Float64Array.from(probes.flatMap(({ digest, bound }) => [digest, clip(bound)]));
  const found = yield* part.find({ kind, probes: pairs, countMax });
  if (found === null) return null;
  const offsets = probes.map((): number[] => []);
  for (let i = 0; i < found.length; i += 2)
    if (f64At(found, i + 1) >= part.start)
      elementAt(offsets, f64At(found, i)).push(f64At(found, i + 1));
  return offsets;
}
