// Offsets that open transactions have committed. A commit marker makes them visible, unless a later
// record for the same partition is already visible. The order of the records decides, not that of
// the markers, because log compaction keeps the last record.

import { assert } from "../../../base/assert.ts";
import type { TopicId } from "../../../base/ids.ts";
import { topicNameMax } from "../../../limits/limits.ts";
import { entryBytes, groupBytes, offsetBytes } from "./memory.ts";
import type { GroupRecord } from "./records.ts";
import type { ShardMemory } from "../runtime/shard_memory.ts";

type OffsetRecord = Extract<GroupRecord, { kind: "offset-commit" }>;
type OffsetKey = Pick<OffsetRecord, "group" | "topic" | "partition">;

interface Entry {
  readonly record: OffsetRecord;
  readonly producerId: number;
  /** Increases in log order. */
  readonly sequence: number;
}

/** The pending offsets of one group and partition. It has at least one. */
interface Pending {
  readonly byProducer: Map<number, Entry>;
  /** The entries up to this sequence precede a visible record. */
  supersededThrough: number;
}

function partitionKey({ topic, partition }: OffsetKey): string {
  return `${topic}/${partition}`;
}

function bytesOf({ group, topic, value }: OffsetRecord): number {
  // The indexes take as much again.
  return offsetBytes(group, topic, value) + entryBytes;
}

export class PendingOffsets {
  readonly #memory: ShardMemory;
  /** By group and partition. */
  readonly #byGroup = new Map<string, Map<string, Pending>>();
  #sequence = 0;
  readonly #byProducer = new Map<number, Set<Entry>>();

  constructor(memory: ShardMemory) {
    this.#memory = memory;
  }

  has(key: OffsetKey): boolean {
    // OffsetFetch may ask about many partitions under one very long name.
    return key.topic.length <= topicNameMax && this.#pendingOf(key) !== undefined;
  }

  hasGroup(group: string): boolean {
    return this.#byGroup.has(group);
  }

  *ofGroup(group: string): Generator<OffsetRecord> {
    for (const { byProducer } of this.#byGroup.get(group)?.values() ?? [])
      for (const { record } of byProducer.values()) yield record;
  }

  /** One key for each partition. They do not keep the records alive. */
  keysOf(group: string): OffsetKey[] {
    return [...(this.#byGroup.get(group)?.values() ?? [])].map(({ byProducer }) => {
      const [first] = byProducer.values();
      assert(first !== undefined, "a partition is indexed only while it has a pending offset");
      return { group, topic: first.record.topic, partition: first.record.partition };
    });
  }

  /** Whether a pending offset of the partition has one of these topic IDs. */
  hasTopicIn(key: OffsetKey, ids: ReadonlySet<TopicId>): boolean {
    const entries = this.#pendingOf(key)?.byProducer.values();
    return entries?.some(({ record }) => ids.has(record.value.topicId)) === true;
  }

  groupIds(): Iterable<string> {
    return this.#byGroup.keys();
  }

  add(record: OffsetRecord, producerId: number): void {
    const previous = this.#pendingOf(record)?.byProducer.get(producerId);
    if (previous !== undefined) this.#remove(previous);
    this.#sequence += 1;
    const entry = { record, producerId, sequence: this.#sequence };
    const pending = this.#pendingOf(record) ?? { byProducer: new Map(), supersededThrough: 0 };
    pending.byProducer.set(producerId, entry);
    const partitions = this.#byGroup.get(record.group) ?? new Map<string, Pending>();
    // The marker may create the group, and cannot be rejected.
    if (partitions.size === 0) this.#memory.resize(record.group, groupBytes(record.group));
    this.#byGroup.set(record.group, partitions.set(partitionKey(record), pending));
    this.#byProducer.set(
      producerId,
      (this.#byProducer.get(producerId) ?? new Set<Entry>()).add(entry),
    );
    this.#memory.resize(record.group, bytesOf(record));
  }

  /** Called for a commit outside a transaction. */
  supersede(key: OffsetKey): void {
    const pending = this.#pendingOf(key);
    if (pending !== undefined) pending.supersededThrough = this.#sequence;
  }

  delete(key: OffsetKey): void {
    for (const entry of this.#pendingOf(key)?.byProducer.values() ?? []) this.#remove(entry);
  }

  /**
   * Removes the producer's offsets, and first passes each that becomes visible to `store`. In the other
   * order, a new group would take no memory in between, and so lose its owner.
   */
  complete(producerId: number, isCommit: boolean, store: (record: OffsetRecord) => void): void {
    for (const entry of this.#byProducer.get(producerId) ?? []) {
      const pending = this.#pendingOf(entry.record);
      assert(pending !== undefined, "a pending offset is indexed by its partition");
      if (isCommit && entry.sequence > pending.supersededThrough) {
        store(entry.record);
        pending.supersededThrough = entry.sequence;
      }
      this.#remove(entry);
    }
  }

  #pendingOf(key: OffsetKey): Pending | undefined {
    return this.#byGroup.get(key.group)?.get(partitionKey(key));
  }

  #remove(entry: Entry): void {
    const { record, producerId } = entry;
    const partitions = this.#byGroup.get(record.group);
    const byProducer = partitions?.get(partitionKey(record))?.byProducer;
    byProducer?.delete(producerId);
    if (byProducer?.size === 0) partitions?.delete(partitionKey(record));
    if (partitions?.size === 0) {
      this.#byGroup.delete(record.group);
      this.#memory.resize(record.group, -groupBytes(record.group));
    }
    const entries = this.#byProducer.get(producerId);
    assert(entries?.delete(entry) === true, "a pending offset is indexed by its producer");
    if (entries.size === 0) this.#byProducer.delete(producerId);
    this.#memory.resize(record.group, -bytesOf(record));
  }
}
