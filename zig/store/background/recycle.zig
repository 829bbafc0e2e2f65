//! Recycles dead segments. A sealed segment is dead when all its batches are trimmed, truncated or
//! deleted. Each segment caches one live range as a witness, and its index is read again only when
//! that range dies.
//!
//! The latest producer snapshot of a stream with live batches also keeps its segment. The usage scan
//! counts only batches, so a merge soon replaces that segment with a file of just the snapshots.
//!
//! Recycling takes these steps:
//! 1. Deduct the segment's bytes from its streams.
//! 2. Wait for a checkpoint. It replaces the segment's state frames and persists the deduction,
//!    without which the sizes would be too high after a restart. It also makes the trims
//!    and deletions durable, so step 1 does not wait for the log, where some may always be unsynced.
//! 3. Once no reader has the segment pinned, mark its header free and sync it.
//! 4. Delete the index file. The segment file can now be reused.
//!
//! A merged or corrupt file is not fit for reuse, so after step 2 it is retired (see merge.zig).

const std = @import("std");
const assert = std.debug.assert;
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const segments = @import("../segments.zig");
const segment_file = @import("../format/segment_file.zig");

pub fn RecycleType(comptime Store: type) type {
    return struct {
        const Recycle = @This();
        const SegmentFile = segment_file.SegmentFileType(Store);

        /// The store's change and checkpoint counts at the start of the last pass.
        changes_seen: u64 = std.math.maxInt(u64),
        checkpoints_seen: u32 = 0,
        /// The generation at which the pass continues.
        generation: u32 = 0,
        is_scanning: bool = false,
        /// Steps left to lower priorities before the next pass, one for each step of the last pass.
        /// A client that trims once per pass would otherwise keep them from running.
        yield_count: u32 = 0,

        /// Examines or recycles one segment. Returns false if there is nothing to do.
        pub fn step(store: *Store) io_layer.Error!bool {
            const recycle = &store.recycle;
            // A trim scan in progress is counting the trimmed bytes in these segments.
            if (store.trim_scan.generation != 0) return false;
            if (!recycle.is_scanning) {
                if (recycle.yield_count > 0) {
                    recycle.yield_count -= 1;
                    return false;
                }
                const changes = store.changes.load(.acquire);
                const checkpoints = store.checkpoint.count;
                if (recycle.changes_seen == changes and recycle.checkpoints_seen == checkpoints) {
                    return false;
                }
                recycle.changes_seen = changes;
                recycle.checkpoints_seen = checkpoints;
                recycle.is_scanning = true;
                recycle.generation = 0;
            }
            recycle.yield_count += 1;
            const file_id = next_sealed(store) orelse {
                recycle.is_scanning = false;
                release_obsolete(store);
                return true;
            };
            recycle.generation = store.segments.segments[file_id].generation + 1;
            defer store.unpin(file_id);

            if (!try is_dead(store, file_id)) return true;
            const segment = &store.segments.segments[file_id];
            if (!segment.deducted) {
                // An inaccurate stream size is no reason to keep a dead segment.
                deduct_bytes(store, file_id) catch {};
                segment.deducted = true;
                segment.deducted_at = Store.Checkpoint.count_next(store);
            }
            if (segment.deducted_at >= store.checkpoint.count) {
                store.checkpoint.requested = true;
                return true;
            }
            assert(segment.end_position() <= store.checkpoint.position);
            if (claim(store, file_id) and segment.state == .recycling) try free(store, file_id);
            return true;
        }

        pub fn request_pass(store: *Store) void {
            store.recycle.changes_seen = std.math.maxInt(u64);
        }

        /// Deducts the segment's bytes from its streams, except those that the trim scan already
        /// deducted.
        fn deduct_bytes(store: *Store, file_id: u32) Store.SealedIndex.Reader.Error!void {
            const generation = store.segments.segments[file_id].generation;
            const entry = try Store.FdCache.acquire(store, .index, file_id, generation);
            defer Store.FdCache.release(store, entry);

            var iterator = try Store.SealedIndex.HeaderIterator.init(store, file_id, generation, entry.file.?);
            while (try iterator.next()) |header| {
                const deducted_to = store.trim_scan.accounts[header.stream].deducted_to;
                if (header.end <= deducted_to) continue;
                var bytes: u64 = 0;
                for (0..header.entry_count) |nth| {
                    const found = try iterator.entry(&header, @intCast(nth));
                    const end = header.first + found.base_delta + found.extent;
                    if (end > deducted_to) bytes += found.length;
                }
                store.lock.lock();
                defer store.lock.unlock();

                if (store.streams.get(header.stream)) |stream| stream.bytes -|= bytes;
            }
        }

        fn next_sealed(store: *Store) ?u32 {
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            for (table.live[table.live_from(store.recycle.generation)..table.live_count]) |file_id| {
                const segment = &table.segments[file_id];
                if (segment.state != .sealed or Store.Merge.is_input(store, segment)) continue;
                segment.pins += 1;
                return file_id;
            }
            return null;
        }

        /// Frees the deleted stream ids and truncations that no longer apply to any batch on disk.
        pub fn release_obsolete(store: *Store) void {
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            // Recovery reads the frames after the checkpoint, and all those of unsealed segments.
            var settled = store.checkpoint.position -| 1;
            for (table.segments[0..table.file_count]) |*segment| switch (segment.state) {
                .open, .closed => settled = @min(settled, segment.first_position),
                else => {},
            };
            // No batch that was deleted or truncated at or before `oldest` is still on disk. Those up
            // to `settled` may be, but only below `obsolete_end`, so not in a stream created later.
            var oldest = settled;
            var obsolete_end: u64 = 0;
            for (table.segments[0..table.file_count]) |*segment| switch (segment.state) {
                // A crash can make a retired segment live again.
                .sealed, .lost, .retired => {
                    const clean_through = @max(segment.first_position, segment.clean_through);
                    if (clean_through >= settled) continue;
                    oldest = @min(oldest, clean_through);
                    obsolete_end = @max(obsolete_end, segment.first_position + segment.span());
                },
                else => {},
            };
            store.streams.free_deleted(&.{
                .{ .through = oldest },
                .{ .from = obsolete_end + 1, .through = settled },
            });
            for (0..store.truncations.count) |index| {
                const truncation = &store.truncations.truncations[index];
                if (truncation.stream == 0 or truncation.position > oldest) continue;
                const stream = store.streams.get(truncation.stream) orelse continue;
                store.truncations.forget(&stream.truncations, oldest);
            }
        }

        fn is_dead(store: *Store, file_id: u32) io_layer.Error!bool {
            const segment = &store.segments.segments[file_id];
            {
                store.lock.lock();
                defer store.lock.unlock();

                if (segment.index_corrupt) return false;
                if (!is_corruption_dead(store, segment)) return false;
                if (segment.witness_stream != 0 and
                    is_range_live(store, segment.witness_stream, segment.witness_end)) return false;
            }
            if (segment.snapshot_witness != 0 and is_kept_by_snapshot(store, segment)) return false;
            const are_batches_dead = advance_witness(store, file_id) catch |failure| switch (failure) {
                error.Corrupt, error.Io, error.NotFound => {
                    store.lock.lock();
                    defer store.lock.unlock();

                    segment.on_index_error(failure);
                    return false;
                },
                else => |other| return other,
            };
            return are_batches_dead and !is_kept_by_snapshot(store, segment);
        }

        /// Advances `snapshot_witness`. A snapshot is only a cache, so it is given up if the disk is
        /// full, or if no merge can free and erase the rest of the segment.
        fn is_kept_by_snapshot(store: *Store, segment: *segments.Segment) bool {
            if (segment.deducted or store.out_of_space) return false;
            if (store.options.merge_bytes_per_s == 0 or store.io.now_ns() < segment.merge_retry_ns) return false;
            while (true) : (segment.snapshot_witness += 1) {
                store.lock.lock();
                defer store.lock.unlock();

                if (segment.snapshot_witness > store.streams.count) return false;
                const stream = store.streams.get(segment.snapshot_witness) orelse continue;
                if (stream.end > stream.log_start and segment.has_frame_at(stream.producer_snapshot)) return true;
            }
        }

        fn is_range_live(store: *Store, id: u32, end: i64) bool {
            const stream = store.streams.get(id) orelse return false;
            return end > stream.log_start;
        }

        /// Forgets the segment's corrupt ranges and returns true if all of them are dead.
        pub fn forget_dead_corruption(store: *Store, segment: *const segments.Segment) bool {
            store.lock.lock();
            defer store.lock.unlock();

            if (!is_corruption_dead(store, segment)) return false;
            store.corruption.forget_within(segment.first_position, segment.first_position + segment.bytes);
            return true;
        }

        /// Whether every corrupt range in the segment is trimmed or deleted.
        fn is_corruption_dead(store: *Store, segment: *const segments.Segment) bool {
            const start = segment.first_position;
            const end = start + segment.bytes;
            for (store.corruption.ranges[0..store.corruption.count]) |*range| {
                if (range.position < start or range.position >= end) continue;
                if (range.stream == 0) return false;
                const stream = store.streams.get(range.stream) orelse continue;
                if (range.end_offset > stream.log_start) return false;
            }
            return true;
        }

        /// Moves the witness to the next live range. Returns true if there is none.
        fn advance_witness(store: *Store, file_id: u32) Store.SealedIndex.Reader.Error!bool {
            const segment = &store.segments.segments[file_id];
            const entry = try Store.FdCache.acquire(store, .index, file_id, segment.generation);
            defer Store.FdCache.release(store, entry);

            var iterator = try Store.SealedIndex.HeaderIterator.init(store, file_id, segment.generation, entry.file.?);
            iterator.nth = segment.witness;
            while (try iterator.next()) |header| {
                store.lock.lock();
                defer store.lock.unlock();

                const stream = store.streams.get(header.stream) orelse continue;
                const position = segment.append_position(segment.used);
                const end = store.truncations.visible_end(stream.truncations, header.end, position);
                if (end <= header.first or end <= stream.log_start) continue;
                segment.witness = iterator.nth - 1;
                segment.witness_stream = header.stream;
                segment.witness_end = end;
                return false;
            }
            segment.witness = iterator.nth;
            segment.witness_stream = 0;
            return true;
        }

        /// Removes the segment from the live list, unless a reader also has it pinned.
        fn claim(store: *Store, file_id: u32) bool {
            store.lock.lock();
            defer store.lock.unlock();

            const segment = &store.segments.segments[file_id];
            if (segment.pins > 1) {
                request_pass(store);
                return false;
            }
            store.evict_through(segment.generation);
            store.corruption.forget_within(
                segment.first_position,
                segment.first_position + segment.bytes,
            );
            segment.state = .recycling;
            store.segments.live_remove(file_id);
            if (segment.is_merged() or segment.health != .intact) Store.Merge.retire(store, segment);
            return true;
        }

        /// Steps 3 and 4.
        pub fn free(store: *Store, file_id: u32) io_layer.Error!void {
            const segment = &store.segments.segments[file_id];
            Store.FdCache.forget(store, file_id);
            SegmentFile.write_free(store, file_id) catch |failure| {
                if (!segments.is_file_fault(failure)) return failure;
                store.lock.lock();
                defer store.lock.unlock();

                segment.health = .corrupt;
                return Store.Merge.retire(store, segment);
            };
            var buffer: Store.PathBuffer = undefined;
            try remove(store, store.path_of(&buffer, "{d:0>10}.index", .{file_id}));
            store.lock.lock();
            defer store.lock.unlock();

            segment.state = .free;
            segment.used = 0;
            segment.stale_at_ms = @min(segment.stale_at_ms, segment.erase_at_ms, segments.unscheduled_ms);
            segment.erase_at_ms = segments.never_ms;
            // A pending checkpoint may still list the segment.
            segment.freed_at = Store.Checkpoint.count_next(store);
            store.stats.segments_recycled += 1;
        }

        fn remove(store: *Store, path: [:0]const u8) io_layer.Error!void {
            store.io.unlink(path) catch |failure| {
                if (failure != error.NotFound) return failure;
            };
            var buffer: Store.PathBuffer = undefined;
            try store.io.sync_dir(store.path_z(&buffer));
        }

        /// Deletes one free segment file if there are more than `keep`.
        pub fn shrink(store: *Store, keep: u32) io_layer.Error!bool {
            store.lock.lock();
            const file_id = find_surplus(store, keep);
            store.lock.unlock();
            return delete_free(store, file_id orelse return false);
        }

        /// Returns false while the installed checkpoint lists the file, because recovery treats a
        /// missing listed file as corruption.
        pub fn delete_free(store: *Store, file_id: u32) io_layer.Error!bool {
            {
                store.lock.lock();
                defer store.lock.unlock();

                const segment = &store.segments.segments[file_id];
                assert(segment.state == .free);
                if (segment.freed_at >= store.checkpoint.count) {
                    store.checkpoint.requested = true;
                    return false;
                }
                segment.state = .recycling;
            }
            var buffer: Store.PathBuffer = undefined;
            try remove(store, store.path_of(&buffer, "{d:0>10}.seg", .{file_id}));
            store.lock.lock();
            defer store.lock.unlock();

            store.segments.segments[file_id] = .blank(file_id);
            return true;
        }

        fn find_surplus(store: *Store, keep: u32) ?u32 {
            const table = &store.segments;
            if (table.count_in(.free) <= keep) return null;
            var file_id = table.file_count;
            while (file_id > 0) {
                file_id -= 1;
                const segment = &table.segments[file_id];
                if (segment.state != .free) continue;
                if (segment.freed_at < store.checkpoint.count) return file_id;
            }
            store.checkpoint.requested = true;
            return null;
        }
    };
}
