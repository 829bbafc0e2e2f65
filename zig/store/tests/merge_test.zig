//! Segment merge scenarios, checked against the reference model. The model and replica tests cover
//! merges under random workloads.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const faulty = @import("../../testing/io.zig");
const limits = @import("../limits.zig");
const model_zig = @import("../../testing/model.zig");
const Model = model_zig.Model;
const Rule = @import("../background/unowned.zig").Rule;
const Store = model_zig.Store;
const Stream = model_zig.Stream;

const segment_bytes = 64 << 10;

/// A store in which a slow stream shares segments with a busy one. Merges start out disabled.
const Node = struct {
    model: Model,
    slow: *Stream,
    busy: *Stream,

    fn init(node: *Node, seed: u64, capacity: u64) !void {
        const model = &node.model;
        // These seeds give every segment file its full size at once.
        try model.init(4 * seed + seed % 2);
        model.disk.options.capacity = capacity;
        model.sync_always = true;
        try model.start_and_check();
        node.slow = (try model.open_stream(0)).?;
        node.busy = (try model.open_stream(1)).?;
    }

    fn enable_merges(node: *Node) void {
        node.model.merge_bytes_per_s = 1 << 30;
        node.model.log().options.merge_bytes_per_s = 1 << 30;
    }

    /// Runs the background threads for `ticks` tenths of a second.
    fn run(node: *Node, ticks: u32) void {
        const model = &node.model;
        for (0..ticks) |_| {
            model.disk.clock_ns += 100 * std.time.ns_per_ms;
            while (Store.Writer.step(model.log()) == .worked or Store.Flusher.step(model.log()) or
                Store.Maintenance.step(model.log()))
            {}
        }
        model.durable = model.log().durable.load(.seq_cst);
    }

    /// Appends one record. Returns false if the store rejects it.
    fn append(node: *Node, stream: *Stream, body: u32) !bool {
        const base = stream.end;
        try node.model.append(stream, .{
            .log_position = 0,
            .stream = stream.id,
            .kind = .append,
            .epoch = stream.epoch,
            .base = base,
            .count = 1,
            .body = body,
            .timestamp = 1000 + base,
            .seed = node.model.ops.items.len,
        });
        node.run(1);
        return stream.end > base;
    }

    fn roll(node: *Node) !void {
        const store = node.model.log();
        store.lock.lock();
        defer store.lock.unlock();

        try Store.Append.roll_now(store);
    }

    /// Six rounds fill about one segment.
    fn interleave(node: *Node, rounds: u32) !void {
        for (0..rounds) |_| {
            try testing.expect(try node.append(node.slow, 300) and try node.append(node.busy, 9000));
        }
    }

    fn stats(node: *Node) abi.Stats {
        var out: abi.Stats = undefined;
        std.debug.assert(node.model.log().stats_read(&out) == .ok);
        return out;
    }

    fn restart(node: *Node, keep: ?faulty.Keep) !void {
        node.model.abandon();
        if (keep) |unsynced| node.model.disk.power_failure(unsynced) else node.model.disk.process_kill();
        try node.model.start_and_check();
    }

    fn oldest_path(node: *Node, buffer: *Store.PathBuffer, suffix: []const u8) [:0]u8 {
        const store = node.model.log();
        return store.path_of(buffer, "{d:0>10}.{s}", .{ store.segments.live[0], suffix });
    }

    /// Checks that the sealed segments were shrunk and that no file was leaked.
    fn expect_merged(node: *Node) !void {
        try node.model.check_all();
        try testing.expectEqual(0, node.stats().reclaimable_bytes);
        const table = &node.model.log().segments;
        try testing.expect(table.segments[table.live[0]].is_merged());
        var files: u32 = 0;
        for (node.model.disk.names.current.items) |name| {
            if (std.mem.find(u8, name.path, "checkpoint") != null) continue;
            files += @intFromBool(std.mem.startsWith(u8, name.path, "/data/log/"));
        }
        const spares = table.count_in(.ready) + table.count_in(.free);
        try testing.expectEqual(table.live_count + table.count_in(.sealed) + spares, files);
    }
};

/// Gives `busy` 36 batches, which share sealed segments with `slow`, and disowns every third pair.
fn init_striped(node: *Node, seed: u64) !void {
    try node.init(seed, 1 << 30);
    try node.interleave(36);
    for (0..8) |_| try testing.expect(try node.append(node.slow, 9000));
    node.run(20);
    try disown(node, 3);
}

