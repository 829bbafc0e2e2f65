//! Writes zeros to new segment files ahead of the writer. The first write to a preallocated block
//! changes the file's extent metadata, which makes the following sync slower.
//!
//! Prezeroing is rate limited, and runs only under light load and while commit groups are small.
//! Large groups amortize the extent updates, and zeros would double the bytes written. The writer
//! waits only if it catches up with the chunk being zeroed.

const std = @import("std");
const assert = std.debug.assert;
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const SegmentFileType = @import("../format/segment_file.zig").SegmentFileType;
const stdx = @import("../../os/stdx.zig");

const chunk_bytes: u32 = 256 << 10;
/// Delay after opening the store, to keep startup fast.
const initial_delay_ns: u64 = std.time.ns_per_s;
/// Retry delay while writes are in flight.
const retry_ns: u64 = 5 * std.time.ns_per_ms;
/// The append rate is averaged over this window, so a pause between bursts does not look idle.
const window_ns: u64 = 100 * std.time.ns_per_ms;
/// Append rate, in bytes per millisecond, above which prezeroing pauses.
const growth_max: u64 = 16 << 10;
/// How far ahead of the writer the zeroed range ends, and how far ahead it starts.
const ahead_bytes: u32 = 32 << 20;
const distance_bytes: u32 = limits.prezero_distance_bytes;

/// Whether the recent commit groups were large. An idle store keeps its last result.
const GroupSizes = struct {
    const sample_count = 32;
    const large_bytes = 64 << 10;

    are_large: bool = false,
    /// The writer's totals at the last result.
    count: u64 = 0,
    bytes: u64 = 0,

    fn update(sizes: *GroupSizes, totals: struct { count: u64, bytes: u64 }) void {
        const count = totals.count - sizes.count;
        if (count < sample_count) return;
        const are_large = totals.bytes - sizes.bytes >= count * large_bytes;
        sizes.* = .{ .are_large = are_large, .count = totals.count, .bytes = totals.bytes };
    }
};

test "prezero: a few small groups do not end a run of large ones" {
    var sizes: GroupSizes = .{};
    sizes.update(.{ .count = 40, .bytes = 8 << 20 });
    try std.testing.expect(sizes.are_large);
    sizes.update(.{ .count = 50, .bytes = (8 << 20) + 1000 });
    try std.testing.expect(sizes.are_large);
    sizes.update(.{ .count = 80, .bytes = (8 << 20) + 4000 });
    try std.testing.expect(!sizes.are_large);
}

