// A producer's view of one topic: its metadata, the records that wait for it, and each record's partition.

import { partitionOfKey } from "../../wire/murmur2.ts";
import type { BatchOptions, NewRecord } from "../../wire/records.ts";
import { activeNow } from "../network/clock.ts";
import type { Compression } from "../records/compression.ts";
import { type EncodedRecords, planBatches } from "../records/encoded_records.ts";
import { UsageError } from "../errors.ts";
import type { Network, PartitionMetadata, TopicMetadata } from "../network/network.ts";
import { callbackBytes, type Identity, PartitionQueue, recordBytes } from "./partition_queue.ts";
import { StickyPartitioner } from "./partitioner.ts";
import type { ProducerBuffer } from "./producer_buffer.ts";
import type { ProducerOptions } from "./producer_options.ts";
import { copyRecord, type OnDelivery, type OutgoingRecord } from "../records/records.ts";
import { targetOf } from "../../contracts/log/delays.ts";

/** The objects of a record that waits for metadata. */
const pendingRecordBytes = 256;
const metadataAgeMs = 60_000;

/** What a topic needs from its `ProducerSender`. */
interface Sender {
  readonly network: Network;
  readonly options: Required<ProducerOptions>;
  readonly buffer: ProducerBuffer;
  readonly topics: Map<string, ProducerTopic>;
  readonly identity: Identity;
  readonly batchBytes: number;
  readonly compression: Compression;
  pump(): void;
  onRecordAdded(now: number): void;
}

interface PendingRecord {
  readonly record: NewRecord;
  /** Its part of the producer's buffer. */
  readonly reserved: number;
  readonly partition: number | undefined;
  readonly callbacks: readonly [OnDelivery | null];
  readonly since: number;
}

export class ProducerTopic {
  requestedAt = -Infinity;
  isLoading = false;
  /** By partition: from the metadata, or from a Produce response since then. Empty at first. */
  leaders: Pick<PartitionMetadata, "leader" | "leaderEpoch">[] = [];
  readonly queues = new Map<number, PartitionQueue>();
  readonly #name: string;
  readonly #sender: Sender;
  #topicId: string | null = null;
  /** Partitions that have a leader, or all partitions if none has. */
  #usable: readonly number[] = [];
  readonly #sticky: StickyPartitioner;
  /** Records waiting for the topic's metadata, or for a partition that may have been added. */
  readonly #waiting: PendingRecord[] = [];

  constructor(name: string, sender: Sender) {
    this.#name = name;
    this.#sender = sender;
    this.#sticky = new StickyPartitioner(sender.options.batchBytes);
    this.#load();
  }

  /** `record` is the encoded `source`, and shares the caller's buffers. */
  add(record: NewRecord, source: OutgoingRecord, onDelivery: OnDelivery | null): void {
    const now = activeNow();
    const { partition } = source;
    this.#refresh(now);
    if ((partition ?? 0) < this.leaders.length)
      return this.#append(record, partition, onDelivery, now);
    const reserved = recordBytes(record) + pendingRecordBytes + callbackBytes;
    this.#sender.buffer.bytes += reserved;
    const copy = copyRecord(record, source);
    this.#waiting.push({ record: copy, reserved, partition, callbacks: [onDelivery], since: now });
    if (!this.isLoading) this.reload();
  }

