// Derives a group's progress from periodic samples of its committed offsets and the end offsets.

import {
  type GroupProgress,
  historyMs,
  type PartitionProgress,
} from "../../contracts/operations/recent_activity.ts";
import { countUsed, noGaps, type OffsetGaps } from "../../contracts/operations/offset_gaps.ts";

export interface OffsetSample {
  readonly topic: string;
  readonly partition: number;
  /** At least the log start offset. */
  readonly offset: number;
  /** The offsets between the committed offset and the log start. They count as lag, as in Kafka's tools. */
  readonly deletedCount?: number;
  /** Undefined if the leader did not respond. */
  readonly end: number | undefined;
  readonly gaps?: OffsetGaps;
}

export interface GroupSample {
  /** The generation or group epoch. */
  readonly epoch: number;
  readonly memberCount: number;
  /** Unix ms of the latest commit. */
  readonly committedAt: number;
  readonly offsets: readonly OffsetSample[];
}

/** The time constant of the moving averages. */
const rateMs = 30_000;
/** One commit to an empty group is a reset. */
const standaloneCommitsMin = 2;

class PartitionTracker {
  #last: OffsetSample;
  #sampledAt: number;
  /** Null while the group has no lag here. */
  #stalledSince: number | null = null;
  /** The last two stalls that a commit ended. The shorter one counts, as the other may be a fault. */
  #stalls = [Infinity, Infinity];
  /** An end offset that the group has not passed yet, and when it was sampled. */
  #mark = { end: 0, at: 0 };
  /** How long the group took to pass the previous mark. */
  #lastDelayMs = 0;
  #produceRate = 0;
  #consumeRate = 0;

  constructor(sample: OffsetSample, now: number) {
    this.#last = sample;
    this.#sampledAt = now;
    this.#mark.at = now;
  }

  add(sample: OffsetSample, now: number, isRebalanced: boolean): void {
    const { offset, end, gaps = noGaps } = sample;
    const last = this.#last;
    const elapsedMs = now - this.#sampledAt;
    this.#last = sample;
    this.#sampledAt = now;
    // The members are not to blame for the time before a rebalance or during an outage.
    if (isRebalanced) this.#stalledSince = null;
    if (end === undefined) {
      if (this.#stalledSince !== null) this.#stalledSince += elapsedMs;
      this.#mark.at += elapsedMs;
      return;
    }
    if (elapsedMs > 0 && last.end !== undefined) {
      const average = (rate: number, increase: number): number =>
        rate + (1 - Math.exp(-elapsedMs / rateMs)) * ((1000 * increase) / elapsedMs - rate);
      this.#produceRate = average(this.#produceRate, countUsed(gaps, last.end, end));
      this.#consumeRate = average(this.#consumeRate, countUsed(gaps, last.offset, offset));
    }
    if (offset !== last.offset && this.#stalledSince !== null)
      this.#stalls = [now - this.#stalledSince, ...this.#stalls.slice(0, 1)];
    if (offset !== last.offset || offset >= end) this.#stalledSince = null;
    if (offset < end) this.#stalledSince ??= now;
    if (offset < this.#mark.end && offset < end) return;
    this.#lastDelayMs = offset < end ? now - this.#mark.at : 0;
    this.#mark = { end, at: now };
  }

  describe(now: number): PartitionProgress {
    const { topic, partition, offset } = this.#last;
    const stallMs = Math.min(...this.#stalls);
    return {
      topic,
      partition,
      offset,
      stalledMs: now - (this.#stalledSince ?? now),
      delayMs: offset < this.#mark.end ? Math.max(this.#lastDelayMs, now - this.#mark.at) : 0,
      commitIntervalMs: stallMs === Infinity ? 0 : Math.min(stallMs, historyMs),
      produceRate: this.#produceRate,
      consumeRate: this.#consumeRate,
    };
  }
}

/** All times are whole, monotonic ms. */
export class GroupTracker {
  #last: Omit<GroupSample, "offsets"> | null = null;
  #partitions = new Map<string, PartitionTracker>();
  #standaloneCommits = 0;
  readonly #rebalancedAt: number[] = [];
  /** Parallel arrays, because a node may track thousands of groups. */
  readonly #times: number[] = [];
  readonly #lags: number[] = [];

  add({ offsets, ...group }: GroupSample, now: number): void {
    const last = this.#last ?? group;
    this.#last = group;
    const isRebalanced = group.epoch !== last.epoch;
    if (isRebalanced) this.#rebalancedAt.push(now);
    if (isRebalanced || group.memberCount > 0) this.#standaloneCommits = 0;
    else if (group.committedAt !== last.committedAt) this.#standaloneCommits += 1;

    const previous = this.#partitions;
    this.#partitions = new Map();
    let lag = 0;
    for (const sample of offsets) {
      const key = `${sample.topic}/${sample.partition}`;
      const tracker = previous.get(key) ?? new PartitionTracker(sample, now);
      tracker.add(sample, now, isRebalanced);
      this.#partitions.set(key, tracker);
      lag += countUsed(sample.gaps ?? noGaps, sample.offset, sample.end ?? Number.NaN);
      lag += sample.deletedCount ?? 0;
    }
    if (!Number.isNaN(lag)) {
      this.#times.push(now);
      this.#lags.push(lag);
    }
    const isOld = (times: readonly number[]): boolean => now - (times[0] ?? now) > historyMs;
    while (isOld(this.#rebalancedAt)) this.#rebalancedAt.shift();
    for (; isOld(this.#times); this.#lags.shift()) this.#times.shift();
  }

  /** `epoch` is the group's current one, which may be newer than the latest sample. */
  describe(now: number, epoch: number): Omit<GroupProgress, "activeMs"> {
    const isRebalanced = epoch !== this.#last?.epoch;
    const partitions = Array.from(this.#partitions.values(), (each) => each.describe(now));
    return {
      isStandalone: this.#standaloneCommits >= standaloneCommitsMin,
      rebalanceAgesMs: [...this.#rebalancedAt.map((at) => now - at), ...(isRebalanced ? [0] : [])],
      history: this.#times.map((at, i) => ({ ageMs: now - at, lag: this.#lags[i] ?? 0 })),
      partitions: isRebalanced ? partitions.map((each) => ({ ...each, stalledMs: 0 })) : partitions,
    };
  }
}
