// The copy of one partition. It keeps no checkpoint: after any error it resumes from the destination's
// log end, once it has checked that the source still continues that log.
//
//   resuming --resume--> copying --fail--> resuming
//   resuming --other records at the same offsets--> diverged
//   resuming, copying --tombstones may be missing--> diverged
//
// Invariant while copying: end <= sentTo, and the offsets between them are in flight.

import { keyOf, type PartitionId } from "../admin/admin.ts";
import { ErrorCode } from "../base/error_code.ts";
import { KafkaError } from "../client/client.ts";
import { backoffMs, isTransient, leaderOf } from "../client/internal.ts";
import { type Clusters, messageOf, type OffsetRange } from "./cluster.ts";
import { compareHashesFirst } from "./compare.ts";
import { erasesKeys } from "./configs.ts";
import { countUsed, gapsIn } from "../contracts/operations/offset_gaps.ts";
import { targetOf } from "../contracts/log/delays.ts";

export interface MirroredTopic {
  readonly name: string;
  readonly sourceId: string;
  readonly destinationId: string;
  /** Continues after records that the source has deleted before they were copied. */
  readonly allowsGaps: boolean;
  isCompacted: boolean;
  /** The source's delete.retention.ms. */
  tombstoneMs: number;
  /** The source's `offsetGapsConfig`, once it is known. */
  gaps?: string;
  /** See `MirrorReport.isFirstCopy`. */
  isFirstCopy: boolean;
  /** Monotonic ms before which no record is fetched, because it might decode with another schema. */
  heldUntil?: number;
  /** The source erases keys and the destination does not, so no record is fetched. */
  lacksErasure?: boolean;
}

/** Writes one line for the operator. */
export type Log = (message: string) => void;

/** How many of the last offsets are compared with the source before a copy resumes. */
export const comparedOffsets = 16;
/** A failover takes less, and is not worth reporting. */
const quietFailureMs = 10_000;
const stoppedRetryMs = 10_000;
/** A shorter delete.retention.ms would stop a partition at every restart. */
const tombstoneMsMin = 60_000;
/** A copy that is behind remembers this many ends of the source per delete.retention.ms. */
const targetsPerRetention = 20;
const startOver = "delete the topic in the destination to copy it again";

/** Another mirror has appended first, or the topic was just promoted. */
const conflicts: readonly number[] = [ErrorCode.OFFSET_OUT_OF_RANGE, ErrorCode.POLICY_VIOLATION];

export class PartitionCopy implements PartitionId {
  readonly of: MirroredTopic;
  readonly topic: string;
  readonly partition: number;
  state: "resuming" | "copying" | "diverged" = "resuming";
  /** Raised by `fail`, so that responses to earlier requests are ignored. */
  attempt = 0;
  /** Monotonic ms before which the copy neither resumes nor deletes records. */
  retryAt = 0;
  sourceLeader = -1;
  destinationLeader = -1;
  /** The destination's log. The end is -1 until the first `resume`. */
  start = 0;
  end = -1;
  sentTo = 0;
  /** The source's log start and high watermark, which is -1 until the first `resume`. */
  sourceStart = 0;
  sourceEnd = -1;
  /** Above `sentTo` while the copy skips the offsets below the source's log start. */
  skipTo = 0;
  /** No batch beyond this offset is copied. Only a delay topic has a limit (delay_gate.ts). */
  limit: number;
  /** The source has batches beyond the limit, so the copy fetches nothing until that is raised. */
  isAtLimit = false;
  /** The latest leader epoch in which the source is known to have had the records below `sentTo`. */
  epoch = -1;
  /** See `MirrorReport.syncedAt`. */
  syncedAt: number;
  /** This process has seen the copy reach an end of the source. */
  hasCaughtUp = false;
  /** The copy needs the operator. It still retries unless it has diverged. */
  isStopped = false;
  /** Why the copy is stopped, or has been failing for a while. */
  error: string | null = null;
  readonly #log: Log;
  /** High watermarks of the source and when they were seen, oldest first, until the copy reaches them. */
  readonly #targets: { readonly end: number; readonly at: number }[] = [];
  /** When `sourceEnd` was requested. A process that was paused reads the response much later. */
  #sourceEndAt = 0;
  /** When the copy last needed no tombstone: it was empty, had all committed records, or allowed a gap. */
  #exemptAt = 0;
  /** The source may have other records from this offset on. */
  #suspectFrom = Infinity;
  #failures = 0;
  #failingSince = 0;

