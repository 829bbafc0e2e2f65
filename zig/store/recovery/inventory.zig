//! Determines which files belong to the log, from their names, their headers and the checkpoint.
//! Afterward, live segments are `closed` and listed in log order, and prepared but unused segments
//! are `ready`. The files that an interrupted merge left behind are deleted.

const std = @import("std");
const blocks = @import("../format/blocks.zig");
const checkpoint_file = @import("../format/checkpoint.zig");
const corruption = @import("corruption.zig");
const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");
const sealed = @import("../index/sealed.zig");
const segments = @import("../segments.zig");
const segment_file = @import("../format/segment_file.zig");

pub fn InventoryType(comptime Store: type) type {
    return struct {
        const SegmentFile = segment_file.SegmentFileType(Store);
        const OpenError = Store.OpenError;

        /// Returns the checkpoint's log position, or 0 if there is no checkpoint.
        pub fn load(store: *Store) OpenError!u64 {
            // The previous process may have ended before the name of a segment, an index, the checkpoint or
            // a snapshot was durable.
            var buffer: Store.PathBuffer = undefined;
            try store.io.sync_dir(store.path_z(&buffer));
            const has_merge_output = try find_files(store);
            const position = try Store.Checkpoint.read(store, store, restore_listed);
            try adopt_indexed(store, position orelse 0);
            try adopt_headerless(store);
            if (position) |checkpoint| {
                drop_unlisted(store, checkpoint);
            } else {
                // Without a checkpoint nothing was recycled, so every generation must be present.
                for (store.segments.live[0..store.segments.live_count], 1..) |file_id, generation| {
                    if (store.segments.segments[file_id].generation != generation) return error.Corrupt;
                }
            }
            if (has_merge_output) try SegmentFile.delete_merge_output(store);
            while (store.segments.first_in(.retired)) |file_id| try SegmentFile.delete(store, file_id);
            return position orelse 0;
        }

        /// Whether an I/O error has kept a file from being identified.
        pub fn has_unreadable_file(store: *const Store) bool {
            for (store.segments.segments[0..store.segments.file_count]) |*segment| {
                if (segment.state == .foreign and segment.health != .intact) return true;
            }
            return false;
        }

        /// Returns whether there is an incomplete merge output.
        fn find_files(store: *Store) OpenError!bool {
            const Names = struct {
                store: *Store,
                overflow: bool = false,
                has_merge_output: bool = false,

                fn add(names: *@This(), name: [:0]const u8) void {
                    if (std.mem.eql(u8, name, segment_file.merge_output_name)) names.has_merge_output = true;
                    const file_id = segment_file.parse_file_id(name, ".seg") orelse return;
                    if (file_id >= names.store.segments.segments.len) {
                        names.overflow = true;
                        return;
                    }
                    names.store.segments.at(file_id).state = .preparing;
                }
            };
            var names: Names = .{ .store = store };
            var buffer: Store.PathBuffer = undefined;
            try store.io.list(store.path_z(&buffer), &names, Names.add);
            if (names.overflow) return error.Format;
            for (0..store.segments.file_count) |file_id| try find_file(store, @intCast(file_id));
            return names.has_merge_output;
        }

        fn find_file(store: *Store, file_id: u32) OpenError!void {
            const segment = &store.segments.segments[file_id];
            if (segment.state != .preparing) return;
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            const file = try store.io.open(path, .read_write);
            defer store.io.close(file);

            segment.state = .foreign;
            const size = try store.io.size(file);
            segment.bytes = @intCast(@min(size, std.math.maxInt(u32)));
            const result: SegmentFile.HeaderResult = SegmentFile.read_header(store, file) catch |failure| unreadable: {
                if (failure != error.Io) return failure;
                segment.health = .corrupt;
                break :unreadable .bad;
            };
            switch (result) {
                .good => |header| {
                    if (!std.mem.eql(u8, &header.disk_id, &store.identity.disk_id)) return;
                    if (header.file_id != file_id) return;
                    if (header.store != @backingInt(store.options.which)) return;
                    segment.filled = segment.bytes;
                    segment.stale_at_ms = segments.unscheduled_ms;
                    if (header.state == .free) {
                        segment.state = .free;
                        return;
                    }
                    if (header.state == .merged) {
                        // It stays retired unless the checkpoint lists it.
                        segment.state = .retired;
                        segment.generation = header.generation;
                        return;
                    }
                    try add_live(store, file_id, .{
                        .file_id = file_id,
                        .generation = header.generation,
                        .first_position = header.first_position,
                        .used = 0,
                        .bytes = @intCast(header.segment_bytes),
                        .deducted = 0,
                    });
                },
                .unsupported => return error.Format,
                .empty, .bad => segment.state = .headerless,
            }
        }

        fn add_live(store: *Store, file_id: u32, listed: checkpoint_file.ListedSegment) OpenError!void {
            const segment = &store.segments.segments[file_id];
            if (segment.state == .headerless) Store.Audit.mark_segment(store, segment);
            segment.generation = listed.generation;
            segment.first_position = listed.first_position;
            const size = segment.allocated();
            segment.bytes = listed.bytes;
            segment.set_file_size(size);
            segment.merged_span = listed.merged_span;
            segment.used = frame.segment_header_bytes;
            segment.state = .ready;
            // If two files have the same generation, one was abandoned during preparation.
            if (store.segments.by_generation(listed.generation)) |other| {
                if (!try has_frames(store, file_id, listed)) return;
                store.segments.live_remove(other);
                store.segments.segments[other].state = .ready;
            }
            segment.state = .closed;
            store.segments.live_add(file_id);
        }

        fn has_frames(store: *Store, file_id: u32, listed: checkpoint_file.ListedSegment) OpenError!bool {
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            const file = store.io.open(path, .read) catch |failure| {
                return if (failure == error.NotFound) false else failure;
            };
            defer store.io.close(file);

            var block: [frame.header_bytes]u8 align(8) = @splat(0);
            _ = try store.io.pread(file, &block, frame.segment_header_bytes);
            const header = frame.as_header(&block);
            return header.is_valid(store.seed, listed.generation, frame.segment_header_bytes);
        }

        /// The checkpoint lists every live segment below its position. An unlisted file in that
        /// range is the input of a committed merge, or was prepared but never used.
        fn drop_unlisted(store: *Store, checkpoint: u64) void {
            const table = &store.segments;
            var nth: u32 = 0;
            while (nth < table.live_count) {
                const segment = &table.segments[table.live[nth]];
                if (segment.listed or segment.first_position >= checkpoint) {
                    nth += 1;
                } else {
                    segment.state = .retired;
                    table.live_remove(table.live[nth]);
                }
            }
        }

        /// Handles a segment listed in the checkpoint. If no header has its generation, it was
        /// either recycled since, or its file or header is lost.
        fn restore_listed(
            store: *Store,
            listed: checkpoint_file.ListedSegment,
        ) Store.Checkpoint.ReadError!void {
            if (store.segments.by_generation(listed.generation)) |file_id| {
                if (listed.merged_span == 0) {
                    store.segments.segments[file_id].listed = true;
                    store.segments.segments[file_id].deducted = listed.deducted != 0;
                    return;
                }
                // The last input of the merge has the same generation as the output.
                store.segments.live_remove(file_id);
                store.segments.segments[file_id].state = .retired;
            }
            if (listed.file_id >= store.segments.segments.len) return error.Corrupt;
            const segment = store.segments.at(listed.file_id);
            switch (segment.state) {
                .absent => {},
                // The file of a dead segment may have been reused since the checkpoint.
                .headerless => if (listed.deducted != 0) return,
                // The file was replaced externally, so its data is lost.
                .foreign => return add_lost(store, listed),
                .retired => if (listed.merged_span == 0 or segment.generation != listed.generation) return error.Corrupt,
                // A dead segment may have been recycled and reused since the checkpoint.
                else => return if (listed.deducted == 0) add_lost(store, listed),
            }
            add_live(store, listed.file_id, listed) catch |failure| return switch (failure) {
                error.OutOfMemory => error.OutOfMemory,
                error.Format => error.Format,
                error.Corrupt => error.Corrupt,
                else => |other| @as(io_layer.Error, @errorCast(other)),
            };
            segment.used = listed.used;
            segment.listed = true;
            segment.deducted = listed.deducted != 0;
        }

        fn add_lost(store: *Store, listed: checkpoint_file.ListedSegment) error{Corrupt}!void {
            const added = store.corruption.add(.{
                .position = listed.first_position + frame.segment_header_bytes,
                .end = listed.first_position + @max(listed.used, frame.segment_header_bytes + 1),
                .end_offset = corruption.end_unknown,
                .stream = 0,
                .segment = listed.file_id,
            });
            if (!added) return error.Corrupt;
        }

        /// Identifies sealed segments newer than the checkpoint by their index, if their header is lost.
        fn adopt_indexed(store: *Store, checkpoint: u64) OpenError!void {
            for (store.segments.segments[0..store.segments.file_count]) |*segment| {
                if (segment.state != .headerless) continue;
                const header = read_index_header(store, segment.file_id) catch |failure| {
                    if (segments.is_file_fault(failure)) continue;
                    return failure;
                };
                if (header.first_position < checkpoint or store.segments.by_generation(header.generation) != null) continue;
                const span = if (store.segments.by_generation(header.generation + 1)) |after|
                    std.math.lossyCast(u32, store.segments.segments[after].first_position -| header.first_position)
                else
                    store.options.segment_bytes;
                try add_live(store, segment.file_id, .{
                    .file_id = segment.file_id,
                    .generation = header.generation,
                    .first_position = header.first_position,
                    .used = 0,
                    .bytes = @max(span, segment.bytes, header.used),
                    .deducted = 0,
                });
            }
        }

        fn read_index_header(store: *Store, file_id: u32) Store.SealedIndex.Reader.Error!sealed.FileHeader {
            var buffer: Store.PathBuffer = undefined;
            const file = try store.io.open(store.path_of(&buffer, "{d:0>10}.index", .{file_id}), .read);
            defer store.io.close(file);

            var head = std.mem.zeroes(blocks.BlockHeader);
            _ = try store.io.pread(file, std.mem.asBytes(&head), 0);
            var reader = Store.SealedIndex.reader_of(store, file, head.generation);
            return Store.SealedIndex.file_header(&reader, store, file_id);
        }

        /// Recovers segments newer than the checkpoint whose header is lost. The first frame gives
        /// the generation, and the previous segment gives the position.
        fn adopt_headerless(store: *Store) OpenError!void {
            const table = &store.segments;
            var found = true;
            while (found) {
                found = false;
                for (0..table.file_count) |nth| {
                    const file_id: u32 = @intCast(nth);
                    if (table.segments[file_id].state != .headerless) continue;
                    const generation = try first_generation(store, file_id) orelse continue;
                    const before = table.by_generation(generation -| 1) orelse continue;
                    if (table.by_generation(generation) != null) continue;
                    const last = &table.segments[before];
                    const first_position = last.first_position + last.span();
                    // The file may be shorter than the range of positions that the segment spans.
                    const span = if (table.by_generation(generation + 1)) |after|
                        std.math.lossyCast(u32, table.segments[after].first_position -| first_position)
                    else
                        store.options.segment_bytes;
                    try add_live(store, file_id, .{
                        .file_id = file_id,
                        .generation = generation,
                        .first_position = first_position,
                        .used = 0,
                        .bytes = @max(span, table.segments[file_id].bytes),
                        .deducted = 0,
                    });
                    found = true;
                }
            }
            for (table.segments[0..table.file_count], 0..) |*segment, file_id| {
                if (segment.state != .headerless) continue;
                // A blank file is left by a crash before the header was written.
                segment.state = if (segment.health == .intact and try is_blank(store, @intCast(file_id))) .free else .foreign;
            }
        }

        fn is_blank(store: *Store, file_id: u32) OpenError!bool {
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            const file = try store.io.open(path, .read);
            defer store.io.close(file);

            return try SegmentFile.read_header(store, file) == .empty;
        }

        fn first_generation(store: *Store, file_id: u32) OpenError!?u32 {
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            const file = try store.io.open(path, .read);
            defer store.io.close(file);

            var block: [frame.header_bytes]u8 align(8) = @splat(0);
            _ = store.io.pread(file, &block, frame.segment_header_bytes) catch |failure| {
                if (failure != error.Io) return failure;
                store.segments.segments[file_id].health = .corrupt;
                return null;
            };
            const header = frame.as_header(&block);
            const generation = header.generation;
            if (!header.is_valid(store.seed, generation, frame.segment_header_bytes)) return null;
            return generation;
        }
    };
}
