// The benchmark cases.

import { benchAcls, benchQuota } from "./cases/access.ts";
import { benchCapacity } from "./cases/capacity.ts";
import { benchChangelog } from "./cases/changelog.ts";
import { benchCompaction } from "./cases/compaction.ts";
import { benchCompression } from "./cases/compression.ts";
import { benchConsensus } from "./cases/consensus.ts";
import { benchConsole } from "./cases/console.ts";
import { benchConsume } from "./cases/consume.ts";
import { benchDensity } from "./cases/density.ts";
import { benchDistant } from "./cases/distant.ts";
import { benchFailover } from "./cases/failover.ts";
import { benchFalseAlarms } from "./cases/false_alarms.ts";
import { benchGroups } from "./cases/groups.ts";
import { benchHttp } from "./cases/http.ts";
import { benchIdlePartitions } from "./cases/idle_partitions.ts";
import { benchLatency } from "./cases/latency.ts";
import { benchMachine } from "./cases/machine.ts";
import { benchPartitionCapacity } from "./cases/partition_capacity.ts";
import { benchProduce } from "./cases/produce.ts";
import { benchRecovery } from "./cases/recovery.ts";
import { benchRegistry } from "./cases/registry.ts";
import { benchRemote } from "./cases/remote.ts";
import { benchRepair } from "./cases/repair.ts";
import { benchReplay } from "./cases/replay.ts";
import { benchSaturation, saturationWorkloads } from "./cases/saturation.ts";
import { benchSearch } from "./cases/search.ts";
import { benchShare, shareFetches } from "./cases/share.ts";
import { benchSlowIo } from "./cases/slow_io.ts";
import { benchStartup } from "./cases/startup.ts";
import { benchTestStart } from "./cases/test_start.ts";
import { benchTls } from "./cases/tls.ts";
import { benchTracing } from "./cases/tracing.ts";
import { benchTransactions } from "./cases/transactions.ts";
import { benchTypical, typicalGroups } from "./cases/typical.ts";
import type { Choices, Options } from "./harness/options.ts";
import type { Server } from "./harness/servers.ts";
import { workloads } from "./harness/workloads.ts";

interface Case extends Choices {
  readonly description: string;
  /** For a case that starts its own servers. */
  readonly run?: (options: Options) => Promise<void>;
  /** For a case that can share default clusters with other cases. Pyralog is the first server. */
  readonly runOn?: (servers: readonly Server[], options: Options) => Promise<void>;
}

const brokers = ["kafka", "kafka-fsync", "os", "baseline"] as const;

