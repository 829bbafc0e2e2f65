//! Corrupts files while the store is closed or open. A single flipped bit may lose at most one
//! batch. Reading that batch must report corruption, never wrong bytes or `absent`, and all other
//! batches must remain readable.

const std = @import("std");
const testing = std.testing;
const faulty = @import("../../testing/io.zig");
const model_zig = @import("../../testing/model.zig");
const Model = model_zig.Model;

const BitLocation = struct { path: []const u8, position: u64, bit: u3 };

/// Picks a random bit in the written part of a file that the store reads. The caller frees `path`.
fn pick_bit(model: *Model, random: std.Random) !?BitLocation {
    var total: u64 = 0;
    for (model.disk.names.current.items) |name| total += written_bytes(&name);
    if (total == 0) return null;
    var at = random.uintLessThan(u64, total);
    for (model.disk.names.current.items) |name| {
        const bytes = written_bytes(&name);
        if (at >= bytes) {
            at -= bytes;
            continue;
        }
        const path = try testing.allocator.dupe(u8, name.path);
        return .{ .path = path, .position = at, .bit = random.int(u3) };
    }
    unreachable;
}

fn written_bytes(name: anytype) u64 {
    const inode = name.inode orelse return 0;
    for ([_][]const u8{ ".new", "LOCK", "reserve" }) |other| {
        if (std.mem.endsWith(u8, name.path, other)) return 0;
    }
    // Skip the trailing zeros after the last written block; the store never reads them.
    var blocks = inode.blocks.items.len;
    while (blocks > 0 and inode.blocks.items[blocks - 1].current == null) blocks -= 1;
    return @min(inode.size_current, blocks * 4096);
}

fn build(model: *Model, seed: u64, steps: u32) !void {
    try model.init(seed);
    errdefer model.deinit();

    try testing.expectEqual(.ok, model.start());
    try model.check_recovery();
    for (0..steps) |_| try model.step();
}

/// Runs the background threads long enough to rebuild corrupt segment indexes.
fn run_background(model: *Model) void {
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
    try model.check_bounded_loss(lost_max);
}

fn flip_while_closed(seed: u64) !void {
    var model: Model = undefined;
    try build(&model, seed, 150);
    defer model.deinit();

    var random = std.Random.DefaultPrng.init(seed ^ 0xb17);
    try testing.expectEqual(.ok, model.dir.close(true));
    model.is_open = false;
    const target = try pick_bit(&model, random.random()) orelse return;
    defer testing.allocator.free(target.path);

    errdefer std.debug.print("seed {d} {s} position {d} bit {d}\n", .{
        seed, target.path, target.position, target.bit,
    });
    model.disk.flip_bit(target.path, target.position, target.bit);
    try testing.expectEqual(.ok, model.start());
    try check_before_rebuild(&model, target.path);
    run_background(&model);
    try model.check_bounded_loss(1);
    // The result must be the same after another restart.
    try testing.expectEqual(.ok, model.dir.close(true));
    try testing.expectEqual(.ok, model.start());
    try model.check_bounded_loss(1);
}

fn flip_while_open(seed: u64) !void {
    var model: Model = undefined;
    try build(&model, seed, 200);
    defer model.deinit();

    var random = std.Random.DefaultPrng.init(seed ^ 0xb17);
    const target = try pick_bit(&model, random.random()) orelse return;
    defer testing.allocator.free(target.path);

    errdefer std.debug.print("seed {d} {s} position {d} bit {d}\n", .{
        seed, target.path, target.position, target.bit,
    });
    model.disk.flip_bit(target.path, target.position, target.bit);
    try check_before_rebuild(&model, target.path);
    run_background(&model);
    try model.check_bounded_loss(1);
}

const LossKind = enum { sector, block, tail, file };

/// Injects larger faults: zeroed sectors or blocks, truncated files and deleted files.
fn erase_while_closed(seed: u64) !void {
    var model: Model = undefined;
    try build(&model, seed, 300);
    defer model.deinit();

    var prng = std.Random.DefaultPrng.init(seed ^ 0xbad);
    const random = prng.random();
    try testing.expectEqual(.ok, model.dir.close(true));
    model.is_open = false;
    const target = try pick_bit(&model, random) orelse return;
    defer testing.allocator.free(target.path);

    const loss = random.enumValue(LossKind);
    errdefer std.debug.print("seed {d} {any} of {s} at {d}\n", .{
        seed, loss, target.path, target.position,
    });
    const path = try testing.allocator.dupeSentinel(u8, target.path, 0);
    defer testing.allocator.free(path);

    const io = &model.dir.io;
    {
        const file = try io.open(path, .read_write);
        defer io.close(file);

        const zeros: [4096]u8 = @splat(0);
        switch (loss) {
            .sector => try io.pwrite(file, zeros[0..512], target.position & ~@as(u64, 511)),
            .block => try io.pwrite(file, &zeros, target.position & ~@as(u64, 4095)),
            .tail => try io.truncate(file, target.position),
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
    try model.check_no_silent_loss();
    run_background(&model);
    try model.check_no_silent_loss();
    try testing.expectEqual(.ok, model.dir.close(true));
    try testing.expectEqual(.ok, model.start());
    try model.check_no_silent_loss();
}

test "bit rot: zeroed sectors and truncated or missing files never yield wrong bytes (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try erase_while_closed(seed);
}

/// Injects segment faults that the disk does not report: misdirected, lost or bit-flipped writes,
/// and stale or bit-flipped reads.
fn inject_silent_faults(seed: u64) !void {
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
        try model.check_no_silent_loss();
        for (0..1 + random.uintLessThan(usize, 2)) |_| {
            const fault = ([_]faulty.Fault{ .misdirected, .lost, .bit_flip })[random.uintLessThan(usize, 3)];
            model.disk.schedule_fault(.{
                .site = .pwrite,
                .fault = fault,
                .nth = random.uintLessThan(u64, 40),
                .suffix = ".seg",
            });
        }
        model.disk.schedule_fault(.{
            .site = .pread,
            .fault = if (random.boolean()) .stale else .bit_flip,
            .nth = random.uintLessThan(u64, 30),
            .suffix = ".seg",
        });
        for (0..150) |_| try model.step();
        model.disk.clear_faults();
        try model.check_no_silent_loss();
        model.abandon();
        if (random.boolean()) model.disk.power_failure(.subset) else model.disk.process_kill();
    }
}