fn disown(node: *Node, copyset_count: u32) !void {
    var rule: Rule = .{ .start = 0, .end = 36, .shift = 1, .salt = 0, .copyset_count = copyset_count };
    rule.add_copyset(0);
    try testing.expectEqual(.ok, node.model.log().stream_disown(node.busy.id, rule));
}

const all_batches: u64 = (1 << 36) - 1;
const owned_batches: u64 = 0o747474747474;

/// Returns a bit for the base offset of each batch that can be read.
fn readable(node: *Node, stream: *const Stream) !u64 {
    const store = node.model.log();
    var cursor: Store.Reader.Cursor = .init(store, .{
        .stream = stream.id,
        .offset = 0,
        .limit = 64,
        .bytes_max = 0,
        .min_one_batch = true,
    }, store.maintenance.scan_buffer);
    defer cursor.deinit();

    var bases: u64 = 0;
    while (cursor.next()) |found| bases |= @as(u64, 1) << @intCast(found.header.base);
    try testing.expectEqual(.absent, cursor.outcome);
    return bases;
}

fn sealed_bytes(node: *Node) u64 {
    const table = &node.model.log().segments;
    var bytes: u64 = 0;
    for (table.segments[0..table.file_count]) |*segment| {
        if (segment.state == .sealed or segment.state == .retired) bytes += segment.allocated();
    }
    return bytes;
}

fn reopen(node: *Node, keep: faulty.Keep) !void {
    node.model.abandon();
    node.model.disk.power_failure(keep);
    try testing.expectEqual(.ok, node.model.start());
}

test "merge: unowned batches leave the disk, and the others stay" {
    for ([_]u32{ 3, 1 }) |copyset_count| {
        var node: Node = undefined;
        try init_striped(&node, 1);
        defer node.model.deinit();

        try testing.expectEqual(.ok, node.model.log().stream_own_all(node.busy.id));
        try disown(&node, copyset_count);
        try testing.expectEqual(all_batches, try readable(&node, node.busy));
        const before = sealed_bytes(&node);
        node.enable_merges();
        node.run(100);
        const dropped = 36 / copyset_count;
        const batch_bytes = Store.Append.cost(61 + 9000);
        try testing.expect(before - sealed_bytes(&node) >= dropped * batch_bytes);
        for (0..2) |_| {
            var entry: abi.StreamEntry = undefined;
            try testing.expectEqual(.ok, node.model.log().stream_read(node.busy.id, &entry));
            try testing.expectEqual(@as(f64, @floatFromInt((36 - dropped) * batch_bytes)), entry.bytes);
            try testing.expectEqual(36, entry.end);
            try testing.expectEqual(if (copyset_count == 1) 0 else owned_batches, try readable(&node, node.busy));
            try node.model.check_from(node.slow, 0, std.math.maxInt(usize));
            try reopen(&node, .none);
        }
    }
}

test "merge: a rule that begins inside a segment takes one merge" {
    var node: Node = undefined;
    try init_striped(&node, 1);
    defer node.model.deinit();

    const store = node.model.log();
    try testing.expectEqual(.ok, store.stream_own_all(node.busy.id));
    var rule: Rule = .{ .start = 1, .end = 36, .shift = 0, .salt = 0, .copyset_count = 1 };
    rule.add_copyset(0);
    try testing.expectEqual(.ok, store.stream_disown(node.busy.id, rule));
    node.enable_merges();
    node.run(100);
    try testing.expectEqual(1, try readable(&node, node.busy));
    const merges = store.counters.merges.load(.monotonic);
    node.run(100);
    try testing.expectEqual(merges, store.counters.merges.load(.monotonic));
}

test "merge: the rules of trimmed epochs are reused by other streams" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const store = node.model.log();
    const epochs = 4;
    for ([_]*Stream{ node.slow, node.busy }) |stream| {
        for (0..epochs) |_| {
            try testing.expect(try node.append(stream, 10));
            const rule: Rule = .{ .start = stream.end - 1, .end = stream.end, .shift = 0, .salt = 0, .copyset_count = 2 };
            try testing.expectEqual(.ok, store.stream_disown(stream.id, rule));
        }
        try node.model.trim(stream, stream.end - 1);
        try testing.expect(store.find_rule(stream.id, stream.end - 1, stream.end) != null);
    }
    try testing.expectEqual(epochs + 1, store.unowned.count);
}

