//! The in-memory index of the newest segments, with one table per segment in append order. Each
//! entry is a run: adjacent frames of one stream and epoch with contiguous offsets.
//!
//! A stream's runs form a linked chain across the tables. Each run also has a skip link that
//! records the offset range and the highest timestamp that it skips, so searches need not visit
//! every run, even if offsets or timestamps are out of order.
//! Tables are reused, and the generation detects a stale link. Guarded by the store's lock.

const std = @import("std");
const assert = std.debug.assert;
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const streams = @import("../streams.zig");
const link_none = streams.link_none;
const Stream = streams.Stream;

const index_bits = std.math.log2_int(u32, limits.index_entries_max);
const index_mask = limits.index_entries_max - 1;
pub const tables_max = 64;

pub const Run = extern struct {
    base: i64,
    max_timestamp: i64,
    /// Offset range of the runs between this one and the target of `jump`.
    skipped_low: i64,
    skipped_end: i64,
    /// File offset, and size including frame headers.
    position: u32,
    length: u32,
    stream: u32,
    epoch: u32,
    /// Number of record offsets in the run.
    extent: u32,
    /// Links within the stream's chain. `jump` is the backward skip link.
    previous: u32,
    next: u32,
    jump: u32,
    /// Distance from the start of the chain, used to compute `jump`.
    depth: u32,
    /// The skipped run with the highest timestamp. A link takes half the space of the timestamp.
    skipped_peak: u32 = link_none,

    pub fn end(run: *const Run) i64 {
        return run.base + run.extent;
    }

    pub fn contains(run: *const Run, offset: i64) bool {
        return run.base <= offset and offset < run.end();
    }

    fn skips(run: *const Run, offset: i64) bool {
        return run.skipped_low <= offset and offset < run.skipped_end;
    }

    fn skip(run: *Run, low: i64, end_: i64) void {
        run.skipped_low = @min(run.skipped_low, low);
        run.skipped_end = @max(run.skipped_end, end_);
    }
};

comptime {
    assert(@sizeOf(Run) == 72);
    assert(tables_max < @as(u64, 1) << (@as(u6, 32) - index_bits));
}

pub const Table = struct {
    /// 0 if the table is free.
    generation: u32 = 0,
    file_id: u32 = 0,
    first_position: u64 = 0,
    /// Ring cursor of the segment's first byte, or null for a segment loaded from disk.
    ring_cursor: ?u64 = null,
    /// File offset of the first frame appended by this process. No run crosses it.
    boundary: u32 = 0,
    runs: []Run = &.{},
    count: u32 = 0,
    /// File offsets of the state frames.
    states: []u32 = &.{},
    states_count: u32 = 0,

    pub fn is_full(table: *const Table) bool {
        return table.count == table.runs.len or table.states_count == table.states.len;
    }

    /// Bytes of memory that its entries take.
    pub fn size(table: *const Table) u64 {
        return @as(u64, table.count) * @sizeOf(Run) + @as(u64, table.states_count) * @sizeOf(u32);
    }

    /// Whether another run would make it larger than `bytes`.
    pub fn has_reached(table: *const Table, bytes: u64) bool {
        return table.size() + @sizeOf(Run) > bytes;
    }

    pub fn discard_pages(table: *Table) void {
        memory.shrink(std.mem.sliceAsBytes(table.runs), 0);
        memory.shrink(std.mem.sliceAsBytes(table.states), 0);
    }
};

pub const RunRef = struct { table: *Table, run: *Run, link: u32 };

pub const Frame = struct {
    epoch: u32,
    base: i64,
    count: u32,
    offset: u32,
    bytes: u32,
    max_timestamp: i64,
};

