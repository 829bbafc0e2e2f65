//! The storage engine's limits and the relations between them.

const std = @import("std");

/// Largest payload of a frame, and so the largest batch that a store keeps.
pub const payload_bytes_max: u32 = 100 << 20;
/// A commit group takes all staged frames up to this size, or one larger frame. With syncs of 4 ms
/// that allows 4 GB/s. It is half of the smallest ring, so that appends continue during the write.
pub const group_bytes_max: u32 = 16 << 20;
/// With `os` durability, the writer blocks on a sync once this many bytes are unsynced.
pub const unsynced_bytes_max: u64 = 64 << 20;
/// How far recovery searches for a valid header after a bad one: past the largest frame, and past
/// every header that may have been written without a sync. Earlier releases use the same window, so
/// the writer must stay within it for a rollback to work.
pub const tail_window_bytes: u32 = payload_bytes_max + (2 << 20);
/// Segments that one store can hold at a time: 256 TiB of segments of 256 MiB. The table takes
/// memory only for the segments that exist.
pub const segments_max: u32 = 1 << 20;
/// The log adds no segment that starts after this position or has a higher generation. The margins
/// are for the segments that recovery opens.
///
/// Positions cross the ABI as `f64`, which rounds them by at most 16 below 2^58. The caller only
/// compares the ends of frames, and those are at least a frame header apart, so they keep their order.
pub const position_max: u64 = (1 << 58) - (1 << 40);
pub const generation_max: u32 = (1 << 32) - (1 << 20);
/// Entries in one segment index. Determines how many bits of a link address an entry.
pub const index_entries_max: u32 = 1 << 20;
/// Segments without an index file. Recovery scans the frame headers of each.
pub const segments_unsealed_max: u32 = 3;
/// The write rate, which sizes preallocation and the spare pool, is measured over two such windows.
pub const write_rate_window_ns: u64 = 15 * std.time.ns_per_s;
/// Upper bound on the `streams_max` option.
pub const streams_max: u32 = 1 << 20;
/// Deleted streams whose ids may wait for reuse before the store rolls and merges to free them.
pub const deleted_streams_max: u32 = 1 << 14;
/// Truncations that a store can track.
pub const truncations_max: u32 = 1 << 16;
/// Rules for unowned batches that a store can hold, at one per sealed epoch of a striped partition,
/// and the copysets that a rule can tell apart. The store keeps the batches beyond either limit.
pub const rules_max: u32 = 1 << 19;
pub const rule_copysets_max: u32 = 512;
/// Corrupt ranges that no index describes. A store with more fails to open.
pub const corrupt_ranges_max: u32 = 4096;
/// Further ranges of one segment are joined.
pub const segment_corrupt_ranges_max: u32 = 4;
/// How many offsets a lost batch is assumed to span, at most, past its stream's known end.
pub const lost_offsets_max: i64 = 1 << 24;
/// Reader threads of one store, and requests in flight.
pub const readers_max: u32 = 16;
pub const read_slots_max: u32 = 4096;
/// Log bytes that one headers or digest request scans before it yields its thread.
pub const headers_page_bytes: u64 = 16 << 20;
/// Searches of sealed indexes after which a request for batches, headers or a digest returns what it
/// has found. A search takes 10 to 50 µs if the index is in the page cache.
pub const request_searches_max: u32 = 1024;
/// Entries of a sealed index that a timestamp lookup skips before it yields its thread.
pub const lookup_step_entries: u32 = 4096;
/// Unpolled events per store, not counting read completions.
pub const events_max: u32 = 1024;
/// Spans in one page, and the runs after which a page ends: about 6 MB of index files.
pub const spans_max: u32 = 2048;
pub const span_runs_max: u32 = 1 << 18;
/// What stays resident of each buffer that has space for the largest frame.
pub const buffer_resident_bytes: u32 = 2 << 20;
/// The result buffer for large batches shrinks to that size after this much time without a read.
pub const big_buffer_idle_ns: u64 = std.time.ns_per_s;
/// Cached segment positions of sequential readers.
pub const read_hints_max: u32 = 1024;
/// Open segment and index files, shared by the reader threads.
pub const files_cached_max: u32 = 64;
/// Segment bytes reserved for state frames when no next segment is available.
pub const state_reserve_bytes: u32 = 1 << 20;
/// Ring bytes kept for state frames.
pub const state_ring_bytes: u32 = 256 << 10;
/// A disk is nearly full below this much, or below five percent, whichever is smaller.
pub const free_bytes_min: u64 = 5 << 30;