test "merge: only the unowned batches of an index run are left out" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    for (0..36) |_| try testing.expect(try node.append(node.busy, 100));
    for (0..16) |_| try testing.expect(try node.append(node.slow, 9000));
    try disown(&node, 3);
    try node.model.trim(node.slow, 8);
    node.enable_merges();
    node.run(100);
    try testing.expectEqual(owned_batches, try readable(&node, node.busy));
}

test "merge: no batch disappears after a revocation or a crash at any step" {
    const Event = enum { own_all, reopen_stream, crash };
    for (std.enums.values(Event)) |event| {
        var steps: u32 = 0;
        var seen = all_batches;
        while (seen != owned_batches) : (steps += 1) {
            var node: Node = undefined;
            try init_striped(&node, 1);
            defer node.model.deinit();

            const model = &node.model;
            node.enable_merges();
            for (0..steps * 3) |_| {
                model.disk.clock_ns += 100 * std.time.ns_per_ms;
                _ = Store.Writer.step(model.log());
                _ = Store.Maintenance.step(model.log());
            }
            const busy = model.log().copy_stream(node.busy.id).?;
            var entry: abi.StreamEntry = undefined;
            switch (event) {
                .own_all => try testing.expectEqual(.ok, model.log().stream_own_all(node.busy.id)),
                .reopen_stream => _ = Store.Append.open_stream(model.log(), &busy.topic_id, busy.partition, &entry),
                .crash => try reopen(&node, .none),
            }
            seen = try readable(&node, node.busy);
            try testing.expectEqual(owned_batches, seen & owned_batches);
            node.run(100);
            try testing.expectEqual(seen, try readable(&node, node.busy));
            try testing.expectEqual(0, model.log().segments.count_in(.retired));
            try reopen(&node, .none);
            try testing.expectEqual(seen, try readable(&node, node.busy));
            try testing.expect(steps < 100);
        }
    }
}

test "merge: deletions of other streams with rules discard no merge" {
    var node: Node = undefined;
    try init_striped(&node, 1);
    defer node.model.deinit();

    const store = node.model.log();
    // Copying one segment takes longer than a round.
    store.options.merge_bytes_per_s = 20_000;
    for (0..35) |_| {
        const stream = (try node.model.open_stream(2)).?;
        const rule: Rule = .{ .start = 0, .end = 1, .shift = 0, .salt = 0, .copyset_count = 2 };
        try testing.expectEqual(.ok, store.stream_disown(stream.id, rule));
        try node.model.delete(stream);
        node.run(10);
    }
    try testing.expectEqual(owned_batches, try readable(&node, node.busy));
    try testing.expectEqual(2, store.unowned.count);
}

/// Appends a batch and returns some bytes of it, by which it can be found in the files.
fn append_marked(node: *Node, stream: *Stream) ![64]u8 {
    const store = node.model.log();
    try testing.expect(try node.append(stream, 300));
    const segment = &store.segments.segments[store.open_file_id];
    const table = &store.active_index.tables[segment.table];
    const run = table.runs[table.count - 1];
    var path: Store.PathBuffer = undefined;
    const name = node.model.disk.names.find(store.path_of(&path, "{d:0>10}.seg", .{segment.file_id})).?;
    var mark: [64]u8 = undefined;
    try testing.expectEqual(mark.len, name.inode.?.read(.current, &mark, run.position + run.length - 100));
    return mark;
}

fn is_on_disk(node: *Node, mark: []const u8) bool {
    var contents: [segment_bytes]u8 = undefined;
    for (node.model.disk.names.current.items) |name| {
        const size = (name.inode orelse continue).read(.current, &contents, 0);
        if (std.mem.find(u8, contents[0..size], mark) != null) return true;
    }
    return false;
}

