// kcat writes to a tiered topic and reads everything back. In the end all data directories are deleted,
// and a new cluster restores from the bucket. The producers are paced, because disk use is bounded only
// while the uploads can keep up. The bounds on the disks and the bucket leave no room for other workloads.

import { deepStrictEqual, ok, strictEqual } from "node:assert";
import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { Kafka, logLevel } from "kafkajs";
import { elementAt } from "../../../../src/base/arrays.ts";
import type { RestoreReport } from "../../../../src/contracts/host/remote_tasks.ts";
import { kcat, kcatCommand } from "../../../harness/tools/kcat.ts";
import type { Access } from "../cluster/access.ts";
import type { Plan } from "../presets.ts";
import { deadlineMs, waitFor, waitForGrowth } from "../tasks.ts";
import type { Fixture, Workload } from "../workload.ts";

const defaultSizes = { megabytes: 12, localMegabytes: 2, megabytesPerSecond: 1 };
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

export function tieredSettings({ sizes }: Plan) {
  const { megabytes, localMegabytes } = { ...defaultSizes, ...sizes };
  return {
    "storage.remote.chunk_size": Math.min(2 ** 25, (localMegabytes * 1e6) / 4),
    "storage.remote.upload_interval_ms": megabytes > 1000 ? 10_000 : 500,
    "storage.max_spare_segments": 2,
  };
}

export class Tiered implements Workload {
  readonly topics = ["events"];
  readonly #fixture: Fixture;
  readonly #access: Access;
  readonly #sizes: typeof defaultSizes;
  readonly #address: string;
  readonly #stop: () => Promise<void>;
  /** Acknowledged megabytes per partition. */
  #size = 0;
  #diskMegabytesMax = 0;

