//! Sizes the disk space that a store holds ahead of its writer by the recent write rate.
//!
//! A segment spans `segment_bytes` of log positions, but its file starts at `initial_bytes` and
//! grows ahead of the writer. Appends use only allocated space. If a file cannot grow in time, the
//! log rolls early into the next segment, which always has at least `initial_bytes`.
//!
//! Once per window, the store gives up what it will not use soon: spare files, the unused ends of
//! the active and next segments, and an active segment that is mostly dead.

const std = @import("std");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const Segment = @import("../segments.zig").Segment;

/// Space counts as surplus if it exceeds this multiple of the recent writes: eight minutes' worth.
const surplus_factor = 16;
/// Runs examined per acquisition of the lock.
const chunk_runs = 512;

pub fn AllocationType(comptime Store: type) type {
    return struct {
        window_end_ns: u64 = 0,
        /// Total bytes appended when the previous and the current window began.
        appended: [2]u64 = .{ 0, 0 },
        /// Free segment files that the write rate justifies.
        spares: u32 = std.math.maxInt(u32),
        /// The largest frame rejected in this window for lack of allocated space. Guarded by the
        /// store's lock.
        rejected_bytes: u32 = 0,
        /// The store's change count when the active segment's dead bytes were last too few to roll.
        changes_seen: ?u64 = null,

        /// The size of a new segment file.
        pub fn initial_bytes(store: *const Store) u32 {
            return @min(store.options.initial_file_bytes, store.options.segment_bytes);
        }

        /// The number of free segment files to keep for reuse.
        pub fn spares_max(store: *Store) io_layer.Error!u32 {
            const limit = store.options.spare_segments_max;
            const wanted = @min(store.allocation.spares, limit);
            if (store.options.which == .meta) return wanted;
            var count: u32 = 0;
            var bytes: u64 = 0;
            store.lock.lock();
            for (store.segments.segments[0..store.segments.file_count]) |*segment| {
                if (segment.state != .free) continue;
                count += 1;
                bytes += segment.allocated();
            }
            store.lock.unlock();
            if (count <= @min(wanted, 1)) return limit;
            const space = try Store.Maintenance.measure_space(store);
            if (!space.is_low()) return wanted;
            if (space.free >= space.needed) return @min(wanted, 1);
            // On a nearly full disk, the log could not allocate the space again, unless the spares
            // are what fills it.
            return if (space.free + bytes >= space.needed + store.options.segment_bytes) @min(1, limit) else limit;
        }

        /// Bytes appended in the previous and the current window. Requires the lock.
        fn recent_bytes(store: *const Store) u64 {
            return @as(u64, @trunc(store.stats.append_bytes)) - store.allocation.appended[0];
        }

        /// Whether the active segment's file must grow soon. Requires the lock.
        pub fn is_low(store: *const Store, segment: *const Segment) bool {
            return segment.unallocated > 0 and segment.available() < initial_bytes(store) / 4 * 3;
        }

        /// Extends the file of the active or the next segment. Returns false if neither needs it
        /// or the disk is nearly full, which the next roll reports.
        pub fn grow(store: *Store) io_layer.Error!bool {
            const segment, const size = plan_growth(store) orelse return false;
            if (store.options.which == .log) {
                var buffer: Store.PathBuffer = undefined;
                const space = try store.io.free_space(store.path_z(&buffer));
                if (space.free < Store.Merge.headroom_bytes(store, space.total) + size - segment.allocated()) return false;
            }
            // The new size becomes durable with the first sync of data that depends on it.
            store.io.allocate(segment.file.?, size) catch |failure| {
                return if (failure == error.NoSpace) false else failure;
            };
            store.lock.lock();
            defer store.notify();
            defer store.lock.unlock();

            segment.set_file_size(size);
            return true;
        }

        fn plan_growth(store: *Store) ?struct { *Segment, u32 } {
            store.lock.lock();
            defer store.lock.unlock();

            const ahead = @max(initial_bytes(store), 4 * recent_bytes(store)) +
                2 * @as(u64, store.allocation.rejected_bytes);
            const open = &store.segments.segments[store.open_file_id];
            if (open.unallocated > 0 and open.available() < ahead / 4 * 3) {
                return .{ open, file_size(open, open.used + ahead) };
            }
            const next = &store.segments.segments[store.next_file_id orelse return null];
            const is_needed = open.unallocated == 0 or store.allocation.rejected_bytes > 0;
            if (!is_needed or next.unallocated == 0 or next.allocated() >= ahead / 4 * 3) return null;
            return .{ next, file_size(next, ahead) };
        }

        fn file_size(segment: *const Segment, bytes: u64) u32 {
            return @min(segment.bytes, std.mem.alignForward(u64, bytes, io_layer.direct_bytes));
        }

        /// Releases surplus space if a window has ended.
        pub fn release_surplus(store: *Store) io_layer.Error!void {
            const allocation = &store.allocation;
            const now = store.io.now_ns();
            if (allocation.window_end_ns == 0) allocation.window_end_ns = now + limits.write_rate_window_ns;
            if (now < allocation.window_end_ns) return;
            allocation.window_end_ns = now + limits.write_rate_window_ns;
            store.lock.lock();
            const recent = recent_bytes(store) + allocation.rejected_bytes;
            allocation.appended[0] = allocation.appended[1];
            allocation.appended[1] = @trunc(store.stats.append_bytes);
            allocation.rejected_bytes = 0;
            const open = store.open_file_id;
            const next = store.next_file_id;
            store.lock.unlock();

            const needed = recent * surplus_factor;
            const segment_bytes = store.options.segment_bytes;
            allocation.spares = if (needed < segment_bytes) 0 else std.math.lossyCast(u32, recent / segment_bytes + 1);
            // The rest takes back credit. Replication retries a rejected append, but the metadata
            // journal does not.
            if (store.options.which == .meta or initial_bytes(store) == segment_bytes) return;
            if (!try Store.Maintenance.has_space(store)) return;
            try shrink(store, open, needed);
            try shrink(store, next orelse return, needed);
            roll_if_dead(store, open, needed);
        }

        fn shrink(store: *Store, file_id: u32, needed: u64) io_layer.Error!void {
            const segment = &store.segments.segments[file_id];
            {
                store.lock.lock();
                defer store.lock.unlock();

                const size = file_size(segment, needed + segment.used + initial_bytes(store));
                if (size + initial_bytes(store) / 4 >= segment.allocated()) return;
                // Before the truncation, so that no append claims the space.
                segment.set_file_size(size);
                segment.filled = @min(segment.filled, size);
            }
            store.notify();
            try store.io.truncate(segment.file.?, segment.allocated());
        }

        /// Frees the unused end of a closed segment, which can be most of it after an early roll.
        pub fn release_tail(store: *Store, segment: *Segment) io_layer.Error!void {
            const size = file_size(segment, segment.used);
            if (size >= segment.allocated()) return;
            try store.io.truncate(segment.file.?, size);
            store.lock.lock();
            defer store.lock.unlock();

            segment.set_file_size(size);
            segment.filled = @min(segment.filled, size);
        }

        /// Only sealed segments are recycled or merged, and a slow log may take days to roll.
        fn roll_if_dead(store: *Store, file_id: u32, needed: u64) void {
            const segment = &store.segments.segments[file_id];
            const changes = store.changes.load(.acquire);
            store.lock.lock();
            const used = segment.used;
            store.lock.unlock();
            if (used < @max(needed, initial_bytes(store) / 4) or store.allocation.changes_seen == changes) return;
            if (dead_bytes(store, segment) < used / 2) {
                store.allocation.changes_seen = changes;
                return;
            }
            store.lock.lock();
            defer store.lock.unlock();

            // If the ring is full, the next window tries again.
            if (store.open and store.open_file_id == file_id) Store.Append.roll_now(store) catch {};
        }

        /// Bytes of trimmed and deleted batches in a segment that is not sealed.
        fn dead_bytes(store: *Store, segment: *const Segment) u64 {
            const table = &store.active_index.tables[segment.table];
            var bytes: u64 = 0;
            var at: u32 = 0;
            while (true) : (at += chunk_runs) {
                store.lock.lock();
                defer store.lock.unlock();

                if (at >= table.count) return bytes;
                for (table.runs[at..@min(at + chunk_runs, table.count)]) |*run| {
                    const is_live = if (store.streams.get(run.stream)) |stream| run.end() > stream.log_start else false;
                    if (!is_live) bytes += run.length;
                }
            }
        }
    };
}
