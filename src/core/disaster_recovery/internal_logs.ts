// What recovery needs to know from `__transaction_state` and `__consumer_offsets`. A record that cannot
// be decoded is skipped, like one that was lost.

import { viewOf } from "../../base/arrays.ts";
import { Attribute } from "../../contracts/log/batch_summary.ts";
import { none, offset } from "../../base/ids.ts";
import { batchAttributes, batchProducerId } from "../../wire/batch.ts";
import { readMarker } from "../../wire/markers.ts";
import { buildBatch, readBatch, type StoredRecord } from "../../wire/records.ts";
import { isRejected } from "../../wire/rejection.ts";
import type { GroupRecord } from "../coordinator/coordinator.ts";
import { decodeGroupRecord, encodeGroupRecord } from "../coordinator/groups.ts";
import { decodeTransactionRecord } from "../coordinator/transactions.ts";

function recordsOf(batch: Uint8Array): readonly StoredRecord[] {
  const records = readBatch(batch);
  return isRejected(records) ? [] : records;
}

/**
 * The last committed transaction of each producer. Only an epoch per transaction (KIP-890) ties a
 * decision to its batches, so the decisions of older clients are not used.
 */
export class CommittedTransactions {
  readonly #epochs = new Map<number, number>();

  add(batch: Uint8Array): void {
    for (const stored of recordsOf(batch)) {
      const record = decodeTransactionRecord(stored);
      if (isRejected(record) || record.value?.version !== 2) continue;
      const { state, producerId, producerEpoch } = record.value;
      if (state === "PrepareCommit" || state === "CompleteCommit")
        this.#epochs.set(producerId, producerEpoch - 1);
    }
  }

  has(producerId: number, producerEpoch: number): boolean {
    return this.#epochs.get(producerId) === producerEpoch;
  }
}

type OffsetCommit = Extract<GroupRecord, { kind: "offset-commit" }>;

/** The committed offsets in one partition of `__consumer_offsets`. */
export class GroupOffsets {
  /** The latest record of each key. A null commit is a tombstone. */
  readonly #latest = new Map<
    string,
    { readonly at: number; readonly commit: OffsetCommit | null }
  >();
  /** By producer ID. */
  readonly #pending = new Map<number, StoredRecord[]>();

  /** Call in offset order. A compacted batch is committed even without a marker. */
  add(batch: Uint8Array, isCompacted: boolean): void {
    const view = viewOf(batch);
    const id = batchProducerId(view, 0);
    const marker = readMarker(batch, 0);
    if (marker !== null) {
      if (marker.isCommit) this.#apply(this.#pending.get(id) ?? []);
      this.#pending.delete(id);
    } else if (!isCompacted && (batchAttributes(view, 0) & Attribute.transactional) !== 0)
      this.#pending.set(id, [...(this.#pending.get(id) ?? []), ...recordsOf(batch)]);
    else this.#apply(recordsOf(batch));
  }

  #apply(records: readonly StoredRecord[]): void {
    for (const stored of records) {
      const record = decodeGroupRecord(stored);
      if (record === null || isRejected(record)) continue;
      if (record.kind !== "offset-commit" && record.kind !== "offset-tombstone") continue;
      const key = `${record.topic}/${record.partition}/${record.group}`;
      if (stored.offset < (this.#latest.get(key)?.at ?? 0)) continue;
      this.#latest.set(key, {
        at: stored.offset,
        commit: record.kind === "offset-commit" ? record : null,
      });
    }
  }

  /**
   * Yields a batch for each offset above its partition's end, which commits that end instead.
   * Otherwise the group would skip the new records that reuse those offsets. `wall` is Unix ms.
   */
  *clamp(endOf: (topic: string, partition: number) => number | undefined, wall: number) {
    for (const { commit } of this.#latest.values()) {
      if (commit === null) continue;
      const { group, topic, partition, value } = commit;
      const end = endOf(topic, partition);
      if (end === undefined || value.offset <= end) continue;
      const record: OffsetCommit = {
        ...commit,
        value: { ...value, offset: offset(end), leaderEpoch: none },
      };
      const batch = buildBatch([encodeGroupRecord(record, wall)]);
      yield { group, topic, partition, from: value.offset, to: end, batch };
    }
  }
}
