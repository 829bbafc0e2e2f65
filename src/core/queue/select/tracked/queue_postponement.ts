// Keeps a whole queue postponed after the job that has postponed it was replaced. The service that the job has
// found busy is no less busy for its replacement.
//
// The stored page has the time of its save and the remaining delay. As with backoffs, a wrong clock can start
// the delay again, but cannot shorten it.

import { viewOf } from "../../../../base/arrays.ts";
import { TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { newPage, pageHeaderBytes, type Pages, pagesOfKind } from "./pages.ts";

export class QueuePostponement {
  /** Monotonic ms. Infinity unless the queue is postponed. */
  endsAt = Infinity;
  readonly #store: Pages;
  #pageId: number | null = null;

  /** `time` is the cluster's time at `now`, in Unix ms, and is not ahead. */
  constructor(store: Pages, stored: readonly StoredPage[], now: number, time: number) {
    this.#store = store;
    for (const { id, bytes } of pagesOfKind(stored, TrackedPageKind.postponement)) {
      const view = viewOf(bytes);
      const savedAt = now - Math.max(0, time - view.getFloat64(pageHeaderBytes));
      this.endsAt = savedAt + view.getFloat64(pageHeaderBytes + 8);
      this.#pageId = id;
    }
    if (this.endsAt <= now) this.end();
  }

  get isActive(): boolean {
    return this.#pageId !== null;
  }

  extendTo(dueAt: number): void {
    this.endsAt = this.isActive ? Math.max(this.endsAt, dueAt) : dueAt;
    this.#store.onChange((this.#pageId ??= this.#store.takeId()), (now, stamp) => {
      const bytes = newPage(TrackedPageKind.postponement, pageHeaderBytes + 16);
      viewOf(bytes).setFloat64(pageHeaderBytes, stamp);
      viewOf(bytes).setFloat64(pageHeaderBytes + 8, Math.max(0, this.endsAt - now));
      return bytes;
    });
  }

  end(): void {
    if (this.#pageId !== null) this.#store.remove(this.#pageId);
    this.#pageId = null;
    this.endsAt = Infinity;
  }
}
