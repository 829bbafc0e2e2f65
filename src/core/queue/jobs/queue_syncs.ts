// Serves the sync with which a delay leader gives its next records a place in the queue's log (ADR 400).
// README.md has the order rules.

import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { all, type Steps, waitFor } from "../../../base/steps.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import type { JobOrderMessage } from "../../../wire/job_order_messages.ts";
import { delayLinkOf } from "../../metadata/metadata.ts";
import type { TrackedJobs } from "../select/tracked_jobs.ts";
import type { ShareHost } from "../share_host.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import type { LoadedPartitions } from "../store/loaded_partitions.ts";

type Sync = JobOrderMessage<"sync">;
type Synced = Pick<JobOrderMessage<"synced">, "place" | "decidedTo">;

const notLeader = ErrorCode.NOT_LEADER_OR_FOLLOWER;

export class QueueSyncs {
  readonly #host: ShareHost;
  readonly #loaded: LoadedPartitions;
  /** Each has a partition whose scan a sync waits for. */
  readonly #waits = new Set<{ readonly loaded: LoadedPartition }>();

  constructor(host: ShareHost, loaded: LoadedPartitions) {
    this.#host = host;
    this.#loaded = loaded;
  }

  /** Not every cause of a blocked scan changes the partition. */
  tick(): void {
    for (const { loaded } of this.#waits) loaded.markChanged();
  }

  /** Returns the response once every tracked queue of the topic has stored the sync, or an error code. */
  *serve(slot: Slot, message: JobOrderMessage): Steps<JobOrderMessage<"synced"> | number> {
    const { image, partitions } = this.#host;
    if (message.kind !== "sync") return ErrorCode.INVALID_REQUEST;
    const link = partitions.isOpen(slot) ? delayLinkOf(image, image.slotTopic(slot)) : null;
    // This node must know where to send its checks.
    if (link?.delayTopic.id !== message.delayTopicId) return notLeader;
    if (image.epochOf(link.delaySlot) < message.id.epoch) return notLeader;
    const end = partitions.highWatermarkOf(slot);
    const results = yield* all(link.groups.map((group) => this.#sync(group, slot, message, end)));
    const synced = { place: 0, decidedTo: 0 };
    for (const result of results) {
      if (typeof result === "number") return result;
      synced.place = Math.max(synced.place, result.place);
      synced.decidedTo = Math.max(synced.decidedTo, result.decidedTo);
    }
    return { kind: "synced", epoch: image.epochOf(slot), ...synced };
  }

  *#sync(group: string, slot: Slot, sync: Sync, end: number): Steps<Synced | number> {
    const loaded = yield* waitFor<LoadedPartition | number>((done) =>
      this.#loaded.whenLoaded(group, slot, nodeOwner, done, true),
    );
    const undecided = { place: end, decidedTo: 0 };
    // A group of another type has taken the name.
    if (loaded === ErrorCode.GROUP_ID_NOT_FOUND) return undecided;
    if (typeof loaded === "number") return loaded;
    loaded.usedAt = this.#host.now;
    loaded.advance();
    // It is not tracked until its running jobs have ended, and will check only later jobs.
    const tracked = loaded.state?.tracked;
    if (tracked === null) return undecided;
    if (tracked === undefined) return notLeader;
    const wait = { loaded };
    this.#waits.add(wait);
    const stored = yield* this.#apply(loaded, tracked, sync, end);
    this.#waits.delete(wait);
    if (typeof stored === "number") return stored;
    return (yield* waitFor<number>((done) => void loaded.sync(done))) || stored;
  }

  /** Order rules 1 and 7. A repeated sync gets its first result, because later checks already wait for its round. */
  *#apply(
    loaded: LoadedPartition,
    tracked: TrackedJobs,
    sync: Sync,
    end: number,
  ): Steps<Synced | number> {
    const { order } = tracked;
    for (; ; yield* order.awaitPause()) {
      if (order.isClosed || order.stored?.delayTopicId !== sync.delayTopicId) return notLeader;
      if (order.compare(sync) < 0) return ErrorCode.FENCED_LEADER_EPOCH;
      if (order.compare(sync) === 0) return order.stored;
      const { decidedTo } = tracked;
      const isReached = decidedTo >= end;
      if (order.isChecking || !(isReached || this.#isBlocked(loaded, tracked))) continue;
      const place = isReached ? decidedTo : this.#host.partitions.highWatermarkOf(loaded.slot);
      order.sync(sync, place, decidedTo);
      return { place, decidedTo };
    }
  }

  /** A transaction that writes to both topics would otherwise wait for itself. */
  #isBlocked({ rules, slot }: LoadedPartition, tracked: TrackedJobs): boolean {
    if (tracked.isTableFull || tracked.order.isBlocked) return true;
    const { partitions } = this.#host;
    const lastStable = rules.isReadCommitted ? partitions.transactions.lastStableOf(slot) : -1;
    return lastStable >= 0 && tracked.decidedTo >= lastStable;
  }
}
