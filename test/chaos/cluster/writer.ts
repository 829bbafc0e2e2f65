// A transactional workload whose committed records are known exactly.

import { deepStrictEqual } from "node:assert";
import type { Client } from "../../../src/client/client.ts";
import { openNetwork, TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";

export const retryMs = 120_000;
/** A lost machine sends no resets, so only a timeout makes a client try another node. */
const timeouts = { connectTimeoutMs: 300, requestTimeoutMs: 1000 };

/** Writes each transaction to every partition of one topic, and aborts every fourth. */
export class Writer {
  readonly topic: string;
  readonly committed: string[] = [];
  /** The longest time between two completed transactions. */
  pauseMs = 0;
  isStopping = false;
  readonly #partitions: number;

  constructor(topic: string, partitions: number) {
    this.topic = topic;
    this.#partitions = partitions;
  }

  async run(bootstrap: readonly string[], restMs = 200): Promise<void> {
    const network = openNetwork(bootstrap, retryMs, timeouts);
    const producer = new TransactionalProducer(network, this.topic);
    await producer.init();
    for (let number = 1, last = performance.now(); !this.isStopping; number += 1) {
      const outcome = number % 4 === 0 ? "abort" : "commit";
      await producer.write(this.topic, Buffer.from(String(number)), 1);
      await producer.end(outcome);
      if (outcome === "commit") this.committed.push(String(number));
      this.pauseMs = Math.max(this.pauseMs, performance.now() - last);
      last = performance.now();
      await Bun.sleep(restMs);
    }
    await network.close();
  }

  async verify(client: Client): Promise<void> {
    const visible = Array.from({ length: this.#partitions }, (): string[] => []);
    const options = { untilEnd: true, isolation: "read_committed" } as const;
    for await (const { partition, records } of client.consumer([{ topic: this.topic }], options))
      for (const { value } of records)
        visible[partition]?.push(Buffer.from(value ?? []).toString());
    for (const [partition, values] of visible.entries())
      deepStrictEqual(
        values,
        this.committed,
        `${this.topic}/${partition} differs from the commits`,
      );
  }
}
