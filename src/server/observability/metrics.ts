// The node's Prometheus metrics. Hot paths, other threads and the storage engine keep plain numbers, and
// each metric's `collect` callback reads them during a scrape.

import { Histogram, Registry } from "prom-client";
import { recordStats } from "./record_stats.ts";
import type { RequestDurations } from "./request_duration.ts";
import { nodeStates } from "../../contracts/host/commands.ts";
import { healthStatuses, statusOf } from "../../contracts/operations/health.ts";
import type { Broker } from "../../core/broker/broker.ts";
import {
  featureLevelMax,
  metadataWeightMaxOf,
  metadataWeightsOf,
} from "../../core/metadata/metadata.ts";
import { consumerLagMetrics } from "./consumer_lag.ts";
import {
  type LoadedRegistry,
  type MetricSources,
  type Sample,
  type Metric,
  counter,
  gauge,
} from "./metric_sources.ts";
import { storageMetrics, cleanerMetrics, remoteMetrics } from "./storage_metrics.ts";
import { linkMetrics } from "./link_metrics.ts";
import { mirrorMetrics } from "./mirror_metrics.ts";
import { shareMetrics } from "./share_metrics.ts";
import { processMetrics } from "./process_metrics.ts";
import { stateRejectionCounts } from "./state_rejections.ts";
import { delayMetrics } from "./delay_metrics.ts";

export function createRegistry(sources: MetricSources): Registry {
  const registry = new Registry();
  registry.setDefaultLabels(sources.labels);
  for (const metric of latencyMetrics(sources)) registry.registerMetric(metric);
  for (const group of [
    requestMetrics,
    accessMetrics,
    memoryMetrics,
    clusterMetrics,
    healthMetrics,
    repairMetrics,
    linkMetrics,
    storageMetrics,
    cleanerMetrics,
    remoteMetrics,
    stableOffsetMetrics,
    groupMetrics,
    schemaMetrics,
    searchMetrics,
    consumerLagMetrics,
    mirrorMetrics,
    delayMetrics,
    shareMetrics,
    processMetrics,
  ])
    for (const metric of group(sources)) registry.registerMetric(metric);
  return registry;
}

function latencyMetrics({ counters: { requestDuration } }: MetricSources): Histogram[] {
  return [
    histogram(
      "pyralog_request_duration_seconds",
      "Time from receiving a request to responding, by API. Excludes fetches that waited for records.",
      requestDuration,
      () => requestDuration.apis().map((api) => [api, { api }]),
    ),
    histogram(
      "pyralog_write_latency_seconds",
      "Time from receiving a Produce request to responding, including the disk and replication.",
      requestDuration,
      () => [["Produce", {}]],
    ),
  ];
}

/** prom-client cannot set the buckets of a histogram, so this one replaces its samples. */
function histogram(
  name: string,
  help: string,
  durations: RequestDurations,
  series: () => readonly (readonly [api: string, labels: object])[],
): Histogram {
  const samplesOf = ([api, labels]: readonly [string, object]) => {
    const { count, buckets } = durations.histogramOf(api);
    const sample = (suffix: string, value: number, bucket = {}) => ({
      metricName: `${name}_${suffix}`,
      labels: { ...bucket, ...labels },
      value,
    });
    return [
      ...buckets.map((bucket) => sample("bucket", bucket.count, { le: bucket.ms / 1000 })),
      sample("bucket", count, { le: "+Inf" }),
      sample("sum", durations.sumMsOf(api) / 1000),
      sample("count", count),
    ];
  };
  return Object.assign(new Histogram({ name, help, registers: [] }), {
    getForPromString: () => ({
      name,
      help,
      type: "histogram",
      values: series().flatMap(samplesOf),
    }),
  });
}

function memoryMetrics({ broker }: MetricSources): Metric[] {
  const { budgets, settings } = broker;
  const { descriptors, ...pools } = budgets;
  const perPool = (field: "used" | "capacity") => () =>
    Object.entries(pools).map(([name, budget]): Sample => [name, budget[field]]);
  return [
    gauge("memory_limit_bytes", "server.memory_limit.", () => settings.memory?.limit ?? 0),
    gauge("memory_pool_used_bytes", "Memory that a pool holds.", perPool("used"), "pool"),
    gauge("memory_pool_capacity_bytes", "Size of a pool.", perPool("capacity"), "pool"),
    counter(
      "memory_pool_evictions_total",
      "Connections and requests without a login that were closed for lack of memory.",
      () => [["logins", budgets.logins.evictions]],
      "pool",
    ),
    gauge(
      "metadata_weight_bytes",
      "Estimated memory of the cluster's topics, epochs, chunks, ranges, configs, ACLs, quotas and users.",
      () => Object.entries(metadataWeightsOf(broker.image)),
      "kind",
    ),
    gauge(
      "metadata_weight_limit_bytes",
      "The limit on their sum while this node is the controller.",
      () => Math.floor(metadataWeightMaxOf(settings)),
    ),
    gauge(
      "client_descriptors",
      "Client connections of all listeners, after login.",
      () => descriptors.used,
    ),
    gauge(
      "client_descriptors_max",
      "How many the open file limit allows.",
      () => descriptors.capacity,
    ),
  ];
}

