//! Segment files: naming, headers, and preparing a file for a new generation.

const std = @import("std");
const frame = @import("frame.zig");
const io_layer = @import("../../os/io.zig");
const segments = @import("../segments.zig");

/// The output of a merge has this name until it is complete.
pub const merge_output_name = "merge.new";

/// `rewrite` copies this much at a time, which stays in the processor's cache.
const rewrite_bytes_max = 256 << 10;

pub fn SegmentFileType(comptime Store: type) type {
    return struct {
        pub fn header_of(store: *const Store, file_id: u32, segment: *const segments.Segment) frame.SegmentHeader {
            var header: frame.SegmentHeader = .{
                .state = if (segment.is_merged()) .merged else .log,
                .cluster_id = store.identity.cluster_id,
                .disk_id = store.identity.disk_id,
                .file_id = file_id,
                .generation = segment.generation,
                .first_position = segment.first_position,
                .segment_bytes = segment.bytes,
                .store = @backingInt(store.options.which),
            };
            header.seal();
            return header;
        }

        /// Writes and syncs both copies of the header.
        pub fn write_header(store: *Store, file: io_layer.File, header: frame.SegmentHeader) io_layer.Error!void {
            var block: [frame.segment_header_bytes]u8 align(8) = @splat(0);
            const bytes = std.mem.asBytes(&header);
            @memcpy(block[0..bytes.len], bytes);
            @memcpy(block[frame.segment_header_copy..][0..bytes.len], bytes);
            try store.io.pwrite(file, &block, 0);
            try store.io.sync(file);
        }

        /// Opens a descriptor for a sync on another thread than the writer's. Linux reports a failed
        /// write once per descriptor, so a sync on the writer's own could take an error from the writer,
        /// which would then acknowledge the lost frames.
        pub fn open_for_sync(store: *Store, file_id: u32) io_layer.Error!io_layer.File {
            var buffer: Store.PathBuffer = undefined;
            return store.io.open(store.path_of(&buffer, "{d:0>10}.seg", .{file_id}), .read_write);
        }

        /// Writes the bytes in [start, end) of a segment again, so that the next sync stores them. After
        /// a failed sync, Linux keeps them in the page cache as if they were on disk. Only for recovery.
        pub fn rewrite(store: *Store, file: io_layer.File, start: u64, end: u64) io_layer.Error!void {
            const buffer = store.reader.scratch[0..@min(store.reader.scratch_bytes, rewrite_bytes_max)];
            var at = start;
            while (at < end) {
                const count = try store.io.pread(file, buffer[0..@min(buffer.len, end - at)], at);
                if (count == 0) return;
                try store.io.pwrite(file, buffer[0..count], at);
                at += count;
            }
        }

        /// Marks a segment file as no longer part of the log.
        pub fn write_free(store: *Store, file_id: u32) io_layer.Error!void {
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            const file = try store.io.open(path, .read_write);
            defer store.io.close(file);

            var header = header_of(store, file_id, &store.segments.segments[file_id]);
            header.state = .free;
            header.seal();
            try write_header(store, file, header);
        }

        /// Durably deletes the files of a retired segment and frees its file id.
        pub fn delete(store: *Store, file_id: u32) io_layer.Error!void {
            var buffer: Store.PathBuffer = undefined;
            // The segment file goes last, because recovery finds the others through it.
            inline for (.{ "index.new", "index", "seg" }) |suffix| {
                store.io.unlink(store.path_of(&buffer, "{d:0>10}." ++ suffix, .{file_id})) catch |failure| {
                    if (failure != error.NotFound) return failure;
                };
            }
            try store.io.sync_dir(store.path_z(&buffer));
            store.lock.lock();
            defer store.lock.unlock();

            store.segments.segments[file_id] = .blank(file_id);
        }

        pub fn delete_merge_output(store: *Store) io_layer.Error!void {
            var buffer: Store.PathBuffer = undefined;
            try store.io.unlink(store.path_of(&buffer, merge_output_name, .{}));
            try store.io.sync_dir(store.path_z(&buffer));
        }

        pub const HeaderResult = union(enum) { good: frame.SegmentHeader, empty, unsupported, bad };

        /// Returns the newer of the valid header copies.
        pub fn read_header(store: *Store, file: io_layer.File) io_layer.Error!HeaderResult {
            var block: [frame.segment_header_bytes]u8 align(8) = @splat(0);
            _ = try store.io.pread(file, &block, 0);
            var best: ?frame.SegmentHeader = null;
            var unsupported = false;
            var empty: u32 = 0;
            for ([_]usize{ 0, frame.segment_header_copy }) |start| {
                const header: *const frame.SegmentHeader = @ptrCast(@alignCast(block[start..]));
                switch (header.validate()) {
                    .good => if (best == null or is_newer(header, &best.?)) {
                        best = header.*;
                    },
                    .unsupported => unsupported = true,
                    .empty => empty += 1,
                    .bad => {},
                }
            }
            if (unsupported) return .unsupported;
            if (best) |header| return .{ .good = header };
            return if (empty == 2) .empty else .bad;
        }

        /// A file's header goes from `log` to `free`, and then to a higher generation.
        fn is_newer(header: *const frame.SegmentHeader, before: *const frame.SegmentHeader) bool {
            if (header.generation != before.generation) {
                return header.generation > before.generation;
            }
            return header.state == .free and before.state == .log;
        }

        /// Allocates a free or new file and writes its header. The segment must be `preparing`.
        pub fn prepare(store: *Store, file_id: u32) io_layer.Error!void {
            const segment = &store.segments.segments[file_id];
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "{d:0>10}.seg", .{file_id});
            const file = try store.io.open(path, .create_or_open);
            errdefer store.io.close(file);

            const size = try store.io.size(file);
            const size_new = std.math.clamp(size, Store.Allocation.initial_bytes(store), segment.bytes);
            if (size != size_new) {
                errdefer store.io.unlink(path) catch {};

                if (size > segment.bytes) try store.io.truncate(file, segment.bytes);
                try store.io.allocate(file, size_new);
                segment.filled = 0;
            }
            try write_header(store, file, header_of(store, file_id, segment));
            if (size == 0) {
                var dir_buffer: Store.PathBuffer = undefined;
                try store.io.sync_dir(store.path_z(&dir_buffer));
            }
            store.lock.lock();
            defer store.lock.unlock();

            segment.set_file_size(size_new);
            segment.file = file;
        }
    };
}

/// The number in a name like 0000000012.seg; null for any other name.
pub fn parse_file_id(name: []const u8, suffix: []const u8) ?u32 {
    if (name.len != 10 + suffix.len or !std.mem.endsWith(u8, name, suffix)) return null;
    for (name[0..10]) |digit| {
        if (digit < '0' or digit > '9') return null;
    }
    return std.fmt.parseInt(u32, name[0..10], 10) catch null;
}

test "segment_file: a file name has exactly ten digits" {
    const expectEqual = std.testing.expectEqual;
    try expectEqual(12, parse_file_id("0000000012.seg", ".seg").?);
    try expectEqual(null, parse_file_id("0000000012.index", ".seg"));
    try expectEqual(null, parse_file_id("000000012.seg", ".seg"));
    try expectEqual(null, parse_file_id("00000000+1.seg", ".seg"));
    try expectEqual(null, parse_file_id("9999999999.seg", ".seg"));
}
