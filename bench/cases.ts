// The benchmark cases, with the systems and workload shapes that each supports.

import { benchAcls, benchQuota } from "./cases/access.ts";
import { benchCompaction } from "./cases/compaction.ts";
import { benchCompression } from "./cases/compression.ts";
import { benchConsole } from "./cases/console.ts";
import { benchCopyset } from "./cases/copyset.ts";
import { benchDensity } from "./cases/density.ts";
import { benchFailover } from "./cases/failover.ts";
import { benchFetch } from "./cases/fetch.ts";
import { benchGroups } from "./cases/groups.ts";
import { benchTransactions } from "./cases/transactions.ts";
import { benchHttp } from "./cases/http.ts";
import { benchIdle } from "./cases/idle.ts";
import { benchLatency } from "./cases/latency.ts";
import { benchMemory } from "./cases/memory.ts";
import { benchDurability, benchProduce } from "./cases/produce.ts";
import { benchRecovery } from "./cases/recovery.ts";
import { benchRepair } from "./cases/repair.ts";
import { benchRemote } from "./cases/remote.ts";
import { benchReplay } from "./cases/replay.ts";
import { benchScale } from "./cases/scale.ts";
import { benchStartup } from "./cases/startup.ts";
import { benchSyscalls } from "./cases/syscalls.ts";
import { benchTls } from "./cases/tls.ts";
import { benchTracing } from "./cases/tracing.ts";
import type { Defaults, Options } from "./harness/options.ts";
import type { SideName } from "./systems/systems.ts";
import { type ShapeName, shapeNames } from "./harness/workloads.ts";
import { benchRegistry } from "./cases/registry.ts";

export interface Case extends Defaults {
  readonly description: string;
  readonly run: (options: Options, command: string) => Promise<void>;
  /** Valid values of `--vs`. */
  readonly sides: readonly SideName[];
  /** Valid values of `--shape`. */
  readonly shapes: readonly ShapeName[];
}

const pairs = 9;

