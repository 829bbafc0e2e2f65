// A transactional producer for load generation. It sends what the Java client sends with
// transaction version 2 (KIP-890): one Produce request per leader, then EndTxn.

import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { ErrorCode } from "../../../src/base/error_code.ts";
import {
  type None,
  none,
  noTopicId,
  partitionIndex,
  type ProducerId,
} from "../../../src/base/ids.ts";
import { Network } from "../../../src/client/network/network.ts";
import { check } from "../../../src/client/network/responses.ts";
import { apis } from "../../../src/wire/apis.ts";
import { buildBatch, type NewRecord } from "../../../src/wire/records.ts";

const timeoutMs = 60_000;

/** The connections of one client. Requests are retried for `retryMs`. */
export function openNetwork(
  bootstrap: readonly string[],
  retryMs = 120_000,
  timeouts = { connectTimeoutMs: timeoutMs, requestTimeoutMs: timeoutMs },
): Network {
  return new Network({
    bootstrap,
    retryMs,
    clientId: "load",
    ...timeouts,
    tls: false,
  });
}

interface Identity {
  readonly producerId: ProducerId | None;
  readonly producerEpoch: number;
}

const anonymous: Identity = { producerId: none, producerEpoch: -1 };

export class TransactionalProducer {
  readonly #network: Network;
  readonly #id: string;
  #identity = anonymous;

  constructor(network: Network, transactionalId: string) {
    this.#network = network;
    this.#id = transactionalId;
  }

  /** Starts or restarts the producer. Its previous transaction is complete when this resolves. */
  init(): Promise<void> {
    const request = { ...anonymous, transactionalId: this.#id, transactionTimeoutMs: 600_000 };
    return this.#network.atCoordinator(
      this.#id,
      async (connection) => this.#adopt(await connection.request(apis.InitProducerId, 5, request)),
      "transaction",
    );
  }

  /** Writes `count` copies of `value` to every partition. Call it once per topic and transaction. */
  write(name: string, value: Uint8Array, count: number): Promise<void> {
    const record = { key: null, value, timestamp: Date.now() };
    const batch = this.#batchOf(Array.from({ length: count }, () => record));
    return this.#send(name, () => batch);
  }

  /** Like `write`, with at least one record for each partition. */
  writeRecords(
    name: string,
    recordsOf: (partition: number) => readonly NewRecord[],
  ): Promise<void> {
    return this.#send(name, (partition) => this.#batchOf(recordsOf(partition)));
  }

  #batchOf(records: readonly NewRecord[]): Uint8Array {
    return buildBatch(records, {
      ...this.#identity,
      baseSequence: 0,
      attributes: Attribute.transactional,
    });
  }

  async #send(name: string, batchOf: (partition: number) => Uint8Array): Promise<void> {
    const written = new Set<number>();
    await this.#network.withRetries(async () => {
      const pending = (await this.#network.topic(name)).partitions.filter(
        ({ partition }) => !written.has(partition),
      );
      const requests = [...Map.groupBy(pending, ({ leader }) => leader)].map(
        async ([leader, led]) => {
          const partitions = led.map(({ partition }) => ({
            index: partitionIndex(partition),
            records: batchOf(partition),
          }));
          const connection = await this.#network.node(leader, "produce");
          const { topics } = await connection.request(apis.Produce, 12, {
            transactionalId: this.#id,
            conditions: [],
            trackedJobs: [],
            acks: -1,
            timeoutMs,
            topics: [{ name, topicId: noTopicId, partitions }],
          });
          const results = topics.flatMap((topic) => topic.partitions);
          for (const { index, errorCode } of results)
            if (errorCode === ErrorCode.NONE) written.add(index);
          for (const { errorCode, errorMessage } of results) check(errorCode, name, errorMessage);
        },
      );
      const failed = (await Promise.allSettled(requests)).find(
        (each) => each.status === "rejected",
      );
      if (failed === undefined) return;
      this.#network.invalidate(name);
      throw failed.reason;
    });
  }

  end(outcome: "commit" | "abort"): Promise<void> {
    const request = {
      ...this.#identity,
      transactionalId: this.#id,
      committed: outcome === "commit",
    };
    return this.#network.atCoordinator(
      this.#id,
      async (connection) => this.#adopt(await connection.request(apis.EndTxn, 5, request)),
      "transaction",
    );
  }

  #adopt({ errorCode, producerId, producerEpoch }: Identity & { errorCode: number }): void {
    check(errorCode, this.#id);
    this.#identity = { producerId, producerEpoch };
  }
}
