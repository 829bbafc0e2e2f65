// The IDs and changes of a tracked queue's own pages. They are stored like the pages of backoffs, with
// negative IDs, and start with `trackedPageMark` and their kind.

import { trackedKindOf, trackedPageMark } from "../../../../contracts/log/jobs.ts";
import { noBytes } from "../../../../base/arrays.ts";
import type { StoredPage } from "../../store/backoff_page.ts";

/** `stamp` is the time at the monotonic `now`, in Unix ms. */
type Encode = (now: number, stamp: number) => Uint8Array;

export const pageHeaderBytes = trackedPageMark.length + 1;

export function newPage(kind: number, size: number): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(size);
  bytes.set([...trackedPageMark, kind]);
  return bytes;
}

export function pagesOfKind(pages: readonly StoredPage[], kind: number): StoredPage[] {
  return pages.filter(({ bytes }) => trackedKindOf(bytes) === kind);
}

export class Pages {
  readonly #changed = new Map<number, Encode>();
  /** IDs are reused, because each one leaves a tombstone in the coordinator's log. */
  readonly #freeIds: number[] = [];
  #nextId = -1;

  constructor(stored: readonly StoredPage[]) {
    const ids = new Set(stored.map(({ id }) => id).filter((id) => id < 0));
    for (; ids.size > 0; this.#nextId -= 1)
      if (!ids.delete(this.#nextId)) this.#freeIds.push(this.#nextId);
  }

  /** Includes every ID that may be stored. */
  get ids(): number[] {
    return Array.from({ length: -1 - this.#nextId }, (_, i) => -1 - i);
  }

  takeId(): number {
    return this.#freeIds.pop() ?? this.#nextId--;
  }

  onChange(id: number, encode: Encode): void {
    this.#changed.set(id, encode);
  }

  remove(id: number): void {
    this.#freeIds.push(id);
    this.#changed.set(id, () => noBytes);
  }

  takeChanges(now: number, stamp: number): StoredPage[] {
    const pages = Array.from(this.#changed, ([id, encode]) => ({ id, bytes: encode(now, stamp) }));
    this.#changed.clear();
    return pages;
  }
}
