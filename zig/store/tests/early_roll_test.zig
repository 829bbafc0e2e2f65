//! Segments that roll before they are full, and the end of the log positions.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;

const index_bytes = 3 * 100 * 72;

/// Appends `count` batches to each of two streams, so that every batch is a run of its own.
fn alternate(node: *Node, count: u32) !void {
    for (0..count) |_| for ([_]u32{ 1, 2 }) |id| {
        while (node.append(id, 10, 1) == .full) node.run_background();
    };
    node.run_background();
}

/// Bytes of index entries that have been written and not discarded, which on Linux zeroes them.
fn resident_index_bytes(node: *Node) u64 {
    const index = &node.log().active_index;
    var bytes: u64 = 0;
    for (index.tables[0..index.tables_count]) |*table| {
        if (@import("builtin").os.tag != .linux) {
            if (table.generation != 0) bytes += table.size();
        } else for (table.runs) |*run| {
            if (run.stream != 0) bytes += @sizeOf(@TypeOf(run.*));
        }
    }
    return bytes;
}

test "early roll: small batches keep the active index within its limit, and larger tables still load" {
    const node = try Node.start(Node.growing);
    defer node.destroy();

    try node.open_streams(2);
    try alternate(node, 500);
    try testing.expect(resident_index_bytes(node) > 3 * index_bytes);
    node.options.log_index_bytes = index_bytes;
    try node.restart();
    try alternate(node, 100);
    for (0..40) |_| {
        try alternate(node, 17);
        try testing.expect(resident_index_bytes(node) <= index_bytes);
    }
    // The segments that rolled early keep no unused space.
    try testing.expect(node.log().segments.live_count > 15);
    try testing.expect(try node.file_bytes() < 4 * Node.initial_bytes + (512 << 10));
    try node.restart();
    for ([_]u32{ 1, 2 }) |id| _ = try node.replay(id);
    try testing.expectEqual(1280, node.next[2]);
}

test "early roll: an index table at its limit rejects batches on a full disk, but accepts deletions" {
    const node = try Node.start(.{ .capacity = 4 << 20, .log_index_bytes = index_bytes });
    defer node.destroy();

    try node.open_streams(2);
    node.run_background();
    try node.fill_disk();
    for (0..1000) |nth| switch (node.append(@intCast(1 + nth % 2), 10, 1)) {
        .ok => {},
        .full => node.run_background(),
        else => break,
    };
    const store = node.log();
    const table = &store.active_index.tables[store.segments.segments[store.open_file_id].table];
    try testing.expect(table.has_reached(index_bytes / 3) and table.size() <= index_bytes / 3);
    try testing.expectEqual(0, Store.Append.credit(store));
    try testing.expectEqual(.ok, Store.Append.delete_stream(store, 1));
    try node.free_disk();
    try node.append_all(2, 1, 10, 1);
}

/// Appends small batches to two streams in turn until the credit of one poll is used up.
fn use_credit(node: *Node) !void {
    const credit: u64 = @trunc((try node.poll(&.{})).credit);
    for (0..credit / Store.Append.cost(61 + 10)) |nth| {
        try testing.expectEqual(.ok, node.append(@intCast(1 + nth % 2), 10, 1));
    }
}

test "early roll: a roll takes back no credit, although the next file is smaller than the credit" {
    const node = try Node.start(.{
        .log_segment_bytes = 1 << 20,
        .log_ring_bytes = 1 << 20,
        .initial_file_bytes = Node.initial_bytes,
        .log_index_bytes = index_bytes,
    });
    defer node.destroy();

    try node.open_streams(2);
    const store = node.log();
    for (0..4) |_| {
        node.run_background();
        try testing.expect(store.next_file_id != null and (try node.poll(&.{})).credit > 0);
        try use_credit(node);
    }
    try testing.expect(store.segments.live_count > 2);
    // The credit stays 0 until the next segment is ready, which wakes the caller.
    try testing.expectEqual(0, (try node.poll(&.{})).credit);
    while (store.next_file_id == null) {
        _ = Store.Writer.step(store);
        _ = Store.Flusher.step(store);
        try testing.expectEqual(0, (try node.poll(&.{})).credit);
        _ = Store.Maintenance.step(store);
    }
    try testing.expectEqual(0, store.armed.load(.seq_cst));
    try testing.expect((try node.poll(&.{})).credit > 0);
    node.run_background();
    try node.restart();
    for ([_]u32{ 1, 2 }) |id| _ = try node.replay(id);
}

test "early roll: a table without free entries takes back no credit, and accepts trims" {
    const node = try Node.start(.{});
    defer node.destroy();

    try node.open_streams(2);
    node.run_background();
    // Stands in for `index_entries_max`.
    const tables = node.log().active_index.tables[0..node.log().active_index.tables_count];
    const entries = tables[0].runs.len;
    for (tables) |*table| table.runs.len = 50;
    defer for (tables) |*table| {
        table.runs.len = entries;
    };

    try use_credit(node);
    var id: u32 = 1;
    while (node.append(id, 10, 1) == .ok) id = 3 - id;
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.trim(node.log(), 1, 1, &appended));
}

