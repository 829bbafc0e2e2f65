//! Structs shared with TypeScript. They have no padding, and wide integers are f64 below 2^53.
//! Log positions are the exception: see `position_max` in store/limits.zig.

/// How the partition log is written. See store/write/io_choice.zig.
pub const IoMode = enum(u32) {
    buffered = 0,
    direct = 1,
    auto = 2,
    /// For fault tests: each commit group is direct or buffered at random.
    mixed = 3,
};

pub const OpenOptions = extern struct {
    log_segment_bytes: f64,
    meta_segment_bytes: f64,
    log_ring_bytes: f64,
    meta_ring_bytes: f64,
    /// Memory for the active index of the partition log. 0 leaves only the engine's own limits.
    log_index_bytes: f64 = 0,
    streams_max: u32,
    index_interval: u32,
    readers: u32,
    read_slots: u32,
    /// A batch larger than a slot uses one shared overflow buffer.
    read_slot_bytes: u32,
    /// Bit 0 enables mmap reads.
    /// Bit 2: the directory is an overlay (os/io.zig), and is only read.
    /// Bit 3: on macOS, a sync does not flush the drive's cache.
    flags: u32,
    flush_interval_ms: u32,
    prezero_mib_per_s: u32,
    retention_check_ms: u32,
    /// 0 disables scrubbing.
    scrub_bytes_per_s: u32 = 0,
    /// Time between the starts of consecutive scrub passes.
    scrub_interval_ms: f64 = 24 * 3600 * 1000,
    /// Size of a new segment file, which then grows to the segment size. A multiple of 4096.
    initial_file_bytes: u32 = 1 << 31,
    /// Free segment files that a store may keep for reuse.
    spare_segments_max: u32 = 8,
    /// 0 disables segment merges.
    merge_bytes_per_s: u32 = 0,
    /// Dead batches leave the files at multiples of this time. 0 disables erasure.
    erasure_interval_s: u32 = 0,
    /// An `IoMode`.
    io_mode: u32 = 0,
    unused: u32 = 0,
};

pub const OpenResult = extern struct {
    dir: u32 = 0,
    log: u32 = 0,
    meta: u32 = 0,
    /// 0 first boot, 1 clean shutdown, 2 process crash, 3 power loss, 4 failed write or sync.
    boot_kind: u32 = 0,
    boot_count: f64 = 0,
    /// The `boot_count` of the last boot in which a write or sync failed, or 0.
    failed_boot: f64 = 0,
    log_tail: f64 = 0,
    meta_tail: f64 = 0,
    corrupt_ranges: u32 = 0,
    torn_bytes: u32 = 0,
    disk_id: [16]u8 = @splat(0),
    cluster_id: [16]u8 = @splat(0),
    /// The `IoMode` in use, which is `buffered` if the file system does not support the requested one.
    io_mode: u32 = 0,
    /// After a failed open: the directory's format version if that was the cause, otherwise 0.
    rejected_version: u32 = 0,
    /// After a failed open: the last errno, and the process that holds the lock.
    error_number: i32 = 0,
    lock_pid: u32 = 0,
    /// After a failed open: the last read that failed; see `FailedRead` in os/io.zig.
    failed_position: f64 = 0,
    failed_path_end: [32]u8 = @splat(0),
};

pub const StreamEntry = extern struct {
    stream: u32,
    epoch: u32,
    log_start: f64,
    end: f64,
    high_watermark: f64,
    bytes: f64,
    /// -1: none.
    max_timestamp: f64,
    fence: u32,
    /// Bit 0: newly created. Bit 1: has corrupt data. Bit 2: has it, or may have lost frames.
    flags: u32,
    /// 0 if the stream may have corrupt data.
    verified_to: f64,
    verified_hash: u32,
    unused: u32 = 0,
};

pub const AppendResult = extern struct {
    log_position: f64,
    credit: f64,
};

pub const ReadResult = extern struct {
    bytes: u32 = 0,
    batches: u32 = 0,
    first_offset: f64 = 0,
    next_offset: f64 = 0,
};

pub const Poll = extern struct {
    written: f64,
    durable: f64,
    tail: f64,
    credit: f64,
    /// 0 writable, 1 full, 2 failed.
    disk_state: u32,
    completions: u32,
    more: u32,
    /// The errno that failed the store.
    failure: i32,
};

pub const Completion = extern struct {
    /// A `CompletionKind`.
    kind: u32,
    status: i32,
    request: u32,
    slot: u32,
    stream: u32,
    bytes: u32,
    first_offset: f64,
    next_offset: f64,
    position: f64,
    segment: u32,
    batches: u32,
    /// For corruption, a `CorruptFile` and the offset in that file. For a read, 0 and the result's
    /// offset in the slot memory.
    file: u32 = 0,
    file_offset: u32 = 0,
};

