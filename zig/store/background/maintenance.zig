//! A store's maintenance thread. Each step does one bounded unit of work, in priority order:
//! metadata snapshots, sealing, preparing the next segment, checkpoints, recycling,
//! trims, summaries, erasure, audits, merging, prezeroing and scrubbing. An error is retried later and does
//! not fail the store. Recycling takes at most half of the steps while later tasks have work.

const std = @import("std");
const assert = std.debug.assert;
const active = @import("../index/active.zig");
const blocks = @import("../format/blocks.zig");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const segments = @import("../segments.zig");
const segment_file = @import("../format/segment_file.zig");
const stdx = @import("../../os/stdx.zig");

const retry_after_ns: u64 = std.time.ns_per_s;
const sleep_ns_max: u64 = 100 * std.time.ns_per_ms;

pub fn MaintenanceType(comptime Store: type) type {
    return struct {
        const Maintenance = @This();
        const SegmentFile = segment_file.SegmentFileType(Store);

        /// Scratch space: the sort order of runs, and blocks to be written.
        order: []u32 = &.{},
        buffer: []blocks.Block = &.{},
        /// Scratch table for rebuilding an index file.
        spare: active.Table = .{},
        /// Page-aligned, with space for the largest frame plus one block.
        scan_buffer: []align(8) u8 = &.{},
        /// As last measured. Guarded by the store's lock.
        is_space_low: bool = false,
        /// After an error, work pauses until this time.
        retry_ns: u64 = 0,
        /// The store's failure was written to the boot record, or that write failed too.
        failure_recorded: std.atomic.Value(bool) = .init(false),

        pub fn init(
            maintenance: *Maintenance,
            entries_max: u32,
            states_max: u32,
            scan_bytes: u32,
        ) error{OutOfMemory}!void {
            maintenance.* = .{};
            errdefer maintenance.deinit();

            maintenance.order = try memory.reserve(u32, entries_max);
            maintenance.buffer = try memory.reserve(blocks.Block, 64);
            maintenance.spare.runs = try memory.reserve(active.Run, entries_max);
            maintenance.spare.states = try memory.reserve(u32, states_max);
            maintenance.scan_buffer = @alignCast(try memory.reserve(
                u8,
                scan_bytes + io_layer.direct_bytes,
            ));
        }

        pub fn deinit(maintenance: *Maintenance) void {
            memory.release(u32, maintenance.order);
            memory.release(blocks.Block, maintenance.buffer);
            memory.release(active.Run, maintenance.spare.runs);
            memory.release(u32, maintenance.spare.states);
            memory.release(u8, maintenance.scan_buffer);
            maintenance.* = .{};
        }

        pub fn run(store: *Store) void {
            stdx.thread_begin("pyralog-maint");
            while (!store.stopping.load(.seq_cst)) {
                if (step(store)) continue;
                store.maintenance_wakeup.prepare();
                if (store.stopping.load(.seq_cst)) return;
                store.maintenance_wakeup.sleep(sleep_ns(store));
            }
        }

        fn sleep_ns(store: *Store) u64 {
            var next = limits.never_ns;
            inline for (.{ Store.Audit, Store.Merge, Store.Prezero, Store.Scrub }) |Task| {
                next = @min(next, Task.next_time(store) orelse limits.never_ns);
            }
            return std.math.clamp(next -| store.io.now_ns(), 1, sleep_ns_max);
        }

        /// Does one unit of work. Returns false if there is none.
        pub fn step(store: *Store) bool {
            const maintenance = &store.maintenance;
            if (store.has_failed()) return record_failure(store);
            if (store.options.is_overlay) return rebuild_index(store) catch false;
            if (Store.Snapshots.step(store)) return true;
            if (maintenance.retry_ns != 0) {
                if (store.io.now_ns() < maintenance.retry_ns) return false;
                maintenance.retry_ns = 0;
            }
            return work(store) catch |failure| {
                store.recycle.yield_count = 0;
                if (failure == error.NoSpace) {
                    if (reclaim_space(store)) return true;
                } else {
                    // Any error that blocks the next segment must surface to producers.
                    _ = report_no_space(store);
                }
                maintenance.retry_ns = store.io.now_ns() + retry_after_ns;
                return false;
            };
        }

        fn reclaim_space(store: *Store) bool {
            // If the reserve file cannot be deleted, try the next option.
            if (store.reserve_file.release() catch false) return true;
            // Give up a free segment file to make space for an index file.
            if (Store.Recycle.shrink(store, 0) catch false) return true;
            // A segment that cannot be sealed blocks the next one.
            return report_no_space(store);
        }

        fn record_failure(store: *Store) bool {
            if (store.maintenance.failure_recorded.load(.monotonic)) return false;
            if (store.options.failed) |callback| callback.call(callback.context);
            store.maintenance.failure_recorded.store(true, .release);
            store.notify();
            return true;
        }

        fn work(store: *Store) io_layer.Error!bool {
            // If a file cannot grow, the log rolls early. That must not block the work below.
            if (Store.Allocation.grow(store) catch false) return true;
            var is_out_of_space = false;
            if (seal(store) catch |failure| no_space: {
                if (failure != error.NoSpace) return failure;
                is_out_of_space = true;
                break :no_space false;
            }) return true;
            if (try prepare_next(store)) return true;
            try Store.Allocation.release_surplus(store);
            if (try Store.Checkpoint.install(store)) return true;
            if (Store.Checkpoint.is_due(store)) {
                try Store.Checkpoint.write(store, store.maintenance.buffer);
                return true;
            }
            if (is_out_of_space) store.recycle.yield_count = 0;
            if (try Store.Recycle.step(store)) return true;
            if (Store.TrimScan.step(store)) return true;
            // Report this only now, because the steps above can free space.
            if (is_out_of_space) return if (Store.Merge.step(store)) true else error.NoSpace;
            if (Store.Summaries.step(store)) return true;
            // A usage pass can take one step for each segment, and the tasks below visit all of them.
            if (store.usage_scan.generation != 0) return Store.UsageScan.step(store);
            if (try rebuild_index(store)) return true;
            if (try Store.Recycle.shrink(store, try Store.Allocation.spares_max(store))) return true;
            // A file that cannot be erased must not block the work below. The next pass tries again.
            if (Store.Erasure.step(store) catch false) return true;
            if (Store.Audit.step(store)) return true;
            // Merges that are slower than their rate limit never pause, and a client can keep them due.
            if (Store.Scrub.is_overdue(store) and (Store.Scrub.step(store) catch false)) return true;
            if (Store.Merge.step(store)) return true;
            if (try store.reserve_file.restore()) return true;
            if (try Store.Prezero.step(store)) return true;
            memory.shrink(store.maintenance.scan_buffer, limits.buffer_resident_bytes);
            Store.Reader.shrink_big(store);
            store.lock.lock();
            store.ring.shrink();
            store.lock.unlock();
            if (try Store.Scrub.step(store)) return true;
            store.recycle.yield_count = 0;
            return Store.Recycle.step(store);
        }

        /// Call once the threads have stopped. Best effort: the next start scans what stays unsealed.
        pub fn seal_all(store: *Store) void {
            while (store.segments.oldest_closed()) |file_id| {
                Store.Allocation.release_tail(store, &store.segments.segments[file_id]) catch return;
                if (!(seal(store) catch return)) return;
            }
        }

        /// Writes the index file of the oldest closed segment, once the segment is fully durable.
        fn seal(store: *Store) io_layer.Error!bool {
            store.lock.lock();
            const file_id = store.segments.oldest_closed();
            store.lock.unlock();
            const segment = &store.segments.segments[file_id orelse return false];
            if (store.durable.load(.seq_cst) < segment.end_position()) return false;
            // The writer may not have switched to the next segment yet.
            if (store.written.load(.seq_cst) <= segment.end_position()) return false;
            // The flusher may still be using the file.
            store.lock.lock();
            const flushing = store.flusher.file_id == file_id;
            store.lock.unlock();
            if (flushing) return false;
            const table = &store.active_index.tables[segment.table];
            if (table.has_reached(store.options.index_table_bytes)) try Store.Allocation.release_tail(store, segment);
            try Store.SealedIndex.write(store, file_id.?, table, store.maintenance.order, store.maintenance.buffer);
            store.lock.lock();
            const file = segment.file.?;
            segment.file = null;
            segment.state = .sealed;
            store.checkpoint.sealed_since += 1;
            // An id is reused only after a checkpoint has recorded the deletion.
            if (store.streams.has_many_deleted()) store.checkpoint.requested = true;
            store.usage_scan.tail_seen = 0;
            store.lock.unlock();
            store.io.close(file);
            // The next usage pass may come only after the segment has left the page cache.
            if (store.options.merge_bytes_per_s != 0) Store.UsageScan.update(store, segment);
            store.merge.may_have_work = true;
            return true;
        }

        /// Rebuilds one corrupt index file by scanning its segment.
        fn rebuild_index(store: *Store) io_layer.Error!bool {
            const maintenance = &store.maintenance;
            store.lock.lock();
            const file_id = for (store.segments.live[0..store.segments.live_count]) |file_id| {
                const segment = &store.segments.segments[file_id];
                if (!segment.index_corrupt and !segment.needs_rescan) continue;
                const now = store.io.now_ns();
                if (segment.rebuild_ns == null) {
                    segment.rebuild_ns = now + limits.index_error_wait_ns;
                    // The mark outlasts a restart during the wait.
                    Store.Audit.mark_segment(store, segment);
                }
                if (segment.state == .sealed and now >= segment.rebuild_ns.? and !Store.Merge.is_input(store, segment)) break file_id;
            } else {
                store.lock.unlock();
                return false;
            };
            const segment = &store.segments.segments[file_id];
            segment.pins += 1;
            const is_rescan = !segment.index_corrupt;
            segment.needs_rescan = false;
            if (is_rescan) store.evict_through(segment.generation);
            store.summaries.invalidate(segment.generation);
            store.lock.unlock();
            defer store.unpin(file_id);
            defer maintenance.spare.discard_pages();

            // The active index is complete even if the segment is corrupt too.
            const is_all_read = segment.is_evicted() and try Store.Replay.fill_table(store, file_id, &maintenance.spare);
            if (is_rescan and !is_all_read and maintenance.spare.count <= (count_runs(store, segment) catch return true)) return true;
            const table = if (segment.is_evicted()) &maintenance.spare else &store.active_index.tables[segment.table];
            try Store.SealedIndex.write(store, file_id, table, maintenance.order, maintenance.buffer);
            Store.FdCache.expire(store, file_id);
            store.lock.lock();
            defer store.lock.unlock();

            segment.index_corrupt = false;
            segment.is_usage_stale = true;
            segment.witness = 0;
            // This index may have kept a merge from finding repaired batches.
            for (store.segments.live[0..store.segments.live_count]) |other| store.segments.segments[other].merge_retry_ns = 0;
            if (segment.health != .intact) Store.Audit.mark_segment(store, segment);
            Store.LostRanges.on_rebuild(store, segment, is_all_read);
            return true;
        }

        fn count_runs(store: *Store, segment: *const segments.Segment) !u32 {
            const cached = try Store.FdCache.acquire(store, .index, segment.file_id, segment.generation);
            defer Store.FdCache.release(store, cached);

            return (try Store.SealedIndex.HeaderIterator.init(store, segment.file_id, segment.generation, cached.file.?)).file.entries_count;
        }

        fn prepare_next(store: *Store) io_layer.Error!bool {
            store.lock.lock();
            if (store.next_file_id != null or !can_add_segment(store)) {
                store.lock.unlock();
                return false;
            }
            if (store.segments.segments[store.open_file_id].is_last_possible()) {
                store.lock.unlock();
                return report_no_space(store);
            }
            const free = store.segments.first_in(.free);
            var file_id = Store.Erasure.find_reusable(store);
            // Only this thread claims free segments, so the result stays valid without the lock.
            store.lock.unlock();
            if (file_id == null and !try can_create_file(store)) file_id = free orelse return report_no_space(store);
            const is_new = file_id == null;
            store.lock.lock();
            file_id = file_id orelse store.segments.first_absent();
            const chosen = file_id orelse {
                store.lock.unlock();
                return report_no_space(store);
            };
            claim_file(store, chosen);
            store.lock.unlock();
            SegmentFile.prepare(store, chosen) catch |failure| {
                abandon_file(store, chosen, is_new);
                if (failure != error.NoSpace) return failure;
                // The partition log never uses the reserve, which is needed to free the disk.
                if (store.options.which == .log) return report_no_space(store);
                return try store.reserve_file.release() or report_no_space(store);
            };
            store.lock.lock();
            defer store.notify();
            defer store.lock.unlock();

            const segment = &store.segments.segments[chosen];
            const table = store.active_index.find_free().?;
            _ = store.active_index.assign(table, segment.generation, chosen, segment.first_position);
            segment.table = table;
            segment.state = .ready;
            store.next_file_id = chosen;
            store.out_of_space = false;
            return true;
        }

        /// Limits the unsealed segments that recovery must scan, and ensures a free index table.
        /// The tables of the active segment, of the next one, and of all older ones together each
        /// stay within `index_table_bytes`, except for batches that already had credit.
        fn can_add_segment(store: *Store) bool {
            if (store.segments.count_in(.closed) + 1 >= limits.segments_unsealed_max) return false;
            const generation = store.segments.segments[store.open_file_id].generation;
            while (store.active_index.size_before(generation) > store.options.index_table_bytes) {
                _ = release_table(store) orelse break;
            }
            return (store.active_index.find_free() orelse release_table(store)) != null;
        }

        /// Evicts the oldest sealed segment from the active index. Its index file has the same
        /// data.
        fn release_table(store: *Store) ?u32 {
            const live = &store.segments;
            for (live.live[0..live.live_count]) |file_id| {
                const segment = &live.segments[file_id];
                if (segment.state != .sealed or segment.table == segments.table_none) continue;
                const table = segment.table;
                store.active_index.release(table);
                segment.table = segments.table_none;
                return table;
            }
            return null;
        }

        fn claim_file(store: *Store, file_id: u32) void {
            const open = &store.segments.segments[store.open_file_id];
            const segment = store.segments.at(file_id);
            const filled = segment.filled;
            const bytes = segment.bytes;
            const stale_at_ms = segment.stale_at_ms;
            segment.* = .blank(file_id);
            segment.stale_at_ms = stale_at_ms;
            segment.state = .preparing;
            segment.generation = open.generation + 1;
            segment.first_position = open.first_position + open.bytes;
            segment.bytes = store.options.segment_bytes;
            segment.filled = if (bytes == segment.bytes) filled else 0;
        }

        /// Deletes a new file. A reused file may or may not have the new header, so it is set aside
        /// until the next recovery.
        fn abandon_file(store: *Store, file_id: u32, is_new: bool) void {
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            var deleted = false;
            if (is_new) {
                deleted = if (store.io.unlink(path)) true else |failure| failure == error.NotFound;
            }
            store.lock.lock();
            defer store.lock.unlock();

            const segment = &store.segments.segments[file_id];
            segment.* = .blank(file_id);
            if (!deleted) segment.state = .foreign;
        }

        fn report_no_space(store: *Store) bool {
            store.lock.lock();
            if (store.next_file_id != null) {
                store.lock.unlock();
                return false;
            }
            const changed = !store.out_of_space;
            store.out_of_space = true;
            // A checkpoint allows dead segments to be recycled.
            if (store.staged.load(.acquire) != store.checkpoint.position) {
                store.checkpoint.requested = true;
            }
            store.lock.unlock();
            // Producer snapshots no longer keep their segments.
            if (changed) Store.Recycle.request_pass(store);
            if (changed) store.notify();
            return false;
        }

        /// A new file needs only its initial size, because it stops growing when space is short.
        fn can_create_file(store: *Store) io_layer.Error!bool {
            if (store.options.which == .meta) return true;
            const space = try measure_space(store);
            const unallocated = store.options.segment_bytes - Store.Allocation.initial_bytes(store);
            return space.free + unallocated >= space.needed;
        }

        /// Whether a whole segment fits. Only the partition log observes the free space minimum.
        pub fn has_space(store: *Store) io_layer.Error!bool {
            if (store.options.which == .meta) return true;
            const space = try measure_space(store);
            return space.free >= space.needed;
        }

        pub const Space = struct {
            free: u64,
            /// The free space that a whole new segment requires.
            needed: u64,

            /// Compaction stops a little above `needed`, and waits for the log to return space.
            pub fn is_low(space: Space) bool {
                return space.free < 2 * space.needed;
            }
        };

        pub fn measure_space(store: *Store) io_layer.Error!Space {
            var buffer: Store.PathBuffer = undefined;
            const space = try store.io.free_space(store.path_z(&buffer));
            const needed = Store.Merge.headroom_bytes(store, space.total) + store.options.segment_bytes;
            store.lock.lock();
            defer store.lock.unlock();

            store.stats.space_required = @floatFromInt(needed);
            const result: Space = .{ .free = space.free, .needed = needed };
            store.maintenance.is_space_low = result.is_low();
            return result;
        }
    };
}

comptime {
    assert(retry_after_ns > sleep_ns_max);
}
