//! Tests the exported calls: stale handles, invalid arguments and a directory's lifecycle. The
//! store's behavior is tested in store/tests.

const std = @import("std");
const testing = std.testing;
const abi = @import("abi.zig");
const batches = @import("../testing/batches.zig");
const store_test = @import("../store/tests/store_test.zig");

fn call(comptime name: []const u8) blk: {
    for (abi.functions) |function| {
        if (std.mem.eql(u8, function[0], name)) break :blk @TypeOf(function[2]);
    }
    unreachable;
} {
    inline for (abi.functions) |function| {
        if (comptime std.mem.eql(u8, function[0], name)) return function[2];
    }
    unreachable;
}

fn nothing() callconv(.c) void {}

test "abi: open a directory, append and read a batch, and close it" {
    var temp: store_test.TempDir = .{};
    try temp.init();
    defer temp.remove();

    var opened: abi.OpenResult = undefined;
    const path = temp.path();
    const options = store_test.options;
    try testing.expectEqual(.ok, call("dir_open")(path.ptr, path.len, &options, &opened));
    try testing.expectEqual(.ok, call("store_attach")(opened.log, &nothing));
    var entry: abi.StreamEntry = undefined;
    const topic: [16]u8 = @splat(1);
    try testing.expectEqual(.ok, call("stream_open")(opened.log, &topic, 16, 0, &entry));
    try testing.expectEqual(.invalid, call("stream_open")(opened.log, &topic, 15, 0, &entry));
    var buffer: [200]u8 = undefined;
    const batch = batches.batch(&buffer, .{ .count = 2 });
    var appended: abi.AppendResult = undefined;
    const append = call("append");
    const id = entry.stream;
    for ([_]f64{ -1, 0.5, std.math.nan(f64), std.math.inf(f64), 1 << 53 }) |base| {
        const status = append(opened.log, id, 1, 1, 2, base, 0, batch.ptr, batch.len, &appended);
        try testing.expectEqual(.invalid, status);
    }
    const log = opened.log;
    // The count and the length must match the batch header.
    try testing.expectEqual(.invalid, append(log, id, 1, 1, 3, 0, 0, batch.ptr, batch.len, &appended));
    const short = batch.len - 1;
    try testing.expectEqual(.invalid, append(log, id, 1, 1, 2, 0, 0, batch.ptr, short, &appended));
    try testing.expectEqual(.stale, append(log, id + 7, 1, 1, 2, 0, 0, batch.ptr, batch.len, &appended));
    try testing.expectEqual(.ok, append(log, id, 1, 1, 2, 0, 0, batch.ptr, batch.len, &appended));
    const producer_snapshot = call("producer_snapshot");
    for ([_]f64{ -1, 0.5, std.math.nan(f64) }) |at| {
        try testing.expectEqual(.invalid, producer_snapshot(log, id, at, &buffer, buffer.len, &appended));
    }
    try testing.expectEqual(.stale, producer_snapshot(log, id + 7, 2, &buffer, buffer.len, &appended));
    try testing.expectEqual(.ok, producer_snapshot(log, id, 2, &buffer, buffer.len, &appended));
    try testing.expectEqual(.ok, producer_snapshot(log, id, 2, &buffer, 0, &appended));
    try testing.expectEqual(.stale, call("producer_snapshot_async")(log, 1, id + 7));
    var result: abi.ReadResult = undefined;
    var bytes: [200]u8 = undefined;
    const read = call("read");
    try testing.expectEqual(.ok, read(log, id, 0, 2, 1000, 1, &bytes, bytes.len, &result));
    try testing.expectEqual(batch.len, result.bytes);
    try testing.expect(@import("../store/format/frame.zig").Batch.is_intact(bytes[0..batch.len]));
    try testing.expectEqual(.too_small, read(log, id, 0, 2, 1000, 1, &bytes, 10, &result));
    try testing.expectEqual(batch.len, result.bytes);
    // An offset past the end is absent, because another replica may have it.
    try testing.expectEqual(.absent, read(log, id, 3, 9, 1000, 1, &bytes, bytes.len, &result));
    // A batch that extends past the limit is not returned.
    try testing.expectEqual(.ok, read(log, id, 0, 1, 1000, 1, &bytes, bytes.len, &result));
    try testing.expectEqual(0, result.bytes);
    try testing.expectEqual(.stale, call("slot_take")(log, 0, &bytes, bytes.len));
    try testing.expectEqual(.ok, call("store_detach")(log));
    try testing.expectEqual(.ok, call("dir_close")(opened.dir, 1));
    // Every handle of the directory is now stale or closed.
    try testing.expectEqual(.stale, call("dir_close")(opened.dir, 1));
    try testing.expectEqual(.closed, read(log, id, 0, 1, 1000, 1, &bytes, bytes.len, &result));
    try testing.expectEqual(.closed, call("trim")(log, id, 1, &appended));
    try testing.expectEqual(.stale, call("trim")(log ^ 0x10, id, 1, &appended));
    try testing.expectEqual(.stale, call("trim")(opened.dir, id, 1, &appended));
    var reopened: abi.OpenResult = undefined;
    try testing.expectEqual(.ok, call("dir_open")(path.ptr, path.len, &options, &reopened));
    try testing.expect(reopened.log != opened.log);
    try testing.expectEqual(1, reopened.boot_kind);
    try testing.expectEqual(2, reopened.boot_count);
    try testing.expectEqual(.stale, call("trim")(log, id, 1, &appended));
    try testing.expectEqual(.ok, call("dir_close")(reopened.dir, 1));
}

