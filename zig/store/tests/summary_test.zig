//! Lookups through the summaries: what they cost, and that they find what a scan finds.

const std = @import("std");
const testing = std.testing;
const seeds = @import("../../testing/model.zig").seeds;
const Node = @import("node.zig").Node;
const Span = @import("../read/spans.zig").Span;
const Store = @import("node.zig").Store;

const any_time = std.math.minInt(i64);
const no_limit = 1 << 40;

/// Returns the stream's lowest offset from `offset` on that reaches `timestamp`.
fn find(node: *Node, id: u32, offset: i64, timestamp: i64) !?i64 {
    var cursor: Store.Reader.Cursor = .init(node.log(), .{
        .stream = id,
        .offset = offset,
        .limit = no_limit,
        .bytes_max = 0,
        .min_one_batch = true,
    }, node.log().reader.scratch);
    defer cursor.deinit();

    cursor.minimum_timestamp = timestamp;
    if (cursor.next()) |found| return found.header.base;
    return if (cursor.outcome == .absent or cursor.outcome == .empty) null else error.Unreadable;
}

/// Returns a bit for each of the `count` offsets from `offset` on that a span covers.
fn list_spans(node: *Node, id: u32, offset: i64, count: u6) !u64 {
    var spans: [256]Span = undefined;
    var result: Store.Reader.Result = .{ .next = offset };
    try testing.expectEqual(.ok, Store.Spans.serve(node.log(), &.{
        .stream = id,
        .offset = offset,
        .limit = offset + count,
        .bytes_max = 0,
        .min_one_batch = true,
    }, no_limit, std.mem.asBytes(&spans), &result));
    try testing.expectEqual(offset + count, result.next);
    var bits: u64 = 0;
    for (spans[0 .. result.bytes / @sizeOf(Span)]) |span| bits |= @as(u64, 1) << @intCast(@as(i64, @trunc(span.start)) - offset);
    return bits;
}

fn read_count(node: *Node) u64 {
    return node.disk.counts.get(.pread).calls;
}

const Shape = enum(u32) { steady = 1, rare, repaired };
const Lookup = enum { offset, gap, time, span };
const Costs = std.EnumArray(Shape, std.EnumArray(Lookup, u64));

/// Returns the most reads that each kind of lookup takes. Streams have the even offsets.
fn measure_lookups(segment_count: u32) !Costs {
    const node = try Node.start(.{ .index_interval = 64 });
    defer node.destroy();

    try node.open_streams(3);
    for (0..segment_count) |nth| {
        const base: i64 = @intCast(2 * nth);
        try node.put(@backingInt(Shape.steady), .{ .epoch = @intCast(1 + nth / 7), .base = base, .timestamp = base });
        if (nth % 10 == 0) try node.put(@backingInt(Shape.rare), .{ .base = @divExact(base, 10), .timestamp = @divExact(base, 10) });
        // Every segment has a new batch, and one that repair has copied from a sealed epoch.
        const new = base + 2 * segment_count;
        try node.put(@backingInt(Shape.repaired), .{ .epoch = 1000, .base = new, .timestamp = new });
        try node.put(@backingInt(Shape.repaired), .{ .epoch = @intCast(1 + nth / 7), .base = base, .timestamp = base });
        try node.roll();
    }
    node.settle();
    try node.restart();
    node.settle();
    try testing.expect(node.log().segments.live_count >= segment_count);

    var costs: Costs = .initFill(.initFill(0));
    for (std.enums.values(Shape)) |shape| for (std.enums.values(Lookup)) |lookup| for (1..9) |tenth| {
        const id = @backingInt(shape);
        const offset = @divExact(node.log().end_of(id) + 1, 10) * @as(i64, @intCast(tenth));
        node.log().read_hints = .{};
        const before = read_count(node);
        switch (lookup) {
            .offset => try testing.expectEqual(offset, try find(node, id, offset, any_time)),
            .gap => try testing.expectEqual(offset, try find(node, id, offset - 1, any_time)),
            .time => try testing.expectEqual(offset, try find(node, id, 0, offset)),
            .span => try testing.expectEqual(0b101, try list_spans(node, id, offset, 4)),
        }
        const cost = costs.getPtr(shape).getPtr(lookup);
        cost.* = @max(cost.*, read_count(node) - before);
    };
    return costs;
}

test "summary: from 100 to 1,000 segments, the reads of each kind of lookup at most double" {
    const few = try measure_lookups(100);
    const many = try measure_lookups(1000);
    for (std.enums.values(Shape)) |shape| for (std.enums.values(Lookup)) |lookup| {
        const reads = .{ few.get(shape).get(lookup), many.get(shape).get(lookup) };
        errdefer std.debug.print("{t} by {t}: {any}\n", .{ shape, lookup, reads });
        try testing.expect(reads[1] <= 2 * reads[0] and reads[1] < 80);
    };
}

