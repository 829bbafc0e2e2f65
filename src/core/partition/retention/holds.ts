// Keeps the cluster's default retention from deleting the unfinished jobs of a queue (ADR 210). Whatever
// retention has found expired passes through `expire`. For a topic with holds, the leader then asks each
// queue's coordinator for its oldest unfinished job, and deletes only the batches before that.
//
// Invariant: a default limit deletes nothing while a holder's start offset is unknown.

import { viewOf } from "../../../base/arrays.ts";
import { type Offset, offset, type Slot } from "../../../base/ids.ts";
import { run, type Steps } from "../../../base/steps.ts";
import type { RetentionLimits } from "../../../contracts/host/commands.ts";
import { batchBaseOffset } from "../../../wire/batch.ts";
import { digestOf, type Topic } from "../../metadata/metadata.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import type { Reads } from "../reads/reads.ts";
import type { TrimProposals } from "./trim_proposals.ts";

/** What a queue's coordinator reports about one partition. */
export interface Holder {
  /** Every job below it is finished. */
  readonly startOffset: number;
  /** The queue has had no worker for a retention period. */
  readonly isAbandoned: boolean;
}

/** Unfinished jobs that a limit of the topic itself has deleted. */
interface Loss {
  readonly group: string;
  readonly topic: Topic;
  /** The first such offset. */
  readonly from: number;
}

interface Logs {
  readonly reads: Reads;
  isLeader(slot: Slot): boolean;
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
}

/** It applies only as long as the topic has these configs, and this node leads the partition. */
interface Held {
  readonly configs: Topic["configs"];
  /** The furthest that a default limit has reached. */
  expired: { readonly to: Offset; readonly limits: RetentionLimits } | null;
  /** The offsets that a limit of the topic itself is deleting. */
  forced: { readonly from: number; readonly to: number } | null;
  isChecking: boolean;
  /** The abandoned queues that keep expired records. */
  abandoned: readonly string[];
}

/** How long health reports that unfinished jobs were deleted. */
const lossReportMs = 3_600_000;

export class RetentionHolds implements PartitionFeature {
  /** Set by the share groups. Returns null if the coordinator does not respond. */
  findHolder: ((group: string, slot: Slot) => Steps<Holder | null>) | null = null;
  /** Set by the share groups. Only its record has the ID of a waiting job, which needs an outcome (ADR 411). */
  indexJobs: ((topic: Topic) => Steps) | null = null;
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #trims: TrimProposals;
  readonly #held = new Map<Slot, Held>();
  /** The latest loss in each partition. `at` is in monotonic ms. */
  readonly #losses = new Map<Slot, Loss & { readonly at: number }>();

  constructor(env: Environment, logs: Logs, trims: TrimProposals) {
    this.#env = env;
    this.#logs = logs;
    this.#trims = trims;
  }

  onLeadershipGained(slot: Slot): void {
    this.#held.delete(slot);
  }

