//! Removes trimmed, truncated and deleted batches from the files by a deadline (ADR 83). The deadline
//! is the next multiple of the stream's erasure interval in wall-clock time. The checkpoint stores
//! only the earliest one, so that a restart postpones neither overdue work nor a deleted stream's.
//!
//! | The bytes are in                        | At the deadline                                 |
//! |-----------------------------------------|-------------------------------------------------|
//! | a sealed segment                        | it is merged (merge_policy.zig)                 |
//! | the active segment                      | the log rolls, and the segment is merged        |
//! | a free file                             | the file is deleted                             |
//! | a reused file, after its last new frame | the log rolls past it, and the file is cut there |
//!
//! Only the maintenance thread writes a segment's deadlines.

const std = @import("std");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const segments = @import("../segments.zig");
const Segment = segments.Segment;

/// Runs and segments examined per acquisition of the lock.
const chunk_count = 512;

pub fn ErasureType(comptime Store: type) type {
    return struct {
        const Erasure = @This();

        /// By stream id, in seconds, or 0 for the store's interval. Guarded by the store's lock.
        intervals: []u32 = &.{},
        next_ns: u64 = 0,
        /// The next file to visit, or null between passes.
        file_id: ?u32 = null,
        /// The earliest deadline of any stream when this pass began.
        deadline_ms: i64 = 0,
        /// The store's change count when the active segment was last searched for dead batches.
        changes_seen: ?u64 = null,
        /// The earliest deadline in the last checkpoint that was read or written.
        saved_ms: i64 = segments.never_ms,
        /// The same at startup, until the first usage scan has found the batches that it stands for.
        inherited_ms: i64 = segments.never_ms,

        pub fn init(erasure: *Erasure, streams_max: u32) error{OutOfMemory}!void {
            erasure.* = .{ .intervals = try memory.reserve(u32, streams_max + 1) };
        }

        pub fn deinit(erasure: *Erasure) void {
            memory.release(u32, erasure.intervals);
        }

        /// The deadline for batches of the stream that are found dead now. Requires the lock.
        pub fn deadline_of(store: *Store, id: u32) i64 {
            const fallback = store.options.erasure_interval_s;
            if (fallback == 0) return segments.never_ms;
            const own = store.erasure.intervals[id];
            const interval_ms = @as(i64, if (own == 0) fallback else own) * std.time.ms_per_s;
            const inherited_ms = store.erasure.inherited_ms;
            const next_ms = (@divFloor(@min(store.wall_ms(), inherited_ms - 1), interval_ms) + 1) * interval_ms;
            // The interval of a stream that was deleted before the restart is unknown.
            return if (id == 0 or store.streams.get(id) == null) @min(next_ms, inherited_ms) else next_ms;
        }

        /// Requires the lock.
        fn earliest_deadline(store: *Store) i64 {
            // Stream ids start at 1, so 0 stands for the store's interval.
            var earliest = deadline_of(store, 0);
            for (store.erasure.intervals[0 .. store.streams.count + 1], 0..) |interval, id| {
                if (interval != 0) earliest = @min(earliest, deadline_of(store, @intCast(id)));
            }
            return earliest;
        }

        /// Requires the lock.
        fn earliest_of_files(store: *const Store) i64 {
            var earliest = segments.never_ms;
            for (store.segments.segments[0..store.segments.file_count]) |*segment| {
                earliest = @min(earliest, segment.erase_at_ms, segment.stale_at_ms);
            }
            return earliest;
        }

        /// The time since the earliest deadline that is not met yet, or 0. Requires the lock.
        pub fn overdue_ms(store: *Store) i64 {
            if (store.options.erasure_interval_s == 0) return 0;
            return @max(0, store.wall_ms() - @min(store.erasure.inherited_ms, earliest_of_files(store)));
        }

        /// Returns the earliest deadline for a checkpoint, in Unix seconds, or 0 if there is none.
        pub fn save(store: *Store) u32 {
            if (store.options.erasure_interval_s == 0) return 0;
            store.lock.lock();
            defer store.lock.unlock();

            const earliest = @min(earliest_deadline(store), earliest_of_files(store));
            store.erasure.saved_ms = earliest;
            return std.math.lossyCast(u32, @divFloor(earliest, std.time.ms_per_s));
        }

        /// Takes a result of `save`.
        pub fn restore(erasure: *Erasure, deadline_s: u32) void {
            if (deadline_s == 0) return;
            erasure.saved_ms = @as(i64, deadline_s) * std.time.ms_per_s;
            erasure.inherited_ms = erasure.saved_ms;
        }

        /// Does one unit of work. Returns false if there is none.
        pub fn step(store: *Store) io_layer.Error!bool {
            const erasure = &store.erasure;
            if (store.options.erasure_interval_s == 0) return false;
            if (erasure.file_id == null) {
                const now = store.io.now_ns();
                if (now < erasure.next_ns) return false;
                erasure.next_ns = now + limits.erasure_check_ns;
                begin(store);
            }
            const segment = next_due(store) orelse return true;
            const file_id = segment.file_id;
            store.lock.lock();
            const state = segment.state;
            // If there is no next segment or the ring is full, the next pass tries again.
            if (state == .open and store.open) Store.Append.roll_now(store) catch {};
            store.lock.unlock();
            if (state == .free) try delete_free(store, file_id);
            if (state == .sealed) try erase_tail(store, segment);
            return true;
        }

        fn begin(store: *Store) void {
            const erasure = &store.erasure;
            const changes = store.changes.load(.acquire);
            store.lock.lock();
            const open = &store.segments.segments[store.open_file_id];
            erasure.deadline_ms = earliest_deadline(store);
            store.lock.unlock();
            if (erasure.deadline_ms < erasure.saved_ms) store.checkpoint.requested = true;
            erasure.file_id = 0;
            if (erasure.changes_seen == changes) return;
            erasure.changes_seen = changes;
            store.usage_scan.tail_seen = 0;
            find_dead(store, open);
        }

        /// The usage scan does this for sealed segments.
        fn find_dead(store: *Store, segment: *Segment) void {
            const table = &store.active_index.tables[segment.table];
            var at: u32 = 0;
            while (true) : (at += chunk_count) {
                store.lock.lock();
                defer store.lock.unlock();

                if (at >= table.count) return;
                var previous: u32 = 0;
                for (table.runs[at..@min(at + chunk_count, table.count)]) |*run| {
                    const is_live = if (store.streams.get(run.stream)) |stream| run.base >= stream.log_start else false;
                    if (is_live or run.stream == previous) continue;
                    previous = run.stream;
                    segment.erase_at_ms = @min(segment.erase_at_ms, deadline_of(store, run.stream));
                }
            }
        }

        /// Continues the pass up to a file that needs work from `step`. Returns null after a chunk
        /// without one.
        fn next_due(store: *Store) ?*Segment {
            const erasure = &store.erasure;
            const now_ms = store.wall_ms();
            store.lock.lock();
            defer store.lock.unlock();

            for (0..chunk_count) |_| {
                const file_id = erasure.file_id.?;
                if (file_id >= store.segments.file_count) break;
                erasure.file_id = file_id + 1;
                const segment = &store.segments.segments[file_id];
                // It is unknown whose batches a reused file holds.
                if (segment.stale_at_ms != segments.never_ms) {
                    segment.stale_at_ms = @min(segment.stale_at_ms, erasure.deadline_ms);
                }
                const has_dead = segment.erase_at_ms <= now_ms;
                if (has_dead and segment.state == .sealed) store.merge.may_have_work = true;
                if (segment.stale_at_ms <= now_ms or (has_dead and segment.state == .open)) return segment;
                if (segment.state == .open and has_stale_successor(store, now_ms)) return segment;
            } else return null;
            erasure.file_id = null;
            // Without merges, no usage scan runs.
            if (store.options.merge_bytes_per_s == 0) erasure.inherited_ms = segments.never_ms;
            return null;
        }

        /// Returns a free file that is not about to be deleted. Requires the lock.
        pub fn find_reusable(store: *const Store) ?u32 {
            const now_ms = store.wall_ms();
            for (store.segments.segments[0..store.segments.file_count]) |*segment| {
                if (segment.state == .free and segment.stale_at_ms > now_ms) return segment.file_id;
            }
            return null;
        }

        fn has_stale_successor(store: *const Store, now_ms: i64) bool {
            return store.segments.segments[store.next_file_id orelse return false].stale_at_ms <= now_ms;
        }

        fn delete_free(store: *Store, file_id: u32) io_layer.Error!void {
            // On a nearly full disk, the log could not allocate the space again.
            if (!try Store.Maintenance.has_space(store)) return;
            _ = try Store.Recycle.delete_free(store, file_id);
        }

        /// Removes what an earlier use of the file left after the segment's last frame.
        fn erase_tail(store: *Store, segment: *Segment) io_layer.Error!void {
            store.lock.lock();
            const end = segment.first_position + segment.bytes;
            const is_intact = segment.health == .intact and !segment.index_corrupt and store.corruption.count_within(segment.first_position, end) == 0;
            store.lock.unlock();
            if (!is_intact) return;
            const size = std.mem.alignForward(u32, segment.used, io_layer.direct_bytes);
            if (!segment.is_merged() and size <= segment.allocated()) {
                var buffer: Store.PathBuffer = undefined;
                const file = try store.io.open(store.path_of(&buffer, "{d:0>10}.seg", .{segment.file_id}), .read_write);
                defer store.io.close(file);

                const zeros: [io_layer.direct_bytes]u8 = @splat(0);
                if (size > segment.used) try store.io.pwrite(file, zeros[0 .. size - segment.used], segment.used);
                try store.io.truncate(file, size);
                store.lock.lock();
                segment.set_file_size(size);
                segment.is_usage_stale = true;
                segment.filled = @min(segment.filled, size);
                store.lock.unlock();
                try store.io.sync(file);
            }
            segment.stale_at_ms = segments.never_ms;
        }
    };
}
