// An idempotent producer that writes the same batch to every partition of a topic, and follows their
// leaders. It retries at once, so that its waits are those of the cluster. It checks every offset, and
// so must be the topic's only producer.

import * as api from "../../test/harness/kafka/apis.ts";
import { encodeBatch } from "../../test/harness/kafka/batch.ts";
import { Connection, ConnectionLost } from "../../test/harness/kafka/connection.ts";
import { until } from "../../test/harness/until.ts";
import { ErrorCode } from "../../src/base/error_code.ts";

/** The node that gets the Metadata requests. It must stay up. */
const metadataNode = 1;
const retryMs = 10;
const writeMsMax = 300_000;
const retriableCodes: ReadonlySet<number> = new Set([
  ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
  ErrorCode.LEADER_NOT_AVAILABLE,
  ErrorCode.NOT_LEADER_OR_FOLLOWER,
  ErrorCode.REQUEST_TIMED_OUT,
  ErrorCode.NOT_ENOUGH_REPLICAS,
  ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND,
]);

export class EveryPartitionProducer implements Disposable {
  /** The size of all acknowledged batches. */
  writtenBytes = 0;
  readonly #addresses: readonly string[];
  readonly #topic: string;
  readonly #connections = new Map<number, Connection>();
  readonly #producer = { id: -1, epoch: -1, sequence: 0 };
  #leaders: readonly number[] = [];

  /** `addresses` are ordered by node ID, from 1. */
  constructor(addresses: readonly string[], topic: string) {
    this.#addresses = addresses;
    this.#topic = topic;
  }

  async init(): Promise<void> {
    await this.refreshMetadata();
    await until("the producer has an ID", async () => {
      const { error, id, epoch } = await api.initProducerId(await this.#connect(metadataNode));
      Object.assign(this.#producer, { id, epoch });
      return error === api.code.none;
    });
  }

  async refreshMetadata(): Promise<readonly api.PartitionState[]> {
    const [topic] = await api.metadata(await this.#connect(metadataNode), [this.#topic]);
    if (topic?.error !== api.code.none) throw new Error(`Metadata returned error ${topic?.error}`);
    this.#leaders = topic.partitions.map(({ leader }) => leader);
    return topic.partitions;
  }

  /**
   * Writes one record to each partition, in `steps` parts that start `stepMs` apart. Returns the ms that
   * each part took. Calls must not overlap.
   */
  async write(recordBytes: number, { steps = 1, stepMs = 0 } = {}): Promise<number[]> {
    const record = { key: null, value: Buffer.alloc(recordBytes, "x"), timestamp: Date.now() };
    const batch = encodeBatch([record], { producer: this.#producer });
    const { length } = this.#leaders;
    const parts = Map.groupBy(this.#leaders.keys(), (i) => Math.floor((i * steps) / length));
    const latencies: number[] = [];
    const firstMs = performance.now();
    for (const partitions of parts.values()) {
      const startMs = performance.now();
      await this.#deliver(new Set(partitions), batch);
      latencies.push(performance.now() - startMs);
      await Bun.sleep(Math.max(0, firstMs + latencies.length * stepMs - performance.now()));
    }
    this.#producer.sequence += 1;
    this.writtenBytes += length * batch.length;
    return latencies;
  }

  async #deliver(pending: Set<number>, batch: Uint8Array): Promise<void> {
    for (const deadline = performance.now() + writeMsMax; performance.now() < deadline;) {
      const byLeader = [...Map.groupBy(pending, (index) => this.#leaders[index] ?? -1)];
      const written = await Promise.all(byLeader.map((each) => this.#send(...each, batch)));
      for (const partition of written.flat()) pending.delete(partition);
      if (pending.size === 0) return;
      await Bun.sleep(retryMs);
      await this.refreshMetadata();
    }
    throw new Error(`${pending.size} partitions took no write within ${writeMsMax} ms`);
  }

  /** Returns the partitions that have acknowledged the batch. */
  async #send(leader: number, partitions: number[], batch: Uint8Array): Promise<number[]> {
    if (leader < 0) return [];
    try {
      const connection = await this.#connect(leader);
      const body = api.produceBody(this.#topic, partitions, batch, -1);
      const results = await api.sendProduce(connection, body);
      return partitions.filter((partition) => {
        const { error, baseOffset } = api.resultFor(results, partition);
        const { sequence } = this.#producer;
        if (retriableCodes.has(error)) return false;
        if (error === api.code.none && baseOffset === sequence) return true;
        throw new Error(
          `${this.#topic}/${partition}: record ${sequence} got error ${error} and offset ${baseOffset}`,
        );
      });
    } catch (error) {
      if (error instanceof ConnectionLost) return [];
      throw error;
    }
  }

  async #connect(node: number): Promise<Connection> {
    const open = this.#connections.get(node);
    if (open?.isClosed === false) return open;
    const connection = await Connection.open(this.#addresses[node - 1] ?? "");
    this.#connections.set(node, connection);
    return connection;
  }

  [Symbol.dispose](): void {
    for (const connection of this.#connections.values()) connection.close();
  }
}
