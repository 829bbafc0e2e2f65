// A compacted topic of each strategy gets the same updates and deletes. Each replica must serve exactly
// the model's table. Under the fault `absence`, a node returns only after every tombstone is removed.

import { deepStrictEqual, ok } from "node:assert";
import { statSync } from "node:fs";
import { elementAt } from "../../../../src/base/arrays.ts";
import { type Client, type Producer, Time } from "../../../../src/client/client.ts";
import { copysetStrategies } from "../../../../src/contracts/log/copyset.ts";
import { code, fetchPartition } from "../../../harness/kafka/apis.ts";
import { readBatches, readRecords } from "../../../harness/kafka/batch.ts";
import type { Connection } from "../../../harness/kafka/connection.ts";
import { until } from "../../../harness/until.ts";
import type { Member } from "../cluster/members.ts";
import { Random } from "../payload.ts";
import type { Plan } from "../presets.ts";
import { deadlineMs, report, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const partitions = 5;
const replicas = 3;
const defaultKeys = 3000;
/** The codecs that the test client can decode. */
const codecs = ["none", "zstd", "gzip"] as const;

export function tableSettings({ sizes: { keys = defaultKeys } }: Plan) {
  return {
    "kafka.log_cleaner_backoff_ms": 200,
    // The map holds about half of a partition's keys, so passes also end early.
    "kafka.log_cleaner_dedupe_buffer_size": Math.ceil((17 * keys) / partitions),
  };
}

export class Tables implements Workload {
  readonly topics = copysetStrategies.map((strategy) => `table.${strategy}`);
  readonly #fixture: Fixture;
  readonly #client: Client;
  readonly #producers: readonly Producer[];
  readonly #random: Random;
  readonly #keys: number;
  /** Per partition: the latest value of each live key, and the log end offset. */
  readonly #model = Array.from({ length: partitions }, () => ({
    table: new Map<string, string>(),
    end: 0,
  }));
  #sent = 0;
  #stop: (() => Promise<void>) | null = null;
  #absent: readonly Member[] = [];

  private constructor(fixture: Fixture) {
    this.#fixture = fixture;
    this.#client = fixture.access.client("admin");
    this.#producers = codecs.map((compression) =>
      this.#client.producer({ deliveryTimeoutMs: deadlineMs, compression }),
    );
    this.#random = new Random(fixture.seed, 5);
    this.#keys = fixture.plan.sizes.keys ?? defaultKeys;
  }

  static async start(this: void, fixture: Fixture): Promise<Tables> {
    for (const strategy of copysetStrategies) {
      const configs = {
        "pyralog.copyset.strategy": strategy,
        "cleanup.policy": "compact",
        "delete.retention.ms": "1000",
        "max.compaction.lag.ms": "1000",
        "segment.ms": "200",
        "segment.bytes": "1048576",
      };
      await fixture.access.admin.createTopic({
        name: `table.${strategy}`,
        partitions,
        replicas,
        configs,
      });
    }
    const tables = new Tables(fixture);
    await tables.#write(tables.#keys);
    return tables;
  }

  async #write(count: number, producer = this.#random.pick(this.#producers)): Promise<void> {
    const onDelivery = (error: Error | null): void => {
      if (error !== null) this.#fixture.tasks.fail("an update of the table failed", error);
    };
    for (let i = 1; i <= count; i += 1) {
      const index = this.#random.below(this.#keys);
      const key = `key-${index}`;
      const partition = index % partitions;
      const value = this.#random.chance(20) ? null : `${this.#sent + i}`.padEnd(100, key);
      const model = elementAt(this.#model, partition);
      if (value === null) model.table.delete(key);
      else model.table.set(key, value);
      model.end += 1;
      for (const topic of this.topics)
        producer.enqueue({ topic, partition, key, value }, onDelivery);
      if (i % 10_000 === 0) await producer.flush();
    }
    await producer.flush();
    this.#sent += count;
  }

  async waitForProgress(): Promise<void> {
    // New updates would hide the keys that a returning node brings back.
    for (const { id } of this.#absent) {
      let count = 0;
      for (const topic of this.topics) count += await this.#checkNode(id, topic);
      ok(count > 0, `node ${id} lost all its replicas while it was absent`);
    }
    this.#absent = [];
    const write = () => this.#write(Math.ceil(this.#keys / 10));
    // Each write starts a compaction of every partition.
    const pauseMs = 8 * (this.#fixture.plan.sizes.restMs ?? 100);
    this.#stop ??= this.#fixture.tasks.repeat("the table's producer", pauseMs, write);
    await waitForGrowth("the table accepts updates", () => [this.#sent]);
  }

  async #pause(): Promise<void> {
    await this.#stop?.();
    this.#stop = null;
  }

  async duringFault(fault: string, victims: readonly Member[]): Promise<void> {
    if (fault !== "absence") return;
    const stale = new Set(this.#liveRecords().keys());
    await this.#pause();
    await this.#write(this.#fixture.plan.sizes.records ?? 5 * this.#keys);
    const live = this.#liveRecords();
    const { size } = stale.difference(live);
    ok(size > 0, "the absent node missed no delete");
    for (const topic of this.topics) await this.#waitUntilClean(topic, live.size);
    report(`  it missed ${size} deletes, whose tombstones are gone`);
    this.#absent = victims;
  }

  async checkpoint(): Promise<void> {
    await this.#pause();
    for (const topic of this.topics) {
      await this.#waitUntilClean(topic, this.#liveRecords().size);
      for (const { id } of this.#fixture.members.all) await this.#checkNode(id, topic);
    }
  }

  async finish(): Promise<string> {
    await this.checkpoint();
    // Uncompressed, so that compression does not flatter the size check.
    await this.#write(3 * this.#keys, this.#producers[0]);
    await this.checkpoint();
    const live = this.#liveRecords();
    const bytes = live.entries().reduce((sum, [key, value]) => sum + key.length + value.length, 0);
    let ratio = 0;
    await waitFor("the log is at most twice the live data", async () => {
      ratio = (await this.#storedBytes()) / (this.topics.length * replicas * bytes);
      return ratio <= 2 || ratio;
    });
    return `${this.#sent} updates compacted to ${live.size} keys, stored in ${ratio.toFixed(2)} times their size`;
  }

  #liveRecords(): Map<string, string> {
    return new Map(this.#model.flatMap(({ table }) => [...table]));
  }

  /** Waits until only live records remain, and checks that no retry was stored twice. */
  async #waitUntilClean(topic: string, liveCount: number): Promise<void> {
    const ends = await this.#client.admin.offsets(
      this.#model.map((_, partition) => ({ topic, partition, timestamp: Time.latest })),
    );
    deepStrictEqual(
      ends.map(({ offset }) => offset),
      this.#model.map(({ end }) => end),
    );
    const isClean = async (): Promise<boolean> => {
      const { compaction } = await this.#client.admin.storage(topic);
      if (compaction.some(({ dirtyBytes }) => dirtyBytes > 0)) return false;
      let count = 0;
      for await (const { partition, records } of this.#client.consumer([{ topic }], {
        untilEnd: true,
      })) {
        // The last record of a partition stays, even if it is a tombstone.
        const kept = records.filter(
          ({ value, offset }) =>
            value !== null || offset + 1 < elementAt(this.#model, partition).end,
        );
        count += kept.length;
        if (count > liveCount || kept.some(({ value }) => value === null)) return false;
      }
      return true;
    };
    await waitFor(`${topic} has no tombstones or superseded records`, isClean);
  }

  /**
   * Fetches from the node itself, whether it is the leader or a follower, and returns the number of
   * partitions read. That can be 0, because Metadata lists only one copyset of a striped partition.
   */
  async #checkNode(id: number, topic: string): Promise<number> {
    const assigned = (await this.#client.admin.topic(topic)).partitions.filter((each) =>
      each.replicas.includes(id),
    );
    const connection = await this.#fixture.access.connect(this.#fixture.members.of(id).address);
    try {
      for (const { partition } of assigned) {
        const { table, end } = elementAt(this.#model, partition);
        const served = await readTable(connection, topic, partition, end);
        const wrong = [...served.keys(), ...table.keys()].find(
          (key) => served.get(key) !== table.get(key),
        );
        ok(
          wrong === undefined,
          `node ${id} serves the wrong state of ${wrong} in ${topic}/${partition}`,
        );
      }
    } finally {
      connection.close();
    }
    return assigned.length;
  }

  /** The reported size of all replicas, or the size of all chunk files if that is larger. */
  async #storedBytes(): Promise<number> {
    let reported = 0;
    let inFiles = 0;
    for (const topic of this.topics) {
      for (const { bytes } of await this.#client.admin.sizes(topic)) reported += bytes;
      const chunks = new Bun.Glob(`chunks/${(await this.#client.admin.topic(topic)).topicId}.*`);
      for (const { server } of this.#fixture.members.all)
        for (const file of chunks.scanSync({ cwd: server.dataDir, absolute: true }))
          inFiles += statSync(file, { throwIfNoEntry: false })?.size ?? 0;
    }
    ok(inFiles > 0, "the tables have no chunk");
    return Math.max(reported, inFiles);
  }
}

/** Replays a partition from offset 0. After an error it resumes where it was, as a consumer does. */
async function readTable(
  connection: Connection,
  topic: string,
  partition: number,
  end: number,
): Promise<Map<string, string>> {
  const table = new Map<string, string>();
  let next = 0;
  await until(`${topic}/${partition} is read to its end`, async () => {
    const { error, bytes } = await fetchPartition(connection, topic, partition, next, {
      allowFollower: true,
    });
    ok(error !== code.offsetOutOfRange, `offset ${next} of ${topic}/${partition} is out of range`);
    for (const batch of readBatches(bytes)) {
      ok(batch.isCrcValid, `the batch at ${batch.baseOffset} fails its CRC`);
      for (const { key, value } of readRecords(batch)) {
        if (value === null) table.delete(String(key));
        else table.set(String(key), String(value));
      }
      next = batch.lastOffset + 1;
    }
    return next >= end;
  });
  return table;
}
