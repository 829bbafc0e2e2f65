//! Which segments are sorted and when, and how unsorted ones are read.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const limits = @import("../limits.zig");
const lookahead = @import("../read/lookahead.zig");
const Node = @import("node.zig").Node;
const Continuations = @import("../read/continuations.zig").Continuations;
const Priority = @import("../read/tail.zig").Priority;
const Status = @import("../../abi/status.zig").Status;
const Store = @import("node.zig").Store;

const ms = std.time.ns_per_ms;
const settings = .{ .log_segment_bytes = 1 << 20, .log_ring_bytes = 256 << 10, .read_slot_bytes = 1 << 20 };

/// Each round appends `count` adjacent batches with a body of `bytes` to a stream.
const Piece = struct { count: u32 = 1, bytes: u32 };
const small: []const Piece = &@as([4]Piece, @splat(.{ .bytes = 8000 }));

/// Appends to the streams from 1 on, until `count` segments are sealed.
fn fill(node: *Node, pieces: []const Piece, count: u32) !void {
    try node.open_streams(4);
    while (node.log().segments.count_in(.sealed) < count) for (pieces, 1..) |piece, id| {
        node.settle();
        for (0..piece.count) |_| try testing.expectEqual(.ok, node.append(@intCast(id), piece.bytes, 1_000_000));
    };
}

fn run(node: *Node, duration_ms: u32) void {
    for (0..duration_ms / 10) |_| {
        node.disk.clock_ns += 10 * ms;
        node.settle();
    }
}

test "sort: small pieces are sorted without a usage pass, and large or expiring ones are written once" {
    const Case = struct { pieces: []const Piece, retention_ms: i64 = -1, retention_bytes: i64 = -1, merges: f64 };
    for ([_]Case{
        .{ .pieces = small, .merges = 1 },
        // A quiet stream beside a busy one.
        .{ .pieces = &.{ .{ .bytes = 200 }, .{ .count = 3, .bytes = 15_000 } }, .merges = 1 },
        .{ .pieces = &@as([3]Piece, @splat(.{ .count = 6, .bytes = 15_000 })), .merges = 0 },
        .{ .pieces = small, .retention_ms = 600_000, .merges = 0 },
        .{ .pieces = small, .retention_bytes = 2 << 20, .merges = 0 },
    }) |case| {
        errdefer std.debug.print("{any}\n", .{case});
        const node = try Node.start(settings);
        defer node.destroy();

        const store = node.log();
        store.options.merge_bytes_per_s = 1 << 30;
        store.usage_scan.spent_ns = std.time.ns_per_hour;
        try node.open_streams(4);
        for (1..5) |id| try testing.expectEqual(.ok, store.stream_configure(@intCast(id), case.retention_ms, case.retention_bytes));
        try fill(node, case.pieces, 1);
        run(node, 2000);
        const stats = try node.stats();
        try testing.expectEqual(case.merges, stats.merges);
        try testing.expectEqual(case.merges, stats.segments_recycled);
        try testing.expectEqual(0, stats.unsorted_bytes);
        if (case.merges == 0) continue;
        try testing.expect(try node.replay(1) < 16);
        // The log continues in the file of the input.
        try fill(node, case.pieces, 3);
        node.settle();
        try node.restart();
        _ = try node.replay(1);
    }
}

/// Makes each I/O call take 20 ms, until `disk.before_io` is cleared.
fn slow_down(node: *Node) void {
    const Hook = struct {
        fn wait(context: *anyopaque) void {
            @as(*Node, @ptrCast(@alignCast(context))).disk.clock_ns += 20 * ms;
        }
    };
    node.disk.before_io = .{ .context = node, .call = Hook.wait };
}

/// Keeps the writer waiting for three seconds, and returns the bytes that merges copy meanwhile.
fn run_peak(node: *Node) !f64 {
    const before = (try node.stats()).merge_written_bytes;
    const end_ns = node.disk.clock_ns + 3000 * ms;
    while (node.disk.clock_ns < end_ns) {
        try testing.expectEqual(.ok, node.append(1, 8, 1));
        slow_down(node);
        _ = Store.Writer.step(node.log());
        node.disk.before_io = null;
        node.settle();
    }
    return (try node.stats()).merge_written_bytes - before;
}

