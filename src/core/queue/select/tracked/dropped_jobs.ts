// The offsets of the jobs that a tracked queue has canceled, or dropped as duplicates. A replay passes over
// them (ADR 410). Unlike outcomes, they last as long as their records, within a bound on their memory.

import { TrackedPageKind } from "../../../../contracts/log/jobs.ts";
import type { StoredPage } from "../../store/backoff_page.ts";
import { OffsetBits } from "./offset_bits.ts";
import type { Pages } from "./pages.ts";

/** 1,024 pages, which cover at least four million offsets. */
const bytesMax = 768 * 1024;
/** They may have this size even if memory is short. */
const bytesMin = 24 * 1024;

export class DroppedJobs {
  /** Every dropped job from this offset on has its bit. -1 until `start`. */
  from: number;
  readonly #bits: OffsetBits;

  /** Forgets the offsets from `end` on, because the log has lost those jobs. */
  constructor(store: Pages, stored: readonly StoredPage[], from: number, end: number) {
    this.from = Math.min(from, end);
    this.#bits = new OffsetBits(store, TrackedPageKind.dropped, stored, 0, end);
  }

  /** Whether it records jobs, which needs feature level 11. */
  get isStarted(): boolean {
    return this.from >= 0;
  }

  get bytes(): number {
    return this.#bits.bytes;
  }

  /** `offsets` has every dropped job from `from` on, and may have earlier ones. */
  start(from: number, offsets: readonly number[]): void {
    this.from = from;
    for (const offset of offsets) this.add(offset, false);
  }

  has(offset: number): boolean {
    return this.#bits.has(offset);
  }

  /** The pages after `keptFrom` stay whatever their size, because a replay is about to need them. */
  add(offset: number, isMemoryShort: boolean, keptFrom = Infinity): void {
    const bits = this.#bits;
    if (!this.isStarted || bits.has(offset)) return;
    const limit = isMemoryShort ? Math.min(bytesMax, Math.max(bytesMin, bits.bytes)) : bytesMax;
    bits.add(offset);
    while (bits.bytes > limit && bits.firstPageEnd <= keptFrom) {
      this.from = Math.max(this.from, bits.firstPageEnd);
      bits.deleteFirstPage();
    }
  }

  /** Returns whether it has changed. */
  trim(logStart: number): boolean {
    const { count } = this.#bits;
    while (this.#bits.firstPageEnd <= logStart) this.#bits.deleteFirstPage();
    return this.#bits.count < count;
  }
}
