// The node's Prometheus metrics. Hot paths, other threads and the storage engine keep plain numbers, and
// each metric's `collect` callback reads them during a scrape.

import { readdirSync, readFileSync } from "node:fs";
import { Counter, Gauge, type Histogram, Registry } from "prom-client";
import { nodeStates } from "../../contracts/host/commands.ts";
import { healthStatuses, statusOf } from "../../contracts/operations/health.ts";
import type { Slot } from "../../base/ids.ts";
import type { Broker } from "../../core/broker/broker.ts";
import { featureLevelMax } from "../../core/metadata/metadata.ts";
import { consumerLagMetrics, type ListOffsetsAt } from "./consumer_lag.ts";
import { LoopStat } from "./event_loop_monitor.ts";
import type { ResponseErrors } from "./response_errors.ts";
import type { SchemaRegistry } from "../../registry/registry.ts";

type NodeRegistry = SchemaRegistry & { readonly worker: { readonly terminations: number } };

export interface MetricSources {
  readonly version: string;
  readonly broker: Broker;
  readonly audit: {
    readonly counts: ReadonlyMap<string, number>;
    readonly suppressedCount: number;
  };
  readonly quotas: { readonly violations: ReadonlyMap<string, number> };
  readonly counters: {
    readonly requests: number;
    readonly bytesIn: number;
    readonly steps: number;
    readonly rejections: ReadonlyMap<string, number>;
    readonly logins: ReadonlyMap<string, number>;
    readonly errors: ResponseErrors;
    readonly requestDuration: Histogram<"api">;
  };
  readonly partitionBytes: (slot: Slot) => number;
  /** Span counts by result. Empty unless traces are exported. */
  readonly traceSpans: Readonly<Record<string, number>>;
  readonly request: ListOffsetsAt;
  readonly storeStats: () => Readonly<Record<string, number>>;
  /** Unix seconds, by use: "client" or "peer". */
  readonly certificateExpiries: () => ReadonlyMap<string, number>;
  readonly remoteStats?: () =>
    | {
        readonly requests: Readonly<Record<string, { ok: number; failed: number }>>;
        readonly cacheBytes: number;
      }
    | undefined;
  /** Undefined until the schema registry is first used. */
  readonly schemaRegistry?: () => NodeRegistry | undefined;
  readonly connections: () => number;
  readonly loopStats: Readonly<Record<"data" | "control", Float64Array>>;
}

/** Label values, in the order of the metric's label names, followed by the value. */
type Sample = readonly [...labels: string[], value: number];
type Read = () => number | Iterable<Sample>;
type Metric = Counter | Gauge;

function collected(name: string, help: string, read: Read, labelNames: readonly string[]) {
  return {
    name,
    help,
    labelNames,
    registers: [],
    // The source holds the running total. Resetting also drops series such as those of deleted topics.
    collect(this: Metric): void {
      this.reset();
      const samples = read();
      if (typeof samples === "number") return this.inc(samples);
      for (const sample of samples)
        this.labels(...sample.slice(0, -1).map(String)).inc(Number(sample.at(-1)));
    },
  };
}

function counter(name: string, help: string, read: Read, ...labelNames: string[]): Counter {
  return new Counter(collected(`pyralog_${name}`, help, read, labelNames));
}

function gauge(name: string, help: string, read: Read, ...labelNames: string[]): Gauge {
  return new Gauge(collected(`pyralog_${name}`, help, read, labelNames));
}

export function createRegistry(sources: MetricSources): Registry {
  const registry = new Registry();
  registry.registerMetric(sources.counters.requestDuration);
  for (const group of [
    requestMetrics,
    accessMetrics,
    clusterMetrics,
    healthMetrics,
    repairMetrics,
    storageMetrics,
    cleanerMetrics,
    remoteMetrics,
    stableOffsetMetrics,
    groupMetrics,
    schemaMetrics,
    consumerLagMetrics,
    processMetrics,
  ])
    for (const metric of group(sources)) registry.registerMetric(metric);
  return registry;
}