pub fn PrezeroType(comptime Store: type) type {
    return struct {
        const Prezero = @This();

        zeros: []u8 = &.{},
        next_ns: u64 = 0,
        /// The log tail at the last rate sample, and the time of that sample.
        sampled_tail: u64 = 0,
        sampled_ns: u64 = 0,
        is_loaded: bool = false,
        group_sizes: GroupSizes = .{},
        /// Held while a chunk is being written.
        lock: stdx.Mutex = .{},
        busy: std.atomic.Value(bool) = .init(false),
        /// The current chunk. Guarded by the store's lock.
        file_id: u32 = 0,
        start: u32 = 0,
        end: u32 = 0,

        pub fn init(prezero: *Prezero) error{OutOfMemory}!void {
            prezero.* = .{ .zeros = try memory.reserve(u8, chunk_bytes) };
        }

        pub fn deinit(prezero: *Prezero) void {
            memory.release(u8, prezero.zeros);
        }

        /// Zeroes one chunk. Returns false if there is nothing to do now.
        pub fn step(store: *Store) io_layer.Error!bool {
            const prezero = &store.prezero;
            if (store.options.prezero_bytes_per_s == 0) return false;
            const now = store.io.now_ns();
            if (prezero.next_ns == 0) prezero.next_ns = now + initial_delay_ns;
            if (now < paced_time(store)) return false;
            prezero.group_sizes.update(.{
                .count = store.writer.counters.groups.load(.monotonic),
                .bytes = store.writer.counters.written_bytes.load(.monotonic),
            });
            if (prezero.group_sizes.are_large) return false;
            const staged = store.staged.load(.acquire);
            if (now >= prezero.sampled_ns + window_ns) {
                const spent_ms = (now - prezero.sampled_ns) / std.time.ns_per_ms;
                prezero.is_loaded = staged - prezero.sampled_tail > growth_max * spent_ms;
                prezero.sampled_tail = staged;
                prezero.sampled_ns = now;
            }
            if (prezero.is_loaded) {
                prezero.next_ns = prezero.sampled_ns + window_ns;
                return false;
            }
            if (store.durable.load(.acquire) != staged) {
                prezero.next_ns = now + retry_ns;
                return false;
            }
            prezero.lock.lock();
            defer prezero.lock.unlock();

            const file = claim(store) orelse return false;
            defer prezero.busy.store(false, .seq_cst);

            const sync_file = try SegmentFileType(Store).open_for_sync(store, prezero.file_id);
            defer store.io.close(sync_file);

            const bytes = prezero.zeros[0 .. prezero.end - prezero.start];
            try store.io.pwrite(file, bytes, prezero.start);
            // Otherwise the writer's next sync would have to flush the zeros.
            store.io.sync_data(sync_file) catch |failure| {
                // The error may concern the writer's pages.
                store.fail(failure);
                return failure;
            };
            prezero.next_ns = now + bytes.len * std.time.ns_per_s / store.options.prezero_bytes_per_s;
            store.lock.lock();
            defer store.lock.unlock();

            store.segments.segments[prezero.file_id].filled = prezero.end;
            store.stats.prezeroed_bytes += @floatFromInt(bytes.len);
            return true;
        }

        /// Returns when the next chunk may be written, or null if none is needed.
        pub fn next_time(store: *Store) ?u64 {
            if (store.options.prezero_bytes_per_s == 0 or store.prezero.group_sizes.are_large) return null;
            store.lock.lock();
            defer store.lock.unlock();

            return if (next_chunk(store) != null) paced_time(store) else null;
        }

        fn paced_time(store: *const Store) u64 {
            return store.pacer.next_time(.{ .due_ns = store.prezero.next_ns });
        }

        const Chunk = struct { file_id: u32, start: u32 };

        fn next_chunk(store: *Store) ?Chunk {
            const open = &store.segments.segments[store.open_file_id];
            if (open.filled < open.allocated()) {
                const earliest = open.used + distance_bytes;
                const start = if (open.filled >= open.used + distance_bytes / 4)
                    open.filled
                else
                    std.mem.alignForward(u32, earliest, chunk_bytes);
                if (start < open.allocated() and start < open.used + ahead_bytes) {
                    return .{ .file_id = store.open_file_id, .start = start };
                }
            }
            const next_file_id = store.next_file_id orelse return null;
            const next = &store.segments.segments[next_file_id];
            if (open.bytes - open.used > 2 * ahead_bytes) return null;
            if (next.filled >= @min(next.allocated(), ahead_bytes)) return null;
            return .{ .file_id = next_file_id, .start = @max(next.filled, 4096) };
        }

        /// Claims the next chunk and returns its file, which stays open during the write.
        fn claim(store: *Store) ?io_layer.File {
            const prezero = &store.prezero;
            store.lock.lock();
            defer store.lock.unlock();

            const found = next_chunk(store) orelse return null;
            const segment = &store.segments.segments[found.file_id];
            prezero.file_id = found.file_id;
            prezero.start = found.start;
            prezero.end = @min(segment.allocated(), std.mem.alignForward(u32, found.start + 1, chunk_bytes));
            assert(segment.state == .ready or prezero.start >= segment.used + distance_bytes / 4);
            prezero.busy.store(true, .seq_cst);
            return segment.file.?;
        }

        /// Blocks the writer while an overlapping chunk is being zeroed. Call it after closing the
        /// group: any chunk claimed later starts past all frames staged so far.
        pub fn wait_for_overlap(store: *Store, file_id: u32, start: u32, end: u32) void {
            const prezero = &store.prezero;
            if (!prezero.busy.load(.seq_cst)) return;
            store.lock.lock();
            const overlaps = prezero.file_id == file_id and prezero.start < end and prezero.end > start;
            store.lock.unlock();
            if (!overlaps) return;
            prezero.lock.lock();
            prezero.lock.unlock();
        }
    };
}