  onChange(slot: Slot): void {
    if (this.#held.size > 0 && !this.#logs.isOpen(slot)) this.#held.delete(slot);
  }

  /** The records below `to` have expired under `limits`. */
  expire(slot: Slot, to: Offset, limits: RetentionLimits): void {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    const from = image.logStartOf(slot);
    if (topic === undefined || to <= from) return;
    if (!topic.hasHolds) return this.#trims.add(slot, to, limits, 0);
    const held = this.#current(slot) ?? {
      configs: topic.configs,
      expired: null,
      forced: null,
      isChecking: false,
      abandoned: [],
    };
    this.#held.set(slot, held);
    const isForced = !topic.isHeldAgainst(limits);
    if (isForced) held.forced = { from: held.forced?.from ?? from, to };
    else if (to >= (held.expired?.to ?? 0)) held.expired = { to, limits };
    this.#check(slot, topic, held);
    if (!isForced) return;
    const trim = (): void => {
      if (this.#current(slot) === held) this.#trims.add(slot, to, limits, 0);
    };
    // On full disks, a partition does not open until retention has freed space.
    if (this.indexJobs === null || !this.#logs.isOpen(slot)) trim();
    else run(this.indexJobs(topic), trim);
  }

  /**
   * Tries again to delete the records that have expired by age and were held. Returns false if there are
   * none. Otherwise the caller need not search the log, which would cost as much as the backlog.
   */
  resume(slot: Slot, topic: Topic): boolean {
    const held = this.#current(slot);
    if (held?.expired?.limits.ms !== topic.retentionMs) return false;
    if (held.expired.to <= this.#env.image.logStartOf(slot)) return false;
    this.#check(slot, topic, held);
    return true;
  }

  /** The abandoned queues that keep expired records in the partitions of this node. */
  *abandoned(): Iterable<{ group: string; slot: Slot }> {
    for (const slot of this.#held.keys())
      for (const group of this.#current(slot)?.abandoned ?? []) yield { group, slot };
  }

  /** The queues whose unfinished jobs were deleted recently. */
  *losses(): Iterable<{ group: string; slot: Slot }> {
    const { image, now } = this.#env;
    for (const [slot, { group, topic, from, at }] of this.#losses) {
      const isDeleted = !topic.holds.has(group);
      if (now >= at + lossReportMs || image.slotTopic(slot) !== topic || isDeleted)
        this.#losses.delete(slot);
      else if (image.logStartOf(slot) > from) yield { group, slot };
    }
  }

  #current(slot: Slot): Held | undefined {
    const held = this.#held.get(slot);
    const { configs } = this.#env.image.slotTopic(slot) ?? {};
    if (held === undefined || (held.configs === configs && this.#logs.isLeader(slot))) return held;
    this.#held.delete(slot);
    return undefined;
  }

  #check(slot: Slot, topic: Topic, held: Held): void {
    if (held.isChecking) return;
    held.isChecking = true;
    run<unknown>(
      this.#apply(slot, topic, held),
      () => (held.isChecking = false),
      () => (this.#current(slot) === held ? undefined : null),
    );
  }

  *#apply(slot: Slot, topic: Topic, held: Held): Steps {
    const { holds } = topic;
    const abandoned: string[] = [];
    let floor = Infinity;
    for (const group of holds.keys()) {
      const holder = this.findHolder === null ? null : yield* this.findHolder(group, slot);
      floor = Math.min(floor, holder?.startOffset ?? 0);
      if (holder === null) continue;
      const { expired, forced } = held;
      if (forced !== null && holder.startOffset < forced.to) {
        const from = Math.max(forced.from, holder.startOffset);
        this.#recordLoss(slot, { group, topic, from }, forced.to);
      }
      if (holder.isAbandoned && expired !== null && holder.startOffset < expired.to)
        abandoned.push(group);
    }
    [held.abandoned, held.forced] = [abandoned, null];
    if (held.expired === null) return;
    const { to, limits } = held.expired;
    const logStart = floor >= to ? to : yield* this.#batchStartOf(slot, offset(floor));
    this.#trims.add(slot, logStart, limits, digestOf(holds));
    if (logStart === to && held.expired.to === to) held.expired = null;
  }

  /** Retention deletes whole batches. Returns 0 if the batch cannot be read. */
  *#batchStartOf(slot: Slot, at: Offset): Steps<Offset> {
    if (at <= this.#env.image.logStartOf(slot) || !this.#logs.isOpen(slot)) return offset(0);
    const part = { slot, offset: at, limit: this.#logs.highWatermarkOf(slot), bytesMax: 1 };
    const { status, records } = yield* this.#logs.reads.readOne(part);
    const isRead = status === "ok" && records.byteLength > 0;
    return offset(isRead ? Math.min(at, batchBaseOffset(viewOf(records), 0)) : 0);
  }

  #recordLoss(slot: Slot, loss: Loss, toOffset: number): void {
    const fields = { group: loss.group, fromOffset: loss.from, toOffset };
    logPartition(this.#env, slot, "warn", "unfinished-jobs-deleted", fields);
    this.#losses.set(slot, { ...loss, at: this.#env.now });
  }
}
