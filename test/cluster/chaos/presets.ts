// The named runs of `bun run chaos`. A row is its small size. A row has a `full` size only if that tests
// something else: to run any row for longer, pass `--minutes`.
// The long tier runs every row. The test runner loads this file, so it imports only types.

import type { Backend } from "../../harness/servers/object_stores.ts";
import type { Layout, Settings } from "./cluster/members.ts";

/** Each workload and fault has a small default for the sizes that it reads. */
interface Sizes {
  /** The least that a workload writes. */
  readonly megabytes?: number;
  readonly records?: number;
  readonly keys?: number;
  readonly accounts?: number;
  /** The local retention of a tiered topic, and the rate of its producers or of a replay. */
  readonly localMegabytes?: number;
  readonly megabytesPerSecond?: number;
  readonly partitions?: number;
  readonly archivePartitions?: number;
  readonly replicas?: number;
  readonly clients?: number;
  /** Between two steps of a producer. A slow machine needs more. */
  readonly restMs?: number;
  /** The longest allowed time between two transactions. */
  readonly pauseMsMax?: number;
  readonly outageMs?: number;
  /** How long the workloads run undisturbed after the machines have moved apart. */
  readonly distanceMs?: number;
  /** How long a job of the queue stays locked. */
  readonly lockMs?: number;
  /** 1 holds a fault until its alert fires. */
  readonly firingAlerts?: number;
}

export interface Plan extends Layout {
  /** Separated by commas. They start and finish in this order. */
  readonly workloads: string;
  /** NAME or NAME=COUNT, separated by commas. They run in this order, then at random for `minutes`. */
  readonly faults: string;
  /** Replaces `faults` in the middle third of the time. */
  readonly middleFaults?: string | undefined;
  readonly minutes: number;
  /** The range of a fault's duration, and of the time before the next one. */
  readonly faultMs: readonly [number, number];
  readonly calmMs: readonly [number, number];
  /** Every workload must make progress within this time after a fault, or during a tolerated one. */
  readonly recoveryMsMax: number;
  /** If false, the next fault may find replicas still under repair. */
  readonly waitsForHealth: boolean;
  readonly backend: Backend;
  readonly settings: Settings;
  readonly sizes: Sizes;
  /** A node must log no line that matches. */
  readonly forbiddenLogs?: RegExp;
  /** Keeps the disk images in memory, where they cannot stall each other's syncs. */
  readonly isInMemory?: boolean;
}

interface Preset extends Partial<Plan> {
  readonly description: string;
  readonly faults: string;
  readonly full?: Partial<Plan>;
  /** The long tier runs it once for each default copyset strategy. */
  readonly isPerStrategy?: true;
}

export const defaults: Omit<Plan, "faults"> = {
  workloads: "records",
  minutes: 0,
  machines: 3,
  volumeSize: "2G",
  backend: "file",
  faultMs: [0, 2500],
  calmMs: [0, 300],
  recoveryMsMax: 120_000,
  waitsForHealth: false,
  settings: {},
  sizes: {},
};

const noRebalance = { "kafka.pyralog_auto_rebalance_delay_ms": 86_400_000 };
const basicFaults = "network,power,corrupt,pause,blackout,kill,roll";

function tiered(backend: Backend, strategy: string): Preset {
  return {
    description: `tiered storage in ${backend}://, and a restore from it`,
    workloads: "tiered",
    faults: "leader",
    backend,
    volumeSize: "8G",
    // Striping needs more nodes than replicas.
    machines: strategy === "per_partition" ? 3 : 4,
    settings: { "replication.copyset_strategy": strategy },
  };
}

