// The leader's view of one follower's replication progress. The states are:
//
//   probe      the match point is unknown, so one append is sent at a time
//   replicate  appends are pipelined up to the in-flight window
//   snapshot   the needed entries are compacted, so snapshot chunks are sent one at a time
//
// Invariants: match < next, only `restartAt` lowers match, and the window is empty outside replicate.

import { assert } from "../../base/assert.ts";
import type { Index } from "./contract.ts";

interface InFlight {
  readonly last: Index;
  readonly bytes: number;
}

export class Progress {
  state: "probe" | "replicate" | "snapshot" = "probe";
  /** The follower's log is durable and matches up to here. Raised by an accepted append-reply. */
  match: Index = 0;
  /** The follower has the log up to here in memory. Raised by a receipt, reset by a failed probe. */
  received: Index = 0;
  /** Where the next append begins. */
  next: Index;
  /** True while a probe is in flight. Cleared by a rejection, or the reply to a later heartbeat. */
  isProbeInFlight = false;
  inFlight: InFlight[] = [];
  inFlightBytes = 0;
  /** The index of the snapshot being sent. */
  snapshotIndex: Index = 0;
  position = 0;
  chunkSentAt = 0;
  /** The commit index in the last append sent. */
  sentCommit: Index = 0;
  /** Set by an append-reply or heartbeat-reply, and cleared by each quorum check. */
  isRecentlyActive = true;
  /** The highest round in a heartbeat-reply. */
  round = 0;
  /** The leader's round when it last sent a probe or a chunk, and entries for a repair. */
  sentRound = -1;
  repairRound = -1;

  constructor(next: Index) {
    this.next = next;
  }

  /**
   * Whether a message of that round has reached the follower or never will, because a later heartbeat has.
   * Until then it may be in transit on a slow link, and a second copy would only delay it (ADR 360).
   */
  isPast(sentRound: number): boolean {
    return this.round > sentRound;
  }

  becomeProbe(): void {
    this.state = "probe";
    this.next = Math.max(this.match, this.received) + 1;
    this.isProbeInFlight = false;
    this.#clearWindow();
  }

  /** Forgets what the follower has acknowledged, and probes whether its log matches up to `index`. */
  restartAt(index: Index): void {
    this.match = 0;
    this.received = 0;
    this.becomeProbe();
    this.next = index + 1;
  }

  becomeReplicate(): void {
    this.state = "replicate";
    this.next = Math.max(this.match, this.received) + 1;
    this.#clearWindow();
  }

  becomeSnapshot(index: Index): void {
    this.state = "snapshot";
    this.snapshotIndex = index;
    this.position = 0;
    this.#clearWindow();
  }

  #clearWindow(): void {
    this.inFlight = [];
    this.inFlightBytes = 0;
  }

  /** Adds an append to the in-flight window. */
  trackSent(last: Index, bytes: number): void {
    assert(last >= this.next, "a tracked append has entries");
    this.next = last + 1;
    this.inFlight.push({ last, bytes });
    this.inFlightBytes += bytes;
  }

  /** Merges the appends up to `index` into one. Their bytes stay in the window until they sync. */
  onReceipt(index: Index): void {
    this.received = Math.max(this.received, index);
    if (this.state === "probe") this.becomeReplicate();
    const merged = this.inFlight.filter(({ last }) => last <= index);
    const last = merged.at(-1)?.last;
    if (last === undefined) return;
    const bytes = merged.reduce((sum, each) => sum + each.bytes, 0);
    this.inFlight.splice(0, merged.length, { last, bytes });
  }

  /** Frees the window up to `index`. Returns true if `match` advanced. */
  acknowledge(index: Index): boolean {
    let count = 0;
    for (const each of this.inFlight) {
      if (each.last > index) break;
      this.inFlightBytes -= each.bytes;
      count += 1;
    }
    this.inFlight.splice(0, count);
    if (index <= this.match) return false;
    this.match = index;
    this.next = Math.max(this.next, index + 1);
    return true;
  }
}
