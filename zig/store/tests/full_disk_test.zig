//! Running and starting on a full disk, and the reserve file.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const faulty = @import("../../testing/io.zig");
const Node = @import("node.zig").Node;
const Status = @import("../../abi/status.zig").Status;
const Store = @import("node.zig").Store;

test "full disk: files that cannot grow on a full disk lose nothing, and writes resume later" {
    const node = try Node.start(Node.growing);
    defer node.destroy();

    const id = try node.open_stream(0);
    node.run_background();
    try node.fill_disk();
    for (0..2) |_| {
        try node.append_until_full(id);
        node.run_background();
        try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
        try node.restart();
    }
    try node.free_disk();
    try node.append_all(id, 300, 1500, 1);
    _ = try node.replay(id);
}

test "full disk: a disk that is smaller than one segment accepts writes, and reuses deleted space" {
    const node = try Node.start(.{
        .capacity = 12 << 20,
        .log_segment_bytes = 16 << 20,
        .initial_file_bytes = 2 << 20,
    });
    defer node.destroy();

    const id = try node.open_stream(0);
    node.run_background();
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    for (0..3) |_| {
        const start = node.next[id];
        try node.append_until_full(id);
        try testing.expect(node.next[id] - start > 1000);
        try node.trim(id, node.next[id]);
        node.idle();
        try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    }
}

test "full disk: a full disk rejects appends, accepts trims, and recovers automatically" {
    const node = try Node.start(.{ .capacity = 2 << 20 });
    defer node.destroy();

    const id = try node.open_stream(0);
    try node.append_until_full(id);
    node.run_background();
    var out = try node.poll(&.{});
    try testing.expectEqual(1, out.disk_state);
    try testing.expectEqual(0, out.failure);
    try testing.expectEqual(out.tail, out.durable);
    // Reads and trims still work, and the trim frees space.
    var bytes: [16 << 10]u8 = undefined;
    var result: abi.ReadResult = undefined;
    try testing.expectEqual(.ok, Store.Tail.read(node.log(), .{
        .stream = id,
        .offset = node.next[id] - 1,
        .limit = node.next[id],
        .bytes_max = 16 << 10,
        .min_one_batch = true,
    }, &bytes, &result));
    try node.trim(id, node.next[id] - 5);
    for (0..100) |_| node.run_background();
    out = try node.poll(&.{});
    try testing.expectEqual(0, out.disk_state);
    try node.append_all(id, 100, 1500, 1);
}

test "full disk: the metadata store uses the reserve on a full disk, and it is restored later" {
    const node = try Node.start(.{ .capacity = 64 << 20 });
    defer node.destroy();

    try testing.expect(node.disk.names.find("/data/reserve") != null);
    try node.fill_disk();
    const meta = &node.dir.meta;
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, Store.Append.open_stream(meta, &@splat(0), 0, &entry));
    var buffer: [16 << 10]u8 = undefined;
    for (0..200) |n| {
        var status: Status = .full;
        for (0..1000) |_| {
            status = Node.append_batch(meta, entry.stream, @intCast(n), batches.batch(&buffer, .{ .body = 1500 }));
            if (status == .ok) break;
            node.run_background();
        }
        try testing.expectEqual(.ok, status);
    }
    try testing.expect(node.disk.names.find("/data/reserve") == null);
    try node.free_disk();
    try testing.expect(node.disk.names.find("/data/reserve") != null);
}

test "full disk: the store starts on a full disk, and deleting a stream frees space" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    const live_stream = try node.open_stream(1);
    try node.append_all(id, 300, 1500, 1);
    try node.append_all(live_stream, 1, 100, 1);
    try node.fill_disk();
    for (0..3) |_| {
        try node.append_until_full(id);
        try node.restart();
        node.run_background();
        try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
    }
    const entry = try node.describe(id);
    node.next[id] = @trunc(entry.end);
    const live = (try node.stats()).segments_live;
    try node.delete_stream(id);
    for (0..10) |_| {
        node.disk.clock_ns += 2 * std.time.ns_per_s;
        node.run_background();
    }
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    try testing.expect((try node.stats()).segments_live < live);
    try node.append_all(live_stream, 100, 1500, 1);
}