pub const ActiveIndex = struct {
    tables: [tables_max]Table = @splat(.{}),
    tables_count: u32 = 0,
    interval: u32,

    pub fn init(
        active: *ActiveIndex,
        tables_count: u32,
        runs_max: u32,
        states_max: u32,
        interval: u32,
    ) error{OutOfMemory}!void {
        assert(tables_count <= tables_max);
        assert(runs_max <= limits.index_entries_max);
        active.* = .{ .interval = interval };
        errdefer active.deinit();

        for (active.tables[0..tables_count]) |*table| {
            table.runs = try memory.reserve(Run, runs_max);
            active.tables_count += 1;
            table.states = try memory.reserve(u32, states_max);
        }
    }

    pub fn deinit(active: *ActiveIndex) void {
        for (active.tables[0..active.tables_count]) |*table| {
            memory.release(Run, table.runs);
            memory.release(u32, table.states);
        }
        active.* = undefined;
    }

    /// Returns a free table, or null.
    pub fn find_free(active: *ActiveIndex) ?u32 {
        for (active.tables[0..active.tables_count], 0..) |*table, index| {
            if (table.generation == 0) return @intCast(index);
        }
        return null;
    }

    pub fn assign(active: *ActiveIndex, index: u32, generation: u32, file_id: u32, first: u64) *Table {
        const table = &active.tables[index];
        assert(table.generation == 0 and generation != 0);
        table.generation = generation;
        table.file_id = file_id;
        table.first_position = first;
        table.ring_cursor = null;
        table.boundary = 0;
        table.count = 0;
        table.states_count = 0;
        return table;
    }

    pub fn release(active: *ActiveIndex, index: u32) void {
        assert(active.tables[index].generation != 0);
        active.tables[index].generation = 0;
        active.tables[index].discard_pages();
    }

    /// The total size of the tables that are older than `generation`.
    pub fn size_before(active: *const ActiveIndex, generation: u32) u64 {
        var bytes: u64 = 0;
        for (active.tables[0..active.tables_count]) |*table| {
            if (table.generation != 0 and table.generation < generation) bytes += table.size();
        }
        return bytes;
    }

    /// Follows a backward link from a table of `generation`. Returns null if the link is stale.
    pub fn follow(active: *ActiveIndex, generation: u32, link: u32) ?RunRef {
        if (link == link_none) return null;
        const table = &active.tables[link >> index_bits];
        if (table.generation == 0 or table.generation > generation) return null;
        assert((link & index_mask) < table.count);
        return .{ .table = table, .run = &table.runs[link & index_mask], .link = link };
    }

    pub fn newest(active: *ActiveIndex, stream: *const Stream) ?RunRef {
        if (stream.chain == link_none) return null;
        const table = &active.tables[stream.chain >> index_bits];
        if (table.generation != stream.chain_generation) return null;
        return active.follow(table.generation, stream.chain);
    }

    pub fn previous(active: *ActiveIndex, ref: RunRef) ?RunRef {
        return active.follow(ref.table.generation, ref.run.previous);
    }

    /// Returns the next run. Older tables are released first, so forward links are never stale.
    pub fn next(active: *ActiveIndex, ref: RunRef) ?RunRef {
        if (ref.run.next == link_none) return null;
        const table = &active.tables[ref.run.next >> index_bits];
        assert(table.generation >= ref.table.generation);
        const run = &table.runs[ref.run.next & index_mask];
        return .{ .table = table, .run = run, .link = ref.run.next };
    }

    /// Indexes a frame that follows all others in its table. The table must not be full.
    pub fn add(active: *ActiveIndex, index: u32, id: u32, stream: *Stream, frame: Frame) void {
        const table = &active.tables[index];
        const link = (index << index_bits) | table.count;
        const run = active.add_unlinked(table, id, frame) orelse return;
        if (active.newest(stream)) |before| active.chain(before, run, link);
        stream.chain = link;
        stream.chain_generation = table.generation;
    }

    /// Like `add`, but does not link the run. Returns null if the frame extended the last run.
    pub fn add_unlinked(active: *const ActiveIndex, table: *Table, id: u32, frame: Frame) ?*Run {
        if (active.extend(table, id, frame)) return null;
        const run = &table.runs[table.count];
        table.count += 1;
        run.* = .{
            .base = frame.base,
            .max_timestamp = frame.max_timestamp,
            .skipped_low = std.math.maxInt(i64),
            .skipped_end = std.math.minInt(i64),
            .position = frame.offset,
            .length = frame.bytes,
            .stream = id,
            .epoch = frame.epoch,
            .extent = frame.count,
            .previous = link_none,
            .next = link_none,
            .jump = link_none,
            .depth = 0,
        };
        return run;
    }

    pub fn add_state(active: *ActiveIndex, index: u32, offset: u32) void {
        const table = &active.tables[index];
        table.states[table.states_count] = offset;
        table.states_count += 1;
    }

    fn extend(active: *const ActiveIndex, table: *Table, id: u32, frame: Frame) bool {
        if (table.count == 0) return false;
        const run = &table.runs[table.count - 1];
        if (run.stream != id or run.epoch != frame.epoch) return false;
        if (run.position + run.length != frame.offset) return false;
        if (frame.offset == table.boundary) return false;
        if (run.length + frame.bytes > active.interval) return false;
        // Runs have no gaps, so a run's range is exactly the offsets that it contains.
        if (frame.base != run.end()) return false;
        const extent = frame.base - run.base + frame.count;
        if (extent > std.math.maxInt(u32)) return false;
        run.extent = @intCast(extent);
        run.length += frame.bytes;
        run.max_timestamp = @max(run.max_timestamp, frame.max_timestamp);
        return true;
    }

    /// Links a new run. The skip links follow Myers, "An applicative random-access stack" (1983).
    fn chain(active: *ActiveIndex, before: RunRef, run: *Run, link: u32) void {
        before.run.next = link;
        run.previous = before.link;
        run.jump = before.link;
        run.depth = before.run.depth + 1;
        const generation = before.table.generation;
        const first = active.follow(generation, before.run.jump) orelse return;
        const second = active.follow(first.table.generation, first.run.jump) orelse return;
        if (before.run.depth - first.run.depth == first.run.depth - second.run.depth) {
            run.jump = second.link;
            for ([_]*const Run{ before.run, first.run }) |skipped| {
                run.skip(skipped.base, skipped.end());
                run.skip(skipped.skipped_low, skipped.skipped_end);
            }
            var peak = before;
            for ([_]u32{ first.link, before.run.skipped_peak, first.run.skipped_peak }) |candidate| {
                const ref = active.follow(generation, candidate) orelse continue;
                if (ref.run.max_timestamp > peak.run.max_timestamp) peak = ref;
            }
            run.skipped_peak = peak.link;
        }
    }

    /// Unlinks the runs at the end of the chain that a truncation at `offset` discards.
    pub fn truncate(active: *ActiveIndex, stream: *Stream, offset: i64) void {
        var at = active.newest(stream);
        while (at) |ref| : (at = active.previous(ref)) {
            const run = ref.run;
            if (run.base >= offset) continue;
            if (run.end() > offset) run.extent = @intCast(offset - run.base);
            run.next = link_none;
            stream.chain = ref.link;
            stream.chain_generation = ref.table.generation;
            return;
        }
        stream.chain = link_none;
    }

    /// Returns the newest run that contains `offset` and satisfies `matches`.
    pub fn find_containing(
        active: *ActiveIndex,
        stream: *const Stream,
        offset: i64,
        context: anytype,
        comptime matches: fn (@TypeOf(context), RunRef) bool,
    ) ?RunRef {
        var at = active.newest(stream) orelse return null;
        while (true) {
            if (at.run.contains(offset) and matches(context, at)) return at;
            if (!at.run.skips(offset)) {
                if (active.follow(at.table.generation, at.run.jump)) |target| {
                    at = target;
                    continue;
                }
            }
            at = active.previous(at) orelse return null;
        }
    }

    /// Of the runs that reach `timestamp`, end after `offset` and satisfy `matches`, returns the one
    /// with the lowest offset at or above `offset`, preferring the newer on a tie.
    ///
    /// The runs that a run skips form a binary tree, whose halves start at the previous run and at
    /// that run's `jump`. A search visits only the trees that can improve its result, which takes
    /// O(log² n) steps if the offsets are in order.
    pub fn find_by_timestamp(
        active: *ActiveIndex,
        stream: *const Stream,
        offset: i64,
        timestamp: i64,
        context: anytype,
        comptime matches: fn (@TypeOf(context), RunRef) bool,
    ) ?RunRef {
        var best: ?RunRef = null;
        var best_key: i64 = std.math.maxInt(i64);
        var buffer: [@bitSizeOf(u32)]RunRef = undefined;
        var pending: std.ArrayList(RunRef) = .initBuffer(&buffer);
        var at = active.newest(stream);
        while (at) |root| {
            const target = active.follow(root.table.generation, root.run.jump);
            at = target orelse active.previous(root);
            pending.appendAssumeCapacity(root);
            while (pending.pop()) |ref| {
                const run = ref.run;
                const key = @max(run.base, offset);
                if (matches(context, ref) and run.max_timestamp >= timestamp and run.end() > offset) {
                    if (best == null or key < best_key or (key == best_key and run.depth > best.?.run.depth)) {
                        best = ref;
                        best_key = key;
                    }
                }
                // Without a target, part of the tree is released, and the outer loop visits the rest.
                if (target == null or run.skipped_end <= offset or run.skipped_low > best_key) continue;
                if (active.follow(ref.table.generation, run.skipped_peak).?.run.max_timestamp < timestamp) continue;
                const newer = active.previous(ref).?;
                pending.appendAssumeCapacity(newer);
                pending.appendAssumeCapacity(active.follow(newer.table.generation, newer.run.jump).?);
            }
        }
        return best;
    }

    /// Returns the lowest base offset above `offset` among all the stream's runs.
    pub fn next_base(active: *ActiveIndex, stream: *const Stream, offset: i64) ?i64 {
        var lowest: i64 = std.math.maxInt(i64);
        var at = active.newest(stream) orelse return null;
        while (true) {
            const run = at.run;
            if (run.base > offset) lowest = @min(lowest, run.base);
            // A skipped range entirely on one side of the offset need not be visited.
            if (run.skipped_low > offset or run.skipped_end <= offset) {
                if (active.follow(at.table.generation, run.jump)) |target| {
                    if (run.skipped_low > offset) lowest = @min(lowest, run.skipped_low);
                    at = target;
                    continue;
                }
            }
            at = active.previous(at) orelse break;
        }
        return if (lowest == std.math.maxInt(i64)) null else lowest;
    }

    /// Returns the newest run that starts at or below `offset`. The stream must be ordered there.
    pub fn floor(active: *ActiveIndex, stream: *const Stream, offset: i64) ?RunRef {
        assert(stream.is_ordered(offset));
        var at = active.newest(stream) orelse return null;
        while (at.run.base > offset) {
            if (active.follow(at.table.generation, at.run.jump)) |target| {
                if (target.run.base > offset) {
                    at = target;
                    continue;
                }
            }
            at = active.previous(at) orelse return null;
        }
        return at;
    }

    /// Returns the stream's oldest run in this index.
    pub fn oldest(active: *ActiveIndex, stream: *const Stream) ?RunRef {
        var at = active.newest(stream) orelse return null;
        while (true) {
            if (active.follow(at.table.generation, at.run.jump)) |target| {
                at = target;
            } else {
                at = active.previous(at) orelse return at;
            }
        }
    }
};

