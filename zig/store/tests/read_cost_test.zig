//! Bounds on the I/O and memory that reads and lookups use.

const std = @import("std");
const testing = std.testing;
const batches = @import("../../testing/batches.zig");
const Kind = @import("../read/reader.zig").Kind;
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const Node = @import("node.zig").Node;
const Store = @import("../../testing/model.zig").Store;

test "read cost: a lookup of the maximum timestamp reads a few runs, wherever the maximum is" {
    const node = try Node.start(.{});
    defer node.destroy();

    const untimed = try node.open_stream(0);
    try node.append_all(untimed, 500, 1500, -1);
    const rising = try node.open_stream(1);
    try node.append_all(rising, 1, 1500, std.math.maxInt(i64));
    for (1..500) |n| try node.append_all(rising, 1, 1500, @intCast(1_000_000 + 1000 * n));
    const run_bytes = 1700;

    const first = try node.find_max_timestamp(untimed, 500);
    try testing.expectEqual(0, first.offset);
    try testing.expect(first.bytes <= run_bytes);
    try testing.expectEqual(0, (try node.find_max_timestamp(rising, 500)).offset);

    try node.trim(rising, 1);
    for ([_]i64{ 2, 300, 500, 300 }) |limit| {
        const served = try node.find_max_timestamp(rising, limit);
        try testing.expectEqual(limit - 1, served.offset);
        try testing.expect(served.steps <= 80 and served.step_bytes_max <= run_bytes);
    }
    try testing.expectEqual(1, (try node.find_max_timestamp(rising, 500)).steps);
    try testing.expectEqual(null, (try node.find_max_timestamp(rising, 1)).offset);

    // Only batches without a timestamp remain.
    try node.append_all(rising, 100, 1500, -1);
    try node.trim(rising, 500);
    try testing.expectEqual(500, (try node.find_max_timestamp(rising, 600)).offset);
    try testing.expectEqual(1, (try node.find_max_timestamp(rising, 600)).steps);
}

test "read cost: a lookup that the indexes cannot narrow reads at most one slot in each step" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    try node.append_all(id, 500, 1500, -5);
    try node.append_all(id, 1, 1500, 7);
    try node.restart();
    try node.submit(.lookup, id, 501, .timestamp, -3);
    const served = try node.serve();
    try testing.expectEqual(500, served.offset);
    try testing.expect(served.bytes > 10 * node.options.read_slot_bytes);
    try testing.expect(served.step_bytes_max <= node.options.read_slot_bytes);
}

test "read cost: a lookup in an ordered stream reads no index after the one with the match" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    var calls: [2]u32 = @splat(0);
    for (&calls) |*count| {
        try node.append_all(id, 500, 1500, 7);
        try node.restart();
        try node.submit(.lookup, id, node.next[id], .timestamp, 7);
        node.count_io(count);
        defer node.disk.before_io = null;

        try testing.expectEqual(0, (try node.serve()).offset);
    }
    try testing.expectEqual(calls[0], calls[1]);
}

test "read cost: a lookup whose match is above its limit does not misdirect a later read" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    try node.append_all(id, 200, 1500, 1);
    try node.append_all(id, 500, 1500, 7);
    try node.restart();
    try node.submit(.lookup, id, 100, .timestamp, 7);
    try testing.expectEqual(null, (try node.serve()).offset);
    _ = try node.replay(id);
}

test "read cost: a lookup takes several steps to scan a large sealed index" {
    const node = try Node.start(.{ .log_segment_bytes = 2 << 20, .index_interval = 64 });
    defer node.destroy();

    const id = try node.open_stream(0);
    const skipped = 10_000;
    try node.append_all(id, skipped, 8, 1);
    try node.append_all(id, 1, 8, 7);
    try node.append_all(id, 5000, 1500, 1);
    try node.restart();
    try node.submit(.lookup, id, node.next[id], .timestamp, 7);
    const served = try node.serve();
    try testing.expectEqual(skipped, served.offset);
    try testing.expectEqual(3, served.steps);
    try testing.expect(served.bytes < 2 * node.options.read_slot_bytes);
}

test "read cost: reading headers uses no more scratch space than a slot (active and sealed indexes)" {
    const slot_bytes = 256 << 10;
    const node = try Node.start(.{ .log_segment_bytes = 1 << 20, .read_slot_bytes = slot_bytes });
    defer node.destroy();

    const id = try node.open_stream(0);
    for ([_]u32{ 500, 1500 }) |count| {
        try node.append_all(id, count, 1500, 1);
        if (count > 500) try node.restart();
        try node.submit(.headers, id, 500, .timestamp, 0);
        try testing.expect((try node.serve()).bytes > 2 * slot_bytes);
        const beyond_slot = node.log().reader.scratch[slot_bytes..][0..4096];
        try testing.expect(std.mem.allEqual(u8, beyond_slot, 0));
    }
}