test "merge: a trimmed batch leaves every file at its deadline, also after a restart" {
    const Place = enum { active, sealed, spare, reused };
    for (std.enums.values(Place)) |place| for ([_]bool{ false, true }) |restarts| {
        var node: Node = undefined;
        try node.init(1, 1 << 30);
        defer node.model.deinit();

        errdefer std.debug.print("{any}, restarts: {any}\n", .{ place, restarts });
        const model = &node.model;
        node.enable_merges();
        model.log().options.prezero_bytes_per_s = 0;
        const is_recycled = place == .spare or place == .reused;
        for (0..3) |_| try testing.expect(try node.append(node.busy, 9000));
        const mark = try append_marked(&node, node.slow);
        if (place != .active) for (0..5) |_| try testing.expect(try node.append(node.busy, 9000));
        if (is_recycled) {
            model.log().options.merge_bytes_per_s = 0;
            try model.trim(node.busy, node.busy.end);
        }
        try model.trim(node.slow, node.slow.end);
        node.run(15);
        // The log rolls once, and prepares the recycled file as its next segment.
        if (place == .reused) for (0..7) |_| try testing.expect(try node.append(node.busy, 9000));
        if (restarts) try node.restart(null);
        node.enable_merges();
        model.log().options.erasure_interval_s = 3600;
        try testing.expectEqual(.ok, model.log().stream_set_erasure(node.slow.id, 60));
        node.run(25);
        try testing.expectEqual(true, is_on_disk(&node, &mark));
        model.wall.store(model.wall.load(.monotonic) + 60_000, .monotonic);
        node.run(100);
        try testing.expectEqual(false, is_on_disk(&node, &mark));
        // The work is not repeated at the next deadline.
        const merges = node.stats().merges;
        const tail = model.log().staged.load(.monotonic);
        model.wall.store(model.wall.load(.monotonic) + 60_000, .monotonic);
        node.run(60);
        try testing.expectEqual(merges, node.stats().merges);
        try testing.expectEqual(tail, model.log().staged.load(.monotonic));
        try node.restart(.subset);
    };
}

fn overdue_seconds(node: *Node) f64 {
    var stats: abi.Stats = undefined;
    std.debug.assert(node.model.log().stats_read(&stats) == .ok);
    return stats.erasure_overdue_seconds;
}

test "merge: a restart postpones neither the erasure of a deleted stream nor a missed deadline" {
    for ([_]bool{ false, true }) |is_deleted| {
        var node: Node = undefined;
        try node.init(1, 1 << 30);
        defer node.model.deinit();

        errdefer std.debug.print("is_deleted: {any}\n", .{is_deleted});
        const model = &node.model;
        const interval_s: u32 = if (is_deleted) 1_000_000 else 60;
        node.enable_merges();
        model.log().options.erasure_interval_s = interval_s;
        try testing.expectEqual(.ok, model.log().stream_set_erasure(node.slow.id, 60));
        for (0..3) |_| try testing.expect(try node.append(node.busy, 9000));
        const mark = try append_marked(&node, node.slow);
        for (0..5) |_| try testing.expect(try node.append(node.busy, 9000));
        node.run(30);
        if (is_deleted) try model.delete(node.slow) else try model.trim(node.slow, node.slow.end);
        node.run(1);
        try testing.expectEqual(true, is_on_disk(&node, &mark));
        try testing.expectEqual(0, overdue_seconds(&node));
        model.wall.store(model.wall.load(.monotonic) + 61_000, .monotonic);
        try testing.expect(overdue_seconds(&node) > 0);
        try node.restart(null);
        model.log().options.erasure_interval_s = interval_s;
        try testing.expect(overdue_seconds(&node) > 0);
        node.run(100);
        try testing.expectEqual(false, is_on_disk(&node, &mark));
        try testing.expectEqual(0, overdue_seconds(&node));
        try node.restart(.subset);
    }
}

test "merge: deadlines that keep recurring in older segments do not postpone another stream's erasure" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const model = &node.model;
    const rounds = 6;
    // Each of these streams is stored in one of the two oldest segments.
    const recurring = [_]*Stream{ (try model.open_stream(2)).?, (try model.open_stream(3)).? };
    for (recurring) |stream| for (0..rounds) |_| {
        try testing.expect(try node.append(stream, 300) and try node.append(node.busy, 9000));
    };
    for (0..3) |_| try testing.expect(try node.append(node.busy, 9000));
    const mark = try append_marked(&node, node.slow);
    for (0..5) |_| try testing.expect(try node.append(node.busy, 9000));
    // Copying one segment takes longer than a round.
    model.log().options.merge_bytes_per_s = 4000;
    model.log().options.erasure_interval_s = 10;
    try model.trim(node.slow, node.slow.end);
    for (1..rounds + 1) |round| {
        for (recurring) |stream| try model.trim(stream, @intCast(round));
        node.run(50);
        model.wall.store(model.wall.load(.monotonic) + 10_000, .monotonic);
        node.run(50);
    }
    try testing.expectEqual(false, is_on_disk(&node, &mark));
}

