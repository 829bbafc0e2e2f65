//! What replays of unsorted segments read from a volume behind a page cache of limited size.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const faulty = @import("../../testing/io.zig");
const Kind = @import("../read/reader.zig").Kind;
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;

const stream_count = 60;
const batch_count = 100;
const body_bytes = 4000;
const span_bytes = 2 << 20;

/// Drops the page that was read first. A read of adjacent missing pages is one operation.
const PageCache = struct {
    const Page = struct { inode: *const anyopaque, index: u64 };

    node: *Node,
    capacity_bytes: u64,
    /// How many pages had been loaded before each one.
    loaded_at: std.AutoHashMapUnmanaged(Page, u64) = .empty,
    pages: u64 = 0,
    operations: u64 = 0,

    fn on_read(context: *anyopaque, read: faulty.Read) void {
        const cache: *PageCache = @ptrCast(@alignCast(context));
        const pages_before = cache.pages;
        var index = read.position / 4096;
        while (index * 4096 < read.position + read.bytes) : (index += 1) {
            const entry = cache.loaded_at.getOrPut(testing.allocator, .{ .inode = read.inode, .index = index }) catch @panic("no memory");
            if (entry.found_existing and (cache.pages - entry.value_ptr.*) * 4096 <= cache.capacity_bytes) continue;
            entry.value_ptr.* = cache.pages;
            cache.pages += 1;
        }
        if (cache.pages == pages_before) return;
        cache.operations += 1;
        if (read.waits) cache.node.disk.clock_ns += std.time.ns_per_ms;
    }
};

const Cost = struct { operations: u64, bytes: u64 };

/// Submits a fetch's reads. As on a real node, the first read starts before the others are submitted.
const Fetch = struct {
    node: *Node,
    kind: Kind,
    offsets: []const i64,
    next: u32 = 0,

    fn submit_next(fetch: *Fetch) void {
        defer fetch.next += 1;

        if (fetch.offsets[fetch.next] == batch_count) return;
        std.debug.assert(.ok == Store.Reader.submit(fetch.node.log(), fetch.kind, 1, .{
            .stream = fetch.next + 1,
            .offset = fetch.offsets[fetch.next],
            .limit = batch_count,
            .bytes_max = 128 << 10,
            .min_one_batch = true,
        }, .timestamp, 0));
    }

    fn submit_rest(context: *anyopaque) void {
        const fetch: *Fetch = @ptrCast(@alignCast(context));
        while (fetch.next < fetch.offsets.len) fetch.submit_next();
    }
};

const Options = struct {
    count: u32,
    cache_bytes: u64,
    kind: Kind = .read,
    has_scans: bool = true,
    keeps_spans: bool = false,
    /// The streams of the first fetch, if not all. librdkafka starts before it has every position.
    first_count: ?u32 = null,
};

/// Fetches from the first `count` streams together, as a consumer does, and checks their offsets.
fn replay(node: *Node, options: Options) !Cost {
    var cache: PageCache = .{ .node = node, .capacity_bytes = options.cache_bytes };
    defer cache.loaded_at.deinit(testing.allocator);

    node.disk.on_read = .{ .context = &cache, .call = PageCache.on_read };
    defer node.disk.on_read = null;

    if (!options.keeps_spans) node.log().reader.shared_scans = .{ .span_bytes = span_bytes };
    var offsets: [stream_count]i64 = @splat(0);
    var count = options.first_count orelse options.count;
    while (std.mem.min(i64, offsets[0..options.count]) < batch_count) : (count = options.count) {
        var fetch: Fetch = .{ .node = node, .kind = options.kind, .offsets = offsets[0..count] };
        while (node.log().reader.queue_count == 0) fetch.submit_next();
        node.disk.before_io = .{ .context = &fetch, .call = Fetch.submit_rest };
        defer node.disk.before_io = null;

        while (node.log().reader.queue_count > 0) {
            if (!options.has_scans) node.log().reader.shared_scans = .{};
            _ = Store.Reader.step(node.log(), 0);
        }
        var completions: [stream_count]abi.Completion = undefined;
        for (completions[0..(try node.poll(&completions)).completions]) |done| {
            const offset = &offsets[done.stream - 1];
            try testing.expect(done.status == 0 and done.batches > 0);
            try testing.expectEqual(@as(f64, @floatFromInt(offset.*)), done.first_offset);
            offset.* += done.batches;
            try testing.expectEqual(@as(f64, @floatFromInt(offset.*)), done.next_offset);
            try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), done.slot, &.{}));
        }
    }
    return .{ .operations = cache.operations, .bytes = cache.pages * 4096 };
}

