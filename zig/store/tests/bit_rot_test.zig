//! Corrupts files while the store is closed or open. A single flipped bit may lose at most one
//! batch. Reading that batch must report corruption, never wrong bytes or `absent`, and all other
//! batches must remain readable.

const std = @import("std");
const testing = std.testing;
const faulty = @import("../../testing/io.zig");
const model_zig = @import("../../testing/model.zig");
const Model = model_zig.Model;

const Chosen = struct { path: []const u8, position: u64, bit: u3 };

/// Picks a random bit in the written part of a file that the store reads. The caller frees `path`.
fn choose(model: *Model, random: std.Random) !?Chosen {
    var total: u64 = 0;
    for (model.disk.names.now.items) |name| total += weight(&name);
    if (total == 0) return null;
    var at = random.uintLessThan(u64, total);
    for (model.disk.names.now.items) |name| {
        const bytes = weight(&name);
        if (at >= bytes) {
            at -= bytes;
            continue;
        }
        const path = try testing.allocator.dupe(u8, name.path);
        return .{ .path = path, .position = at, .bit = random.int(u3) };
    }
    unreachable;
}

fn weight(name: anytype) u64 {
    const inode = name.inode orelse return 0;
    for ([_][]const u8{ ".new", "LOCK", "reserve" }) |other| {
        if (std.mem.endsWith(u8, name.path, other)) return 0;
    }
    // Skip the trailing zeros after the last written block; the store never reads them.
    var blocks = inode.blocks.items.len;
    while (blocks > 0 and inode.blocks.items[blocks - 1].now == null) blocks -= 1;
    return @min(inode.size_now, blocks * 4096);
}

fn build(model: *Model, seed: u64, steps: u32) !void {
    try model.init(seed);
    errdefer model.deinit();

    try testing.expectEqual(.ok, model.start());
    try model.begin();
    for (0..steps) |_| try model.step();
}

/// Runs the background threads long enough to rebuild corrupt segment indexes.
fn settle(model: *Model) void {
    for (0..40) |_| {
        _ = model_zig.Store.Writer.step(&model.dir.log);
        _ = model_zig.Store.Flusher.step(&model.dir.log);
        _ = model_zig.Store.Maintenance.step(&model.dir.log);
        model.disk.clock_ns += std.time.ns_per_ms;
    }
}

/// Until a corrupt segment index is rebuilt, every batch that it covers may read as corrupt.
fn check_before_rebuild(model: *Model, path: []const u8) !void {
    const lost_max: u32 = if (std.mem.endsWith(u8, path, ".index")) std.math.maxInt(u32) else 1;
    try model.check_damaged(lost_max);
}

fn rot_closed(seed: u64) !void {
    var model: Model = undefined;
    try build(&model, seed, 150);
    defer model.deinit();

    var random = std.Random.DefaultPrng.init(seed ^ 0xb17);
    try testing.expectEqual(.ok, model.dir.close(true));
    model.open = false;
    const chosen = try choose(&model, random.random()) orelse return;
    defer testing.allocator.free(chosen.path);

    errdefer std.debug.print("seed {d} {s} position {d} bit {d}\n", .{
        seed, chosen.path, chosen.position, chosen.bit,
    });
    model.disk.flip_bit(chosen.path, chosen.position, chosen.bit);
    try testing.expectEqual(.ok, model.start());
    try check_before_rebuild(&model, chosen.path);
    settle(&model);
    try model.check_damaged(1);
    // The result must be the same after another restart.
    try testing.expectEqual(.ok, model.dir.close(true));
    try testing.expectEqual(.ok, model.start());
    try model.check_damaged(1);
}

fn rot_open(seed: u64) !void {
    var model: Model = undefined;
    try build(&model, seed, 200);
    defer model.deinit();

    var random = std.Random.DefaultPrng.init(seed ^ 0xb17);
    const chosen = try choose(&model, random.random()) orelse return;
    defer testing.allocator.free(chosen.path);

    errdefer std.debug.print("seed {d} {s} position {d} bit {d}\n", .{
        seed, chosen.path, chosen.position, chosen.bit,
    });
    model.disk.flip_bit(chosen.path, chosen.position, chosen.bit);
    try check_before_rebuild(&model, chosen.path);
    settle(&model);
    try model.check_damaged(1);
}