test "merge: a backlog of sparse segments postpones neither erasure nor the reuse of truncations" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const model = &node.model;
    const truncations = &model.log().truncations;
    truncations.truncations.len = 1;
    defer truncations.truncations.len = limits.truncations_max;

    const kept = (try model.open_stream(2)).?;
    for (0..3) |_| try testing.expect(try node.append(kept, 9000));
    const mark = try append_marked(&node, node.slow);
    try model.trim(node.slow, node.slow.end);
    for (0..8) |_| try testing.expect(try node.append(kept, 9000));
    for (0..2) |_| try testing.expect(try node.append(node.slow, 10));
    try model.truncate(node.slow, node.slow.end - 1);
    for (0..8) |_| try testing.expect(try node.append(kept, 9000));
    // Each round leaves a sparse segment, which takes longer than a round to copy.
    for (0..24) |round| {
        if (round == 3) {
            model.log().options.merge_bytes_per_s = 4000;
            model.log().options.erasure_interval_s = 3600;
            try testing.expectEqual(.ok, model.log().stream_set_erasure(node.slow.id, 10));
        }
        for (0..7) |nth| try testing.expect(try node.append(if (nth < 3) kept else node.busy, 8500));
        try model.trim(node.busy, node.busy.end);
        node.run(40);
        if (round == 4) model.wall.store(model.wall.load(.monotonic) + 10_000, .monotonic);
    }
    try testing.expectEqual(false, is_on_disk(&node, &mark));
    try testing.expectEqual(false, truncations.is_half_full());
}

test "merge: recurring erasure deadlines do not keep truncations in use" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const model = &node.model;
    const rounds = 6;
    // Each of these streams is stored in one of the three oldest segments.
    var recurring: [3]*Stream = undefined;
    for (&recurring, 2..) |*stream, id| {
        stream.* = (try model.open_stream(@intCast(id))).?;
        for (0..rounds) |_| try testing.expect(try node.append(stream.*, 300) and try node.append(node.busy, 9000));
    }
    for (0..6) |_| try testing.expect(try node.append(node.busy, 9000));
    const truncations = &model.log().truncations;
    truncations.truncations.len = 1;
    defer truncations.truncations.len = limits.truncations_max;

    // Copying one segment takes longer than a round.
    model.log().options.merge_bytes_per_s = 4000;
    model.log().options.erasure_interval_s = 10;
    for (1..rounds + 1) |round| {
        for (recurring) |stream| try model.trim(stream, @intCast(round));
        node.run(50);
        model.wall.store(model.wall.load(.monotonic) + 10_000, .monotonic);
        node.run(50);
        if (round > 1) continue;
        for (0..2) |_| try testing.expect(try node.append(node.slow, 10));
        try model.truncate(node.slow, node.slow.end - 1);
        for (0..8) |_| try testing.expect(try node.append(node.busy, 9000));
        try testing.expect(truncations.is_half_full());
    }
    try testing.expect(!truncations.is_half_full());
}

/// Returns whether the fault fired.
fn interrupt(fault: faulty.ScheduledFault) !bool {
    var node: Node = undefined;
    try node.init(fault.nth, 8 << 20);
    defer node.model.deinit();

    errdefer std.debug.print("{any}\n", .{fault});
    const model = &node.model;
    try node.interleave(8);
    try model.truncate(node.slow, 4);
    try model.write_producer_snapshot(node.slow);
    try node.interleave(7);
    try model.trim(node.slow, 1);
    try model.delete(node.busy);
    node.run(1);
    node.enable_merges();
    model.disk.schedule_fault(fault);
    for (0..30) |_| {
        const is_deleted = model.log().segments.count_in(.retired) == 0 and node.stats().merges > 0;
        if (!is_deleted and model.disk.has_power) node.run(1);
    }
    const has_fired = model.disk.scheduled_count == 0;
    model.disk.clear_faults();
    if (model.disk.has_power) {
        try model.check_all();
        if (model.log().has_failed() or fault.nth % 2 == 0) try node.restart(null);
    } else try node.restart(.subset);
    model.disk.clock_ns += limits.merge_blocked_ns;
    node.run(15);
    try node.expect_merged();
    try node.restart(.none);
    const stream = model.log().streams.get(node.slow.id).?;
    try testing.expect(Store.ProducerSnapshot.newest(model.log(), stream) != null);
    try testing.expectEqual(10 * Store.Append.cost(361), stream.bytes);
    return has_fired;
}

