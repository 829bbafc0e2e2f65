// Applies retention.ms and retention.bytes to the tails of the partitions that this node leads (ADR 115).
// The cleaner and the uploader apply them to the chunks before a tail.
//
//   span_reads.ts          the times and sizes of the committed log, from the replicas' indexes
//   size_count.ts          the count for retention.bytes
//   holds.ts               keeps the unfinished jobs of queues
//   trim_proposals.ts      commits the new log start offsets, unless their reasons no longer hold
//
// Invariant: nothing is deleted at or after the first record that must be kept.

import { viewOf } from "../../../base/arrays.ts";
import { type Offset, offset, type Slot, slot as slotOf } from "../../../base/ids.ts";
import { portionOf } from "../../../limits/portions.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { RetentionLimits } from "../../../contracts/host/commands.ts";
import { batchBaseOffset, batchMaxTimestamp } from "../../../wire/batch.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { rejectDeletion } from "../deletion_checks.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { Reads } from "../reads/reads.ts";
import type { ClusterClock } from "../cluster_clock.ts";
import type { RetentionHolds } from "./holds.ts";
import { SizeCount } from "./size_count.ts";
import type { SpanReads } from "./span_reads.ts";

/** A topic that is not compacted exceeds retention.ms by at most this fraction. */
const stepFraction = 0.1;
/** A long check proposes what it has found after this many bytes. */
const progressBytes = 1024 ** 3;
/** Each check has one request in flight, to the disk or to a replica. */
const concurrentChecks = 8;

interface Logs {
  readonly reads: Reads;
  readonly spans: SpanReads;
  readonly clock: ClusterClock;
  readonly holds: RetentionHolds;
  isLeader(slot: Slot): boolean;
  isStored(slot: Slot): boolean;
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
  expire(slot: Slot, logStart: Offset, limits: RetentionLimits): void;
}

/** What the last check of a partition has found. It only saves later checks their I/O. */
interface Checked {
  /** The start of the tail and the high watermark that `oldest` and `kept` refer to. */
  start: number;
  end: number;
  /** The lowest timestamp that the check saw, and the one at which it stopped. */
  oldest: number;
  kept: number;
  /** The offsets below `end` existed at this time, which dates the batches without a timestamp. */
  seen: { readonly end: number; readonly timestamp: number } | null;
}

/**
 * Whether the oldest expired record belongs to an earlier step than the records that expire now. A
 * consumer that has looked up the earliest offset would otherwise find it deleted by its first fetch.
 * Steps are multiples in Unix time, so the partitions of a shared segment expire together (ADR 83).
 */
export function isTimeStepDue(topic: Topic, time: number, oldestTimestamp: number): boolean {
  const { retentionMs, compacts, configs } = topic;
  const stepMs = Math.max(
    1,
    Math.min(configs.segmentMs, compacts ? Infinity : stepFraction * retentionMs),
  );
  return Math.floor(oldestTimestamp / stepMs) < Math.floor((time - retentionMs) / stepMs);
}

