// Batches that exceed this node's limits: new ones that it rejects, and stored ones that do not fit in
// its `responses` pool. A node with more memory can have stored those.
//
// A read returns a whole batch, which leaves no room for the other partitions of its fetch. So the node
// remembers where such a batch is, and later fetches fail for that partition without a read.

import { viewOf } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import type { Slot } from "../../../base/ids.ts";
import { servedBytesMaxOf } from "../../../limits/memory_plan.ts";
import {
  describeLimitToServe,
  isNodeLimit,
  oversizedBatchCode,
} from "../../../contracts/operations/batch_limits.ts";
import { batchBaseOffset, batchBytes, batchEndOffset } from "../../../wire/batch.ts";
import type { Topic } from "../../metadata/metadata.ts";
import { type Environment, logPartition } from "../environment.ts";

/**
 * The error of a partition whose next batch is too large. The Java consumer logs it and retries. On
 * MESSAGE_TOO_LARGE it throws, and drops the records of other partitions that the same poll has taken.
 */
export const oversizedErrorCode = ErrorCode.UNKNOWN_SERVER_ERROR;

/** A batch is read and logged again after this long, because compaction can make it smaller. */
const rereadMs = 60_000;
/** A batch is forgotten if no client has requested it for this long. */
const forgetMs = 15_000;
const rejectionLogMs = 1000;

interface OversizedBatch {
  /** Another topic can get the slot. */
  readonly topic: Topic | undefined;
  /** A read from an offset in [from, end) starts with this batch. */
  readonly from: number;
  readonly end: number;
  readonly reason: string;
  readonly readAt: number;
  requestedAt: number;
}

export class OversizedBatches {
  readonly #env: Environment;
  /** By partition and base offset. Each entry takes a read of tens of megabytes, which bounds them. */
  readonly #stored = new Map<Slot, Map<number, OversizedBatch>>();
  #rejectionLoggedAt = -Infinity;

  constructor(env: Environment) {
    this.#env = env;
  }

  /** The most record bytes that one response can have. */
  get servedBytesMax(): number {
    return servedBytesMaxOf(this.#env.budgets.responses.capacity);
  }

  /** Returns the reason if a recent read from this offset found such a batch, and counts the request. */
  recall(slot: Slot, offset: number): string | null {
    if (this.#stored.size === 0) return null;
    const { now, image } = this.#env;
    for (const batch of this.#stored.get(slot)?.values() ?? []) {
      if (offset < batch.from || offset >= batch.end) continue;
      if (now - batch.readAt >= rereadMs || batch.topic !== image.slotTopic(slot)) continue;
      batch.requestedAt = now;
      return batch.reason;
    }
    return null;
  }

  /** Returns the reason if the records that were read from `offset` start with such a batch. */
  detect(slot: Slot, offset: number, records: Uint8Array): string | null {
    if (records.byteLength <= this.servedBytesMax) return null;
    const view = viewOf(records);
    const bytes = batchBytes(view, 0);
    if (bytes <= this.servedBytesMax) return null;
    const known = this.recall(slot, offset);
    if (known !== null) return known;
    const { now, image, settings } = this.#env;
    const base = batchBaseOffset(view, 0);
    const reason = `its batch of ${bytes} bytes needs ${describeLimitToServe(settings.memory, bytes)}`;
    const batches = this.#stored.get(slot) ?? new Map<number, OversizedBatch>();
    const topic = image.slotTopic(slot);
    const from = Math.min(offset, base);
    const end = batchEndOffset(view, 0);
    batches.set(base, { topic, from, end, reason, readAt: now, requestedAt: now });
    this.#stored.set(slot, batches);
    logPartition(this.#env, slot, "error", oversizedBatchCode, {
      offset: base,
      bytes,
      reason: `the record cannot be served: ${reason}`,
    });
    return reason;
  }

  /** The batches that clients have recently requested. */
  *requested(): Generator<{
    readonly slot: Slot;
    readonly offset: number;
    readonly reason: string;
  }> {
    for (const [slot, batches] of this.#stored)
      for (const [offset, { reason }] of batches) yield { slot, offset, reason };
  }

  tick(): void {
    const { now, image } = this.#env;
    for (const [slot, batches] of this.#stored) {
      for (const [base, { topic, requestedAt }] of batches)
        if (now - requestedAt > forgetMs || topic !== image.slotTopic(slot)) batches.delete(base);
      if (batches.size === 0) this.#stored.delete(slot);
    }
  }

  /** Most Kafka clients show only MESSAGE_TOO_LARGE, which suggests that the topic's limit is too low. */
  logRejection(slot: Slot, bytes: number, reason: string): void {
    const { now } = this.#env;
    if (now - this.#rejectionLoggedAt < rejectionLogMs || !isNodeLimit(reason)) return;
    this.#rejectionLoggedAt = now;
    logPartition(this.#env, slot, "warn", "batch-rejected", { bytes, reason });
  }
}
