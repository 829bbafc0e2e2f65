//! The stream table. A stream is one partition's data in a store. Entries are reserved as virtual
//! memory at open and become resident on first use. Guarded by the store's lock.

const std = @import("std");
const assert = std.debug.assert;
const limits = @import("limits.zig");
const memory = @import("../os/memory.zig");

pub const link_none: u32 = std.math.maxInt(u32);
pub const base_none: i64 = -1;
pub const base_unknown: i64 = -2;

pub const Flags = packed struct(u32) {
    used: bool = false,
    /// The id cannot be reused until no segment contains a frame of the deleted stream.
    deleted: bool = false,
    /// A batch was unreadable, and no audit has found all of them readable since.
    corrupt: bool = false,
    /// Batches were appended out of offset order. Used only in checkpoints.
    backfilled: bool = false,
    /// `bytes` includes trimmed frames until the next trim scan.
    bytes_stale: bool = false,
    unused: u27 = 0,
};

pub const Stream = extern struct {
    topic_id: [16]u8,
    partition: u32,
    flags: u32,
    /// The highest leader epoch of any batch, and the highest fence epoch.
    epoch: u32,
    fence: u32,
    log_start: i64,
    /// The log end offset.
    end: i64,
    high_watermark: i64,
    /// Total size of its frames at or above the log start offset.
    bytes: u64,
    /// Upper bound on its batches' timestamps, or -1.
    max_timestamp: i64,
    /// Base offset of the batch with that timestamp, `base_none` or `base_unknown`.
    max_timestamp_base: i64,
    /// From this offset on, log order equals offset order. An out-of-order append raises it to
    /// `end`.
    ordered_from: i64,
    /// Merges do not copy what is about to expire. The store itself expires nothing. -1: no limit.
    retention_ms: i64,
    retention_bytes: i64,
    /// During recovery, the log position that the fields above reflect. For a deleted stream, the
    /// position of its delete frame.
    log_position: u64,
    /// Log position of the latest producer snapshot, or 0. Invalid once its segment is recycled.
    producer_snapshot: u64,
    /// No batch of the stream has a lower log position. Not stored, so it is 0 after recovery.
    created_position: u64,
    /// Its newest run in the active index, valid while that table has `chain_generation`.
    chain: u32,
    chain_generation: u32,
    bucket_next: u32,
    truncations: u32,
    /// See `VerifiedOffset` in src/contracts/log/epochs.ts. Only checkpoints store it. They are never
    /// ahead of the log, so the batches that it covers are durable.
    verified_to: i64 = 0,
    verified_hash: u32 = 0,
    unused: u32 = 0,

    pub fn flag(stream: *const Stream) Flags {
        return @bitCast(stream.flags);
    }

    pub fn set(stream: *Stream, comptime name: []const u8, value: bool) void {
        var flags = stream.flag();
        @field(flags, name) = value;
        stream.flags = @bitCast(flags);
    }

    pub fn is_live(stream: *const Stream) bool {
        return stream.flag().used and !stream.flag().deleted;
    }

    /// Whether a search for `offset` can stop at the first match in log order.
    pub fn is_ordered(stream: *const Stream, offset: i64) bool {
        return offset >= stream.ordered_from;
    }

    /// Records that the frames below `end` may be in any order.
    pub fn mark_unordered(stream: *Stream) void {
        stream.ordered_from = @max(stream.ordered_from, stream.end);
    }

    pub const BatchInfo = struct {
        epoch: u32,
        base: i64,
        count: u32,
        high_watermark: i64,
        bytes: u32,
        max_timestamp: i64,
    };

    /// Applies a batch frame, on append and on replay.
    pub fn apply_batch(stream: *Stream, batch: BatchInfo) void {
        if (batch.base < stream.end) stream.mark_unordered();
        stream.epoch = @max(stream.epoch, batch.epoch);
        stream.end = @max(stream.end, batch.base + batch.count);
        stream.high_watermark = @max(stream.high_watermark, batch.high_watermark);
        stream.bytes += batch.bytes;
        if (batch.max_timestamp > stream.max_timestamp) {
            stream.max_timestamp = batch.max_timestamp;
            stream.max_timestamp_base = batch.base;
        }
    }

    pub fn apply_trim(stream: *Stream, offset: i64) void {
        if (offset <= stream.log_start) return;
        stream.log_start = offset;
        stream.end = @max(stream.end, offset);
        stream.high_watermark = @max(stream.high_watermark, offset);
        stream.set("bytes_stale", true);
        if (stream.max_timestamp_base < offset) stream.forget_timestamp();
    }

    /// Discards the offsets at or above `offset`.
    pub fn apply_truncate(stream: *Stream, offset: i64) void {
        if (offset < stream.verified_to) stream.verified_to = 0;
        if (offset >= stream.end) return;
        stream.end = @max(offset, stream.log_start);
        stream.set("bytes_stale", true);
        if (stream.max_timestamp_base >= offset) stream.forget_timestamp();
    }

    /// The batch with the maximum timestamp was removed. The next lookup searches for the new one.
    fn forget_timestamp(stream: *Stream) void {
        if (stream.log_start >= stream.end) {
            stream.max_timestamp = -1;
            stream.max_timestamp_base = base_none;
        } else if (stream.max_timestamp_base != base_none) {
            stream.max_timestamp_base = base_unknown;
        }
    }
};

