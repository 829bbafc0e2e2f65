// Tiered storage on real nodes and a real object store. kcat writes under leader kills and reads
// everything back. Then all data directories are deleted, and a new cluster restores from the bucket.
//
//   bun test/chaos/remote_storage.ts [--backend s3|az|gs|file] [--strategy NAME] [--megabytes 5000]
//       [--local-megabytes 256] [--kills 6] [--outage-seconds 0] [--megabytes-per-second 20]
//
// The producers are paced, because disk use is bounded only while the uploads can keep up.
// With --outage-seconds, a proxy also injects timeouts, 503s and truncated bodies throughout.

import { deepStrictEqual, ok, strictEqual } from "node:assert";
import { readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { parseArgs } from "node:util";
import { Kafka, logLevel } from "kafkajs";
import { elementAt } from "../../src/base/arrays.ts";
import type { RestoreReport } from "../../src/contracts/host/remote_tasks.ts";
import { Client } from "../../src/client/client.ts";
import { exitOnSignals, freePort } from "../harness/process/child.ts";
import { cli } from "../harness/process/cli.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { FaultProxy } from "../harness/servers/fault_proxy.ts";
import { type Backend, secret, TestBucket } from "../harness/servers/object_stores.ts";
import { kcat, kcatCommand } from "../harness/tools/kcat.ts";
import { until } from "../harness/until.ts";

interface Options {
  readonly strategy: string;
  readonly megabytes: number;
  readonly localMegabytes: number;
  readonly kills: number;
  readonly outageSeconds: number;
  /** The producers' total rate. Unlimited by default. */
  readonly megabytesPerSecond?: number;
}

const deadlineMs = 600_000;
const recordBytes = 4000;
const recordsPerMegabyte = 1e6 / recordBytes;
const partitions = [0, 1];
const segmentMegabytes = 17;
const block = Buffer.from(crypto.getRandomValues(new Uint8Array(750_000)).toBase64());

/** The lines of a partition's nth megabyte, valid until the next call. */
function megabyteOf(partition: number, nth: number): Buffer {
  for (let at = recordBytes; at <= block.length; at += recordBytes)
    block.write(`${partition}/${nth}\n`.padStart(12), at - 12);
  return block;
}

/** Throws if a check fails, and otherwise returns a summary. */
export async function runRemoteStorageScenario(
  bucket: TestBucket,
  options: Options,
): Promise<string> {
  const proxyPort = freePort();
  using proxy = new FaultProxy(proxyPort, bucket.port);
  const hasFaults = options.outageSeconds > 0;
  proxy.faultInterval = 13;
  const node = {
    ...bucket.settings(hasFaults ? proxyPort : bucket.port),
    ...(hasFaults && { "storage.remote.request_timeout_ms": 2000 }),
    "storage.remote.chunk_size": Math.min(2 ** 25, (options.localMegabytes * 1e6) / 4),
    "storage.remote.upload_interval_ms": options.megabytes > 1000 ? 10_000 : 500,
    "storage.remote.snapshot_interval_ms": 1000,
    "storage.remote.snapshot_retention_ms": 1000,
    "storage.remote.cleanup_interval_ms": 2000,
    "storage.max_spare_segments": 2,
    "server.http_addr": "127.0.0.1:0",
    "kafka.log_retention_check_interval_ms": 1000,
    "kafka.offsets_topic_num_partitions": 2,
    "kafka.transaction_state_log_num_partitions": 1,
    "kafka.group_initial_rebalance_delay_ms": 0,
  };
  async function withCluster<T>(use: (scenario: Scenario) => Promise<T>): Promise<T> {
    // Striping needs more nodes than replicas.
    const cluster = await Cluster.start(options.strategy === "per_partition" ? 3 : 4, {
      node,
      canRebalance: true,
    });
    try {
      const bootstrap = [...cluster.servers.values()].map(({ address }) => address);
      await using client = new Client({ bootstrap, retryMs: deadlineMs });
      const result = await use(new Scenario(cluster, client, bucket, options));
      ok(!cluster.hasLogged(secret) && !cluster.hasLogged("worker crashed"));
      return result;
    } catch (error) {
      for (const [id, server] of cluster.servers) console.error(`node ${id}:\n${server.logTail()}`);
      throw error;
    } finally {
      await cluster.dispose();
    }
  }
  const summary = await withCluster((scenario) => scenario.write(hasFaults ? proxy : null));
  await withCluster((scenario) => scenario.restore());
  if (!hasFaults) return summary;
  ok(Object.values(proxy.injected).every((count) => count > 0));
  return `${summary}; injected ${JSON.stringify(proxy.injected)}`;
}

class Scenario {
  readonly #cluster: Cluster;
  readonly #client: Client;
  readonly #bucket: TestBucket;
  readonly #options: Options;
  readonly #address: string;
  /** Megabytes per partition: the total, and what is written so far. */
  readonly #size: number;
  #written = 0;
  #diskMegabytesMax = 0;

  constructor(cluster: Cluster, client: Client, bucket: TestBucket, options: Options) {
    this.#cluster = cluster;
    this.#client = client;
    this.#bucket = bucket;
    this.#options = options;
    this.#address = [...cluster.servers.values()].map(({ address }) => address).join();
    this.#size = Math.ceil(options.megabytes / partitions.length);
  }

  async write(proxy: FaultProxy | null): Promise<string> {
    const { strategy, megabytes, localMegabytes, kills } = this.#options;
    const configs = { "remote.storage.enable": "true", "pyralog.copyset.strategy": strategy };
    const local = { "local.retention.bytes": `${(localMegabytes * 1e6) / partitions.length}` };
    await this.#client.admin.createTopic({
      name: "events",
      partitions: partitions.length,
      configs: { ...configs, ...local },
    });
    await this.#client.admin.createTopic({
      name: "ledger",
      partitions: 1,
      configs: { ...configs, "local.retention.ms": "0" },
    });
    await this.#writeTransactions();
    if (proxy !== null) await this.#writeDuringOutage(proxy);
    for (let left = kills; left > 0; left -= 1)
      await this.#produce(Math.ceil((this.#size - this.#written) / left), () =>
        this.#killLeader(left % partitions.length),
      );
    for (const topic of ["events", "ledger", "__consumer_offsets"])
      await this.#waitUntilUploaded(topic);
    // Up to a chunk per partition beyond the retention, the active segment and the spares.
    const diskMax = 1.5 * localMegabytes + 6 * segmentMegabytes;
    await this.#until(
      "the disks hold only the local retention",
      () => this.#diskMegabytes() <= diskMax,
    );
    if (proxy === null)
      ok(this.#diskMegabytesMax <= 3 * diskMax, `a node used ${this.#diskMegabytesMax} MB`);
    await this.#verifyAll();
    const { metadataIndex } = await (await fetch(`${this.#http}/v1/cluster`)).json();
    await this.#until("a current snapshot is in the bucket", async () =>
      (await this.#bucket.list("snapshots/")).some(
        ({ key }) => Number.parseInt(elementAt(key.split("/"), 2), 10) >= metadataIndex,
      ),
    );
    const ratio = async () =>
      (await this.#bucket.list("chunks/")).reduce((sum, { size }) => sum + size, 0) /
      (megabytes * 1e6);
    await this.#until(
      "the bucket is at most 1.1 times the data",
      async () => (await ratio()) <= 1.1,
    );
    const disk = `largest log ${this.#diskMegabytesMax} MB, finally ${this.#diskMegabytes()} MB`;
    return `${megabytes} MB read back and restored; ${disk}; bucket ${(await ratio()).toFixed(3)} times the data`;
  }

  async restore(): Promise<void> {
    const { code, out, err } = await cli(["restore", "--http", this.#http, "-o", "json"]);
    strictEqual(code, 0, err);
    const report: RestoreReport = JSON.parse(out);
    deepStrictEqual(
      report.partitions
        .filter(({ topic }) => topic === "events")
        .map(({ startOffset, endOffset }) => [startOffset, endOffset]),
      partitions.map(() => [0, this.#size * recordsPerMegabyte]),
    );
    await this.#client.admin.waitForTopic("ledger");
    await this.#verifyAll();
    await kcat(this.#address, ["-P", "-t", "ledger", "-X", "transactional.id=writer"], "new\n");
    strictEqual(
      String(await kcat(this.#address, ["-G", "readers", "-eq", "ledger"])),
      "third\nnew\n",
    );
  }

  get #http(): string {
    return /HTTP\s+(http:\S+)/.exec(this.#cluster.server(1).log())?.[1] ?? "";
  }

  /** The group's only committed offset is after the first record. */
  async #writeTransactions(): Promise<void> {
    const kafka = new Kafka({ brokers: this.#address.split(","), logLevel: logLevel.NOTHING });
    const producer = kafka.producer({
      transactionalId: "writer",
      idempotent: true,
      maxInFlightRequests: 1,
    });
    await producer.connect();
    for (const [value, offset] of [
      ["first", "1"],
      ["aborted", "5"],
      ["third", null],
    ] as const) {
      const transaction = await producer.transaction();
      await transaction.send({ topic: "ledger", messages: [{ value }] });
      if (offset !== null)
        await transaction.sendOffsets({
          consumerGroupId: "readers",
          topics: [{ topic: "ledger", partitions: [{ partition: 0, offset }] }],
        });
      await (value === "aborted" ? transaction.abort() : transaction.commit());
    }
    await producer.disconnect();
  }

  async #writeDuringOutage(proxy: FaultProxy): Promise<void> {
    const part = Math.floor(this.#size / 3);
    await this.#produce(part);
    proxy.isDown = true;
    await Promise.all([this.#produce(part), Bun.sleep(this.#options.outageSeconds * 1000)]);
    for (const partition of partitions) await this.#verify(partition, part, 2 * part);
    await this.#until("the leader reports the backlog", async () => {
      const metrics = await this.#cluster.metrics(await this.#leaderOf(0));
      return (
        metrics.get("pyralog_remote_failing") === 1 &&
        Number(metrics.get("pyralog_remote_backlog_records")) >= part * recordsPerMegabyte
      );
    });
    proxy.isDown = false;
  }

  /** Writes `count` megabytes to each partition. */
  async #produce(count: number, halfway?: () => Promise<void>): Promise<void> {
    const flags =
      "-P -t events -X enable.idempotence=true -X queue.buffering.max.kbytes=16384".split(" ");
    const producers = partitions.map((partition) =>
      Bun.spawn(kcatCommand(this.#address, [...flags, "-p", `${partition}`]), {
        stdin: "pipe",
        stderr: "ignore",
        timeout: deadlineMs,
      }),
    );
    let fault: Promise<void> | undefined;
    const intervalMs = (1000 * partitions.length) / (this.#options.megabytesPerSecond ?? Infinity);
    for (let i = 0; i < count; i += 1, this.#written += 1) {
      if (i === Math.floor(count / 2)) fault = halfway?.();
      const paced = Bun.sleep(intervalMs);
      if (i % 10 === 0) this.#diskMegabytes();
      for (const [partition, { stdin }] of producers.entries()) {
        await stdin.write(megabyteOf(partition, this.#written));
        await stdin.flush();
      }
      await paced;
    }
    for (const { stdin } of producers) await stdin.end();
    for (const { exited } of producers) strictEqual(await exited, 0);
    await fault;
    if (import.meta.main) await this.#logProgress();
  }

  /** Shows which stage lags: the upload, the offload, or freeing the segments. */
  async #logProgress(): Promise<void> {
    const { remote } = await this.#client.admin.storage("events");
    let [backlog, local] = [0, 0];
    for (const { backlogRecords, localStartOffset } of remote) {
      backlog += Math.round(backlogRecords / recordsPerMegabyte);
      local += Math.round(this.#written - localStartOffset / recordsPerMegabyte);
    }
    console.error(
      `${Math.round(process.uptime())} s: ${this.#written * partitions.length} MB written, ${backlog} MB not uploaded, ${local} MB retained locally, ${this.#diskMegabytes()} MB on a node`,
    );
  }

  async #leaderOf(partition: number): Promise<number> {
    let leader = -1;
    await until("the partition has a leader", async () => {
      leader = elementAt((await this.#client.admin.topic("events")).partitions, partition).leader;
      return leader > 0;
    });
    return leader;
  }

  async #killLeader(partition: number): Promise<void> {
    const server = this.#cluster.server(await this.#leaderOf(partition));
    ok(server.running, "a node exited by itself");
    await server.kill9();
    await server.start();
  }

  #waitUntilUploaded(topic: string): Promise<void> {
    return this.#until(`${topic} is uploaded`, async () => {
      const { remote } = await this.#client.admin.storage(topic);
      const done = remote.filter(
        (each) =>
          each.backlogRecords === 0 &&
          (each.localStartOffset > 0 || topic === "__consumer_offsets"),
      );
      return done.length === (await this.#client.admin.topic(topic)).partitions.length;
    });
  }

  async #verifyAll(): Promise<void> {
    await Promise.all(partitions.map((partition) => this.#verify(partition, 0, this.#size)));
    const read = async (level: string) =>
      String(await kcat(this.#address, ["-Ceq", "-t", "ledger", "-X", `isolation.level=${level}`]));
    strictEqual(await read("read_committed"), "first\nthird\n");
    strictEqual(await read("read_uncommitted"), "first\naborted\nthird\n");
  }

  /** Checks that the partition has exactly megabytes [from, to) from that offset to its end. */
  async #verify(partition: number, from: number, to: number): Promise<void> {
    const flags = `-Ceq -t events -p ${partition} -o ${from * recordsPerMegabyte} -X auto.offset.reset=error`;
    const consumer = Bun.spawn(kcatCommand(this.#address, flags.split(" ")), {
      timeout: deadlineMs,
    });
    let [size, actual, expected] = [0, 0, 0];
    for await (const bytes of consumer.stdout) {
      size += bytes.length;
      actual = Bun.hash.crc32(bytes, actual);
    }
    for (let nth = from; nth < to; nth += 1)
      expected = Bun.hash.crc32(megabyteOf(partition, nth), expected);
    deepStrictEqual([await consumer.exited, size, actual], [0, (to - from) * 1e6, expected]);
  }

  /** The allocated size of the largest node's log. */
  #diskMegabytes(): number {
    const sizes = Array.from(this.#cluster.servers.values(), ({ dataDir }) =>
      readdirSync(join(dataDir, "log")).reduce(
        (sum, name) =>
          sum +
          512 * (statSync(join(dataDir, "log", name), { throwIfNoEntry: false })?.blocks ?? 0),
        0,
      ),
    );
    const megabytes = Math.round(Math.max(...sizes) / 1e6);
    this.#diskMegabytesMax = Math.max(this.#diskMegabytesMax, megabytes);
    return megabytes;
  }

  #until(what: string, condition: () => Promise<boolean> | boolean): Promise<void> {
    return until(
      what,
      async () => (await condition()) || Bun.sleep(300).then(() => false),
      180_000,
    );
  }
}

if (import.meta.main) {
  exitOnSignals();
  const { values } = parseArgs({
    options: {
      backend: { type: "string", default: "s3" },
      strategy: { type: "string", default: "per_partition" },
      megabytes: { type: "string", default: "5000" },
      "local-megabytes": { type: "string", default: "256" },
      kills: { type: "string", default: "6" },
      "outage-seconds": { type: "string", default: "0" },
      "megabytes-per-second": { type: "string", default: "20" },
    },
  });
  await using bucket = await TestBucket.start(values.backend as Backend);
  const summary = await runRemoteStorageScenario(bucket, {
    strategy: values.strategy,
    megabytes: Number(values.megabytes),
    localMegabytes: Number(values["local-megabytes"]),
    kills: Number(values.kills),
    outageSeconds: Number(values["outage-seconds"]),
    megabytesPerSecond: Number(values["megabytes-per-second"]),
  });
  console.log(summary);
}
