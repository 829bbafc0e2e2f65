//! Tests that producer snapshots are read correctly from the write ring and from segments, and
//! after checkpoints, crashes, truncation, stream deletion and segment recycling.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const data_dir = @import("../data_dir.zig");
const faulty = @import("../../testing/io.zig");
const frame = @import("../format/frame.zig");
const memory = @import("../../os/memory.zig");
const Status = @import("../../abi/status.zig").Status;

const DataDir = data_dir.DataDirType(faulty.Faulty);
const Store = DataDir.Store;

const segment_bytes = 64 << 10;

const options: abi.OpenOptions = .{
    .log_segment_bytes = segment_bytes,
    .meta_segment_bytes = segment_bytes,
    .log_ring_bytes = 64 << 10,
    .meta_ring_bytes = 64 << 10,
    .streams_max = 100,
    .index_interval = 1024,
    .readers = 1,
    .read_slots = 4,
    .read_slot_bytes = 4 << 10,
    .flags = 0,
    .flush_interval_ms = 1000,
    .prezero_mib_per_s = 0,
    .retention_check_ms = 10,
};

const Node = struct {
    disk: faulty.Disk,
    dir: *DataDir,
    id: u32 = 0,
    end: i64 = 0,
    high_watermark: i64 = 0,
    open_options: abi.OpenOptions = options,

    fn init(node: *Node) !void {
        node.* = .{
            .disk = .init(testing.allocator, .{ .seed = 5, .capacity = 1 << 30 }),
            .dir = &(try memory.reserve(DataDir, 1))[0],
        };
        try node.start();
    }

    fn deinit(node: *Node) void {
        _ = node.dir.close(true);
        memory.release(DataDir, node.dir[0..1]);
        node.disk.deinit();
    }

    fn start(node: *Node) !void {
        node.dir.io = .{ .disk = &node.disk };
        node.dir.threads = false;
        node.dir.wall_ms = null;
        var opened: abi.OpenResult = .{};
        try testing.expectEqual(.ok, node.dir.open("/data", &node.open_options, &opened));
        try testing.expectEqual(0, opened.corrupt_ranges);
        var entry: abi.StreamEntry = undefined;
        try testing.expectEqual(.ok, Store.Append.open_stream(node.log(), &@splat(1), 0, &entry));
        node.id = entry.stream;
        node.end = @trunc(entry.end);
    }

    fn kill(node: *Node) !void {
        node.dir.log.deinit();
        node.dir.meta.deinit();
        node.disk.process_kill();
        try node.start();
    }

    fn power_failure(node: *Node) !void {
        node.dir.log.deinit();
        node.dir.meta.deinit();
        node.disk.power_failure(.none);
        try node.start();
    }

    fn log(node: *Node) *Store {
        return &node.dir.log;
    }

    fn run_background(node: *Node) void {
        for (0..30) |_| {
            _ = Store.Writer.step(node.log());
            _ = Store.Flusher.step(node.log());
            _ = Store.Maintenance.step(node.log());
            node.disk.clock_ns += std.time.ns_per_ms;
        }
    }

    fn append(node: *Node, producer_id: i64, body: u32, sync: bool) !void {
        var buffer: [16 << 10]u8 = undefined;
        var appended: abi.AppendResult = undefined;
        while (true) {
            const status = Store.Append.append(node.log(), .{
                .stream = node.id,
                .epoch = 1,
                .needs_sync = sync,
                .count = 1,
                .base = node.end,
                .high_watermark = node.high_watermark,
                .bytes = batches.batch(&buffer, .{ .body = body, .producer_id = producer_id }),
            }, &appended);
            if (status == .ok) break;
            try testing.expectEqual(.full, status);
            node.run_background();
        }
        node.end += 1;
    }

    fn write_snapshot(node: *Node, state: []const u8) !void {
        var appended: abi.AppendResult = undefined;
        try testing.expectEqual(.ok, Store.Append.producer_snapshot(node.log(), .{
            .stream = node.id,
            .at = node.end,
            .state = state,
        }, &appended));
    }

    fn read_async(node: *Node, kind: @import("../read/reader.zig").Kind, from: i64, out: []u8) !abi.Completion {
        try testing.expectEqual(.ok, Store.Reader.submit(node.log(), kind, 1, .{
            .stream = node.id,
            .offset = from,
            .limit = node.end,
            .bytes_max = 1 << 20,
            .min_one_batch = true,
        }, .timestamp, 0));
        while (Store.Reader.step(node.log(), 0)) {}
        var poll: abi.Poll = undefined;
        var completions: [1]abi.Completion = undefined;
        var done: abi.Completion = undefined;
        while (true) {
            try testing.expectEqual(.ok, node.log().poll(&poll, &completions));
            try testing.expectEqual(1, poll.completions);
            done = completions[0];
            if (!abi.is_event(done.kind)) break;
        }
        try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), done.slot, out));
        return done;
    }

    /// Expects the latest producer snapshot to contain `state` and to cover offsets below `at`.
    fn expect(node: *Node, at: i64, state: []const u8) !void {
        var bytes: [20 << 10]u8 = undefined;
        const found = try node.read_async(.producer_snapshot, 0, &bytes);
        try testing.expectEqual(@backingInt(abi.CompletionKind.producer_snapshot), found.kind);
        try testing.expectEqual(0, found.status);
        try testing.expectEqual(@as(f64, @floatFromInt(at)), found.first_offset);
        try testing.expectEqualSlices(u8, state, bytes[0..found.bytes]);
    }

    fn expect_none(node: *Node, status: Status) !void {
        var bytes: [20 << 10]u8 = undefined;
        const found = try node.read_async(.producer_snapshot, 0, &bytes);
        try testing.expectEqual(@backingInt(status), found.status);
        try testing.expectEqual(0, found.bytes);
    }

    /// Appends until all earlier frames are in sealed segments covered by a checkpoint.
    fn seal_and_checkpoint(node: *Node) !void {
        for (0..300) |_| try node.append(-1, 1000, true);
        node.disk.clock_ns += 61 * std.time.ns_per_s;
        node.run_background();
        try testing.expect(node.log().checkpoint.count > 0);
    }
};

