//! Retention by time and by size.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;

test "retention: time-based retention expires whole index runs, including in the active segment" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    const other = try node.open_stream(1);
    try node.append_all(id, 200, 1500, 1_000_000);
    try node.append_all(other, 10, 1500, 1_000_000);
    try node.append_all(id, 100, 1500, 1_060_000);
    node.wall.store(1_070_000, .monotonic);
    try testing.expectEqual(-1, try node.trim_due(id));
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    try testing.expectEqual(200, try node.trim_due(id));
    // The offset is reported repeatedly until the trim is applied.
    try testing.expectEqual(200, try node.trim_due(id));
    try node.trim(id, 200);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_200_000, .monotonic);
    try testing.expectEqual(300, try node.trim_due(id));
    try testing.expectEqual(-1, try node.trim_due(other));
}

test "retention: a scan reports more streams than the event queue holds (in one pass, and across passes)" {
    for ([_]u64{ std.time.ns_per_hour, 0 }) |check_ns| {
        const node = try Node.start(.{});
        defer node.destroy();

        const count = 2 * limits.events_max;
        for (0..count) |partition| {
            const id = try node.open_stream(@intCast(partition));
            var buffer: [128]u8 = undefined;
            try testing.expectEqual(.ok, Node.append_batch(node.log(), id, 0, batches.batch(&buffer, .{})));
            if (partition % 32 == 0) node.run_background();
        }
        node.run_background();
        for (1..count + 1) |id| try testing.expectEqual(.ok, node.log().stream_configure(@intCast(id), 1, -1));
        node.log().options.retention_check_ns = check_ns;
        node.log().retention.next_ns = 0;
        var is_reported: [count]bool = @splat(false);
        for (0..3) |_| {
            for (0..100) |_| _ = Store.Retention.step(node.log());
            try testing.expect(!node.log().is_event_queue_full());
            var events: [limits.events_max]abi.Completion = undefined;
            for (events[0..(try node.poll(&events)).completions]) |event| is_reported[event.stream - 1] = true;
        }
        try testing.expect(std.mem.allEqual(bool, &is_reported, true));
    }
}

test "retention: records without a timestamp expire by append time, and never early" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    node.wall.store(1_000_000, .monotonic);
    try node.append_all(id, 1, 5000, -1);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_059_000, .monotonic);
    try node.append_all(id, 1, 5000, -1);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_061_000, .monotonic);
    for (0..2) |_| try testing.expectEqual(1, try node.trim_due(id));
    try node.trim(id, 1);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_122_000, .monotonic);
    try testing.expectEqual(2, try node.trim_due(id));
}

test "retention: sealed records without a timestamp expire by file time on the first pass" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    try node.append_all(id, 300, 1500, -1);
    node.disk.modified_ms = 1_000_000;
    node.wall.store(1_061_000, .monotonic);
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    const due = try node.trim_due(id);
    try testing.expect(due > 0 and due < 300);
}

test "retention: merges and restarts do not postpone the expiry of records without a timestamp" {
    const node = try Node.start(.{ .merge_bytes_per_s = 1 << 30 });
    defer node.destroy();

    const id = try node.open_stream(0);
    const others = [_]u32{ try node.open_stream(1), try node.open_stream(2) };
    try node.append_all(id, 1, 300, -1);
    try node.append_all(others[0], 3, 15_000, 1);
    try node.append_all(others[1], 1, 12_000, 1);
    try node.append_all(others[0], 4, 15_000, 1);
    node.disk.modified_ms = 1_000_000;
    for (others) |other| {
        const merges = (try node.stats()).merges;
        try node.trim(other, node.next[other]);
        node.idle();
        try testing.expect((try node.stats()).merges > merges);
        // The time of the merge's output.
        node.disk.modified_ms += 25_000;
    }
    try node.restart();
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    node.wall.store(1_059_000, .monotonic);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_061_000, .monotonic);
    try testing.expectEqual(1, try node.trim_due(id));
}

test "retention: size-based retention keeps at least the limit, and trims update the stream size" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    const body = 1024 - 61 - frame.header_bytes;
    try node.append_all(id, 400, body, 1);
    var entry = try node.describe(id);
    try testing.expectEqual(400 << 10, entry.bytes);
    try testing.expectEqual(.ok, node.log().stream_configure(id, -1, 100 << 10));
    const due = try node.trim_due(id);
    try testing.expect(due > 290 and due <= 300);
    try node.trim(id, due);
    for (0..5) |_| node.run_background();
    entry = try node.describe(id);
    const left: f64 = @floatFromInt((400 - due) << 10);
    try testing.expectEqual(left, entry.bytes);
    try testing.expectEqual(-1, try node.trim_due(id));
}

test "retention: continuous trims of another stream stop neither retention nor merges" {
    const node = try Node.start(.{ .merge_bytes_per_s = 64 << 20, .retention_check_ms = 1000 });
    defer node.destroy();

    try node.open_streams(3);
    for (0..20) |_| {
        try node.append_all(1, 3, 1500, 1);
        try node.append_all(2, 10, 1500, 1);
    }
    node.idle();
    const merges = node.log().counters.merges.load(.monotonic);
    try testing.expectEqual(.ok, node.log().stream_configure(1, 1000, -1));
    try node.delete_stream(2);
    for (1..300) |offset| {
        try node.trim(3, @intCast(offset));
        while (Store.Writer.step(node.log()) == .worked) {}
        _ = Store.Maintenance.step(node.log());
        node.disk.clock_ns += 10 * std.time.ns_per_ms;
    }
    var completions: [limits.events_max]abi.Completion = undefined;
    try testing.expect((try node.poll(&completions)).completions > 0);
    try testing.expect(node.log().counters.merges.load(.monotonic) > merges);
}

test "retention: passes that outlast the check interval stop neither recycling nor merges" {
    const node = try Node.start(.{ .merge_bytes_per_s = 64 << 20, .retention_check_ms = 20 });
    defer node.destroy();

    try node.open_streams(3);
    try node.append_all(3, 100, 1500, 1);
    for (0..20) |_| {
        try node.append_all(1, 3, 1500, 1);
        try node.append_all(2, 10, 1500, 1);
    }
    node.idle();
    const before = try node.stats();
    try testing.expectEqual(.ok, node.log().stream_configure(1, std.time.ms_per_day, -1));
    for (0..500) |step| {
        if (step == 100) for (2..4) |id| try node.delete_stream(@intCast(id));
        while (Store.Writer.step(node.log()) == .worked) {}
        _ = Store.Maintenance.step(node.log());
        node.disk.clock_ns += 10 * std.time.ns_per_ms;
    }
    try testing.expect((try node.stats()).merges > before.merges);
    try testing.expect((try node.stats()).segments_recycled > before.segments_recycled);
}
