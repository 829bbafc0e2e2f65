// Records what clients sent and observed, and checks it against what the log contains. It does no
// I/O, so history.test.ts can plant violations.
//
// Invariants of a partition after any fault:
// - A record that was acknowledged or consumed is at its offset, unchanged.
// - A record with an unknown outcome appears at most once, intact and in send order.
// - A rejected record is absent. A record that was absent after its producer stopped stays absent.
// - Offsets are contiguous from the log start offset to the high watermark, and the log start
//   offset never exceeds what DeleteRecords requested.
//
// A committed offset is the last acknowledged one, or a later one with an unknown outcome.

import type { StoredRecord } from "./kafka/batch.ts";
import { sequenceOf, type Source } from "../cluster/chaos/payload.ts";

export interface Violations {
  /** Acknowledged or consumed records that are missing. */
  lost: number;
  /** Records whose bytes changed, or offsets whose record changed. */
  wrong: number;
  /** Offsets between the log start offset and the high watermark that hold nothing. */
  gaps: number;
  /** Records that appear twice. */
  duplicated: number;
  /** Records stored after one that was sent later. */
  reordered: number;
  /** Committed offsets that went back or vanished. */
  committedLost: number;
  /** Valid requests that failed with a non-retriable error. */
  rejected: number;
}

export function noViolations(): Violations {
  return {
    lost: 0,
    wrong: 0,
    gaps: 0,
    duplicated: 0,
    reordered: 0,
    committedLost: 0,
    rejected: 0,
  };
}

/** Only the first violations are described. The rest are just counted. */
const messagesMax = 20;

export class Verdict {
  readonly violations = noViolations();
  readonly messages: string[] = [];

  addViolation(kind: keyof Violations, message: string, count = 1): void {
    if (count === 0) return;
    this.violations[kind] += count;
    if (this.messages.length < messagesMax) this.messages.push(`${kind}: ${message}`);
  }

  get clean(): boolean {
    return Object.values(this.violations).every((count) => count === 0);
  }
}

export interface SentBatch {
  readonly first: number;
  readonly count: number;
}

/** The contents of a partition, from its log start offset. */
export interface PartitionContents {
  readonly logStart: number;
  readonly highWatermark: number;
  readonly records: readonly StoredRecord[];
}

type Outcome = "unknown" | "rejected" | "absent" | "placed";

export class PartitionHistory {
  readonly source: Source;
  readonly #verdict: Verdict;
  /** By sequence number. */
  readonly #outcomes: Outcome[] = [];
  /** Sequence number by offset, where it is known. */
  readonly #placed = new Map<number, number>();
  readonly #offsetOf = new Map<number, number>();
  #pending: SentBatch[] = [];
  /** The highest log start offset requested with DeleteRecords. */
  requestedLogStart = 0;
  acked = 0;

  constructor(source: Source, verdict: Verdict) {
    this.source = source;
    this.#verdict = verdict;
  }

