// Limits what a node copies in one direction, in batches and chunk files (ADR 156).

import { Throttle } from "./throttle.ts";

/** `punctuality` is an average over about this time. */
const punctualityWindowMs = 1000;
/** The least part of the repair rate that planned moves get, so that a drain ends under any load. */
const moveShareMin = 0.05;

export class RepairThrottle {
  private readonly repairs: Throttle;
  private readonly moves: Throttle;
  /** In bytes per millisecond. Null if planned moves share the rate of repairs. */
  private moveRate: number | null = null;
  /** The part of recent time, from 0 to 1, in which this thread was not late for a tick. */
  private punctuality = 1;

  constructor(bytesPerMs: number) {
    this.repairs = new Throttle(bytesPerMs);
    this.moves = new Throttle(bytesPerMs);
    this.moves.parent = this.repairs;
  }

  /** Bytes transferred since this process started. */
  get totalBytes(): number {
    return this.repairs.totalBytes + this.moves.totalBytes;
  }

  /** In bytes per millisecond. Planned moves without a rate of their own share that of repairs. */
  setRates(repairs: number, moves: number | null): void {
    this.repairs.bytesPerMs = repairs;
    this.moveRate = moves;
    this.moves.parent = moves === null ? this.repairs : null;
    this.updateMoveRate();
  }

  of(isPlannedMove: boolean): Throttle {
    return isPlannedMove ? this.moves : this.repairs;
  }

  /**
   * Of the `totalMs` since the last tick, the thread was late for `lateMs`. Late ticks mean that it is
   * short of CPU, and that client requests wait behind the batches that it copies. A lower rate also
   * means smaller responses, so the requests wait less even if the copying still takes all spare CPU.
   */
  recordLateness(lateMs: number, totalMs: number): void {
    if (totalMs <= 0) return;
    const weight = Math.min(1, totalMs / punctualityWindowMs);
    this.punctuality += weight * (1 - lateMs / totalMs - this.punctuality);
    this.updateMoveRate();
    // `tick` omits late time, which would leave an overloaded node only a fraction of the minimum.
    if (this.moveRate === null) this.moves.tick(lateMs);
  }

  /** Repairs get `punctuality` times their rate, so moves must slow down faster than that. */
  private updateMoveRate(): void {
    const { punctuality } = this;
    const share = Math.max(moveShareMin, punctuality * punctuality * punctuality);
    this.moves.bytesPerMs = this.moveRate ?? share * this.repairs.bytesPerMs;
  }

  tick(elapsedMs: number): void {
    this.repairs.tick(elapsedMs);
    this.moves.tick(elapsedMs);
  }
}