const Harm = enum { sector, block, tail, file };

/// Injects larger faults: zeroed sectors or blocks, truncated files and deleted files.
fn harm_closed(seed: u64) !void {
    var model: Model = undefined;
    try build(&model, seed, 300);
    defer model.deinit();

    var prng = std.Random.DefaultPrng.init(seed ^ 0xbad);
    const random = prng.random();
    try testing.expectEqual(.ok, model.dir.close(true));
    model.open = false;
    const chosen = try choose(&model, random) orelse return;
    defer testing.allocator.free(chosen.path);

    const harm = random.enumValue(Harm);
    errdefer std.debug.print("seed {d} {any} of {s} at {d}\n", .{
        seed, harm, chosen.path, chosen.position,
    });
    const path = try testing.allocator.dupeSentinel(u8, chosen.path, 0);
    defer testing.allocator.free(path);

    const io = &model.dir.io;
    {
        const file = try io.open(path, .read_write);
        defer io.close(file);

        const zeros: [4096]u8 = @splat(0);
        switch (harm) {
            .sector => try io.pwrite(file, zeros[0..512], chosen.position & ~@as(u64, 511)),
            .block => try io.pwrite(file, &zeros, chosen.position & ~@as(u64, 4095)),
            .tail => try io.truncate(file, chosen.position),
            .file => try io.unlink(path),
        }
    }
    const status = model.start();
    switch (status) {
        .ok => {},
        // If irreplaceable state is lost, open must fail instead of starting fresh.
        .corrupt_directory => return,
        else => try testing.expectEqual(.ok, status),
    }
    try model.check_wild();
    settle(&model);
    try model.check_wild();
    try testing.expectEqual(.ok, model.dir.close(true));
    try testing.expectEqual(.ok, model.start());
    try model.check_wild();
}

test "bit rot: zeroed sectors and truncated or missing files never yield wrong bytes (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try harm_closed(seed);
}

/// Injects segment faults that the disk does not report: misdirected, lost or bit-flipped writes,
/// and stale or bit-flipped reads.
fn lies(seed: u64) !void {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d}\n", .{seed});
    var prng = std.Random.DefaultPrng.init(seed ^ 0x11e5);
    const random = prng.random();
    model.appends_only = true;
    for (0..3) |_| {
        switch (model.start()) {
            .ok => {},
            // Recovery may find less data than the boot record guarantees.
            .corrupt_directory, .io => return,
            else => |status| try testing.expectEqual(.ok, status),
        }
        try model.rewind(@trunc(model.opened.log_tail));
        try model.check_wild();
        for (0..1 + random.uintLessThan(usize, 2)) |_| {
            const fault = ([_]faulty.Fault{ .misdirected, .lost, .bit_flip })[random.uintLessThan(usize, 3)];
            model.disk.plan(.{
                .site = .pwrite,
                .fault = fault,
                .nth = random.uintLessThan(u64, 40),
                .suffix = ".seg",
            });
        }
        model.disk.plan(.{
            .site = .pread,
            .fault = if (random.boolean()) .stale else .bit_flip,
            .nth = random.uintLessThan(u64, 30),
            .suffix = ".seg",
        });
        for (0..150) |_| try model.step();
        model.disk.heal();
        try model.check_wild();
        model.abandon();
        if (random.boolean()) model.disk.power_cut(.subset) else model.disk.process_kill();
    }
}

test "bit rot: lost, misdirected and bit-flipped writes are detected (seeds 0 to 149, 2326, 4681)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try lies(seed);
    for ([_]u64{ 2326, 4681 }) |seed| try lies(seed);
}

const Overwritten = enum { base, epoch, all };

