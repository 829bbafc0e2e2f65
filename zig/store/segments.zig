//! A store's segments, indexed by file id (the number in the file name), and a list of the live
//! ones in log order. Files are reused, so the generation, not the file id, gives that order.
//! Guarded by the store's lock.

const std = @import("std");
const assert = std.debug.assert;
const io = @import("../os/io.zig");
const limits = @import("limits.zig");
const memory = @import("../os/memory.zig");

pub const table_none: u32 = std.math.maxInt(u32);

/// A deadline that is not set, and one that the next erasure pass sets.
pub const never_ms: i64 = std.math.maxInt(i64);
pub const unscheduled_ms: i64 = never_ms - 1;

pub const State = enum(u8) {
    /// No file has this id.
    absent,
    /// Available for reuse: recycled, or created and never used.
    free,
    /// Being allocated by the maintenance thread, which has exclusive access.
    preparing,
    /// Prepared to become the next active segment.
    ready,
    /// The active segment, which accepts appends. A store has exactly one.
    open,
    /// Full, but its index file is not written yet.
    closed,
    /// Its index file is durable.
    sealed,
    /// Its file is missing. It stays listed so that reads report corruption, not a gap.
    lost,
    /// Contains no live data and is about to become `free`.
    recycling,
    /// No longer live. It is deleted once no checkpoint lists it and no reader has it pinned.
    retired,
    /// Its segment header is unreadable. Occurs only during recovery.
    headerless,
    /// Not recognized as part of this store. Never read, written or deleted.
    foreign,
};

/// See background/audit.zig. Checkpoints store which segments are not intact.
pub const Health = enum(u8) { intact, corrupt, repaired };

/// Whether an error is a fault of the file, unlike a lack of descriptors or permissions.
pub fn is_file_fault(failure: anyerror) bool {
    return failure == error.Corrupt or failure == error.Io or failure == error.NotFound;
}

/// What the usage scan found in a sealed segment. Sizes are in bytes and include frame headers.
pub const Usage = struct {
    /// Runs that are not trimmed, truncated, deleted or unowned, and their size.
    runs: u32 = 0,
    live: u32 = 0,
    /// Runs that a merge holds in memory: the live ones, and the dead ones of the same streams.
    listed_runs: u32 = 0,
    /// What a merge would free.
    reclaimable: u32 = 0,
    /// The part of it that belongs on other nodes (background/unowned.zig).
    unowned: u32 = 0,
    /// The part of `live` that retention is about to delete.
    expiring: u32 = 0,
    /// The reads that sorting would save a consumer of the rest.
    extra_reads: u32 = 0,
    /// It may contain truncated batches or batches of a deleted stream.
    has_obsolete: bool = false,
    /// The earliest erasure deadline of its dead batches, if they had died now.
    erase_at_ms: i64 = never_ms,
    /// The wall-clock times for which `expiring` and `extra_reads` hold.
    valid_from_ms: i64 = std.math.minInt(i64),
    valid_through_ms: i64 = never_ms,

    /// Returns whether the limit has passed, and keeps the usage valid only while that stays so.
    pub fn observe_time(usage: *Usage, time: struct { now_ms: i64, limit_ms: i64 }) bool {
        const has_passed = time.now_ms > time.limit_ms;
        if (has_passed) {
            usage.valid_from_ms = @max(usage.valid_from_ms, time.limit_ms + 1);
        } else usage.valid_through_ms = @min(usage.valid_through_ms, time.limit_ms);
        return has_passed;
    }

    /// Whether sorting is worth a second write. If most of the segment is about to expire, the merge
    /// that frees that space sorts the rest.
    pub fn is_fragmented(usage: Usage) bool {
        const reads_min = @max(limits.sort_reads_min, usage.live / limits.sort_bytes_per_read);
        return usage.extra_reads >= reads_min and usage.expiring <= usage.live / 2;
    }
};

