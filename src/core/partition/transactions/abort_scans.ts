// Finds aborted transactions that the leader's index has evicted, by reading the log ahead of the
// consumer. A scan can start at any offset: a batch's outcome is the next marker of its producer.
//
// A scan that holds its limit of open and aborted transactions is *full*. It only follows the open
// ones to their markers, and the consumer continues with a new scan.

import { viewOf } from "../../../base/arrays.ts";
import { Attribute } from "../../../contracts/log/batch_summary.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { abortedPerPartitionMax, abortScansMax } from "../../../limits/limits.ts";
import { run } from "../../../base/steps.ts";
import type { ReadOutcome } from "../../../contracts/host/node_contract.ts";
import {
  batchAttributes,
  batchBaseOffset,
  batchEndOffset,
  batchesOf,
  batchProducerId,
} from "../../../wire/batch.ts";
import { readMarker } from "../../../wire/markers.ts";
import type { Environment } from "../environment.ts";
import type { Reads } from "../reads/reads.ts";
import { overlapping, type StableRange, TransactionIndex } from "./transaction_index.ts";

export interface ScannedLogs {
  readonly reads: Reads;
  highWatermarkOf(slot: Slot): Offset;
}

interface Scan {
  readonly slot: Slot;
  /** Whose read started it. */
  readonly owner: string;
  readonly from: number;
  readonly index: TransactionIndex;
  /** Where the next read starts. */
  next: number;
  /** Transactions that start at or above this offset are ignored. Infinite until the scan is full. */
  fullAt: number;
  /** The scan pauses once it knows every outcome below this offset. */
  target: number;
  isReading: boolean;
}

type Origin = Pick<Scan, "slot" | "owner">;

/** A full scan takes about 250 KB, which is not charged. All take at most an eighth of the pool's size. */
const poolBytesPerScan = 2_000_000;

export class AbortScans {
  /** Transactions per index, scans per node, and bytes per read. Simulations lower them. */
  limits = { aborted: abortedPerPartitionMax, scans: abortScansMax, readBytes: 4 * 1024 * 1024 };
  /** Total since this process started. */
  readBytes = 0;
  readonly #env: Environment;
  readonly #logs: ScannedLogs;
  readonly #onProgress: (slot: Slot) => void;
  /** Least recently used first. */
  readonly #scans = new Set<Scan>();

  constructor(env: Environment, logs: ScannedLogs, onProgress: (slot: Slot) => void) {
    this.#env = env;
    this.#logs = logs;
    this.#onProgress = onProgress;
  }

  /** Returns what is known from `from` on, or null if nothing is, and scans on toward `target`. */
  find(
    slot: Slot,
    from: number,
    target: number,
    lastStable: number,
    owner: string,
  ): StableRange | null {
    const covers = (each: Scan): boolean =>
      each.slot === slot && each.from <= from && from <= each.next && from < each.fullAt;
    const scan = this.#scans.values().find(covers) ?? this.#create(slot, from, owner);
    if (scan === null) return null;
    this.#scans.delete(scan);
    this.#scans.add(scan);
    scan.target = Math.max(scan.target, Math.min(target, lastStable));
    this.#resume(scan);
    const to = Math.min(stableEnd(scan), lastStable);
    if (to <= from) return null;
    return { from, to, lastStable, aborted: overlapping(scan.index.aborted, from, to) };
  }

  cancel(slot: Slot): void {
    for (const scan of this.#scans) if (scan.slot === slot) this.#scans.delete(scan);
  }

  #create(slot: Slot, from: number, owner: string): Scan | null {
    const affordable = Math.ceil(this.#env.budgets.state.capacity / poolBytesPerScan);
    if (this.#scans.size >= Math.min(this.limits.scans, affordable)) {
      const victim = this.#victimFor({ slot, owner });
      if (victim === undefined) return null;
      this.#scans.delete(victim);
    }
    const index = new TransactionIndex();
    const progress = { next: from, fullAt: Infinity, target: from, isReading: false };
    return { slot, owner, from, index, ...progress };
  }

  /**
   * An owner with the most scans gives way, or else a topic with the most among the scans of the same
   * owner. Either loses a running scan only to one that has far fewer.
   */
  #victimFor(wanted: Origin): Scan | undefined {
    const topicOf = ({ slot }: Origin): unknown => this.#env.image.slotTopic(slot);
    let scans = [...this.#scans];
    for (const keyOf of [({ owner }: Origin): unknown => owner, topicOf]) {
      const groups = Map.groupBy(scans, keyOf);
      const own = groups.get(keyOf(wanted)) ?? [];
      const countMax = groups.values().reduce((max, { length }) => Math.max(max, length), 0);
      if (countMax > own.length) {
        const largest = scans.filter((scan) => groups.get(keyOf(scan))?.length === countMax);
        const victim =
          largest.find(isPaused) ?? (countMax > own.length + 1 ? largest[0] : undefined);
        if (victim !== undefined) return victim;
      }
      scans = own;
    }
    return scans.find(isPaused);
  }

  #resume(scan: Scan): void {
    const { slot, next, target, fullAt } = scan;
    const limit = this.#logs.highWatermarkOf(slot);
    if (scan.isReading || next >= limit || stableEnd(scan) >= Math.min(target, fullAt)) return;
    scan.isReading = true;
    const part = { slot, offset: offset(next), limit, bytesMax: this.limits.readBytes };
    run(this.#logs.reads.readOne(part), (outcome) => this.#onRead(scan, outcome));
  }

  #onRead(scan: Scan, { records, nextOffset }: ReadOutcome): void {
    scan.isReading = false;
    // After an error, the consumer's next fetch tries again.
    if (!this.#scans.has(scan) || records.byteLength === 0) return;
    // Compaction removes markers.
    if (scan.next < this.#env.image.tailStartOf(scan.slot)) return void this.#scans.delete(scan);
    this.readBytes += records.byteLength;
    for (const batch of batchesOf(records)) this.#replay(scan, batch);
    scan.next = nextOffset;
    this.#resume(scan);
    this.#onProgress(scan.slot);
  }

  #replay(scan: Scan, batch: Uint8Array): void {
    const view = viewOf(batch);
    if ((batchAttributes(view, 0) & Attribute.transactional) === 0) return;
    const base = batchBaseOffset(view, 0);
    const marker = readMarker(batch, 0);
    const { index } = scan;
    if (marker !== null) return index.recordMarker(marker, base);
    if (base >= scan.fullAt) return;
    index.recordBatch(batchProducerId(view, 0), base, this.#env.wall);
    // A marker never adds to this sum.
    if (index.open.size + index.aborted.length >= this.limits.aborted)
      scan.fullAt = batchEndOffset(view, 0);
  }
}

function isPaused({ isReading }: Scan): boolean {
  return !isReading;
}

function stableEnd({ index, next, fullAt }: Scan): number {
  return index.lastStable(Math.min(next, fullAt));
}