  constructor(of: MirroredTopic, partition: number, syncedAt: number, log: Log) {
    this.of = of;
    this.topic = of.name;
    this.partition = partition;
    this.syncedAt = syncedAt;
    this.limit = targetOf(of.name) === null ? Infinity : 0;
    this.#log = (message) => log(`${keyOf(this)}: ${message}`);
  }

  /** Offsets that the source retains and the destination lacks. */
  get lag(): number {
    return this.countFrom(Math.max(this.end, this.sourceStart));
  }

  /** The source's offsets from this one on, without those that a failover has left unused. */
  countFrom(offset: number): number {
    return countUsed(gapsIn(this.of.gaps ?? "", this.partition), offset, this.sourceEnd);
  }

  /** Nothing is known about the source yet. */
  get isStarting(): boolean {
    return this.sourceEnd < 0 && this.error === null;
  }

  /** Throws if the copy cannot continue now. The caller passes that to `fail`. */
  async resume(clusters: Clusters): Promise<void> {
    const { source, destination } = clusters;
    const copy = await destination.range(this);
    if (this.end >= 0 && copy.end > this.end) this.clearFailure();
    [this.start, this.end] = [copy.start, copy.end];
    const { leaderEpoch } = await this.#sourceMetadata(clusters);
    const requestedAt = Date.now();
    const original = await source.range(this);
    this.onSourceRange(original, requestedAt);
    // Leader epochs are not enough: a source that was restored from a backup uses them again.
    this.suspect(Math.min(copy.end, original.end));
    if (original.end < copy.end) {
      throw new Error(
        `the source ends at offset ${original.end} and has lost records that were copied, up to offset ${copy.end}; run "pyralog mirror failover" to keep them, or ${startOver}`,
      );
    }
    await this.#compare(clusters, Math.max(original.start, copy.start));
    [this.#suspectFrom, this.epoch] = [Infinity, leaderEpoch];
    if (copy.end < original.start) await this.#checkGap(clusters, original.start);
    if (copy.end === 0) this.#exemptAt = requestedAt;
    this.checkTombstones();
    [this.sentTo, this.skipTo] = [copy.end, original.start];
    this.sourceLeader = await leaderOf(source.network, this);
    this.destinationLeader = await leaderOf(destination.network, this);
    this.state = "copying";
  }

  async #sourceMetadata({ source }: Clusters) {
    const topic = await source.network.topic(this.topic).catch((error: unknown) => {
      if (error instanceof KafkaError && error.code === ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        return null;
      throw error;
    });
    const partition = topic?.partitions[this.partition];
    if (topic?.topicId === this.of.sourceId && partition !== undefined) return partition;
    throw new Error(
      `the topic was ${topic === null ? "deleted" : "recreated"} in the source; run "pyralog mirror failover" to keep the copy, or delete it in the destination`,
    );
  }

  async #compare(clusters: Clusters, logStart: number): Promise<void> {
    const range = { start: Math.max(logStart, this.#suspectFrom - comparedOffsets), end: this.end };
    let difference = await compareHashesFirst(clusters, this, range, this.of.isCompacted);
    // The source may have started to erase keys since the mirror has last read its configs.
    if (
      difference !== null &&
      erasesKeys((await clusters.source.configs([this.topic])).get(this.topic))
    )
      difference = await compareHashesFirst(clusters, this, range, true);
    if (difference === null) return;
    this.state = "diverged";
    throw new Error(
      `the source has diverged, as after an unclean leader election: ${difference}; ${startOver}`,
    );
  }

  /** A first copy starts wherever the source does. */
  async #checkGap({ destination }: Clusters, sourceStart: number): Promise<void> {
    const { isFirstCopy } = this.of;
    if (isFirstCopy && this.start === 0 && (await destination.offsets([this], 0))[0] === -1) return;
    this.#onLoss(
      `the source deleted offsets ${this.end} to ${sourceStart - 1} before they were copied`,
    );
  }

