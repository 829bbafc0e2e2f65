// The records of one share group and partition that wait for their next delivery (ADR 235). They are
// sorted by offset and divided into pages. The coordinator stores each page as a record of its own, so a
// save carries only the pages that have changed. Times are monotonic ms.
//
// Invariants: no page is empty, the pages do not overlap, and two neighbors together have more than half
// of `pageEntriesMax`, except after a load that dropped entries.

import { countLeading, elementAt } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import { shareBackoffsMax } from "../../../limits/limits.ts";
import { type Backoff, decodePage, encodePage, type StoredPage } from "./backoff_page.ts";
import { FailureTexts } from "./failure_texts.ts";

interface Page {
  readonly id: number;
  entries: Backoff[];
  /** The earliest due time of the entries that are no suspects, and the earliest of all that is still ahead. */
  firstDueAt: number;
  nextDueAt: number;
}

const pageEntriesMax = 128;

export class Backoffs {
  /** The entries, including those that are due and have not been taken. */
  size = 0;
  /** No further entry becomes due before this time. */
  nextDeadline = Infinity;
  /** Called, also repeatedly, for the entries that are due and no suspects. It must not change any. */
  onDue: ((offset: number) => void) | null = null;
  readonly #failures = new FailureTexts();
  readonly #pages: Page[] = [];
  /** By ID, since the last save. Null if the page was removed. */
  readonly #changed = new Map<number, Page | null>();
  /** IDs are reused, because each one leaves a tombstone in the coordinator's log. */
  readonly #freeIds: number[] = [];
  #nextId = 0;
  /** The time of the last `advance`. */
  #now = -Infinity;
  /** False only if no entry is due. */
  #mayHaveDue = false;
  /** The offsets of the suspects that are due, in the order in which they were found. */
  readonly #dueSuspects = new Set<number>();