test "sort: yields while writes wait, but does not hold up a merge that frees space" {
    for ([_]bool{ false, true }) |deletes| {
        const node = try Node.start(settings);
        defer node.destroy();

        try fill(node, small, 2);
        const store = node.log();
        store.options.merge_bytes_per_s = 1 << 30;
        const copied = try run_peak(node);
        try testing.expect(copied > 0 and copied < 300_000);
        try testing.expect((try node.stats()).unsorted_bytes > 2_000_000);
        // The newest segment goes first, and is read sequentially.
        const input = store.merge.copy.?.last_input();
        try testing.expectEqual(2, input.generation);
        try testing.expectEqual(input.used, node.disk.prefetches.bytes);
        if (deletes) {
            for (2..5) |id| try node.delete_stream(@intCast(id));
            _ = try run_peak(node);
        } else run(node, 1500);
        try testing.expectEqual(0, (try node.stats()).unsorted_bytes);
        try testing.expectEqual(0, (try node.stats()).reclaimable_bytes);
    }
}

test "sort: a merge that frees space yields by the bytes copied, however small its steps" {
    const node = try Node.start(settings);
    defer node.destroy();

    try fill(node, small, 4);
    for (2..5) |id| try node.delete_stream(@intCast(id));
    node.log().pacer.paused_until_ns.store(std.math.maxInt(u64), .monotonic);
    node.log().options.merge_bytes_per_s = 1 << 30;
    // 1 MiB is live, which takes 16 steps.
    run(node, 400);
    try testing.expect((try node.stats()).merge_written_bytes > 1_000_000);
}

test "sort: a reader prefetches a bounded number of unsorted pieces, and only if they are not cached" {
    const node = try Node.start(settings);
    defer node.destroy();

    try fill(node, small, 1);
    node.settle();
    try node.restart();
    _ = try node.replay(1);
    try testing.expectEqual(0, node.disk.prefetches.calls);

    slow_down(node);
    var cursor: Store.Reader.Cursor = .init(node.log(), .{
        .stream = 1,
        .offset = 0,
        .limit = 30,
        .bytes_max = 1 << 20,
        .min_one_batch = true,
    }, node.log().reader.scratch);
    defer cursor.deinit();

    _ = cursor.next().?;
    for (0..29) |nth| {
        _ = cursor.next().?;
        try testing.expectEqual(@min(29, nth + lookahead.prefetch_reads_max), node.disk.prefetches.calls);
    }
}

test "sort: adjacent runs are prefetched too, up to the end of the request" {
    const node = try Node.start(settings);
    defer node.destroy();

    try fill(node, &.{.{ .count = 20, .bytes = 8000 }}, 1);
    node.settle();
    try node.restart();
    slow_down(node);
    try node.submit(.read, 1, 100, .timestamp, 0);
    const served = try node.serve();
    try testing.expectEqual(100, served.batch_count);
    try testing.expect(node.disk.prefetches.bytes > served.bytes / 10 * 9 and node.disk.prefetches.bytes < served.bytes);
}

test "sort: an idle reader continues a slow read once, and stops for a request" {
    for (std.enums.values(enum { cached, slow, interrupted })) |case| {
        const node = try Node.start(settings);
        defer node.destroy();

        try fill(node, &.{.{ .count = 20, .bytes = 8000 }}, 4);
        node.settle();
        try node.restart();
        const store = node.log();
        if (case != .cached) slow_down(node);
        try node.submit(.read, 1, node.next[1], .timestamp, 0);
        try testing.expect(Store.Reader.step(store, 0));
        if (case == .interrupted) {
            try node.submit(.read, 2, 1, .timestamp, 0);
            try testing.expect(Continuations.step(Store, store, store.reader.scratch));
        }
        while (Store.Reader.step(store, 0)) {}
        const mebibytes = (try node.stats()).cold_bytes / (1 << 20);
        try testing.expectEqual(case == .cached, store.pacer.paused_until_ns.load(.monotonic) == 0);
        try testing.expectApproxEqAbs(@as(f64, if (case == .slow) 2 else 1), mebibytes, 0.1);
    }
}

