// A leader's estimate of the uncompacted part of a partition.
//
// Kafka never cleans the active segment, so a consumer that is slightly behind sees every record.
// Partitions have no segments of their own here, so the leader keeps a roll point instead:
//
//   start            rolledTo              high watermark
//     | cleanable      | active              |
//
// Invariants: start <= rolledTo <= high watermark, and none of them decreases. The sizes only decide
// when to clean, so an error in them loses no record.

import { assert } from "../../../base/assert.ts";
import { coordinatorSegmentMsMax } from "../../../limits/limits.ts";
import type { Topic } from "../../metadata/metadata.ts";

export class DirtyTail {
  /** The end of the compacted or deleted records. Raised by `advanceTo`. */
  start: number;
  /** The end of the cleanable records. Raised by `rollIfDue`, and by `advanceTo` to keep up. */
  rolledTo: number;
  /** The size of [start, rolledTo). */
  cleanableBytes = 0;
  /** The size of the committed records from `rolledTo` on. Raised by `append`. */
  activeBytes = 0;
  /** The sizes are extrapolated from offsets, so they can be wrong by any factor. */
  isExtrapolated = false;
  /** The end of the records that earlier leaders appended, until `inherit` accounts for them. */
  inheritedTo: number;
  /** When the oldest cleanable and the oldest active record were appended, in monotonic ms. */
  cleanableSince = Infinity;
  #activeSince = Infinity;

  constructor(start: number, end: number) {
    this.start = start;
    this.rolledTo = start;
    this.inheritedTo = end;
  }

  /** When the oldest uncompacted record was appended, in monotonic ms, or Infinity. */
  get dirtySince(): number {
    return Math.min(this.cleanableSince, this.#activeSince);
  }

  append(bytes: number, now: number): void {
    this.activeBytes += bytes;
    this.#activeSince = Math.min(this.#activeSince, now);
  }

  inherit(bytes: number, since: number): void {
    this.append(bytes, since);
    this.inheritedTo = 0;
    this.isExtrapolated = true;
  }

  /** Accounts for a pass or a trim, assuming that all offsets have the same size. */
  advanceTo(tailStart: number, highWatermark: number): void {
    // A deposed leader can learn of its successor's pass before it steps down.
    const start = Math.min(tailStart, highWatermark);
    if (start <= this.start) return;
    this.isExtrapolated ||= start !== this.rolledTo;
    if (start > this.rolledTo) {
      this.activeBytes *= (highWatermark - start) / (highWatermark - this.rolledTo);
      this.rolledTo = start;
    }
    this.cleanableBytes -= this.bytesBelow(start);
    if (start === this.rolledTo) this.cleanableSince = Infinity;
    this.start = start;
  }

  /** Replaces the extrapolated sizes. `activeError` keeps what was appended while measuring. */
  correct(cleanableBytes: number, activeError: number): void {
    this.cleanableBytes = cleanableBytes;
    this.activeBytes += activeError;
    this.isExtrapolated = false;
  }

  /** The cleanable records that remain were appended at `since` or later. */
  postpone(since: number): void {
    this.cleanableSince = Math.max(this.cleanableSince, since);
  }

  bytesBelow(end: number): number {
    assert(this.start < end && end <= this.rolledTo, "only rolled records are cleanable");
    return this.cleanableBytes * ((end - this.start) / (this.rolledTo - this.start));
  }

  /** Rolls by segment.bytes, segment.ms and `lagMs`, the longest wait for a pass (KIP-354). */
  rollIfDue({ configs, internal }: Topic, highWatermark: number, now: number, lagMs: number): void {
    assert(this.rolledTo <= highWatermark, "only committed records are rolled");
    const segmentMs = Math.min(configs.segmentMs, internal ? coordinatorSegmentMsMax : Infinity);
    const isOld = now - this.#activeSince >= Math.min(segmentMs, lagMs);
    if (!isOld && this.activeBytes < configs.segmentBytes) return;
    this.rolledTo = highWatermark;
    this.cleanableBytes += this.activeBytes;
    this.cleanableSince = Math.min(this.cleanableSince, this.#activeSince);
    this.activeBytes = 0;
    this.#activeSince = Infinity;
  }
}
