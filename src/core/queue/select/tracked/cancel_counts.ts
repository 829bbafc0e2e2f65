// How many jobs the recent cancel requests have canceled. If a response is lost, the retry would find nothing to
// cancel, and report that it came too late. The counts are stored with the cancels, so the next leader has them.
//
// A page has the time of its first entry, and for each entry the digest of its token and its count.

import { viewOf } from "../../../../base/arrays.ts";
import { TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { newPage, pageHeaderBytes, type Pages, pagesOfKind } from "./pages.ts";

interface Page {
  readonly id: number;
  /** Unix ms. */
  readonly startedAt: number;
  readonly counts: Map<number, number>;
}

const firstAt = pageHeaderBytes + 8;
const entryBytes = 12;
const entryMemoryBytes = 64;
const pageEntriesMax = 128;
/** About as many as the delay topic remembers. */
const pagesMax = 96;
/** A page takes entries for this long, and is kept for twice as long, which outlasts a client's retries. */
const openMs = 10 * 60_000;

export class CancelCounts {
  readonly #store: Pages;
  readonly #wall: () => number;
  /** Oldest first. */
  readonly #pages: Page[] = [];

  /** `wall` returns Unix ms. */
  constructor(store: Pages, stored: readonly StoredPage[], wall: () => number) {
    this.#store = store;
    this.#wall = wall;
    for (const { id, bytes } of pagesOfKind(stored, TrackedPageKind.cancels)) {
      const view = viewOf(bytes);
      const counts = new Map<number, number>();
      for (let at = firstAt; at < bytes.length; at += entryBytes)
        counts.set(view.getFloat64(at), view.getUint32(at + 8));
      this.#pages.push({ id, startedAt: view.getFloat64(pageHeaderBytes), counts });
    }
    this.#pages.sort((a, b) => a.startedAt - b.startedAt);
    this.#evict();
  }

  get bytes(): number {
    const newestCount = this.#pages.at(-1)?.counts.size ?? pageEntriesMax;
    return entryMemoryBytes * (pageEntriesMax * (this.#pages.length - 1) + newestCount);
  }

  /** 0 for an unknown token. */
  of(token: number): number {
    return this.#pages.findLast(({ counts }) => counts.has(token))?.counts.get(token) ?? 0;
  }

  set(token: number, count: number): void {
    const now = this.#wall();
    const last = this.#pages.at(-1);
    const isOpen = last && last.counts.size < pageEntriesMax && now < last.startedAt + openMs;
    const page = isOpen ? last : { id: this.#store.takeId(), startedAt: now, counts: new Map() };
    if (page !== last) this.#pages.push(page);
    page.counts.set(token, count);
    this.#store.onChange(page.id, () => encode(page));
    this.#evict();
  }

  #evict(): void {
    const expiredAt = this.#wall() - 2 * openMs;
    for (let [page] = this.#pages; page !== undefined; [page] = this.#pages) {
      if (this.#pages.length <= pagesMax && page.startedAt > expiredAt) return;
      this.#pages.shift();
      this.#store.remove(page.id);
    }
  }
}

function encode({ startedAt, counts }: Page): Uint8Array {
  const bytes = newPage(TrackedPageKind.cancels, firstAt + entryBytes * counts.size);
  const view = viewOf(bytes);
  view.setFloat64(pageHeaderBytes, startedAt);
  for (const [i, [token, count]] of [...counts].entries()) {
    view.setFloat64(firstAt + entryBytes * i, token);
    view.setUint32(firstAt + entryBytes * i + 8, count);
  }
  return bytes;
}