const testing = std.testing;

test "active index: a skip-link search matches a linear scan (seeds 0 to 19)" {
    for (0..20) |seed| {
        var prng = std.Random.DefaultPrng.init(seed);
        const random = prng.random();
        var table = try streams.Table.init(4);
        defer table.deinit();

        var active: ActiveIndex = undefined;
        try active.init(3, 64, 64, 4096);
        defer active.deinit();

        var ids: [3]u32 = undefined;
        for (&ids, 0..) |*id, n| id.* = table.create(&@splat(@intCast(n)), 0).?;
        var offset: u32 = 4096;
        var generation: u32 = 1;
        var index: u32 = active.find_free().?;
        _ = active.assign(index, generation, 0, 0);
        for (0..400) |_| {
            if (active.tables[index].is_full()) {
                generation += 1;
                index = active.find_free() orelse blk: {
                    active.release(@intCast((generation - 1) % 3));
                    break :blk active.find_free().?;
                };
                _ = active.assign(index, generation, 0, generation << 20);
                offset = 4096;
            }
            const id = ids[random.uintLessThan(usize, 3)];
            const stream = table.get(id).?;
            const bytes = 64 + 8 * random.uintLessThan(u32, 300);
            const base = stream.end + random.uintLessThan(u8, 2);
            active.add(index, id, stream, .{
                .epoch = 1,
                .base = base,
                .count = 3,
                .offset = offset,
                .bytes = bytes,
                .max_timestamp = random.uintLessThan(u8, 100),
            });
            stream.end = base + 3;
            offset += bytes;
            const query = random.intRangeAtMost(i64, 0, stream.end);
            try expect_scan(&active, stream, query);
            try expect_timestamp(&active, stream, query, random.uintAtMost(u8, 100));
        }
    }
}

