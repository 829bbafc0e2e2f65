// Measures how long this node has been waiting for its data disk (ADR 66). It follows one group of
// appends and one read at a time, so its cost does not depend on the load.

import { diskBytesPerMsMin, diskStallMs, tickLateMsMax } from "../../limits/limits.ts";
import { FixedDelay } from "../replication/replication.ts";

export interface DiskActivity {
  /** The log positions that the staged batches need the disk to reach. */
  readonly staged: { readonly written: number; readonly durable: number };
  readonly progress: { readonly written: number; readonly durable: number };
  /** Identifies the oldest pending read of a consumer or a producer state load, or is 0. */
  readonly oldestRead: number;
  /** A client can give a read so many parts that it takes seconds on a healthy disk. */
  readonly readProgress: number;
  readonly isWritable: boolean;
}

export class DiskWatch {
  /** How long the watched appends have been pending, and the oldest read has made no progress. */
  writeMs = 0;
  readMs = 0;
  /** What a sync takes besides the time for its bytes. */
  readonly sync = new FixedDelay();
  /** When the group commit in progress began, or null if no batch is known to wait for one. */
  #syncingSince: number | null = null;
  #fullMs = 0;
  /** The time that a busy disk needs for the watched appends. */
  #transferMs = 0;
  #written = 0;
  #durable = 0;
  #read = 0;
  #readProgress = 0;
  #tickedAt = 0;

  /** Whether an operation has been pending for so long that requests stop waiting for the disk. */
  get isStalled(): boolean {
    return Math.max(this.writeMs, this.readMs) >= diskStallMs;
  }

  /** The wait that load does not explain. Reads queue behind each other, so only a stall counts. */
  get waitMs(): number {
    const readMs = this.readMs >= diskStallMs ? this.readMs : 0;
    return Math.max(this.writeMs - this.#transferMs, readMs, this.#fullMs);
  }

  /** A sync has made `bytes` durable. If `isBusy`, batches wait for the next one, which starts at once. */
  onSynced(now: number, bytes: number, isBusy: boolean): void {
    this.sync.observe(now - (this.#syncingSince ?? now), bytes);
    this.#syncingSince = isBusy ? now : null;
  }

  /** Time beyond `intervalMs` since the last tick is a pause of this thread, and does not count. */
  tick(now: number, intervalMs: number, activity: DiskActivity): void {
    const { staged, progress, oldestRead, readProgress, isWritable } = activity;
    const elapsedMs = Math.min(now - this.#tickedAt, intervalMs + tickLateMsMax);
    this.#tickedAt = now;
    if (progress.durable < staged.durable) this.#syncingSince ??= now;
    this.#fullMs = isWritable ? 0 : this.#fullMs + elapsedMs;
    const isUnchanged = oldestRead === this.#read && readProgress === this.#readProgress;
    this.readMs = oldestRead !== 0 && isUnchanged ? this.readMs + elapsedMs : 0;
    this.#read = oldestRead;
    this.#readProgress = readProgress;
    if (progress.written < this.#written || progress.durable < this.#durable) {
      this.writeMs += elapsedMs;
      return;
    }
    this.writeMs = 0;
    this.#written = staged.written;
    this.#durable = staged.durable;
    const bytes = Math.max(staged.written - progress.written, staged.durable - progress.durable, 0);
    this.#transferMs = bytes / diskBytesPerMsMin;
  }
}