test "shared scans: a replay of all streams reads sequentially, and no replay costs much more" {
    const node = try Node.start(.{ .log_segment_bytes = 8 << 20, .read_slots = 64, .read_slot_bytes = 128 << 10 });
    defer node.destroy();

    try node.open_streams(stream_count);
    for (0..batch_count) |base| for (1..stream_count + 1) |id| {
        var buffer: [2 * body_bytes]u8 = undefined;
        const batch = batches.batch(&buffer, .{ .body = body_bytes });
        while (Node.append_batch(node.log(), @intCast(id), @intCast(base), batch) == .full) node.settle();
    };
    node.settle();
    const stored_bytes = stream_count * batch_count * body_bytes;

    for ([_]u64{ 1 << 30, 3 * span_bytes }) |cache_bytes| {
        const all = try replay(node, .{ .count = stream_count, .cache_bytes = cache_bytes });
        try testing.expect(all.operations < 23 * stored_bytes / 1_000_000);
        try testing.expect(all.bytes < stored_bytes * 5 / 4);
    }

    const staggered = try replay(node, .{ .count = stream_count, .cache_bytes = 1 << 30, .first_count = 3 });
    // If those streams stayed ahead of the scan, each of their batches would add a read.
    try testing.expect(staggered.operations < 14 * stored_bytes / 1_000_000);

    // The spans of that replay are still marked as scanned, but the cache has lost them.
    const one_after_all = try replay(node, .{ .count = 1, .cache_bytes = 1 << 30, .keeps_spans = true });
    const one = try replay(node, .{ .count = 1, .cache_bytes = 1 << 30 });
    try testing.expect(one_after_all.bytes <= one.bytes + span_bytes);
    try testing.expectEqual(try replay(node, .{ .count = 1, .cache_bytes = 1 << 30, .has_scans = false }), one);

    // This cache loses a span before its second reader arrives.
    const scanned = try replay(node, .{ .count = stream_count, .cache_bytes = span_bytes / 4 });
    const separate = try replay(node, .{ .count = stream_count, .cache_bytes = span_bytes / 4, .has_scans = false });
    try testing.expect(separate.operations > 200 * stored_bytes / 1_000_000);
    try testing.expect(scanned.operations < separate.operations * 3 / 2);
    try testing.expect(scanned.bytes < separate.bytes + 8 * stored_bytes);

    // Every read is slow here, as after losing the CPU. If the kernel reports hits, nothing is read twice.
    node.disk.reports_cache = true;
    node.log().reader.continuations = .{};
    const prefetches = node.disk.prefetches.calls;
    _ = try replay(node, .{ .count = stream_count, .cache_bytes = 0 });
    try testing.expectEqual(prefetches, node.disk.prefetches.calls);
    try testing.expectEqual(null, node.log().reader.shared_scans.last_claim);
    try testing.expectEqual(0, node.log().reader.continuations.count);
    node.disk.reports_cache = false;

    const repair = try replay(node, .{ .count = stream_count, .cache_bytes = span_bytes / 4, .kind = .replica_read });
    try testing.expect(repair.bytes < 2 * stored_bytes);
}