test "abi: a resent batch is stored once" {
    var temp: store_test.TempDir = .{};
    try temp.init();
    defer temp.remove();

    var opened: abi.OpenResult = undefined;
    const path = temp.path();
    const options = store_test.options;
    try testing.expectEqual(.ok, call("dir_open")(path.ptr, path.len, &options, &opened));
    const log = opened.log;
    var entry: abi.StreamEntry = undefined;
    const topic: [16]u8 = @splat(1);
    try testing.expectEqual(.ok, call("stream_open")(log, &topic, 16, 0, &entry));
    const id = entry.stream;
    var buffer: [200]u8 = undefined;
    const batch = batches.batch(&buffer, .{ .count = 2 });
    const append = call("append");
    var first: abi.AppendResult = undefined;
    var second: abi.AppendResult = undefined;
    try testing.expectEqual(.invalid, append(log, id, 3, 1, 2, 0.5, 0, batch.ptr, batch.len, &first));
    try testing.expectEqual(.ok, append(log, id, 3, 1, 2, 10, 0, batch.ptr, batch.len, &first));
    try testing.expectEqual(.ok, append(log, id, 3, 1, 2, 10, 0, batch.ptr, batch.len, &second));
    try testing.expectEqual(first.log_position, second.log_position);
    // The same offset in another epoch is a different batch.
    try testing.expectEqual(.ok, append(log, id, 4, 1, 2, 10, 0, batch.ptr, batch.len, &second));
    try testing.expect(second.log_position > first.log_position);
    try testing.expectEqual(.invalid, call("truncate")(log, id, 4, -1, &first));
    try testing.expectEqual(.invalid, call("replica_read_async")(log, 1, id, 4, -1, 5, 100));
    try testing.expectEqual(.invalid, call("digest_async")(log, 1, id, 4, 0, 5, 2, 0));
    try testing.expectEqual(.invalid, call("digest_async")(log, 1, id, 4, 0, 5, 0, 64));
    try testing.expectEqual(.ok, call("dir_close")(opened.dir, 1));
}

test "abi: invalid options are rejected before any I/O" {
    var opened: abi.OpenResult = undefined;
    const path = "/nowhere/at/all";
    const dir_open = call("dir_open");
    const good = store_test.options;
    try testing.expectEqual(.not_found, dir_open(path.ptr, path.len, &good, &opened));
    inline for (.{
        .{ "log_segment_bytes", 1000 }, .{ "log_segment_bytes", 1 << 31 },
        .{ "log_segment_bytes", -1 },   .{ "meta_ring_bytes", (1 << 20) + 1 },
        .{ "streams_max", 0 },          .{ "streams_max", (1 << 20) + 1 },
        .{ "readers", 0 },              .{ "readers", 1000 },
        .{ "read_slots", 0 },           .{ "read_slot_bytes", 1000 },
        .{ "index_interval", 1 },
    }) |case| {
        var options = good;
        @field(options, case[0]) = case[1];
        try testing.expectEqual(.invalid, dir_open(path.ptr, path.len, &options, &opened));
    }
    try testing.expectEqual(.invalid, dir_open(path.ptr, 0, &good, &opened));
}
