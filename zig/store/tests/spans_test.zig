//! The spans that retention decides from, and the scan that deducts trimmed bytes.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;
const Span = @import("../read/spans.zig").Span;

const Listing = struct {
    spans: [limits.spans_max]Span = undefined,
    next: i64 = 0,

    const Options = struct { from: i64 = 0, limit: i64 = 1 << 40, stop: i64 = 1 << 50, bytes_max: u32 = 1 << 30, shift: u6 = 63 };

    fn read(listing: *Listing, node: *Node, id: u32, options: Options) ![]Span {
        try testing.expectEqual(.ok, Store.Reader.submit(node.log(), .spans, 1, .{
            .stream = id,
            .offset = options.from,
            .limit = options.limit,
            .bytes_max = options.bytes_max,
            .block_shift = options.shift,
            .min_one_batch = true,
        }, .timestamp, options.stop));
        while (Store.Reader.step(node.log(), 0)) {}
        var done: [1]abi.Completion = undefined;
        try testing.expectEqual(1, (try node.poll(&done)).completions);
        try testing.expectEqual(0, done[0].status);
        try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), done[0].slot, std.mem.asBytes(&listing.spans)));
        listing.next = @trunc(done[0].next_offset);
        return listing.spans[0 .. done[0].bytes / @sizeOf(Span)];
    }
};

test "spans: runs join across segments, except for the first and the one that ends the page" {
    const node = try Node.start(.{});
    defer node.destroy();

    try node.open_streams(2);
    const body = 4096 - 61 - frame.header_bytes;
    try node.append_all(1, 100, body, 1000);
    try node.append_all(2, 10, body, 5000);
    try node.append_all(1, 10, body, 2000);
    try node.append_all(1, 10, body, 1);
    var listing: Listing = .{};
    const spans = try listing.read(node, 1, .{ .stop = 2000 });
    try testing.expectEqualSlices(Span, &.{
        .{ .start = 0, .end = 1, .epoch = 1, .bytes = 4096, .timestamp = 1000 },
        .{ .start = 1, .end = 100, .epoch = 1, .bytes = 99 * 4096, .timestamp = 1000 },
        .{ .start = 100, .end = 101, .epoch = 1, .bytes = 4096, .timestamp = 2000 },
    }, spans);
    try testing.expectEqual(101, listing.next);
    try testing.expectEqual(2000, (try listing.read(node, 1, .{}))[1].timestamp);
    try testing.expectEqual(11, (try listing.read(node, 1, .{ .bytes_max = 10 * 4096 }))[1].end);
    try testing.expectEqual(16, (try listing.read(node, 1, .{ .shift = 4 }))[1].end);
}

test "spans: a part of a run has no size, and truncated batches are left out" {
    const node = try Node.start(.{});
    defer node.destroy();

    try node.open_streams(2);
    try node.append_all(1, 4, 10, 1);
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.truncate(node.log(), 1, 1, 3, &appended));
    var listing: Listing = .{};
    for (0..2) |_| {
        const expected: Span = .{ .start = 0, .end = 3, .epoch = 1, .bytes = 0, .timestamp = 1 };
        try testing.expectEqualSlices(Span, &.{expected}, try listing.read(node, 1, .{}));
        try node.append_all(2, 100, 4000, 1);
    }
}

test "spans: the pages list exactly the stored offsets, whatever their order in the log" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    var is_stored: [6007]bool = @splat(false);
    for (0..2 * limits.spans_max) |nth| {
        const offset = nth * 1009 % is_stored.len;
        node.next[id] = @intCast(offset);
        try node.append_all(id, 1, 10, 1);
        is_stored[offset] = true;
    }
    var is_listed: [is_stored.len]bool = @splat(false);
    var listing: Listing = .{};
    while (listing.next < is_stored.len) {
        for (try listing.read(node, id, .{ .from = listing.next })) |span| {
            const start: usize = @trunc(span.start);
            const end: usize = @trunc(span.end);
            @memset(is_listed[start..end], true);
        }
    }
    try testing.expectEqualSlices(bool, &is_stored, &is_listed);
}

test "spans: batches without a timestamp have the time of their index file, once it exists" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    try node.append_all(id, 300, 1500, -1);
    node.disk.modified_ms = 1_000_000;
    var listing: Listing = .{};
    const spans = try listing.read(node, id, .{});
    try testing.expectEqual(3, spans.len);
    try testing.expectEqual(1_000_000, spans[1].timestamp);
    try testing.expectEqual(-1, spans[2].timestamp);
}

test "spans: merges and restarts do not change the time of batches without a timestamp" {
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
    var listing: Listing = .{};
    try testing.expectEqual(1_000_000, (try listing.read(node, id, .{}))[0].timestamp);
}

test "trim scan: trims update the stream size" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    const body = 1024 - 61 - frame.header_bytes;
    try node.append_all(id, 400, body, 1);
    var entry = try node.describe(id);
    try testing.expectEqual(400 << 10, entry.bytes);
    try node.trim(id, 300);
    for (0..5) |_| node.run_background();
    entry = try node.describe(id);
    try testing.expect(entry.bytes >= 100 << 10 and entry.bytes < 104 << 10);
}

test "trim scan: continuous trims of another stream do not stop merges" {
    const node = try Node.start(.{ .merge_bytes_per_s = 64 << 20, .retention_check_ms = 1000 });
    defer node.destroy();

    try node.open_streams(3);
    for (0..20) |_| {
        try node.append_all(1, 3, 1500, 1);
        try node.append_all(2, 10, 1500, 1);
    }
    node.idle();
    const merges = node.log().counters.merges.load(.monotonic);
    try node.delete_stream(2);
    for (1..300) |offset| {
        try node.trim(3, @intCast(offset));
        while (Store.Writer.step(node.log()) == .worked) {}
        _ = Store.Maintenance.step(node.log());
        node.disk.clock_ns += 10 * std.time.ns_per_ms;
    }
    try testing.expect(node.log().counters.merges.load(.monotonic) > merges);
}

test "trim scan: passes that outlast the check interval stop neither recycling nor merges" {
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
    for (0..500) |step| {
        node.log().streams.get(1).?.set("bytes_stale", true);
        if (step == 100) for (2..4) |id| try node.delete_stream(@intCast(id));
        while (Store.Writer.step(node.log()) == .worked) {}
        _ = Store.Maintenance.step(node.log());
        node.disk.clock_ns += 10 * std.time.ns_per_ms;
    }
    try testing.expect((try node.stats()).merges > before.merges);
    try testing.expect((try node.stats()).segments_recycled > before.segments_recycled);
}
