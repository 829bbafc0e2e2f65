// Estimates the part of an operation's duration that does not depend on its size, such as the sync of
// a disk or the round trip of a network. A queue must not count as such a delay, or a node would
// respond to a long queue by admitting more.
//
// An operation of `ms` shows that the fixed delay is at most `ms`, and at least what remains after
// its bytes at a very low rate. The estimate changes only as far as those bounds require.

/**
 * Anything slower counts as a fixed delay, which only lets the write window grow to its limit. So a caller that
 * can measure the time of a transfer leaves that out.
 */
const bytesPerMsMin = 8 * 1024;

export class FixedDelay {
  private estimateMs = Infinity;
  /** The size of the operation that took `estimateMs`, and the highest rate of any operation. */
  private estimateBytes = 0;
  private bytesPerMs = bytesPerMsMin;
  /** The lower bounds of the last two operations. One stall must not raise the estimate. */
  private lastMs = 0;
  private secondLastMs = 0;

  /** 0 before the first operation. */
  get ms(): number {
    if (this.estimateMs === Infinity) return 0;
    // Under a load of only large batches, even the fastest operation was mostly its bytes.
    return Math.max(0, Math.round(this.estimateMs - this.estimateBytes / this.bytesPerMs));
  }

  observe(ms: number, bytes: number): void {
    const lowerMs = Math.floor(ms - bytes / bytesPerMsMin);
    const provenMs = Math.min(lowerMs, this.lastMs, this.secondLastMs);
    if (ms < this.estimateMs) [this.estimateMs, this.estimateBytes] = [ms, bytes];
    else if (provenMs > this.ms) [this.estimateMs, this.estimateBytes] = [provenMs, 0];
    this.bytesPerMs = Math.max(this.bytesPerMs, bytes / Math.max(1, ms));
    this.secondLastMs = this.lastMs;
    this.lastMs = lowerMs;
  }
}
