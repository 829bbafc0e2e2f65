// A page together with the positions before and after it. A range never changes, so that any number of
// subscribers can share it, and each of its renderings.

import { partitionIndex } from "../../base/ids.ts";
import { formatPositions, Page, pagesByKey } from "../../record_codec/record_codec.ts";
import type { Positions } from "../gateway/positions.ts";

/** Next offset by partition. */
export type Offsets = ReadonlyMap<number, number>;
export type Body = Uint8Array<ArrayBuffer>;

/** The estimated memory of an entry in a map, and of a part of a page. */
const entryBytes = 64;
const partBytes = 256;

/** Whether `a` is at or before `b` in every partition. */
export function isAtOrBefore(a: Offsets, b: Offsets): boolean {
  for (const [partition, offset] of a) if (offset > (b.get(partition) ?? 0)) return false;
  return true;
}

/** A copy for a `Poll`, which changes it. */
export function positionsOf(offsets: Offsets): Positions {
  return new Map(offsets.entries().map(([partition, at]) => [partitionIndex(partition), at]));
}

export class PageRange {
  readonly page: Page;
  readonly start: Offsets;
  /** It is also past the records that the page skips, such as those of other keys. */
  readonly end: Offsets;
  /** Whether `end` was the end of every partition when the page was fetched. */
  readonly isAtEnd: boolean;
  /** What identifies the topic in a position. */
  readonly tag: string;
  /**
   * True for what a shared reader has fetched and for the keys of that, but not for joined or cut
   * ranges.
   */
  readonly isFetched: boolean;
  /** By `Format.id`. Only a range that is shared has any. */
  bodies: Map<string, Body | Promise<Body>> | null = null;
  /** The last result of `join` that begins with this range. */
  #joined: PageRange | null = null;
  #byKey: ReadonlyMap<string, PageRange> | null = null;
  #next: string | undefined;
  #openEnded: PageRange | null = null;

  /** `next` is `end` as a `from` value, if it must list the partitions in another order. */
  constructor(
    page: Page,
    fields: Pick<PageRange, "start" | "end" | "isAtEnd" | "tag"> & { readonly isFetched?: boolean },
    next?: string,
  ) {
    this.page = page;
    this.start = fields.start;
    this.end = fields.end;
    this.isAtEnd = fields.isAtEnd;
    this.tag = fields.tag;
    this.isFetched = fields.isFetched ?? false;
    this.#next = next;
  }

  /** `end` as a `from` value. */
  get next(): string {
    return (this.#next ??= formatPositions(this.end, this.tag));
  }

  /** An estimate that includes `byKey`, but no rendering. */
  get memoryBytes(): number {
    return this.page.size + partBytes * (this.page.count + 1) + entryBytes * this.end.size;
  }

  /** The records of each key, by `keyTextOf`. One pass serves the subscribers of all keys. */
  get byKey(): ReadonlyMap<string, PageRange> {
    return (this.#byKey ??= new Map(
      Array.from(pagesByKey(this.page), ([key, page]) => [key, new PageRange(page, this)]),
    ));
  }

  /** Returns the records of this range and of the `later` ones, and ends where `last` ends. */
  join(later: readonly PageRange[], last: PageRange): PageRange {
    if (last.end === this.end) return this;
    if (this.#joined?.end === last.end) return this.#joined;
    const page = new Page();
    for (const each of [this, ...later]) page.append(each.page);
    const { end, isAtEnd, tag } = last;
    return (this.#joined = new PageRange(page, { start: this.start, end, isAtEnd, tag }));
  }

  /** The same range, without the claim that nothing follows it. */
  get openEnded(): PageRange {
    if (!this.isAtEnd) return this;
    const { page, start, end, tag, isFetched } = this;
    return (this.#openEnded ??= new PageRange(page, {
      start,
      end,
      tag,
      isFetched,
      isAtEnd: false,
    }));
  }

  /** Returns the part of this range that a subscriber at `start` has yet to get. */
  after(start: Offsets): PageRange {
    const page = this.page.filter((partition, offset) => offset >= (start.get(partition) ?? 0));
    const end = isAtOrBefore(start, this.end)
      ? this.end
      : new Map(Array.from(this.end, ([at, offset]) => [at, Math.max(offset, start.get(at) ?? 0)]));
    return new PageRange(page, { start, end, isAtEnd: this.isAtEnd, tag: this.tag });
  }
}
