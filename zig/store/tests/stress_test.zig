//! Concurrency test on real files. Two threads append, a third reads everything back from the ring
//! and from segments, and a fourth trims, while the store's background threads run. Also intended
//! for use with ThreadSanitizer.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const data_dir = @import("../data_dir.zig");
const io_zig = @import("../../os/io.zig");
const memory = @import("../../os/memory.zig");
const store_test = @import("store_test.zig");

const DataDir = data_dir.DataDirType(io_zig.Real);
const Store = DataDir.Store;

const count = 6000;
const body = 700;

const Shared = struct {
    dir: *DataDir,
    streams: [2]u32 = @splat(0),
    appended: [2]std.atomic.Value(i64) = @splat(.init(0)),
    read: [2]std.atomic.Value(i64) = @splat(.init(0)),
    trimmed: [2]std.atomic.Value(i64) = @splat(.init(0)),
    failures: std.atomic.Value(u32) = .init(0),

    fn log(shared: *Shared) *Store {
        return &shared.dir.log;
    }

    fn append(shared: *Shared, stream_index: usize) void {
        var buffer: [1024]u8 = undefined;
        var base: i64 = 0;
        while (base < count) {
            // Appends never wait for the reader, which must see the same bytes at any lag, whether
            // they come from the ring or from a segment.
            const batch = batches.batch(&buffer, .{
                .body = body,
                .seed = @as(u64, @intCast(base)) * 2 + stream_index,
            });
            var out: abi.AppendResult = undefined;
            const status = Store.Append.append(shared.log(), .{
                .stream = shared.streams[stream_index],
                .epoch = 1,
                .needs_sync = stream_index == 0,
                .count = 1,
                .base = base,
                .high_watermark = base,
                .bytes = batch,
            }, &out);
            switch (status) {
                .ok => base += 1,
                .full => std.Thread.yield() catch {},
                else => {
                    _ = shared.failures.fetchAdd(1, .monotonic);
                    return;
                },
            }
            shared.appended[stream_index].store(base, .release);
        }
    }

    fn consume(shared: *Shared, bytes: []u8) void {
        var next: [2]i64 = @splat(0);
        while (next[0] < count or next[1] < count) {
            for (0..2) |stream_index| {
                const end = shared.appended[stream_index].load(.acquire);
                if (next[stream_index] == end) continue;
                const actual = shared.read_once(stream_index, next[stream_index], end, bytes) orelse {
                    _ = shared.failures.fetchAdd(1, .monotonic);
                    return;
                };
                next[stream_index] = actual;
                shared.read[stream_index].store(actual, .release);
            }
        }
    }

    fn read_once(shared: *Shared, stream_index: usize, offset: i64, end: i64, bytes: []u8) ?i64 {
        const request: @import("../read/tail.zig").ReadRequest = .{
            .stream = shared.streams[stream_index],
            .offset = offset,
            .limit = end,
            .bytes_max = 1 << 16,
            .min_one_batch = true,
        };
        var result: abi.ReadResult = undefined;
        // Send about a third of the reads to the reader threads, even if the data is in the ring.
        if (@rem(offset, 3) != 0) {
            const status = Store.Tail.read(shared.log(), request, bytes, &result);
            if (status == .ok) return shared.compare(stream_index, offset, bytes[0..result.bytes]);
            if (status != .cold) return null;
        }
        if (Store.Reader.submit(shared.log(), .read, 1, request, .timestamp, 0) != .ok) return null;
        while (true) {
            var poll: abi.Poll = undefined;
            var completions: [1]abi.Completion = undefined;
            if (shared.log().poll(&poll, &completions) != .ok) return null;
            if (poll.completions == 0) {
                std.Thread.yield() catch {};
                continue;
            }
            const done = &completions[0];
            if (done.kind != 1) continue;
            if (Store.Reader.take_slot(shared.log(), done.slot, bytes) != .ok) return null;
            if (done.status != 0) return null;
            return shared.compare(stream_index, offset, bytes[0..done.bytes]);
        }
    }

    fn compare(_: *Shared, stream_index: usize, offset: i64, bytes: []const u8) ?i64 {
        var at: usize = 0;
        var base = offset;
        while (at < bytes.len) : (base += 1) {
            var buffer: [1024]u8 = undefined;
            const expected = batches.batch(&buffer, .{
                .body = body,
                .seed = @as(u64, @intCast(base)) * 2 + stream_index,
            });
            std.mem.writeInt(i64, expected[0..8], base, .big);
            std.mem.writeInt(u32, expected[12..16], 1, .big);
            if (bytes.len - at < expected.len) return null;
            if (!std.mem.eql(u8, expected, bytes[at..][0..expected.len])) return null;
            at += expected.len;
        }
        return if (base > offset) base else null;
    }

    fn trim(shared: *Shared) void {
        while (true) {
            var finished = true;
            for (0..2) |stream_index| {
                const read = shared.read[stream_index].load(.acquire);
                if (read < count and shared.failures.load(.monotonic) == 0) finished = false;
                const trim_offset = read - @rem(read, 500);
                if (trim_offset <= shared.trimmed[stream_index].load(.monotonic)) continue;
                var out: abi.AppendResult = undefined;
                const status = Store.Append.trim(shared.log(), shared.streams[stream_index], trim_offset, &out);
                if (status == .ok) shared.trimmed[stream_index].store(trim_offset, .monotonic);
            }
            if (finished) return;
            std.Thread.yield() catch {};
        }
    }
};

