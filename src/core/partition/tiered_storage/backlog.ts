// A leader's account of the committed records that are not uploaded yet.

export class Backlog {
  /** The size of the batches from `countedFrom` on. It is exact, so retention can rely on it. */
  countedBytes = 0;
  /** Earlier records were appended before this leader began to count. */
  countedFrom: number;
  /** When the oldest record was appended, or found, in monotonic ms. Infinite if there is none. */
  since = Infinity;
  /** Offsets below this one are due, however few they are. */
  dueTo: number;

  constructor(highWatermark: number) {
    this.countedFrom = highWatermark;
    this.dueTo = highWatermark;
  }

  append(bytes: number, now: number): void {
    this.countedBytes += bytes;
    this.since = Math.min(this.since, now);
  }

  /** Accounts for an upload up to `end` that contained `bytes` of the counted batches. */
  onUploaded(end: number, bytes: number): void {
    this.countedBytes -= bytes;
    this.countedFrom = Math.max(this.countedFrom, end);
  }

  /** Counts afresh if a trim or compaction has moved the remote end, by an unknown size. */
  update(remoteEnd: number, highWatermark: number, now: number): void {
    if (remoteEnd > this.countedFrom) {
      this.countedFrom = highWatermark;
      this.countedBytes = 0;
    }
    this.since = remoteEnd < highWatermark ? Math.min(this.since, now) : Infinity;
  }
}
