// Compaction on five real nodes under kill -9. One node is offline from a third of the load until the
// other nodes have removed every tombstone. Each replica must then serve exactly the model's table.
//
//   bun test/chaos/compaction.ts [--strategy NAME]... [--records 2000000] [--keys 100000] [--kills 9]

import { deepStrictEqual, ok } from "node:assert";
import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { elementAt } from "../../src/base/arrays.ts";
import { Client, KafkaError, Time } from "../../src/client/client.ts";
import { code, fetchPartition } from "../harness/kafka/apis.ts";
import { readBatches, readRecords } from "../harness/kafka/batch.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { exitOnSignals } from "../harness/process/child.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { until } from "../harness/until.ts";

export const strategies = ["per_partition", "per_record_hybrid", "per_record_coordinator"];

interface Options {
  /** Each gets a topic of that name, and all topics get the same records. */
  readonly strategies: readonly string[];
  readonly records: number;
  readonly keys: number;
  /** At least 3. */
  readonly kills: number;
  readonly seed: number;
}

const nodeCount = 5;
const partitions = 5;
const replicas = 3;
const deadlineMs = 300_000;
/** The codecs that the test client can decode. */
const codecs = ["none", "zstd", "gzip"] as const;

/** Throws if a check fails, and otherwise returns a summary. */
export async function runCompactionScenario(options: Options): Promise<string> {
  const node = {
    "kafka.log_retention_check_interval_ms": 1000,
    "kafka.log_cleaner_backoff_ms": 200,
    // The map holds about half of a partition's keys, so passes also end early.
    "kafka.log_cleaner_dedupe_buffer_size": Math.ceil((17 * options.keys) / partitions),
  };
  const cluster = await Cluster.start(nodeCount, { node });
  try {
    const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
    await using client = new Client({ bootstrap, retryMs: deadlineMs });
    return await new Scenario(cluster, client, options).run();
  } catch (error) {
    for (const [id, server] of cluster.servers) console.error(`node ${id}:\n${server.logTail()}`);
    throw error;
  } finally {
    await cluster.dispose();
  }
}