function accessMetrics({ broker, audit, quotas }: MetricSources): Metric[] {
  return [
    gauge("acls", "ACLs in the cluster.", () => broker.image.authorizer.acls.size),
    counter(
      "audit_events_total",
      "Audit events, including suppressed ones.",
      () => audit.counts,
      "event",
    ),
    counter(
      "audit_suppressed_total",
      "Audit events that were not logged because of their rate.",
      () => audit.suppressedCount,
    ),
    counter(
      "quota_violations_total",
      "Requests and connections that exceeded a quota.",
      () => quotas.violations,
      "quota",
    ),
  ];
}

function schemaMetrics({ schemaRegistry }: MetricSources): Metric[] {
  const read = (value: (registry: NodeRegistry) => number) => () => {
    const registry = schemaRegistry?.();
    return registry === undefined ? 0 : value(registry);
  };
  return [
    gauge(
      "registry_schemas",
      "Schemas that this node has loaded.",
      read(({ store }) => store.state.counts.schemas),
    ),
    gauge(
      "registry_subjects",
      "Subjects that this node has loaded.",
      read(({ store }) => store.state.counts.subjects),
    ),
    counter(
      "registry_writes_total",
      "Registry changes made through this node.",
      read(({ store }) => store.counts.writes),
    ),
    counter(
      "registry_write_retries_total",
      "Registry changes retried, usually because another node wrote first.",
      read(({ store }) => store.counts.conflicts),
    ),
    counter(
      "registry_skipped_records_total",
      "Malformed or unsupported records in _schemas.",
      read(({ store }) => store.counts.skippedRecords),
    ),
    counter(
      "registry_worker_terminations_total",
      "Schema tasks that exceeded the time or memory limit.",
      read(({ worker }) => worker.terminations),
    ),
  ];
}

function requestMetrics({
  broker,
  counters,
  connections,
  certificateExpiries,
}: MetricSources): Metric[] {
  const perTopic = (name: "producedRecords" | "producedBytes" | "fetchedBytes") => () =>
    Array.from(broker.topicCounts.entries(), ([topic, counts]): Sample => [topic, counts[name]]);
  const perRole = () =>
    Object.entries({ leader: broker.fetches.leaderBytes, follower: broker.fetches.followerBytes });
  return [
    gauge("connections", "Open Kafka client connections.", connections),
    counter("requests_total", "Kafka requests.", () => counters.requests),
    counter("steps_total", "Inputs processed by the node's state machine.", () => counters.steps),
    counter(
      "rejections_total",
      "Connections and requests rejected by a listener.",
      () => counters.rejections,
      "reason",
    ),
    counter(
      "logins_total",
      "SASL exchanges and authenticated HTTP requests.",
      () => counters.logins,
      "result",
    ),
    gauge(
      "certificate_expiry_timestamp_seconds",
      "When the node's certificate expires.",
      certificateExpiries,
      "use",
    ),
    counter(
      "errors_total",
      "Kafka error codes in responses, counted per partition where applicable.",
      () => counters.errors.entries(),
      "api",
      "error",
    ),
    counter(
      "transactions_total",
      "Transactions completed by this node as their coordinator.",
      () => Object.entries(broker.transactions.completed),
      "outcome",
    ),
    gauge(
      "transactions_prepared",
      "Transactions that are decided and wait for a partition to commit its marker.",
      () => broker.transactions.preparedCount,
    ),
    counter("received_bytes_total", "Bytes received from Kafka clients.", () => counters.bytesIn),
    counter("fetched_bytes_total", "Record bytes fetched by clients.", perRole, "role"),
    counter(
      "proxied_bytes_total",
      "Record bytes read from other nodes to serve fetches.",
      () => broker.partitions.reads.remoteBytes,
    ),
    counter(
      "topic_produced_records_total",
      "Records appended as leader.",
      perTopic("producedRecords"),
      "topic",
    ),
    counter(
      "topic_produced_bytes_total",
      "Batch bytes appended as leader.",
      perTopic("producedBytes"),
      "topic",
    ),
    counter(
      "topic_fetched_bytes_total",
      "Record bytes fetched.",
      perTopic("fetchedBytes"),
      "topic",
    ),
  ];
}