  /** Keeps the entries in [from, to). `time` is the cluster's time at `now`, in Unix ms, and is not ahead. */
  static load(
    stored: readonly StoredPage[],
    from: number,
    to: number,
    now: number,
    time: number,
    isSuspect: (entry: Backoff) => boolean = () => false,
  ) {
    const backoffs = new Backoffs();
    const ids = new Set(stored.map(({ id }) => id));
    for (; ids.size > 0; backoffs.#nextId += 1)
      if (!ids.delete(backoffs.#nextId)) backoffs.#freeIds.push(backoffs.#nextId);
    for (const { id, bytes } of stored) {
      const all = decodePage(bytes, now, time);
      const page = newPage(
        id,
        all
          .filter(({ offset }) => from <= offset && offset < to)
          .map((entry) => backoffs.#holdFailure(entry))
          .map((entry) => (isSuspect(entry) ? { ...entry, isSuspect: true } : entry)),
      );
      backoffs.size += page.entries.length;
      if (page.entries.length === 0) backoffs.#free(page);
      else {
        backoffs.#pages.push(page);
        backoffs.#onChange(page);
        if (page.entries.length === all.length) backoffs.#changed.delete(id);
      }
    }
    backoffs.#pages.sort((a, b) => elementAt(a.entries, 0).offset - elementAt(b.entries, 0).offset);
    backoffs.advance(now);
    return backoffs;
  }

  /** Infinite if there is no entry. */
  get firstOffset(): number {
    return this.#pages[0]?.entries[0]?.offset ?? Infinity;
  }

  /** The offset after the last entry, or 0. */
  get endOffset(): number {
    return (this.#pages.at(-1)?.entries.at(-1)?.offset ?? -1) + 1;
  }

  get failureChars(): number {
    return this.#failures.chars;
  }

  get hasDueSuspect(): boolean {
    return this.#dueSuspects.size > 0;
  }

  get dueSuspect(): Backoff | undefined {
    const [offset] = this.#dueSuspects;
    return offset === undefined ? undefined : this.get(offset);
  }

  /** How many of the entries count as locks, and so keep new records from being delivered. */
  excess(isMemoryShort: boolean): number {
    const exemptMax = isMemoryShort ? 0 : shareBackoffsMax;
    return Math.max(0, this.size - exemptMax);
  }

  *[Symbol.iterator](): Iterator<Backoff> {
    for (const { entries } of this.#pages) yield* entries;
  }

  /** The entries that are no suspects, and are due by `time`. */
  dueBy(time: number): Backoff[] {
    return this.#pages.flatMap(({ firstDueAt, entries }) =>
      firstDueAt > time ? [] : entries.filter((entry) => isDue(entry, time)),
    );
  }

  hasAny(from: number, to: number): boolean {
    const entries = this.#pages[this.#pageIndexOf(from)]?.entries ?? [];
    return entries.some(({ offset }) => from <= offset && offset < to);
  }

  get(offset: number): Backoff | undefined {
    const entries = this.#pages[this.#pageIndexOf(offset)]?.entries ?? [];
    const entry =
      entries[countLeading(entries.length, (i) => elementAt(entries, i).offset < offset)];
    return entry?.offset === offset ? entry : undefined;
  }

  #holdFailure(entry: Backoff): Backoff {
    return entry.failure ? { ...entry, failure: this.#failures.hold(entry.failure) } : entry;
  }

  add(given: Backoff): void {
    const entry = this.#holdFailure(given);
    const pages = this.#pages;
    if (pages.length === 0) pages.push(newPage(this.#takeId(), []));
    const index = Math.min(this.#pageIndexOf(entry.offset), pages.length - 1);
    const page = elementAt(pages, index);
    const at = page.entries.findLastIndex(({ offset }) => offset <= entry.offset) + 1;
    assert(page.entries[at - 1]?.offset !== entry.offset, "a record has one backoff");
    page.entries.splice(at, 0, entry);
    this.size += 1;
    if (page.entries.length > pageEntriesMax) {
      const upper = newPage(this.#takeId(), page.entries.splice(pageEntriesMax / 2));
      pages.splice(index + 1, 0, upper);
      this.#onChange(upper);
      this.#onChange(page);
    } else {
      this.#changed.set(page.id, page);
      this.#noteDueTime(page, entry);
    }
  }

  setKey(offset: number, key: Backoff["key"]): void {
    const page = elementAt(this.#pages, this.#pageIndexOf(offset));
    const at = page.entries.findIndex((entry) => entry.offset === offset);
    page.entries[at] = { ...elementAt(page.entries, at), key };
    this.#changed.set(page.id, page);
  }

  /** Replaces the entry at the same offset, which has the same error. */
  replace(entry: Backoff): void {
    const page = elementAt(this.#pages, this.#pageIndexOf(entry.offset));
    page.entries[page.entries.findIndex(({ offset }) => offset === entry.offset)] = entry;
    if (!entry.isSuspect) this.#dueSuspects.delete(entry.offset);
    this.#onChange(page);
  }

  /** Makes the entries due whose time has come. */
  advance(now: number): void {
    this.#now = now;
    if (now < this.nextDeadline) return;
    this.nextDeadline = Infinity;
    for (const page of this.#pages) {
      if (page.nextDueAt <= now) this.#findDueTimes(page);
      this.nextDeadline = Math.min(this.nextDeadline, page.nextDueAt);
    }
  }

  /** Makes every entry due, and returns how many were not. */
  endAll(now: number): number {
    this.advance(now);
    let count = 0;
    for (const page of this.#pages.filter(({ nextDueAt }) => nextDueAt < Infinity)) {
      count += page.entries.filter(({ dueAt }) => dueAt > now).length;
      page.entries = page.entries.map((entry) => ({ ...entry, dueAt: now }));
      this.#onChange(page);
    }
    this.nextDeadline = Infinity;
    return count;
  }

  /** Removes and returns the due entries with the lowest offsets, except for suspects. */
  takeDue(countMax: number): Backoff[] {
    const taken: Backoff[] = [];
    if (!this.#mayHaveDue || countMax <= 0) return taken;
    for (const page of this.#pages)
      if (page.firstDueAt <= this.#now && taken.length < countMax)
        this.#take(page, taken, (entry) => isDue(entry, this.#now) && taken.length < countMax);
    this.#mayHaveDue = taken.length === countMax;
    this.#joinPages();
    return taken;
  }

  /** Removes and returns the entry at an offset, if there is one. */
  takeAt(offset: number): Backoff | undefined {
    if (this.get(offset) === undefined) return undefined;
    const taken: Backoff[] = [];
    const page = elementAt(this.#pages, this.#pageIndexOf(offset));
    this.#take(page, taken, (entry) => entry.offset === offset);
    if (page.entries.length <= pageEntriesMax / 2) this.#joinPages();
    return elementAt(taken, 0);
  }

  /** Removes and returns the entries below an offset. */
  takeBelow(end: number): Backoff[] {
    const taken: Backoff[] = [];
    if (end <= this.firstOffset) return taken;
    for (const page of this.#pages.slice(0, this.#pageIndexOf(end - 1) + 1))
      this.#take(page, taken, ({ offset }) => offset < end);
    this.#joinPages();
    return taken;
  }

  /** The pages to store. A removed one has no bytes. `stamp` is the time at `now`, and is not behind. */
  takeChanges(now: number, stamp: number): StoredPage[] {
    const changes = Array.from(this.#changed, ([id, page]) => ({
      id,
      bytes: encodePage(page?.entries ?? [], now, stamp),
    }));
    this.#changed.clear();
    return changes;
  }

  #take(page: Page, taken: Backoff[], isTaken: (entry: Backoff) => boolean): void {
    const kept: Backoff[] = [];
    for (const entry of page.entries)
      if (!isTaken(entry)) kept.push(entry);
      else {
        taken.push(entry);
        if (entry.failure) this.#failures.release(entry.failure);
        if (entry.isSuspect) this.#dueSuspects.delete(entry.offset);
      }
    this.size -= page.entries.length - kept.length;
    page.entries = kept;
    this.#onChange(page);
  }

  /** Removes empty pages, and joins small neighbors. */
  #joinPages(): void {
    const pages = this.#pages;
    let count = 0;
    for (const page of pages) {
      const last = pages[count - 1];
      const { length } = page.entries;
      if (length === 0) this.#free(page);
      else if (last === undefined || last.entries.length + length > pageEntriesMax / 2)
        pages[count++] = page;
      else {
        last.entries.push(...page.entries);
        this.#onChange(last);
        this.#free(page);
      }
    }
    pages.length = count;
    if (count === 0) this.nextDeadline = Infinity;
  }

  #takeId(): number {
    return this.#freeIds.pop() ?? this.#nextId++;
  }

  #free({ id }: Page): void {
    this.#freeIds.push(id);
    this.#changed.set(id, null);
  }

  #onChange(page: Page): void {
    this.#changed.set(page.id, page);
    this.#findDueTimes(page);
  }

  #findDueTimes(page: Page): void {
    page.firstDueAt = page.nextDueAt = Infinity;
    for (const entry of page.entries) this.#noteDueTime(page, entry);
  }

  #noteDueTime(page: Page, { offset, dueAt, isSuspect }: Backoff): void {
    if (!isSuspect) page.firstDueAt = Math.min(page.firstDueAt, dueAt);
    if (dueAt > this.#now) page.nextDueAt = Math.min(page.nextDueAt, dueAt);
    else if (isSuspect) this.#dueSuspects.add(offset);
    else {
      this.#mayHaveDue = true;
      this.onDue?.(offset);
    }
    this.nextDeadline = Math.min(this.nextDeadline, page.nextDueAt);
  }

  /** The first page that has an entry at or after the offset, or the number of pages. */
  #pageIndexOf(offset: number): number {
    const pages = this.#pages;
    return countLeading(
      pages.length,
      (i) => (elementAt(pages, i).entries.at(-1)?.offset ?? Infinity) < offset,
    );
  }
}

function isDue({ dueAt, isSuspect }: Backoff, time: number): boolean {
  return dueAt <= time && !isSuspect;
}

function newPage(id: number, entries: Backoff[]): Page {
  return { id, entries, firstDueAt: Infinity, nextDueAt: Infinity };
}