test "active index: a search of out-of-order runs matches a linear scan (seeds 0 to 19)" {
    for (0..20) |seed| {
        var prng = std.Random.DefaultPrng.init(seed);
        const random = prng.random();
        var table = try streams.Table.init(1);
        defer table.deinit();

        var active: ActiveIndex = undefined;
        try active.init(1, 2000, 1, 4096);
        defer active.deinit();

        const id = table.create(&@splat(1), 0).?;
        const stream = table.get(id).?;
        _ = active.assign(active.find_free().?, 1, 0, 0);
        var end: i64 = 0;
        for (0..1000) |nth| {
            // A quarter of the appends are out of order, with an occasional truncation.
            const late = random.uintLessThan(u8, 4) == 0;
            const base = if (late) random.intRangeLessThan(i64, 0, end + 1) else end + random.uintLessThan(u8, 3);
            active.add(0, id, stream, .{
                .epoch = 1,
                .base = base,
                .count = 4,
                .offset = @intCast(4096 + nth * 8192),
                .bytes = 4096,
                .max_timestamp = random.uintLessThan(u8, 100),
            });
            end = @max(end, base + 4);
            if (random.uintLessThan(u8, 50) == 0) {
                active.truncate(stream, end - 2);
                const newest = active.newest(stream);
                if (newest) |ref| try testing.expect(ref.run.base < end - 2);
            }
            try expect_late(&active, stream, random.intRangeAtMost(i64, 0, end));
            try expect_timestamp(&active, stream, random.intRangeAtMost(i64, 0, end), random.uintAtMost(u8, 100));
        }
    }
}

