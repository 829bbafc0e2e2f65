//! Restores a store's state at startup.
//!
//! Recovery may discard only bytes that were never synced. The durable position is the maximum of
//! the checkpoint position, the tail in the boot record, and every frame's `mark`. An invalid frame
//! is classified as follows:
//! 1. Below the durable position, it is corruption. It stays and its range is recorded.
//! 2. Past the durable position with no valid frame after it, it is a torn tail and is discarded.
//! 3. Past the durable position with valid frames after it, it is corruption after a process crash,
//!    because writes are sequential and the page cache survived. After a power loss, any subset of
//!    the unsynced writes may survive, so it is a torn tail.
//!
//! A restart without a reboot reads the page cache, which may hold bytes that a failed sync never stored
//! and that no later sync will. So recovery writes everything past the durable position again before it
//! verifies and syncs it, and also the header of each segment that has no durable frame.
//!
//! An I/O error may pass, and the offsets of a batch that recovery misses are assigned again. So recovery
//! fails if such an error hides batches after the checkpoint that no index lists, or their stream's name.

const std = @import("std");
const assert = std.debug.assert;
const corruption = @import("corruption.zig");
const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const segment_replay = @import("replay.zig");
const segments = @import("../segments.zig");
const segment_file = @import("../format/segment_file.zig");