  /** Returns false, and adds nothing, if a record would have to wait for metadata. */
  tryAddAll(records: EncodedRecords, onDelivery: OnDelivery): boolean {
    const { batchBytes, compression } = this.#sender;
    const now = activeNow();
    this.#refresh(now);
    const count = this.leaders.length;
    if (count === 0 || this.#waiting.length > 0 || records.partitions.some((each) => each >= count))
      return false;
    const pick = (bytes: number): number => this.#sticky.pick(this.#usable, bytes);
    for (const { partition, indexes, timestamps, size } of planBatches(
      records,
      count,
      batchBytes,
      pick,
    )) {
      const finish = (options: BatchOptions) => records.toBatch(indexes, size, options);
      this.#queueOf(partition).addBatch(finish, timestamps, onDelivery, compression, now);
    }
    this.#sender.buffer.recordCount += records.partitions.length;
    this.#sender.pump();
    return true;
  }

  #refresh(now: number): void {
    // If this client has seen the topic created again, the old partition count would misplace keys.
    const cached =
      this.#topicId === null ? undefined : this.#sender.network.cachedTopic(this.#name);
    if (cached !== undefined && cached.topicId !== this.#topicId) this.#apply(cached, -Infinity);
    if (now - this.requestedAt > metadataAgeMs && !this.isLoading) this.reload();
  }

  /** Refreshes the metadata in the background, unless a refresh is in flight. */
  reload(): void {
    this.#sender.network.invalidate(this.#name);
    if (!this.isLoading) this.#load();
  }

  #load(): void {
    const { network, options, buffer, topics } = this.#sender;
    const hasRecords = (): boolean =>
      this.#waiting.length > 0 || [...this.queues.values()].some(({ isEmpty }) => !isEmpty);
    [this.isLoading, this.requestedAt] = [true, activeNow()];
    const target = targetOf(this.#name);
    const found = network.topicOrCreate(
      target ?? this.#name,
      () => options.allowAutoTopicCreation && hasRecords(),
    );
    // A delay topic is a part of its target, so it needs no permission to be created.
    (target === null ? found : found.then(() => network.topicOrCreate(this.#name, hasRecords)))
      // The first result may come from the client's cache.
      .then((found) => this.#apply(found, this.#topicId === null ? -Infinity : this.requestedAt))
      .catch((error: unknown) => {
        if (this.#topicId === null) topics.delete(this.#name);
        // Queued batches stay until their delivery timeout.
        for (const each of this.#waiting.splice(0)) buffer.fail(each, error);
      })
      .finally(() => {
        this.isLoading = false;
        if (this.#waiting.length > 0) this.reload();
        this.#sender.pump();
      });
  }

  /** The metadata is not older than `currentAt`. */
  #apply({ topicId, partitions }: TopicMetadata, currentAt: number): void {
    const online = partitions.filter(({ leader }) => leader >= 0);
    this.#usable = (online.length > 0 ? online : partitions).map(({ partition }) => partition);
    this.#topicId = topicId;
    this.leaders = [...partitions];
    const now = activeNow();
    const rejected: PendingRecord[] = [];
    for (const waiting of this.#waiting.splice(0)) {
      const { record, reserved, partition, callbacks, since } = waiting;
      if ((partition ?? 0) < partitions.length) {
        this.#sender.buffer.bytes -= reserved;
        this.#append(record, partition, callbacks[0], now);
      } else if (since > currentAt) this.#waiting.push(waiting);
      else rejected.push(waiting);
    }
    // A callback may send a record, which must not overtake those above.
    const range = `topic ${this.#name} has partitions 0 to ${partitions.length - 1}`;
    for (const each of rejected)
      this.#sender.buffer.fail(each, new UsageError(`${range}, not ${each.partition}`));
  }

  #append(record: NewRecord, named: number | undefined, onDone: OnDelivery | null, now: number) {
    const bytes = recordBytes(record);
    const partition =
      named ??
      (record.key === null
        ? this.#sticky.pick(this.#usable, bytes)
        : partitionOfKey(record.key, this.leaders.length));
    if (this.#queueOf(partition).add(record, bytes, onDone, this.#sender, now)) this.#sender.pump();
    else this.#sender.onRecordAdded(now);
  }

  #queueOf(partition: number): PartitionQueue {
    let queue = this.queues.get(partition);
    if (queue === undefined) {
      const { identity, buffer } = this.#sender;
      queue = new PartitionQueue(this.#name, partition, identity, buffer);
      this.queues.set(partition, queue);
    }
    return queue;
  }
}
