// Cluster load through the client library. An idempotent producer records what it sends and what is
// acknowledged, while a consumer verifies what it reads.

import { Client } from "../../../src/client/client.ts";
import type {
  ClientOptions,
  ConsumedRecord,
  Consumer,
  Producer,
} from "../../../src/client/client.ts";
import type { Header, StoredRecord } from "../../harness/kafka/batch.ts";
import { PartitionHistory, type Verdict } from "../history.ts";
import { recordOf } from "../payload.ts";

/** Unacknowledged records per partition. */
const inFlightMax = 64;
const partitions = 4;
const timeoutMs = 180_000;

interface PartitionLoad {
  readonly history: PartitionHistory;
  next: number;
  inFlight: number;
}

export class ClusterLoad {
  readonly #client: Client;
  readonly #topic: string;
  readonly #verdict: Verdict;
  readonly #partitions: readonly PartitionLoad[];
  readonly #producer: Producer;
  readonly #consumer: Consumer;
  readonly #loops: Promise<void>[];
  #isStopping = false;
  #failure: Error | null = null;
  acked = 0;

  private constructor(client: Client, topic: string, seed: number, verdict: Verdict) {
    this.#client = client;
    this.#topic = topic;
    this.#verdict = verdict;
    this.#partitions = Array.from({ length: partitions }, (_, partition) => ({
      history: new PartitionHistory({ seed, topic, partition }, verdict),
      next: 0,
      inFlight: 0,
    }));
    this.#producer = client.producer({ lingerMs: 2, deliveryTimeoutMs: timeoutMs });
    this.#consumer = client.consumer([{ topic }], { maxWaitMs: 100, retryMs: timeoutMs });
    this.#loops = [this.#write(), this.#read()].map((loop) =>
      loop.catch((error: unknown) => {
        this.#failure ??= error instanceof Error ? error : new Error(String(error));
      }),
    );
  }

  static async start(
    connection: ClientOptions,
    topic: string,
    seed: number,
    verdict: Verdict,
  ): Promise<ClusterLoad> {
    const client = new Client({ ...connection, retryMs: timeoutMs, connectTimeoutMs: 1000 });
    await client.admin.createTopic({ name: topic, partitions });
    return new ClusterLoad(client, topic, seed, verdict);
  }

  /** Rethrows an error from the producer or consumer loop. */
  check(): void {
    if (this.#failure !== null) throw this.#failure;
  }

  /** Acknowledged records per partition. */
  get ackedByPartition(): readonly number[] {
    return this.#partitions.map(({ history }) => history.acked);
  }

  async #write(): Promise<void> {
    while (!this.#isStopping) {
      for (const state of this.#partitions)
        for (; state.inFlight < inFlightMax; state.next += 1) this.#send(state, state.next);
      await this.#producer.waitForCapacity();
      await Bun.sleep(1);
    }
  }

  #send(state: PartitionLoad, sequence: number): void {
    const { history } = state;
    const { topic, partition } = history.source;
    const { key, value, headers, timestamp } = recordOf(history.source, sequence);
    const batch = history.recordSend(1);
    state.inFlight += 1;
    const record = {
      topic,
      partition,
      key,
      value: value ?? null,
      headers: headers ?? [],
      timestamp,
    };
    this.#producer.enqueue(record, (error, delivered) => {
      state.inFlight -= 1;
      if (delivered === null) return history.recordRejection(batch, String(error));
      history.recordAck(batch, delivered.offset);
      this.acked += 1;
    });
  }

  async #read(): Promise<void> {
    for await (const { partition, records } of this.#consumer)
      for (const record of records)
        this.#partitions[partition]?.history.recordRead(toStoredRecord(record));
  }

  /** Stops after a permitted loss, and checks only that the remaining records are in order. */
  async abandon(): Promise<void> {
    this.#isStopping = true;
    this.#consumer.close();
    await Promise.all(this.#loops);
    const next = new Map<number, number>();
    const all = this.#client.consumer([{ topic: this.#topic }], { untilEnd: true });
    for await (const { partition, records } of all)
      for (const { offset } of records) {
        const expected = next.get(partition) ?? 0;
        if (offset < expected)
          this.#verdict.addViolation(
            "reordered",
            `${partition}: ${offset} follows ${expected - 1}`,
          );
        next.set(partition, offset + 1);
      }
    await this.#client.admin.deleteTopic(this.#topic);
    await this.#client.close();
  }

  /** Stops producing, drains, and verifies the whole topic. Returns the number of records read. */
  async finish(): Promise<number> {
    this.#isStopping = true;
    await this.#loops[0];
    await this.#producer.close();
    this.#consumer.close();
    await Promise.all(this.#loops);
    this.check();
    const found: StoredRecord[][] = this.#partitions.map(() => []);
    const ends = this.#partitions.map(() => 0);
    const all = this.#client.consumer([{ topic: this.#topic }], { untilEnd: true });
    for await (const { partition, records, highWatermark } of all) {
      found[partition]?.push(...records.map(copyRecord));
      ends[partition] = highWatermark;
    }
    for (const [i, { history }] of this.#partitions.entries())
      history.check({ logStart: 0, highWatermark: ends[i] ?? 0, records: found[i] ?? [] });
    await this.#client.admin.deleteTopic(this.#topic);
    await this.#client.close();
    return found.reduce((sum, records) => sum + records.length, 0);
  }
}

/** Copies a record, because its fields are views into the Fetch response. */
function copyRecord(record: ConsumedRecord): StoredRecord {
  const copy = (bytes: Uint8Array | null) => (bytes === null ? null : new Uint8Array(bytes));
  const { offset, timestamp, key, value, headers } = record;
  const pairs = headers.map((header): Header => [header.key, copy(header.value)]);
  return { offset, timestamp, key: copy(key), value: copy(value), headers: pairs };
}

/** Converts a record to the checker's type. */
function toStoredRecord(record: ConsumedRecord): StoredRecord {
  return { ...record, headers: record.headers.map(({ key, value }) => [key, value]) };
}