test "full disk: after starting on a full disk without a reserve, writes resume once space is freed" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    try node.append_all(id, 100, 1500, 1);
    try testing.expect(try node.dir.reserve.release());
    try node.fill_disk();
    for (0..3) |_| {
        try node.restart();
        try node.append_until_full(id);
        node.run_background();
        try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
    }
    try node.free_disk();
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    try node.append_all(id, 100, 1500, 1);
    try testing.expect(node.disk.names.find("/data/reserve") != null);
}

test "full disk: deleting a stream frees space on a full disk even without a reserve" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    const live_stream = try node.open_stream(1);
    // Two checkpoints: one is in use, one is the spare.
    for (0..2) |_| {
        try node.append_all(id, 150, 1500, 1);
        node.disk.clock_ns += 61 * std.time.ns_per_s;
        node.run_background();
    }
    try testing.expect(node.disk.names.find("/data/log/checkpoint.new") != null);
    try testing.expect(try node.dir.reserve.release());
    try node.fill_disk();
    try node.append_until_full(id);
    node.run_background();
    try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
    const live = (try node.stats()).segments_live;
    try node.delete_stream(id);
    for (0..10) |_| {
        node.disk.clock_ns += 2 * std.time.ns_per_s;
        try node.fill_disk();
        node.run_background();
    }
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    try testing.expect((try node.stats()).segments_live < live);
    try node.append_all(live_stream, 10, 1500, 1);
}

test "full disk: a failure to delete the reserve is an I/O error, not a missing reserve" {
    const node = try Node.start(.{});
    defer node.destroy();

    const reserve = &node.dir.reserve;
    for ([_]faulty.Site{ .unlink, .sync_dir }) |site| {
        try testing.expect(node.disk.names.find("/data/reserve") != null);
        node.disk.schedule_fault(.{ .site = site, .fault = .io });
        try testing.expectError(error.Io, reserve.release());
        try testing.expectEqual(0, node.disk.scheduled_count);
        // The reserve is rechecked after a second and recreated if it is missing.
        node.disk.clock_ns += 2 * std.time.ns_per_s;
        try testing.expect(try reserve.restore());
    }
    try testing.expect(try reserve.release());
    try testing.expect(!try reserve.release());
}

test "full disk: startup reports an I/O error, not a full disk, if it cannot delete the reserve" {
    const node = try Node.create(.{});
    defer node.destroy();

    // Run out of space at the metadata segment, after the log segment and reserve are created.
    node.disk.schedule_fault(.{ .site = .allocate, .fault = .no_space, .nth = 1, .suffix = ".seg" });
    node.disk.schedule_fault(.{ .site = .unlink, .fault = .io, .suffix = "reserve" });
    try testing.expectEqual(.io, node.open());
    try testing.expectEqual(0, node.disk.scheduled_count);
    try testing.expectEqual(.ok, node.open());
}

test "full disk: a trim or deletion frees space after any number of trims, fences and new streams" {
    for ([_]bool{ false, true }) |is_deletion| {
        const node = try Node.start(.{ .capacity = 4 << 20 });
        defer node.destroy();

        try node.open_streams(2);
        try node.append_until_full(1);
        node.run_background();
        var appended: abi.AppendResult = undefined;
        var entry: abi.StreamEntry = undefined;
        for (1..200) |nth| {
            _ = Store.Append.trim(node.log(), 2, @intCast(nth), &appended);
            _ = Store.Append.fence(node.log(), 2, @intCast(nth), &appended);
            _ = Store.Append.open_stream(node.log(), &@splat(2), @intCast(nth), &entry);
            _ = Store.Writer.step(node.log());
        }
        node.idle();
        try testing.expectEqual(.disk_full, node.append(2, 1500, 1));
        if (is_deletion) try node.delete_stream(1) else try node.trim(1, node.next[1]);
        node.idle();
        try testing.expectEqual(.ok, node.append(2, 1500, 1));
        try node.restart();
        if (!is_deletion) try testing.expectEqual(@as(f64, @floatFromInt(node.next[1])), (try node.describe(1)).log_start);
    }
}
