//! Keeps a slow volume busy between a consumer's fetches. A response is sent only after all its parts
//! are read, so the volume would idle while the consumer receives it.
//!
//! An idle reader thread continues each slow read once, by the same size, into the page cache. It stops
//! as soon as a request waits. Guarded by the store's lock.

const std = @import("std");
const ReadRequest = @import("tail.zig").ReadRequest;

/// More than the partitions of one fetch with Kafka's default sizes. The oldest makes room.
const reads_max = 64;
/// Smaller reads are rarely those of a replay.
const read_bytes_min = 256 << 10;
/// 250 MB/s. Faster reads gain little, and a cached one would only double its CPU time.
const slow_ns_per_byte = 4;

pub const Continuations = struct {
    /// Oldest first, and at most one per stream.
    reads: [reads_max]ReadRequest = undefined,
    count: u32 = 0,

    /// Takes a consumer's completed read, which ended at the offset `next`.
    pub fn record(continuations: *Continuations, query: ReadRequest, result: struct { next: i64, bytes: u32, spent_ns: u64, has_scanned: bool = false }) void {
        for (continuations.reads[0..continuations.count], 0..) |read, index| {
            if (read.stream == query.stream) break continuations.remove(index);
        }
        if (result.next >= query.limit or result.bytes == 0) return;
        if (result.bytes < read_bytes_min and !result.has_scanned) return;
        if (result.spent_ns / result.bytes < slow_ns_per_byte) return;
        if (continuations.count == reads_max) continuations.remove(0);
        var read = query;
        read.offset = result.next;
        read.bytes_max = result.bytes;
        continuations.reads[continuations.count] = read;
        continuations.count += 1;
    }

    fn remove(continuations: *Continuations, index: usize) void {
        continuations.count -= 1;
        @memmove(continuations.reads[index..continuations.count], continuations.reads[index + 1 .. continuations.count + 1]);
    }

    /// Continues one read, or returns false if there is none. The consumer's own read returns any error.
    pub fn step(comptime Store: type, store: *Store, scratch: []u8) bool {
        const continuations = &store.reader.continuations;
        var cursor: Store.Reader.Cursor = oldest: {
            store.lock.lock();
            defer store.lock.unlock();

            if (continuations.count == 0 or store.stopping.load(.seq_cst)) return false;
            defer continuations.remove(0);

            break :oldest .init(store, continuations.reads[0], scratch);
        };
        defer cursor.deinit();

        cursor.is_uncached = true;
        cursor.scans = .uncounted;
        while (cursor.query.bytes_max > 0 and !cursor.is_turn_over()) {
            cursor.query.bytes_max -|= (cursor.next() orelse break).header.length;
            if (!cursor.is_at_chunk_end()) continue;
            store.lock.lock();
            defer store.lock.unlock();

            if (store.reader.queue_count > 0) break;
        }
        return true;
    }
};

test "continuations: keeps the newest reads, one per stream" {
    var continuations: Continuations = .{};
    for (0..2 * (reads_max + 1)) |nth| continuations.record(
        .{ .stream = @intCast(nth / 2), .offset = 0, .limit = 1000, .bytes_max = 0, .min_one_batch = true },
        .{ .next = @intCast(nth), .bytes = read_bytes_min, .spent_ns = std.time.ns_per_s },
    );
    for (continuations.reads[0..continuations.count], 1..reads_max + 1) |read, id| {
        try std.testing.expect(read.stream == id and read.offset == 2 * id + 1);
    }
}