  get #name(): string {
    return `${this.source.topic}/${this.source.partition}`;
  }

  /** Unacknowledged batches in send order. An idempotent producer retries them. */
  get pending(): readonly SentBatch[] {
    return this.#pending;
  }

  get unknown(): number {
    return this.#pending.reduce((sum, batch) => sum + batch.count, 0);
  }

  /** Call before sending, because the records may be in the log from then on. */
  recordSend(count: number): SentBatch {
    const batch = { first: this.#outcomes.length, count };
    for (let index = 0; index < count; index += 1) this.#outcomes.push("unknown");
    this.#pending.push(batch);
    return batch;
  }

  /**
   * Call after a full read with no request in flight. Pending records that were not found and will
   * not be retried must never appear.
   */
  abandonPending(): void {
    for (const batch of this.#pending) {
      for (let index = batch.first; index < batch.first + batch.count; index += 1) {
        if (this.#outcomes[index] === "unknown") this.#outcomes[index] = "absent";
      }
    }
    this.#pending = [];
  }

  #removePending(batch: SentBatch): void {
    this.#pending = this.#pending.filter((each) => each.first !== batch.first);
  }

  recordAck(batch: SentBatch, baseOffset: number): void {
    this.#removePending(batch);
    this.acked += batch.count;
    for (let index = 0; index < batch.count; index += 1) {
      this.#place(baseOffset + index, batch.first + index);
    }
  }

  recordRejection(batch: SentBatch, message: string): void {
    this.#removePending(batch);
    this.#verdict.addViolation("rejected", `${this.#name} batch at ${batch.first}: ${message}`);
    this.#outcomes.fill("rejected", batch.first, batch.first + batch.count);
  }

  /** Records that `sequence` is stored at `offset`. */
  #place(offset: number, sequence: number): void {
    const before = this.#placed.get(offset);
    const elsewhere = this.#offsetOf.get(sequence);
    if (before !== undefined && before !== sequence) {
      this.#verdict.addViolation("wrong", `${this.#name}@${offset} was ${before}, now ${sequence}`);
    } else if (elsewhere !== undefined && elsewhere !== offset) {
      this.#verdict.addViolation(
        "duplicated",
        `${this.#name} ${sequence} at ${elsewhere} and ${offset}`,
      );
    } else if (this.#outcomes[sequence] === undefined) {
      this.#verdict.addViolation(
        "wrong",
        `${this.#name}@${offset} is ${sequence}, which was never sent`,
      );
    } else if (this.#outcomes[sequence] === "rejected" || this.#outcomes[sequence] === "absent") {
      const message = `${this.#name}@${offset} is ${sequence}, which was ${this.#outcomes[sequence]}`;
      this.#verdict.addViolation("wrong", message);
    } else {
      this.#outcomes[sequence] = "placed";
      this.#placed.set(offset, sequence);
      this.#offsetOf.set(sequence, offset);
    }
  }

  /** Checks a consumed record. Returns its sequence number if its bytes are correct. */
  recordRead(stored: StoredRecord): number | undefined {
    const sequence = sequenceOf(this.source, stored);
    if (typeof sequence === "string") {
      this.#verdict.addViolation("wrong", `${this.#name}@${stored.offset}: ${sequence}`);
      return undefined;
    }
    this.#place(stored.offset, sequence);
    return sequence;
  }

  /** Checks a full read of the partition. */
  check(contents: PartitionContents): void {
    const { logStart, highWatermark, records } = contents;
    if (logStart > this.requestedLogStart) {
      const message = `${this.#name} starts at ${logStart}, requested ${this.requestedLogStart}`;
      this.#verdict.addViolation("gaps", message, logStart - this.requestedLogStart);
    }
    const present = new Set<number>();
    let expected = logStart;
    let lastSequence = -1;
    for (const stored of records) {
      if (stored.offset !== expected) {
        const message = `${this.#name}: expected offset ${expected}, got ${stored.offset}`;
        this.#verdict.addViolation("gaps", message, Math.max(1, stored.offset - expected));
      }
      expected = stored.offset + 1;
      present.add(stored.offset);
      const sequence = this.recordRead(stored);
      if (sequence === undefined) continue;
      if (sequence <= lastSequence) {
        const message = `${this.#name}@${stored.offset} is ${sequence}, after ${lastSequence}`;
        this.#verdict.addViolation("reordered", message);
      }
      lastSequence = sequence;
    }
    if (expected < highWatermark) {
      const message = `${this.#name} ends at ${expected}, the high watermark is ${highWatermark}`;
      this.#verdict.addViolation("gaps", message, highWatermark - expected);
    }
    this.#checkNothingLost(present);
  }

  #checkNothingLost(present: ReadonlySet<number>): void {
    const missing: number[] = [];
    for (const [offset, sequence] of this.#placed) {
      if (present.has(offset)) continue;
      // Count a lost record only once. Records below the requested log start offset are not lost.
      this.#placed.delete(offset);
      this.#offsetOf.delete(sequence);
      if (offset >= this.requestedLogStart) missing.push(offset);
    }
    const [first] = missing;
    if (first === undefined) return;
    const message = `${this.#name} ${missing.length} records from ${first} to ${missing.at(-1)}`;
    this.#verdict.addViolation("lost", message, missing.length);
  }
}

/** Committed offsets of one group and partition. */
export class CommitHistory {
  readonly #name: string;
  readonly #verdict: Verdict;
  #acknowledged = -1;
  #attempts: number[] = [];
  acked = 0;

  constructor(name: string, verdict: Verdict) {
    this.#name = name;
    this.#verdict = verdict;
  }

  /** The acknowledged offset, -1 = none. */
  get position(): number {
    return this.#acknowledged;
  }

  recordSend(offset: number): void {
    this.#attempts.push(offset);
  }

  recordAck(offset: number): void {
    this.acked += 1;
    this.#acknowledged = offset;
    // Commits on one connection are ordered, so earlier attempts can no longer take effect.
    this.#attempts = this.#attempts.slice(this.#attempts.indexOf(offset) + 1);
  }

  /** Checks the result of OffsetFetch (-1 for none) and adopts it as the expected offset. */
  check(offset: number, metadata: string | null): void {
    const allowed = offset === this.#acknowledged || this.#attempts.includes(offset);
    if (!allowed) {
      const message = `${this.#name} has ${offset}, acknowledged is ${this.#acknowledged}`;
      this.#verdict.addViolation("committedLost", message);
    } else if (offset >= 0 && metadata !== commitMetadata(offset)) {
      this.#verdict.addViolation("wrong", `${this.#name} metadata "${metadata}" at ${offset}`);
    }
    this.#acknowledged = offset;
    this.#attempts = [];
  }
}

/** The metadata string that goes with a committed offset. */
export function commitMetadata(offset: number): string {
  return `position ${offset}`;
}
