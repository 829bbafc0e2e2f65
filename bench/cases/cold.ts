// Measures routine events on three nodes whose data is on throttled volumes and not in the page cache.
// An idempotent producer writes to 1,000 partitions. `--count` is the MB that each node stores.
//
// The workload of a copyset strategy kills a node, and then stops one cleanly, first in the empty
// cluster and then with data. It reports the longest time that a write to all partitions took. Three
// nodes store every batch in each strategy, so one topic changes its strategy and is filled only once.
// `crash` is only the kill with data, in the default strategy.
// `rejoin` and `rebuild` run a single round, under 10 MB/s of writes.

import { readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { elementAt } from "../../src/base/arrays.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { leaderRebalanceIntervalMs } from "../../src/limits/limits.ts";
import { countReads, Volume } from "../../test/cluster/chaos/volume.ts";
import { cloudLimits } from "../../test/harness/disks/throttled_device.ts";
import * as api from "../../test/harness/kafka/apis.ts";
import { Connection } from "../../test/harness/kafka/connection.ts";
import { threadReadBytes } from "../../test/harness/process/proc.ts";
import { until } from "../../test/harness/until.ts";
import type { Options } from "../harness/options.ts";
import { compare, type Figures } from "../harness/rounds.ts";
import { controllerOf, type Server, withServers, withTopic } from "../harness/servers.ts";
import { percentile, sum } from "../harness/stats.ts";
import { EveryPartitionProducer } from "../load/every_partition.ts";
import type { Member, System } from "../systems/system.ts";
import { waitForWrites } from "./replay.ts";
import { output } from "../../test/harness/process/child.ts";

export const coldWorkloads = [...copysetStrategies, "crash", "rejoin", "rebuild"];
const topic = "cold";
const partitionCount = 1000;
/** A record for each partition per second is 10 MB/s. */
const recordBytes = 10_000;
const perSecond = { steps: 20, stepMs: 50 };
/** Small enough to leave an empty cluster nearly empty. */
const probeBytes = 10;
const loadBeforeFaultMs = 2000;
const inSyncMsMax = 1_800_000;
/** A leader that resigned while the volumes stalled gets its partitions back at the periodic election. */
const leadershipMsMax = 2 * leaderRebalanceIntervalMs;

class ColdCluster {
  readonly name: string;
  readonly producer: EveryPartitionProducer;
  readonly #system: System;
  readonly #volumes: readonly Volume[];
  #loadBytes = probeBytes;

  constructor({ name, system }: Server, volumes: readonly Volume[]) {
    this.name = name;
    this.#system = system;
    this.#volumes = volumes;
    this.producer = new EveryPartitionProducer(
      system.members.map(({ address }) => address),
      topic,
    );
  }

  get isKafka(): boolean {
    return this.#system.name === "kafka";
  }

  async setStrategy(strategy: string): Promise<void> {
    if (this.isKafka) return;
    const connection = await Connection.open(this.#system.address);
    const change = ["pyralog.copyset.strategy", "set", strategy] as const;
    const { error, message } = await api.alterConfigs(connection, api.topicResource, topic, [
      change,
    ]);
    connection.close();
    if (error !== api.code.none) throw new Error(`the strategy was not changed: ${message}`);
  }

  async fill(bytes: number): Promise<void> {
    console.error(`writing ${bytes / 1e6} MB to ${this.name} ...`);
    this.#loadBytes = recordBytes;
    while (this.producer.writtenBytes < bytes) await this.producer.write(recordBytes);
    console.error("waiting for its background writes ...");
    // The volumes also look idle while the disk under their images is behind.
    for (let isBusy = true; isBusy;) {
      await output(["sync"]);
      const syncedMs = performance.now();
      const busyMs = await Promise.all(this.#volumes.map(waitForWrites));
      isBusy = Math.max(...busyMs) > syncedMs + 1000;
    }
  }

  async failOver(signal: "SIGKILL" | "SIGTERM"): Promise<Figures> {
    const victim = await this.#chooseVictim();
    await this.#underLoad(Bun.sleep(loadBeforeFaultMs).then(() => this.#evict()));
    const reads = countReads(() => this.#volumes);
    victim.kill(signal);
    const pauses: number[] = [];
    while (victim.isRunning()) pauses.push(...(await this.producer.write(probeBytes)));
    pauses.push(...(await this.producer.write(probeBytes)));
    const figures = { pause_ms: Math.max(...pauses), ...reads() };
    await victim.restart();
    await this.#waitUntilInSync();
    return figures;
  }

  async rejoin(awayMs: number): Promise<Figures> {
    return this.#catchUp(await this.#stopFor(awayMs));
  }

  async rebuild(): Promise<Figures> {
    const victim = await this.#stopFor(0);
    // Kafka does not start on a directory that is not formatted.
    for (const name of readdirSync(victim.dataDir))
      if (!this.isKafka || name.startsWith(`${topic}-`))
        rmSync(join(victim.dataDir, name), { recursive: true });
    const megabytes = this.producer.writtenBytes / 1e6;
    const figures = await this.#catchUp(victim, { PYRALOG_CLUSTER_REPLACE_NODE: "true" });
    return { mb_per_s: megabytes / figures.in_sync_s, stored_mb: megabytes, ...figures };
  }

  async #stopFor(ms: number): Promise<Member> {
    const victim = await this.#chooseVictim();
    victim.kill("SIGTERM");
    await until("the node has stopped", () => !victim.isRunning());
    await this.#underLoad(Bun.sleep(ms).then(() => this.#evict()));
    return victim;
  }

  /** The time counts from the start of the process. */
  async #catchUp(victim: Member, env: Record<string, string> = {}) {
    const startMs = performance.now();
    const { writtenBytes } = this.producer;
    const reads = countReads(() => this.#volumes);
    const sortedBefore = this.#sortingReadBytes();
    const inSync = victim
      .restart(env)
      .then(() => this.#waitUntilInSync())
      .then(() => {
        const all = reads();
        const sortingMegabytes = (this.#sortingReadBytes() - sortedBefore) / 1e6;
        return {
          in_sync_s: (performance.now() - startMs) / 1000,
          ...all,
          sorting_read_mb: sortingMegabytes,
          catch_up_read_mb: all.read_mb - sortingMegabytes,
        };
      });
    const latencies = await this.#underLoad(inSync);
    return {
      ...(await inSync),
      produce_mb_per_s:
        (this.producer.writtenBytes - writtenBytes) / 1000 / (performance.now() - startMs),
      produce_p99_ms: percentile(latencies, 0.99),
    };
  }

  /** What the running nodes' maintenance threads have read from their volumes. Scrubbing is off. */
  #sortingReadBytes(): number {
    const running = this.#system.members.filter((member) => member.isRunning());
    return sum(running.map(({ pid }) => threadReadBytes(pid, "pyralog-maint")));
  }

  /** Waits until a node leads its share. It is not the controller, whose election is random. */
  async #chooseVictim(): Promise<Member> {
    const id = (await controllerOf(this.#system)) === 3 ? 2 : 3;
    const leadsShare = async () => {
      await Bun.sleep(200);
      const partitions = await this.producer.refreshMetadata();
      return partitions.filter(({ leader }) => leader === id).length >= 0.32 * partitionCount;
    };
    await until(`node ${id} leads a third of the partitions`, leadsShare, leadershipMsMax);
    return elementAt(this.#system.members, id - 1);
  }

  #waitUntilInSync(): Promise<void> {
    const isInSync = async () => {
      await Promise.all([Bun.sleep(200), ...this.#volumes.map((volume) => volume.limitCache())]);
      return (await this.producer.refreshMetadata()).every(({ isr }) => isr.length === 3);
    };
    return until("all replicas are in sync", isInSync, inSyncMsMax);
  }

  /** Writes until `work` is done, and returns the latencies in ms. */
  async #underLoad(work: Promise<unknown>): Promise<number[]> {
    const latencies: number[] = [];
    do latencies.push(...(await this.producer.write(this.#loadBytes, perSecond)));
    while (Bun.peek.status(work) === "pending");
    await work;
    return latencies;
  }

  #evict(): Promise<unknown> {
    return Promise.all(this.#volumes.map((volume) => volume.evict()));
  }
}

async function compareEvents(clusters: readonly ColdCluster[], options: Options): Promise<void> {
  const { workloads, quick, count = quick ? 100 : 3000 } = options;
  const run = async (
    workload: string,
    strategy: string,
    pairs: number,
    measure: (cluster: ColdCluster) => Promise<Figures>,
  ) => {
    const hasKafka = strategy === "per_partition" && !workload.endsWith("empty");
    const able = clusters.filter(({ isKafka }) => !isKafka || hasKafka);
    for (const cluster of able) await cluster.setStrategy(strategy);
    const sides = able.map((cluster) => ({ name: cluster.name, measure: () => measure(cluster) }));
    await compare(sides, { ...options, pairs }, workload);
  };
  const strategies = copysetStrategies.filter((each) => workloads.includes(each));
  const runFailovers = async (state: string) => {
    for (const strategy of strategies)
      for (const [event, signal] of [
        ["kill", "SIGKILL"],
        ["stop", "SIGTERM"],
      ] as const)
        await run(`${strategy}-${event}-${state}`, strategy, options.pairs, (cluster) =>
          cluster.failOver(signal),
        );
  };
  // The first failover runs code that is not compiled yet, which would flatter the later ones.
  if (!quick && strategies.length > 0)
    for (const cluster of clusters) await cluster.failOver("SIGKILL");
  await runFailovers("empty");
  for (const cluster of clusters) {
    await cluster.setStrategy("per_partition");
    await cluster.fill(count * 1e6);
  }
  await runFailovers("cold");
  if (workloads.includes("crash"))
    await run("crash", "per_partition", options.pairs, (cluster) => cluster.failOver("SIGKILL"));
  if (workloads.includes("rejoin"))
    await run("rejoin", "per_partition", 1, (cluster) => cluster.rejoin(quick ? 2000 : 30_000));
  if (workloads.includes("rebuild"))
    await run("rebuild", "per_partition", 1, (cluster) => cluster.rebuild());
}

export async function benchCold(options: Options): Promise<void> {
  using cleanup = new DisposableStack();
  // The load adds to the data, and sorting needs room.
  const size = `${(1 + options.systems.length) * (5000 + (options.count ?? 3000))}M`;
  const volumes = Array.from({ length: options.nodes }, () =>
    cleanup.adopt(new Volume("ext4", size, undefined, cloudLimits), (each) => each.dispose()),
  );
  const layout = {
    settings: [
      // The systems share the volumes, so the scrubber would also read during the others' runs.
      "storage.scrub_rate=0",
      // A node that keeps failing waits ever longer for its leaderships, unless a rebalance moves them.
      "kafka.pyralog_auto_rebalance_delay_ms=5000",
      ...options.settings,
    ],
    kafkaMemberSettings: () => ({
      "leader.imbalance.check.interval.seconds": "5",
      // Kafka's default. The short interval of the other cases is costly with this many partitions.
      "log.retention.check.interval.ms": "300000",
    }),
    parentOf: (id: number) => elementAt(volumes, id - 1).path,
  };
  await withServers({ ...options, ...layout }, (ours, others) =>
    withTopic([ours, ...others], topic, partitionCount, async () => {
      const clusters = [ours, ...others].map((server) => new ColdCluster(server, volumes));
      for (const { producer } of clusters) await cleanup.use(producer).init();
      await compareEvents(clusters, options);
    }),
  );
}
