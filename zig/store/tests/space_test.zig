//! Disk usage: recycling, spare files and preallocation.

const std = @import("std");
const testing = std.testing;
const frame = @import("../format/frame.zig");
const segment_file = @import("../format/segment_file.zig");
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;

test "space: trimmed and deleted segments are recycled, so disk usage stays flat" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    const live_stream = try node.open_stream(1);
    var bytes_before: f64 = 0;
    for (0..12) |round| {
        try node.append_all(id, 150, 1500, 1);
        try node.trim(id, node.next[id] - 20);
        for (0..10) |_| node.run_background();
        const stats = try node.stats();
        if (round == 3) bytes_before = stats.disk_bytes;
        if (round > 3) try testing.expect(stats.disk_bytes <= bytes_before + 2 * Node.segment_bytes);
    }
    try testing.expect((try node.stats()).segments_recycled > 20);
    // A single live batch pins its segment until its stream is deleted.
    try node.append_all(live_stream, 1, 100, 1);
    try node.append_all(id, 300, 1500, 1);
    try node.trim(id, node.next[id]);
    node.disk.clock_ns += 61 * std.time.ns_per_s;
    for (0..10) |_| node.run_background();
    const live_before = (try node.stats()).segments_live;
    try node.delete_stream(live_stream);
    node.disk.clock_ns += 61 * std.time.ns_per_s;
    for (0..10) |_| node.run_background();
    try testing.expect((try node.stats()).segments_live < live_before);
}

test "space: the spare pool is bounded by its option and empties when writes stop" {
    for ([_]u32{ 0, 3 }) |spares| {
        const node = try Node.start(.{ .spare_segments_max = spares });
        defer node.destroy();

        const id = try node.open_stream(0);
        node.idle();
        try node.append_all(id, 400, 1500, 1);
        node.disk.clock_ns += 15 * std.time.ns_per_s;
        try node.trim(id, 400);
        for (0..150) |_| node.run_background();
        try testing.expectEqual(spares, node.log().segments.count_in(.free));
        node.idle();
        try testing.expectEqual(2 * Node.segment_bytes, try node.file_bytes());
        try node.restart();
        try testing.expectEqual(0, node.log().corruption.count);
    }
}

test "space: files grow under load, shrink when idle, and a dead active segment is freed" {
    const node = try Node.start(Node.growing);
    defer node.destroy();

    const id = try node.open_stream(0);
    node.run_background();
    try testing.expectEqual(2 * Node.initial_bytes, try node.file_bytes());
    try node.append_all(id, 300, 1500, 1);
    try testing.expectEqual(2 << 20, try node.file_bytes());
    node.idle();
    const open = &node.log().segments.segments[node.log().open_file_id];
    try testing.expectEqual(1, open.generation);
    try testing.expect(try node.file_bytes() <= open.used + 2 * Node.initial_bytes + 4096);
    try node.restart();
    _ = try node.replay(id);
    try node.trim(id, 300);
    node.idle();
    try testing.expect(try node.file_bytes() <= 2 * Node.initial_bytes + 8192);
    try node.restart();
    try testing.expectEqual(0, node.log().corruption.count);
    try testing.expectEqual(300, node.log().end_of(id));
}

test "space: overwriting an uncached recycled segment causes no read-modify-write" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    for (0..6) |_| {
        try node.append_all(id, 150, 1500, 1);
        try node.trim(id, node.next[id] - 20);
        for (0..10) |_| node.run_background();
    }
    const recycled = (try node.stats()).segments_recycled;
    try testing.expect(recycled > 0);
    node.disk.evict();
    const before = node.disk.read_modify_writes(".seg");
    for (0..200) |_| try node.append_all(id, 1, 1500, 1);
    // Allow one read, for the partial block at the end of the previous write.
    try testing.expect(node.disk.read_modify_writes(".seg") <= before + 1);
}

test "space: the first sync of a segment also covers its unsynced header" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    try node.append_all(id, 10, 1500, 1);
    const store = node.log();
    const slot = store.next_file_id.?;
    // Simulate a kill between the header write and its sync: the durable header still says free.
    const SegmentFile = segment_file.SegmentFileType(Store);
    try SegmentFile.write_free(store, slot);
    const segment = &store.segments.segments[slot];
    const header = SegmentFile.header_of(store, slot, segment);
    for ([_]u64{ 0, frame.segment_header_copy }) |at| {
        try node.dir.io.pwrite(segment.file.?, std.mem.asBytes(&header), at);
    }
    try node.append_all(id, 50, 1500, 1);
    try testing.expectEqual(.open, segment.state);
    const ends = node.next[id];
    node.stop_stores();
    node.disk.power_failure(.none);
    try testing.expectEqual(.ok, node.open());
    const entry = try node.describe(id);
    try testing.expectEqual(@as(f64, @floatFromInt(ends)), entry.end);
}

test "space: dead segments are recycled although a trim of another stream always waits for its sync" {
    const node = try Node.start(.{});
    defer node.destroy();

    try node.open_streams(2);
    try node.append_all(1, 200, 1500, 1);
    node.idle();
    try node.delete_stream(1);
    for (1..300) |offset| {
        while (Store.Writer.step(node.log()) == .worked) {}
        try node.trim(2, @intCast(offset));
        _ = Store.Maintenance.step(node.log());
        node.disk.clock_ns += 10 * std.time.ns_per_ms;
    }
    try testing.expect((try node.stats()).segments_recycled >= 4);
}
