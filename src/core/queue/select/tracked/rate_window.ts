// The starts of a tracked queue's jobs within its last period, as a sliding window of up to 33 buckets. A
// bucket counts until a period after its last start, so no period has more starts than the limit.
//
// The stored page has the time of its save, and the age and count of each bucket. As with backoffs, a wrong
// clock can extend the wait by one period at most.

import { elementAt, viewOf } from "../../../../base/arrays.ts";
import { TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { newPage, pageHeaderBytes, type Pages, pagesOfKind } from "./pages.ts";

export interface RateRules {
  /** 0 if there is no limit. */
  readonly rateLimitMax: number;
  readonly rateLimitPerMs: number;
}

const bucketsPerPeriod = 32;

export class RateWindow {
  readonly #store: Pages;
  /** Oldest first. Times are monotonic ms. */
  readonly #buckets: { readonly firstAt: number; lastAt: number; count: number }[] = [];
  #count = 0;
  #periodMs = 0;
  #pageId: number | null = null;

  /** `time` is the cluster's time at `now`, in Unix ms, and is not ahead. */
  constructor(store: Pages, stored: readonly StoredPage[], now: number, time: number) {
    this.#store = store;
    for (const { id, bytes } of pagesOfKind(stored, TrackedPageKind.rate)) {
      const view = viewOf(bytes);
      const savedAt = now - Math.max(0, time - view.getFloat64(pageHeaderBytes));
      for (let at = pageHeaderBytes + 8; at < bytes.length; at += 12) {
        const [lastAt, count] = [savedAt - view.getFloat64(at), view.getUint32(at + 8)];
        this.#buckets.push({ firstAt: -Infinity, lastAt, count });
        this.#count += count;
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
      this.#count -= elementAt(this.#buckets, 0).count;
      this.#buckets.shift();
    }
  }

  /** How many jobs may start now. */
  room({ rateLimitMax, rateLimitPerMs }: RateRules, now: number): number {
    this.#periodMs = rateLimitMax === 0 ? 0 : rateLimitPerMs;
    this.advance(now);
    return rateLimitMax === 0 ? Infinity : rateLimitMax - this.#count;
  }

  /** Call `room` first. */
  add(count: number, now: number): void {
    if (this.#periodMs === 0 || count === 0) return;
    const last = this.#buckets.at(-1);
    if (last === undefined || now - last.firstAt >= this.#periodMs / bucketsPerPeriod)
      this.#buckets.push({ firstAt: now, lastAt: now, count });
    else [last.lastAt, last.count] = [now, last.count + count];
    this.#count += count;
    this.#store.onChange((this.#pageId ??= this.#store.takeId()), this.#encode);
  }

  /** Takes back a start that was added at `time`. */
  refund(time: number): void {
    const bucket = this.#buckets.find(({ firstAt, lastAt }) => firstAt <= time && time <= lastAt);
    if (bucket === undefined || bucket.count === 0) return;
    bucket.count -= 1;
    this.#count -= 1;
  }

  readonly #encode = (now: number, stamp: number): Uint8Array => {
    const bytes = newPage(TrackedPageKind.rate, pageHeaderBytes + 8 + 12 * this.#buckets.length);
    const view = viewOf(bytes);
    view.setFloat64(pageHeaderBytes, stamp);
    for (const [i, { lastAt, count }] of this.#buckets.entries()) {
      view.setFloat64(pageHeaderBytes + 8 + 12 * i, now - lastAt);
      view.setUint32(pageHeaderBytes + 16 + 12 * i, count);
    }
    return bytes;
  };
}