export const cases: Readonly<Record<string, Case>> = {
  produce: {
    description: "records/s and server CPU",
    runOn: benchProduce,
    // The workload with the most requests goes first, because it warms up the JVMs fastest.
    workloads: Object.keys(workloads).toReversed(),
    nodes: [1, 3],
    vs: brokers,
  },
  typical: {
    description: "server CPU and end-to-end latency with Java clients at 10,000 records/s of 1 KB",
    runOn: benchTypical,
    workloads: Object.keys(typicalGroups),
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
  "slow-io": {
    description:
      "large batches with 4 ms per sync and 1 ms between nodes, and with a disk that stalls",
    run: benchSlowIo,
    workloads: ["delays", "stall"],
    nodes: [3],
  },
  machine: {
    description: "CPU of four nodes on a machine and of one, at 148 MB/s",
    run: benchMachine,
  },
  consume: {
    description: "records/s and server CPU of one consumer",
    runOn: benchConsume,
    vs: brokers,
  },
  distant: {
    description: "MB/s of a consumer 50 ms away that reads 200 MB of recent records",
    run: benchDistant,
    vs: brokers,
  },
  latency: {
    description:
      "produce latency at --rate on one node, beside a minimal server, and at half of it on three",
    runOn: benchLatency,
    nodes: [1, 3],
    vs: brokers,
  },
  transactions: {
    description: "commit rate and CPU of transactions of 100 records over 10 partitions",
    runOn: benchTransactions,
    nodes: [1, 3],
    vs: brokers,
  },
  share: {
    description: "records/s that share consumers accept, and server CPU",
    runOn: benchShare,
    workloads: Object.keys(shareFetches),
    nodes: [3],
    vs: brokers,
  },
  compression: {
    description: "server CPU for compressed JSON records",
    runOn: benchCompression,
    workloads: ["lz4", "zstd"],
    vs: brokers,
  },
  replay: {
    description: "server CPU to replay single-record batches interleaved over 50 partitions",
    runOn: benchReplay,
    vs: ["kafka", "baseline"],
  },
  groups: {
    description: "time until 2,000 new KIP-848 groups of five members are stable",
    runOn: benchGroups,
    nodes: [3],
    vs: brokers,
  },
  consensus: {
    description: "records/s compared with etcd, which runs Raft for each record",
    run: benchConsensus,
    nodes: [3],
    vs: ["etcd"],
  },
  capacity: {
    description: "CPU by thread and role on 3 nodes, and that model's error on 5 and 10",
    run: benchCapacity,
    nodes: [3],
  },
  "idle-partitions": {
    description: "server CPU for a Java consumer of 2,000 mostly idle partitions, and of one",
    run: benchIdlePartitions,
  },
  failover: {
    description: "the longest gap between acknowledgments when one of three nodes fails",
    run: benchFailover,
    workloads: ["kill-leader", "kill-controller", "freeze-leader", "freeze-controller"],
    nodes: [3],
    vs: ["kafka", "etcd"],
  },
  "false-alarms": {
    description: "healthy nodes that are fenced while every core is saturated",
    run: benchFalseAlarms,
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
    vs: ["kafka"],
  },
  recovery: {
    description: "restart time after kill -9 under load, with a large log",
    run: benchRecovery,
  },
  density: {
    description: "memory, latency and restart time with 100,000 partitions on one node",
    run: benchDensity,
  },
  "partition-capacity": {
    description: "the partitions that three nodes support, by copyset strategy",
    run: benchPartitionCapacity,
    nodes: [3],
    vs: ["kafka"],
  },
  compaction: {
    description: "cleaner MB per CPU-second, and produce p99 meanwhile",
    run: benchCompaction,
    vs: brokers,
  },
  changelog: {
    description: "bytes written for a compacted table under transactional updates",
    run: benchChangelog,
    vs: ["kafka"],
  },
  repair: {
    description: "consumer throughput while a node repairs single-record batches, against before",
    run: benchRepair,
    nodes: [3],
  },
  remote: {
    description: "replay from a bucket with 30 ms of latency, and produce p99 and RSS with tiering",
    run: benchRemote,
  },
  tls: {
    description: "saturation with 16 KiB batches and mutual TLS for producers and between nodes",
    run: benchTls,
    nodes: [3],
    vs: brokers,
  },
  acls: {
    description: "produce with 10,000 ACLs, compared with authorization off",
    run: benchAcls,
    workloads: ["16k-batches"],
  },
  quota: {
    description: "produce and fetch throughput as a share of their quotas",
    run: benchQuota,
  },
  tracing: {
    description: "produce with default trace sampling, compared with tracing off",
    run: benchTracing,
    nodes: [1, 3],
  },
  http: {
    description: "HTTP produce: single records with 128 in flight, and one NDJSON upload",
    run: benchHttp,
    workloads: ["http1", "http2", "ndjson"],
  },
  registry: {
    description: "schema lookups by ID, and the time to load 20,000 schemas",
    run: benchRegistry,
  },
  search: {
    description: "a search of 1,000,000 records against kcat and grep, and produce p99 meanwhile",
    run: benchSearch,
    workloads: ["key", "text", "expression"],
  },
  console: {
    description: "the web console with 10,000 topics, and tailing 50,000 records/s",
    run: benchConsole,
  },
};
