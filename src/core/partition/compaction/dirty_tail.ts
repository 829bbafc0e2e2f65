// A leader's estimate of the uncompacted part of a partition.
//
// Kafka never cleans the active segment, so a consumer that is slightly behind sees every record.
// Partitions have no segments of their own here, so the leader keeps a roll point instead:
//
//   start            rolledTo              high watermark
//     | cleanable      | active              |

import type { Topic } from "../../metadata/metadata.ts";

export class DirtyTail {
  start: number;
  rolledTo: number;
  cleanableBytes = 0;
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
  advanceTo(start: number, highWatermark: number): void {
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

  /** Requires `start < end <= rolledTo`. */
  bytesBelow(end: number): number {
    return this.cleanableBytes * ((end - this.start) / (this.rolledTo - this.start));
  }

  /** Rolls by segment.bytes, segment.ms and max.compaction.lag.ms (KIP-354). */
  rollIfDue({ configs }: Topic, highWatermark: number, now: number): void {
    const isOld =
      now - this.#activeSince >= Math.min(configs.segmentMs, configs.maxCompactionLagMs);
    if (!isOld && this.activeBytes < configs.segmentBytes) return;
    this.rolledTo = highWatermark;
    this.cleanableBytes += this.activeBytes;
    this.cleanableSince = Math.min(this.cleanableSince, this.#activeSince);
    this.activeBytes = 0;
    this.#activeSince = Infinity;
  }
}
