// The idempotent producer. producer_topic.ts gives each record a partition, whose queue holds it until its
// batch is full or its linger time expires. producer_sender.ts then sends the batch.

import type { EncodedRecords } from "../records/encoded_records.ts";
import { KafkaError, UsageError } from "../errors.ts";
import type { Network } from "../network/network.ts";
import { keyOf } from "../consumer/offsets.ts";
import { type ProducerOptions, producerOptionsOf } from "./producer_options.ts";
import { ProducerSender } from "./producer_sender.ts";
import { ProducerTopic } from "./producer_topic.ts";
import { forJobOf } from "./tracked_jobs.ts";
import {
  type Delivered,
  newRecord,
  type OnDelivery,
  type OutgoingRecord,
} from "../records/records.ts";
import { withTraceHeaders } from "../records/tracing.ts";

/**
 * How far `send` may exceed `bufferBytes`, since it cannot slow down a caller that does not await it.
 * This admits one `Promise.all` of 500,000 records of 100 bytes.
 */
const overdraftBytesMax = 256 * 1024 * 1024;

/**
 * Sends strings and bytes to any topic, in batches and without duplicates.
 * @example
 * const producer = client.producer({ compression: "gzip" });
 * const { partition, offset } = await producer.send({ topic: "logs", value: "started" });
 */
export class Producer {
  /** Called when `close` has finished. @internal */
  onClosed: (() => void) | undefined;
  readonly #sender: ProducerSender;
  #closed = false;

  constructor(network: Network, options: ProducerOptions) {
    this.#sender = new ProducerSender(network, producerOptionsOf(options));
  }

  /**
   * Sends one record and resolves when it is acknowledged. Concurrent calls share batches, and
   * records of one partition keep their call order. The caller may reuse its buffers at once.
   * @throws UsageError if the record is invalid, or unawaited sends exceed `bufferBytes` by 256 MiB.
   * @throws KafkaError if the cluster rejects the record.
   * @throws UnreachableError if delivery times out. The record may have been appended.
   */
  send(record: OutgoingRecord): Promise<Delivered> {
    return this.sendJob(record, null);
  }

  /** With a group, fails with GROUP_ID_NOT_FOUND unless that is a tracked queue of the topic. @internal */
  sendJob(record: OutgoingRecord, trackedGroup: string | null): Promise<Delivered> {
    return new Promise((resolve, reject) => {
      const { buffer, options } = this.#sender;
      if (buffer.bytes >= options.bufferBytes + overdraftBytesMax)
        throw new UsageError(
          `the producer's buffer is full with ${buffer.recordCount} records; await some sends or waitForCapacity() first`,
        );
      const onDelivery = settle(resolve, reject);
      this.#sender.hasTrackedJobs ||= trackedGroup !== null;
      this.enqueue(record, trackedGroup === null ? onDelivery : forJobOf(trackedGroup, onDelivery));
    });
  }

  /**
   * Copies a record to the buffer without waiting. This is cheaper than `send`
   * for many records. Await `waitForCapacity()` regularly and `flush()` at the end.
   * @throws UsageError if the record is invalid. Otherwise `onDelivery` is always called.
   */
  enqueue(record: OutgoingRecord, onDelivery: OnDelivery | null = null): void {
    if (this.#closed) throw new UsageError("the producer is closed");
    const { buffer, topics } = this.#sender;
    const encoded = withTraceHeaders(newRecord(record));
    this.#sender.hasGivenTimestamps ||= record.timestamp !== undefined;
    buffer.recordCount += 1;
    let topic = topics.get(record.topic);
    if (topic === undefined) {
      topic = new ProducerTopic(record.topic, this.#sender);
      topics.set(record.topic, topic);
      this.#sender.onTopicAdded();
    }
    topic.add(encoded, record, onDelivery);
  }

  /** Like `enqueue` for each record, but they skip the linger time and need no objects. @internal */
  enqueueAll(
    topic: string,
    records: EncodedRecords,
    hasGivenTimestamps: boolean,
    onDelivery: OnDelivery,
  ): void {
    const sender = this.#sender;
    sender.hasGivenTimestamps ||= hasGivenTimestamps;
    const isAdded = !this.#closed && sender.topics.get(topic)?.tryAddAll(records, onDelivery);
    if (isAdded === true) return;
    const wasGiven = sender.hasGivenTimestamps;
    for (const [i, partition] of records.partitions.entries()) {
      const { key, value, timestamp, headers = [] } = records.recordAt(i);
      const pairs = headers.map((each) => [each.key, each.value] as const);
      const record = { topic, key, value, timestamp, headers: pairs };
      this.enqueue(partition < 0 ? record : { ...record, partition }, onDelivery);
    }
    sender.hasGivenTimestamps = wasGiven;
  }

  /** False while the unacknowledged records take `bufferBytes`. */
  get hasCapacity(): boolean {
    return this.#sender.buffer.hasCapacity;
  }

  /** Resolves when the buffer has capacity for more records. */
  waitForCapacity(): Promise<void> {
    if (this.hasCapacity) return Promise.resolve();
    return new Promise((resolve) => this.#sender.buffer.capacityWaiters.push(resolve));
  }

  /** The last broker error for a batch that is waiting for a retry, or null. */
  get lastError(): KafkaError | null {
    const queue = this.#sender.queues.find(({ lastError }) => lastError !== 0);
    return queue === undefined ? null : new KafkaError(queue.lastError, keyOf(queue));
  }

  /** Sends all buffered records without lingering. Resolves when each has succeeded or failed. */
  async flush(): Promise<void> {
    const sender = this.#sender;
    sender.flushCount += 1;
    while (sender.buffer.recordCount > 0)
      await new Promise<void>((resolve) => {
        sender.buffer.flushWaiters.push(resolve);
        sender.pump();
      });
    sender.flushCount -= 1;
  }

  /** Flushes, then rejects further records. */
  async close(): Promise<void> {
    await this.flush();
    this.#closed = true;
    this.#sender.pump();
    this.onClosed?.();
  }
}

/** A closure inside `send` would keep the caller's record alive. */
function settle(
  resolve: (delivered: Delivered) => void,
  reject: (error: unknown) => void,
): OnDelivery {
  return (error, delivered) => (delivered === null ? reject(error) : resolve(delivered));
}
