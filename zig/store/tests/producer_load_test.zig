//! What keeps a load of producer state cheap: snapshots outlive the batches of their segment, and a
//! restart reads the log's tail sequentially.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;

const merging = .{ .merge_bytes_per_s = 1 << 30 };
const idle = 1;
const busy = 2;
const state: [500]u8 = @splat(7);

fn write_snapshot(node: *Node, id: u32) !void {
    var appended: abi.AppendResult = undefined;
    node.settle();
    try testing.expectEqual(.ok, Store.Append.producer_snapshot(node.log(), .{ .stream = id, .at = node.next[id], .state = &state }, &appended));
}

fn has_snapshot(node: *Node, id: u32) !bool {
    var bytes: [state.len]u8 = undefined;
    var result: Store.Reader.Result = undefined;
    const status = Store.ProducerSnapshot.serve(node.log(), id, &bytes, node.log().reader.scratch, &result);
    if (status == .absent) return false;
    try testing.expectEqual(.ok, status);
    try testing.expectEqualSlices(u8, &state, &bytes);
    return true;
}

/// The first segment gets the idle stream's batches, and the second its snapshot and trimmed batches.
fn start_with_dead_segment() !*Node {
    const node = try Node.start(merging);
    errdefer node.destroy();

    try node.open_streams(2);
    try node.append_all(idle, 30, 1500, 1);
    try node.roll();
    try write_snapshot(node, idle);
    try node.append_all(busy, 30, 1500, 1);
    try node.roll();
    node.idle();
    try node.trim(busy, node.next[busy]);
    return node;
}

fn second_segment_bytes(node: *Node) u32 {
    const table = &node.log().segments;
    return table.segments[table.by_generation(2) orelse return 0].allocated();
}

test "producer load: a snapshot outlives its segment's batches in a small file, until it is not needed" {
    for (std.enums.values(enum { superseded, trimmed, deleted })) |end| {
        const node = try start_with_dead_segment();
        defer node.destroy();

        node.idle();
        try testing.expectEqual(1, (try node.stats()).merges);
        try node.restart();
        node.idle();
        try testing.expectEqual(0, (try node.stats()).merges);
        try testing.expect(try has_snapshot(node, idle));
        try testing.expectEqual(8192, second_segment_bytes(node));
        switch (end) {
            .superseded => try write_snapshot(node, idle),
            .trimmed => try node.trim(idle, node.next[idle]),
            .deleted => try node.delete_stream(idle),
        }
        node.idle();
        try testing.expectEqual(0, second_segment_bytes(node));
    }
}

test "producer load: a snapshot does not keep a segment that no merge can shrink (full disk, read error)" {
    for ([_]bool{ true, false }) |is_full| {
        const node = try start_with_dead_segment();
        defer node.destroy();

        const store = node.log();
        store.merge.paused_until_ns = std.math.maxInt(u64);
        node.idle();
        try testing.expectEqual(Node.segment_bytes, second_segment_bytes(node));
        if (is_full) {
            try node.fill_disk();
            try node.append_until_full(idle);
        } else {
            store.merge.paused_until_ns = 0;
            while (store.merge.copy == null) try testing.expect(Store.Merge.step(store));
            node.disk.schedule_fault(.{ .site = .pread, .fault = .io, .nth = 0 });
            try testing.expect(Store.Merge.step(store));
        }
        node.idle();
        try testing.expectEqual(0, second_segment_bytes(node));
        try testing.expect(!try has_snapshot(node, idle));
        // The log has continued in the freed file.
        if (is_full) try testing.expect(store.segments.by_generation(5) == 1);
    }
}

test "producer load: superseded snapshots do not keep a segment from being sorted, and are not copied" {
    const node = try Node.start(merging);
    defer node.destroy();

    try node.open_streams(2);
    for (0..15) |_| for ([_]u32{ idle, busy }) |id| {
        try node.append_all(id, 1, 1100, 1);
        try write_snapshot(node, id);
    };
    try node.roll();
    node.idle();
    const stats = try node.stats();
    try testing.expectEqual(1, stats.merges);
    try testing.expectEqual(0, stats.unsorted_bytes + stats.reclaimable_bytes);
    try testing.expect(stats.merge_written_bytes < 2 * (try node.describe(idle)).bytes + 3 * state.len);
    try testing.expect(try has_snapshot(node, idle) and try has_snapshot(node, busy));
}

test "producer load: recovery reads little for each snapshot in a sealed segment, and only after the checkpoint" {
    var read_bytes: [2]u64 = undefined;
    for (&read_bytes, [_]bool{ false, true }) |*bytes, has_snapshots| {
        const node = try Node.start(.{ .log_segment_bytes = 2 << 20 });
        defer node.destroy();

        const id = try node.open_stream(0);
        for (0..20) |round| {
            if (round == 15) node.idle();
            if (has_snapshots) try write_snapshot(node, id);
            try node.append_all(id, 4, 15_000, 1);
        }
        try node.roll();
        node.run_background();
        try testing.expectEqual(1, node.log().checkpoint.sealed_since);
        node.disk.read_bytes = 0;
        try node.restart();
        bytes.* = node.disk.read_bytes;
        try testing.expectEqual(has_snapshots, try has_snapshot(node, id));
    }
    // The replay visits each of the last five snapshots three times.
    try testing.expect(read_bytes[1] <= read_bytes[0] + 5 * 3 * 4096);
}

test "producer load: a read passes a request for headers only while another thread serves one" {
    const node = try start_with_dead_segment();
    defer node.destroy();

    for ([_]u32{ 0, 1 }, [_]abi.CompletionKind{ .headers, .read }) |scan_count, first| {
        node.log().reader.scan_count = scan_count;
        try node.submit(.headers, idle, node.next[idle], .timestamp, 0);
        try node.submit(.read, idle, node.next[idle], .timestamp, 0);
        while (Store.Reader.step(node.log(), 0)) {}
        var done: [2]abi.Completion = undefined;
        try testing.expectEqual(2, (try node.poll(&done)).completions);
        try testing.expectEqual(@backingInt(first), done[0].kind);
        try testing.expectEqual(scan_count, node.log().reader.scan_count);
        for (done) |each| try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), each.slot, &.{}));
    }
}