/// Bytes that the partition log leaves free on a disk of `total` bytes.
pub fn free_space_min(total: u64) u64 {
    return @min(total / 20, free_bytes_min);
}

/// After this much idle time, a mark frame records that the last commit group is durable. It costs a
/// sync, which a steady load avoids because each group marks the previous one.
pub const mark_idle_ns: u64 = 100 * std.time.ns_per_ms;
/// Prezeroing starts this far ahead of the writer.
pub const prezero_distance_bytes: u32 = 4 << 20;
/// A checkpoint is taken after this many sealed segments or this much time with changes.
pub const checkpoint_segments: u32 = 16;
/// Minimum interval between the checkpoints that segment recycling requests.
pub const checkpoint_interval_min_ns: u64 = std.time.ns_per_s;
pub const checkpoint_interval_ns: u64 = 60 * std.time.ns_per_s;
/// Bytes that the scrubber reads per step, unless a single frame is larger.
pub const scrub_chunk_bytes: u32 = 1 << 20;
/// The longest that a step of the scrubber or of a sort yields to clients.
pub const background_pause_ns_max: u64 = std.time.ns_per_s;
/// The same for a merge that frees space or erases records, per MiB copied, and once most bytes are dead.
pub const merge_pause_ns_max: u64 = 50 * std.time.ns_per_ms;
pub const urgent_merge_pause_ns_max: u64 = 16 * std.time.ns_per_ms;
/// Reads of this size use a volume's bandwidth before its IOPS: 3,000 of them are 188 MiB.
pub const efficient_read_bytes: u32 = 64 << 10;
/// A sort reorders this much of its input at a time, or this much per stream if that is more.
pub const sort_window_bytes: u32 = 16 << 20;
pub const sort_window_stream_bytes: u32 = 1 << 20;
/// The longest that background reads wait for a segment to be sorted.
pub const sort_wait_ns: u64 = 30 * std.time.ns_per_s;
/// After such a wait, all sorts keep its pace for this long, so that they find their input cached.
pub const sort_demand_ns: u64 = 2 * std.time.ns_per_min;
/// A segment is sorted if that saves one read for this many bytes copied, and this many in all.
pub const sort_bytes_per_read: u32 = 512 << 10;
pub const sort_reads_min: u32 = 16;
/// The longest delay between opening a store and its first scrub pass.
pub const scrub_initial_delay_ns: u64 = 10 * std.time.ns_per_min;
/// Minimum interval between passes of the usage scan.
pub const usage_scan_interval_ns: u64 = std.time.ns_per_s;
/// Interval between the checks of erasure deadlines.
pub const erasure_check_ns: u64 = 2 * std.time.ns_per_s;
/// An index is rebuilt this long after an I/O error. A scan during a short outage would find nothing.
pub const index_error_wait_ns: u64 = 10 * std.time.ns_per_s;

/// How long merges skip a segment that one of them could not copy.
pub const merge_blocked_ns: u64 = 5 * std.time.ns_per_min;
/// Size of the reserve file, which is deleted when the disk is full.
pub const reserve_bytes: u64 = 16 << 20;
/// Longest path of a data directory.
pub const path_bytes_max: usize = 2048;
/// Directories that one process may hold open.
pub const data_dirs_max: u32 = 16;
/// A deadline that never expires.
pub const never_ns: u64 = std.math.maxInt(u64);
pub const thread_stack_bytes: usize = 1 << 20;

comptime {
    std.debug.assert(group_bytes_max < payload_bytes_max);
    std.debug.assert(unsynced_bytes_max + group_bytes_max < tail_window_bytes);
    std.debug.assert(std.math.isPowerOfTwo(index_entries_max));
}
