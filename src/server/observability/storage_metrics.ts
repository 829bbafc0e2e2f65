// Metrics of the storage engine, the log cleaner and tiered storage.

import { type MetricSources, type Sample, type Metric, counter, gauge } from "./metric_sources.ts";

/** The metric, the statistic of the engine, and the help text. Nanoseconds become seconds. */
const engineMetrics = [
  ["disk_bytes", "disk_bytes", "Total size of the log's files."],
  ["streams", "streams", "Partitions in the storage engine."],
  ["appended_batches_total", "appends", "Frames appended to the log."],
  ["appended_bytes_total", "append_bytes", "Bytes appended to the log."],
  ["commit_groups_total", "groups", "Group commits, each one write call."],
  ["syncs_total", "syncs", "Syncs of the log to disk."],
  ["sync_seconds_total", "sync_ns_total", "Time in syncs and synchronous writes."],
  ["sync_seconds_max", "sync_ns_max", "Duration of the longest sync."],
  ["write_seconds_total", "write_ns_total", "Time in writes that do not sync."],
  ["written_bytes_total", "written_bytes", "Bytes written to segments."],
  [
    "direct_written_bytes_total",
    "direct_bytes",
    "Those of the bytes written that used direct I/O.",
  ],
  ["prezeroed_bytes_total", "prezeroed_bytes", "Zeros written to preallocate segments."],
  ["tail_cache_hits_total", "ring_hits", "Reads served from the write buffer."],
  ["tail_cache_misses_total", "ring_misses", "Reads served from segment files."],
  ["cold_read_bytes_total", "cold_bytes", "Bytes read from segment files."],
  ["read_queue", "read_queue", "Reads waiting for a reader thread."],
  ["segments_live", "segments_live", "Segments that contain retained records."],
  ["segments_free", "segments_free", "Empty segments kept for reuse."],
  ["segments_unsealed", "segments_unsealed", "Segments whose index is not yet written."],
  ["segments_recycled_total", "segments_recycled", "Segment files reused."],
  [
    "live_bytes",
    "live_bytes",
    "Size of the retained batches in sealed segments, plus all data in the active one.",
  ],
  [
    "reclaimable_bytes",
    "reclaimable_bytes",
    "Space in sealed segments that retained batches do not use.",
  ],
  ["unsorted_bytes", "unsorted_bytes", "Retained bytes in segments that wait to be sorted."],
  [
    "segments_corrupt",
    "segments_corrupt",
    "Corrupt or unreadable segments that are not replaced yet.",
  ],
  ["index_summary_bytes", "summary_bytes", "Memory of the summaries of the segment indexes."],
  ["merges_total", "merges", "Completed segment merges."],
  ["merge_errors_total", "merge_errors", "Merges abandoned because of corruption or an I/O error."],
  ["merge_written_bytes_total", "merge_written_bytes", "Bytes copied by merges."],
  ["merge_freed_bytes_total", "merge_freed_bytes", "Disk space freed by merges."],
  [
    "merge_remaining_bytes",
    "merge_remaining_bytes",
    "Bytes that the current merge has yet to copy.",
  ],
  [
    "erasure_overdue_seconds",
    "erasure_overdue_seconds",
    "Time since the earliest erasure deadline that a segment file has not met yet, or 0.",
  ],
  ["checkpoints_total", "checkpoints", "Checkpoints written."],
  ["corrupt_frames_total", "corrupt_frames", "Corrupt frames encountered."],
  ["scrub_passes_total", "scrub_passes", "Complete scrubber passes over the log."],
  ["scrub_corruptions_total", "scrub_corruptions", "Corruptions found by the scrubber."],
  ["scrub_errors_total", "scrub_errors", "Read errors during scrubbing."],
] as const;

export function storageMetrics({ broker, storeStats, partitionBytes }: MetricSources): Metric[] {
  const stat = (name: string) => () =>
    (storeStats()[name] ?? 0) / (name.includes("_ns_") ? 1e9 : 1);
  const topicBytes = () =>
    broker.topicCounts.diskBytes(
      (slot) => partitionBytes(slot) + broker.partitions.chunks.bytesOf(slot),
    );
  return [
    gauge("topic_disk_bytes", "Size of the retained records on this node.", topicBytes, "topic"),
    gauge("disk_writable", "1, or 0 while the disk is full.", () =>
      Number(broker.partitions.disk.isWritable),
    ),
    gauge(
      "disk_impaired",
      "1 while the controller avoids this node because its disk is stalled, slow or full.",
      () => Number(broker.image.nodeOf(broker.settings.nodeId)?.isDiskImpaired === true),
    ),
    gauge(
      "disk_wait_seconds",
      "How long this node has been waiting for its disk, beyond what its load explains.",
      () => broker.partitions.diskWatch.waitMs / 1000,
    ),
    ...engineMetrics.map(([name, source, help]) =>
      (name.endsWith("_total") ? counter : gauge)(name, help, stat(source)),
    ),
    counter(
      "scrubbed_bytes_total",
      "Bytes verified by the scrubber.",
      () => stat("scrubbed_bytes")() + broker.partitions.chunks.scrubbedBytes,
    ),
  ];
}

export function cleanerMetrics({ broker }: MetricSources): Metric[] {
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
      "Partitions whose last compaction pass failed, or that have a batch that it cannot decode.",
      () => cleaner.backlog().uncleanablePartitions,
    ),
    gauge(
      "cleaner_max_compaction_delay_seconds",
      "How long the oldest uncompacted record has exceeded max.compaction.lag.ms, or 0.",
      () => cleaner.delayMs / 1000,
    ),
    gauge(
      "cleaner_progress_ratio",
      "Progress of the least advanced pass, or 0.",
      () => cleaner.progress,
    ),
    counter("cleaner_passes_total", "Committed compaction passes.", () => stats.passes),
    counter("cleaner_failed_passes_total", "Failed compaction passes.", () => stats.failedPasses),
    counter("cleaner_read_bytes_total", "Bytes read by the cleaner.", () => stats.readBytes),
    counter(
      "cleaner_written_bytes_total",
      "Bytes that the cleaner wrote.",
      () => stats.writtenBytes,
    ),
    counter(
      "cleaner_unreadable_batches_total",
      "Failed attempts of passes to decode a batch, which is kept unchanged.",
      () => stats.unreadableBatches,
    ),
    gauge("chunks_missing", "Chunks to copy from other replicas.", () => chunks.missing().length),
  ];
}

export function remoteMetrics({ broker, remoteStats }: MetricSources): Metric[] {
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