test "read cost: the buffers for large batches do not stay resident" {
    // Elsewhere, freed pages can keep their content.
    if (@import("builtin").os.tag != .linux) return error.SkipZigTest;
    const node = try Node.start(.{ .log_segment_bytes = 8 << 20, .log_ring_bytes = 8 << 20 });
    defer node.destroy();

    const buffer = try memory.reserve(u8, 4 << 20);
    defer memory.release(u8, buffer);

    const id = try node.open_stream(0);
    node.run_background();
    try testing.expectEqual(.ok, Node.append_batch(node.log(), id, 0, batches.batch(buffer, .{ .body = 3 << 20 })));
    const at = limits.buffer_resident_bytes + (256 << 10);
    // From the ring, and then from the file.
    for (0..2) |_| {
        node.run_background();
        const store = node.log();
        try testing.expectEqual(0, (try node.find_max_timestamp(id, 1)).offset);
        try testing.expect(std.mem.allEqual(u8, store.reader.scratch[at..][0..64], 0));
        node.run_background();
        try testing.expect(!std.mem.allEqual(u8, store.reader.big[at..][0..64], 0));
        store.maintenance.scan_buffer[at] = 1;
        node.idle();
        try testing.expect(std.mem.allEqual(u8, store.reader.big[at..][0..64], 0));
        try testing.expectEqual(0, store.maintenance.scan_buffer[at]);
        try node.restart();
    }
}

test "read cost: small interleaved batches share reads, in sealed and active segments" {
    const node = try Node.start(Node.growing);
    defer node.destroy();

    const ids = [_]u32{ try node.open_stream(0), try node.open_stream(1), try node.open_stream(2) };
    for (0..2000) |_| for (ids) |id| {
        while (node.append(id, 150, 1) == .full) node.run_background();
    };
    node.run_background();
    try node.restart();
    for (ids) |id| try testing.expect(try node.replay(id) < 100);
}

test "read cost: the steps of a usage pass skip the tasks that visit every segment" {
    const node = try Node.start(.{});
    defer node.destroy();

    try node.append_all(try node.open_stream(0), 200, 1500, 7);
    node.idle();
    const store = node.log();
    // Only a search of all segments finds this.
    const first = &store.segments.segments[store.segments.live[0]];
    first.index_corrupt = true;
    store.usage_scan.generation = 1;
    while (store.usage_scan.generation != 0) try testing.expect(Store.Maintenance.step(store));
    try testing.expect(first.index_corrupt);
    node.idle();
    try testing.expect(!first.index_corrupt);
}

test "read cost: the epochs of a segment share searches and reads" {
    const node = try Node.start(.{ .log_segment_bytes = 1 << 20, .read_slot_bytes = 256 << 10 });
    defer node.destroy();

    const id = try node.open_stream(0);
    const epochs = 1200;
    for (0..epochs) |nth| try node.put(id, .{ .epoch = @intCast(nth + 1), .base = @intCast(nth), .timestamp = @intCast(nth) });
    node.next[id] = epochs;
    try node.append_all(try node.open_stream(1), 250, 15_000, 1);
    try node.restart();
    node.settle();
    try testing.expect(try node.replay(id) < epochs / 10);
    for ([_]Kind{ .replica_read, .digest, .lookup }) |kind| {
        var calls: u32 = 0;
        try node.submit(kind, id, epochs, .timestamp, if (kind == .lookup) epochs - 1 else 0);
        node.count_io(&calls);
        defer node.disk.before_io = null;

        try testing.expectEqual(epochs, (try node.serve()).next_offset);
        try testing.expect(calls < @as(u32, if (kind == .lookup) 40 else epochs / 10));
    }
}

/// Appends `count` batches, each followed by `filler_count` of another stream, and then one below
/// them, as a repair does. Moves them all to sealed indexes.
fn append_backfilled(node: *Node, count: u32, filler_count: u32, filler_body: u32) !u32 {
    const id = try node.open_stream(0);
    const filler = try node.open_stream(1);
    node.next[id] = 1;
    for (1..count) |_| {
        while (node.append(id, 8, 1) == .full) node.run_background();
        for (0..filler_count) |_| while (node.append(filler, filler_body, 1) == .full) node.run_background();
    }
    node.next[id] = 0;
    try node.append_all(id, 1, 8, 1);
    node.next[id] = count;
    try node.append_all(filler, 20, 15_000, 1);
    try node.restart();
    return id;
}

test "read cost: a read of a backfilled stream searches each segment only a few times" {
    const node = try Node.start(.{});
    defer node.destroy();

    const segment_count = 60;
    const id = try append_backfilled(node, segment_count, 4, 15_000);
    try testing.expect(try node.replay(id) < 25 * segment_count);
}

test "read cost: a request ends after a limited number of index searches (batches, headers, digest)" {
    const node = try Node.start(.{ .read_slot_bytes = 256 << 10 });
    defer node.destroy();

    const count = limits.request_searches_max + 500;
    const id = try node.open_stream(0);
    // The lookahead follows only ascending epochs, so each batch takes a search.
    for (0..count) |nth| try node.put(id, .{ .epoch = @intCast(count - nth), .base = @intCast(nth) });
    try node.append_all(try node.open_stream(1), 20, 15_000, 1);
    try node.restart();
    for ([_]Kind{ .read, .headers, .digest }) |kind| {
        try node.submit(kind, id, count, .timestamp, 0);
        const served = try node.serve();
        try testing.expectEqual(if (kind == .digest) 1 else served.next_offset, served.batch_count);
        try testing.expect(served.next_offset > count / 2 and served.next_offset <= limits.request_searches_max + 1);
    }
}

test "read cost: small batches of a backfilled stream share searches and reads" {
    const node = try Node.start(.{});
    defer node.destroy();

    try testing.expect(try node.replay(try append_backfilled(node, 1000, 1, 8)) < 200);
}
