// The benchmark cases.

import { elementAt } from "../src/base/arrays.ts";
import { benchCold, coldWorkloads } from "./cases/cold.ts";
import { benchConditional } from "./cases/conditional.ts";
import { benchBehind, benchConsume, benchDistant } from "./cases/consume.ts";
import { benchCoordinator } from "./cases/coordinator.ts";
import { benchCrash, crashWorkloads } from "./cases/crash.ts";
import { benchEngine } from "./cases/engine.ts";
import { benchFailover } from "./cases/failover.ts";
import { benchFeatures, featureWorkloads } from "./cases/features.ts";
import { benchHttp } from "./cases/http.ts";
import { benchErasure } from "./cases/erasure.ts";
import { benchKeys, keyWorkloads } from "./cases/keys.ts";
import { benchLatency } from "./cases/latency.ts";
import { benchLeaderDisk } from "./cases/leader_disk.ts";
import { benchNetwork } from "./cases/network.ts";
import { benchOtherLogs } from "./cases/other_logs.ts";
import { benchPartitions } from "./cases/partitions.ts";
import { benchReads, readWorkloads } from "./cases/reads.ts";
import { benchReplay, benchSustained, replayWorkloads } from "./cases/replay.ts";
import { benchSameLoad } from "./cases/same_load.ts";
import {
  benchFirstLoad,
  benchSaturation,
  benchScale,
  saturationWorkloads,
  scaleSettings,
  scaleWorkloads,
  singleWriteWorkloads,
} from "./cases/saturation.ts";
import { benchStartup } from "./cases/startup.ts";
import { benchSubscribers, subscriberWorkloads } from "./cases/subscribers.ts";
import { benchTestStart } from "./cases/test_start.ts";
import { benchTls } from "./cases/tls.ts";
import { benchTypical, typicalWorkloads } from "./cases/typical.ts";
import type { Choices, Options } from "./harness/options.ts";
import { type Server, withServers } from "./harness/servers.ts";
import { loads as httpLoads } from "./http/loads.ts";
import { networkWorkloads } from "./network/workloads.ts";

interface Case extends Choices {
  readonly description: string;
  /** For a case that starts its own servers. */
  readonly run?: (options: Options) => Promise<void>;
  /** For a case that can share default clusters with other cases. Pyralog is the first server. */
  readonly runOn?: (servers: readonly Server[], options: Options) => Promise<void>;
  /** Pyralog settings of the clusters for `runOn`. */
  readonly settings?: readonly string[];
}

const brokers = ["kafka", "kafka-fsync", "direct", "baseline"] as const;

