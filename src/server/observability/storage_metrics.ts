// Metrics of the storage engine, the log cleaner and tiered storage.

import { type MetricSources, type Sample, type Metric, counter, gauge } from "./metric_sources.ts";

export function storageMetrics({ broker, storeStats, partitionBytes }: MetricSources): Metric[] {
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