function accessMetrics({ broker, audit, quotas, slices, writes }: MetricSources): Metric[] {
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
    counter("time_slice_waits_total", "Requests that waited for a time slice.", () => slices.waits),
    counter(
      "write_window_waits_total",
      "Produce requests that waited because the node had admitted all that it can commit soon.",
      () => writes.waits,
    ),
    gauge("write_window_bytes", "How many bytes of uncommitted writes the node admits.", () =>
      Math.round(broker.partitions.writeWindow.limitBytes),
    ),
    gauge(
      "write_window_seconds",
      "The time in which the node expects to commit a full write window.",
      () => broker.partitions.writeWindow.targetMs / 1000,
    ),
  ];
}

function schemaMetrics({ schemaRegistry }: MetricSources): Metric[] {
  const read = (value: (registry: LoadedRegistry) => number) => () => {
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

function searchMetrics(): Metric[] {
  return [
    gauge("searches", "Search requests in progress.", () => recordStats.searches),
    counter("search_records_total", "Records examined by searches.", () => recordStats.records),
    counter("search_bytes_total", "Batch bytes read by searches.", () => recordStats.bytes),
    counter(
      "record_worker_tasks_total",
      "Searches and renderings of records that ran off the data thread.",
      () => Object.entries(recordStats.tasks),
      "kind",
    ),
    counter(
      "record_worker_terminations_total",
      "Those tasks that exceeded the time or memory limit.",
      () => recordStats.terminations,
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
    gauge("active_connections", "Open Kafka client connections.", connections),
    counter(
      "records_written_total",
      "Records appended as leader, in all topics.",
      () => broker.topicCounts.total.producedRecords,
    ),
    counter("requests_total", "Kafka requests.", () => counters.requests),
    counter("steps_total", "Inputs processed by the node's state machine.", () => counters.steps),
    counter(
      "rejections_total",
      "Connections and requests rejected by a listener, and state that exceeded its owner's allowance.",
      () => [...counters.rejections, ...stateRejectionCounts(broker.budgets)],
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
      () => broker.partitions.reads.peerBytes,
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

function clusterMetrics({ broker, stoppedNodeCount }: MetricSources): Metric[] {
  const unavailable = () =>
    Array.from(
      broker.clusterHealth.census().problems,
      ([{ code }, { count }]): Sample => [code, count],
    );
  const nodes = () => {
    const byState = Map.groupBy(broker.image.nodes(), ({ state }) => state);
    return nodeStates.map((state): Sample => [state, byState.get(state)?.length ?? 0]);
  };
  return [
    gauge(
      "partitions",
      "Partitions in the cluster: all, leaderless, unavailable, under-replicated, under min.insync.replicas and reassigning. A node without a controller counts the nodes that it cannot reach as offline.",
      () => Object.entries(partitionStates(broker)),
      "state",
    ),
    gauge("partition_problems", "Unavailable partitions by cause.", unavailable, "problem"),
    gauge(
      "machine_stopped_nodes",
      "Other nodes of this machine that have exited or are still starting. Only its first node counts them.",
      stoppedNodeCount,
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
  // A sample is too slow to have one for each of 100,000 groups.
  const byType = () => [...Map.groupBy(groups.summaries(), ({ type }) => type)];
  const states = () =>
    byType().flatMap(([type, all]) =>
      Array.from(
        Map.groupBy(all, ({ state }) => state),
        ([state, { length }]): Sample => [type, state, length],
      ),
    );
  const sizes = () =>
    byType().map(
      ([type, all]): Sample => [type, all.reduce((sum, { members }) => sum + members, 0)],
    );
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
    gauge(
      "key_index_failing_partitions",
      "Partitions that this node leads and whose key index keeps failing.",
      () => partitions.keyIndexes.failures().length,
    ),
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
      () => partitions.roles.electionCount,
    ),
    counter(
      "unclean_elections_total",
      "Unclean elections that this node has requested. Each may have lost acknowledged records.",
      () => partitions.unclean.count,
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
      "replication_resent_bytes_total",
      "Bytes of batches that this node sent to a follower again, after a loss or in a new epoch.",
      () => partitions.replication?.windows.resentBytes ?? 0,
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
