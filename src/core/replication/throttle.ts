// A token bucket. A transfer's size is known only afterward, so the credit may become negative.

/** Credit accumulates for at most this long. */
const burstMs = 100;

export class Throttle {
  bytesPerMs: number;
  /** Bytes transferred since this process started. */
  totalBytes = 0;
  /** A second limit, which this throttle's transfers share with others. */
  parent: Throttle | null = null;
  private credit = 0;

  constructor(bytesPerMs: number) {
    this.bytesPerMs = bytesPerMs;
  }

  get hasCredit(): boolean {
    return this.credit >= 0 && this.parent?.hasCredit !== false;
  }

  /** The largest transfer that causes no noticeable pause. */
  get burstBytes(): number {
    return Math.ceil(burstMs * this.bytesPerMs);
  }

  tick(elapsedMs: number): void {
    this.credit = Math.min(this.credit + elapsedMs * this.bytesPerMs, this.burstBytes);
  }

  /** Records a transfer, which uses at least `costMin` bytes of credit. */
  take(bytes: number, costMin = 0): void {
    this.totalBytes += bytes;
    this.credit -= Math.max(bytes, costMin);
    this.parent?.take(0, Math.max(bytes, costMin));
  }
}
