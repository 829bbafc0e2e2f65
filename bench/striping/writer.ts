// Writes incompressible records that can be verified from their number.

import { randomBytes } from "node:crypto";
import type { Client } from "../../src/client/client.ts";

/** The most that a writer has in flight. */
export const bufferBytes = 8 * 2 ** 20;
const pool = randomBytes(4 * 2 ** 20);

export interface Load {
  readonly topic: string;
  readonly recordBytes: number;
  /** Default: as fast as they are acknowledged. */
  readonly bytesPerSecond?: number;
  readonly lingerMs?: number;
  readonly partitionOf?: (record: number) => number;
}

function valueOf(record: number, bytes: number): Buffer {
  const from = (record * 7919) % (pool.length - bytes);
  return pool.subarray(from, from + bytes);
}

export class Writer {
  /** Acknowledged so far. */
  bytes = 0;
  readonly #client: Client;
  readonly #load: Load;
  #count = 0;

  constructor(client: Client, load: Load) {
    this.#client = client;
    this.#load = load;
  }

  /** Writes until `isDone`, which gets the bytes sent so far. Throws if a record fails. */
  async write(isDone: (bytes: number) => boolean): Promise<void> {
    const { topic, recordBytes, bytesPerSecond = Infinity, partitionOf = () => 0 } = this.#load;
    const producer = this.#client.producer({ bufferBytes, lingerMs: this.#load.lingerMs ?? 5 });
    const errors: Error[] = [];
    const onDelivery = (error: Error | null): void => {
      if (error === null) this.bytes += recordBytes;
      else errors.push(error);
    };
    const startMs = performance.now();
    for (let bytes = 0; !isDone(bytes) && errors.length === 0; bytes += recordBytes) {
      const value = valueOf(this.#count, recordBytes);
      producer.enqueue({ topic, partition: partitionOf(this.#count), value }, onDelivery);
      this.#count += 1;
      await producer.waitForCapacity();
      const aheadMs = (bytes / bytesPerSecond) * 1000 - (performance.now() - startMs);
      if (aheadMs > 20) await Bun.sleep(aheadMs);
    }
    await producer.close();
    if (errors[0] !== undefined) throw errors[0];
  }

  /** Keeps writing for as long as `work` takes. */
  async during<T>(work: () => Promise<T>): Promise<T> {
    let isDone = false;
    const [result] = await Promise.all([
      work().finally(() => (isDone = true)),
      this.write(() => isDone),
    ]);
    return result;
  }

  /** Writes for about this long, and returns the bytes per second up to the last acknowledgment. */
  async rateOver(seconds: number): Promise<number> {
    const bytes = this.bytes;
    const startMs = performance.now();
    await this.write(() => performance.now() - startMs >= seconds * 1000);
    return ((this.bytes - bytes) * 1000) / (performance.now() - startMs);
  }

  /** Reads a topic of one partition, and compares every offset and byte. */
  async isIntact(): Promise<boolean> {
    const { topic, recordBytes } = this.#load;
    let next = 0;
    for await (const { records } of this.#client.consumer([{ topic }])) {
      for (const { offset, value } of records) {
        if (offset !== next || value === null || !valueOf(next, recordBytes).equals(value))
          return false;
        next += 1;
      }
      if (next >= this.#count) break;
    }
    return next === this.#count;
  }
}