test "active index: a timestamp search visits few of 60,000 runs" {
    const count = 60_000;
    var table = try streams.Table.init(1);
    defer table.deinit();

    var active: ActiveIndex = undefined;
    try active.init(1, count, 1, 0);
    defer active.deinit();

    const id = table.create(&@splat(1), 0).?;
    const stream = table.get(id).?;
    _ = active.assign(0, 1, 0, 0);
    for (0..count) |nth| active.add(0, id, stream, .{
        .epoch = 1,
        .base = @intCast(nth),
        .count = 1,
        .offset = @intCast(4096 + nth * 64),
        .bytes = 64,
        .max_timestamp = if (nth == 0) 9 else @intFromBool(nth >= 50_000),
    });
    for ([_]i64{ 0, 1, 2 }, [_]?i64{ 1, 50_000, null }) |timestamp, expected| {
        var visits: u32 = 0;
        const found = active.find_by_timestamp(stream, 1, timestamp, &visits, always);
        try testing.expectEqual(expected, if (found) |ref| ref.run.base else null);
        try testing.expect(visits <= 16 * 16);
    }
}

fn expect_timestamp(active: *ActiveIndex, stream: *Stream, offset: i64, timestamp: i64) !void {
    var best: ?*Run = null;
    var at = active.newest(stream);
    while (at) |ref| : (at = active.previous(ref)) {
        if (ref.run.max_timestamp < timestamp or ref.run.end() <= offset) continue;
        if (best == null or @max(ref.run.base, offset) < @max(best.?.base, offset)) best = ref.run;
    }
    var visits: u32 = 0;
    const found = active.find_by_timestamp(stream, offset, timestamp, &visits, always);
    try testing.expectEqual(best, if (found) |ref| ref.run else null);
}

fn expect_late(active: *ActiveIndex, stream: *Stream, offset: i64) !void {
    var containing: ?*Run = null;
    var lowest: ?i64 = null;
    var steps: u32 = 0;
    var at = active.newest(stream);
    while (at) |ref| : (at = active.previous(ref)) {
        if (containing == null and ref.run.contains(offset)) containing = ref.run;
        if (ref.run.base > offset) lowest = @min(lowest orelse ref.run.base, ref.run.base);
    }
    const found = active.find_containing(stream, offset, &steps, always);
    try testing.expectEqual(containing == null, found == null);
    if (found) |ref| try testing.expectEqual(containing.?, ref.run);
    try testing.expectEqual(lowest, active.next_base(stream, offset));
}

fn always(calls: *u32, _: RunRef) bool {
    calls.* += 1;
    return true;
}

fn expect_scan(active: *ActiveIndex, stream: *Stream, offset: i64) !void {
    var at = active.newest(stream);
    while (at) |ref| {
        if (ref.run.base <= offset) break;
        if (active.previous(ref)) |before| {
            const successor = active.next(before).?;
            try testing.expectEqual(ref.run, successor.run);
        }
        at = active.previous(ref);
    }
    const found = active.floor(stream, offset);
    try testing.expectEqual(at == null, found == null);
    if (found) |ref| try testing.expectEqual(at.?.run, ref.run);
    const oldest = active.oldest(stream).?;
    try testing.expectEqual(null, active.previous(oldest));
}