  private constructor(fixture: Fixture) {
    this.#fixture = fixture;
    this.#access = fixture.access;
    this.#sizes = { ...defaultSizes, ...fixture.plan.sizes };
    this.#address = fixture.members.addresses.join();
    this.#stop = fixture.tasks.repeat("kcat", 0, () =>
      this.#produce(this.#sizes.megabytesPerSecond),
    );
  }

  static async start(this: void, fixture: Fixture): Promise<Tiered> {
    const { localMegabytes } = { ...defaultSizes, ...fixture.plan.sizes };
    const create = (name: string, count: number, local: Record<string, number>) => {
      const configs = { "remote.storage.enable": "true", ...local };
      return fixture.access.admin.createTopic({ name, partitions: count, configs });
    };
    const localBytes = (localMegabytes * 1e6) / partitions.length;
    await create("events", partitions.length, { "local.retention.bytes": localBytes });
    await create("ledger", 1, { "local.retention.ms": 0 });
    await fixture.access.waitForMetadata();
    const tiered = new Tiered(fixture);
    await tiered.#writeTransactions();
    return tiered;
  }

  waitForProgress(): Promise<void> {
    return waitForGrowth("kcat writes", () => [this.#size]);
  }

  /** Without the bucket, new records must be written and read, and the leader must report them. */
  async duringFault(fault: string): Promise<void> {
    if (fault !== "bucket") return;
    await this.waitForProgress();
    const from = this.#size;
    await this.waitForProgress();
    const to = this.#size;
    const count = (to - from) * recordsPerMegabyte;
    for (const partition of partitions) await this.#verify(partition, from, to, `-c${count}`);
    await waitFor("the leader reports the backlog", async () => {
      const { leader } = elementAt((await this.#access.admin.topic("events")).partitions, 0);
      if (leader < 0) return false;
      const sumOf = await this.#access.metrics(this.#fixture.members.of(leader));
      return sumOf("remote_failing") === 1 && sumOf("remote_backlog_records") >= count;
    });
  }

  async finish(): Promise<string> {
    const { bucket, proxy } = this.#fixture;
    const { localMegabytes } = this.#sizes;
    while (this.#size * partitions.length < this.#sizes.megabytes) await this.waitForProgress();
    await this.#stop();
    const megabytes = this.#size * partitions.length;
    for (const topic of ["events", "ledger", "__consumer_offsets"])
      await this.#waitUntilUploaded(topic);
    // Up to a chunk per partition beyond the retention, the active segment and the spares.
    const diskMax = 1.5 * localMegabytes + 6 * segmentMegabytes;
    await waitFor(
      "the disks hold only the local retention",
      () => this.#diskMegabytes() <= diskMax,
    );
    if (proxy === null)
      ok(this.#diskMegabytesMax <= 3 * diskMax, `a node used ${this.#diskMegabytesMax} MB`);
    else ok(!Object.values(proxy.injected).includes(0), "a kind of request fault did not occur");
    await this.#verifyAll();
    const { metadataIndex } = await this.#access.get<{ metadataIndex: number }>("/v1/cluster");
    await waitFor("a current snapshot is in the bucket", async () =>
      (await bucket.list("snapshots/")).some(
        ({ key }) => Number.parseInt(elementAt(key.split("/"), 2), 10) >= metadataIndex,
      ),
    );
    const ratio = async () =>
      (await bucket.list("chunks/")).reduce((sum, { size }) => sum + size, 0) / (megabytes * 1e6);
    await waitFor("the bucket is at most 1.1 times the data", async () => (await ratio()) <= 1.1);
    const disk = `largest log ${this.#diskMegabytesMax} MB, finally ${this.#diskMegabytes()} MB`;
    return `${megabytes} MB read back; ${disk}; bucket ${(await ratio()).toFixed(3)} times the data`;
  }

  async afterAll(): Promise<void> {
    const { members } = this.#fixture;
    await Promise.all(members.all.map((member) => member.wipe()));
    await members.startAll();
    const { out } = await this.#access.cli("restore -o json");
    const report: RestoreReport = JSON.parse(out);
    deepStrictEqual(
      report.partitions
        .filter(({ topic }) => topic === "events")
        .map(({ startOffset, endOffset }) => [startOffset, endOffset]),
      partitions.map(() => [0, this.#size * recordsPerMegabyte]),
    );
    await this.#access.client("admin").admin.waitForTopic("ledger");
    await this.#verifyAll();
    await kcat(this.#address, ["-P", "-t", "ledger", "-X", "transactional.id=writer"], "new\n");
    strictEqual(
      String(await kcat(this.#address, ["-G", "readers", "-eq", "ledger"])),
      "third\nnew\n",
    );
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

  /** Writes `count` megabytes to each partition. */
  async #produce(count: number): Promise<void> {
    const flags =
      "-P -t events -X enable.idempotence=true -X queue.buffering.max.kbytes=16384".split(" ");
    const producers = partitions.map((partition) =>
      Bun.spawn(kcatCommand(this.#address, [...flags, "-p", `${partition}`]), {
        stdin: "pipe",
        stderr: "ignore",
        timeout: deadlineMs,
      }),
    );
    const intervalMs = (1000 * partitions.length) / this.#sizes.megabytesPerSecond;
    for (let i = 0; i < count; i += 1) {
      const paced = Bun.sleep(intervalMs);
      if (i % 10 === 0) this.#diskMegabytes();
      for (const [partition, { stdin }] of producers.entries()) {
        await stdin.write(Buffer.from(megabyteOf(partition, this.#size + i)));
        await stdin.flush();
      }
      await paced;
    }
    for (const { stdin } of producers) await stdin.end();
    for (const { exited } of producers) strictEqual(await exited, 0);
    this.#size += count;
  }

  #waitUntilUploaded(topic: string): Promise<void> {
    return waitFor(`${topic} is uploaded`, async () => {
      const { remote } = await this.#access.admin.storage(topic);
      const done = remote.filter(
        (each) =>
          each.backlogRecords === 0 &&
          (each.localStartOffset > 0 || topic === "__consumer_offsets"),
      );
      return done.length === (await this.#access.admin.topic(topic)).partitions.length;
    });
  }

  async #verifyAll(): Promise<void> {
    await Promise.all(partitions.map((partition) => this.#verify(partition, 0, this.#size)));
    const read = async (level: string) =>
      String(await kcat(this.#address, ["-Ceq", "-t", "ledger", "-X", `isolation.level=${level}`]));
    strictEqual(await read("read_committed"), "first\nthird\n");
    strictEqual(await read("read_uncommitted"), "first\naborted\nthird\n");
  }

  /** Checks that the partition has exactly megabytes [from, to) from that offset to its end or `limit`. */
  async #verify(partition: number, from: number, to: number, limit = "-e"): Promise<void> {
    const flags = `-Cq ${limit} -t events -p ${partition} -o ${from * recordsPerMegabyte} -X auto.offset.reset=error`;
    const consumer = Bun.spawn(kcatCommand(this.#address, flags.split(" ")), {
      timeout: deadlineMs,
    });
    let size = 0;
    let actual = 0;
    let expected = 0;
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
    const folders = this.#fixture.members.all.map(({ server }) => join(server.dataDir, "log"));
    const sizes = folders
      .filter(existsSync)
      .map((folder) =>
        readdirSync(folder).reduce(
          (sum, name) =>
            sum + 512 * (statSync(join(folder, name), { throwIfNoEntry: false })?.blocks ?? 0),
          0,
        ),
      );
    const megabytes = Math.round(Math.max(...sizes) / 1e6);
    this.#diskMegabytesMax = Math.max(this.#diskMegabytesMax, megabytes);
    return megabytes;
  }
}
