// Produces prebuilt batches on a fixed schedule or at full speed, so that batch counts and sizes are
// exact and the generator needs little CPU.

import { elementAt } from "../../src/base/arrays.ts";
import * as api from "../../test/harness/kafka/apis.ts";
import { encodeBatch } from "../../test/harness/kafka/batch.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";

/** A slow cluster delays the schedule instead of building a backlog. */
const burstsInFlightMax = 16;
/** Kafka's default max.in.flight.requests.per.connection. */
const requestsInFlightMax = 5;
/** Time for a fenced node to return, or for metadata to reach all nodes. */
const settleMs = 1_000;

export interface BatchShape {
  readonly recordsPerBatch: number;
  readonly recordBytes: number;
}

/** A fixed offered load. Each burst is a series of one-batch requests to a partition. */
export interface Load extends BatchShape {
  readonly burstsPerSecond: number;
  readonly batchesPerBurst: number;
}

/** Encoding a large batch on every run would add the nodes' idle time to the measurement. */
const batches = new WeakMap<BatchShape, Uint8Array>();

function batchOf(load: BatchShape): Uint8Array {
  const record = {
    key: null,
    value: new Uint8Array(load.recordBytes).fill(120),
    timestamp: Date.now(),
  };
  const batch =
    batches.get(load) ?? encodeBatch(Array.from({ length: load.recordsPerBatch }, () => record));
  batches.set(load, batch);
  return batch;
}

export class BurstProducer implements Disposable {
  /** The leader's address, by connection. Connection `i` serves partition `i % partitions`. */
  leaders: readonly string[];
  readonly #topic: string;
  readonly #partitions: number;
  #connections: readonly Connection[];

  private constructor(
    topic: string,
    partitions: number,
    leaders: string[],
    connections: Connection[],
  ) {
    this.#topic = topic;
    this.#partitions = partitions;
    this.leaders = leaders;
    this.#connections = connections;
  }

  /** Spreads the connections over the topic's first `partitions` partitions. */
  static async connect(
    address: string,
    topic: string,
    partitions: number,
    connections = partitions,
  ): Promise<BurstProducer> {
    const client = await KafkaClient.connect(address);
    const { nodes, leaders } = await client.leaders(topic).finally(() => client.close());
    const addresses = Array.from(
      { length: connections },
      (_, i) => nodes.get(elementAt(leaders, i % partitions)) ?? address,
    );
    return new BurstProducer(
      topic,
      partitions,
      addresses,
      await Promise.all(addresses.map((each) => Connection.open(each))),
    );
  }

