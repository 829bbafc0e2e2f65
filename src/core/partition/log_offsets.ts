// Leader epoch, log end offset and high watermark of the partitions that this node leads. They are
// columns indexed by slot, so an idle partition needs no object.
//
// Invariants while a partition is open: high watermark <= log end offset; neither decreases; offsets
// are assigned without gaps. The leader epoch never decreases.

import { f64At, ensureCapacity, i32At, u8At } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import { type LeaderEpoch, leaderEpoch, type Offset, offset, type Slot } from "../../base/ids.ts";

export class LogOffsets {
  #isOpen = new Uint8Array(0);
  #epoch = new Int32Array(0);
  #end = new Float64Array(0);
  #highWatermark = new Float64Array(0);

  /** Makes the slots below `count` addressable. */
  reserve(count: number): void {
    this.#isOpen = ensureCapacity(this.#isOpen, count);
    this.#epoch = ensureCapacity(this.#epoch, count);
    this.#end = ensureCapacity(this.#end, count);
    this.#highWatermark = ensureCapacity(this.#highWatermark, count);
  }

  isOpen(slot: Slot): boolean {
    return u8At(this.#isOpen, slot) === 1;
  }
  epochOf(slot: Slot): LeaderEpoch {
    return leaderEpoch(i32At(this.#epoch, slot));
  }
  endOf(slot: Slot): Offset {
    return offset(f64At(this.#end, slot));
  }
  highWatermarkOf(slot: Slot): Offset {
    return offset(f64At(this.#highWatermark, slot));
  }

  /** Starts leading at `end`, below which everything is committed. */
  open(slot: Slot, epoch: LeaderEpoch, end: Offset): void {
    assert(!this.isOpen(slot), "only a closed partition opens");
    assert(epoch > this.epochOf(slot), "an epoch opens once");
    this.#isOpen[slot] = 1;
    this.#epoch[slot] = epoch;
    this.#end[slot] = end;
    this.#highWatermark[slot] = end;
  }

  bump(slot: Slot, epoch: LeaderEpoch): void {
    assert(this.isOpen(slot), "only an open partition continues in a new epoch");
    assert(epoch >= this.epochOf(slot), "the leader epoch never decreases");
    this.#epoch[slot] = epoch;
  }

  close(slot: Slot): void {
    this.#isOpen[slot] = 0;
  }

  /** Prepares the slot for another partition. */
  reset(slot: Slot): void {
    assert(!this.isOpen(slot), "only the slot of a closed partition is reused");
    for (const column of [this.#epoch, this.#end, this.#highWatermark]) column[slot] = 0;
  }

  /** Assigns `count` offsets and returns the first. */
  assign(slot: Slot, count: number): Offset {
    assert(this.isOpen(slot), "only an open partition assigns offsets");
    const base = this.endOf(slot);
    this.#end[slot] = offset(base + count);
    return base;
  }

  commit(slot: Slot, base: Offset, end: Offset): void {
    assert(this.isOpen(slot), "only an open partition commits");
    assert(base === this.highWatermarkOf(slot), "batches commit in offset order");
    assert(end <= this.endOf(slot), "the high watermark does not pass the log end offset");
    this.#highWatermark[slot] = end;
  }
}
