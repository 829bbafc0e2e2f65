// The procedure of docs/operations/upgrades.md, between the previous release and this version. After
// every roll, the nodes read all that the other version has written.
//
// PYRALOG_PREVIOUS_BIN names an executable of that release. Without it, the test builds one.

import { afterAll, expect, test } from "bun:test";
import { mkdirSync, readdirSync } from "node:fs";
import { join } from "node:path";
import { partitionIndex } from "../../../src/base/ids.ts";
import { copysetStrategies } from "../../../src/contracts/log/copyset.ts";
import { featureLevelMax } from "../../../src/core/metadata/metadata.ts";
import type { UpgradeStatus } from "../../../src/api/http/app.ts";
import { TransactionalProducer } from "../../harness/kafka/transactional_producer.ts";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { cli } from "../../harness/process/cli.ts";
import { previousExecutable, previousRelease as previous } from "../../harness/tools/releases.ts";
import { until } from "../../harness/until.ts";
import { GoldenCluster } from "./golden_cluster.ts";
import { growMetadataLog, rollSegments } from "./workload.ts";

const folder = scratchDir("rolling-upgrade");
afterAll(() => removeScratchDir(folder));

const logTopics = [...copysetStrategies, "tiered"];
const nodeIds = [1, 2, 3];
const keyCount = 40;
const numbersTo = (count: number) => Array.from({ length: count }, (_, i) => i);

/** Writes until it is stopped. Any error that reaches a client fails the test. */
class Load {
  /** Acknowledged so far. Record `i` of each topic has the value `i`. */
  records = 0;
  /** The even ones commit, and the odd ones abort. */
  transactions = 0;
  readonly #cluster: GoldenCluster;
  #isRunning = false;
  #loops: Promise<unknown> = Promise.resolve();
  #failure: { readonly error: unknown } | null = null;
  readonly #producer;
  readonly #transactional: TransactionalProducer;

  constructor(cluster: GoldenCluster) {
    this.#cluster = cluster;
    this.#producer = cluster.client.producer({ lingerMs: 0 });
    this.#transactional = new TransactionalProducer(cluster.network, "load");
  }

