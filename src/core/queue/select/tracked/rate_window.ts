// The starts of a tracked queue's jobs within its last period, as a sliding window of up to 33 buckets. A
// job counts from its lock until a period and a margin after it was sent. A backlog starts in bursts, so
// without the margin, a burst that reaches its handlers a little late would share a period with the next.
//
// The stored page has the time of its save, and the age and count of each bucket. As with backoffs, a wrong
// clock can extend the wait by one period at most.

import { elementAt, viewOf } from "../../../../base/arrays.ts";
import { assert } from "../../../../base/assert.ts";
import { TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { newPage, pageHeaderBytes, type Pages, pagesOfKind } from "./pages.ts";

export interface RateRules {
  /** 0 if there is no limit. */
  readonly rateLimitMax: number;
  readonly rateLimitPerMs: number;
}

const bucketsPerPeriod = 32;
/** The margin is a tenth of the period, up to this. */
const marginMsMax = 250;

export class RateWindow {
  readonly #store: Pages;
  /** Oldest first. Times are monotonic ms. */
  readonly #buckets: { readonly firstAt: number; lastAt: number; count: number }[] = [];
  #sentCount = 0;
  /** Locked jobs that wait for their save. */
  #unsentCount = 0;
  /** Includes the margin. 0 if there is no limit. */
  #periodMs = 0;
  #pageId: number | null = null;

  /** `time` is the cluster's time at `now`, in Unix ms, and is not ahead. */
  constructor(store: Pages, stored: readonly StoredPage[], now: number, time: number) {
    this.#store = store;
    for (const { id, bytes } of pagesOfKind(stored, TrackedPageKind.rate)) {
      const view = viewOf(bytes);
      const savedAt = now - Math.max(0, time - view.getFloat64(pageHeaderBytes));
      for (let at = pageHeaderBytes + 8; at < bytes.length; at += 12) {
        const lastAt = savedAt - view.getFloat64(at);
        const count = view.getUint32(at + 8);
        this.#buckets.push({ firstAt: -Infinity, lastAt, count });
        this.#sentCount += count;
      }
      this.#pageId = id;
    }
  }

  /** When the oldest bucket leaves the window. */
  get nextDeadline(): number {
    return (this.#buckets[0]?.lastAt ?? Infinity) + this.#periodMs;
  }

  advance(now: number): void {
    while (this.nextDeadline <= now) {
      this.#sentCount -= elementAt(this.#buckets, 0).count;
      this.#buckets.shift();
    }
  }

  /** How many jobs may be locked now. */
  room({ rateLimitMax, rateLimitPerMs }: RateRules, now: number): number {
    const marginMs = Math.min(marginMsMax, rateLimitPerMs / 10);
    this.#periodMs = rateLimitMax === 0 ? 0 : rateLimitPerMs + marginMs;
    this.advance(now);
    return rateLimitMax === 0 ? Infinity : rateLimitMax - this.#sentCount - this.#unsentCount;
  }

  /** Call `room` first. Either `onSent` or `onUnlocked` must follow for each job. */
  onLocked(count: number): void {
    this.#unsentCount += count;
    if (this.#periodMs > 0 && count > 0) this.#markChanged();
  }

  onUnlocked(count: number): void {
    assert(count <= this.#unsentCount, "only a locked job is sent or unlocked");
    this.#unsentCount -= count;
  }

  onSent(count: number, now: number): void {
    this.onUnlocked(count);
    if (this.#periodMs === 0) return;
    const last = this.#buckets.at(-1);
    if (last === undefined || now - last.firstAt >= this.#periodMs / bucketsPerPeriod)
      this.#buckets.push({ firstAt: now, lastAt: now, count });
    else [last.lastAt, last.count] = [now, last.count + count];
    this.#sentCount += count;
    this.#markChanged();
  }

  #markChanged(): void {
    this.#store.onChange((this.#pageId ??= this.#store.takeId()), this.#encode);
  }

  readonly #encode = (now: number, stamp: number): Uint8Array => {
    const unsent = { lastAt: now, count: this.#unsentCount };
    const buckets = unsent.count > 0 ? [...this.#buckets, unsent] : this.#buckets;
    const bytes = newPage(TrackedPageKind.rate, pageHeaderBytes + 8 + 12 * buckets.length);
    const view = viewOf(bytes);
    view.setFloat64(pageHeaderBytes, stamp);
    for (const [i, { lastAt, count }] of buckets.entries()) {
      view.setFloat64(pageHeaderBytes + 8 + 12 * i, now - lastAt);
      view.setUint32(pageHeaderBytes + 16 + 12 * i, count);
    }
    return bytes;
  };
}
