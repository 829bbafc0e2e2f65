//! Counts the writer's syncs and its direct writes. The test runs the writer's steps itself, on a simulated disk.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const data_dir = @import("../data_dir.zig");
const faulty = @import("../../testing/io.zig");
const io_choice = @import("../write/io_choice.zig");
const ReadRequest = @import("../read/tail.zig").ReadRequest;
const memory = @import("../../os/memory.zig");

const DataDir = data_dir.DataDirType(faulty.Faulty);
const Store = DataDir.Store;

const Node = struct {
    disk: faulty.Disk,
    dir: *DataDir,
    stream: u32 = 0,
    end: i64 = 0,
    may_wait: bool = false,

    fn init(node: *Node, ring_bytes: u32) !void {
        node.* = .{
            .disk = .init(testing.allocator, .{ .seed = 1 }),
            .dir = &(try memory.reserve(DataDir, 1))[0],
        };
        node.dir.io = .{ .disk = &node.disk };
        node.dir.threads = false;
        node.dir.wall_ms = null;
        var options = @import("store_test.zig").options;
        options.log_segment_bytes = 32 << 20;
        options.log_ring_bytes = ring_bytes;
        options.io_mode = @backingInt(abi.IoMode.auto);
        var opened: abi.OpenResult = .{};
        try testing.expectEqual(.ok, node.dir.open("/data", &options, &opened));
        var entry: abi.StreamEntry = undefined;
        try testing.expectEqual(.ok, Store.Append.open_stream(&node.dir.log, &@splat(9), 0, &entry));
        node.stream = entry.stream;
        _ = node.syncs_after(0);
    }

    fn deinit(node: *Node) void {
        _ = node.dir.close(true);
        memory.release(DataDir, node.dir[0..1]);
        node.disk.deinit();
    }

    /// Stages `count` batches of 64 KiB.
    fn append(node: *Node, count: u32) !void {
        var buffer: [64 << 10]u8 = undefined;
        const bytes = batches.batch(&buffer, .{ .body = buffer.len - 61 });
        for (0..count) |_| try node.append_batch(bytes);
    }

    fn append_batch(node: *Node, bytes: []const u8) !void {
        var appended: abi.AppendResult = undefined;
        try testing.expectEqual(.ok, Store.Append.append(&node.dir.log, .{
            .stream = node.stream,
            .epoch = 1,
            .needs_sync = true,
            .may_wait = node.may_wait,
            .count = 1,
            .base = node.end,
            .high_watermark = 0,
            .bytes = bytes,
        }, &appended));
        node.end += 1;
    }

    /// Advances the clock, runs the writer until it is idle, and returns how often it synced.
    fn syncs_after(node: *Node, elapsed_ms: u64) u64 {
        const store = &node.dir.log;
        const before = store.writer.counters.syncs.load(.monotonic);
        node.disk.clock_ns += elapsed_ms * std.time.ns_per_ms;
        while (Store.Writer.step(store) == .worked) {}
        return store.writer.counters.syncs.load(.monotonic) - before;
    }
};

test "writer: one sync covers a backlog of up to 16 MiB" {
    var node: Node = undefined;
    try node.init(32 << 20);
    defer node.deinit();

    try node.append(8 * 16);
    try testing.expectEqual(1, node.syncs_after(0));
    try node.append(17 * 16);
    try testing.expectEqual(2, node.syncs_after(0));
    try testing.expectEqual(node.dir.log.staged.load(.seq_cst), node.dir.log.durable.load(.seq_cst));
}

test "writer: batches that may wait start a write on request, at 256 KiB, or at the stop" {
    var node: Node = undefined;
    try node.init(32 << 20);
    defer node.deinit();

    const store = &node.dir.log;
    node.may_wait = true;
    try node.append(3);
    try testing.expectEqual(0, node.syncs_after(0));
    Store.Writer.start_write(store);
    // A later turn does not hold back the earlier one.
    try node.append(1);
    try testing.expectEqual(1, node.syncs_after(0));
    try node.append(3);
    try testing.expectEqual(0, node.syncs_after(0));
    try node.append(1);
    try testing.expectEqual(1, node.syncs_after(0));
    try node.append(1);
    try testing.expect(store.stop());
}

test "writer: a fast load turns direct, without reading a block, until a consumer falls behind" {
    var node: Node = undefined;
    try node.init(4 << 20);
    defer node.deinit();

    const store = &node.dir.log;
    const direct_bytes = &store.writer.counters.direct_bytes;
    var first_direct: i64 = 0;
    while (direct_bytes.load(.monotonic) < 2 * io_choice.lagging_bytes_min) {
        if (direct_bytes.load(.monotonic) == 0) first_direct = node.end;
        // The small group is buffered.
        for ([_]u32{ 15, 1 }) |count| {
            try node.append(count);
            _ = node.syncs_after(1);
            while (Store.Maintenance.step(store)) {}
        }
    }
    try testing.expectEqual(io_choice.window_bytes >> 16, first_direct);
    try testing.expect(node.disk.mode_changes > 16);
    try testing.expectEqual(0, node.disk.read_modify_writes(".seg"));

    const query: ReadRequest = .{ .stream = node.stream, .offset = first_direct - 1, .limit = node.end, .bytes_max = 1 << 20, .min_one_batch = true };
    var cursor: Store.Reader.Cursor = .init(store, query, store.reader.scratch);
    while (cursor.next()) |_| {}
    try testing.expectEqual(node.end, cursor.next_offset);
    cursor.deinit();
    try node.append(1);
    _ = node.syncs_after(1);
    const before = direct_bytes.load(.monotonic);
    try node.append(15);
    _ = node.syncs_after(1);
    try testing.expectEqual(before, direct_bytes.load(.monotonic));
}

test "writer: a light load syncs once per batch, and once more for the mark after 100 idle ms" {
    var node: Node = undefined;
    try node.init(32 << 20);
    defer node.deinit();

    for (0..3) |_| {
        try node.append(1);
        try testing.expectEqual(1, node.syncs_after(0));
        try testing.expectEqual(0, node.syncs_after(90));
    }
    try testing.expectEqual(1, node.syncs_after(10));
    try testing.expectEqual(node.dir.log.durable.load(.seq_cst), node.dir.log.writer.marked);
    try testing.expectEqual(0, node.syncs_after(1000));
}

test "writer: the ring frees its overhang once a large batch has left it, and no sooner" {
    // Elsewhere, freed pages can keep their content.
    if (@import("builtin").os.tag != .linux) return error.SkipZigTest;
    var node: Node = undefined;
    try node.init(1 << 20);
    defer node.deinit();

    const store = &node.dir.log;
    const buffer = try testing.allocator.alloc(u8, 6 << 20);
    defer testing.allocator.free(buffer);

    try node.append_batch(batches.batch(buffer, .{ .body = @intCast(buffer.len - 61) }));
    _ = node.syncs_after(0);
    const page = store.ring.memory[5 << 20 ..][0..4096];
    @memset(page, 1);
    for (0..3) |lap| {
        while (Store.Maintenance.step(store)) {}
        try testing.expectEqual(@intFromBool(lap == 0), page[0]);
        try node.append(8);
        _ = node.syncs_after(0);
    }
}
