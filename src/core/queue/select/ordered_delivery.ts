// The records that one fetch has locked in an ordered group. They are sent only after the save that has
// their locks is committed (ADR 232). For example:
//
// 1. A leader locks job 7 of a key, and is deposed before the save.
// 2. The new leader loads a state without that lock, and delivers job 7 and then job 8.
// 3. The old leader's save is rejected. Had it sent job 7 at once, that job could run after job 8.

import { concatBytes, elementAt } from "../../../base/arrays.ts";
import { ErrorCode } from "../../../base/error_code.ts";
import { Codec } from "../../../contracts/log/batch_summary.ts";
import { QueueConfig } from "../../../contracts/log/share.ts";
import { keyPartitionerConfig } from "../../../contracts/operations/keys.ts";
import { replaceRecords } from "../../../wire/batch.ts";
import { countdown, truncateGroupId } from "../../coordinator/groups.ts";
import type { ClusterImage, Topic } from "../../metadata/metadata.ts";
import type { AcquiredRange } from "./share_partition.ts";
import type { CachedRecord } from "./ordered_keys.ts";
import type { LockedRecord, OrderedPartition } from "./ordered_partition.ts";
import type { Acquisition } from "../fetch/acquisition.ts";
import type { LoadedPartition } from "../store/loaded_partition.ts";
import { deliveryOf, type FetchedPartition, type PendingFetch } from "../fetch/pending_fetch.ts";
import { locate, type ShareHost } from "../share_host.ts";

interface Locked {
  readonly part: FetchedPartition;
  readonly loaded: LoadedPartition;
  readonly state: OrderedPartition;
  /** Empty once they are in the response, or unlocked. */
  records: readonly LockedRecord[];
  cancelWait?: () => void;
}

/** Returns why the group cannot read the topic in order, or null. */
export function checkOrderedTopic({ configs }: ClusterImage, group: string, topic: Topic) {
  if (topic.isKeyed || !configs.shareRules(group).isOrdered) return null;
  const message = `group ${truncateGroupId(group)} has ${QueueConfig.order}=key, which needs ${keyPartitionerConfig}=murmur2 on topic ${topic.name}; run "pyralog queue declare" with --order-by key`;
  return { code: ErrorCode.INVALID_CONFIG, message };
}

export function checkOrder({ image }: ShareHost, { group, slot }: LoadedPartition) {
  const topic = image.slotTopic(slot);
  return topic === undefined ? null : checkOrderedTopic(image, group, topic);
}

export class OrderedDelivery {
  /** An upper bound on the size of the records in the response. */
  readonly bytes: number = 0;
  readonly #host: ShareHost;
  readonly #job: PendingFetch;
  readonly #locked: Locked[] = [];

  /** Locks the records that are ready in `parts`, as far as the request allows. */
  constructor(host: ShareHost, job: PendingFetch, parts: readonly FetchedPartition[]) {
    this.#host = host;
    this.#job = job;
    const delivery = deliveryOf(host, job, true);
    for (const part of parts) {
      const { loaded } = part.source;
      const state = loaded?.state;
      if (!loaded || !state?.isOrdered) continue;
      const records = state.acquire(delivery, job.bytesMax - this.bytes, loaded.rules, host.now);
      if (records.length > 0) this.#locked.push({ part, loaded, state, records });
      for (const { record } of records) this.bytes += record.header.length + record.bytes.length;
    }
  }

  /** Calls `done` once each save has succeeded or failed, unless the delivery is canceled first. */
  whenStored(done: () => void): void {
    const finishOne = countdown(this.#locked.length, done);
    for (const each of this.#locked)
      each.cancelWait = each.loaded.sync((code) => {
        // The wait for a leader's last save cannot be canceled.
        if (each.records.length === 0) return;
        if (code !== ErrorCode.NONE) this.#unlock(each);
        finishOne();
      });
  }

  /** Adds the records to their partitions of the fetch, and returns their number. */
  finish(): number {
    const { now } = this.#host;
    let count = 0;
    for (const each of this.#locked) {
      const { part, loaded, records } = each;
      // After a pause of this node, the worker would have too little of the lock left, or none.
      const isLate = records.some(({ until }) => until - now < loaded.rules.lockMs / 4);
      // The ACL on the topic may have changed. A new leader has the locks, so it does no harm.
      const { code } = locate(this.#host, this.#job.call, part.source);
      const isAllowed = code === ErrorCode.NONE || code === ErrorCode.NOT_LEADER_OR_FOLLOWER;
      if (records.length === 0 || isLate || !isAllowed) continue;
      part.acquisition = acquisitionOf(records);
      count += records.length;
      each.records = [];
    }
    return count;
  }

  /** Unlocks the records that `finish` has not added to the fetch. */
  cancel(): void {
    for (const each of this.#locked) {
      each.cancelWait?.();
      this.#unlock(each);
    }
  }

  #unlock(locked: Locked): void {
    const { loaded, state, records } = locked;
    if (records.length === 0) return;
    locked.records = [];
    state.unlock(this.#job.session.member, records);
    loaded.markChanged();
  }
}

/** Each batch keeps its offsets and has only the locked records, like a compacted one. */
function acquisitionOf(locked: readonly LockedRecord[]): Acquisition {
  const ranges: AcquiredRange[] = [];
  const groups: CachedRecord[][] = [];
  for (const { record, deliveryCount, wasAbandoned, isProvisional } of locked) {
    const { offset } = record;
    const last = ranges.at(-1);
    const isLikeLast = last?.deliveryCount === deliveryCount && last.wasAbandoned === wasAbandoned;
    if (isLikeLast && last.lastOffset === offset - 1) last.lastOffset = offset;
    else
      ranges.push({
        firstOffset: offset,
        lastOffset: offset,
        deliveryCount,
        wasAbandoned,
        isProvisional,
      });
    const group = groups.at(-1);
    if (group?.[0]?.baseOffset === record.baseOffset) group.push(record);
    else groups.push([record]);
  }
  const batches = groups.map((group) => {
    const { header, bytes, isWhole } = elementAt(group, 0);
    const section = group.map((each) => each.bytes);
    return isWhole ? bytes : replaceRecords(header, section, Codec.none, { count: group.length });
  });
  return { records: batches.length === 1 ? elementAt(batches, 0) : concatBytes(batches), ranges };
}