pub fn RecoveryType(comptime Store: type) type {
    return struct {
        const Recovery = @This();
        const SegmentFile = segment_file.SegmentFileType(Store);
        const Replay = Store.Replay;
        const Scan = Replay.Scan;
        const OpenError = Store.OpenError;

        const InvalidRange = struct { position: u64, end: u64 };

        store: *Store,
        /// Frames below are covered by the checkpoint.
        checkpoint: u64 = 0,
        /// Everything below is durable.
        durable: u64 = 0,
        /// The position after the last valid frame.
        end: u64 = 0,
        /// The highest position where a read failed.
        unreadable: u64 = 0,
        invalid_ranges: [limits.corrupt_ranges_max]InvalidRange = undefined,
        invalid_count: u32 = 0,
        link: segment_replay.Link = .{},
        /// The last segment ends with its padding frame.
        padded: bool = false,
        /// The flags of `Replay`, for all segments so far.
        has_hidden_frames: bool = false,
        has_unnamed_batches: bool = false,

        pub fn run(store: *Store) OpenError!void {
            const recovery = std.heap.page_allocator.create(Recovery) catch return error.OutOfMemory;
            defer std.heap.page_allocator.destroy(recovery);

            recovery.* = .{ .store = store };
            recovery.checkpoint = try Store.Inventory.load(store);
            if (store.segments.live_count == 0) {
                return if (Store.Inventory.has_unreadable_file(store)) error.Io else recovery.open_first();
            }
            try recovery.load_indexes();
            recovery.durable = @max(store.boot.previous_tail, recovery.checkpoint);
            if (store.boot.clean) {
                recovery.end = recovery.durable;
            } else {
                try recovery.find_end();
                try recovery.store_tail();
                try recovery.discard_torn_tail();
            }
            try recovery.replay_all();
            try recovery.check_sequence();
            try recovery.check_files();
            recovery.bound_corruption();
            try recovery.finish();
        }

        /// A segment with a valid index file does not need to be scanned.
        fn load_indexes(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            for (table.live[0..table.live_count]) |file_id| {
                const segment = &table.segments[file_id];
                if (recovery.load_index(file_id)) {
                    segment.state = .sealed;
                    continue;
                } else |failure| switch (failure) {
                    error.NotFound, error.Corrupt, error.Io => {},
                    else => |other| return other,
                }
                try recovery.open_file(file_id);
            }
        }

        /// Records the segments after the checkpoint that have left no trace. Fails if a file that could
        /// not be identified may be one of them, or the end of the log.
        fn check_sequence(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            var is_complete = table.live_count > 0;
            for (table.live[0..table.live_count], 1..) |file_id, next| {
                const segment = &table.segments[file_id];
                if (next == table.live_count) {
                    if (segment.state != .closed or recovery.padded) is_complete = false;
                    break;
                }
                const position = @max(recovery.checkpoint, segment.first_position + segment.span());
                const end = table.segments[table.live[next]].first_position;
                if (position >= end) continue;
                is_complete = false;
                try Store.LostRanges.add(store, .{ .position = position, .end = end, .end_offset = corruption.end_unknown, .stream = 0, .segment = file_id });
            }
            if (!is_complete and Store.Inventory.has_unreadable_file(store)) return error.Io;
        }

        /// Repair trusts the indexes, so it must learn of an index whose segment is short or missing.
        fn check_files(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            for (table.live[0..table.live_count]) |file_id| {
                const segment = &table.segments[file_id];
                if (segment.state != .sealed or segment.allocated() >= segment.used) continue;
                Store.Audit.mark_segment(store, segment);
                recovery.mark_streams_corrupt(file_id) catch |failure| switch (failure) {
                    error.NotFound, error.Corrupt, error.Io => try recovery.record_lost(file_id, frame.segment_header_bytes),
                    else => |other| return other,
                };
            }
        }

        fn mark_streams_corrupt(recovery: *Recovery, file_id: u32) Store.SealedIndex.Reader.Error!void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            if (segment.deducted) return;
            const entry = try Store.FdCache.acquire(store, .index, file_id, segment.generation);
            defer Store.FdCache.release(store, entry);

            var headers = try Store.SealedIndex.HeaderIterator.init(store, file_id, segment.generation, entry.file.?);
            while (try headers.next()) |header| {
                const stream = store.streams.get(header.stream) orelse continue;
                if (header.end > stream.log_start) stream.set("corrupt", true);
            }
        }

        /// Leaves `segment.file` null if the file is missing.
        fn open_file(recovery: *Recovery, file_id: u32) OpenError!void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            segment.file = store.io.open(path, .read_write) catch |failure| {
                if (failure == error.NotFound) return;
                return failure;
            };
        }

        fn load_index(recovery: *Recovery, file_id: u32) Store.SealedIndex.Reader.Error!void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            const entry = try Store.FdCache.acquire(store, .index, file_id, segment.generation);
            defer Store.FdCache.release(store, entry);

            var iterator = try Store.SealedIndex.HeaderIterator.init(store, file_id, segment.generation, entry.file.?);
            for (0..iterator.file.corruptions_count) |nth| {
                const range = try iterator.corrupt_range(@intCast(nth));
                if (!store.corruption.add(range)) return error.Corrupt;
            }
            segment.used = iterator.file.used;
        }

        fn scan_of(recovery: *Recovery, file_id: u32, offset: u32) Scan {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            return .{
                .io = store.io,
                .file = segment.file.?,
                .seed = store.seed,
                .generation = segment.generation,
                .first_position = segment.first_position,
                .bytes = segment.bytes,
                .boot_filter = .{
                    .previous_tail = store.boot.previous_tail,
                    .previous_boot_count = @truncate(store.boot.previous_boot_count),
                },
                .window = limits.tail_window_bytes,
                .offset = offset,
                .buffer = @alignCast(store.reader.scratch[0..store.reader.scratch_bytes]),
            };
        }

        /// Scans from the durable position for the highest mark, invalid ranges and the last frame.
        fn find_end(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            recovery.end = recovery.durable;
            for (table.live[0..table.live_count]) |file_id| {
                const segment = &table.segments[file_id];
                if (segment.first_position + segment.bytes <= recovery.end) continue;
                if (segment.state == .sealed) {
                    // A sealed segment is durable even if the checkpoint predates it.
                    recovery.durable = @max(recovery.durable, segment.end_position());
                    recovery.end = @max(recovery.end, segment.end_position());
                    continue;
                }
                if (segment.file == null) continue;
                var start: u32 = frame.segment_header_bytes;
                if (recovery.end > segment.first_position + start) {
                    start = @intCast(recovery.end - segment.first_position);
                }
                var scan = recovery.scan_of(file_id, start);
                while (true) {
                    switch (scan.next()) {
                        .frame => |header| recovery.observe_frame(segment, header),
                        .bad => |bad| try recovery.add_invalid(
                            segment.first_position + bad.offset,
                            segment.first_position + bad.end,
                        ),
                        .end => break,
                    }
                }
                if (scan.unreadable) |range| recovery.unreadable = @max(recovery.unreadable, range.last);
            }
            // An unreadable block might hold acknowledged frames, so it is not a torn tail.
            if (recovery.unreadable > 0 and recovery.unreadable >= recovery.durable) return error.Io;
        }

        fn observe_frame(recovery: *Recovery, segment: *const segments.Segment, header: *const frame.Header) void {
            const position = segment.first_position + header.offset;
            recovery.end = position + header.frame_bytes();
            if (header.mark == frame.mark_none) return;
            recovery.durable = @max(recovery.durable, position -| header.mark);
        }

        fn add_invalid(recovery: *Recovery, position: u64, end: u64) OpenError!void {
            if (recovery.invalid_count == recovery.invalid_ranges.len) return error.Corrupt;
            recovery.invalid_ranges[recovery.invalid_count] = .{ .position = position, .end = end };
            recovery.invalid_count += 1;
        }

        /// Makes the bytes between the durable position and the last frame durable. From here on, the
        /// page cache and the disk agree about them, whatever is evicted.
        fn store_tail(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            for (table.live[0..table.live_count]) |file_id| {
                const segment = &table.segments[file_id];
                const file = segment.file orelse continue;
                const durable = recovery.durable -| segment.first_position;
                const start = if (durable > frame.segment_header_bytes) durable else 0;
                try SegmentFile.rewrite(store, file, start, @min(recovery.end -| segment.first_position, segment.bytes));
                try store.io.sync_data(file);
            }
        }

        /// Sets the end of the log by applying the rules at the top of this file.
        fn discard_torn_tail(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            try recovery.check_payloads();
            std.mem.sort(InvalidRange, recovery.invalid_ranges[0..recovery.invalid_count], {}, starts_earlier);
            for (recovery.invalid_ranges[0..recovery.invalid_count]) |bad| {
                if (bad.position < recovery.durable) continue;
                if (recovery.has_valid_frame_after(bad.end) and !store.boot.power_loss) continue;
                store.torn_bytes += recovery.end - bad.position;
                recovery.end = bad.position;
                break;
            }
            // The positions of synced frames are never reused, even if the frames are lost.
            recovery.end = @max(recovery.end, recovery.durable);
        }

        fn starts_earlier(_: void, a: InvalidRange, b: InvalidRange) bool {
            return a.position < b.position;
        }

        /// Whether a good frame lies between `position` and the end.
        fn has_valid_frame_after(recovery: *const Recovery, position: u64) bool {
            var at = position;
            for (recovery.invalid_ranges[0..recovery.invalid_count]) |bad| {
                if (bad.position > at) return true;
                at = @max(at, bad.end);
            }
            return at < recovery.end;
        }

        /// Past the durable position, a valid header may still have a torn payload.
        fn check_payloads(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            for (table.live[0..table.live_count]) |file_id| {
                const segment = &table.segments[file_id];
                if (segment.state == .sealed or segment.file == null) continue;
                const end = @min(recovery.end, segment.first_position + segment.bytes);
                if (end <= recovery.durable) continue;
                var start: u32 = frame.segment_header_bytes;
                if (recovery.durable > segment.first_position + start) {
                    start = @intCast(recovery.durable - segment.first_position);
                }
                var scan = recovery.scan_of(file_id, start);
                while (segment.first_position + scan.offset < end) {
                    switch (scan.next()) {
                        .frame => |found| {
                            const header = found.*;
                            const payload = scan.payload_at(header.offset, header.length);
                            if (frame.is_payload_valid(&header, payload)) continue;
                            const position = segment.first_position + header.offset;
                            try recovery.add_invalid(position, position + header.frame_bytes());
                        },
                        .bad => {},
                        .end => break,
                    }
                }
                if (scan.unreadable != null) return error.Io;
            }
        }

        /// Rebuilds the indexes and streams up to the end of the log.
        fn replay_all(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            while (table.live_count > 0) {
                const file_id = table.live[table.live_count - 1];
                const segment = &table.segments[file_id];
                if (segment.state == .sealed or segment.first_position < recovery.end) break;
                // Prepared but unused, or entirely within the torn tail.
                if (segment.file) |file| store.io.close(file);
                segment.file = null;
                segment.state = .ready;
                table.live_remove(file_id);
            }
            for (table.live[0..table.live_count], 1..) |file_id, nth| {
                switch (table.segments[file_id].state) {
                    .sealed => try recovery.replay_sealed(file_id),
                    else => try recovery.replay_unsealed(file_id, nth == table.live_count),
                }
            }
        }

        /// Keeps the prepared successor of the active segment. Marks all other prepared files free,
        /// because their generations will be assigned to other files.
        fn resolve_prepared(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const open = &store.segments.segments[store.open_file_id];
            const next = recovery.find_ready(open.generation + 1, open.first_position + open.bytes);
            for (0..store.segments.file_count) |nth| {
                const file_id: u32 = @intCast(nth);
                const segment = &store.segments.segments[file_id];
                if (segment.state != .ready) continue;
                if (next == file_id) {
                    try recovery.open_file(file_id);
                    if (segment.file != null) {
                        // The writer syncs the whole file with its first group.
                        try SegmentFile.rewrite(store, segment.file.?, 0, frame.segment_header_bytes);
                        recovery.assign_table(file_id);
                        store.next_file_id = file_id;
                        continue;
                    }
                }
                try SegmentFile.write_free(store, file_id);
                segment.state = .free;
            }
        }

        fn find_ready(recovery: *Recovery, generation: u32, first_position: u64) ?u32 {
            const store = recovery.store;
            for (store.segments.segments[0..store.segments.file_count], 0..) |*segment, file_id| {
                if (segment.state != .ready or segment.generation != generation) continue;
                if (segment.first_position != first_position) continue;
                if (segment.bytes == store.options.segment_bytes) return @intCast(file_id);
            }
            return null;
        }

        fn replay_of(recovery: *Recovery, file_id: u32, scan: Scan) Replay {
            return .{
                .store = recovery.store,
                .file_id = file_id,
                .scan = scan,
                .from = recovery.checkpoint,
                .end = recovery.end,
            };
        }

        fn replay_sealed(recovery: *Recovery, file_id: u32) OpenError!void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            if (segment.end_position() <= recovery.checkpoint) return;
            store.checkpoint.sealed_since += 1;
            try recovery.open_file(file_id);
            if (segment.file == null) return recovery.record_lost(file_id, frame.segment_header_bytes);
            defer {
                store.io.close(segment.file.?);
                segment.file = null;
            }

            var replay = recovery.replay_of(file_id, recovery.scan_of(file_id, frame.segment_header_bytes));
            const entry = try Store.FdCache.acquire(store, .index, file_id, segment.generation);
            defer Store.FdCache.release(store, entry);

            var iterator = try Store.SealedIndex.HeaderIterator.init(store, file_id, segment.generation, entry.file.?);
            replay.run_sealed(&iterator) catch |failure| switch (failure) {
                error.Corrupt, error.Io => {
                    // Fall back to scanning the segment.
                    segment.index_corrupt = true;
                    replay.scan = recovery.scan_of(file_id, frame.segment_header_bytes);
                    try replay.run_to_end();
                },
                else => |other| return other,
            };
            try recovery.check_hidden(&replay, !segment.index_corrupt);
        }

        fn check_hidden(recovery: *Recovery, replay: *const Replay, has_index: bool) error{Io}!void {
            if (replay.has_hidden_frames and !has_index) return error.Io;
            if (replay.has_hidden_frames) recovery.has_hidden_frames = true;
            if (replay.has_unnamed_batches) recovery.has_unnamed_batches = true;
            if (recovery.has_hidden_frames and recovery.has_unnamed_batches) return error.Io;
        }

        fn replay_unsealed(recovery: *Recovery, file_id: u32, last: bool) OpenError!void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            if (segment.file == null) {
                segment.state = .lost;
                // It may have grown after the checkpoint.
                if (!last or recovery.end > recovery.checkpoint or !store.boot.clean) segment.used = segment.bytes;
                return recovery.record_lost(file_id, frame.segment_header_bytes);
            }
            const index = store.active_index.find_free() orelse return error.Corrupt;
            _ = store.active_index.assign(index, segment.generation, file_id, segment.first_position);
            segment.table = index;
            segment.used = frame.segment_header_bytes;
            var replay = recovery.replay_of(file_id, recovery.scan_of(file_id, frame.segment_header_bytes));
            if (!last) replay.scan.window = segment.bytes;
            try replay.run();
            recovery.link = replay.link;
            recovery.padded = replay.scan.finished;
            // Frames were written up to this offset. If another segment follows, so was the padding
            // frame.
            const written_end = if (last)
                @min(recovery.end - segment.first_position, segment.bytes)
            else
                segment.bytes;
            if (!replay.scan.finished and segment.used < written_end) {
                try replay.add_corruption(segment.used, @intCast(written_end), .{});
                segment.used = @intCast(written_end);
                recovery.link = .{};
            }
            try recovery.check_hidden(&replay, false);
            if (!last) try recovery.seal_early(file_id);
        }

        /// Records the segment from `offset` on as corrupt for all streams.
        fn record_lost(recovery: *Recovery, file_id: u32, offset: u32) OpenError!void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            const added = store.corruption.add(.{
                .position = segment.first_position + offset,
                .end = @max(segment.end_position(), segment.first_position + offset + 1),
                .end_offset = corruption.end_unknown,
                .stream = 0,
                .segment = file_id,
            });
            if (!added) return error.Corrupt;
        }

        /// Bounds the offsets of corrupt ranges, now that each stream's end is known.
        fn bound_corruption(recovery: *Recovery) void {
            const store = recovery.store;
            for (store.corruption.ranges[0..store.corruption.count]) |*range| {
                if (range.end_offset != corruption.end_unknown) continue;
                const stream = store.streams.get(range.stream) orelse continue;
                range.end_offset = corruption.end_of_lost(stream.end);
            }
        }

        /// Seals a segment now if a later one is sealed or too many are unsealed. Searches rely on
        /// the active index covering only the newest segments, and no merged ones.
        fn seal_early(recovery: *Recovery, file_id: u32) OpenError!void {
            const store = recovery.store;
            const segment_table = &store.segments;
            const first = segment_table.live_from(segment_table.segments[file_id].generation);
            for (segment_table.live[first..segment_table.live_count]) |live| {
                const other = &segment_table.segments[live];
                if (other.state == .sealed or other.is_merged()) break;
            } else if (segment_table.count_in(.closed) < limits.segments_unsealed_max) return;
            const segment = &store.segments.segments[file_id];
            const maintenance = &store.maintenance;
            const table = &store.active_index.tables[segment.table];
            try Store.SealedIndex.write(store, file_id, table, maintenance.order, maintenance.buffer);
            Store.FdCache.expire(store, file_id);
            store.active_index.release(segment.table);
            segment.table = segments.table_none;
            segment.state = .sealed;
            store.io.close(segment.file.?);
            segment.file = null;
        }

        /// Reopens the log at its end.
        fn finish(recovery: *Recovery) OpenError!void {
            const store = recovery.store;
            const table = &store.segments;
            if (table.live_count == 0) return recovery.open_first();
            const file_id = table.live[table.live_count - 1];
            const segment = &table.segments[file_id];
            const is_full = recovery.padded or
                recovery.end >= segment.first_position + segment.bytes;
            if (segment.state == .closed and segment.file != null and !is_full) {
                return recovery.open_at(file_id, @intCast(recovery.end - segment.first_position));
            }
            return recovery.open_after(segment.*);
        }

        fn open_first(recovery: *Recovery) OpenError!void {
            recovery.end = @max(recovery.end, recovery.checkpoint);
            // The checkpoint or boot record proves that there was data, but no segment is left.
            if (@max(recovery.end, recovery.store.boot.previous_tail) > frame.segment_header_bytes) {
                return error.Corrupt;
            }
            return recovery.open_new(1, 0);
        }

        /// Opens a new segment, because the last one is full, sealed or lost.
        fn open_after(recovery: *Recovery, last: segments.Segment) OpenError!void {
            var generation = last.generation + 1;
            var first_position = last.first_position + last.span();
            const bytes = recovery.store.options.segment_bytes;
            while (first_position + bytes <= recovery.end) {
                generation += 1;
                first_position += bytes;
            }
            return recovery.open_new(generation, first_position);
        }

        fn open_new(recovery: *Recovery, generation: u32, first_position: u64) OpenError!void {
            const store = recovery.store;
            const file_id = recovery.find_ready(generation, first_position) orelse
                store.segments.first_in(.free) orelse
                store.segments.first_absent() orelse
                return error.NoSpace;
            const segment = store.segments.at(file_id);
            if (segment.state == .ready) {
                try recovery.open_file(file_id);
                if (segment.file == null) return error.Corrupt;
                try SegmentFile.rewrite(store, segment.file.?, 0, frame.segment_header_bytes);
                try store.io.sync_data(segment.file.?);
            } else {
                segment.* = .blank(file_id);
                segment.state = .preparing;
                segment.generation = generation;
                segment.first_position = first_position;
                segment.bytes = store.options.segment_bytes;
                try SegmentFile.prepare(store, file_id);
            }
            store.segments.live_add(file_id);
            const start = first_position + frame.segment_header_bytes;
            if (recovery.end > start) {
                segment.used = @intCast(recovery.end - first_position);
                try recovery.record_lost(file_id, frame.segment_header_bytes);
            }
            recovery.end = @max(recovery.end, start);
            recovery.link = .{};
            return recovery.open_at(file_id, @intCast(recovery.end - first_position));
        }

        fn assign_table(recovery: *Recovery, file_id: u32) void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            if (segment.table != segments.table_none) return;
            segment.table = store.active_index.find_free().?;
            _ = store.active_index.assign(
                segment.table,
                segment.generation,
                file_id,
                segment.first_position,
            );
        }

        fn open_at(recovery: *Recovery, file_id: u32, offset: u32) OpenError!void {
            const store = recovery.store;
            const segment = &store.segments.segments[file_id];
            assert(offset >= frame.segment_header_bytes and offset % 8 == 0);
            recovery.assign_table(file_id);
            segment.state = .open;
            segment.used = offset;
            segment.ring_cursor = 0;
            store.active_index.tables[segment.table].ring_cursor = 0;
            store.active_index.tables[segment.table].boundary = offset;
            store.ring.begin(offset);
            store.open_file_id = file_id;
            store.link_stream = recovery.link.stream;
            store.link_length = recovery.link.length;
            store.recovered_end = recovery.end;
            store.staged.store(recovery.end, .seq_cst);
            store.written.store(recovery.end, .seq_cst);
            store.durable.store(recovery.end, .seq_cst);
            Store.Writer.enter(store, file_id);
            store.writer.offset = offset;
            try Store.Writer.probe_io_mode(store);
            store.writer.marked = recovery.end;
            store.streams.collect_free();
            return recovery.resolve_prepared();
        }
    };
}
