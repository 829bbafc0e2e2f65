// How the latest jobs of a tracked queue have ended, with their results and errors. Outcomes are appended to
// *rings* of pages, which forget their oldest page when they are full. Dead jobs and duplicates have rings
// of their own, so that no kind of outcome displaces the others.
//
// There is no index, because most lookups are about the newest pages. One pass serves a whole request.
//
// Invariant: an ID never shows an earlier outcome because a later one has expired. So a dead outcome has its
// ID only while the ID has no later outcome, and it leaves an `unknown` outcome in the main ring.

import { concatBytes, elementAt, viewOf } from "../../../../base/arrays.ts";
import { JobState, resultBytesMax, TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { type JobView, jobView } from "../job_view.ts";
import { type IdDigest, none } from "./job_options.ts";
import { newPage, pageHeaderBytes, type Pages, pagesOfKind } from "./pages.ts";

interface Page {
  readonly id: number;
  readonly bytes: Uint8Array;
  readonly view: DataView;
  length: number;
  /** Of its outcomes. */
  offsetMin: number;
  offsetMax: number;
  finishedAt: number;
  readonly encode: () => Uint8Array;
}

interface Ring {
  /** Oldest first. */
  readonly pages: Page[];
  bytes: number;
  readonly bytesMax: number;
}

/** A page has its ring and its sequence number, and then its outcomes. */
const ringAt = pageHeaderBytes;
const sequenceAt = pageHeaderBytes + 1;
const firstAt = pageHeaderBytes + 9;
/** An outcome has these fields, and then `size` bytes of its result or error. */
const Field = {
  offset: 0,
  id: 8,
  idCheck: 16,
  time: 20,
  state: 28,
  attempt: 29,
  size: 30,
} as const;
const fieldsBytes = 32;
/** In `state`: it has a result, which may be empty. In `attempt`: it has only the size of its result. */
const flag = 128;

const pageBytes = 4096;
const mainRing = 0;
const deadRing = 1;
const duplicateRing = 2;
const ringBytes = [8 * 1024 * 1024, 1024 * 1024, 1024 * 1024];
/** A ring may have this size even if memory is short. */
const ringBytesMin = 64 * 1024;
const keptMs = 86_400_000;
const encoder = new TextEncoder();
const decoder = new TextDecoder("utf-8", { ignoreBOM: true });

function after(view: DataView, at: number): number {
  return at + fieldsBytes + view.getUint16(at + Field.size);
}

/**
 * Returns a copy of a page with other offsets. It lacks the outcomes that `move` maps to `none`. A job
 * that was canceled while it was delayed has that offset already, and stays.
 */
export function moveOutcomes(bytes: Uint8Array, move: (offset: number) => number): Uint8Array {
  const copy = new Uint8Array(bytes);
  const view = viewOf(copy);
  const parts = [copy.subarray(0, firstAt)];
  for (let at = firstAt; at < copy.length; at = after(view, at)) {
    const old = view.getFloat64(at);
    const offset = old === none ? none : move(old);
    view.setFloat64(at, offset);
    if (offset !== none || old === none) parts.push(copy.subarray(at, after(view, at)));
  }
  return concatBytes(parts);
}

export class Outcomes {
  /** While the caller sets this, no ring grows. */
  isMemoryShort = false;
  readonly #store: Pages;
  /** Unix ms. */
  readonly #wall: () => number;
  readonly #rings: readonly Ring[] = ringBytes.map((bytesMax) => ({
    pages: [],
    bytes: 0,
    bytesMax,
  }));
  /** The dead outcomes that have their IDs, by `id`. */
  readonly #dead = new Map<number, { readonly page: Page; readonly at: number }>();
  #nextSequence = 0;

  /** Drops the outcomes from offset `end` on, because the log has lost those jobs. */
  constructor(store: Pages, stored: readonly StoredPage[], end: number, wall: () => number) {
    this.#store = store;
    this.#wall = wall;
    const sequenceOf = ({ bytes }: StoredPage): number => viewOf(bytes).getFloat64(sequenceAt);
    const pages = pagesOfKind(stored, TrackedPageKind.outcomes);
    for (const each of pages.sort((a, b) => sequenceOf(a) - sequenceOf(b))) {
      const page = this.#addPage(each.id, each.bytes, each.bytes.length);
      for (let at = firstAt; at < page.length; at = after(page.view, at)) this.#note(page, at);
      this.#nextSequence = sequenceOf(each) + 1;
      if (page.offsetMax < end) continue;
      this.#removePage(elementAt(this.#rings, page.view.getUint8(ringAt)), -1);
      const kept = moveOutcomes(each.bytes, (offset) => (offset < end ? offset : none));
      const rest = this.#addPage(store.takeId(), kept, kept.length);
      for (let at = firstAt; at < rest.length; at = after(rest.view, at)) this.#note(rest, at);
      store.onChange(rest.id, rest.encode);
    }
    for (const ring of this.#rings) this.#evict(ring, ring.bytesMax);
  }

  get bytes(): number {
    return this.#rings.reduce((sum, { bytes }) => sum + 1.1 * bytes, 96 * this.#dead.size);
  }

  /** `value` is the result of a job that is done, or the error of a dead one. */
  add(
    offset: number,
    { id, idCheck }: IdDigest,
    state: number,
    attempt: number,
    value: Uint8Array | string | null = null,
  ): void {
    if (state === JobState.dead && id !== none)
      this.add(offset, { id, idCheck }, JobState.unknown, 0);
    const given = typeof value === "string" ? encoder.encode(value) : value;
    const isDropped = given !== null && given.length > resultBytesMax;
    const size = isDropped ? 4 : (given?.length ?? 0);
    const ring =
      state === JobState.dead ? deadRing : state === JobState.duplicate ? duplicateRing : mainRing;
    if (this.#dead.size > 0) this.#supersede(id);
    const page = this.#pageWithRoom(ring, fieldsBytes + size);
    const { view, length: at } = page;
    view.setFloat64(at + Field.offset, offset);
    view.setFloat64(at + Field.id, id);
    view.setInt32(at + Field.idCheck, idCheck);
    view.setFloat64(at + Field.time, this.#wall());
    view.setUint8(at + Field.state, state + (value instanceof Uint8Array && !isDropped ? flag : 0));
    view.setUint8(at + Field.attempt, attempt + (isDropped ? flag : 0));
    view.setUint16(at + Field.size, size);
    if (isDropped) view.setUint32(at + fieldsBytes, given.length);
    else if (given !== null) page.bytes.set(given, at + fieldsBytes);
    page.length = after(view, at);
    this.#note(page, at);
    this.#store.onChange(page.id, page.encode);
  }

  /** The latest outcome of each ID that has one, by `id`. */
  ofIds(digests: readonly IdDigest[]): Map<number, JobView> {
    const found = new Map<number, JobView>();
    const missing = new Map<number, number>();
    for (const { id, idCheck } of digests) {
      const dead = this.#dead.get(id);
      if (dead?.page.view.getInt32(dead.at + Field.idCheck) === idCheck)
        this.#collect(found, id, dead.page, dead.at);
      else missing.set(id, idCheck);
    }
    const checks = new Set(missing.values());
    const { pages } = elementAt(this.#rings, mainRing);
    for (let index = pages.length - 1; index >= 0 && missing.size > 0; index -= 1) {
      const page = elementAt(pages, index);
      const { view } = page;
      const matches = [];
      for (let at = firstAt; at < page.length; at = after(view, at))
        if (checks.has(view.getInt32(at + Field.idCheck))) matches.push(at);
      for (const at of matches.reverse()) {
        const id = view.getFloat64(at + Field.id);
        if (missing.delete(id)) this.#collect(found, id, page, at);
      }
    }
    return found;
  }

  /** By offset. */
  ofOffsets(offsets: readonly number[]): Map<number, JobView> {
    const found = new Map<number, JobView>();
    const missing = new Set(offsets);
    const min = Math.min(...missing);
    const max = Math.max(...missing);
    for (const { pages } of this.#rings)
      for (let index = pages.length - 1; index >= 0 && missing.size > 0; index -= 1) {
        const page = elementAt(pages, index);
        if (page.offsetMax < min || page.offsetMin > max) continue;
        for (let at = firstAt; at < page.length; at = after(page.view, at)) {
          const offset = page.view.getFloat64(at);
          const isKnown = page.view.getUint8(at + Field.state) !== JobState.unknown;
          if (isKnown && missing.delete(offset)) this.#collect(found, offset, page, at);
        }
      }
    return found;
  }

  /** The lowest `countMax` offsets from `from` on that have an outcome in one of the states. */
  list(states: number, from: number, countMax: number): number[] {
    let offsets: number[] = [];
    let limit = Infinity;
    const cut = (): void => {
      offsets = offsets.sort((a, b) => a - b).slice(0, countMax);
      limit = offsets[countMax - 1] ?? Infinity;
    };
    for (const { view, length, offsetMin, offsetMax } of this.#rings.flatMap(
      (ring) => ring.pages,
    )) {
      if (offsetMax < from || offsetMin > limit) continue;
      for (let at = firstAt; at < length; at = after(view, at)) {
        const offset = view.getFloat64(at);
        if (from <= offset && offset < limit && view.getUint8(at + Field.state) & states & ~flag)
          offsets.push(offset);
      }
      if (offsets.length > 2 * countMax) cut();
    }
    cut();
    return offsets;
  }

  /** Adds an outcome to `found`, unless it has expired. */
  #collect(found: Map<number, JobView>, key: number, { view, bytes }: Page, at: number): void {
    const finishedAt = view.getFloat64(at + Field.time);
    const state = view.getUint8(at + Field.state);
    const attempt = view.getUint8(at + Field.attempt);
    if (state === JobState.unknown || finishedAt + keptMs <= this.#wall()) return;
    const value = bytes.subarray(at + fieldsBytes, after(view, at));
    found.set(key, {
      ...jobView(view.getFloat64(at), state % flag),
      attempt: attempt % flag,
      finishedAt,
      error: state === JobState.dead ? decoder.decode(value) : "",
      result: state >= flag ? value : null,
      droppedResultBytes: attempt >= flag ? view.getUint32(at + fieldsBytes) : 0,
    });
  }

  #supersede(id: number): void {
    const dead = this.#dead.get(id);
    if (dead === undefined) return;
    this.#dead.delete(id);
    dead.page.view.setFloat64(dead.at + Field.id, none);
    this.#store.onChange(dead.page.id, dead.page.encode);
  }

  #note(page: Page, at: number): void {
    const { view } = page;
    const offset = view.getFloat64(at);
    const id = view.getFloat64(at + Field.id);
    page.offsetMin = Math.min(page.offsetMin, offset);
    page.offsetMax = Math.max(page.offsetMax, offset);
    page.finishedAt = view.getFloat64(at + Field.time);
    if (id !== none && view.getUint8(ringAt) === deadRing) this.#dead.set(id, { page, at });
  }

  #pageWithRoom(index: number, size: number): Page {
    const ring = elementAt(this.#rings, index);
    const last = ring.pages.at(-1);
    if (last !== undefined && last.length + size <= last.bytes.length) return last;
    const bytes = newPage(TrackedPageKind.outcomes, Math.max(pageBytes, firstAt + size));
    bytes[ringAt] = index;
    viewOf(bytes).setFloat64(sequenceAt, this.#nextSequence++);
    const bytesMax = this.isMemoryShort ? Math.max(ringBytesMin, ring.bytes) : ring.bytesMax;
    this.#evict(ring, bytesMax - bytes.length);
    return this.#addPage(this.#store.takeId(), bytes, firstAt);
  }

  #addPage(id: number, bytes: Uint8Array, length: number): Page {
    const page: Page = {
      id,
      bytes,
      view: viewOf(bytes),
      length,
      offsetMin: Infinity,
      offsetMax: -Infinity,
      finishedAt: 0,
      encode: () => bytes.slice(0, page.length),
    };
    const ring = elementAt(this.#rings, page.view.getUint8(ringAt));
    ring.pages.push(page);
    ring.bytes += bytes.length;
    return page;
  }

  #evict(ring: Ring, bytesMax: number): void {
    const expiredAt = this.#wall() - keptMs;
    while (ring.bytes > bytesMax || (ring.pages[0]?.finishedAt ?? Infinity) <= expiredAt)
      this.#removePage(ring, 0);
  }

  #removePage(ring: Ring, index: number): void {
    const page = elementAt(ring.pages.splice(index, 1), 0);
    ring.bytes -= page.bytes.length;
    this.#store.remove(page.id);
    if (page.view.getUint8(ringAt) !== deadRing) return;
    for (let at = firstAt; at < page.length; at = after(page.view, at))
      this.#dead.delete(page.view.getFloat64(at + Field.id));
  }
}