test "merge: a power loss or an error at each I/O call loses nothing and leaks no file" {
    var interruptions: u32 = 0;
    for ([_]faulty.Fault{ .power_off, .io }) |fault| {
        for (std.enums.values(faulty.Site)) |site| {
            // A power loss during a read leaves the same disk as one at the next write.
            if (fault == .power_off and site == .pread) continue;
            var nth: u32 = 0;
            while (try interrupt(.{ .site = site, .fault = fault, .nth = nth })) nth += 1;
            interruptions += nth;
        }
    }
    try testing.expect(interruptions > 60);
}

test "merge: a full disk recovers although every segment has live data (75% and 25% dead)" {
    for ([_]u32{ 9000, 1000 }) |dead_bytes| {
        var node: Node = undefined;
        try node.init(1, 2 << 20);
        defer node.model.deinit();

        node.enable_merges();
        const model = &node.model;
        // Data that is about to expire is not rewritten until the disk is full.
        for ([_]*Stream{ node.slow, node.busy }) |stream| _ = model.log().stream_configure(stream.id, 60_000, -1);
        while (try node.append(node.slow, 3000) and try node.append(node.busy, dead_bytes)) {}
        try testing.expect(model.log().out_of_space);
        model.log().options.merge_bytes_per_s = 1;
        try model.delete(node.busy);
        node.run(20);
        for (0..40) |_| try testing.expect(try node.append(node.slow, 3000));
        try node.restart(.subset);
    }
}

test "merge: the reserve file is used when another process has filled the disk" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const model = &node.model;
    try node.interleave(30);
    const space = try model.dir.io.free_space("/data");
    model.disk.options.capacity -= space.free;
    while (try node.append(node.busy, 9000) and !model.log().out_of_space) {}
    node.enable_merges();
    try model.delete(node.busy);
    node.run(100);
    try node.expect_merged();
    try testing.expect(!model.log().out_of_space);
}

test "merge: a corrupt live batch blocks its segment until it is repaired or trimmed" {
    for ([_]bool{ true, false }) |is_repaired| {
        var node: Node = undefined;
        try node.init(2, 8 << 20);
        defer node.model.deinit();

        const model = &node.model;
        try node.interleave(14);
        const victim = node.slow.frames.items[2];
        var buffer: Store.PathBuffer = undefined;
        model.disk.flip_bit(node.oldest_path(&buffer, "seg"), victim.start() + 200, 0);
        try model.delete(node.busy);
        node.enable_merges();
        node.run(70);
        try testing.expectEqual(1, node.stats().merge_errors);
        try testing.expectEqual(1, node.stats().merges);
        try model.check_bounded_loss(1);
        if (is_repaired) try model.append(node.slow, victim.op) else try model.trim(node.slow, 3);
        model.disk.clock_ns += limits.merge_blocked_ns;
        node.run(30);
        try node.expect_merged();
    }
}

test "merge: an unsynced trim that a power loss undoes loses no batch" {
    var node: Node = undefined;
    try node.init(9, 8 << 20);
    defer node.model.deinit();

    const model = &node.model;
    try node.interleave(8);
    try model.trim(node.busy, node.busy.end);
    node.enable_merges();
    model.disk.clock_ns += limits.checkpoint_interval_min_ns;
    for (0..100) |_| model.run_thread(.maintenance);
    try testing.expectEqual(1, node.stats().merges);
    try node.restart(.none);
    try testing.expectEqual(0, node.busy.log_start);
}

test "merge: a read finds a batch that moves during its search" {
    var node: Node = undefined;
    try node.init(3, 8 << 20);
    defer node.model.deinit();

    try node.interleave(26);
    try node.model.delete(node.busy);
    node.run(1);
    try node.restart(null);
    const Hook = struct {
        fn merge(context: *anyopaque) void {
            const self: *Node = @ptrCast(@alignCast(context));
            self.model.disk.before_io = null;
            self.enable_merges();
            self.run(30);
        }
    };
    node.model.disk.before_io = .{ .context = &node, .call = Hook.merge };
    // An offset in the second half is searched from the newest segment backward.
    try node.model.check_from(node.slow, 14, 1);
    try testing.expectEqual(1, node.stats().merges);
}

