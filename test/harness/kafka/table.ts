// A large table that transactions update, and a model of it. The model keeps one version per key, from
// which the value follows, so it takes four bytes per key.

import type { Network } from "../../../src/client/network/network.ts";
import type { NewRecord } from "../../../src/wire/records.ts";
import { TransactionalProducer } from "./transactional_producer.ts";

interface TableShape {
  readonly topic: string;
  readonly partitions: number;
  /** A multiple of `partitions`. */
  readonly keys: number;
  readonly valueBytes: number;
}

const batchBytes = 256 * 1024;

export class Table {
  /** By key. 0 if the key is deleted. */
  readonly versions: Uint32Array;
  transactions = 0;
  /** The records of all transactions, including the aborted ones. */
  records = 0;
  readonly #shape: TableShape;
  readonly #producer: TransactionalProducer;
  readonly #recordsPerBatch: number;

  constructor(network: Network, shape: TableShape) {
    this.#shape = shape;
    this.#producer = new TransactionalProducer(network, shape.topic);
    this.#recordsPerBatch = Math.ceil(batchBytes / shape.valueBytes);
    this.versions = new Uint32Array(shape.keys);
  }

  valueAt(key: number, version: number): Buffer {
    return Buffer.alloc(this.#shape.valueBytes, `${key}:${version} `);
  }

  /** Writes every key once. */
  async load(): Promise<void> {
    await this.#producer.init();
    const { keys, partitions } = this.#shape;
    const count = this.#recordsPerBatch * partitions;
    for (let first = 0; first < keys; first += count) {
      const changed = Array.from({ length: Math.min(count, keys - first) }, (_, i) => first + i);
      await this.#transact(changed, () => false, "commit");
    }
  }

  /** Changes random keys in one transaction. It deletes a tenth of them, and one in ten aborts. */
  update(): Promise<void> {
    const { keys, partitions } = this.#shape;
    const draw = (purpose: string, range: number): number =>
      Bun.hash.xxHash32(purpose, this.transactions) % range;
    const changed = Array.from(
      { length: this.#recordsPerBatch * partitions },
      (_, i) => partitions * draw(`${i}`, keys / partitions) + (i % partitions),
    );
    const outcome = draw("abort", 10) === 0 ? "abort" : "commit";
    return this.#transact(changed, (key) => draw(`delete ${key}`, 10) === 0, outcome);
  }

  async #transact(
    keys: readonly number[],
    isDeleted: (key: number) => boolean,
    outcome: "commit" | "abort",
  ): Promise<void> {
    const { topic, partitions } = this.#shape;
    const version = this.transactions + 1;
    const timestamp = Date.now();
    const recordOf = (key: number): NewRecord => ({
      key: Buffer.from(`${key}`),
      value: isDeleted(key) ? null : this.valueAt(key, version),
      timestamp,
    });
    await this.#producer.writeRecords(topic, (partition) =>
      keys.filter((key) => key % partitions === partition).map(recordOf),
    );
    await this.#producer.end(outcome);
    if (outcome === "commit")
      for (const key of keys) this.versions[key] = isDeleted(key) ? 0 : version;
    this.transactions += 1;
    this.records += keys.length;
  }
}