/// A stream whose batches have one record each.
const History = struct {
    const count = 400;

    id: u32,
    timestamps: [count]i64 = undefined,
    is_stored: [count]bool = @splat(false),
    log_start: u32 = 0,
    /// The next offset of each of several writers, such as the leader and repair.
    next: [3]u32 = .{ 0, 100, 200 },

    fn append(history: *History, node: *Node, random: std.Random, jump_percent: u32) !void {
        const next = &history.next[random.uintLessThan(usize, history.id)];
        if (next.* < history.log_start or next.* >= count or random.uintLessThan(u32, 100) < jump_percent) {
            next.* = random.intRangeLessThan(u32, history.log_start, count);
        }
        try node.put(history.id, .{ .epoch = 1 + next.* / 23, .base = next.*, .timestamp = history.timestamps[next.*] });
        history.is_stored[next.*] = true;
        next.* += random.intRangeAtMost(u32, 1, 2);
    }

    fn check(history: *const History, node: *Node, random: std.Random) !void {
        const offset = random.intRangeLessThan(u32, history.log_start, count - 20);
        for ([_]i64{ any_time, random.uintLessThan(u32, count) }) |timestamp| {
            const expected: ?i64 = for (offset..count) |at| {
                if (history.is_stored[at] and history.timestamps[at] >= timestamp) break @intCast(at);
            } else null;
            try testing.expectEqual(expected, try find(node, history.id, offset, timestamp));
        }
        var bits: u64 = 0;
        for (history.is_stored[offset..][0..20], 0..) |is_stored, nth| bits |= @as(u64, @intFromBool(is_stored)) << @intCast(nth);
        try testing.expectEqual(bits, try list_spans(node, history.id, offset, 20));
    }
};

test "summary: lookups match a scan with any order of offsets and timestamps, and merges (seeds 0 to 59)" {
    const range = seeds(0, 60);
    for (range[0]..range[1]) |seed| {
        errdefer std.debug.print("seed {d}\n", .{seed});
        var prng = std.Random.DefaultPrng.init(seed);
        const random = prng.random();
        const node = try Node.start(.{ .index_interval = 64 });
        defer node.destroy();

        const store = node.log();
        // This dates the batches without a timestamp, which would otherwise end a page of spans.
        node.disk.modified_ms = 0;
        if (seed % 2 == 0) store.summaries.segments_each = 11;
        if (seed % 10 == 4) store.options.summary_bytes = 5000;
        try node.open_streams(3);
        var histories = [_]History{ .{ .id = 1 }, .{ .id = 2 }, .{ .id = 3 } };
        for (&histories) |*history| for (&history.timestamps, 0..) |*timestamp, offset| {
            timestamp.* = if (random.uintLessThan(u8, 40) == 0) random.intRangeLessThan(i64, -1, History.count) else @intCast(offset);
        };
        for (0..90) |round| {
            for (0..6) |_| try histories[random.uintLessThan(usize, 3)].append(node, random, ([_]u32{ 0, 5, 60 })[seed % 3]);
            try node.roll();
            if (round == 70) store.options.merge_bytes_per_s = 40_000;
            for (&histories) |*history| {
                if (round % 25 == 24) {
                    history.log_start += random.uintLessThan(u32, 40);
                    try node.trim(history.id, history.log_start);
                }
                node.disk.clock_ns += 40 * std.time.ns_per_ms;
                for (0..3) |_| {
                    _ = Store.Maintenance.step(store);
                    try history.check(node, random);
                }
            }
        }
        try testing.expect((try node.stats()).merges > 0);
    }
}

/// Gives stream 1 a batch in each of `count` segments, in summaries of eight.
fn start_with_segments(count: u32) !*Node {
    const node = try Node.start(.{});
    node.log().summaries.segments_each = 8;
    try node.open_streams(2);
    for (0..count) |nth| {
        try node.put(1, .{ .base = @intCast(nth) });
        try node.roll();
    }
    node.settle();
    return node;
}

test "summary: a trim reads the indexes of its own summaries, and frees those of dead segments" {
    const node = try start_with_segments(80);
    defer node.destroy();

    const store = node.log();
    const bytes = (try node.describe(1)).bytes;
    try node.trim(1, 4);
    node.disk.clock_ns += std.time.ns_per_s;
    const before = read_count(node);
    while (Store.TrimScan.step(store)) {}
    try testing.expect(read_count(node) - before <= 4 * 8);
    try testing.expectEqual(bytes / 80 * 76, (try node.describe(1)).bytes);
    try node.trim(1, 80);
    for (0..3) |_| node.idle();
    try testing.expectEqual(0, store.summaries.size());
}

test "summary: an unreadable index is never absence, before or after it is summarized" {
    const node = try start_with_segments(20);
    defer node.destroy();

    var buffer: Store.PathBuffer = undefined;
    const path = node.log().path_of(&buffer, "{d:0>10}.index", .{node.log().segments.live[4]});
    for ([_]bool{ false, true }) |restarts| {
        node.disk.set_bad_block(path, 4096);
        if (restarts) {
            _ = node.dir.close(true);
            try testing.expectEqual(.ok, node.open());
            while (Store.Summaries.step(node.log())) {}
        }
        try testing.expectError(error.Unreadable, find(node, 1, 4, any_time));
        node.disk.set_bad_block(path, null);
        try testing.expectEqual(4, try find(node, 1, 4, any_time));
    }
}

test "summary: a lookup finds the repaired frame of a batch that is corrupt or unreadable" {
    for ([_]bool{ false, true }) |is_corrupt| {
        const node = try start_with_segments(20);
        defer node.destroy();

        try node.put(1, .{ .base = 4 });
        try node.append_all(2, 40, 15_000, 1);
        node.settle();
        var buffer: Store.PathBuffer = undefined;
        const path = node.log().path_of(&buffer, "{d:0>10}.seg", .{node.log().segments.live[4]});
        if (is_corrupt) node.disk.flip_bit(path, 4096 + 100, 0) else node.disk.set_bad_block(path, 4096);
        try testing.expectEqual(4, try find(node, 1, 4, any_time));
    }
}