function partitionStates({ clusterHealth }: Broker): Record<string, number> {
  const { total, underReplicated, underMinIsr, ...rest } = clusterHealth.census().counts;
  return { all: total, under_replicated: underReplicated, under_min_isr: underMinIsr, ...rest };
}

function clusterMetrics({ broker }: MetricSources): Metric[] {
  const partitions = () =>
    Object.entries(partitionStates(broker)).filter(
      ([state]) => state === "all" || broker.hasController,
    );
  const nodes = () => {
    const byState = Map.groupBy(broker.image.nodes(), ({ state }) => state);
    return nodeStates.map((state): Sample => [state, byState.get(state)?.length ?? 0]);
  };
  return [
    gauge(
      "partitions",
      "Partitions in the cluster: all, leaderless, unavailable, under-replicated, under min.insync.replicas and reassigning. Only the total is reported without a controller.",
      partitions,
      "state",
    ),
    gauge(
      "feature_level",
      "The cluster's finalized feature level, and the highest one that this node supports.",
      () => Object.entries({ finalized: broker.image.featureLevel, supported: featureLevelMax }),
      "kind",
    ),
    gauge("nodes", "Registered nodes.", nodes, "state"),
    gauge("has_controller", "1 if the controller is reachable.", () =>
      Number(broker.hasController),
    ),
  ];
}

function groupMetrics({ broker: { groups } }: MetricSources): Metric[] {
  // Samples with equal labels are added up.
  const states = () => groups.summaries().map(({ type, state }): Sample => [type, state, 1]);
  const sizes = () => groups.summaries().map(({ type, members }): Sample => [type, members]);
  return [
    gauge("groups", "Groups that this node coordinates.", states, "type", "state"),
    gauge("group_members", "Members of those groups.", sizes, "type"),
    gauge(
      "group_memory_bytes",
      "Estimated memory of those groups and their offsets.",
      () => groups.bytes,
    ),
    counter(
      "group_rebalances_total",
      "Classic rebalances and KIP-848 group epoch increases.",
      () => groups.stats.rebalances,
    ),
    counter(
      "group_members_expired_total",
      "Removals of members after a session or rebalance timeout.",
      () => groups.stats.expirations,
    ),
  ];
}

function healthMetrics({ broker }: MetricSources): Metric[] {
  const { health, clusterHealth, partitions } = broker;
  const status = () =>
    healthStatuses.indexOf(statusOf([...health.reasons(), ...clusterHealth.reasons()]));
  return [
    gauge("health_status", "0 healthy, 1 degraded, 2 unavailable, as this node sees it.", status),
    gauge("leaders", "Partitions that this node leads.", () => clusterHealth.census().leaderCount),
    gauge("active_controller", "1 on the controller.", () => Number(clusterHealth.isController)),
    counter(
      "controller_elections_total",
      "Controller elections that this node has seen.",
      () => clusterHealth.stats.elections,
    ),
    counter(
      "leader_elections_total",
      "Partitions that this node has taken over as leader.",
      () => partitions.electionCount,
    ),
    counter(
      "node_fencings_total",
      "Fencings of any node that this node has seen.",
      () => clusterHealth.stats.fencings,
    ),
    gauge(
      "disk_total_bytes",
      "Size of the data directory's file system.",
      () => partitions.disk.totalBytes,
    ),
    gauge("disk_free_bytes", "Free space on that file system.", () => partitions.disk.freeBytes),
  ];
}