  /**
   * Throws if the source may have removed a tombstone that the copy lacks, whose key would keep its
   * old value in the destination. Call it before copying what a fetch has returned.
   */
  checkTombstones(): void {
    const behindMs = Date.now() - Math.max(this.syncedAt, this.#exemptAt);
    if (!this.of.isCompacted || behindMs <= this.tombstoneMs) return;
    // A retry would pass once the config is raised, which brings no tombstone back.
    if (!this.of.allowsGaps) this.state = "diverged";
    this.#onLoss(
      "the copy is further behind than delete.retention.ms, so the source may have removed tombstones",
      `raise that config in the source, and ${startOver}; or `,
    );
    this.#exemptAt = Date.now();
  }

  get tombstoneMs(): number {
    return Math.max(this.of.tombstoneMs, tombstoneMsMin);
  }

  #onLoss(lost: string, remedy = ""): void {
    if (!this.of.allowsGaps)
      throw new Error(`${lost}; ${remedy}to continue without them, add --allow-gaps ${this.topic}`);
    this.#log(`${lost}; continuing because of --allow-gaps`);
  }

  raiseLimit(limit: number): void {
    this.limit = Math.max(this.limit, limit);
    this.isAtLimit = false;
    // An empty copy has missed no tombstone, however long it has waited.
    if (this.sentTo === 0) this.#exemptAt = Date.now();
  }

  /** Makes the next `resume` compare the records from about this offset on. */
  suspect(offset: number): void {
    this.#suspectFrom = Math.min(this.#suspectFrom, offset);
  }

  /** `at` is when the range was requested. Compaction never passes the last stable offset. */
  onSourceRange({ start, end }: OffsetRange, at: number, lastStableOffset = end): void {
    [this.sourceStart, this.sourceEnd, this.#sourceEndAt] = [start, end, at];
    if (this.end === lastStableOffset) this.#exemptAt = at;
    const last = this.#targets.at(-1);
    const intervalMs = this.tombstoneMs / targetsPerRetention;
    const isDue = last === undefined || at - last.at >= intervalMs;
    if (isDue && this.#targets.length <= targetsPerRetention) this.#targets.push({ end, at });
  }

  /** The destination has acknowledged everything below `end`. */
  onCopied(end: number): void {
    this.end = end;
    this.clearFailure();
    const reached = this.#targets.findLastIndex((target) => target.end <= end);
    const target = this.#targets.splice(0, reached + 1).at(-1);
    if (target === undefined) return;
    this.syncedAt = end >= this.sourceEnd ? this.#sourceEndAt : target.at;
    this.hasCaughtUp = true;
  }

  clearFailure(): void {
    if (this.error !== null) this.#log("copying again");
    [this.#failures, this.isStopped, this.error] = [0, false, null];
  }

  fail({ source, destination }: Clusters, error: unknown): void {
    const now = performance.now();
    if (this.state === "copying") this.state = "resuming";
    this.attempt += 1;
    if (this.#failures === 0) this.#failingSince = now;
    this.#failures += 1;
    source.network.invalidate(this.topic);
    destination.network.invalidate(this.topic);
    const isFatal =
      !isTransient(error) && !(error instanceof KafkaError && conflicts.includes(error.code));
    this.retryAt = now + (isFatal ? stoppedRetryMs : backoffMs(this.#failures));
    // A passing outage must not hide why the copy has stopped.
    if (!isFatal && (this.error !== null || now - this.#failingSince < quietFailureMs)) return;
    if (this.error === null || isFatal !== this.isStopped)
      this.#log(`${isFatal ? "stopped" : "retrying"}: ${messageOf(error)}`);
    [this.isStopped, this.error] = [isFatal, messageOf(error)];
  }
}