export const cases: Readonly<Record<string, Case>> = {
  produce: {
    description: "records/s and CPU of acknowledged records",
    run: benchProduce,
    sides: ["null", "kafka", "nats", "os", "baseline", "floor", "fio"],
    shapes: shapeNames,
    ...{ vs: "null", defaultShapes: ["B1"], pairs, nodes: 1 },
  },
  compression: {
    description:
      "server CPU for JSON records: none, lz4, zstd in 1 MB (C1-C3) and 16 KB (C4-C6) batches",
    run: benchCompression,
    sides: ["kafka", "baseline"],
    shapes: ["C1", "C2", "C3", "C4", "C5", "C6"],
    ...{ vs: "kafka", defaultShapes: ["C1", "C2", "C3"], pairs: 5, nodes: 1 },
  },
  compaction: {
    description: "cleaner MB per CPU-second, and produce p99 meanwhile: none, lz4, zstd (C4-C6)",
    run: benchCompaction,
    sides: ["kafka"],
    shapes: ["C4", "C5", "C6"],
    ...{ vs: "kafka", defaultShapes: ["C4"], pairs: 5 },
  },
  fetch: {
    description: "records/s and CPU of one consumer, and the tail cache hit rate",
    run: benchFetch,
    sides: ["null", "kafka", "os", "nats", "baseline", "floor"],
    shapes: ["B1", "S5"],
    ...{ vs: "null", defaultShapes: ["B1"], pairs },
  },
  repair: {
    description: "consumer throughput while a node repairs single-record batches, against before",
    run: benchRepair,
    sides: [],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 5, nodes: 3 },
  },
  replay: {
    description: "server CPU to replay single-record batches interleaved over 50 partitions",
    run: benchReplay,
    sides: ["kafka", "baseline"],
    shapes: ["B1"],
    ...{ vs: "kafka", defaultShapes: ["B1"], pairs: 5 },
  },
  transactions: {
    description: "commit rate and CPU of transactions of 100 records over 10 partitions",
    run: benchTransactions,
    sides: ["kafka", "baseline"],
    shapes: ["B1"],
    ...{ vs: "kafka", defaultShapes: ["B1"], pairs: 5, nodes: 3 },
  },
  groups: {
    description: "time until 2,000 new KIP-848 groups of five members are stable",
    run: benchGroups,
    sides: ["kafka", "baseline"],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 3, nodes: 3 },
  },
  acls: {
    description: "produce with 10,000 ACLs, compared with authorization off",
    run: benchAcls,
    sides: [],
    shapes: ["B1", "B2", "S2"],
    ...{ vs: "none", defaultShapes: ["B2"], pairs: 5 },
  },
  quota: {
    description: "produce and fetch throughput as a share of their quotas",
    run: benchQuota,
    sides: [],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 5 },
  },
  tls: {
    description: "CPU of three nodes with mutual TLS for the producer, replication and metadata",
    run: benchTls,
    sides: ["kafka"],
    shapes: ["S2", "B1", "B2"],
    ...{ vs: "kafka", defaultShapes: ["S2"], pairs: 5, nodes: 3 },
  },
  remote: {
    description: "replay from a bucket with 30 ms of latency, and produce p99 and RSS with tiering",
    run: benchRemote,
    sides: [],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 5 },
  },
  latency: {
    description: "latency of single-record requests at a fixed rate, open loop",
    run: benchLatency,
    sides: ["null", "kafka", "os", "nats", "baseline", "fdatasync"],
    shapes: ["S6"],
    ...{ vs: "null", defaultShapes: ["S6"], pairs, nodes: 1 },
  },
  durability: {
    description: "the cost of syncing: durability fsync compared with os",
    run: benchDurability,
    sides: ["os"],
    shapes: ["B1", "B2", "S1", "S2", "S3", "S4"],
    ...{ vs: "os", defaultShapes: ["S1", "S2"], pairs, nodes: 1 },
  },
  http: {
    description: "HTTP produce: single records with 128 in flight, and one NDJSON upload",
    run: benchHttp,
    sides: ["bare"],
    shapes: ["H1", "H2", "H3"],
    ...{ vs: "bare", defaultShapes: ["H1", "H2", "H3"], pairs },
  },
  registry: {
    description: "schema lookups by ID, and the time to load 20,000 schemas",
    run: benchRegistry,
    sides: ["bare"],
    shapes: ["H1"],
    ...{ vs: "bare", defaultShapes: ["H1"], pairs },
  },
  startup: {
    description: "from exec to the first acknowledged record",
    run: benchStartup,
    sides: ["null", "kafka", "os", "baseline"],
    shapes: ["B1"],
    ...{ vs: "null", defaultShapes: ["B1"], pairs },
  },
  recovery: {
    description: "restart time after kill -9 under load, with a large log",
    run: benchRecovery,
    sides: [],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 6 },
  },
  density: {
    description: "100,000 partitions on one node, and the partition capacity of a cluster",
    run: benchDensity,
    sides: ["kafka"],
    shapes: ["S8", "D1"],
    ...{ vs: "none", defaultShapes: ["S8"], pairs },
  },
  failover: {
    description: "the longest gap between acknowledgments when one of three nodes fails",
    run: benchFailover,
    sides: ["kafka", "nats", "etcd"],
    shapes: ["F1", "F2", "F3", "F4", "F5"],
    ...{ vs: "none", defaultShapes: ["F1", "F2"], pairs: 20, nodes: 3 },
  },
  copyset: {
    description: "disk writes and leader CPU for a hot partition, by copyset strategy",
    run: benchCopyset,
    sides: [],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 5, nodes: 5 },
  },
  scale: {
    description: "total CPU per produced GB in clusters of 3, 5 and 10 nodes",
    run: benchScale,
    sides: [],
    shapes: ["B1", "S1", "S2"],
    ...{ vs: "none", defaultShapes: ["S2"], pairs: 5, nodes: 3 },
  },
  memory: {
    description: "resident bytes, idle and under load",
    run: benchMemory,
    sides: ["null", "kafka", "os"],
    shapes: ["S1", "S2", "B1", "B2"],
    ...{ vs: "none", defaultShapes: ["S1"], pairs: 3 },
  },
  console: {
    description: "the web console with 10,000 topics, and tailing 50,000 records/s",
    run: benchConsole,
    sides: [],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 5 },
  },
  idle: {
    description: "CPU and disk writes of an idle node with 10,000 partitions",
    run: benchIdle,
    sides: ["os"],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 3 },
  },
  tracing: {
    description: "produce with default trace sampling, compared with tracing off",
    run: benchTracing,
    sides: [],
    shapes: ["B1"],
    ...{ vs: "none", defaultShapes: ["B1"], pairs: 5, nodes: 3 },
  },
  syscalls: {
    description: "system calls per batch under strace",
    run: benchSyscalls,
    sides: [],
    shapes: ["B1", "B2", "S1", "S2"],
    ...{ vs: "none", defaultShapes: ["B2"], pairs: 1 },
  },
};
