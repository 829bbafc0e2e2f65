// The jobs that a reset has skipped, until they have their outcomes (ADR 411). The coordinator moves the start
// offset past them, but leaves their pages, because only the log has the IDs of waiting jobs:
//
// 1. Job 3 is retrying, job 4 is waiting, and an operator skips to offset 5.
// 2. The next load finds both below the start offset. The entry of job 3 has its ID.
// 3. Job 4 gets a bit here, which is stored until the scan has read its record.

import { noBytes } from "../../../../base/arrays.ts";
import { TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import { decodePage, type StoredPage } from "../../store/backoff_page.ts";
import type { KeyPage } from "../cached_records.ts";
import { readJobHeaders } from "../job_headers.ts";
import { type IdDigest, type IdHash, unpackOptions } from "./job_options.ts";
import { OffsetBits, offsetsIn } from "./offset_bits.ts";
import type { Pages } from "./pages.ts";

type OnRemoved = (offset: number, id: IdDigest, attemptCount: number) => void;

/** A load adds this many bits in one step at most, and lookups wait until the scan has read their records. */
const unscannedMax = 250_000;

export class SkippedJobs {
  readonly #bits: OffsetBits;
  readonly #hash: IdHash;
  readonly #onRemoved: OnRemoved;

  constructor(
    store: Pages,
    stored: readonly StoredPage[],
    startOffset: number,
    hash: IdHash,
    onRemoved: OnRemoved,
  ) {
    this.#bits = new OffsetBits(store, TrackedPageKind.skipped, stored, 0, startOffset);
    this.#hash = hash;
    this.#onRemoved = onRemoved;
  }

  /** Where the log must be read next, or Infinity. */
  get firstOffset(): number {
    return this.#bits.next(0);
  }

  get bytes(): number {
    return this.#bits.bytes;
  }

  /** Takes the unfinished jobs that a load's pages have below the start offset. */
  collect(stored: readonly StoredPage[], startOffset: number): void {
    for (const { bytes } of stored) {
      for (const { offset, key, count } of decodePage(bytes, 0, 0))
        if (offset < startOffset) this.#onRemoved(offset, unpackOptions(key), count);
      for (const offset of offsetsIn(bytes, TrackedPageKind.waiting))
        if (offset < startOffset && !this.#bits.has(offset)) this.#bits.add(offset);
    }
  }

  /** Takes the offsets [from, to), which no scan has reached. Returns false if there are too many. */
  addUnscanned(from: number, to: number): boolean {
    if (to - from > unscannedMax) return false;
    for (let at = from; at < to; at += 1) if (!this.#bits.has(at)) this.#bits.add(at);
    return true;
  }

  read(page: KeyPage): void {
    for (; page.offset < page.to; page.next()) {
      if (!this.#bits.has(page.offset)) continue;
      const { id } = readJobHeaders(page.headers?.() ?? noBytes);
      this.#onRemoved(page.offset, this.#hash.digestOf(id), 0);
    }
    this.forgetBelow(page.to);
  }

  forgetBelow(end: number): void {
    for (let at = this.firstOffset; at < end; at = this.#bits.next(at)) this.#bits.delete(at);
  }
}