/// Destroys a frame header in the active segment, along with something that recovery might use to
/// infer the frame's offsets:
/// - `base`, `epoch`: that field of the batch, which the batch CRC does not cover.
/// - `all`: the whole of a frame that filled an earlier gap, so its log position is misleading.
fn overwrite(seed: u64, what: Overwritten) !void {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    model.appends_only = true;
    model.sparse = true;
    try testing.expectEqual(.ok, model.start());
    try model.begin();
    for (0..150) |_| try model.step();
    settle(&model);

    var prng = std.Random.DefaultPrng.init(seed ^ 0x0fe7);
    const random = prng.random();
    const store = &model.dir.log;
    const open = &store.segments.segments[store.open_file_id];
    const first = open.first_position;
    const frame = lost: {
        // Skip the last frame: only a later frame proves that the lost one existed.
        const end = store.written.load(.seq_cst);
        var kept: usize = 0;
        var lost: ?model_zig.Frame = null;
        for (&model.streams) |*stream| {
            var stream_end: i64 = 0;
            for (stream.frames.items) |one| {
                const fills = one.op.base < stream_end;
                stream_end = @max(stream_end, one.op.base + one.op.count);
                if (one.start() < first + 4096 or one.op.log_position >= end) continue;
                if (what == .all and !fills) continue;
                kept += 1;
                if (random.uintLessThan(usize, kept) == 0) lost = one;
            }
        }
        break :lost lost orelse return;
    };
    errdefer std.debug.print("seed {d} {any} of the frame at {d}\n", .{ seed, what, frame.start() });
    var path_buffer: [64]u8 = undefined;
    const path = try std.fmt.bufPrintSentinel(&path_buffer, "/data/log/{d:0>10}.seg", .{open.file_id}, 0);
    model.abandon();
    model.disk.process_kill();
    {
        const io = &model.dir.io;
        const file = try io.open(path, .read_write);
        defer io.close(file);

        var bytes: [16 << 10]u8 = @splat(0);
        const length: usize = @intCast(frame.op.log_position - frame.start());
        const position = frame.start() - first;
        if (what != .all) _ = try io.pread(file, bytes[0..length], position);
        random.bytes(bytes[0..64]);
        switch (what) {
            .base => random.bytes(bytes[64..72]),
            .epoch => random.bytes(bytes[76..80]),
            .all => {},
        }
        try io.pwrite(file, bytes[0..length], position);
    }
    for (0..2) |_| {
        try testing.expectEqual(.ok, model.start());
        try model.check_wild();
        settle(&model);
        try model.check_wild();
        try testing.expectEqual(.ok, model.dir.close(true));
        model.open = false;
    }
}

test "bit rot: recovery does not trust unchecksummed fields of a lost frame (seeds 0 to 49)" {
    const range = model_zig.seeds(0, 50);
    for (range[0]..range[1]) |seed| {
        for (std.enums.values(Overwritten)) |what| try overwrite(seed, what);
    }
}

test "bit rot: a bit flip in a closed store loses at most one batch (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try rot_closed(seed);
}

test "bit rot: a bit flip in an open store loses at most one batch (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try rot_open(seed);
}

/// Crashes and flips a bit below the durable mark. Recovery must treat it as corruption instead of
/// truncating it as a torn write.
fn rot_cut(seed: u64) !void {
    var model: Model = undefined;
    try build(&model, seed, 200);
    defer model.deinit();

    var prng = std.Random.DefaultPrng.init(seed ^ 0xb17);
    const random = prng.random();
    const store = &model.dir.log;
    // The crash may also lose durable marks carried by unsynced frames.
    const synced = store.durable.load(.seq_cst) == store.written.load(.seq_cst);
    // Exclude the final mark frame, which no later mark covers.
    const proven = store.writer.marked -| 64;
    // Use the active segment: recovery does not scan sealed segments, which have indexes.
    const open = &store.segments.segments[store.open_file_id];
    const first = open.first_position + 4096;
    var path_buffer: [64]u8 = undefined;
    const path = try std.fmt.bufPrint(&path_buffer, "/data/log/{d:0>10}.seg", .{open.file_id});
    const position = open.first_position;
    model.abandon();
    if (random.boolean()) model.disk.power_cut(.subset) else model.disk.process_kill();
    if (!model.sync_always or !synced or proven <= first) return;
    const at = first + random.uintLessThan(u64, proven - first);
    errdefer std.debug.print("seed {d} {s} position {d}\n", .{ seed, path, at - position });
    model.disk.flip_bit(path, at - position, random.int(u3));
    try testing.expectEqual(.ok, model.start());
    const tail: u64 = @trunc(model.opened.log_tail);
    try testing.expect(tail >= model.durable);
    try model.rewind(tail);
    try model.check_damaged(1);
}

test "bit rot: recovery never truncates below the durable mark (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try rot_cut(seed);
}