  /** Elects the preferred leaders, and reconnects to the resulting ones. */
  async restoreLeaders(): Promise<void> {
    await Bun.sleep(settleMs);
    await Promise.all(
      this.#connections
        .slice(0, this.#partitions)
        .map((connection, index) => api.electPreferred(connection, this.#topic, index)),
    );
    await Bun.sleep(settleMs);
    const next = await BurstProducer.connect(
      elementAt(this.leaders, 0),
      this.#topic,
      this.#partitions,
      this.leaders.length,
    );
    this[Symbol.dispose]();
    this.leaders = next.leaders;
    this.#connections = next.#connections;
  }

  /** Offers `load`, spread over the partitions, with acks=all. Throws if a batch is rejected. */
  async run(load: Load, seconds: number): Promise<void> {
    const batch = batchOf(load);
    const rate = load.burstsPerSecond;
    const inFlight: Promise<unknown>[] = [];
    const errors: unknown[] = [];
    const startMs = performance.now();
    for (let burst = 0; burst < rate * seconds && errors.length === 0; burst += 1) {
      const partition = burst % this.#partitions;
      const connection = elementAt(this.#connections, partition);
      const body = api.produceBody(this.#topic, partition, batch, -1);
      const send = (): Promise<void> => this.#send(partition, body);
      inFlight.push(
        Promise.all(
          connection.inOneWrite(() => Array.from({ length: load.batchesPerBurst }, send)),
        ).catch((error) => errors.push(error)),
      );
      if (inFlight.length >= burstsInFlightMax) await inFlight.shift();
      const waitMs = startMs + ((burst + 1) / rate) * 1000 - performance.now();
      if (waitMs > 0) await Bun.sleep(waitMs);
    }
    await Promise.all(inFlight);
    if (errors.length > 0) throw errors[0];
  }

  /**
   * Sends `count` batches on each of `connections` as fast as they are acknowledged. Returns the
   * elapsed time and this process's CPU time. Throws if a batch is rejected.
   */
  async saturate(shape: BatchShape, count: number, connections = [...this.leaders.keys()]) {
    const [startMs, startCpu] = [performance.now(), process.cpuUsage()];
    await this.#sendWhile(shape, connections, (sent) => sent < count);
    const { user, system } = process.cpuUsage(startCpu);
    return { seconds: (performance.now() - startMs) / 1000, cpuSeconds: (user + system) / 1e6 };
  }

  /** Like `saturate`, but for a duration. Returns the number of batches. */
  saturateFor(shape: BatchShape, seconds: number): Promise<number> {
    const endMs = performance.now() + seconds * 1000;
    return this.#sendWhile(shape, [...this.leaders.keys()], () => performance.now() < endMs);
  }

  /**
   * Sends one batch per second to each partition, evenly spaced, however slow the cluster is. Returns
   * the milliseconds from when each was due until its acknowledgment, or Infinity if it was rejected.
   */
  async latencies(shape: BatchShape, seconds: number): Promise<number[]> {
    const partitions = this.leaders.length;
    const bodies = this.leaders.map((_, i) => api.produceBody(this.#topic, i, batchOf(shape), -1));
    const latencies: Promise<number>[] = [];
    const startMs = performance.now();
    for (let i = 0; i < partitions * seconds; i += 1) {
      const dueMs = startMs + (i * 1000) / partitions;
      if (dueMs > performance.now()) await Bun.sleep(dueMs - performance.now());
      latencies.push(
        this.#send(i % partitions, elementAt(bodies, i % partitions)).then(
          () => performance.now() - dueMs,
          () => Infinity,
        ),
      );
    }
    return await Promise.all(latencies);
  }

  /** Like `saturateFor` on a one-partition topic, while one consumer reads every new batch. */
  async saturateWithConsumer(shape: BatchShape, seconds: number): Promise<number> {
    const connection = await Connection.open(elementAt(this.leaders, 0));
    const { offset: start } = await api.listOffset(connection, this.#topic, 0, api.latest);
    let total = Infinity;
    const produce = async (): Promise<void> => {
      total = await this.saturateFor(shape, seconds);
    };
    const consume = async (): Promise<void> => {
      const options = { maxWaitMs: 20, minBytes: 1, partitionMaxBytes: 1 << 20 };
      for (let count = 0; count < total; ) {
        const offset = start + count * shape.recordsPerBatch;
        const { error, bytes } = await api.fetchPartition(
          connection,
          this.#topic,
          0,
          offset,
          options,
        );
        if (error !== 0) throw new Error(`Fetch from ${this.#topic} returned error ${error}`);
        count += Math.floor(bytes.byteLength / batchOf(shape).byteLength);
      }
    };
    await Promise.all([produce(), consume()]).finally(() => connection.close());
    return total;
  }

  /** `hasMore` gets the number of batches sent on one connection. Returns the number on all. */
  async #sendWhile(
    shape: BatchShape,
    connections: readonly number[],
    hasMore: (sent: number) => boolean,
  ): Promise<number> {
    let total = 0;
    const senders = connections.flatMap((index) => {
      const body = api.produceBody(this.#topic, index % this.#partitions, batchOf(shape), -1);
      let sent = 0;
      return Array.from({ length: requestsInFlightMax }, async () => {
        for (; hasMore(sent); total += 1) {
          sent += 1;
          await this.#send(index, body);
        }
      });
    });
    await Promise.all(senders);
    return total;
  }

  async #send(index: number, body: ReturnType<typeof api.produceBody>): Promise<void> {
    const [connection, partition] = [elementAt(this.#connections, index), index % this.#partitions];
    const { error } = api.resultFor(await api.sendProduce(connection, body), partition);
    if (error !== 0)
      throw new Error(`Produce to ${this.#topic}/${partition} returned error ${error}`);
  }

  [Symbol.dispose](): void {
    for (const connection of this.#connections) connection.close();
  }
}