test "bit rot: lost, misdirected and bit-flipped writes are detected (seeds 0 to 149, 2326, 4681)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try inject_silent_faults(seed);
    for ([_]u64{ 2326, 4681 }) |seed| try inject_silent_faults(seed);
}

const OverwriteScope = enum { base, epoch, all };

/// Destroys a frame header in the active segment, along with something that recovery might use to
/// infer the frame's offsets:
/// - `base`, `epoch`: that field of the batch, which the batch CRC does not cover.
/// - `all`: the whole of a frame that filled an earlier gap, so its log position is misleading.
fn overwrite(seed: u64, scope: OverwriteScope) !void {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    model.appends_only = true;
    model.sparse = true;
    try testing.expectEqual(.ok, model.start());
    try model.check_recovery();
    for (0..150) |_| try model.step();
    run_background(&model);

    var prng = std.Random.DefaultPrng.init(seed ^ 0x0fe7);
    const random = prng.random();
    const store = &model.dir.log;
    const open = &store.segments.segments[store.open_file_id];
    const first = open.first_position;
    const frame = lost: {
        // Skip the last frame: only a later frame proves that the lost one existed.
        const end = store.written.load(.seq_cst);
        var candidates: usize = 0;
        var lost: ?model_zig.Frame = null;
        for (&model.streams) |*stream| {
            var stream_end: i64 = 0;
            for (stream.frames.items) |candidate| {
                const fills_gap = candidate.op.base < stream_end;
                stream_end = @max(stream_end, candidate.op.base + candidate.op.count);
                if (candidate.start() < first + 4096 or candidate.op.log_position >= end) continue;
                if (scope == .all and !fills_gap) continue;
                candidates += 1;
                if (random.uintLessThan(usize, candidates) == 0) lost = candidate;
            }
        }
        break :lost lost orelse return;
    };
    errdefer std.debug.print("seed {d} {any} of the frame at {d}\n", .{ seed, scope, frame.start() });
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
        if (scope != .all) _ = try io.pread(file, bytes[0..length], position);
        random.bytes(bytes[0..64]);
        switch (scope) {
            .base => random.bytes(bytes[64..72]),
            .epoch => random.bytes(bytes[76..80]),
            .all => {},
        }
        try io.pwrite(file, bytes[0..length], position);
    }
    for (0..2) |_| {
        try testing.expectEqual(.ok, model.start());
        try model.check_no_silent_loss();
        run_background(&model);
        try model.check_no_silent_loss();
        try testing.expectEqual(.ok, model.dir.close(true));
        model.is_open = false;
    }
}

test "bit rot: recovery does not trust unchecksummed fields of a lost frame (seeds 0 to 49)" {
    const range = model_zig.seeds(0, 50);
    for (range[0]..range[1]) |seed| {
        for (std.enums.values(OverwriteScope)) |scope| try overwrite(seed, scope);
    }
}

test "bit rot: a bit flip in a closed store loses at most one batch (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try flip_while_closed(seed);
}

test "bit rot: a bit flip in an open store loses at most one batch (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try flip_while_open(seed);
}

/// Crashes and flips a bit below the durable mark. Recovery must treat it as corruption instead of
/// truncating it as a torn write.
fn flip_below_durable_mark(seed: u64) !void {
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
    if (random.boolean()) model.disk.power_failure(.subset) else model.disk.process_kill();
    if (!model.sync_always or !synced or proven <= first) return;
    const at = first + random.uintLessThan(u64, proven - first);
    errdefer std.debug.print("seed {d} {s} position {d}\n", .{ seed, path, at - position });
    model.disk.flip_bit(path, at - position, random.int(u3));
    try testing.expectEqual(.ok, model.start());
    const tail: u64 = @trunc(model.opened.log_tail);
    try testing.expect(tail >= model.durable);
    try model.rewind(tail);
    try model.check_bounded_loss(1);
}

test "bit rot: recovery never truncates below the durable mark (seeds 0 to 149)" {
    const range = model_zig.seeds(0, 150);
    for (range[0]..range[1]) |seed| try flip_below_durable_mark(seed);
}
