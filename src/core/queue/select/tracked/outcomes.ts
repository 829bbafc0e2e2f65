// How the latest jobs of a tracked queue have ended, with their errors and the addresses of their results
// (ADR 405). Outcomes are appended to *rings* of pages, which forget their oldest page when they are full.
//
// Invariants:
// - An ID never shows an earlier outcome because a later one was forgotten. So a dead or removed outcome has
//   its ID only while the ID has no later outcome, and an `unknown` entry hides the ID's earlier ones in the
//   main ring. For the same reason, a ring has no gap: a load drops the pages before a missing one.
// - A job finishes at most once between two loads, and a loaded page takes no outcomes. So of two outcomes
//   at an offset, the later one is in the page with the higher sequence.

import { elementAt, viewOf } from "../../../../base/arrays.ts";
import { JobState, resultBytesMax, TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import {
  addressAt,
  addressBytes,
  AttemptFlag,
  entryEnd,
  Field,
  firstEntryAt,
  hasAddress,
  hasResultFlag,
  linkedPageBytes,
  linkOf,
  moveOutcomes,
  noAddress,
  outcomeKeptMs,
  resultSizeAt,
  Ring,
  ringBytesMax,
  sequenceOf,
  withoutResults,
  writeAddress,
  writeLinkedPage,
} from "../../../../contracts/log/outcome_pages.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { type JobView, jobView } from "../job_view.ts";
import { HeldResults, resultKeyOf } from "./held_results.ts";
import { type IdDigest, none } from "./job_options.ts";
import { type Entry, OutcomePage, outcomePageBytes, OutcomeRing } from "./outcome_ring.ts";
import { type Pages, pagesOfKind } from "./pages.ts";

/** What an ID's order depends on, without the job's error or result. */
export interface OutcomeMark {
  /** `none` if the job was not in the log. */
  readonly offset: number;
  /** `unknown` if only this mark remains of a dead or removed job. */
  readonly state: number;
  /** As in the job that `add` was given. */
  readonly isChecked: boolean;
}

/** Of the results that have no results topic to go to. */
const heldBytesMax = 8 * 1024 * 1024;
const newPageBytes = 256;
const removedValue = new Uint8Array(1);
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

function ringOf(state: number, offset: number): number {
  if (state === JobState.removed && offset !== none) return Ring.removed;
  if (state === JobState.dead) return Ring.dead;
  return state === JobState.duplicate ? Ring.duplicate : Ring.main;
}

function stateAt(view: DataView, at: number): number {
  const state = view.getUint8(at + Field.state) % hasResultFlag;
  const isRemoved = state === JobState.canceled && view.getUint16(at + Field.size) > 0;
  return isRemoved ? JobState.removed : state;
}

export class Outcomes {
  /**
   * Where the held results go. While they are `moving`, they leave before a save, so they do not count toward
   * the size of a page. While they are `delayed`, they all stay. Otherwise the oldest ones are given up.
   */
  resultFlow: "moving" | "delayed" | "none" = "none";
  /** Called with the `id` of each job that finishes. */
  onFinished: ((id: number) => void) | null = null;
  readonly held = new HeldResults((page) => this.#onChange(page));
  readonly #store: Pages;
  /** Unix ms. */
  readonly #wall: () => number;
  readonly #end: number;
  readonly #rings = ringBytesMax.map(() => new OutcomeRing());
  readonly #main = elementAt(this.#rings, Ring.main);
  /** The rings whose outcomes lose their ID to a later one. */
  readonly #sides = [Ring.dead, Ring.removed].map((ring) => elementAt(this.#rings, ring));
  #nextSequence = 0;

  /** Drops the outcomes from offset `end` on, because the log has lost those jobs. */
  constructor(store: Pages, stored: readonly StoredPage[], end: number, wall: () => number) {
    this.#store = store;
    this.#wall = wall;
    this.#end = end;
    const pages = pagesOfKind(stored, TrackedPageKind.outcomes)
      .map(({ id, bytes }) => ({ id, bytes, sequence: sequenceOf(bytes) }))
      .sort((a, b) => a.sequence - b.sequence);
    for (const { id, bytes, sequence } of pages) {
      const link = linkOf(bytes);
      const ring = elementAt(this.#rings, link.ring);
      if (link.previous !== null && link.previous !== ring.pages.at(-1)?.sequence)
        this.#evict(ring, 0);
      const isCut = hasOffsetFrom(bytes, end);
      const kept = isCut ? moveOutcomes(bytes, (offset) => (offset < end ? offset : none)) : bytes;
      const results: { readonly at: number; readonly bytes: Uint8Array }[] = [];
      const compact = withoutResults(kept, (at, result) =>
        results.push({ at, bytes: new Uint8Array(result) }),
      );
      const page = new OutcomePage(id, sequence, compact, compact.length);
      ring.addPage(page);
      for (const result of results) this.held.add({ page, ...result });
      if (isCut) this.#onChange(page);
      this.#nextSequence = sequence + 1;
    }
    for (const [i, ring] of this.#rings.entries()) this.#evict(ring, elementAt(ringBytesMax, i));
  }

  /** Its memory, without the held results. */
  get bytes(): number {
    return this.#rings.reduce((sum, { bytes }) => sum + bytes, 0);
  }

  /**
   * From this offset on, the finished jobs have their outcomes, as far as the pages can tell. They cannot
   * tell of a forgotten job that had finished long before the jobs next to it.
   */
  get completeFrom(): number {
    let lowest = this.#end;
    let afterFull = 0;
    for (const [i, { pages, pageBytes }] of this.#rings.entries()) {
      for (const { offsetMin } of pages) lowest = Math.min(lowest, offsetMin);
      const [oldest] = pages;
      const size = pages.reduce((sum, page) => sum + this.held.sizeIn(page), pageBytes);
      if (oldest !== undefined && 2 * size > elementAt(ringBytesMax, i))
        afterFull = Math.max(afterFull, oldest.offsetMax + 1);
    }
    return Math.max(lowest, afterFull);
  }

  /**
   * `value` is the result of a job that is done, or the error of a dead one. A duplicate does not become the
   * outcome of its ID. A removed job with offset `none` does, and is kept as long as a job that is done.
   */
  add(
    offset: number,
    job: IdDigest & { readonly isChecked?: boolean },
    state: number,
    attempt: number,
    value: Uint8Array | string | null = null,
  ): void {
    const ring = ringOf(state, offset);
    const marks = attempt + (job.isChecked === true ? AttemptFlag.isChecked : 0);
    const isOutcomeOfId = job.id !== none && ring !== Ring.duplicate;
    if (isOutcomeOfId) this.#supersede(job, offset, ring, marks);
    const given = typeof value === "string" ? encoder.encode(value) : value;
    if (state === JobState.removed)
      this.#append(ring, offset, job, JobState.canceled, marks, removedValue);
    else if (state === JobState.done && given !== null) this.#addResult(offset, job, marks, given);
    else this.#append(ring, offset, job, state, marks, state === JobState.dead ? given : null);
    if (isOutcomeOfId && (state !== JobState.removed || offset !== none)) this.onFinished?.(job.id);
  }

  #supersede(job: IdDigest, offset: number, ring: number, marks: number): void {
    for (const side of this.#sides) {
      const entry = side.ofId(job);
      if (entry === undefined) continue;
      entry.page.view.setFloat64(entry.at + Field.id, none);
      this.#onChange(entry.page);
    }
    // A trim can remove a million jobs, whose entries must not displace the results.
    const earlier = ring === Ring.removed ? this.#main.ofId(job) : undefined;
    const earlierState = earlier ? stateAt(earlier.page.view, earlier.at) : JobState.unknown;
    if (ring === Ring.dead || earlierState & (JobState.done | JobState.canceled))
      this.#append(Ring.main, offset, job, JobState.unknown, marks, null);
  }

  #addResult(offset: number, job: IdDigest, marks: number, result: Uint8Array): void {
    const { length } = result;
    const { main } = Ring;
    if (length <= addressBytes)
      return void this.#append(main, offset, job, JobState.done + hasResultFlag, marks, result);
    if (length > resultBytesMax) {
      const size = Uint8Array.of(length >>> 24, length >>> 16, length >>> 8, length);
      return void this.#append(
        main,
        offset,
        job,
        JobState.done,
        marks + AttemptFlag.isTooLarge,
        size,
      );
    }
    const { page, at } = this.#append(main, offset, job, JobState.done, marks, result, true);
    writeAddress(page.view, at, noAddress, length);
    this.held.add({ page, at, bytes: result });
    if (this.resultFlow === "none") this.held.shrink(heldBytesMax);
  }

  /** With `isHeld`, the entry only gets room for the address of `value`. */
  #append(
    index: number,
    offset: number,
    { id, idCheck }: IdDigest,
    state: number,
    marks: number,
    value: Uint8Array | null,
    isHeld = false,
  ): Entry {
    const ring = elementAt(this.#rings, index);
    const size = isHeld ? addressBytes : (value?.length ?? 0);
    let page = ring.pages.at(-1);
    const heldSize =
      page === undefined || this.resultFlow === "moving"
        ? 0
        : this.held.sizeIn(page) + (value?.length ?? 0) - size;
    if (!page?.isOpen || page.length + heldSize + Field.value + size > outcomePageBytes)
      page = this.#openPage(index);
    ring.reserve(Field.value + size);
    const { view, length: at } = page;
    view.setFloat64(at + Field.offset, offset);
    view.setFloat64(at + Field.id, id);
    view.setInt32(at + Field.idCheck, idCheck);
    view.setFloat64(at + Field.time, this.#wall());
    view.setUint8(at + Field.state, state);
    view.setUint8(at + Field.attempt, marks);
    view.setUint16(at + Field.size, size);
    if (value !== null && !isHeld) page.bytes.set(value, at + Field.value);
    ring.append();
    this.#onChange(page);
    return { page, at };
  }

  #openPage(index: number): OutcomePage {
    const ring = elementAt(this.#rings, index);
    const previous = ring.pages.at(-1)?.sequence ?? none;
    this.#evict(ring, elementAt(ringBytesMax, index) - outcomePageBytes);
    const sequence = this.#nextSequence++;
    const bytes = new Uint8Array(newPageBytes);
    writeLinkedPage(bytes, { ring: index, sequence, previous, time: this.#wall() });
    const page = new OutcomePage(this.#store.takeId(), sequence, bytes, linkedPageBytes);
    page.isOpen = true;
    ring.addPage(page);
    return page;
  }

  #onChange(page: OutcomePage): void {
    this.#store.onChange(page.id, () => this.held.encode(page));
  }

  /** The state of the ID's latest outcome, or `unknown`. */
  stateOf(digest: IdDigest): number {
    return this.latestOf(digest)?.state ?? JobState.unknown;
  }

  latestOf(digest: IdDigest): OutcomeMark | undefined {
    return this.#markOf(this.#entryOf(digest));
  }

  /** The latest duplicate that was added with this ID. */
  latestDuplicateOf(digest: IdDigest): OutcomeMark | undefined {
    return this.#markOf(elementAt(this.#rings, Ring.duplicate).ofId(digest));
  }

  /** The latest outcome of each ID that has one, by `id`. */
  ofIds(digests: readonly IdDigest[]): Map<number, JobView> {
    const found = new Map<number, JobView>();
    for (const digest of digests) {
      const view = this.#viewOf(this.#entryOf(digest));
      if (view !== undefined) found.set(digest.id, view);
    }
    return found;
  }

  /** After a reset, a job can finish again. This is its latest outcome. */
  at(offset: number): JobView | undefined {
    let latest: Entry | undefined;
    for (const ring of this.#rings) {
      const entry = ring.atOffset(offset);
      if (entry !== undefined && entry.page.sequence > (latest?.page.sequence ?? none))
        latest = entry;
    }
    return this.#viewOf(latest);
  }

  /** By offset. */
  ofOffsets(offsets: readonly number[]): Map<number, JobView> {
    const found = new Map<number, JobView>();
    for (const offset of offsets) {
      const view = this.at(offset);
      if (view !== undefined) found.set(offset, view);
    }
    return found;
  }

  /**
   * The lowest `countMax` offsets from `from` on that have an outcome in one of the states. That need not be
   * the offset's latest outcome.
   */
  list(states: number, from: number, countMax: number): number[] {
    let offsets: number[] = [];
    let limit = Infinity;
    const cut = (): void => {
      offsets = [...new Set(offsets)].sort((a, b) => a - b).slice(0, countMax);
      limit = offsets[countMax - 1] ?? Infinity;
    };
    for (const { pages } of this.#rings)
      for (const { view, length, offsetMin, offsetMax } of pages) {
        if (offsetMax < from || offsetMin > limit) continue;
        for (let at = firstEntryAt; at < length; at = entryEnd(view, at)) {
          const offset = view.getFloat64(at);
          if (from <= offset && offset < limit && stateAt(view, at) & states) offsets.push(offset);
        }
        if (offsets.length > 2 * countMax) cut();
      }
    cut();
    return offsets;
  }

  /** Forgets the oldest outcomes. Each ring keeps its part of `bytesMax`, and leaves the others what it does not use. */
  shrink(bytesMax: number): void {
    const weightOf = (i: number): number =>
      elementAt(this.#rings, i).bytes / elementAt(ringBytesMax, i);
    while (this.bytes > bytesMax) {
      const fullest = [...this.#rings.keys()].reduce((a, b) => (weightOf(b) > weightOf(a) ? b : a));
      this.#removeOldest(elementAt(this.#rings, fullest));
    }
  }

  #entryOf(digest: IdDigest): Entry | undefined {
    for (const side of this.#sides) {
      const entry = side.ofId(digest);
      if (entry !== undefined) return entry;
    }
    return this.#main.ofId(digest);
  }

  #markOf(entry: Entry | undefined): OutcomeMark | undefined {
    if (entry === undefined) return undefined;
    const { view } = entry.page;
    const { at } = entry;
    if (view.getFloat64(at + Field.time) + outcomeKeptMs <= this.#wall()) return undefined;
    const isChecked = (view.getUint8(at + Field.attempt) & AttemptFlag.isChecked) !== 0;
    return { offset: view.getFloat64(at), state: stateAt(view, at), isChecked };
  }

  #viewOf(entry: Entry | undefined): JobView | undefined {
    const mark = this.#markOf(entry);
    if (entry === undefined || mark === undefined || mark.state === JobState.unknown)
      return undefined;
    const { page, at } = entry;
    const value = page.bytes.subarray(at + Field.value, entryEnd(page.view, at));
    return {
      ...jobView(mark.offset, mark.state),
      attempt: page.view.getUint8(at + Field.attempt) % AttemptFlag.isChecked,
      finishedAt: page.view.getFloat64(at + Field.time),
      error: mark.state === JobState.dead ? decoder.decode(value) : "",
      ...this.#resultOf(entry, value),
    };
  }

  #resultOf(entry: Entry, value: Uint8Array): Partial<JobView> {
    const { view } = entry.page;
    const { at } = entry;
    if (view.getUint8(at + Field.state) >= hasResultFlag) return { result: value };
    if (view.getUint8(at + Field.attempt) >= AttemptFlag.isTooLarge)
      return { droppedResultBytes: view.getUint32(at + Field.value) };
    if (!hasAddress(view, at)) return {};
    const result = this.held.get(entry);
    if (result !== undefined) return { result };
    const offset = addressAt(view, at);
    const size = resultSizeAt(view, at);
    if (offset === noAddress) return { droppedResultBytes: size };
    return { storedResult: { offset, size, key: resultKeyOf(entry) } };
  }

  #evict(ring: OutcomeRing, bytesMax: number): void {
    const expiredAt = this.#wall() - outcomeKeptMs;
    while (ring.pageBytes > bytesMax || (ring.pages[0]?.finishedAt ?? Infinity) <= expiredAt)
      this.#removeOldest(ring);
  }

  #removeOldest(ring: OutcomeRing): void {
    const page = ring.removeOldest();
    this.held.onPageRemoved(page);
    this.#store.remove(page.id);
  }
}

function hasOffsetFrom(page: Uint8Array, end: number): boolean {
  const view = viewOf(page);
  for (let at = firstEntryAt; at < page.length; at = entryEnd(view, at))
    if (view.getFloat64(at + Field.offset) >= end) return true;
  return false;
}