function repairMetrics({ broker }: MetricSources): Metric[] {
  const { health, partitions, rebalancer } = broker;
  const progress = (name: keyof ReturnType<typeof health.repairProgress>) => () =>
    health.repairProgress()[name];
  const remaining = (unit: "moves" | "bytes") => () => {
    const status = rebalancer.status();
    return status.state === "running" ? status[`${unit}Total`] - status[`${unit}Done`] : 0;
  };
  return [
    gauge(
      "replicas_out_of_sync",
      "Partitions whose ISR excludes this node.",
      progress("outOfSyncReplicas"),
    ),
    gauge(
      "replica_lag_offsets",
      "Offsets that this node has yet to compare or copy, for repairs and reassignments.",
      progress("repairRemainingOffsets"),
    ),
    gauge("repair_partitions", "Partitions with such offsets.", progress("repairPartitions")),
    gauge(
      "repair_remaining_chunk_bytes",
      "Size of the chunks to copy from other replicas.",
      progress("repairRemainingChunkBytes"),
    ),
    counter(
      "repair_received_bytes_total",
      "Batches and chunks copied from other replicas.",
      progress("repairedBytes"),
    ),
    counter(
      "repair_sent_bytes_total",
      "Batches and chunks copied to other replicas.",
      () => partitions.replication?.repairSource.throttle.totalBytes ?? 0,
    ),
    counter(
      "repair_retries_total",
      "Repair requests that timed out.",
      () => partitions.replication?.repair.retryCount ?? 0,
    ),
    gauge("rebalance_running", "1 during a rebalance.", () =>
      Number(broker.image.rebalance.state === "running"),
    ),
    gauge("rebalance_remaining_moves", "Partitions that it has yet to move.", remaining("moves")),
    gauge("rebalance_remaining_bytes", "Estimated size of those moves.", remaining("bytes")),
  ];
}

function stableOffsetMetrics({ broker }: MetricSources): Metric[] {
  const { transactions } = broker.partitions;
  return [
    gauge(
      "open_transactions",
      "Transactions without a marker, summed over the partitions that this node leads.",
      () => transactions.stats().open,
    ),
    gauge(
      "open_transaction_age_seconds_max",
      "Age of the oldest of those. Above transaction.max.timeout.ms, it is hanging.",
      () => transactions.stats().oldestOpenMs / 1000,
    ),
    gauge(
      "last_stable_offset_lag",
      "Committed offsets that read_committed consumers cannot read yet.",
      () => transactions.stats().lastStableLag,
    ),
    counter(
      "abort_scan_bytes_total",
      "Bytes read to find aborted transactions that are no longer indexed.",
      () => transactions.scans.readBytes,
    ),
  ];
}

function storageMetrics({ broker, storeStats, partitionBytes }: MetricSources): Metric[] {
  const stat = (name: string) => () => storeStats()[name] ?? 0;
  const seconds = (name: string) => () => stat(name)() / 1e9;
  const topicBytes = () =>
    broker.topicCounts.diskBytes(
      (slot) => partitionBytes(slot) + broker.partitions.chunks.bytesOf(slot),
    );
  return [
    gauge("topic_disk_bytes", "Size of the retained records on this node.", topicBytes, "topic"),
    gauge("disk_writable", "1, or 0 while the disk is full.", () =>
      Number(broker.partitions.disk.isWritable),
    ),
    gauge("disk_bytes", "Total size of the log's files.", stat("disk_bytes")),
    gauge("streams", "Partitions in the storage engine.", stat("streams")),
    counter("appended_batches_total", "Frames appended to the log.", stat("appends")),
    counter("appended_bytes_total", "Bytes appended to the log.", stat("append_bytes")),
    counter("commit_groups_total", "Group commits, each one write call.", stat("groups")),
    counter("syncs_total", "Syncs of the log to disk.", stat("syncs")),
    counter(
      "sync_seconds_total",
      "Time in syncs and synchronous writes.",
      seconds("sync_ns_total"),
    ),
    gauge("sync_seconds_max", "Duration of the longest sync.", seconds("sync_ns_max")),
    counter("write_seconds_total", "Time in writes that do not sync.", seconds("write_ns_total")),
    counter("written_bytes_total", "Bytes written to segments.", stat("written_bytes")),
    counter(
      "prezeroed_bytes_total",
      "Zeros written to preallocate segments.",
      stat("prezeroed_bytes"),
    ),
    counter("tail_cache_hits_total", "Reads served from the write buffer.", stat("ring_hits")),
    counter("tail_cache_misses_total", "Reads served from segment files.", stat("ring_misses")),
    counter("cold_read_bytes_total", "Bytes read from segment files.", stat("cold_bytes")),
    gauge("read_queue", "Reads waiting for a reader thread.", stat("read_queue")),
    gauge("segments_live", "Segments that contain retained records.", stat("segments_live")),
    gauge("segments_free", "Empty segments kept for reuse.", stat("segments_free")),
    gauge(
      "segments_unsealed",
      "Segments whose index is not yet written.",
      stat("segments_unsealed"),
    ),
    counter("segments_recycled_total", "Segment files reused.", stat("segments_recycled")),
    gauge(
      "live_bytes",
      "Size of the retained batches in sealed segments, plus all data in the active one.",
      stat("live_bytes"),
    ),
    gauge(
      "reclaimable_bytes",
      "Space in sealed segments that retained batches do not use.",
      stat("reclaimable_bytes"),
    ),
    counter("merges_total", "Completed segment merges.", stat("merges")),
    counter(
      "merge_errors_total",
      "Merges abandoned because of corruption or an I/O error.",
      stat("merge_errors"),
    ),
    counter("merge_written_bytes_total", "Bytes copied by merges.", stat("merge_written_bytes")),
    counter("merge_freed_bytes_total", "Disk space freed by merges.", stat("merge_freed_bytes")),
    gauge(
      "merge_remaining_bytes",
      "Bytes that the current merge has yet to copy.",
      stat("merge_remaining_bytes"),
    ),
    counter("checkpoints_total", "Checkpoints written.", stat("checkpoints")),
    counter("corrupt_frames_total", "Corrupt frames encountered.", stat("corrupt_frames")),
    counter(
      "scrubbed_bytes_total",
      "Bytes verified by the scrubber.",
      () => stat("scrubbed_bytes")() + broker.partitions.chunks.scrubbedBytes,
    ),
    counter("scrub_passes_total", "Complete scrubber passes over the log.", stat("scrub_passes")),
    counter(
      "scrub_corruptions_total",
      "Corruptions found by the scrubber.",
      stat("scrub_corruptions"),
    ),
    counter("scrub_errors_total", "Read errors during scrubbing.", stat("scrub_errors")),
  ];
}

