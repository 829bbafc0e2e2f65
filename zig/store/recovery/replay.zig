//! Applies a segment's frames to the stream table and the index, during recovery and when an index
//! file is rebuilt.

const std = @import("std");
const assert = std.debug.assert;
const active = @import("../index/active.zig");
const corruption = @import("corruption.zig");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const segment_scan = @import("scan.zig");
const sealed = @import("../index/sealed.zig");
const segments = @import("../segments.zig");
const streams = @import("../streams.zig");

pub const Link = struct { stream: u32 = 0, length: u32 = 0 };

pub fn ReplayType(comptime Store: type) type {
    return struct {
        const Replay = @This();
        pub const Scan = segment_scan.ScanType(Store.Io);
        pub const Error = error{Corrupt};

        store: *Store,
        file_id: u32,
        scan: Scan,
        /// The checkpoint covers the frames below `from`. The log ends at `end`.
        from: u64,
        end: u64,
        /// The table to fill when rebuilding an index file. If null, runs go to the active index.
        spare: ?*active.Table = null,
        /// The previous frame.
        link: Link = .{},
        /// An I/O error hides frames after the checkpoint.
        has_hidden_frames: bool = false,
        /// There are batches after the checkpoint whose stream is deleted, or has lost its name frame.
        has_unnamed_batches: bool = false,

        /// Replays the segment's frames below `end`.
        pub fn run(replay: *Replay) Error!void {
            const segment = replay.current_segment();
            segment.used = @max(segment.used, frame.segment_header_bytes);
            defer replay.count_repaired(replay.scan.repaired);
            while (segment.first_position + replay.scan.offset < replay.end) {
                switch (replay.scan.next()) {
                    .frame => |found| {
                        const header = found.*;
                        segment.used = @max(segment.used, header.offset + header.frame_bytes());
                        try replay.apply(&header);
                    },
                    .bad => |bad| try replay.handle_invalid_range(bad.offset, bad.end),
                    .end => break,
                }
            }
        }

        fn count_repaired(replay: *Replay, delta: u32) void {
            _ = replay.store.counters.headers_repaired.fetchAdd(delta, .monotonic);
        }

        fn current_segment(replay: *const Replay) *segments.Segment {
            return &replay.store.segments.segments[replay.file_id];
        }

        fn apply(replay: *Replay, header: *const frame.Header) Error!void {
            replay.link = .{ .stream = header.stream, .length = header.length };
            switch (header.kind) {
                .batch => {
                    const head = replay.scan.payload_at(header.offset, frame.Batch.header_bytes);
                    try replay.apply_batch(header, frame.Batch.max_timestamp(head));
                },
                .padding => replay.link = .{},
                else => try replay.apply_state(header),
            }
        }

        fn apply_batch(replay: *Replay, header: *const frame.Header, max_timestamp: i64) Error!void {
            const store = replay.store;
            const segment = replay.current_segment();
            const position = segment.first_position + header.offset;
            const indexed: active.Frame = .{
                .epoch = header.epoch,
                .base = header.base,
                .count = header.count,
                .offset = header.offset,
                .bytes = header.frame_bytes(),
                .max_timestamp = max_timestamp,
            };
            if (replay.spare) |table| {
                if (table.is_full()) return error.Corrupt;
                _ = store.active_index.add_unlinked(table, header.stream, indexed);
                return;
            }
            const stream = store.streams.get(header.stream) orelse {
                if (position >= replay.from) replay.has_unnamed_batches = true;
                if (store.streams.get_any(header.stream) == null) try replay.handle_unknown_stream(header);
                // The index must list the batch, or the stream id could be reused while it exists.
                if (segment.table == segments.table_none) return;
                const table = &store.active_index.tables[segment.table];
                if (table.is_full()) return error.Corrupt;
                _ = store.active_index.add_unlinked(table, header.stream, indexed);
                return;
            };
            if (segment.table != segments.table_none) {
                if (store.active_index.tables[segment.table].is_full()) return error.Corrupt;
                store.active_index.add(segment.table, header.stream, stream, indexed);
            }
            if (position < replay.from or position < stream.log_position) return;
            stream.apply_batch(.{
                .epoch = header.epoch,
                .base = header.base,
                .count = header.count,
                .high_watermark = header.high_watermark,
                .bytes = header.frame_bytes(),
                .max_timestamp = max_timestamp,
            });
        }

        /// The stream's name frame is lost. Its id must not be reused.
        fn handle_unknown_stream(replay: *Replay, header: *const frame.Header) Error!void {
            const store = replay.store;
            const position = replay.current_segment().first_position + header.offset;
            if (!store.streams.restore_deleted(header.stream, position)) return error.Corrupt;
            try replay.add_corruption(header.offset, header.offset + header.frame_bytes(), .{});
        }

        fn apply_state(replay: *Replay, header: *const frame.Header) Error!void {
            const store = replay.store;
            const segment = replay.current_segment();
            const position = segment.first_position + header.offset;
            if (replay.spare) |table| {
                if (table.is_full()) return error.Corrupt;
                table.states[table.states_count] = header.offset;
                table.states_count += 1;
                return;
            }
            if (segment.table != segments.table_none) {
                if (store.active_index.tables[segment.table].is_full()) return error.Corrupt;
                store.active_index.add_state(segment.table, header.offset);
            }
            const known = store.streams.get_any(header.stream);
            if (position < replay.from or (known != null and position < known.?.log_position)) {
                // The checkpoint covers everything except the active index.
                if (header.kind != .truncate) return;
                if (known) |stream| store.active_index.truncate(stream, header.base);
                return;
            }
            if (header.kind == .stream) {
                const payload = replay.scan.payload_at(header.offset, header.length);
                if (frame.StreamName.of(payload, store.seed)) |name| {
                    replay.name_stream(header.stream, name);
                } else if (replay.scan.unreadable != null) replay.has_hidden_frames = true;
                return;
            }
            if (header.kind == .truncate and store.truncations.is_full()) return error.Corrupt;
            Store.Append.apply_state(store, header, position);
        }

        /// Applies a state frame with a corrupt header from the backup in its payload.
        fn apply_copy(replay: *Replay, offset: u32, copy: *const frame.StateCopy) Error!void {
            var header = std.mem.zeroes(frame.Header);
            header.kind = copy.kind;
            header.stream = copy.stream;
            header.epoch = copy.epoch;
            header.base = copy.base;
            header.offset = offset;
            header.length = @sizeOf(frame.StateCopy);
            return replay.apply_state(&header);
        }

        fn name_stream(replay: *Replay, id: u32, name: *const frame.StreamName) void {
            const store = replay.store;
            if (store.streams.get(id) != null) return;
            if (store.streams.restore(id, &name.topic_id, name.partition)) {
                store.trim_scan.reset_stream(id);
            }
        }

        /// Handles a range without a valid header. The header at `end` gives the stream and length
        /// of the frame before it. State frames can be recovered from their payload. Batches
        /// cannot, because their CRC omits the base offset and epoch.
        fn handle_invalid_range(replay: *Replay, offset: u32, end: u32) Error!void {
            const store = replay.store;
            const successor = replay.scan.header_at(end).?;
            const link: Link = .{ .stream = successor.link_stream, .length = successor.link_length };
            const is_single_frame = frame.bytes_of(link.length) == end - offset;
            if (!is_single_frame) return replay.add_corruption(offset, end, .{});
            if (link.stream == 0) {
                // A mark frame, which later marks make redundant.
                return replay.count_repaired(1);
            }
            // After a misdirected write, the payload belongs to the wrong frame too.
            if (replay.scan.is_stray(offset)) return replay.add_corruption(offset, end, .{ .link = link });
            const payload = replay.scan.payload_at(offset, link.length);
            if (frame.StreamName.of(payload, store.seed)) |name| {
                replay.count_repaired(1);
                if (replay.spare == null) replay.name_stream(link.stream, name);
                return;
            }
            if (frame.StateCopy.of(payload, store.seed)) |copy| if (copy.stream == link.stream) {
                replay.count_repaired(1);
                return replay.apply_copy(offset, copy);
            };
            if (frame.ProducerSnapshotHeader.of(payload, store.seed) != null) {
                // Producer state can be rebuilt from an older snapshot or from the batches.
                return replay.count_repaired(1);
            }
            return replay.add_corruption(offset, end, .{ .link = link, .payload = payload });
        }

        const Evidence = struct { link: Link = .{}, payload: []const u8 = "" };

        pub fn add_corruption(replay: *Replay, offset: u32, end: u32, evidence: Evidence) Error!void {
            const store = replay.store;
            const first_position = replay.current_segment().first_position;
            const is_unreadable = replay.scan.unreadable != null;
            // After the checkpoint, a later scan could not apply the state frames that it finds.
            const can_rescan = replay.spare != null or first_position + end <= replay.from;
            if (is_unreadable and !can_rescan) replay.has_hidden_frames = true;
            var range: corruption.Range = .{
                .position = first_position + offset,
                .end = first_position + end,
                .end_offset = corruption.end_unknown,
                .stream = evidence.link.stream,
                .segment = replay.file_id,
                .may_return = @intFromBool(is_unreadable and can_rescan),
            };
            if (replay.spare != null) store.lock.lock();
            defer if (replay.spare != null) store.lock.unlock();

            if (store.streams.get(evidence.link.stream)) |stream| {
                stream.set("corrupt", true);
                // Never reassign the offsets of the lost batch.
                if (replay.spare != null) {
                    range.end_offset = corruption.end_of_lost(stream.end);
                } else if (range.position >= replay.from) {
                    const before = replay.end_before(stream);
                    stream.end = @max(stream.end, guess_end(before, evidence.payload) orelse 0);
                }
            } else {
                range.stream = 0;
            }
            try Store.LostRanges.add(store, range);
        }

        /// Like `run`, for a segment whose last frame is known.
        pub fn run_to_end(replay: *Replay) Error!void {
            try replay.run();
            const used = replay.current_segment().used;
            if (!replay.scan.finished and replay.scan.offset < used) try replay.add_corruption(replay.scan.offset, used, .{});
        }

        /// The index still lists the batches that the scan misses, so their offsets must stay assigned.
        fn scan_sealed(replay: *Replay, iterator: *Store.SealedIndex.HeaderIterator) !void {
            try replay.run_to_end();
            const store = replay.store;
            const segment = replay.current_segment();
            if (store.corruption.count_within(segment.first_position, segment.end_position()) == 0) return;
            while (try iterator.next()) |header| {
                const stream = store.streams.get(header.stream) orelse {
                    replay.has_unnamed_batches = true;
                    continue;
                };
                stream.end = @max(stream.end, store.truncations.visible_end(stream.truncations, header.end, segment.first_position));
                stream.mark_unordered();
            }
        }

        /// Returns a lower bound on the stream's end offset at this point of the replay.
        fn end_before(replay: *Replay, stream: *const streams.Stream) i64 {
            const store = replay.store;
            var at_run = store.active_index.newest(stream);
            while (at_run) |ref| : (at_run = store.active_index.previous(ref)) {
                const visible = Store.Tail.visible_end(store, stream, ref);
                if (visible > ref.run.base) return visible;
            }
            return stream.log_start;
        }

        /// Returns the corrupt batch's own end offset, if the batch starts where the stream ended.
        fn guess_end(first: i64, payload: []const u8) ?i64 {
            if (!frame.Batch.is_well_formed(payload)) return null;
            if (frame.Batch.base_offset(payload) != first) return null;
            const count = frame.Batch.offset_count(payload);
            if (count <= 0 or count > limits.lost_offsets_max) return null;
            return first + count;
        }

        /// Replays a sealed segment newer than the checkpoint from its index. Falls back to a scan
        /// if the order of its frames matters.
        pub fn run_sealed(replay: *Replay, iterator: *Store.SealedIndex.HeaderIterator) !void {
            const segment = replay.current_segment();
            // Producer snapshots are spread over the whole segment.
            replay.scan.expect_seeks();
            for (0..iterator.file.states_count) |nth| {
                const offset = try iterator.state(@intCast(nth));
                if (segment.first_position + offset < replay.from) continue;
                const header = replay.scan.header_at(offset) orelse return replay.scan_sealed(iterator);
                // A truncation affects only the batches before it.
                if (header.kind == .truncate) return replay.scan_sealed(iterator);
            }
            // Create and delete streams first, because batches refer to them and a name may be
            // reused. Trims and fences are monotonic, so they can be applied last.
            try replay.apply_states(iterator, .names);
            while (try iterator.next()) |header| try replay.apply_header(iterator, &header);
            try replay.apply_states(iterator, .others);
            assert(segment.used >= frame.segment_header_bytes);
        }

        fn apply_states(
            replay: *Replay,
            iterator: *Store.SealedIndex.HeaderIterator,
            which: enum { names, others },
        ) !void {
            for (0..iterator.file.states_count) |nth| {
                const offset = try iterator.state(@intCast(nth));
                if (replay.current_segment().first_position + offset < replay.from) continue;
                const header = (replay.scan.header_at(offset) orelse return error.Io).*;
                const names = header.kind == .stream or header.kind == .delete;
                if (names == (which == .names)) try replay.apply_state(&header);
            }
        }

        fn apply_header(
            replay: *Replay,
            iterator: *Store.SealedIndex.HeaderIterator,
            header: *const sealed.Header,
        ) !void {
            const store = replay.store;
            const segment = replay.current_segment();
            const stream = store.streams.get(header.stream) orelse {
                replay.has_unnamed_batches = true;
                if (store.streams.get_any(header.stream) != null) return;
                if (!store.streams.restore_deleted(header.stream, segment.first_position)) {
                    return error.Corrupt;
                }
                return replay.add_corruption(frame.segment_header_bytes, segment.used, .{});
            };
            if (stream.log_position >= segment.end_position()) return;
            const since = @max(stream.log_position, replay.from);
            if (since > segment.first_position) {
                for (0..header.entry_count) |nth| {
                    const entry = try iterator.entry(header, @intCast(nth));
                    // A run may have grown after the checkpoint copied its stream.
                    const position = segment.first_position + entry.position;
                    const end = position + entry.length;
                    if (end <= since) continue;
                    apply_range(stream, header, .{
                        .base = header.first + entry.base_delta,
                        .end = header.first + entry.base_delta + entry.extent,
                        .bytes = @intCast(end - @max(position, since)),
                        .max_timestamp = entry.max_timestamp,
                        .max_timestamp_base = header.first + entry.base_delta,
                    });
                }
                return;
            }
            apply_range(stream, header, .{
                .base = header.first,
                .end = header.end,
                .bytes = header.bytes,
                .max_timestamp = header.max_timestamp,
                .max_timestamp_base = header.max_timestamp_base,
            });
        }

        const Span = struct {
            base: i64,
            end: i64,
            bytes: u32,
            max_timestamp: i64,
            max_timestamp_base: i64,
        };

        fn apply_range(stream: *streams.Stream, header: *const sealed.Header, span: Span) void {
            const known_timestamp = stream.max_timestamp;
            stream.apply_batch(.{
                .epoch = header.epoch,
                .base = span.base,
                .count = 0,
                .high_watermark = header.high_watermark,
                .bytes = span.bytes,
                .max_timestamp = -1,
            });
            stream.end = @max(stream.end, span.end);
            if (header.overlaps != 0) stream.mark_unordered();
            if (span.max_timestamp > known_timestamp) {
                stream.max_timestamp = span.max_timestamp;
                stream.max_timestamp_base = span.max_timestamp_base;
            }
        }

        /// Scans a sealed segment into `table` to rebuild its index file. Returns false after an I/O error.
        pub fn fill_table(store: *Store, file_id: u32, table: *active.Table) !bool {
            const segment = &store.segments.segments[file_id];

            table.generation = segment.generation;
            table.file_id = file_id;
            table.first_position = segment.first_position;
            table.count = 0;
            table.states_count = 0;
            const entry = Store.FdCache.acquire(store, .segment, file_id, segment.generation) catch |failure| {
                if (!segments.is_file_fault(failure)) return failure;
                store.lock.lock();
                defer store.lock.unlock();

                Store.LostRanges.add(store, .{
                    .position = segment.first_position + frame.segment_header_bytes,
                    .end = segment.end_position(),
                    .may_return = @intFromBool(failure == error.Io),
                    .end_offset = corruption.end_unknown,
                    .stream = 0,
                    .segment = file_id,
                }) catch return error.Io;
                return failure != error.Io;
            };
            defer Store.FdCache.release(store, entry);

            var replay: Replay = .{
                .store = store,
                .file_id = file_id,
                .scan = .{
                    .io = store.io,
                    .file = entry.file.?,
                    .seed = store.seed,
                    .generation = segment.generation,
                    .first_position = segment.first_position,
                    .bytes = segment.bytes,
                    .boot_filter = store.boot_filter(),
                    .window = segment.bytes,
                    .offset = frame.segment_header_bytes,
                    .buffer = store.maintenance.scan_buffer,
                },
                .from = 0,
                .end = segment.end_position(),
                .spare = table,
            };
            replay.run_to_end() catch return error.Io;
            return replay.scan.unreadable == null;
        }
    };
}