comptime {
    assert(@sizeOf(Stream) == 160);
}

pub const Table = struct {
    /// Index 0 is never used: stream id 0 says "no stream".
    streams: []Stream,
    buckets: []u32,
    /// The highest id ever assigned.
    count: u32 = 0,
    live_count: u32 = 0,
    deleted_count: u32 = 0,
    free_first: u32 = 0,

    pub fn init(streams_max: u32) error{OutOfMemory}!Table {
        const streams = try memory.reserve(Stream, streams_max + 1);
        const buckets = memory.reserve(u32, std.math.ceilPowerOfTwoAssert(u32, streams_max)) catch {
            memory.release(Stream, streams);
            return error.OutOfMemory;
        };
        return .{ .streams = streams, .buckets = buckets };
    }

    pub fn deinit(table: *Table) void {
        memory.release(Stream, table.streams);
        memory.release(u32, table.buckets);
        table.* = undefined;
    }

    fn bucket(table: *Table, topic_id: *const [16]u8, partition: u32) *u32 {
        // Topic ids are random. The multiplication spreads consecutive partition numbers.
        const low = std.mem.readInt(u64, topic_id[0..8], .little);
        const high = std.mem.readInt(u64, topic_id[8..16], .little);
        const mixed = (low ^ high ^ partition) *% 0x9e3779b97f4a7c15;
        return &table.buckets[(mixed >> 32) & (table.buckets.len - 1)];
    }

    pub fn find(table: *Table, topic_id: *const [16]u8, partition: u32) ?u32 {
        var id = table.bucket(topic_id, partition).*;
        while (id != 0) {
            const stream = &table.streams[id];
            const same = std.mem.eql(u8, &stream.topic_id, topic_id);
            if (same and stream.partition == partition) return id;
            id = stream.bucket_next;
        }
        return null;
    }

    pub fn get(table: *Table, id: u32) ?*Stream {
        if (id == 0 or id > table.count) return null;
        const stream = &table.streams[id];
        return if (stream.is_live()) stream else null;
    }

    /// Like `get`, but includes deleted streams, whose frames may still be in a segment.
    pub fn get_any(table: *Table, id: u32) ?*Stream {
        if (id == 0 or id > table.count) return null;
        const stream = &table.streams[id];
        return if (stream.flag().used) stream else null;
    }

    pub fn is_full(table: *const Table) bool {
        return table.free_first == 0 and table.count + 1 >= table.streams.len;
    }

    /// Whether deleted streams hold too much memory, or half of the ids that live streams do not use.
    pub fn has_many_deleted(table: *const Table) bool {
        if (table.deleted_count >= limits.deleted_streams_max) return true;
        return 2 * table.deleted_count >= table.streams.len - table.live_count;
    }

    /// Null when the table is full.
    pub fn create(table: *Table, topic_id: *const [16]u8, partition: u32) ?u32 {
        assert(table.find(topic_id, partition) == null);
        if (table.is_full()) return null;
        var id = table.free_first;
        if (id != 0) {
            table.free_first = table.streams[id].bucket_next;
        } else {
            table.count += 1;
            id = table.count;
        }
        table.init_entry(id, topic_id, partition);
        return id;
    }

    /// Restores a stream under its recorded id. Returns false if the id or name is unavailable.
    pub fn restore(table: *Table, id: u32, topic_id: *const [16]u8, partition: u32) bool {
        if (id == 0 or id >= table.streams.len) return false;
        if (table.get(id) != null or table.find(topic_id, partition) != null) return false;
        if (table.get_any(id) != null) table.deleted_count -= 1;
        table.count = @max(table.count, id);
        table.init_entry(id, topic_id, partition);
        return true;
    }

    /// Prevents reuse of an id while segments may still contain its frames.
    pub fn restore_deleted(table: *Table, id: u32, position: u64) bool {
        if (id == 0 or id >= table.streams.len or table.get_any(id) != null) return false;
        table.count = @max(table.count, id);
        const stream = &table.streams[id];
        stream.* = std.mem.zeroes(Stream);
        stream.flags = @bitCast(Flags{ .used = true, .deleted = true });
        stream.chain = link_none;
        stream.truncations = link_none;
        stream.log_position = position;
        table.deleted_count += 1;
        return true;
    }

    fn init_entry(table: *Table, id: u32, topic_id: *const [16]u8, partition: u32) void {
        const head = table.bucket(topic_id, partition);
        table.streams[id] = .{
            .topic_id = topic_id.*,
            .partition = partition,
            .flags = @bitCast(Flags{ .used = true }),
            .epoch = 0,
            .fence = 0,
            .log_start = 0,
            .end = 0,
            .high_watermark = 0,
            .bytes = 0,
            .max_timestamp = -1,
            .max_timestamp_base = base_none,
            .ordered_from = 0,
            .retention_ms = -1,
            .retention_bytes = -1,
            .log_position = 0,
            .producer_snapshot = 0,
            .created_position = 0,
            .chain = link_none,
            .chain_generation = 0,
            .bucket_next = head.*,
            .truncations = link_none,
        };
        head.* = id;
        table.live_count += 1;
    }

    /// The topic id and partition can be reused immediately, but the stream id cannot.
    pub fn delete(table: *Table, id: u32, position: u64) void {
        const stream = table.get(id) orelse return;
        var link = table.bucket(&stream.topic_id, stream.partition);
        while (link.* != id) link = &table.streams[link.*].bucket_next;
        link.* = stream.bucket_next;
        stream.bucket_next = 0;
        stream.set("deleted", true);
        stream.bytes = 0;
        stream.log_position = position;
        table.live_count -= 1;
        table.deleted_count += 1;
    }

    /// The log positions [from, through].
    pub const Span = struct { from: u64 = 0, through: u64 };

    /// Frees the ids of the streams that were created and deleted within one of the spans. No
    /// segment may contain their batches.
    pub fn free_deleted(table: *Table, spans: []const Span) void {
        if (table.deleted_count == 0) return;
        for (table.streams[1 .. table.count + 1], 1..) |*stream, id| {
            if (!stream.flag().used or !stream.flag().deleted) continue;
            for (spans) |span| {
                if (span.from <= stream.created_position and stream.log_position <= span.through) break;
            } else continue;
            stream.flags = 0;
            stream.bucket_next = table.free_first;
            table.free_first = @intCast(id);
            table.deleted_count -= 1;
        }
    }

    /// Rebuilds the free list after recovery.
    pub fn collect_free(table: *Table) void {
        table.free_first = 0;
        var id = table.count;
        while (id > 0) : (id -= 1) {
            const stream = &table.streams[id];
            if (stream.flag().used) continue;
            stream.bucket_next = table.free_first;
            table.free_first = id;
        }
    }
};