pub const Segment = struct {
    state: State,
    file_id: u32,
    generation: u32,
    first_position: u64,
    /// The log positions that it spans, and so the largest size of its file.
    bytes: u32,
    /// How much shorter than `bytes` the file is.
    unallocated: u32 = 0,
    /// File offset after the last frame.
    used: u32,
    /// Ring cursor of the first byte, or null if this process never appended to the segment.
    ring_cursor: ?u64,
    /// Its table in the active index.
    table: u32,
    /// Readers using the file. A pinned segment is not recycled.
    pins: u32,
    /// Open from `ready` through `closed`. Readers use the descriptor cache instead.
    file: ?io.File,
    /// Bytes of the file that have been written at least once.
    filled: u32,
    /// Listed in the checkpoint that recovery loaded.
    listed: bool,
    /// Whether its bytes were deducted from its streams' sizes, and the checkpoint count then.
    deducted: bool,
    deducted_at: u32,
    /// The checkpoint count when it became free or retired.
    freed_at: u32,
    /// Number of the first stream header in its index that may be live. Earlier ones are dead.
    witness: u32,
    /// That header's stream and end offset, cached to recheck liveness without I/O.
    witness_stream: u32,
    witness_end: i64,
    /// Once its batches are dead, the lowest stream id whose producer snapshot may keep it. Else 0.
    snapshot_witness: u32 = 0,
    /// The index file is corrupt, unreadable or missing, and must be rebuilt.
    index_corrupt: bool,
    /// The earliest time for that, or null if the wait after an I/O error has yet to begin.
    rebuild_ns: ?u64 = 0,
    /// The index is intact, but the scan that built it had I/O errors.
    needs_rescan: bool = false,
    health: Health = .intact,
    /// An audit of all its streams has begun since corruption was last found.
    is_audited: bool = false,
    /// For the output of a merge, the `span` of its last input. Otherwise 0.
    merged_span: u32 = 0,
    /// Streams that this process deleted in it. Their ids are not reused until it is sealed.
    deletions: u32 = 0,
    /// Null until the segment is sealed and scanned.
    usage: ?Usage = null,
    /// The usage scan must measure it again.
    is_usage_stale: bool = false,
    /// No truncation or deletion up to this log position applies to any of its batches.
    clean_through: u64 = 0,
    /// The rules up to this serial number select none of its runs.
    owned_through: u64 = 0,
    /// Small uncached reads for uploads and compaction, and until when those wait for a sort, or 0.
    scattered_reads: u32 = 0,
    sort_by_ns: u64 = 0,
    /// Merges skip the segment until this time.
    merge_retry_ns: u64 = 0,
    /// When its dead batches must be erased, in Unix ms (background/erasure.zig).
    erase_at_ms: i64 = never_ms,
    /// The same for the bytes that an earlier use of its file may have left.
    stale_at_ms: i64 = never_ms,

    const none: Segment = .{
        .state = .absent,
        .file_id = 0,
        .generation = 0,
        .first_position = 0,
        .bytes = 0,
        .used = 0,
        .ring_cursor = null,
        .table = table_none,
        .pins = 0,
        .file = null,
        .filled = 0,
        .listed = false,
        .deducted = false,
        .deducted_at = 0,
        .freed_at = 0,
        .witness = 0,
        .witness_stream = 0,
        .witness_end = 0,
        .index_corrupt = false,
    };

    pub fn blank(file_id: u32) Segment {
        var segment: Segment = .none;
        segment.file_id = file_id;
        return segment;
    }

    pub fn on_index_error(segment: *Segment, failure: anyerror) void {
        if (failure == error.Io and !segment.index_corrupt) segment.rebuild_ns = null;
        if (is_file_fault(failure)) segment.index_corrupt = true;
    }

    pub fn allocated(segment: *const Segment) u32 {
        return segment.bytes - segment.unallocated;
    }

    /// Allocated bytes after the last frame.
    pub fn available(segment: *const Segment) u32 {
        return segment.allocated() -| segment.used;
    }

    /// A partial last block does not count, because writes are padded to whole blocks.
    pub fn set_file_size(segment: *Segment, size: u64) void {
        const whole = std.mem.alignBackward(u64, size, io.direct_bytes);
        segment.unallocated = if (size >= segment.bytes) 0 else @intCast(segment.bytes - whole);
    }

    /// Whether lookups use its index file, because it has left the active index.
    pub fn is_evicted(segment: *const Segment) bool {
        return segment.state == .sealed and segment.table == table_none;
    }

    pub fn is_merged(segment: *const Segment) bool {
        return segment.merged_span != 0;
    }

    /// The number of log positions that belong to the segment. A merged file may be smaller.
    pub fn span(segment: *const Segment) u32 {
        return if (segment.is_merged()) segment.merged_span else segment.bytes;
    }

    /// The log position that decides which truncations hide the frame at file offset `offset`.
    /// A merge has applied those within its inputs, so its frames count as appended after them.
    pub fn append_position(segment: *const Segment, offset: u32) u64 {
        return segment.first_position + if (segment.is_merged()) segment.merged_span else offset;
    }

    /// Whether no log position or generation is left for a segment after this one.
    pub fn is_last_possible(segment: *const Segment) bool {
        return segment.first_position + segment.bytes > limits.position_max or
            segment.generation >= limits.generation_max;
    }

    pub fn has_frame_at(segment: *const Segment, position: u64) bool {
        return position > segment.first_position and position < segment.end_position();
    }

    pub fn end_position(segment: *const Segment) u64 {
        return segment.first_position + segment.used;
    }
};