test "producer snapshot: the latest is read from the ring, from disk, and after a restart" {
    var node: Node = undefined;
    try node.init();
    defer node.deinit();

    try node.expect_none(.absent);
    for (0..10) |_| try node.append(7, 100, true);
    try node.write_snapshot("first");
    try node.expect(10, "first");
    for (0..5) |_| try node.append(7, 100, true);
    // Larger than a read slot.
    const large: [9000]u8 = @splat(3);
    try node.write_snapshot(&large);
    try node.expect(15, &large);
    node.run_background();
    try node.kill();
    try testing.expectEqual(15, node.end);
    try node.expect(15, &large);
    try node.seal_and_checkpoint();
    try node.expect(15, &large);
    try node.kill();
    try node.expect(15, &large);
    try testing.expectEqual(.ok, node.dir.close(true));
    try node.start();
    try node.expect(15, &large);
}

test "producer snapshot: losing an unsynced snapshot falls back to the previous one" {
    var node: Node = undefined;
    try node.init();
    defer node.deinit();

    for (0..3) |_| try node.append(7, 100, true);
    try node.write_snapshot("kept");
    try node.append(7, 100, true);
    _ = Store.Writer.step(node.log());
    try testing.expectEqual(node.log().staged.load(.seq_cst), node.log().durable.load(.seq_cst));
    try node.append(7, 100, false);
    try node.write_snapshot("torn");
    const synced = node.log().durable.load(.seq_cst);
    _ = Store.Writer.step(node.log());
    // Writing a snapshot must not trigger a sync.
    try testing.expectEqual(synced, node.log().durable.load(.seq_cst));
    try node.expect(5, "torn");
    try node.power_failure();
    try testing.expectEqual(4, node.end);
    try node.expect(3, "kept");
}

test "producer snapshot: is dropped with its segment if merges are disabled" {
    var node: Node = undefined;
    try node.init();
    defer node.deinit();

    for (0..10) |_| try node.append(7, 100, true);
    try node.write_snapshot("old");
    try node.seal_and_checkpoint();
    try node.expect(10, "old");
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.trim(node.log(), node.id, 200, &appended));
    var stats: abi.Stats = undefined;
    for (0..20) |_| {
        node.run_background();
        node.disk.clock_ns += 2 * std.time.ns_per_s;
        try testing.expectEqual(.ok, node.log().stats_read(&stats));
        if (stats.segments_recycled > 0) break;
    }
    try testing.expect(stats.segments_recycled > 0);
    // The snapshot must be absent even though its bytes have not been overwritten yet.
    try node.expect_none(.absent);
    node.disk.clock_ns += 61 * std.time.ns_per_s;
    node.run_background();
    try node.kill();
    try node.expect_none(.absent);
    try node.write_snapshot("new");
    try node.expect(node.end, "new");
}

test "producer snapshot: is invalidated only by a truncation below the high watermark or a deletion" {
    var node: Node = undefined;
    try node.init();
    defer node.deinit();

    for (0..7) |_| try node.append(7, 100, true);
    try node.write_snapshot("committed");
    node.high_watermark = 7;
    for (0..3) |_| try node.append(7, 100, true);
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.truncate(node.log(), node.id, 1, 7, &appended));
    try node.expect(7, "committed");
    node.run_background();
    try node.kill();
    try testing.expectEqual(7, node.end);
    try node.expect(7, "committed");
    try testing.expectEqual(.ok, Store.Append.truncate(node.log(), node.id, 1, 6, &appended));
    node.end = 6;
    try node.expect_none(.absent);
    node.run_background();
    try node.kill();
    try testing.expectEqual(6, node.end);
    try node.expect_none(.absent);
    try node.write_snapshot("gone");
    try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), node.id));
    node.run_background();
    try node.kill();
    try node.expect_none(.absent);
}

