//! The stream table, checkpoints and metadata snapshots across restarts.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;

test "state: a deleted and recreated partition survives a kill" {
    const node = try Node.start(.{});
    defer node.destroy();

    const old_id = try node.open_stream(0);
    try node.append_all(old_id, 5, 1500, 1);
    try node.delete_stream(old_id);
    const new_id = try node.open_stream(0);
    // Enough batches to seal the segment, but too few to trigger a checkpoint.
    try node.append_all(new_id, 60, 1500, 1);
    try testing.expectEqual(0, node.log().checkpoint.count);
    try node.restart();
    try testing.expectEqual(0, node.log().corruption.count);
    try testing.expectEqual(new_id, try node.open_stream(0));
    const entry = try node.describe(new_id);
    try testing.expectEqual(60, entry.end);
}

test "state: a partition can be deleted and recreated during a checkpoint" {
    const node = try Node.start(.{});
    defer node.destroy();

    // More streams than fit in one checkpoint write.
    for (0..2500) |partition| {
        if (partition % 100 == 0) node.run_background();
        _ = try node.open_stream(@intCast(partition));
    }
    const free = 2400;
    try node.delete_stream(free);
    try node.append_all(1, 100, 1500, 1);
    try node.trim(1, 100);
    for (0..3) |_| {
        node.disk.clock_ns += 61 * std.time.ns_per_s;
        for (0..10) |_| node.run_background();
    }
    try testing.expectEqual(free, node.log().streams.free_first);
    const Recreate = struct {
        fn run(context: *anyopaque) void {
            const self: *Node = @ptrCast(@alignCast(context));
            self.disk.before_io = null;
            _ = Store.Append.delete_stream(self.log(), 2);
            _ = self.open_stream(1) catch {};
        }
    };
    node.disk.before_io = .{ .context = node, .call = Recreate.run };
    try Store.Checkpoint.write(node.log(), node.log().maintenance.buffer);
    const checkpoints = node.log().checkpoint.count;
    node.run_background();
    try testing.expectEqual(checkpoints + 1, node.log().checkpoint.count);
    try node.restart();
    try testing.expectEqual(null, node.log().streams.get(2));
    try testing.expectEqual(free, try node.open_stream(1));
    for (2..2500) |partition| {
        if (partition + 1 == free) continue;
        try testing.expectEqual(partition + 1, try node.open_stream(@intCast(partition)));
    }
}

test "state: a checkpoint swap left unsynced by a kill is synced before the spare is reused (seeds 0 to 19)" {
    for (0..20) |seed| {
        const node = try Node.start(.{});
        defer node.destroy();

        node.disk.prng = .init(seed);
        const id = try node.open_stream(0);
        for (0..2) |_| {
            try node.append_all(id, 20, 1500, 1);
            node.disk.clock_ns += 61 * std.time.ns_per_s;
            node.run_background();
        }
        // Both checkpoints are valid here, so recovery may read either one.
        try testing.expect(try node.dir.io.exchange("/data/log/checkpoint.new", "/data/log/checkpoint"));
        try node.restart();
        node.disk.schedule_fault(.{ .site = .sync, .fault = .power_off, .suffix = "checkpoint.new" });
        try node.append_all(id, 20, 1500, 1);
        node.disk.clock_ns += 61 * std.time.ns_per_s;
        node.run_background();
        try testing.expectEqual(0, node.disk.scheduled_count);
        node.stop_stores();
        node.disk.power_failure(.subset);
        try testing.expectEqual(.ok, node.open());
        // A file that mixed blocks of two checkpoints would lose the appends between them.
        const entry = try node.describe(id);
        try testing.expectEqual(node.next[id], @as(i64, @trunc(entry.end)));
    }
}

test "state: listing streams is paginated" {
    const node = try Node.start(.{});
    defer node.destroy();

    try node.open_streams(7);
    try node.delete_stream(3);
    var names: [3]abi.StreamName = undefined;
    var page: abi.StreamPage = .{ .next = 1 };
    var found: [8]bool = @splat(false);
    while (page.next != 0) {
        try testing.expectEqual(.ok, node.log().stream_list(page.next, &names, &page));
        for (names[0..page.count]) |*name| {
            try testing.expectEqual(name.stream - 1, name.partition);
            try testing.expectEqual(@as([16]u8, @splat(1)), name.topic_id);
            found[name.stream] = true;
        }
    }
    try testing.expectEqual([_]bool{ false, true, true, false, true, true, true, true }, found);
}

test "state: a metadata snapshot replaces older ones, and a corrupt one falls back to the previous" {
    const node = try Node.start(.{});
    defer node.destroy();

    const meta = &node.dir.meta;
    var out: abi.Snapshot = undefined;
    var bytes: [100]u8 = undefined;
    try testing.expectEqual(.not_found, Store.Snapshots.read(meta, &out, &bytes));
    for ([_]u64{ 10, 20, 30 }) |index| {
        var text: [50]u8 = @splat(@intCast(index));
        for ([_]struct { u32, u32, @TypeOf(Store.Snapshots.read(meta, &out, &bytes)) }{
            .{ 20, 50, .invalid },
            .{ 0, 20, .ok },
            .{ 30, 50, .invalid },
            .{ 20, 50, .ok },
            .{ 0, 50, .busy },
        }) |part| {
            const from, const to, const expected = part;
            const status = Store.Snapshots.write(meta, .{ .request = 9, .index = index, .size = 50, .position = from }, text[from..to]);
            try testing.expectEqual(expected, status);
        }
        try testing.expect(Store.Maintenance.step(meta));
        var completions: [4]abi.Completion = undefined;
        var polled: abi.Poll = undefined;
        try testing.expectEqual(.ok, meta.poll(&polled, &completions));
        try testing.expectEqual(1, polled.completions);
        try testing.expectEqual(@backingInt(abi.CompletionKind.snapshot), completions[0].kind);
        try testing.expectEqual(0, completions[0].status);
        try testing.expectEqual(9, completions[0].request);
    }
    try testing.expectEqual(.too_small, Store.Snapshots.read(meta, &out, bytes[0..10]));
    try testing.expectEqual(50, out.bytes);
    try testing.expectEqual(.ok, Store.Snapshots.read(meta, &out, &bytes));
    try testing.expectEqual(30, out.index);
    try testing.expectEqual(30, bytes[49]);
    node.disk.flip_bit("/data/meta/snapshot-0000000000000030", 80, 1);
    try testing.expectEqual(.ok, Store.Snapshots.read(meta, &out, &bytes));
    try testing.expectEqual(20, out.index);
    try testing.expect(node.disk.names.find("/data/meta/snapshot-0000000000000010") == null);
}