test "merge: the output is scrubbed, and its index is rebuilt when missing or corrupt" {
    var node: Node = undefined;
    try node.init(4, 8 << 20);
    defer node.model.deinit();

    const model = &node.model;
    try node.interleave(8);
    try model.truncate(node.slow, 3);
    node.run(1);
    model.scrub_enabled = true;
    try node.restart(null);
    try node.interleave(6);
    try model.delete(node.busy);
    node.enable_merges();
    node.run(30);
    model.disk.clock_ns += limits.scrub_initial_delay_ns;
    node.run(30);
    try testing.expectEqual(1, node.stats().scrub_passes);
    try testing.expectEqual(0, node.stats().scrub_corruptions);
    var buffer: Store.PathBuffer = undefined;
    const path = node.oldest_path(&buffer, "index");
    try model.dir.io.unlink(path);
    try node.restart(null);
    model.disk.flip_bit(path, 100, 0);
    try node.restart(null);
    model.disk.flip_bit(path, 4096 + 100, 0);
    node.run(30);
    try node.expect_merged();
}

/// Lets the scrubber, which is otherwise paused, read one chunk.
fn scrub_once(store: *Store) !void {
    store.options.scrub_bytes_per_s = 1 << 20;
    store.scrub.next_ns = 1;
    try testing.expect(try Store.Scrub.step(store));
    store.options.scrub_bytes_per_s = 0;
}

test "merge: the scrubber gets past a segment that erasure keeps rewriting" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const model = &node.model;
    const rounds = 16;
    for (0..rounds + 1) |_| try testing.expect(try node.append(node.busy, 10));
    for (0..16) |_| try testing.expect(try node.append(node.slow, 9000));
    node.enable_merges();
    model.log().options.erasure_interval_s = 10;
    for (1..rounds + 1) |round| {
        try scrub_once(model.log());
        try model.trim(node.busy, @intCast(round));
        node.run(25);
        model.wall.store(model.wall.load(.monotonic) + 10_000, .monotonic);
        node.run(25);
    }
    try testing.expect(node.stats().merges >= rounds);
    try testing.expect(node.stats().scrub_passes > 0);
}

test "merge: the scrubber gets a turn although a merge never reaches its rate limit" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const store = node.model.log();
    try node.interleave(18);
    try node.model.delete(node.busy);
    node.run(20);
    node.enable_merges();
    while (store.merge.copy == null) try testing.expect(Store.Maintenance.step(store));
    store.options.scrub_bytes_per_s = 1 << 20;
    store.scrub.next_ns = node.model.disk.clock_ns - limits.background_pause_ns_max;
    while (store.merge.copy != null) {
        node.model.disk.clock_ns += 10 * std.time.ns_per_ms;
        try testing.expect(Store.Maintenance.step(store));
    }
    try testing.expect(node.stats().scrubbed_bytes > 0);
}

test "merge: a scrub pass ends although the log grows faster than it is read" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    try node.interleave(14);
    for (0..16) |_| {
        try scrub_once(node.model.log());
        try node.interleave(6);
    }
    try testing.expect(node.stats().scrub_passes > 0);
}

test "merge: interleaved streams are rewritten once, in order and within the rate limit" {
    var node: Node = undefined;
    try node.init(5, 8 << 20);
    defer node.model.deinit();

    const store = node.model.log();
    while (store.segments.count_in(.sealed) == 0) {
        for (0..4) |index| _ = try node.append((try node.model.open_stream(index)).?, 100);
    }
    store.options.merge_bytes_per_s = 10_000;
    node.run(20);
    try testing.expect(node.stats().merge_written_bytes < 25_000 and node.stats().merge_remaining_bytes > 0);
    node.run(100);
    try node.expect_merged();
    try testing.expectEqual(1, node.stats().merges);
    const result = try Store.SealedIndex.find(store, store.segments.live[0], 1, .{
        .stream = node.slow.id,
        .offset = 0,
        .bytes_max = segment_bytes,
    });
    try testing.expect(result.found.?.end >= node.slow.end - 2);
}

test "merge: large batches with uniform retention are never copied" {
    var node: Node = undefined;
    try node.init(6, 8 << 20);
    defer node.model.deinit();

    node.enable_merges();
    for (0..60) |_| for ([_]*Stream{ node.slow, node.busy }) |stream| {
        _ = node.model.log().stream_configure(stream.id, 7 * std.time.ms_per_day, -1);
        try testing.expect(try node.append(stream, 5000));
        try node.model.trim(stream, @max(0, stream.end - 20));
    };
    try testing.expect(node.stats().segments_recycled > 0);
    try testing.expectEqual(0, node.stats().merge_written_bytes);
}

