// Detects delayed messages from transaction coordinators. Without KIP-890's epoch bump, consecutive
// transactions have the same producer epoch, so two races are possible:
//
//   1. The coordinator resends a marker, and the first one commits.
//   2. The producer's next transaction writes to the partition.
//   3. The resent marker arrives, and would end the wrong transaction.
//
//   1. The coordinator verifies a partition, and its response is delayed.
//   2. The producer aborts, and the marker is written.
//   3. The response arrives, and the batch would open a transaction that never ends.
//
// Each message carries an offset in the coordinator's log, and is stale if a message of the other
// kind had a higher one. Memory suffices, because a message is valid in only one leader epoch.

/** How long offsets are kept at least. No connection holds a message back for that long. */
const retentionMs = 15 * 60_000;

interface Offsets {
  marker: number;
  verification: number;
}

export class MessageOrder {
  /** By producer id. An entry that is unused for a whole generation is dropped. */
  #current = new Map<number, Offsets>();
  #previous = new Map<number, Offsets>();
  #rotateAt = 0;

  /** Records a message. Returns false if it is stale. */
  admit(kind: keyof Offsets, producerId: number, stateOffset: number): boolean {
    const seen = this.#current.get(producerId) ??
      this.#previous.get(producerId) ?? { marker: 0, verification: 0 };
    this.#current.set(producerId, seen);
    seen[kind] = Math.max(seen[kind], stateOffset);
    return stateOffset >= (kind === "marker" ? seen.verification : seen.marker);
  }

  tick(now: number): void {
    if (now < this.#rotateAt) return;
    this.#rotateAt = now + retentionMs;
    this.#previous = this.#current;
    this.#current = new Map();
  }
}