test "early roll: segments that rolled early are read through mmap" {
    const node = try Node.start(.{ .flags = 1, .log_index_bytes = index_bytes });
    defer node.destroy();

    try node.open_streams(2);
    try alternate(node, 200);
    try node.restart();
    _ = try node.replay(1);
    var mapped: u32 = 0;
    for (&node.log().fd_cache.entries) |*entry| mapped += @intFromBool(entry.mapping != null);
    try testing.expect(mapped >= 3);
}

test "positions: a log that has used up its positions reports a full disk" {
    for ([_]struct { u64, u32, bool }{
        .{ 1 << 57, 1 << 31, false },
        .{ limits.position_max, 1, true },
        .{ 0, limits.generation_max, true },
    }) |case| {
        const node = try Node.start(.{});
        defer node.destroy();

        const store = node.log();
        try testing.expectEqual(null, store.next_file_id);
        const segment = &store.segments.segments[store.open_file_id];
        const original = segment.*;
        defer segment.* = original;

        segment.first_position, segment.generation, const is_exhausted = case;
        _ = Store.Maintenance.step(store);
        try testing.expectEqual(is_exhausted, store.next_file_id == null);
        try testing.expectEqual(is_exhausted, store.out_of_space);
        try testing.expectEqual(is_exhausted, (try node.stats()).positions_exhausted == 1);
    }
}

test "positions: the ends of two frames keep their order as f64, up to the highest position" {
    var end: u64 = limits.position_max + (1 << 39);
    for (0..64) |_| {
        try testing.expect(@as(f64, @floatFromInt(end)) < @as(f64, @floatFromInt(end + frame.header_bytes)));
        end += 8;
    }
}

test "early roll: the ids of deleted streams are reused although the active segment is far from full" {
    const node = try Node.start(.{
        .log_segment_bytes = 16 << 20,
        .streams_max = limits.streams_max,
        .merge_bytes_per_s = 1 << 30,
    });
    defer node.destroy();

    const kept = try node.open_stream(0);
    for (0..3 * limits.deleted_streams_max) |nth| {
        const id = try node.open_stream(1);
        // A batch of a deleted stream keeps the id in use until a merge removes it.
        if (nth % 4096 == 0) try node.append_all(kept, 1, 10, 1);
        if (id == 2) try node.append_all(id, 1, 10, 1);
        try node.delete_stream(id);
        if (nth % 128 == 0) node.run_background();
    }
    try testing.expect(node.log().streams.count < 2 * limits.deleted_streams_max);
    try node.restart();
    _ = try node.replay(kept);
}

test "early roll: a segment with a deleted batch keeps only the ids of streams that it could hold" {
    const node = try Node.start(.{
        .log_segment_bytes = 16 << 20,
        .streams_max = limits.streams_max,
        // No merge finishes.
        .merge_bytes_per_s = 1,
    });
    defer node.destroy();

    const kept = try node.open_stream(0);
    const planted = try node.open_stream(2);
    try node.append_all(kept, 1, 10, 1);
    try node.append_all(planted, 1, 10, 1);
    try node.delete_stream(planted);
    var buffer: [256]u8 = undefined;
    const batch = batches.batch(&buffer, .{ .body = 10, .max_timestamp = 1 });
    var holder: u32 = 0;
    for (0..7 * limits.deleted_streams_max) |nth| {
        const id = try node.open_stream(1);
        try testing.expect(id != planted and id != holder);
        if (nth % 4096 == 0) try node.append_all(kept, 1, 10, 1);
        if (nth == 7 * limits.deleted_streams_max / 2) {
            holder = id;
            try testing.expectEqual(.ok, Node.append_batch(node.log(), holder, 0, batch));
        }
        try node.delete_stream(id);
        if (nth % 128 == 0) node.run_background();
    }
    // Two segments keep their ids, and so does the active one.
    try testing.expect(node.log().streams.count < 4 * limits.deleted_streams_max);
    const reused = try node.open_stream(1);
    try testing.expectEqual(.ok, Node.append_batch(node.log(), reused, 0, batch));
    node.run_background();
    try node.restart();
    try testing.expect(node.log().streams.get_any(planted) != null);
    try testing.expect(node.log().streams.get_any(holder) != null);
    _ = try node.replay(kept);
    try testing.expectEqual(1, (try node.describe(reused)).end);
}

/// Stops the node cleanly, and returns the bytes that its next start reads.
fn restart_cleanly(node: *Node) !u64 {
    try testing.expectEqual(.ok, node.dir.close(true));
    const before = node.disk.read_bytes;
    try testing.expectEqual(.ok, node.open());
    return node.disk.read_bytes - before;
}

test "early roll: a start after a clean stop does not read the segment that was open" {
    const node = try Node.start(.{ .log_segment_bytes = 16 << 20 });
    defer node.destroy();

    try node.open_streams(2);
    for (0..400) |_| for ([_]u32{ 1, 2 }) |id| try node.append_all(id, 1, 8000, 1);
    try testing.expect(try restart_cleanly(node) < 1 << 20);
    try testing.expect(try node.file_bytes() < (8 + 2 * 16) << 20);
    // A segment with few batches stays open.
    try alternate(node, 10);
    for (0..3) |_| _ = try restart_cleanly(node);
    try testing.expectEqual(2, node.log().segments.live_count);
    try node.restart();
    for ([_]u32{ 1, 2 }) |id| _ = try node.replay(id);
    try testing.expectEqual(0, node.log().corruption.count);
}
