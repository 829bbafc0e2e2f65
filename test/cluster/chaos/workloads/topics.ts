// Checkers for two kinds of topic. Both read committed records as the auditor.

import { equal, fail, ok } from "node:assert/strict";
import { elementAt } from "../../../../src/base/arrays.ts";
import type { Client, ConsumedBatch, ConsumedRecord } from "../../../../src/client/client.ts";
import type { Random } from "../payload.ts";
import type { Access } from "../cluster/access.ts";
import { waitFor } from "../tasks.ts";
import type { Fixture } from "../workload.ts";

const isolation = "read_committed";
const replayRecords = 200;
const decoder = new TextDecoder();

export const tieredConfigs = { "remote.storage.enable": "true", "local.retention.ms": "30000" };

export function textOf(bytes: Uint8Array | null): string {
  return decoder.decode(bytes ?? undefined);
}

/** Waits until the topic has no open transaction. */
export async function waitForMarkers(client: Client, topic: string): Promise<void> {
  const endsAt = async (level: "read_committed" | "read_uncommitted"): Promise<string> => {
    const consumer = client.consumer([{ topic }], { isolation: level });
    await consumer.start();
    return consumer.positions.map(({ end }) => end).join();
  };
  await waitFor(
    `${topic} has no open transaction`,
    async () => (await endsAt("read_committed")) === (await endsAt("read_uncommitted")),
  );
}

/** Returns the record's number. Throws if its contents are wrong for that number. */
type Decode = (record: ConsumedRecord, partition: number) => number;

/** A tiered topic in which each partition must have the records 0, 1, 2 and so on. */
export class SequenceTopic {
  readonly name: string;
  readonly #access: Access;
  readonly #decode: Decode;
  /** Per partition, the records that the tailing consumer has verified. */
  readonly #counts: number[];

  constructor(access: Access, name: string, partitions: number, decode: Decode) {
    this.name = name;
    this.#access = access;
    this.#decode = decode;
    this.#counts = Array.from({ length: partitions }, () => 0);
  }

  /** Creates the topic and starts to verify its records as they arrive. */
  async create({ tasks }: Fixture, configs: Readonly<Record<string, string>>): Promise<void> {
    await this.#access.admin.createTopic({
      name: this.name,
      partitions: this.#counts.length,
      configs: { ...tieredConfigs, ...configs },
    });
    await this.#access.waitForMetadata();
    tasks.spawn(`the consumer of ${this.name}`, async () => {
      const consumer = this.#access
        .client("auditor")
        .consumer([{ topic: this.name }], { isolation, maxWaitMs: 3000 });
      for await (const batch of consumer)
        this.#counts[batch.partition] = this.#verify(
          batch,
          elementAt(this.#counts, batch.partition),
        );
    });
  }

  /** The verified records of the slowest partition. */
  get count(): number {
    return Math.min(...this.#counts);
  }

  waitForCount(count: number): Promise<void> {
    return waitFor(
      `each partition of ${this.name} has ${count} records`,
      () => this.count >= count || this.#counts,
    );
  }

  /** Verifies some records from a random offset, which is usually only in the bucket. */
  async replay(random: Random): Promise<void> {
    const partition = random.below(this.#counts.length);
    const from = { offset: random.below(elementAt(this.#counts, partition)) };
    await using client = this.#access.client("auditor");
    const options = { isolation, untilEnd: true, fetchBytes: 128 * 1024 } as const;
    let next: number | undefined;
    for await (const batch of client.consumer([{ topic: this.name, partition, from }], options)) {
      const first = elementAt(batch.records, 0);
      next = this.#verify(batch, next ?? this.#decode(first, partition));
      if (first.offset > from.offset + replayRecords) break;
    }
  }

  /** Checks that each partition has exactly `count` records, and that the first are not on the nodes. */
  async verifyAll(count: number): Promise<void> {
    await waitFor(`the start of ${this.name} is only in the bucket`, async () => {
      const { remote } = await this.#access.admin.storage(this.name);
      return (
        remote.filter((each) => each.localStartOffset > 0).length === this.#counts.length || remote
      );
    });
    await using client = this.#access.client("auditor");
    const counts = this.#counts.map(() => 0);
    for await (const batch of client.consumer([{ topic: this.name }], {
      isolation,
      untilEnd: true,
    }))
      counts[batch.partition] = this.#verify(batch, elementAt(counts, batch.partition));
    ok(
      counts.every((each) => each === count),
      `${this.name} has ${counts.join()} records instead of ${count}`,
    );
  }

  /** Returns the number that follows the batch. */
  #verify({ partition, records }: ConsumedBatch, first: number): number {
    for (const [i, record] of records.entries()) {
      const number = this.#decode(record, partition);
      if (number === first + i) continue;
      const location = `${this.name}/${partition} at offset ${record.offset}`;
      fail(
        `${location}: ${number < first + i ? "duplicate" : "loss"}: record ${number} follows ${first + i - 1}`,
      );
    }
    return first + records.length;
  }
}

type Table = ReadonlyMap<string, string>;

/** A compacted topic with a backup in the bucket. */
export class TableTopic {
  readonly name: string;
  readonly #access: Access;
  readonly #partitions: number;

  constructor(access: Access, name: string, partitions: number) {
    this.name = name;
    this.#access = access;
    this.#partitions = partitions;
  }

  async create(strategy: string): Promise<void> {
    const configs = {
      "pyralog.copyset.strategy": strategy,
      "remote.storage.enable": "true",
      "cleanup.policy": "compact",
      "min.cleanable.dirty.ratio": "0.01",
      "delete.retention.ms": "60000",
    };
    await this.#access.admin.createTopic({
      name: this.name,
      partitions: this.#partitions,
      configs,
    });
  }

  /**
   * Rebuilds the table from offset 0 and compares it, until compaction has left fewer than
   * `writtenCount` records. Returns that number. The last transaction must be committed, but its
   * markers may still be in flight.
   */
  async compare(
    expected: Table,
    writtenCount: number,
    decode = (value: string) => value,
  ): Promise<number> {
    let count = 0;
    await waitFor(`${this.name} is compacted`, async () => {
      count = await this.#compareOnce(expected, decode);
      return count < writtenCount || { count, writtenCount };
    });
    return count;
  }

  async #compareOnce(expected: Table, decode: (value: string) => string): Promise<number> {
    await using client = this.#access.client("auditor");
    const topics = [{ topic: this.name }];
    await waitForMarkers(client, this.name);
    const table = new Map<string, string>();
    let count = 0;
    for await (const { records } of client.consumer(topics, { isolation, untilEnd: true })) {
      count += records.length;
      for (const { key, value } of records) {
        if (value === null) table.delete(textOf(key));
        else table.set(textOf(key), decode(textOf(value)));
      }
    }
    for (const key of new Set([...table.keys(), ...expected.keys()])) {
      const found = table.get(key);
      const wanted = expected.get(key);
      equal(found, wanted, `${this.name}: key ${key} has ${found} instead of ${wanted}`);
    }
    return count;
  }
}