export const cases: Readonly<Record<string, Case>> = {
  typical: {
    description: "server CPU and end-to-end latency with Java clients at 10,000 records/s of 1 KB",
    runOn: benchTypical,
    workloads: Object.keys(typicalWorkloads),
    nodes: [1, 3],
    vs: brokers,
  },
  saturation: {
    description: "records/s, and CPU of the data threads, under prepared batches at full speed",
    runOn: benchSaturation,
    workloads: Object.keys(saturationWorkloads),
    nodes: [1, 3],
    vs: brokers,
  },
  "first-load": {
    description: "saturation with 16 KiB batches on nodes that have just started",
    run: benchFirstLoad,
    nodes: [3],
    vs: brokers,
  },
  tls: {
    description: "saturation with 16 KiB batches and mutual TLS for producers and between nodes",
    run: benchTls,
    nodes: [3],
    vs: brokers,
  },
  scale: {
    description: "saturation on ten nodes, with the default strategy and in coordinator-only mode",
    runOn: benchScale,
    settings: scaleSettings,
    workloads: Object.keys(scaleWorkloads),
    nodes: [10],
  },
  "same-load": {
    description: "CPU of the data threads of three and ten nodes, at the same load per node",
    run: benchSameLoad,
    nodes: [10],
  },
  latency: {
    description: "produce latency at a fixed rate; also that of minimal servers",
    runOn: benchLatency,
    workloads: ["default", "os"],
    nodes: [1, 3],
    vs: brokers,
  },
  consume: {
    description: "server CPU for a consumer that reads 200 MB of recent records from 50 partitions",
    runOn: benchConsume,
    vs: brokers,
  },
  distant: {
    description: "MB/s of that consumer with a round trip of 50 ms",
    runOn: benchDistant,
    vs: brokers,
  },
  behind: {
    description: "MB/s of that consumer after a burst of 1 MB batches",
    runOn: benchBehind,
    vs: brokers,
  },
  replay: {
    description: "MB/s of a consumer of uncached records on a volume of 3,000 IOPS; needs root",
    run: benchReplay,
    workloads: Object.keys(replayWorkloads),
    vs: brokers,
  },
  sustained: {
    description: "a lasting load on such a volume, its replay and its sorting; needs root",
    run: benchSustained,
    vs: brokers,
  },
  failover: {
    description:
      "the longest gap between acknowledgments when one of three nodes fails; drop needs root",
    run: benchFailover,
    workloads: ["kill", "drop", "freeze"].flatMap((fault) => [
      `${fault}-leader`,
      `${fault}-controller`,
    ]),
    nodes: [3],
    vs: brokers,
  },
  network: {
    description: "repairs, workers, writes and a crash on emulated links; needs root",
    run: benchNetwork,
    workloads: networkWorkloads,
    nodes: [3],
    vs: ["kafka", "baseline"],
  },
  cold: {
    description: "failover, rejoin and rebuild with 3 GB per node at 3,000 IOPS; needs root",
    run: benchCold,
    workloads: coldWorkloads,
    nodes: [3],
    vs: brokers,
  },
  crash: {
    description: "the time until all partitions take writes after a crash, by their number",
    run: benchCrash,
    workloads: crashWorkloads,
    nodes: [3],
  },
  startup: {
    description: "time to the first acknowledged record, and idle memory",
    run: benchStartup,
    vs: brokers,
  },
  "test-start": {
    description: "time from start() of the npm package to the first record consumed by a group",
    run: benchTestStart,
  },
  partitions: {
    description: "memory and restart time with 50,000 partitions on one node",
    run: benchPartitions,
  },
  etcd: {
    description: "batches beside etcd, which runs Raft for each record",
    runOn: benchOtherLogs,
    workloads: ["16k-batches", "16k-shared", "large-batches"],
    nodes: [3],
    vs: ["etcd"],
  },
  "same-durability": {
    description: "latency and saturation beside a Kafka that syncs every batch",
    async runOn(servers, options) {
      for (const workload of options.workloads) {
        const bench = workload === "latency" ? benchLatency : benchSaturation;
        await bench(servers, { ...options, workloads: [workload] });
      }
    },
    workloads: ["latency", "large-batches"],
    vs: ["kafka-fsync"],
  },
  "single-writes": {
    description: "one record per request; a workload is PARTITIONSxREQUESTS_IN_FLIGHT",
    runOn: benchOtherLogs,
    workloads: Object.keys(singleWriteWorkloads),
    nodes: [3],
    vs: ["etcd", "nats", "nats-fsync", ...brokers],
  },
  coordinator: {
    description: "the partitions that a dedicated coordinator leads on slow disks; needs root",
    run: benchCoordinator,
    nodes: [9],
  },
  "leader-disk": {
    description:
      "the bytes that a leader's disk writes as a replica and as a coordinator; needs root",
    run: benchLeaderDisk,
    nodes: [4],
  },
  engine: {
    description: "appends and reads per second of the storage engine alone, from one thread",
    run: benchEngine,
  },
  subscribers: {
    description: "CPU per delivered event and memory per subscriber, beside a bare Bun server",
    run: benchSubscribers,
    workloads: Object.keys(subscriberWorkloads),
  },
  reads: {
    description: "server CPU of HTTP reads: one key, streams of many partitions, large batches",
    run: benchReads,
    workloads: Object.keys(readWorkloads),
    nodes: [1, 3],
    vs: ["baseline"],
  },
  conditional: {
    description: "conditional writes by key beside plain ones, from 64 clients on one partition",
    run: benchConditional,
    workloads: ["client", "http"],
    nodes: [1, 3],
    vs: ["nats", "nats-fsync"],
  },
  keys: {
    description: "reads and conditional writes by key in a ledger of ten million records",
    run: benchKeys,
    workloads: keyWorkloads,
    nodes: [1, 3],
    vs: ["nats", "nats-fsync", "postgres"],
  },
  erasure: {
    description: "erasing keys in a ledger of ten million records, and what that costs its readers",
    run: benchErasure,
    nodes: [1, 3],
  },
  http: {
    description: "records per second, and CPU per record, of the HTTP and gRPC APIs",
    run: benchHttp,
    workloads: Object.keys(httpLoads),
    nodes: [1, 3],
    vs: ["baseline"],
  },
  features: {
    description: "CPU of records with a schema, listings, consume and import, beside their floors",
    run: benchFeatures,
    workloads: Object.keys(featureWorkloads),
    vs: ["baseline"],
  },
};

/**
 * Runs each case through `around`. Cases that need the same systems share their clusters, because JVMs
 * warm up slowly. They run first.
 */
export async function runCases(
  list: readonly Options[],
  around = (_: Options, run: () => Promise<void> | undefined) => run(),
): Promise<void> {
  const shared = list.flatMap((options) => {
    const { runOn, settings = [] } = cases[options.caseName] ?? {};
    return runOn ? { ...options, settings: [...settings, ...options.settings] } : [];
  });
  const groups = Map.groupBy(shared, ({ nodes, systems, settings }) =>
    [nodes, ...systems, ...settings].join(),
  );
  for (const group of groups.values()) {
    await withServers(elementAt(group, 0), async (ours, others) => {
      for (const options of group)
        await around(options, () => cases[options.caseName]?.runOn?.([ours, ...others], options));
    });
  }
  for (const options of list.filter(({ caseName }) => cases[caseName]?.run))
    await around(options, () => cases[options.caseName]?.run?.(options));
}