const testing = std.testing;

test "streams: a stream is found by its name until it is deleted" {
    var table = try Table.init(3);
    defer table.deinit();

    const topic: [16]u8 = @splat(7);
    const first = table.create(&topic, 0).?;
    const second = table.create(&topic, 1).?;
    try testing.expect(first != second);
    try testing.expectEqual(second, table.find(&topic, 1).?);
    table.delete(first, 500);
    try testing.expectEqual(null, table.find(&topic, 0));
    try testing.expectEqual(null, table.get(first));
    try testing.expect(table.get_any(first) != null);
    const recreated = table.create(&topic, 0).?;
    try testing.expect(recreated != first);
    try testing.expect(table.is_full());
    table.free_deleted(&.{ .{ .through = 499 }, .{ .from = 1, .through = 500 } });
    try testing.expect(table.is_full());
    table.free_deleted(&.{.{ .through = 500 }});
    try testing.expectEqual(first, table.create(&topic, 2).?);
    try testing.expectEqual(second, table.find(&topic, 1).?);
}

test "streams: truncation lowers the end offset, but not below the log start" {
    var table = try Table.init(1);
    defer table.deinit();

    const stream = table.get(table.create(&@splat(1), 0).?).?;
    for ([_][2]u32{ .{ 3, 0 }, .{ 3, 10 }, .{ 5, 20 }, .{ 5, 30 } }) |at| {
        stream.apply_batch(.{
            .epoch = at[0],
            .base = at[1],
            .count = 10,
            .high_watermark = 0,
            .bytes = 100,
            .max_timestamp = at[1],
        });
    }
    try testing.expectEqual(40, stream.end);
    stream.apply_truncate(50);
    try testing.expectEqual(40, stream.end);
    stream.apply_truncate(30);
    try testing.expectEqual(30, stream.end);
    try testing.expectEqual(5, stream.epoch);
    stream.apply_trim(22);
    stream.apply_truncate(10);
    try testing.expectEqual(22, stream.end);
    try testing.expectEqual(22, stream.log_start);
}