test "producer snapshot: a header bit flip is repaired; a lost header falls back to the previous one" {
    const Target = enum { header_bit, header, state };
    for (std.enums.values(Target)) |target| {
        var node: Node = undefined;
        try node.init();
        defer node.deinit();

        for (0..10) |_| try node.append(7, 100, true);
        try node.write_snapshot("older");
        try node.append(7, 100, true);
        const position = node.log().staged.load(.seq_cst);
        try node.write_snapshot("newer");
        for (0..10) |_| try node.append(7, 100, true);
        node.run_background();
        const byte_offset = if (target == .state) frame.header_bytes + 18 else 16;
        node.disk.flip_bit("/data/log/0000000000.seg", position + byte_offset, 1);
        if (target == .header) node.disk.flip_bit("/data/log/0000000000.seg", position + byte_offset, 2);
        try node.kill();
        switch (target) {
            .header_bit => try node.expect(11, "newer"),
            .header => try node.expect(10, "older"),
            .state => try node.expect_none(.corrupt),
        }
        try testing.expectEqual(21, node.end);
        var bytes: [4 << 10]u8 = undefined;
        const headers = try node.read_async(.headers, 0, &bytes);
        try testing.expectEqual(0, headers.status);
        try testing.expectEqual(21, headers.batches);
    }
}

test "producer snapshot: is accepted within the write credit and rejected if oversized" {
    var node: Node = undefined;
    try node.init();
    defer node.deinit();

    const state: [3000]u8 = @splat(1);
    const cost: f64 = @floatFromInt(frame.bytes_of(16 + state.len));
    var poll: abi.Poll = undefined;
    try testing.expectEqual(.ok, node.log().poll(&poll, &.{}));
    var credit = poll.credit;
    while (credit >= cost) : (credit -= cost) try node.write_snapshot(&state);
    var appended: abi.AppendResult = undefined;
    const large: [segment_bytes]u8 = @splat(1);
    try testing.expectEqual(.full, Store.Append.producer_snapshot(node.log(), .{
        .stream = node.id,
        .at = 0,
        .state = &large,
    }, &appended));
    try testing.expectEqual(.stale, Store.Append.producer_snapshot(node.log(), .{
        .stream = 99,
        .at = 0,
        .state = &state,
    }, &appended));
}

test "producer snapshot: a header scan returns every batch, in bounded pages" {
    var node: Node = undefined;
    try node.init();
    defer node.deinit();

    for (0..200) |n| try node.append(if (n % 2 == 0) 7 else -1, 10, true);
    var bytes: [4 << 10]u8 = undefined;
    var from: i64 = 0;
    var count: u32 = 0;
    var pages: u32 = 0;
    while (from < node.end) : (pages += 1) {
        const page = try node.read_async(.headers, from, &bytes);
        try testing.expectEqual(0, page.status);
        for (0..page.batches) |nth| {
            const header = bytes[nth * 61 ..][0..61];
            try testing.expectEqual(count, frame.Batch.base_offset(header));
            count += 1;
        }
        try testing.expect(@as(i64, @trunc(page.next_offset)) > from);
        from = @trunc(page.next_offset);
    }
    try testing.expectEqual(200, count);
    try testing.expectEqual(4, pages);
    // A long scan returns early, so that it does not hog the reader thread.
    var large: [128 << 10]u8 = undefined;
    node.run_background();
    node.open_options.read_slot_bytes = large.len;
    try node.kill();
    while (node.end < 1500) try node.append(-1, 14 << 10, true);
    const page = try node.read_async(.headers, from, &large);
    try testing.expectEqual(0, page.status);
    const next: i64 = @trunc(page.next_offset);
    try testing.expect(next > from and next < node.end);
    const last = try node.read_async(.headers, next, &large);
    try testing.expectEqual(@as(f64, @floatFromInt(node.end)), last.next_offset);
}

test "producer snapshot: a header scan stops before corruption and reports it on the next page" {
    var node: Node = undefined;
    try node.init();
    defer node.deinit();

    for (0..3) |_| try node.append(7, 100, true);
    const position = node.log().staged.load(.seq_cst);
    for (0..100) |_| try node.append(7, 1000, true);
    node.run_background();
    node.disk.flip_bit("/data/log/0000000000.seg", position + frame.header_bytes + 30, 1);
    var bytes: [20 << 10]u8 = undefined;
    const page = try node.read_async(.headers, 0, &bytes);
    try testing.expectEqual(0, page.status);
    try testing.expectEqual(3, page.batches);
    try testing.expectEqual(3, page.next_offset);
    const next_page = try node.read_async(.headers, 3, &bytes);
    try testing.expectEqual(@backingInt(Status.corrupt), next_page.status);
}
