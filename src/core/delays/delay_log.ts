// How the leader of a delay partition reads and extends its log.

import { noBytes, viewOf } from "../../base/arrays.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { offset, type Slot } from "../../base/ids.ts";
import { type Signal, type Steps, waitFor } from "../../base/steps.ts";
import type { ReadOutcome } from "../../contracts/host/node_contract.ts";
import type { Budget } from "../../limits/budget.ts";
import { nodeOwner } from "../../limits/memory_plan.ts";
import { batchesOf, batchRecordsCount } from "../../wire/batch.ts";
import type { Topic } from "../metadata/metadata.ts";
import type { RecordScan } from "../partition/partition.ts";
import { type DelayHost, whenEndCommitted } from "./delay_host.ts";
import type { DelayMemory } from "./delay_memory.ts";
import type { Page } from "./pages.ts";

/** Simulations lower them. */
export const defaultLimits = {
  /** Small batches share a page up to this size, and moved records get batches of this size. */
  pageBytes: 32 * 1024,
  readBytes: 1024 * 1024,
  stepBytes: 1024 * 1024,
  /** The records that are sorted together, with their overhead in memory. */
  runBytes: 8 * 1024 * 1024,
  /** The log grows by about this much between two checkpoints. */
  checkpointBytes: 4 * 1024 * 1024,
  /** A bound for the window of each partition. */
  windowBytes: Infinity,
  maintenanceMs: 1000,
};

/** What the delay partitions of a node share. */
export interface SharedDelays {
  readonly limits: typeof defaultLimits;
  readonly memory: DelayMemory;
  readonly ticked: Signal;
  /** Counts the running listings. */
  readonly listings: Budget;
  /** Gives the partition ticks again. */
  wake(slot: Slot): void;
}

export class DelayLog {
  readonly host: DelayHost;
  readonly shared: SharedDelays;
  readonly slot: Slot;
  readonly topic: Topic;
  readonly targetName: string;
  /** Why the last read or step failed, or null. */
  failure: string | null = null;
  isDropped = false;
  readonly #scan: RecordScan;

  constructor(host: DelayHost, shared: SharedDelays, slot: Slot, topic: Topic, targetName: string) {
    this.host = host;
    this.shared = shared;
    this.slot = slot;
    this.topic = topic;
    this.targetName = targetName;
    this.#scan = this.openScan(nodeOwner);
  }

  /** Whether this node still leads the partition. Its waits can fail before it is dropped. */
  get isCurrent(): boolean {
    return !this.isDropped && this.host.partitions.isOpen(this.slot);
  }

  get target(): Topic | undefined {
    return this.host.image.topicByName(this.targetName);
  }

  /** The target, unless it is still being copied from another cluster or from the bucket. */
  get writableTarget(): Topic | undefined {
    const { target } = this;
    const isCopy = this.topic.isMirrored || target?.isMirrored || this.host.image.isRestoring;
    return isCopy ? undefined : target;
  }

  /** The largest batch that both topics accept. */
  get batchBytesMax(): number {
    return Math.min(this.topic.maxMessageBytes, this.target?.maxMessageBytes ?? Infinity);
  }

  /** `owner` is charged for the reads. */
  openScan(owner: string): RecordScan {
    return this.host.partitions.scans.open(this.slot, owner, () => !this.isDropped);
  }

  /** Returns the first batches of [from, limit), which are valid until the next wait. It never gives up. */
  *read(
    from: number,
    limit: number,
    bytesMax = this.shared.limits.readBytes,
    scan = this.#scan,
  ): Steps<ReadOutcome> {
    const { partitions } = this.host;
    const { slot } = this;
    while (limit > partitions.highWatermarkOf(slot)) yield* this.shared.ticked.wait();
    for (;;) {
      const start = Math.max(from, partitions.logStartOf(slot));
      if (start >= limit) return { status: "ok", records: noBytes, nextOffset: offset(limit) };
      const read = yield* scan.read({ from: start, limit, bytesMax, skipsAborted: true });
      const hasFailed = read.nextOffset <= start;
      this.failure = hasFailed ? `offset ${start} of ${this.topic.name} cannot be read` : null;
      if (!hasFailed) return read;
    }
  }

  /** Returns the batches of adjacent pages, which are valid until the next wait. */
  *readPages(pages: readonly Page[], scan = this.#scan): Steps<Uint8Array[]> {
    const start = pages[0]?.start ?? 0;
    const end = pages.at(-1)?.end ?? 0;
    const bytesMax = Math.min(sizeOf(pages), this.shared.limits.readBytes);
    const batches: Uint8Array[] = [];
    for (let at = start; at < end;) {
      const { records, nextOffset } = yield* this.read(at, end, bytesMax, scan);
      at = nextOffset;
      for (const batch of batchesOf(at < end ? new Uint8Array(records) : records))
        batches.push(batch);
    }
    return batches;
  }

  /** Requires that `checkAppend` has allowed the batch. */
  append(batch: Uint8Array, owner: string, committed: () => void = () => {}): void {
    const { partitions } = this.host;
    const count = batchRecordsCount(viewOf(batch), 0);
    partitions.append(this.slot, batch, count, -1, { committed, failed: () => {} }, count, owner);
    partitions.producers.onAppended(this.slot, batch.length);
  }

  /**
   * Whether the leader may append what no delivery needs. A pause keeps the log's end still for a mirror.
   */
  get canRewrite(): boolean {
    const { partitions, settings } = this.host;
    return (
      this.writableTarget?.configs.isDelayPaused === false &&
      !partitions.disk.isNearlyFull(settings.segmentBytes)
    );
  }

  /** Appends such a batch if that is possible now, and returns whether it was. */
  tryAppend(batch: Uint8Array): boolean {
    const code = this.host.partitions.checkAppend(this.slot, batch.length);
    if (!this.canRewrite || code !== ErrorCode.NONE) return false;
    this.append(batch, nodeOwner);
    return true;
  }

  /** Waits until all that the log has now is committed, or the leadership has ended. */
  *committed(): Steps {
    yield* waitFor((done) => whenEndCommitted(this.host, this.slot, done));
  }
}

export function sizeOf(pages: readonly Page[]): number {
  return pages.reduce((sum, { bytes }) => sum + bytes, 0);
}