  /** Both producers keep their IDs and sequences from one roll to the next. */
  async during(steps: () => Promise<void>): Promise<void> {
    if (this.transactions === 0) await this.#transactional.init();
    this.#isRunning = true;
    const loops = [() => this.#produce(), () => this.#transact()].map(async (step) => {
      while (this.#isRunning) await step().then(() => Bun.sleep(50));
    });
    this.#loops = Promise.all(loops).catch((error: unknown) => (this.#failure = { error }));
    await steps().finally(() => (this.#isRunning = false));
    await this.#loops;
    if (this.#failure !== null) throw this.#failure.error;
  }

  async waitForProgress(): Promise<void> {
    const { records, transactions } = this;
    await until("writes continue", () => {
      if (this.#failure !== null) throw this.#failure.error;
      return this.records > records + keyCount && this.transactions > transactions + 2;
    });
  }

  async #produce(): Promise<void> {
    const values = numbersTo(30).map((i) => this.records + i);
    const sends = [...logTopics, "compacted"].flatMap((topic) =>
      values.map((i) => this.#producer.send({ topic, key: `${i % keyCount}`, value: `${i}` })),
    );
    await Promise.all(sends);
    this.records += values.length;
    const offset = { topic: "tiered", partition: 0, offset: this.records };
    await this.#cluster.client.admin.groups.commit("group", [offset]);
  }

  async #transact(): Promise<void> {
    await this.#transactional.write("transactions", Buffer.from(`${this.transactions}`), 1);
    await this.#transactional.end(this.transactions % 2 === 0 ? "commit" : "abort");
    this.transactions += 1;
  }
}

async function expectAllRecords(cluster: GoldenCluster, load: Load): Promise<void> {
  const read = async (topic: string) =>
    (await cluster.read(topic)).map((line) => Number(line.split(" ")[3]));
  const all = numbersTo(load.records);
  for (const topic of logTopics) expect(await read(topic), topic).toEqual(all);
  const table = await read("compacted");
  expect(table.slice(-keyCount)).toEqual(all.slice(-keyCount));
  expect(table.length).toBeLessThan(all.length);
  const committed = numbersTo(load.transactions).filter((i) => i % 2 === 0);
  await until("the last markers are written", async () => {
    return (await read("transactions")).length >= 3 * committed.length;
  });
  expect(await read("transactions")).toEqual([...committed, ...committed, ...committed]);
  expect(await cluster.client.admin.groups.offsets("group")).toMatchObject([
    { offset: load.records },
  ]);
}

/** Returns the offsets that the share group has not accepted yet, and accepts them. */
async function drainQueue(cluster: GoldenCluster, load: Load): Promise<number[]> {
  const offsets: number[] = [];
  const stopping = new AbortController();
  await cluster.client.workInGroup(
    "queue",
    ["per_partition"],
    ({ offset }) => {
      offsets.push(offset);
      if (offset === load.records - 1) stopping.abort();
    },
    { signal: stopping.signal },
  );
  return offsets;
}

/** Makes a node lead partitions of the load, and waits until another node has acknowledged its writes. */
async function writeThrough(cluster: GoldenCluster, load: Load, leader: number): Promise<void> {
  const { admin } = cluster.client;
  // A striped partition has no preferred leader.
  const topics = ["per_partition", "tiered", "compacted", "transactions"];
  const describe = async () => (await admin.cluster(topics)).topics.map((t) => t.partitions[0]);
  const replicas = [leader, ...nodeIds.filter((id) => id !== leader)];
  for (const topic of topics) await admin.reassignPartition(topic, 0, replicas);
  await until(`node ${leader} leads, with all replicas in sync`, async () => {
    await cluster.network.atController((connection) =>
      connection.call("ElectLeaders", {
        electionType: 0,
        topicPartitions: topics.map((topic) => ({ topic, partitions: [partitionIndex(0)] })),
        timeoutMs: 30_000,
      }),
    );
    return (await describe()).every((each) => each?.leader === leader && each.inSync.length === 3);
  });
  await load.waitForProgress();
  expect(await describe()).toMatchObject(topics.map(() => ({ leader })));
  for (const topic of topics) expect((await cluster.epochs(topic)).at(-1)?.writeQuorum).toBe(2);
}

/** Waits until the running version has written chunks, objects and metadata snapshots. */
async function writeBackgroundFormats(cluster: GoldenCluster, load: Load): Promise<void> {
  const { admin } = cluster.client;
  const { records } = load;
  await until("the new records are compacted, and only in the bucket", async () => {
    const [compaction] = (await admin.storage("compacted")).compaction;
    const [remote] = (await admin.storage("tiered")).remote;
    return Math.min(compaction?.firstDirtyOffset ?? 0, remote?.localStartOffset ?? 0) > records;
  });
  const snapshotOf = (id: number) => {
    const path = join(folder, `node-${id}/meta`);
    const names = readdirSync(path).filter((name) => name.includes("snapshot"));
    return names.map((name) => Bun.file(join(path, name)).lastModified).join();
  };
  const before = nodeIds.map(snapshotOf);
  await until("every node has a new metadata snapshot", async () => {
    await growMetadataLog(cluster);
    return before.every((old, i) => snapshotOf(i + 1) !== old);
  });
}

test(`upgrade: a cluster of ${previous.version} rolls forward, back and forward under load`, async () => {
  const old = [previousExecutable()];
  mkdirSync(join(folder, "bucket"));
  await using cluster = await GoldenCluster.start(folder, {
    executable: old,
    node: {
      "storage.remote.upload_interval_ms": 1000,
      "storage.remote.snapshot_interval_ms": 5000,
      "kafka.log_cleaner_backoff_ms": 1000,
      "kafka.log_retention_check_interval_ms": 500,
      "kafka.offsets_topic_num_partitions": 3,
      "kafka.transaction_state_log_num_partitions": 3,
    },
  });
  const { admin } = cluster.client;
  const create = (name: string, configs = {}, partitions = 1) =>
    admin.createTopic({ name, partitions, configs });
  for (const name of copysetStrategies) await create(name, { "pyralog.copyset.strategy": name });
  await create("compacted", { "cleanup.policy": "compact", "max.compaction.lag.ms": "1" });
  await create("tiered", { "remote.storage.enable": "true", "local.retention.ms": "1" });
  await create("transactions", {}, 3);
  await create("trimmed");
  await admin.configure({ group: "queue" }, { "share.auto.offset.reset": "earliest" });

  const load = new Load(cluster);
  const schemas: string[] = [];
  const command = async (...args: string[]): Promise<string> => {
    const { code, out, err } = await cli(["cluster", ...args, "--http", cluster.httpUrl]);
    if (code !== 0) throw new Error(`pyralog cluster ${args.join(" ")}: ${err}`);
    return out;
  };
  const run = async (steps: () => Promise<void>): Promise<void> => {
    const start = load.records;
    await load.during(() => steps().then(() => writeBackgroundFormats(cluster, load)));
    await expectAllRecords(cluster, load);
    expect(await drainQueue(cluster, load)).toEqual(numbersTo(load.records).slice(start));
    expect(await cluster.http("GET", "/registry/schemas")).toMatchObject(
      schemas.map((schema, i) => ({ schema, version: i + 1 })),
    );
    console.log(`${load.records} records per topic and ${load.transactions} transactions`);
  };
  const status = () => cluster.http("GET", "/v1/cluster/upgrade") as Promise<UpgradeStatus>;
  /** Returns the highest feature level of each node that led while its followers ran another version. */
  const roll = async (executable: readonly string[] | null, ids: readonly number[]) => {
    const leaderLevels: number[] = [];
    await run(async () => {
      for (const id of ids) {
        await command("restart-check", `${id}`, "--wait", "1m");
        const server = cluster.nodes.server(id);
        await server.stop();
        await load.waitForProgress();
        server.executable = executable;
        await server.start();
        const fields = numbersTo(schemas.length).map((i) => ({
          name: `f${i}`,
          type: "long",
          default: 0,
        }));
        const schema = JSON.stringify({ type: "record", name: "Order", fields });
        await cluster.http("POST", "/registry/subjects/orders/versions", { schema });
        schemas.push(schema);
        await load.waitForProgress();
        const { nodes } = await status();
        const byLevel = Map.groupBy(nodes, (each) => each.featureLevelMax);
        for (const [level, [only, ...others]] of byLevel) {
          if (only === undefined || others.length > 0) continue;
          await writeThrough(cluster, load, only.node);
          leaderLevels.push(level);
        }
      }
    });
    return leaderLevels;
  };

  const oldLevel = previous.featureLevel;
  const newLevel = featureLevelMax;
  await roll(old, []);
  expect(await roll(null, [1, 2, 3])).toEqual([newLevel, oldLevel]);
  const producerId = await rollSegments(cluster);
  expect(await roll(old, [3, 2, 1])).toEqual([oldLevel, newLevel]);
  expect(await cluster.produceAs(producerId, 0, "trimmed")).toBe(0);
  expect(await roll(null, [2, 3, 1])).toEqual([newLevel, oldLevel]);

  expect(await status()).toMatchObject({ state: "ready", featureLevel: oldLevel });
  await run(async () => {
    await load.waitForProgress();
    const state = JSON.parse(await command("upgrade", "finalize", "--yes", "-o", "json"));
    expect(state).toMatchObject({ state: "finalized", featureLevel: newLevel });
    // The running leaders change formats first, and then each node starts an epoch with the new ones.
    await load.waitForProgress();
    for (const id of nodeIds) await writeThrough(cluster, load, id);
  });
  await roll(null, nodeIds);
  for (const { runs } of cluster.nodes.servers.values())
    for (const each of runs)
      expect(each.log().match(/^.*("level":"error"|corrupt|unreadable|malformed).*$/gm)).toBeNull();
}, 1_800_000);
