// Limits what a node copies in one direction, in batches and chunk files (ADR 156).

import { Throttle } from "./throttle.ts";

export class RepairThrottle {
  private readonly repairs: Throttle;
  private readonly moves = new Throttle(0);
  private hasMoveRate = false;

  constructor(bytesPerMs: number) {
    this.repairs = new Throttle(bytesPerMs);
  }

  /** Bytes transferred since this process started. */
  get totalBytes(): number {
    return this.repairs.totalBytes + this.moves.totalBytes;
  }

  /** In bytes per millisecond. Planned moves without a rate of their own share that of repairs. */
  setRates(repairs: number, moves: number | null): void {
    this.repairs.bytesPerMs = repairs;
    this.moves.bytesPerMs = moves ?? repairs;
    this.hasMoveRate = moves !== null;
  }

  of(isPlannedMove: boolean): Throttle {
    return isPlannedMove && this.hasMoveRate ? this.moves : this.repairs;
  }

  tick(elapsedMs: number): void {
    this.repairs.tick(elapsedMs);
    this.moves.tick(elapsedMs);
  }
}