fn submit_read(node: *Node, priority: Priority) !void {
    try testing.expectEqual(.ok, Store.Reader.submit(node.log(), .read, 1, .{
        .stream = 1,
        .offset = 0,
        .limit = node.next[1],
        .bytes_max = 1 << 20,
        .min_one_batch = true,
        .priority = priority,
    }, .timestamp, 0));
}

/// Reads all of stream 1, and returns false if the read is deferred.
fn read_in_background(node: *Node, priority: Priority) !bool {
    try submit_read(node, priority);
    while (Store.Reader.step(node.log(), 0)) {}
    var done: [1]abi.Completion = undefined;
    try testing.expectEqual(1, (try node.poll(&done)).completions);
    try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), done[0].slot, &.{}));
    if (done[0].batches == 0) try testing.expectEqual(@backingInt(Status.cold), done[0].status);
    return done[0].batches > 0;
}

test "sort: background reads yield to clients and wait for a sort, but not forever" {
    for (std.enums.values(enum { sorted, timed_out, overdue, low_space })) |case| {
        const node = try Node.start(settings);
        defer node.destroy();

        try fill(node, small, 2);
        node.options.merge_bytes_per_s = 1 << 30;
        try node.restart();
        const store = node.log();
        Store.UsageScan.update(store, &store.segments.segments[store.segments.live[0]]);
        slow_down(node);
        try testing.expect(try read_in_background(node, .background));
        node.disk.before_io = null;
        try testing.expectEqual(0, store.pacer.paused_until_ns.raw);

        store.pacer.paused_until_ns.raw = limits.never_ns;
        try testing.expect(!try read_in_background(node, .overdue));
        node.disk.clock_ns += limits.background_pause_ns_max;
        try testing.expect(!try read_in_background(node, .background));
        switch (case) {
            .sorted => run(node, 500),
            .timed_out => node.disk.clock_ns += limits.sort_wait_ns,
            .overdue => {},
            .low_space => store.maintenance.is_space_low = true,
        }
        try testing.expect(try read_in_background(node, if (case == .overdue) .overdue else .background));
    }
}

test "sort: a client's read passes the background reads that wait for a running one" {
    const node = try Node.start(settings);
    defer node.destroy();

    try fill(node, small, 1);
    const store = node.log();
    store.reader.has_background_read = true;
    for ([_]Priority{ .background, .client }) |priority| try submit_read(node, priority);
    while (Store.Reader.step(store, 0)) {}
    try testing.expectEqual(1, store.reader.queue_count);
    store.reader.has_background_read = false;
    while (Store.Reader.step(store, 0)) {}
    try testing.expectEqual(0, store.reader.queue_count);
}

test "sort: a half-dead segment is not copied while background reads need sorts" {
    const node = try Node.start(settings);
    defer node.destroy();

    try fill(node, &@as([3]Piece, @splat(.{ .count = 6, .bytes = 15_000 })), 1);
    for ([_]u32{ 1, 2 }) |id| try node.trim(id, node.next[id]);
    node.log().options.merge_bytes_per_s = 1 << 30;
    node.log().merge.demand_until_ns.raw = node.disk.clock_ns + limits.sort_demand_ns;
    for ([_]f64{ 0, 1 }) |merges| {
        run(node, 3000);
        try testing.expectEqual(merges, (try node.stats()).merges);
        node.disk.clock_ns += limits.sort_demand_ns;
    }
}

test "sort: a large segment with few streams is loaded and sorted in windows" {
    const node = try Node.start(.{ .log_segment_bytes = limits.sort_window_bytes + (2 << 20), .read_slot_bytes = 1 << 20 });
    defer node.destroy();

    try fill(node, &@as([4]Piece, @splat(.{ .bytes = 15_000 })), 1);
    const bytes = (try node.describe(2)).bytes;
    node.log().options.merge_bytes_per_s = 1 << 30;
    while ((try node.stats()).merge_written_bytes == 0) run(node, 10);
    try testing.expectEqual(limits.sort_window_bytes, node.disk.prefetches.bytes);
    run(node, 1000);
    try testing.expectEqual(1, (try node.stats()).merges);
    try testing.expectEqual(bytes, (try node.describe(2)).bytes);
    try node.restart();
    for (1..5) |id| try testing.expect(try node.replay(@intCast(id)) < @divFloor(node.next[id], 3));
}
