// Produces prebuilt batches on a fixed schedule or at full speed, so that batch counts and sizes are
// exact and the generator needs little CPU.

import { elementAt } from "../../src/base/arrays.ts";
import * as api from "../../test/harness/kafka/apis.ts";
import { encodeBatch } from "../../test/harness/kafka/batch.ts";
import { KafkaClient } from "../../test/harness/kafka/client.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import type { Load } from "../capacity/model.ts";

/** A slow cluster delays the schedule instead of building a backlog. */
const burstsInFlightMax = 16;
/** Kafka's default max.in.flight.requests.per.connection. */
const requestsInFlightMax = 5;
/** Time for a fenced node to return, or for metadata to reach all nodes. */
const settleMs = 1_000;

type BatchShape = Pick<Load, "recordsPerBatch" | "recordBytes">;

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
  /** The leader's address, by partition. */
  leaders: readonly string[];
  readonly #topic: string;
  #connections: readonly Connection[];

  private constructor(topic: string, leaders: string[], connections: Connection[]) {
    this.#topic = topic;
    this.leaders = leaders;
    this.#connections = connections;
  }

  /** Opens one connection for each of the topic's first `partitions` partitions. */
  static async connect(address: string, topic: string, partitions: number): Promise<BurstProducer> {
    const client = await KafkaClient.connect(address);
    const { nodes, leaders } = await client.leaders(topic).finally(() => client.close());
    const addresses = leaders.slice(0, partitions).map((id) => nodes.get(id) ?? address);
    return new BurstProducer(
      topic,
      addresses,
      await Promise.all(addresses.map((each) => Connection.open(each))),
    );
  }

  /** Elects the preferred leaders, and reconnects to the resulting ones. */
  async restoreLeaders(): Promise<void> {
    await Bun.sleep(settleMs);
    await Promise.all(
      this.#connections.map((connection, index) =>
        api.electPreferred(connection, this.#topic, index),
      ),
    );
    await Bun.sleep(settleMs);
    const next = await BurstProducer.connect(
      elementAt(this.leaders, 0),
      this.#topic,
      this.leaders.length,
    );
    this[Symbol.dispose]();
    this.leaders = next.leaders;
    this.#connections = next.#connections;
  }

  /** Offers `load` once for each of `nodes`, spread over the partitions, with acks=all. Throws if a batch is rejected. */
  async run(load: Load, seconds: number, nodes = 1): Promise<void> {
    const batch = batchOf(load);
    const rate = load.burstsPerSecond * nodes;
    const inFlight: Promise<unknown>[] = [];
    const errors: unknown[] = [];
    const startMs = performance.now();
    for (let burst = 0; burst < rate * seconds && errors.length === 0; burst += 1) {
      const partition = burst % this.leaders.length;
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
   * Sends `count` batches to each partition as fast as they are acknowledged. Returns the elapsed time
   * and this process's CPU time. Throws if a batch is rejected.
   */
  async saturate(shape: BatchShape, count: number) {
    const bodies = this.leaders.map((_, i) => api.produceBody(this.#topic, i, batchOf(shape), -1));
    const [startMs, startCpu] = [performance.now(), process.cpuUsage()];
    const senders = bodies.flatMap((body, partition) =>
      Array.from({ length: requestsInFlightMax }, async (_, first) => {
        for (let i = first; i < count; i += requestsInFlightMax) await this.#send(partition, body);
      }),
    );
    await Promise.all(senders);
    const { user, system } = process.cpuUsage(startCpu);
    return { seconds: (performance.now() - startMs) / 1000, cpuSeconds: (user + system) / 1e6 };
  }

  async #send(partition: number, body: ReturnType<typeof api.produceBody>): Promise<void> {
    const connection = elementAt(this.#connections, partition);
    const { error } = api.resultFor(await api.sendProduce(connection, body), partition);
    if (error !== 0)
      throw new Error(`Produce to ${this.#topic}/${partition} returned error ${error}`);
  }

  /** Like `run` on a one-partition topic, while one consumer reads every new record. */
  async runWithConsumer(load: Load, seconds: number): Promise<void> {
    const connection = await Connection.open(elementAt(this.leaders, 0));
    let { offset } = await api.listOffset(connection, this.#topic, 0, api.latest);
    const end =
      offset +
      Math.ceil(load.burstsPerSecond * seconds) * load.batchesPerBurst * load.recordsPerBatch;
    const consume = async (): Promise<void> => {
      while (offset < end) {
        const options = { maxWaitMs: 500, minBytes: 1, partitionMaxBytes: 1 << 24 };
        const { error, highWatermark } = await api.fetchPartition(
          connection,
          this.#topic,
          0,
          offset,
          options,
        );
        if (error !== 0) throw new Error(`Fetch from ${this.#topic} returned error ${error}`);
        offset = highWatermark;
      }
    };
    await Promise.all([this.run(load, seconds), consume()]).finally(() => connection.close());
  }

  [Symbol.dispose](): void {
    for (const connection of this.#connections) connection.close();
  }
}
