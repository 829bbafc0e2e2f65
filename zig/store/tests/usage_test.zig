//! What a pass of the usage scan costs, and that it skips only the segments that have not changed.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const seeds = @import("../../testing/model.zig").seeds;
const Node = @import("node.zig").Node;
const Rule = @import("../background/unowned.zig").Rule;
const Store = @import("node.zig").Store;

/// Returns the number of reads.
fn run_pass(node: *Node) u64 {
    const before = node.disk.counts.get(.pread).calls;
    // Complete a pass that began earlier.
    while (Store.UsageScan.step(node.log())) {}
    node.disk.clock_ns += std.time.ns_per_min;
    while (Store.UsageScan.step(node.log())) {}
    return node.disk.counts.get(.pread).calls - before;
}

/// Returns the reads of the passes after a trim, a truncation and a deletion.
fn measure_passes(segment_count: u32) ![3]u64 {
    const node = try Node.start(.{});
    defer node.destroy();

    const store = node.log();
    store.summaries.segments_each = 8;
    try node.open_streams(2);
    try node.put(2, .{ .base = 0 });
    for (0..segment_count) |nth| {
        try node.put(1, .{ .base = @intCast(nth) });
        try node.roll();
    }
    node.settle();
    try testing.expect(run_pass(node) >= segment_count);

    // What an append and a leader change do.
    var appended: abi.AppendResult = undefined;
    try node.put(1, .{ .base = segment_count });
    try node.open_streams(2);
    try testing.expectEqual(.ok, Store.Append.fence(store, 1, 2, &appended));
    try testing.expectEqual(.ok, store.stream_configure(1, -1, -1));
    try testing.expectEqual(.ok, store.stream_set_erasure(1, 0));
    try testing.expectEqual(.ok, store.stream_own_all(1));
    try testing.expectEqual(0, run_pass(node));

    var reads: [3]u64 = undefined;
    try node.trim(1, 3);
    // A slow first pass does not postpone the next one for long.
    store.usage_scan.spent_ns = 40 * std.time.ns_per_s;
    reads[0] = run_pass(node);
    try testing.expect(reads[0] > 0);
    try testing.expectEqual(.ok, Store.Append.truncate(store, 1, 1, segment_count - 1, &appended));
    reads[1] = run_pass(node);
    try node.delete_stream(2);
    reads[2] = run_pass(node);
    // A segment that was skipped does not keep the truncation or the stream id in use.
    try testing.expectEqual(store.staged.load(.acquire) - 1, store.segments.segments[store.segments.live[20]].clean_through);
    return reads;
}

test "usage: a pass reads nothing without a change, and as much with 160 segments as with 40" {
    try testing.expectEqual(try measure_passes(40), try measure_passes(160));
}

fn change_stream(node: *Node, id: u32, random: std.Random) !void {
    const store = node.log();
    const offset = random.intRangeAtMost(i64, store.log_start(id), store.end_of(id));
    var appended: abi.AppendResult = undefined;
    switch (random.uintLessThan(u8, 9)) {
        0, 1 => try node.trim(id, @min(offset, store.log_start(id) + 5)),
        2 => try testing.expectEqual(.ok, Store.Append.truncate(store, id, 1, offset, &appended)),
        3 => try testing.expectEqual(.ok, store.stream_configure(id, if (random.boolean()) -1 else std.time.ms_per_hour, -1)),
        4 => try testing.expectEqual(.ok, store.stream_set_erasure(id, random.uintLessThan(u32, 1000) * 60)),
        5 => {
            var rule: Rule = .{ .start = offset, .end = offset + 9, .shift = 0, .salt = 0, .copyset_count = 1 };
            rule.add_copyset(0);
            try testing.expectEqual(.ok, store.stream_disown(id, rule));
            try check_pass(node);
            // Otherwise the next `open_stream` revokes the rule.
            if (random.boolean()) try testing.expectEqual(.ok, store.stream_own_all(id));
        },
        6 => if (random.boolean()) try node.delete_stream(id),
        else => node.wall.store(random.uintLessThan(u32, 100), .monotonic),
    }
}

fn check_pass(node: *Node) !void {
    _ = run_pass(node);
    const table = &node.log().segments;
    for (table.live[0..table.live_count]) |file_id| {
        const segment = &table.segments[file_id];
        if (segment.state != .sealed) continue;
        var expected = try Store.UsageScan.measure(node.log(), segment);
        try testing.expect(segment.erase_at_ms <= expected.erase_at_ms);
        expected.erase_at_ms = segment.usage.?.erase_at_ms;
        try testing.expectEqual(expected, segment.usage.?);
    }
}

test "usage: a pass matches a scan of every index after any change (seeds 0 to 11)" {
    const range = seeds(0, 12);
    for (range[0]..range[1]) |seed| {
        errdefer std.debug.print("seed {d}\n", .{seed});
        var prng = std.Random.DefaultPrng.init(seed);
        const random = prng.random();
        const node = try Node.start(.{ .index_interval = 64 });
        defer node.destroy();

        const store = node.log();
        store.summaries.segments_each = 3;
        store.options.erasure_interval_s = std.time.s_per_day;
        if (seed % 4 == 1) store.options.summary_bytes = 5000;
        node.wall.store(0, .monotonic);
        for (0..80) |round| {
            for (0..4) |_| {
                const id = try node.open_stream(random.uintLessThan(u32, 4));
                try node.put(id, .{ .base = store.end_of(id), .timestamp = @intCast(round) });
            }
            try node.roll();
            if (round < 30) continue;
            if (round == 60) store.options.merge_bytes_per_s = 1 << 30;
            node.settle();
            try check_pass(node);
            for (0..2) |_| try change_stream(node, try node.open_stream(random.uintLessThan(u32, 4)), random);
            try check_pass(node);
        }
    }
}