export const presets: Readonly<Record<string, Preset>> = {
  mixed: {
    description: "five workloads under kills, pauses, network partitions and power cuts",
    workloads: "records,transactions,table,retention,queue",
    faults: "kill,pause,network,power,blackout",
    machines: 4,
    faultMs: [0, 3000],
    sizes: { restMs: 1000, keys: 500 },
    volumeSize: "1G",
    isInMemory: true,
    settings: { "storage.remote.upload_interval_ms": 4000 },
  },
  cluster: {
    description: "an unpaced producer under each basic fault",
    faults: basicFaults,
    sizes: { restMs: 1 },
  },
  secure: {
    description: "TLS, logins, ACLs and quotas, with certificates rotated between faults",
    faults: basicFaults.replace(/\w+/g, "rotate,$&"),
    isSecure: true,
    settings: { "kafka.connections_max_reauth_ms": 3000 },
  },
  split: {
    description: "the majority side of a network partition stays available",
    faults: "split",
    machines: 5,
    recoveryMsMax: 30_000,
    waitsForHealth: true,
  },
  disks: {
    description: "restored, missing, cloned and replaced disks",
    workloads: "records,transactions",
    sizes: { replicas: 2, restMs: 400 },
    faults: "restore,blackout-restore,unmounted,clone=2,wipe",
    volumeSize: "1G",
    isInMemory: true,
  },
  extents: {
    description: "zeroed, unreadable, truncated and deleted files on one machine at a time",
    workloads: "records,table",
    faults: "extents=2",
    volumeSize: "1G",
    isInMemory: true,
    settings: { "storage.scrub_interval_ms": 2000, "storage.scrub_rate": 200e6 },
  },
  transactions: {
    description: "power cuts of the whole cluster tear no transaction",
    workloads: "transactions",
    faults: "blackout",
    sizes: { clients: 8, restMs: 0 },
  },
  racks: {
    description: "lost racks and a frozen disk during transactions, and their alerts",
    workloads: "alerts,transactions",
    faults: "rack,freeze",
    machines: 6,
    racks: "aabbcc",
    sizes: { clients: 0, partitions: 6 },
    full: { faults: "rack=3,freeze", sizes: { pauseMsMax: 5000, firingAlerts: 1 } },
  },
  machines: {
    description: "lost machines and a rolling restart, with several nodes on each",
    workloads: "transactions",
    faults: "machine,shutdown",
    hasNamespaces: true,
    nodeCounts: [2, 2, 2],
    sizes: { clients: 0, partitions: 6 },
    recoveryMsMax: 60_000,
    full: { faults: "machine=3,shutdown=3", nodeCounts: [4, 4, 4], sizes: { partitions: 12 } },
  },
  distance: {
    description: "large records and a mirror on emulated links, where only faults change a leader",
    workloads: "large-records,stable-leaders",
    faults: "regions,leader,zones,wipe,slow-link",
    machines: 5,
    hasNamespaces: true,
    waitsForHealth: true,
    volumeSize: "1G",
    isInMemory: true,
    faultMs: [1000, 3000],
    // A rebalance after a fault moves leaders on purpose.
    settings: noRebalance,
    forbiddenLogs: /"node-isolated"/,
    full: {
      faults:
        "regions,leader=2,wipe,application,continents,leader,wipe,zones,leader=2,wipe,slow-link",
      sizes: { distanceMs: 60_000 },
    },
  },
  compaction: {
    description: "a node that missed the tombstones brings no key back",
    workloads: "table",
    faults: "kill,absence",
    machines: 5,
    faultMs: [0, 0],
    settings: noRebalance,
    volumeSize: "8G",
    full: { faults: "kill=3,absence,kill=3", sizes: { keys: 100_000, records: 2_000_000 } },
  },
  "large-table": {
    description: "a compacted table on disks that are 70% full",
    workloads: "large-table",
    faults: "kill",
    minutes: 0.4,
    volumeSize: "400MB",
    faultMs: [0, 0],
    calmMs: [8000, 8000],
    recoveryMsMax: 600_000,
    settings: noRebalance,
    forbiddenLogs: /disk-full/,
    full: {
      minutes: 20,
      calmMs: [45_000, 45_000],
      volumeSize: "9GB",
      settings: { "storage.segment_max_size": 256 * 1024 ** 2 },
      sizes: { megabytes: 5000, keys: 20_000_000 },
    },
  },
  retention: {
    description: "retention configs change while nodes are paused, drained and replaced",
    workloads: "retention",
    faults: "pause,drain,pause,wipe",
    machines: 5,
  },
  producers: {
    description: "idempotent librdkafka and Java producers, on topics that lose their quorum",
    workloads: "producers",
    faults: "kill,stop,pause,network",
    faultMs: [300, 6000],
  },
  consumers: {
    description: "librdkafka, Java and franz-go consumers follow moving leaders",
    workloads: "consumers",
    faults: "pause,cancel-drain,pause,reassign",
    machines: 5,
    settings: noRebalance,
    faultMs: [1000, 3500],
    calmMs: [1000, 1000],
  },
  "client-versions": {
    description:
      "clients of several ages through a rolling restart, a kill, a pause and a cut link",
    workloads: "client-versions",
    faults: "shutdown,kill,short-pause,split,roll,pause",
    faultMs: [3000, 10_000],
    volumeSize: "1G",
    isInMemory: true,
    waitsForHealth: true,
  },
  "own-client": {
    description: "our client on Bun and Node, through dropped packets, a lost quorum and restarts",
    workloads: "bun-client,node-client,transactions",
    faults: "drop=3,outage,kill,roll",
    sizes: { clients: 0 },
    faultMs: [500, 5000],
    calmMs: [2000, 4000],
    volumeSize: "1G",
    isInMemory: true,
    full: {
      faults: "drop=3,outage,kill,pause,network,power,blackout,roll",
      minutes: 10,
      sizes: { outageMs: 60_000 },
    },
  },
  handlers: {
    description:
      "slow, failing and crashing handlers on Node, while their processes and the nodes come and go",
    workloads: "handlers,crashing-handlers",
    faults: "leader=2,kill,stop,roll",
    calmMs: [5000, 7000],
    isInMemory: true,
    volumeSize: "1G",
  },
  keys: {
    description:
      "webhooks in key order and a ledger with racing writers, through kills and a rolling restart",
    workloads: "webhooks,ledger",
    faults: "application,leader,roll",
    calmMs: [1000, 3000],
    volumeSize: "1G",
    isInMemory: true,
    waitsForHealth: true,
    full: {
      faults: "application=2,leader=2,wipe,kill,roll",
      minutes: 5,
      sizes: { accounts: 2_000_000 },
    },
  },
  erasure: {
    description: "a ledger erases accounts while it transfers money, and loses a disk",
    workloads: "transfers",
    faults: "leader,wipe",
    calmMs: [3000, 5000],
    volumeSize: "1G",
    isInMemory: true,
    waitsForHealth: true,
    settings: { "kafka.log_cleaner_backoff_ms": 1000 },
    full: { faults: "leader=2,wipe,kill,power,roll", minutes: 5 },
  },
  "upgraded-queues": {
    description: "webhooks in key order through an upgrade, its rollback, and a second upgrade",
    workloads: "webhooks",
    faults: "upgrade,rollback,upgrade,finalize,leader",
    calmMs: [1000, 3000],
    volumeSize: "1G",
    isInMemory: true,
    waitsForHealth: true,
  },
  jobs: {
    description:
      "a tracked queue of 100 tenants at its rate limit, through kills and a rolling restart",
    workloads: "jobs",
    faults: "application,leader=2,kill,roll",
    calmMs: [1000, 3000],
    volumeSize: "1G",
    isInMemory: true,
    waitsForHealth: true,
  },
  "job-ids": {
    description:
      "delayed and plain sends of a few IDs with every ifExists, through kills and a rolling restart",
    workloads: "job-ids",
    faults: "leader=3,roll",
    faultMs: [0, 1000],
    calmMs: [500, 1500],
    volumeSize: "1G",
    isInMemory: true,
    full: { faults: "leader=6,kill=3,roll,pause", minutes: 5 },
  },
  delays: {
    description: "delayed records and schedules through kills, a rolling restart and a restore",
    workloads: "restored-delays",
    faults: "leader,roll",
    calmMs: [1000, 2000],
    volumeSize: "1G",
    isInMemory: true,
    full: { faults: "leader=4,kill=2,roll,power,pause", sizes: { records: 100_000 } },
  },
  queue: {
    description: "a share group whose workers, coordinator and leaders are killed",
    workloads: "workers",
    faults: "leader=2",
    isPerStrategy: true,
    recoveryMsMax: 240_000,
    settings: noRebalance,
    full: { faults: "leader=4", machines: 5, sizes: { records: 200_000, clients: 20 } },
  },
  http: {
    description: "writes, a group, a queue and events through nginx, under kills and restarts",
    workloads: "http",
    faults: "kill,roll,leader",
    calmMs: [1000, 5000],
  },
  "http-retries": {
    description: "HTTP writes are repeated while partitions are added and nodes fail",
    workloads: "http-retries",
    faults: "kill,pause,network,leader",
    calmMs: [1000, 3000],
    volumeSize: "1G",
    isInMemory: true,
  },
  mirror: {
    description: "a mirror from Apache Kafka, while it and the leaders of both sides are killed",
    workloads: "mirror",
    faults: "application=2,leader",
    volumeSize: "16G",
    calmMs: [0, 1000],
    recoveryMsMax: 600_000,
    full: {
      faults: "application=3,leader,application=2,leader,application=2",
      sizes: { megabytes: 2000 },
    },
  },
  tiered: {
    ...tiered("s3", "per_partition"),
    full: {
      faults: "leader=6",
      calmMs: [20_000, 30_000],
      sizes: { megabytes: 5000, localMegabytes: 256, megabytesPerSecond: 20 },
    },
  },
  "tiered-outage": {
    ...tiered("s3", "per_partition"),
    description: "tiered storage under request faults and an outage",
    faults: "bucket,leader",
    full: {
      faults: "leader,bucket,leader",
      sizes: { megabytes: 300, localMegabytes: 32, outageMs: 120_000 },
    },
  },
  "tiered-azure": tiered("az", "per_partition"),
  "tiered-gcs": tiered("gs", "per_record_hybrid"),
  "tiered-directory": tiered("file", "per_record_coordinator"),
  "catch-up": {
    description: "every health signal stays bad until a returning node has its data",
    workloads: "",
    faults: "catch-up",
    full: { sizes: { megabytes: 1000 }, volumeSize: "8G" },
  },
  resize: {
    description: "a cluster grows from 1 to 3 to 5 nodes and shrinks to 3 under transactions",
    workloads: "kafkajs",
    faults: "resize",
    machines: 1,
    isPerStrategy: true,
    settings: {
      "replication.replication_factor": 1,
      // With few partitions, one leader more would count as uneven.
      "kafka.transaction_state_log_num_partitions": 50,
      "kafka.pyralog_auto_rebalance_delay_ms": 500,
    },
  },
  rehearsal: {
    description: "a year of operations, from an upgrade on, with old data on throttled volumes",
    workloads: "archive,transactions,table,retention,queue,delays,ledger",
    faults: "upgrade,finalize,shutdown,wipe,restore,rotate,add,decommission",
    isSecure: true,
    isThrottled: true,
    waitsForHealth: true,
    recoveryMsMax: 300_000,
    // Every timeout has its default. Only background work runs more often.
    sizes: { restMs: 1000, keys: 500, clients: 0, lockMs: 30_000 },
    settings: {
      "kafka.log_cleaner_backoff_ms": 5000,
      "kafka.log_retention_check_interval_ms": 5000,
      "kafka.pyralog_auto_rebalance_delay_ms": 5000,
      "storage.remote.upload_interval_ms": 4000,
      "storage.remote.snapshot_interval_ms": 10_000,
      "storage.remote.cleanup_interval_ms": 10_000,
    },
    full: {
      faults:
        "upgrade,rollback,upgrade,finalize,shutdown=3,kill,wipe,restore,rotate=3,add,decommission",
      calmMs: [5000, 10_000],
      faultMs: [10_000, 30_000],
      volumeSize: "8G",
      sizes: { megabytes: 3000, archivePartitions: 1000, megabytesPerSecond: 5, clients: 2 },
    },
  },
  combined: {
    description: "all features at once on six nodes in three racks",
    workloads: "billing,change-capture,queue,standby,hostile,moves,resources",
    faults: "rotate,power",
    machines: 5,
    racks: "aabbc",
    nodeCounts: [1, 1, 1, 1, 2],
    memoryBytesPerNode: 2 ** 29,
    backend: "s3",
    volumeSize: "600M",
    isInMemory: true,
    recoveryMsMax: 600_000,
    waitsForHealth: true,
    // No fault here corrupts a file. But both replicas of a coordinator's batch may be cut off.
    forbiddenLogs:
      /^(?!.*coordinator-log-unreadable)\{"level":"(error|fatal|warn.*"event":"[^"]*(corrupt|unreadable))/,
    // Short intervals fit days of background work into minutes.
    settings: {
      // Six nodes share the cores with a dozen applications.
      "raft.heartbeat_interval_ms": 400,
      "raft.election_timeout_ms": 2000,
      "kafka.log_roll_ms": 30_000,
      "kafka.log_retention_check_interval_ms": 2000,
      "kafka.pyralog_auto_rebalance_delay_ms": 5000,
      "kafka.connections_max_reauth_ms": 60_000,
      "kafka.group_consumer_min_session_timeout_ms": 20_000,
      "kafka.group_consumer_session_timeout_ms": 20_000,
      "storage.remote.snapshot_interval_ms": 20_000,
      "storage.remote.snapshot_retention_ms": 40_000,
      "storage.remote.cleanup_interval_ms": 60_000,
      // The cache fills within minutes, so that it cannot hide a memory leak.
      "storage.remote.cache_size": 8 * 1024 ** 2,
      // A paused node must not report a bucket failure.
      "storage.remote.request_timeout_ms": 60_000,
    },
    full: {
      minutes: 45,
      faultMs: [0, 8000],
      calmMs: [0, 2000],
      faults: `${"rack,network,freeze,blackout,kill,power,rotate,".repeat(2)}pause,roll,application`,
      // A restart would hide a memory leak.
      middleFaults: "network=3,pause,freeze,application,rotate",
    },
  },
};