class Scenario {
  readonly #cluster: Cluster;
  readonly #client: Client;
  readonly #options: Options;
  /** Per partition: the latest value of each live key, and the log end offset. */
  readonly #model = Array.from({ length: partitions }, () => ({
    table: new Map<string, string>(),
    end: 0,
  }));
  #sent = 0;

  constructor(cluster: Cluster, client: Client, options: Options) {
    this.#cluster = cluster;
    this.#client = client;
    this.#options = options;
  }

  async run(): Promise<string> {
    const { kills, strategies: topics } = this.#options;
    for (const topic of topics) await this.#createTopic(topic);
    const { offline, others } = await this.#chooseOfflineNode();
    const offlineRound = Math.floor(kills / 3);
    let staleKeys: string[] = [];
    for (let round = 0; round < kills; round += 1) {
      if (round === offlineRound) {
        await this.#cluster.server(offline).kill9();
        staleKeys = [...this.#liveRecords().keys()];
      }
      // A copyset with two fenced members gets spares (ADR 21). Killing only the first of the others
      // from here on leaves the offline node assigned to some partitions, with its stale data.
      const victim = elementAt(others, Math.max(offlineRound - 1 - round, 0) % others.length);
      await this.#produceAndKill(round, victim);
      if (import.meta.main) console.error(`${this.#sent} records, ${round + 1} kills`);
    }
    const live = this.#liveRecords();
    const missedDeletes = staleKeys.filter((key) => !live.has(key)).length;
    ok(missedDeletes > 0, "the offline node missed no delete");
    for (const topic of topics) await this.#waitUntilClean(topic, live.size);

    await this.#cluster.server(offline).start();
    let staleCount = 0;
    for (const topic of topics) staleCount += await this.#checkNode(offline, topic);
    ok(staleCount > 0, `node ${offline} lost all its replicas while it was offline`);
    for (const id of others) for (const topic of topics) await this.#checkNode(id, topic);
    const liveBytes =
      topics.length *
      replicas *
      live.entries().reduce((sum, [key, value]) => sum + key.length + value.length, 0);
    await until(
      "the log is at most twice the live data",
      async () => (await this.#storedBytes()) <= 2 * liveBytes,
      deadlineMs,
    );
    const ratio = ((await this.#storedBytes()) / liveBytes).toFixed(2);
    return `${this.#sent} records compacted to the ${live.size} live ones, stored in ${ratio} times their size; node ${offline} missed ${missedDeletes} deletes in ${staleCount} replicas`;
  }

  /**
   * Placement is random and skips fenced nodes, so this draws a node that has replicas. The other
   * nodes are sorted by the number of partitions that they share with it.
   */
  async #chooseOfflineNode(): Promise<{ offline: number; others: number[] }> {
    const { topics } = await this.#client.admin.cluster(this.#options.strategies);
    const copysets = topics.flatMap((topic) => topic.partitions.map((each) => each.replicas));
    const offline = elementAt(copysets.flat(), this.#draw("offline", copysets.flat().length));
    const sharedWith = (id: number): number =>
      copysets.filter((nodes) => nodes.includes(id) && nodes.includes(offline)).length;
    const others = [...this.#cluster.servers.keys()].filter((id) => id !== offline);
    return { offline, others: others.sort((a, b) => sharedWith(a) - sharedWith(b)) };
  }

  #draw(purpose: string, range: number): number {
    return Bun.hash.xxHash32(`${purpose} ${this.#sent}`, this.#options.seed) % range;
  }

  #liveRecords(): Map<string, string> {
    return new Map(this.#model.flatMap(({ table }) => [...table]));
  }

  async #createTopic(strategy: string): Promise<void> {
    const configs = {
      "pyralog.copyset.strategy": strategy,
      "cleanup.policy": "compact",
      "delete.retention.ms": "1000",
      "max.compaction.lag.ms": "1000",
      "segment.ms": "200",
      "segment.bytes": "1048576",
    };
    try {
      await this.#client.admin.createTopic({ name: strategy, partitions, replicas, configs });
    } catch (error) {
      // The client retries after a controller change, and its first attempt may have succeeded.
      if (!(error instanceof KafkaError && error.code === code.topicAlreadyExists)) throw error;
      await this.#client.admin.waitForTopic(strategy);
    }
  }

  /** Produces one round's records. Halfway through, kills the node and starts it again. */
  async #produceAndKill(round: number, victim: number): Promise<void> {
    const { records, keys, kills, strategies: topics } = this.#options;
    // The last round is uncompressed, so that compression does not flatter the size check.
    const producer = this.#client.producer({
      deliveryTimeoutMs: deadlineMs,
      compression: elementAt(codecs, (kills - 1 - round) % codecs.length),
    });
    const errors: Error[] = [];
    const onDelivery = (error: Error | null): void => void (error !== null && errors.push(error));
    const produceUntil = async (count: number): Promise<void> => {
      for (; this.#sent < count; this.#sent += 1) {
        const index = this.#draw("key", keys);
        const [key, partition] = [`key-${index}`, index % partitions];
        const value = this.#draw("delete", 5) === 0 ? null : `${this.#sent}`.padEnd(100, key);
        const model = elementAt(this.#model, partition);
        if (value === null) model.table.delete(key);
        else model.table.set(key, value);
        model.end += 1;
        for (const topic of topics) producer.enqueue({ topic, partition, key, value }, onDelivery);
        if (this.#sent % 10_000 === 0) await producer.flush();
      }
    };
    await produceUntil((records * (round + 0.5)) / kills);
    const server = this.#cluster.server(victim);
    ok(server.running, `node ${victim} exited by itself`);
    await Promise.all([
      server.kill9().then(() => server.start()),
      produceUntil((records * (round + 1)) / kills),
    ]);
    await producer.close();
    deepStrictEqual(errors.slice(0, 1), []);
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
      await Bun.sleep(300);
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
    await until(`${topic} has no tombstones or superseded records`, isClean, deadlineMs);
  }

  /**
   * Fetches from the node itself, whether it is the leader or a follower, and returns the number of
   * partitions read. That can be 0, because Metadata lists only one copyset of a striped partition.
   */
  async #checkNode(id: number, topic: string): Promise<number> {
    const assigned = (await this.#client.admin.topic(topic)).partitions.filter((each) =>
      each.replicas.includes(id),
    );
    const connection = await Connection.open(this.#cluster.server(id).address);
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

  /** The reported size of all replicas, or the size of the chunk files if that is larger. */
  async #storedBytes(): Promise<number> {
    const reported = (await this.#client.admin.sizes()).reduce((sum, { bytes }) => sum + bytes, 0);
    const folders = [...this.#cluster.servers.values()].map(({ dataDir }) =>
      join(dataDir, "chunks"),
    );
    const files = folders
      .filter(existsSync)
      .flatMap((folder) => readdirSync(folder).map((name) => join(folder, name)));
    return Math.max(
      reported,
      files.reduce((sum, file) => sum + (statSync(file, { throwIfNoEntry: false })?.size ?? 0), 0),
    );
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

if (import.meta.main) {
  exitOnSignals();
  const { values } = parseArgs({
    options: {
      strategy: { type: "string", multiple: true, default: strategies },
      records: { type: "string", default: "2000000" },
      keys: { type: "string", default: "100000" },
      kills: { type: "string", default: "9" },
      seed: { type: "string", default: String(Date.now() % 1e6) },
    },
  });
  for (const strategy of values.strategy) {
    console.log(`${strategy}, --seed ${values.seed}`);
    const { records, keys, kills, seed } = values;
    const numbers = {
      records: Number(records),
      keys: Number(keys),
      kills: Number(kills),
      seed: Number(seed),
    };
    console.log(await runCompactionScenario({ strategies: [strategy], ...numbers }));
  }
}
