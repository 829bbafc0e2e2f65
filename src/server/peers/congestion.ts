// Tells from TCP's measurements whether the path to a peer is full (ADR 430). Such a path drops several
// retransmissions in a row, and a connection is then silent for seconds although nothing has failed.
//
// Only a sample in which the peer has acknowledged new bytes counts. TCP also retransmits on a path that is
// blocked, and that must not look like a full one.

import type { SocketStatistics } from "../../storage/storage.ts";

/** A queue empties while TCP backs off, and fills again when it resumes. */
const memoryMs = 10_000;
/** A receiver may delay an acknowledgment by 40 ms, so a shorter wait is no sign of a queue. */
const queueMsMin = 45;
/** A path without a queue drops the excess at once. This is ten times the supported random loss. */
const lossRatioMin = 0.1;
const lossSegmentsMin = 40;

/** For one connection. */
export class Congestion {
  #ackedBytes = 0;
  #counted = { sentSegments: 0, retransmittedSegments: 0 };
  #fullUntil = -Infinity;

  /** Returns whether the path is full. `now` is monotonic, in ms. */
  observe(statistics: SocketStatistics, now: number): boolean {
    const { ackedBytes, roundTripMs, roundTripDeviationMs, roundTripMsMin } = statistics;
    if (ackedBytes > this.#ackedBytes) {
      this.#ackedBytes = ackedBytes;
      // A distant receiver may delay an acknowledgment by a round trip.
      const isQueued =
        roundTripMs + roundTripDeviationMs - roundTripMsMin >= Math.max(queueMsMin, roundTripMsMin);
      if (this.#countLosses(statistics) >= lossRatioMin || isQueued)
        this.#fullUntil = now + memoryMs;
    }
    return now < this.#fullUntil;
  }

  /** Returns the retransmitted part of the segments since the last count, or 0 while they are too few. */
  #countLosses({ sentSegments, retransmittedSegments }: SocketStatistics): number {
    // The kernel counts segments in 32 bits.
    const sent = (sentSegments - this.#counted.sentSegments) >>> 0;
    if (sent < lossSegmentsMin) return 0;
    const retransmitted = (retransmittedSegments - this.#counted.retransmittedSegments) >>> 0;
    this.#counted = { sentSegments, retransmittedSegments };
    return retransmitted / sent;
  }
}