export class Retention implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #checked = new Map<Slot, Checked>();
  readonly #sizes = new Map<Slot, SizeCount>();
  readonly #running = new Set<Slot>();
  /** The next slot of the current round. */
  #nextSlot = Infinity;
  #roundStartedAt = 0;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /** Whether a round has partitions left to visit. */
  get hasBacklog(): boolean {
    return this.#nextSlot < this.#env.image.slotCount;
  }

  onCommitted(slot: Slot, bytes: number): void {
    if (this.#sizes.size > 0) this.#sizes.get(slot)?.onCommitted(bytes);
  }

  onLeadershipGained(slot: Slot): void {
    this.#forget(slot);
  }

  onChange(slot: Slot): void {
    if (!this.#logs.isOpen(slot)) this.#forget(slot);
  }

  /** Also interrupts the partition's check. */
  #forget(slot: Slot): void {
    this.#checked.delete(slot);
    this.#sizes.delete(slot);
  }

  isUsing(slot: Slot): boolean {
    return this.#running.has(slot);
  }

  tick(): void {
    const { image, now } = this.#env;
    if (image.isLoadingSnapshot || image.isRestoring) return;
    const intervalMs = image.configs.brokerNumber("log.retention.check.interval.ms");
    if (!this.hasBacklog && now - this.#roundStartedAt >= intervalMs)
      [this.#nextSlot, this.#roundStartedAt] = [0, now];
    const left = image.slotCount - this.#nextSlot;
    const countMax = portionOf(this.#env.settings, "retentionVisitsPerTick", left);
    const end = Math.min(image.slotCount, this.#nextSlot + countMax);
    for (; this.#nextSlot < end && this.#running.size < concurrentChecks; this.#nextSlot += 1)
      this.#visit(slotOf(this.#nextSlot));
    if (!this.hasBacklog) this.#nextSlot = Infinity;
  }

  /** Includes a leader in epoch recovery, which on full disks waits for retention to free space. */
  #isLed(slot: Slot): boolean {
    return this.#logs.isStored(slot) && this.#logs.isLeader(slot);
  }

  #visit(slot: Slot): void {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    if (topic === undefined || !this.#isLed(slot) || this.#running.has(slot)) return;
    if (this.#expirableTo(slot) <= image.logStartOf(slot)) return;
    const checked = this.#checked.get(slot) ?? {
      start: -1,
      end: -1,
      oldest: 0,
      kept: 0,
      seen: null,
    };
    this.#checked.set(slot, checked);
    this.#running.add(slot);
    run<unknown>(
      this.#check(slot, topic, checked),
      () => this.#running.delete(slot),
      () => (this.#isLed(slot) && this.#checked.get(slot) === checked ? undefined : null),
    );
  }

  /** The tail waits for the chunks before it to expire, and its records for their upload. */
  #expirableTo(slot: Slot): number {
    const { image } = this.#env;
    if (image.slotTopic(slot)?.deletes !== true || this.#logs.reads.prefix.overlaps(slot, 0))
      return 0;
    const highWatermark = this.#logs.highWatermarkOf(slot);
    return Math.min(highWatermark, image.isUploading(slot) ? image.remoteEndOf(slot) : Infinity);
  }

  #expire(slot: Slot, to: number, limits: RetentionLimits): void {
    this.#logs.expire(slot, offset(Math.min(to, this.#expirableTo(slot))), limits);
  }

  *#check(slot: Slot, topic: Topic, checked: Checked): Steps {
    if (this.#sizes.get(slot)?.limit !== topic.retentionBytes) this.#sizes.delete(slot);
    if (topic.retentionBytes >= 0) yield* this.#expireBySize(slot, topic);
    if (topic.retentionMs >= 0 && !this.#logs.holds.resume(slot, topic))
      yield* this.#expireByTime(slot, topic, checked);
  }

  *#expireBySize(slot: Slot, topic: Topic): Steps {
    const count = this.#sizes.get(slot) ?? new SizeCount(topic);
    this.#sizes.set(slot, count);
    const from = this.#env.image.tailStartOf(slot);
    const limit = this.#logs.highWatermarkOf(slot);
    yield* count.update(this.#logs.spans, slot, from, limit);
    this.#expire(slot, count.expiredTo, { ms: -1, bytes: count.limit });
  }

  *#expireByTime(slot: Slot, topic: Topic, checked: Checked): Steps {
    const { time } = this.#logs.clock;
    const limits = { ms: topic.retentionMs, bytes: -1 };
    const stopTimestamp = time - limits.ms;
    const from = this.#env.image.tailStartOf(slot);
    const limit = this.#logs.highWatermarkOf(slot);
    // Between two steps, a partition expires only as a whole, which takes an idle one.
    const canExpireAll = checked.end === limit && checked.kept < stopTimestamp;
    const isDue = checked.start !== from || isTimeStepDue(topic, time, checked.oldest);
    checked.end = limit;
    if (stopTimestamp <= 0 || !(isDue || canExpireAll)) return;

    Object.assign(checked, { start: from, oldest: Infinity, kept: 0 });
    const bytesMax = progressBytes;
    const cursor = this.#logs.spans.open({ slot, from, limit, stopTimestamp, bytesMax });
    let to: number = from;
    let bytes: number = 0;
    while (cursor.at < limit) {
      const start = cursor.at;
      const part = yield* cursor.next();
      if (part.kind === "lost") continue;
      if (part.kind !== "stored") {
        const remedy = "no replica of this offset responds; check pyralog health";
        logPartition(this.#env, slot, "warn", "retention-blocked", { offset: start, remedy });
        checked.start = -1;
        break;
      }
      const { end, timestamp } =
        part.timestamp >= 0 ? part : this.#dateOf(checked, start, to > from);
      checked.oldest = Math.min(checked.oldest, timestamp);
      checked.kept = timestamp;
      if (timestamp >= stopTimestamp) break;
      to = Math.min(end, part.end);
      if (to < part.end) break;
      bytes += part.bytes;
      if (bytes < progressBytes) continue;
      if (!(yield* this.#expireIfOld(slot, to, limits, stopTimestamp))) return;
      bytes = 0;
    }
    if (checked.oldest === Infinity) checked.start = -1;
    if (to === limit || isTimeStepDue(topic, time, checked.oldest))
      yield* this.#expireIfOld(slot, to, limits, stopTimestamp);
  }

  /**
   * Spans come from indexes, so this checks them against the last batch to delete, which is usually the
   * newest. Returns false if they disagree. A batch that this node cannot read must still expire.
   */
  *#expireIfOld(
    slot: Slot,
    to: number,
    limits: RetentionLimits,
    stopTimestamp: number,
  ): Steps<boolean> {
    if (to <= this.#env.image.logStartOf(slot)) return true;
    const part = { slot, offset: offset(to - 1), limit: offset(to), bytesMax: 1 };
    const header = viewOf((yield* this.#logs.reads.readLocal(part)).records);
    if (header.byteLength > 0 && batchMaxTimestamp(header, 0) >= stopTimestamp) {
      const because = `an index says that offset ${batchBaseOffset(header, 0)} has expired, but its timestamp is ${batchMaxTimestamp(header, 0)}`;
      rejectDeletion(this.#env, slot, because);
      return false;
    }
    this.#expire(slot, to, limits);
    return true;
  }

  /**
   * Batches without a timestamp in an open segment are as old as the check that first met them. Kafka
   * goes by the segment's modification time, but other partitions keep modifying ours.
   */
  #dateOf(checked: Checked, start: number, hasExpired: boolean): NonNullable<Checked["seen"]> {
    if (checked.seen !== null && start < checked.seen.end) return checked.seen;
    const seen = { end: checked.end, timestamp: this.#logs.clock.stamp };
    // The previous date is needed until the batches that it has expired are deleted.
    if (!hasExpired) checked.seen = seen;
    return seen;
  }
}