function cleanerMetrics({ broker }: MetricSources): Metric[] {
  const { cleaner, chunks } = broker.partitions;
  const { stats } = cleaner;
  return [
    gauge(
      "cleaner_dirty_bytes",
      "Estimated uncompacted bytes in the compacted partitions that this node leads.",
      () => cleaner.backlog().dirtyBytes,
    ),
    gauge(
      "cleaner_uncleanable_partitions",
      "Partitions whose last compaction pass failed.",
      () => cleaner.backlog().uncleanablePartitions,
    ),
    gauge("cleaner_progress_ratio", "Progress of the running pass, or 0.", () => cleaner.progress),
    counter("cleaner_passes_total", "Committed compaction passes.", () => stats.passes),
    counter("cleaner_failed_passes_total", "Failed compaction passes.", () => stats.failedPasses),
    counter("cleaner_read_bytes_total", "Bytes read by the cleaner.", () => stats.readBytes),
    counter(
      "cleaner_written_bytes_total",
      "Bytes that the cleaner kept.",
      () => stats.writtenBytes,
    ),
    counter(
      "cleaner_unreadable_batches_total",
      "Batches that a pass could not decode and kept unchanged.",
      () => stats.unreadableBatches,
    ),
    gauge("chunks_missing", "Chunks to copy from other replicas.", () => chunks.missing().length),
  ];
}