test "stress: concurrent appends, reads and trims preserve every byte" {
    var temp_dir: store_test.TempDir = .{};
    try temp_dir.init();
    defer temp_dir.remove();

    const dirs = try memory.reserve(DataDir, 1);
    defer memory.release(DataDir, dirs);

    var shared: Shared = .{ .dir = &dirs[0] };
    dirs[0].io = .{};
    dirs[0].threads = true;
    dirs[0].wall_ms = null;
    var options = store_test.options;
    options.prezero_mib_per_s = 100;
    options.flags = 1; // mapped reads of sealed segments
    var opened: abi.OpenResult = .{};
    try testing.expectEqual(.ok, dirs[0].open(temp_dir.path(), &options, &opened));
    for (&shared.streams, 0..) |*id, partition| {
        var entry: abi.StreamEntry = undefined;
        const status = Store.Append.open_stream(shared.log(), &@splat(3), @intCast(partition), &entry);
        try testing.expectEqual(.ok, status);
        id.* = entry.stream;
    }
    const bytes = try memory.reserve(u8, 1 << 20);
    defer memory.release(u8, bytes);

    const threads = [_]std.Thread{
        try std.Thread.spawn(.{ .stack_size = 1 << 20 }, Shared.append, .{ &shared, 0 }),
        try std.Thread.spawn(.{ .stack_size = 1 << 20 }, Shared.append, .{ &shared, 1 }),
        try std.Thread.spawn(.{ .stack_size = 1 << 20 }, Shared.consume, .{ &shared, bytes }),
        try std.Thread.spawn(.{ .stack_size = 1 << 20 }, Shared.trim, .{&shared}),
    };
    for (threads) |thread| thread.join();
    try testing.expectEqual(0, shared.failures.load(.monotonic));
    try testing.expectEqual(.ok, dirs[0].close(true));
    try testing.expectEqual(.ok, dirs[0].open(temp_dir.path(), &options, &opened));
    try testing.expectEqual(1, opened.boot_kind);
    for (shared.streams, 0..) |id, stream_index| {
        var entry: abi.StreamEntry = undefined;
        try testing.expectEqual(.ok, shared.log().stream_read(id, &entry));
        try testing.expectEqual(count, entry.end);
        const trimmed: f64 = @floatFromInt(shared.trimmed[stream_index].load(.monotonic));
        try testing.expectEqual(trimmed, entry.log_start);
    }
    try testing.expectEqual(.ok, dirs[0].close(true));
}

test "stress: opening a locked data directory reports the PID of the lock holder" {
    var temp_dir: store_test.TempDir = .{};
    try temp_dir.init();
    defer temp_dir.remove();

    const dirs = try memory.reserve(DataDir, 2);
    defer memory.release(DataDir, dirs);

    var opened: [2]abi.OpenResult = @splat(.{});
    for (dirs) |*dir| {
        dir.io = .{};
        dir.threads = true;
        dir.wall_ms = null;
    }
    try testing.expectEqual(.ok, dirs[0].open(temp_dir.path(), &store_test.options, &opened[0]));
    try testing.expectEqual(.locked, dirs[1].open(temp_dir.path(), &store_test.options, &opened[1]));
    try testing.expectEqual(@as(u32, @intCast(std.c.getpid())), opened[1].lock_pid);
    try testing.expectEqual(.ok, dirs[0].close(true));
    try testing.expectEqual(.ok, dirs[1].open(temp_dir.path(), &store_test.options, &opened[1]));
    try testing.expectEqual(.ok, dirs[1].close(true));
}
