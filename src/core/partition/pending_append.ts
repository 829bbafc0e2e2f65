// A batch on its leader, from its append until every replica has stored it.

import { viewOf } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import type { LeaderEpoch, Offset, Slot } from "../../base/ids.ts";
import { batchOverheadBytes } from "../../limits/limits.ts";
import { stampBatch } from "../../wire/batch.ts";
import type { AppendWaiter, Leader } from "../replication/replication.ts";
import type { BatchBuffers } from "./batch_buffers.ts";
import type { CommitWaiter, CommitWaiters } from "./commit_waiters.ts";
import type { DeposedAppends } from "./deposed_appends.ts";
import type { Environment } from "./environment.ts";
import type { Features } from "./features.ts";
import type { LogOffsets } from "./log_offsets.ts";
import type { FetchWaiters } from "./reads/follower_fetch.ts";
import type { RecentBatches } from "./reads/recent_batches.ts";

/** An open partition. A local one gets this at its first append, so that an idle one needs no object. */
export interface Leadership {
  readonly leader: Leader;
  /** Whether its new batches are stored only on other nodes. */
  isStoredElsewhere: boolean;
  /** Null until the first. */
  commitWaiters: CommitWaiters | null;
}

/** The parts of the node that the outcome of an append reaches. */
export interface AppendContext {
  readonly env: Environment;
  readonly listener: { readonly fetches: FetchWaiters };
  readonly offsets: LogOffsets;
  readonly features: Features;
  readonly buffers: BatchBuffers;
  readonly recent: RecentBatches;
  readonly deposed: DeposedAppends;
}

export class PendingAppend implements AppendWaiter {
  readonly owner: string;
  /** From `BatchBuffers`. Null while the batch has not been copied, and once the cache owns it. */
  copy: Uint8Array | null = null;
  readonly #context: AppendContext;
  readonly #partition: Leadership;
  readonly #base: Offset;
  readonly #end: Offset;
  readonly #bytes: number;
  #chargedBytes = 0;
  /** Null after the commit, so that a slow follower does not keep the request in memory. */
  #waiter: CommitWaiter | null;

  constructor(
    context: AppendContext,
    partition: Leadership,
    base: Offset,
    end: Offset,
    bytes: number,
    waiter: CommitWaiter,
    owner: string,
  ) {
    this.#context = context;
    this.#partition = partition;
    this.#base = base;
    this.#end = end;
    this.#bytes = bytes;
    this.#waiter = waiter;
    this.owner = owner;
  }

  /** Returns the copy of `batch` that the leader keeps. Its owner is charged until the outcome. */
  retain(batch: Uint8Array): Uint8Array {
    if (this.#waiter?.isCharged !== true) this.#chargedBytes = this.#bytes + batchOverheadBytes;
    this.#context.env.budgets.replication.charge(this.owner, this.#chargedBytes);
    return (this.copy ??= this.#context.buffers.copy(batch));
  }

  committed(slot: Slot, base: Offset, end: Offset): void {
    const { listener, offsets, features, recent } = this.#context;
    const waiter = this.#finish();
    assert(base === this.#base, "the replicator assigns the same offsets");
    if (this.copy !== null && this.#partition.isStoredElsewhere) {
      stampBatch(viewOf(this.copy), 0, base, offsets.epochOf(slot));
      recent.add(slot, base, end, this.copy);
      this.copy = null;
    }
    offsets.commit(slot, base, end);
    for (const feature of features.watchingCommits) feature.onCommitted?.(slot, this.#bytes);
    listener.fetches.wake(slot, this.#bytes);
    waiter.committed();
    this.#partition.commitWaiters?.commit(end);
  }

  failed(slot: Slot, sentIn: LeaderEpoch | null): void {
    const waiter = this.#finish();
    if (waiter.afterSeal === undefined) waiter.failed(slot);
    else if (sentIn === null) waiter.afterSeal.discarded(slot);
    else this.#context.deposed.add(slot, sentIn, this.#base, waiter.afterSeal);
  }

  stalled(): void {
    this.#waiter?.stalled?.();
    this.#partition.commitWaiters?.stall(this.#end);
  }

  replicated(): void {
    const { buffers, env } = this.#context;
    if (this.copy !== null) buffers.release(this.copy, env.budgets.replication.capacity / 4);
  }

  #finish(): CommitWaiter {
    const waiter = this.#waiter;
    assert(waiter !== null, "a batch commits or fails once");
    this.#waiter = null;
    this.#context.env.budgets.replication.charge(this.owner, -this.#chargedBytes);
    return waiter;
  }
}