function remoteMetrics({ broker, remoteStats }: MetricSources): Metric[] {
  const { remote } = broker.partitions;
  const { stats } = remote.io;
  const requests = () =>
    Object.entries(remoteStats?.()?.requests ?? {}).flatMap(
      ([operation, { ok, failed }]): Sample[] => [
        [operation, "ok", ok],
        [operation, "failed", failed],
      ],
    );
  return [
    gauge("remote_failing", "1 while this node has an error with the bucket.", () =>
      Number(remote.health().error !== null),
    ),
    gauge(
      "remote_backlog_records",
      "Offsets that wait for their upload, in the partitions that this node leads.",
      () => remote.health().backlogRecords,
    ),
    gauge(
      "remote_backlog_bytes",
      "Estimated size of the upload backlog.",
      () => remote.health().backlogBytes,
    ),
    gauge(
      "remote_backlog_seconds",
      "How long the oldest part of the upload backlog has waited.",
      () => remote.health().backlogMs / 1000,
    ),
    counter(
      "remote_uploaded_bytes_total",
      "Size of the chunks stored in the bucket.",
      () => stats.uploadedBytes,
    ),
    counter(
      "remote_upload_failures_total",
      "Uploads that failed after their retries.",
      () => stats.failedUploads,
    ),
    counter(
      "remote_read_bytes_total",
      "Bytes served from the bucket or its cache.",
      () => stats.readBytes,
    ),
    counter(
      "remote_read_failures_total",
      "Remote reads that failed after their retries.",
      () => stats.failedReads,
    ),
    counter(
      "remote_requests_total",
      "Requests to the bucket, including retries.",
      requests,
      "operation",
      "result",
    ),
    gauge(
      "remote_cache_bytes",
      "Memory used by the cache of remote reads.",
      () => remoteStats?.()?.cacheBytes ?? 0,
    ),
  ];
}

function processMetrics({ version, loopStats, traceSpans }: MetricSources): Metric[] {
  const perThread =
    (index: number, scale = 1) =>
    () =>
      Object.entries(loopStats).map(
        ([thread, stats]): Sample => [thread, (stats[index] ?? 0) * scale],
      );
  const takeLagMax = () => {
    const samples = perThread(LoopStat.lagMsMax, 1e-3)();
    for (const stats of Object.values(loopStats)) stats[LoopStat.lagMsMax] = 0;
    return samples;
  };
  const cpuSeconds = () => {
    const { user, system } = process.cpuUsage();
    return (user + system) / 1e6;
  };
  return [
    counter(
      "trace_spans_total",
      "Spans sent to the collector.",
      () => Object.entries(traceSpans),
      "result",
    ),
    gauge("build_info", "Always 1.", () => [[version, 1]], "version"),
    counter("loop_ticks_total", "Event loop timer ticks.", perThread(LoopStat.ticks), "thread"),
    counter("loop_lag_seconds_total", "Event loop lag.", perThread(LoopStat.lagMs, 1e-3), "thread"),
    gauge(
      "loop_lag_seconds_max",
      "Largest event loop lag since the last scrape.",
      takeLagMax,
      "thread",
    ),
    counter("gc_collections_total", "Garbage collections.", perThread(LoopStat.gcCount), "thread"),
    counter(
      "gc_seconds_total",
      "Garbage collection time.",
      perThread(LoopStat.gcMs, 1e-3),
      "thread",
    ),
    gauge("heap_bytes", "JavaScript heap size.", perThread(LoopStat.heapBytes), "thread"),
    counter("thread_cpu_seconds_total", "CPU time by thread name.", threadCpuSeconds, "thread"),
    // Standard names. collectDefaultMetrics would also start an event loop monitor of its own.
    new Counter(
      collected("process_cpu_seconds_total", "User and system CPU time.", cpuSeconds, []),
    ),
    new Gauge(
      collected(
        "process_resident_memory_bytes",
        "Resident memory.",
        () => process.memoryUsage.rss(),
        [],
      ),
    ),
    new Gauge(collected("process_open_fds", "Open file descriptors.", countOpenFds, [])),
  ];
}

/** NaN if they cannot be listed, which itself takes a free descriptor. */
function countOpenFds(): number {
  try {
    return readdirSync("/dev/fd").length;
  } catch {
    return Number.NaN;
  }
}

/** Linux's USER_HZ on every architecture that we build for. */
const clockTicksPerSecond = 100;

/** One sample per thread. The counter adds up threads that share a name. */
function* threadCpuSeconds(): Generator<Sample> {
  try {
    for (const id of readdirSync("/proc/self/task")) {
      const line = readFileSync(`/proc/self/task/${id}/stat`, "utf8");
      const name = line.slice(line.indexOf("(") + 1, line.lastIndexOf(")"));
      const fields = line.slice(line.lastIndexOf(")") + 2).split(" ");
      yield [name, (Number(fields[11]) + Number(fields[12])) / clockTicksPerSecond];
    }
  } catch {
    // There is no /proc, or a thread exited during the scan. Report the threads read so far.
  }
}
