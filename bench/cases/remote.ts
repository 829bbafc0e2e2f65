// Tiered storage on MinIO, with 30 ms added to each request. A replay of one partition is compared
// with plain parallel GETs of its objects. Produce latency and memory are compared with a node that
// has no bucket, under the same writes and the same replay.
//
// A real object store shares neither the node's disk nor its CPUs. So MinIO stores its data in memory,
// and it and the proxy get only idle CPU time.

import { join } from "node:path";
import { Client } from "../../src/client/client.ts";
import { Child, freePort, scratchDir } from "../../test/harness/process/child.ts";
import { TestBucket } from "../../test/harness/servers/object_stores.ts";
import { root } from "../../test/harness/tools/tools.ts";
import { until } from "../../test/harness/until.ts";
import type { Options } from "../harness/options.ts";
import { type Figures, compare, type Side } from "../harness/rounds.ts";
import { replaceTopic, withServers } from "../harness/servers.ts";
import { type Latency, measureLatency, mergedPercentileMicros } from "../load/open_loop.ts";
import { consume, produce } from "../load/rdkafka.ts";
import type { System } from "../systems/system.ts";

const delayMs = 30;
const idlePriority = ["chrt", "--idle", "0"];
const records = { sizeBytes: 10_000, lingerMs: 5, batchRecords: 100 };
/**
 * 35 MB/s for two seconds, which is two chunks. The records are large because rdkafka_performance
 * spins through the last millisecond before each one.
 */
const steadyWrites = { sizeBytes: 350_000, rate: 100, count: 200 };
/** The defaults of `aws s3 cp`. */
const plainGets = { concurrency: 10, bytes: 8 * 1024 * 1024 };
const tiering = { "remote.storage.enable": "true", "local.retention.bytes": "0" };

class RemoteSide implements Side {
  readonly name: string;
  readonly #system: System;
  readonly #count: number;
  readonly #rate: number;
  /** Returns MB/s. */
  download = (): Promise<number> => this.#replay();

  constructor(name: string, system: System, count: number, rate: number) {
    this.name = name;
    this.#system = system;
    this.#count = count;
    this.#rate = rate;
  }

  async fill(isTiered: boolean): Promise<void> {
    const system = this.#system;
    const create = (topic: string, configs: Record<string, string>) =>
      replaceTopic({ ...system, topicConfigs: configs }, topic, 1, undefined);
    await create("latency", {});
    await create("history", isTiered ? tiering : {});
    await create(
      "steady",
      isTiered
        ? { ...tiering, "local.retention.bytes": "100000000" }
        : { "retention.bytes": "100000000" },
    );
    await produce({ ...records, address: system.address, topic: "history", count: this.#count });
    await using client = new Client({ bootstrap: [system.address] });
    await until("the history is only in the bucket", async () => {
      await Bun.sleep(100);
      return (await client.admin.storage("history")).remote.every(
        ({ localStartOffset }) => localStartOffset === this.#count,
      );
    });
  }

  async measure(): Promise<Figures> {
    const { address } = this.#system;
    let rssBytes = 0;
    const sampler = setInterval(
      () => (rssBytes = Math.max(rssBytes, this.#system.rssBytes())),
      200,
    );
    try {
      const downloadRate = await this.download();
      const replay = this.#replay();
      return {
        mb_per_s: downloadRate,
        replaying_p99_us: await this.#p99During(replay),
        // On the plain side, this shows whether the consumer limits the rate.
        probed_replay_mb_per_s: await replay,
        writing_p99_us: await this.#p99During(
          produce({ ...records, ...steadyWrites, address, topic: "steady" }),
        ),
        rss_mb: rssBytes / 1e6,
      };
    } finally {
      clearInterval(sampler);
    }
  }

  /** Returns MB/s. */
  async #replay(): Promise<number> {
    const { bytes, seconds } = await consume({
      address: this.#system.address,
      topic: "history",
      partition: 0,
      count: this.#count,
      // By default, librdkafka pauses for a second whenever its queue is full.
      settings: ["fetch.queue.backoff.ms=1"],
    });
    return bytes / 1e6 / seconds;
  }

  async #p99During(load: Promise<unknown>): Promise<number> {
    const probe = {
      address: this.#system.address,
      topic: "latency",
      sizeBytes: 100,
      requestsPerSecond: this.#rate,
      warmupCount: 5,
    };
    const windows: Latency[] = [];
    while (Bun.peek.status(load) === "pending")
      windows.push(await measureLatency({ ...probe, count: 5 + Math.ceil(this.#rate / 5) }));
    await load;
    return mergedPercentileMicros(windows, 0.99);
  }
}

/** Returns a function that downloads the objects that exist now, and returns MB/s. */
async function plainDownload(bucket: TestBucket, port: number): Promise<() => Promise<number>> {
  const [store, objects] = [await bucket.open(port), await bucket.list("chunks/")];
  function* ranges(): Generator<[key: string, start: number, end: number]> {
    for (const { key, size } of objects)
      for (let at = 0; at < size; at += plainGets.bytes)
        yield [key, at, Math.min(size, at + plainGets.bytes)];
  }
  return async () => {
    const [queue, startMs] = [ranges(), performance.now()];
    const work = async (): Promise<void> => {
      for (const range of queue) await store.get(...range, AbortSignal.timeout(60_000));
    };
    await Promise.all(Array.from({ length: plainGets.concurrency }, work));
    return objects.reduce((sum, { size }) => sum + size, 0) / 1000 / (performance.now() - startMs);
  };
}

export async function benchRemote(options: Options): Promise<void> {
  const count = options.count ?? (options.quick ? 5000 : 40_000);
  await using bucket = await TestBucket.start("s3", { parent: "/dev/shm", wrapper: idlePriority });
  const port = freePort();
  // In its own process, so that it does not delay the latency probe.
  const proxy = new Child({
    command: [
      ...idlePriority,
      process.execPath,
      join(root, "test/harness/servers/fault_proxy.ts"),
      ...[port, bucket.port, delayMs].map(String),
    ],
    logPath: join(scratchDir("proxy"), "log"),
  });
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(async () => void (await proxy.stop()));
  const settings = [
    ...Object.entries(bucket.settings(port)).map((pair) => pair.join("=")),
    ...options.settings,
  ];
  await withServers(options, ({ system }) =>
    withServers({ ...options, settings }, async (ours) => {
      const tiered = new RemoteSide(ours.name, ours.system, count, options.rate);
      const plain = new RemoteSide("plain", system, count, options.rate);
      await tiered.fill(true);
      await plain.fill(false);
      plain.download = await plainDownload(bucket, port);
      for (const side of [tiered, plain]) await side.download();
      await compare([tiered, plain], options, {
        count,
        size: records.sizeBytes,
        delay_ms: delayMs,
        rate: options.rate,
      });
    }),
  );
}