pub const Table = struct {
    segments: []Segment,
    /// Entries below this file id are initialized.
    file_count: u32 = 0,
    /// File ids of the open, closed and sealed segments, ordered by generation.
    live: []u32,
    live_count: u32 = 0,

    pub fn init(segments_max: u32) error{OutOfMemory}!Table {
        const segments = try memory.reserve(Segment, segments_max);
        const live = memory.reserve(u32, segments_max) catch {
            memory.release(Segment, segments);
            return error.OutOfMemory;
        };
        return .{ .segments = segments, .live = live };
    }

    pub fn deinit(table: *Table) void {
        memory.release(Segment, table.segments);
        memory.release(u32, table.live);
        table.* = undefined;
    }

    /// Returns the entry for a file id, initializing any new entries up to it as `absent`.
    pub fn at(table: *Table, file_id: u32) *Segment {
        while (table.file_count <= file_id) : (table.file_count += 1) {
            table.segments[table.file_count] = .blank(table.file_count);
        }
        return &table.segments[file_id];
    }

    pub fn first_in(table: *Table, state: State) ?u32 {
        for (table.segments[0..table.file_count], 0..) |*segment, file_id| {
            if (segment.state == state) return @intCast(file_id);
        }
        return null;
    }

    pub fn count_in(table: *const Table, state: State) u32 {
        var count: u32 = 0;
        for (table.segments[0..table.file_count]) |*segment| count += @intFromBool(segment.state == state);
        return count;
    }

    /// Counts the live segments with this health.
    pub fn count_with(table: *const Table, health: Health) u32 {
        var count: u32 = 0;
        for (table.live[0..table.live_count]) |file_id| count += @intFromBool(table.segments[file_id].health == health);
        return count;
    }

    /// Returns the lowest unused file id, or null if there is none.
    pub fn first_absent(table: *Table) ?u32 {
        if (table.first_in(.absent)) |file_id| return file_id;
        return if (table.file_count < table.segments.len) table.file_count else null;
    }

    /// Segments are sealed in log order, also by recovery (`seal_early`), so this visits only the
    /// last few. Every maintenance step calls it.
    pub fn oldest_closed(table: *const Table) ?u32 {
        var oldest: ?u32 = null;
        var index = table.live_count;
        while (index > 0) : (index -= 1) {
            const file_id = table.live[index - 1];
            if (table.segments[file_id].state == .sealed) break;
            if (table.segments[file_id].state == .closed) oldest = file_id;
        }
        return oldest;
    }

    pub fn live_add(table: *Table, file_id: u32) void {
        const generation = table.segments[file_id].generation;
        var index = table.live_count;
        while (index > 0) : (index -= 1) {
            const before = table.live[index - 1];
            assert(table.segments[before].generation != generation);
            if (table.segments[before].generation < generation) break;
            table.live[index] = before;
        }
        table.live[index] = file_id;
        table.live_count += 1;
    }

    pub fn live_remove(table: *Table, file_id: u32) void {
        const index = std.mem.indexOfScalar(u32, table.live[0..table.live_count], file_id).?;
        std.mem.copyForwards(
            u32,
            table.live[index .. table.live_count - 1],
            table.live[index + 1 .. table.live_count],
        );
        table.live_count -= 1;
    }

    /// Returns the index in `live` of the first segment at or above `generation`, or `live_count`.
    pub fn live_from(table: *const Table, generation: u32) u32 {
        var low: u32 = 0;
        var high = table.live_count;
        while (low < high) {
            const middle = low + (high - low) / 2;
            if (table.segments[table.live[middle]].generation < generation) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        return low;
    }

    /// Returns the first evicted segment at or above `generation`.
    pub fn next_evicted(table: *const Table, generation: u32) ?*Segment {
        for (table.live[table.live_from(generation)..table.live_count]) |file_id| {
            if (table.segments[file_id].is_evicted()) return &table.segments[file_id];
        }
        return null;
    }

    pub fn by_generation(table: *const Table, generation: u32) ?u32 {
        const index = table.live_from(generation);
        if (index == table.live_count) return null;
        const file_id = table.live[index];
        return if (table.segments[file_id].generation == generation) file_id else null;
    }
};

const testing = std.testing;

test "segments: live segments are ordered by generation" {
    var table = try Table.init(8);
    defer table.deinit();

    for ([_]u32{ 5, 2, 9, 7 }, 0..) |generation, file_id| {
        const segment = table.at(@intCast(file_id));
        segment.generation = generation;
        segment.state = .sealed;
        table.live_add(@intCast(file_id));
    }
    try testing.expectEqualSlices(u32, &.{ 1, 0, 3, 2 }, table.live[0..table.live_count]);
    try testing.expectEqual(3, table.by_generation(7).?);
    try testing.expectEqual(null, table.by_generation(8));
    table.live_remove(3);
    try testing.expectEqual(2, table.live[table.live_from(6)]);
    try testing.expectEqual(4, table.first_absent().?);
    try testing.expectEqual(4, table.count_in(.sealed));
}

test "segments: the search for the oldest closed segment ends at the newest sealed one" {
    var table = try Table.init(8);
    defer table.deinit();

    for ([_]State{ .sealed, .sealed, .closed, .lost, .closed, .open }, 0..) |state, file_id| {
        const segment = table.at(@intCast(file_id));
        segment.generation = @intCast(file_id);
        segment.state = state;
        table.live_add(@intCast(file_id));
    }
    // Visiting this entry would be out of bounds.
    table.live[0] = std.math.maxInt(u32);
    try testing.expectEqual(2, table.oldest_closed());
    for ([_]u32{ 2, 4 }) |file_id| table.segments[file_id].state = .sealed;
    try testing.expectEqual(null, table.oldest_closed());
}
