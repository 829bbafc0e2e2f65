//! After an unclean stop, reads the tail of the partition log into the page cache, newest bytes first.
//! Each leader is about to read its partition's latest producer snapshot and the batches after it.
//! The partitions are interleaved, so that would otherwise take one read from the disk per batch.

const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const Segment = @import("../segments.zig").Segment;

/// A write that queues after a step waits for about 30 ms on a volume of 125 MiB/s.
const step_bytes_max: u32 = 4 << 20;

pub fn ReadaheadType(comptime Store: type) type {
    return struct {
        /// The next step reads the bytes before this log position.
        position: u64 = 0,
        remaining_bytes: u32 = 0,

        /// Call it after recovery. It does no I/O.
        pub fn schedule(store: *Store) void {
            const is_new = store.recovered_end == frame.segment_header_bytes;
            if (is_new or store.boot.clean or store.options.which != .log) return;
            store.readahead = .{ .position = store.recovered_end, .remaining_bytes = limits.readahead_bytes };
        }

        /// Reads one range. Returns false if none is left.
        pub fn step(store: *Store) bool {
            const readahead = &store.readahead;
            if (readahead.remaining_bytes == 0) return false;
            const segment, const end = find_next(store) orelse {
                readahead.* = .{};
                return false;
            };
            const bytes = @min(end, step_bytes_max, readahead.remaining_bytes);
            readahead.position = segment.first_position + end - bytes;
            readahead.remaining_bytes -= bytes;
            // A merged segment is in partition order. Errors are left to the reads that need the data.
            if (bytes > 0 and !segment.is_merged()) load(store, segment, .{ .offset = end - bytes, .bytes = bytes }) catch {};
            return true;
        }

        /// Returns the last segment that starts before `position`, and the file offset to read up to.
        fn find_next(store: *Store) ?struct { *const Segment, u32 } {
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            const position = store.readahead.position;
            var index = table.live_count;
            while (index > 0) : (index -= 1) {
                const segment = &table.segments[table.live[index - 1]];
                if (segment.first_position < position) return .{ segment, @min(segment.used, position - segment.first_position) };
            }
            return null;
        }

        /// Reads a range that is not empty into the page cache. Only for the maintenance thread.
        pub fn load(store: *Store, segment: *const Segment, range: struct { offset: u32, bytes: u32 }) io_layer.Error!void {
            const file = try Store.FdCache.acquire(store, .segment, segment.file_id, segment.generation);
            defer Store.FdCache.release(store, file);

            store.io.prefetch(file.file.?, range.offset, range.bytes);
            // Reading the last byte waits for the range without copying it.
            var last: [1]u8 = undefined;
            _ = try store.io.pread(file.file.?, &last, range.offset + range.bytes - 1);
        }
    };
}