pub const SlotMemory = extern struct {
    address: f64,
    bytes: f64,
};

pub const CorruptFile = enum(u32) {
    segment = 0,
    /// The segment's index file.
    index = 1,
};

pub const CompletionKind = enum(u32) {
    read = 1,
    lookup = 2,
    headers = 3,
    snapshot = 5,
    corruption = 6,
    producer_snapshot = 7,
    replica_read = 8,
    digest = 9,
    spans = 10,
    /// The stream lacks batches that it had. `corruption` only gives details, and may be dropped.
    repair_needed = 11,
};

/// Whether a completion is anything other than the result of a read request.
pub fn is_event(kind: u32) bool {
    const known: CompletionKind = @fromBackingInt(kind);
    return switch (known) {
        .read, .lookup, .headers, .producer_snapshot, .replica_read, .digest, .spans => false,
        .snapshot, .corruption, .repair_needed => true,
    };
}

/// The `slot` of a completion that has no data.
pub const slot_none: u32 = 0xffff_ffff;

pub const Stats = extern struct {
    appends: f64 = 0,
    append_bytes: f64 = 0,
    groups: f64 = 0,
    syncs: f64 = 0,
    written_bytes: f64 = 0,
    ring_hits: f64 = 0,
    ring_misses: f64 = 0,
    segments_live: u32 = 0,
    segments_free: u32 = 0,
    streams: u32 = 0,
    read_queue: u32 = 0,
    sync_ns_total: f64 = 0,
    sync_ns_max: f64 = 0,
    write_ns_total: f64 = 0,
    segments_recycled: f64 = 0,
    corrupt_frames: f64 = 0,
    torn_bytes: f64 = 0,
    disk_bytes: f64 = 0,
    segments_unsealed: u32 = 0,
    files_foreign: u32 = 0,
    headers_repaired: f64 = 0,
    checkpoints: f64 = 0,
    prezeroed_bytes: f64 = 0,
    cold_bytes: f64 = 0,
    marks: f64 = 0,
    /// Free bytes that the file system needs before a new segment is created.
    space_required: f64 = 0,
    scrubbed_bytes: f64 = 0,
    scrub_passes: f64 = 0,
    scrub_corruptions: f64 = 0,
    scrub_errors: f64 = 0,
    /// As of the last usage scan. A segment that was not scanned counts as entirely live.
    live_bytes: f64 = 0,
    reclaimable_bytes: f64 = 0,
    merges: f64 = 0,
    merge_errors: f64 = 0,
    merge_written_bytes: f64 = 0,
    merge_freed_bytes: f64 = 0,
    merge_remaining_bytes: f64 = 0,
    /// The time since the earliest erasure deadline that is not met yet, or 0.
    erasure_overdue_seconds: f64 = 0,
    /// 1 if the log can never add another segment.
    positions_exhausted: f64 = 0,
    /// Deleted streams whose ids cannot be reused yet.
    streams_deleted: f64 = 0,
    /// Live bytes of the segments that wait to be sorted.
    unsorted_bytes: f64 = 0,
    /// Memory of the summaries of the sealed indexes.
    summary_bytes: f64 = 0,
    /// Segments with known corruption that are still part of the log.
    segments_corrupt: f64 = 0,
    /// The part of `written_bytes` that bypassed the page cache.
    direct_bytes: f64 = 0,
};

/// An entry returned by `stream_list`.
pub const StreamName = extern struct {
    topic_id: [16]u8,
    partition: u32,
    stream: u32,
};

pub const StreamPage = extern struct {
    count: u32 = 0,
    /// The first id of the next page, or 0 after the last page.
    next: u32 = 0,
};

pub const Snapshot = extern struct {
    index: f64 = 0,
    bytes: f64 = 0,
};

pub const SocketDelivery = extern struct {
    /// Wraps around.
    acked_bytes: u32,
    is_window_full: u32,
};

/// See `Statistics` in zig/os/sockets.zig.
pub const SocketStatistics = extern struct {
    round_trip_us: f64,
    acked_bytes: f64,
    sent_segments: f64,
    retransmitted_segments: f64,
    unsent_bytes: f64,
    unacked_bytes: f64,
    busy_us: f64,
    round_trip_deviation_us: f64,
    round_trip_min_us: f64,
    overtaking_segments: f64,
};

pub const ByteCount = extern struct {
    bytes: u32,
    pad: u32 = 0,
};