test "merge: small outputs are combined, and deleted once they are dead" {
    var node: Node = undefined;
    try node.init(7, 8 << 20);
    defer node.model.deinit();

    node.enable_merges();
    for (0..20) |_| {
        try node.interleave(6);
        try node.model.trim(node.busy, node.busy.end);
        node.run(5);
    }
    node.run(30);
    try node.expect_merged();
    try testing.expect(node.stats().segments_live < 10);
    try node.model.trim_all();
    node.run(40);
    try testing.expectEqual(1, node.stats().segments_live);
    try testing.expect(node.stats().disk_bytes <= 2 * segment_bytes);
    try node.restart(.none);
}

test "merge: small outputs are combined although erasure deadlines keep recurring" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const model = &node.model;
    const rounds = 32;
    // Each of these streams is stored in one of the two oldest segments.
    const recurring = [_]*Stream{ (try model.open_stream(2)).?, (try model.open_stream(3)).? };
    for (recurring) |stream| {
        for (0..rounds + 1) |_| try testing.expect(try node.append(stream, 10));
        for (0..6) |_| try testing.expect(try node.append(node.slow, 9000));
    }
    // Copying one segment takes longer than a round.
    model.log().options.merge_bytes_per_s = 10_000;
    model.log().options.erasure_interval_s = 10;
    for (1..rounds + 1) |round| {
        // The deadline of the trimmed batch rolls the log, and the other batch keeps the file.
        try testing.expect(try node.append(node.slow, 10) and try node.append(node.busy, 10));
        try model.trim(node.busy, node.busy.end);
        for (recurring) |stream| try model.trim(stream, @intCast(round));
        node.run(25);
        model.wall.store(model.wall.load(.monotonic) + 10_000, .monotonic);
        node.run(25);
    }
    try testing.expect(node.stats().segments_live < 14);
    try model.check_all();
}

test "merge: small segments that erasure has cut are combined" {
    var node: Node = undefined;
    try node.init(1, 1 << 30);
    defer node.model.deinit();

    const model = &node.model;
    node.enable_merges();
    const store = model.log();
    store.options.segment_bytes = 2 * segment_bytes;
    store.options.erasure_interval_s = 10;
    // Records that are about to expire keep a sparse segment from being merged.
    _ = store.stream_configure(node.slow.id, std.time.ms_per_hour / 2, -1);
    for (0..24) |_| {
        // A dead segment is recycled before its deadline, and its file is used again.
        for (0..3) |_| {
            try testing.expect(try node.append(node.busy, 10));
            try model.trim(node.busy, node.busy.end);
            try node.roll();
            node.run(25);
        }
        try testing.expect(try node.append(node.slow, 7000));
        model.wall.store(model.wall.load(.monotonic) + 10_000, .monotonic);
        node.run(70);
    }
    _ = store.stream_configure(node.slow.id, -1, -1);
    node.run(700);
    try testing.expect(node.stats().segments_live < 14);
    try model.check_all();
}

test "merge: dead runs count toward the memory of a merge, which can always take one segment" {
    var node: Node = undefined;
    try node.init(7, 8 << 20);
    defer node.model.deinit();

    // Every segment has about six live runs and six truncated ones.
    try node.interleave(24);
    try node.model.truncate(node.busy, 0);
    const store = node.model.log();
    store.options.index_table_bytes = 20 * 72;
    node.enable_merges();
    for (0..50) |_| {
        node.model.disk.clock_ns += 100 * std.time.ns_per_ms;
        while (Store.Writer.step(store) == .worked or Store.Flusher.step(store) or Store.Maintenance.step(store)) {
            if (store.merge.copy) |*copy| try testing.expect(copy.runs.items.len < 20);
        }
    }
    node.run(1);
    try node.expect_merged();
}

test "merge: stream ids and truncations are reused although every segment is nearly all live" {
    for ([_]bool{ true, false }) |deletes| {
        var node: Node = undefined;
        try node.init(8, 8 << 20);
        defer node.model.deinit();

        node.enable_merges();
        const model = &node.model;
        {
            // Give the truncation table the size of the model's stream table.
            const entries = &model.log().truncations.truncations;
            entries.len = 40;
            defer entries.len = limits.truncations_max;

            for (0..100) |_| {
                const stream = (try model.open_stream(0)).?;
                for (0..2) |_| _ = try node.append(stream, 10);
                _ = try node.append(node.busy, 9000);
                try testing.expect(!model.log().truncations.is_full());
                if (deletes) try model.delete(stream) else try model.truncate(stream, stream.end - 1);
            }
        }
        try model.check_all();
        try node.restart(.subset);
    }
}
