// Offsets that open transactions have committed. A commit marker makes them visible, unless a later
// record for the same partition is already visible. The order of the records decides, not that of
// the markers, because log compaction keeps the last record.

import { assert } from "../../../base/assert.ts";
import { topicNameMax } from "../../../base/limits.ts";
import { offsetBytes } from "./memory.ts";
import type { GroupRecord } from "./records.ts";
import type { ShardMemory } from "../runtime/shard_memory.ts";

type OffsetRecord = Extract<GroupRecord, { kind: "offset-commit" }>;
type OffsetKey = Pick<OffsetRecord, "group" | "topic" | "partition">;

interface Entry {
  readonly record: OffsetRecord;
  readonly producerId: number;
  isSuperseded: boolean;
}

const noEntries: readonly Entry[] = [];

function partitionKey({ topic, partition }: OffsetKey): string {
  return `${topic}/${partition}`;
}

function bytesOf({ group, topic, value }: OffsetRecord): number {
  return offsetBytes(group, topic, value);
}

export class PendingOffsets {
  readonly #memory: ShardMemory;
  /** By group and partition, in log order, with at most one entry per producer. */
  readonly #byGroup = new Map<string, Map<string, readonly Entry[]>>();
  readonly #byProducer = new Map<number, Set<Entry>>();

  constructor(memory: ShardMemory) {
    this.#memory = memory;
  }

  has(key: OffsetKey): boolean {
    // OffsetFetch may ask about many partitions under one very long name.
    return key.topic.length <= topicNameMax && this.#entriesOf(key).length > 0;
  }

  hasGroup(group: string): boolean {
    return this.#byGroup.has(group);
  }

  *ofGroup(group: string): Generator<OffsetRecord> {
    for (const entries of this.#byGroup.get(group)?.values() ?? [])
      for (const { record } of entries) yield record;
  }

  *all(): Generator<OffsetRecord> {
    for (const group of this.#byGroup.keys()) yield* this.ofGroup(group);
  }

  add(record: OffsetRecord, producerId: number): void {
    for (const each of this.#entriesOf(record))
      if (each.producerId === producerId) this.#remove(each);
    const entry = { record, producerId, isSuperseded: false };
    this.#setEntries(record, [...this.#entriesOf(record), entry]);
    this.#byProducer.set(
      producerId,
      (this.#byProducer.get(producerId) ?? new Set<Entry>()).add(entry),
    );
    this.#memory.resize(record.group, bytesOf(record));
  }

  /** Called for a commit outside a transaction. */
  supersede(key: OffsetKey): void {
    for (const entry of this.#entriesOf(key)) entry.isSuperseded = true;
  }

  delete(key: OffsetKey): void {
    for (const entry of this.#entriesOf(key)) this.#remove(entry);
  }

  /** Removes the producer's offsets and returns those that become visible. */
  complete(producerId: number, isCommit: boolean): OffsetRecord[] {
    const visible: OffsetRecord[] = [];
    for (const entry of this.#byProducer.get(producerId) ?? []) {
      if (isCommit && !entry.isSuperseded) {
        visible.push(entry.record);
        const entries = this.#entriesOf(entry.record);
        for (const earlier of entries.slice(0, entries.indexOf(entry))) earlier.isSuperseded = true;
      }
      this.#remove(entry);
    }
    return visible;
  }

  #entriesOf(key: OffsetKey): readonly Entry[] {
    return this.#byGroup.get(key.group)?.get(partitionKey(key)) ?? noEntries;
  }

  #setEntries(key: OffsetKey, entries: readonly Entry[]): void {
    const partitions = this.#byGroup.get(key.group) ?? new Map<string, readonly Entry[]>();
    if (entries.length > 0) partitions.set(partitionKey(key), entries);
    else partitions.delete(partitionKey(key));
    if (partitions.size > 0) this.#byGroup.set(key.group, partitions);
    else this.#byGroup.delete(key.group);
  }

  #remove(entry: Entry): void {
    const { record, producerId } = entry;
    this.#setEntries(
      record,
      this.#entriesOf(record).filter((each) => each !== entry),
    );
    const entries = this.#byProducer.get(producerId);
    assert(entries?.delete(entry) === true, "a pending offset is indexed by its producer");
    if (entries.size === 0) this.#byProducer.delete(producerId);
    this.#memory.resize(record.group, -bytesOf(record));
  }
}
