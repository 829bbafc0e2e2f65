//! Tests the scrubber against a healthy store, bit flips, unreadable blocks, and segments that are
//! recycled during a pass.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const data_dir = @import("../data_dir.zig");
const frame = @import("../format/frame.zig");
const io_zig = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const model_zig = @import("../../testing/model.zig");
const store_test = @import("store_test.zig");
const Model = model_zig.Model;
const Node = @import("node.zig").Node;
const Status = @import("../../abi/status.zig").Status;
const Store = model_zig.Store;
const Scrub = Store.Scrub;

fn build(model: *Model, seed: u64) !*Store {
    try model.init(seed);
    errdefer model.deinit();

    model.appends_only = true;
    model.scrub_enabled = true;
    try testing.expectEqual(.ok, model.start());
    try model.check_recovery();
    for (0..250) |_| try model.step();
    run_background(model, 40);
    model.dir.log.scrub = .{ .next_ns = 1 };
    model.dir.log.counters = .{};
    return &model.dir.log;
}

/// Runs the background threads with the scrubber paused.
fn run_background(model: *Model, steps: u32) void {
    model.dir.log.scrub.next_ns = limits.never_ns;
    for (0..steps) |_| {
        _ = Store.Writer.step(&model.dir.log);
        _ = Store.Flusher.step(&model.dir.log);
        _ = Store.Maintenance.step(&model.dir.log);
        model.disk.clock_ns += std.time.ns_per_ms;
    }
}

/// Runs the scrubber until the current pass completes.
fn finish_pass(store: *Store) !void {
    const before = store.counters.scrub_passes.load(.monotonic);
    for (0..10_000) |_| {
        store.scrub.next_ns = 1;
        _ = try Scrub.step(store);
        if (store.counters.scrub_passes.load(.monotonic) > before) return;
    }
    return error.ScrubPassDidNotFinish;
}

const Reports = struct {
    all: [64]abi.Completion = undefined,
    count: u32 = 0,

    fn take(reports: *Reports, store: *Store) !void {
        var out: abi.Poll = undefined;
        reports.count = 0;
        var completions: [64]abi.Completion = undefined;
        try testing.expectEqual(.ok, store.poll(&out, &completions));
        for (completions[0..out.completions]) |completion| {
            if (completion.kind != @backingInt(abi.CompletionKind.corruption)) continue;
            reports.all[reports.count] = completion;
            reports.count += 1;
        }
    }

    fn only(reports: *const Reports) !abi.Completion {
        try testing.expectEqual(1, reports.count);
        return reports.all[0];
    }
};

fn counter(store: *Store, comptime name: []const u8) u64 {
    return @field(store.counters, name).load(.monotonic);
}

fn path_of(buffer: []u8, file_id: u32, comptime end: []const u8) ![:0]u8 {
    return std.fmt.bufPrintSentinel(buffer, "/data/log/{d:0>10}." ++ end, .{file_id}, 0);
}

/// Picks a random batch in a sealed segment.
fn pick_sealed_frame(model: *Model, random: std.Random) ?struct { file_id: u32, offset: u32, stream: u32, base: i64, end: i64, bytes: u32 } {
    const store = &model.dir.log;
    var candidates: usize = 0;
    var chosen: ?model_zig.Frame = null;
    for (&model.streams) |*stream| {
        if (!stream.live) continue;
        for (stream.frames.items) |candidate| {
            const segment = store.segment_at(candidate.start()) orelse continue;
            if (segment.state != .sealed) continue;
            candidates += 1;
            if (random.uintLessThan(usize, candidates) == 0) chosen = candidate;
        }
    }
    const candidate = chosen orelse return null;
    const segment = store.segment_at(candidate.start()).?;
    return .{
        .file_id = segment.file_id,
        .offset = @intCast(candidate.start() - segment.first_position),
        .stream = candidate.op.stream,
        .base = candidate.op.base,
        .end = candidate.op.base + candidate.op.count,
        .bytes = 64 + 61 + candidate.op.body,
    };
}

test "scrub: a healthy store is read completely and reports nothing (seeds 0 to 19)" {
    for (0..20) |seed| {
        var model: Model = undefined;
        const store = try build(&model, seed);
        defer model.deinit();

        try finish_pass(store);
        var reports: Reports = .{};
        try reports.take(store);
        try testing.expectEqual(0, reports.count);
        try testing.expectEqual(0, counter(store, "scrub_corruptions") + counter(store, "scrub_errors"));
        var used: u64 = 0;
        for (store.segments.segments[0..store.segments.file_count]) |*segment| {
            if (segment.state == .sealed) used += segment.used;
        }
        try testing.expect(used > 0);
        try testing.expect(counter(store, "scrubbed_bytes") >= used);
        // The next pass is due a day later.
        try testing.expect(store.scrub.next_ns > model.disk.clock_ns + 23 * std.time.ns_per_hour);
    }
}

test "scrub: a bit flip in a sealed segment is reported with its location (seeds 0 to 59)" {
    for (0..60) |seed| {
        var model: Model = undefined;
        const store = try build(&model, seed);
        defer model.deinit();

        errdefer std.debug.print("seed {d}\n", .{seed});
        var prng = std.Random.DefaultPrng.init(seed ^ 0x5c2b);
        const random = prng.random();
        const target = pick_sealed_frame(&model, random) orelse continue;
        const at = target.offset + random.uintLessThan(u32, target.bytes);
        var buffer: [64]u8 = undefined;
        model.disk.flip_bit(try path_of(&buffer, target.file_id, "seg"), at, random.int(u3));
        try finish_pass(store);
        var reports: Reports = .{};
        try reports.take(store);
        const report = try reports.only();
        try testing.expectEqual(@backingInt(Status.corrupt), report.status);
        try testing.expectEqual(target.file_id, report.segment);
        try testing.expectEqual(target.offset, report.file_offset);
        try testing.expectEqual(@backingInt(abi.CorruptFile.segment), report.file);
        const first_position = store.segments.segments[target.file_id].first_position;
        try testing.expectEqual(@as(f64, @floatFromInt(first_position + target.offset)), report.position);
        try testing.expectEqual(target.stream, report.stream);
        try testing.expectEqual(@as(f64, @floatFromInt(target.base)), report.first_offset);
        try testing.expectEqual(@as(f64, @floatFromInt(target.end)), report.next_offset);
        try testing.expectEqual(1, counter(store, "scrub_corruptions"));
        try testing.expectEqual(0, counter(store, "scrub_errors"));
    }
}

test "scrub: a frame with a destroyed header is reported with its stream (seeds 0 to 29)" {
    for (0..30) |seed| {
        var model: Model = undefined;
        const store = try build(&model, seed);
        defer model.deinit();

        errdefer std.debug.print("seed {d}\n", .{seed});
        var prng = std.Random.DefaultPrng.init(seed ^ 0x5c2b);
        const target = pick_sealed_frame(&model, prng.random()) orelse continue;
        var buffer: [64]u8 = undefined;
        const path = try path_of(&buffer, target.file_id, "seg");
        for (0..64) |nth| model.disk.flip_bit(path, target.offset + nth, 3);
        try finish_pass(store);
        var reports: Reports = .{};
        try reports.take(store);
        const report = try reports.only();
        try testing.expectEqual(target.offset, report.file_offset);
        try testing.expectEqual(target.stream, report.stream);
        try testing.expectEqual(-1, report.first_offset);
    }
}

test "scrub: several destroyed frames are reported with their streams (seeds 0 to 9)" {
    for (0..10) |seed| {
        var model: Model = undefined;
        const store = try build(&model, seed);
        defer model.deinit();

        var prng = std.Random.DefaultPrng.init(seed);
        const target = pick_sealed_frame(&model, prng.random()) orelse continue;
        var buffer: [64]u8 = undefined;
        const path = try path_of(&buffer, target.file_id, "seg");
        for (0..target.bytes + 64) |nth| model.disk.flip_bit(path, target.offset + nth, 3);
        const segment = &store.segments.segments[target.file_id];
        // The audit would read the batch from memory.
        if (store.ring.contains(segment.ring_cursor.? + target.offset)) continue;
        try finish_pass(store);
        // A simulated mapping is a copy.
        store.fd_cache.close_all(store);
        run_background(&model, 100);
        var reports: Reports = .{};
        try reports.take(store);
        for (reports.all[0..reports.count]) |report| {
            if (report.stream == target.stream) break;
        } else return error.StreamNotReported;
    }
}

test "scrub: a short or missing segment voids the verified offset, in a pass or at the next start" {
    for ([_]enum { intact, short, missing }{ .intact, .short, .missing }) |fault| for ([_]bool{ false, true }) |restarts| {
        const node = try Node.start(.{ .scrub_bytes_per_s = 1 << 30 });
        defer node.destroy();

        const id = try node.open_stream(0);
        try node.append_all(id, 40, 15_000, 1);
        try testing.expectEqual(.ok, Store.Digest.set_verified(node.log(), id, .{ .epoch = 1, .offset = 40, .hash = 1 }));
        node.disk.clock_ns += limits.checkpoint_interval_ns;
        node.run_background();
        try node.restart();
        var buffer: [64]u8 = undefined;
        const path = try path_of(&buffer, node.log().segments.live[0], "seg");
        const file = try node.dir.io.open(path, .read_write);
        if (fault == .short) try node.dir.io.truncate(file, 8192);
        node.dir.io.close(file);
        if (fault == .missing) try node.dir.io.unlink(path);
        if (restarts) try node.restart() else try finish_pass(node.log());
        if (!restarts) while (Store.Audit.step(node.log())) {};
        try testing.expectEqual(@as(f64, if (fault == .intact) 40 else 0), (try node.describe(id)).verified_to);
    };
}

test "scrub: a corrupt segment header is reported, and a corrupt index is rebuilt" {
    for ([_]u32{ 0, frame.segment_header_copy }) |copy| {
        var model: Model = undefined;
        const store = try build(&model, 3);
        defer model.deinit();

        var prng = std.Random.DefaultPrng.init(11);
        const target = pick_sealed_frame(&model, prng.random()).?;
        var buffer: [64]u8 = undefined;
        model.disk.flip_bit(try path_of(&buffer, target.file_id, "seg"), copy + 40, 1);
        try finish_pass(store);
        var reports: Reports = .{};
        try reports.take(store);
        const report = try reports.only();
        try testing.expectEqual(target.file_id, report.segment);
        try testing.expectEqual(copy, report.file_offset);
        try testing.expectEqual(0, report.stream);

        model.disk.flip_bit(try path_of(&buffer, target.file_id, "index"), 4096 + 100, 1);
        store.scrub = .{};
        try finish_pass(store);
        try reports.take(store);
        // The header was just reported, so that duplicate is suppressed.
        const index_report = try reports.only();
        try testing.expectEqual(@backingInt(abi.CorruptFile.index), index_report.file);
        try testing.expectEqual(4096, index_report.file_offset);
        try testing.expect(store.segments.segments[target.file_id].index_corrupt);
        run_background(&model, 10);
        try testing.expect(!store.segments.segments[target.file_id].index_corrupt);
        store.scrub = .{};
        try finish_pass(store);
        try reports.take(store);
        try testing.expectEqual(copy, (try reports.only()).file_offset);
    }
}

test "scrub: an unreadable block is reported as an I/O error (seeds 0 to 29)" {
    for (0..30) |seed| {
        var model: Model = undefined;
        const store = try build(&model, seed);
        defer model.deinit();

        errdefer std.debug.print("seed {d}\n", .{seed});
        var prng = std.Random.DefaultPrng.init(seed ^ 0x5c2b);
        const target = pick_sealed_frame(&model, prng.random()) orelse continue;
        var buffer: [64]u8 = undefined;
        model.disk.set_bad_block(try path_of(&buffer, target.file_id, "seg"), target.offset + target.bytes / 2);
        try finish_pass(store);
        var reports: Reports = .{};
        try reports.take(store);
        try testing.expect(reports.count > 0);
        for (reports.all[0..reports.count]) |report| {
            try testing.expectEqual(@backingInt(Status.io), report.status);
            try testing.expectEqual(target.file_id, report.segment);
        }
        try testing.expect(counter(store, "scrub_errors") >= reports.count);
        try testing.expectEqual(0, counter(store, "scrub_corruptions"));
        // Once the block is readable again, the next pass reports nothing.
        model.disk.set_bad_block(try path_of(&buffer, target.file_id, "seg"), null);
        store.scrub = .{};
        try finish_pass(store);
        try reports.take(store);
        try testing.expectEqual(0, reports.count);
    }
}

test "scrub: unreadable or missing files are reported, and the pass continues" {
    for ([_][]const u8{ "seg", "index" }) |end| {
        for ([_]?u64{ 0, null }) |block| {
            var model: Model = undefined;
            const store = try build(&model, 3);
            defer model.deinit();

            var prng = std.Random.DefaultPrng.init(11);
            const target = pick_sealed_frame(&model, prng.random()).?;
            var buffer: [64]u8 = undefined;
            const path = try std.fmt.bufPrintSentinel(&buffer, "/data/log/{d:0>10}.{s}", .{ target.file_id, end }, 0);
            if (block) |position| {
                model.disk.set_bad_block(path, position);
            } else {
                try model.dir.io.unlink(path);
            }
            try finish_pass(store);
            var reports: Reports = .{};
            try reports.take(store);
            const report = try reports.only();
            const status: Status = if (block == null) .corrupt else .io;
            try testing.expectEqual(@backingInt(status), report.status);
            try testing.expectEqual(target.file_id, report.segment);
            try testing.expectEqual(@intFromBool(end[0] == 'i'), report.file);
            if (block == null) _ = try model.dir.io.open(path, .create_or_open);
        }
    }
}

test "scrub: a transient bit flip in one read causes at most one report" {
    for (0..20) |nth| {
        var model: Model = undefined;
        const store = try build(&model, 5);
        defer model.deinit();

        model.disk.schedule_fault(.{ .site = .pread, .fault = .bit_flip, .nth = 3 * nth + 1, .suffix = ".seg" });
        try finish_pass(store);
        try testing.expectEqual(0, counter(store, "scrub_errors"));
        // Frames are reread before they are reported, but segment headers are read only once.
        try testing.expect(counter(store, "scrub_corruptions") <= 1);
        model.disk.clear_faults();
    }
}

test "scrub: a segment that is recycled during a pass is skipped (seeds 0 to 19)" {
    var recycled: u32 = 0;
    for (0..20) |seed| {
        var model: Model = undefined;
        const store = try build(&model, seed);
        defer model.deinit();

        errdefer std.debug.print("seed {d}\n", .{seed});
        // Stop partway through a segment: after its headers, and sometimes after its frames.
        for (0..1 + seed % 3) |_| {
            store.scrub.next_ns = 1;
            _ = try Scrub.step(store);
        }
        const generation = store.scrub.generation;
        try testing.expect(generation > 0);
        for (&model.streams) |*stream| {
            var appended: abi.AppendResult = undefined;
            if (!stream.live) continue;
            while (Store.Append.trim(store, stream.id, stream.end, &appended) == .full) run_background(&model, 10);
            stream.log_start = stream.end;
        }
        // Advance past the minimum interval between checkpoints.
        for (0..4) |_| {
            run_background(&model, 60);
            model.disk.clock_ns += std.time.ns_per_min;
        }
        recycled += @intFromBool(store.segments.by_generation(generation) == null);
        // Overwrite the recycled files.
        for (0..150) |_| try model.step();
        run_background(&model, 40);
        try finish_pass(store);
        var reports: Reports = .{};
        try reports.take(store);
        try testing.expectEqual(0, reports.count);
        try testing.expectEqual(0, counter(store, "scrub_corruptions") + counter(store, "scrub_errors"));
    }
    try testing.expect(recycled > 10);
}

test "scrub: yields to foreground I/O for a bounded time" {
    var model: Model = undefined;
    const store = try build(&model, 3);
    defer model.deinit();

    store.scrub.next_ns = model.disk.clock_ns;
    for (1..11) |nth| {
        const start_ns = model.disk.clock_ns;
        model.disk.clock_ns += limits.background_pause_ns_max / 10;
        store.pacer.record(.{ .start_ns = start_ns, .end_ns = model.disk.clock_ns });
        try testing.expectEqual(nth == 10, try Scrub.step(store));
    }
    try testing.expect(!try Scrub.step(store));
}

test "scrub: is delayed after startup and disabled by a rate of 0" {
    var model: Model = undefined;
    const store = try build(&model, 3);
    defer model.deinit();

    store.scrub = .{};
    try testing.expect(!try Scrub.step(store));
    model.disk.clock_ns += limits.scrub_initial_delay_ns - std.time.ns_per_s;
    try testing.expect(!try Scrub.step(store));
    model.disk.clock_ns += 2 * std.time.ns_per_s;
    try testing.expect(try Scrub.step(store));
    store.options.scrub_bytes_per_s = 0;
    model.disk.clock_ns += std.time.ns_per_hour;
    try testing.expect(!try Scrub.step(store));
}

test "scrub: frequent restarts starve no segment, and the first pass still reads each once" {
    var model: Model = undefined;
    const store = try build(&model, 3);
    defer model.deinit();

    try finish_pass(store);
    const pass_bytes = counter(store, "scrubbed_bytes");
    var reached: [128]bool = @splat(false);
    for (0..100) |_| {
        store.scrub = .{};
        store.counters = .{};
        _ = try Scrub.step(store);
        store.scrub.next_ns = 1;
        _ = try Scrub.step(store);
        reached[store.scrub.generation] = true;
        try finish_pass(store);
        try testing.expectEqual(pass_bytes, counter(store, "scrubbed_bytes"));
    }
    try testing.expect(store.segments.count_in(.sealed) > 1);
    for (store.segments.segments[0..store.segments.file_count]) |*segment| {
        if (segment.state == .sealed) try testing.expect(reached[segment.generation]);
    }
}

const RealDir = data_dir.DataDirType(io_zig.Real);

test "scrub: direct reads detect a bit flip (real files)" {
    var temp_dir: store_test.TempDir = .{};
    try temp_dir.init();
    defer temp_dir.remove();

    const dirs = try memory.reserve(RealDir, 1);
    defer memory.release(RealDir, dirs);

    const dir = &dirs[0];
    dir.io = .{};
    dir.threads = false;
    dir.wall_ms = null;
    var options = store_test.options;
    options.scrub_bytes_per_s = std.math.maxInt(u32);
    var opened: abi.OpenResult = .{};
    try testing.expectEqual(.ok, dir.open(temp_dir.path(), &options, &opened));
    defer _ = dir.close(true);

    const store = &dir.log;
    const id = try fill_real(dir);
    try pass_real(dir);
    try testing.expectEqual(0, store.counters.scrub_corruptions.load(.monotonic));
    try testing.expect(store.counters.scrubbed_bytes.load(.monotonic) > 2 << 20);
    var buffer: [512]u8 = undefined;
    const path = try std.fmt.bufPrintSentinel(&buffer, "{s}/log/{d:0>10}.seg", .{ temp_dir.path(), 1 }, 0);
    const file = try dir.io.open(path, .read_write);
    defer dir.io.close(file);

    var byte: [1]u8 = undefined;
    _ = try dir.io.pread(file, &byte, 700_000);
    byte[0] ^= 4;
    try dir.io.pwrite(file, &byte, 700_000);
    try dir.io.sync(file);
    try pass_real(dir);
    try testing.expectEqual(1, store.counters.scrub_corruptions.load(.monotonic));
    var out: abi.Poll = undefined;
    var completions: [8]abi.Completion = undefined;
    try testing.expectEqual(.ok, store.poll(&out, &completions));
    try testing.expectEqual(1, out.completions);
    try testing.expectEqual(id, completions[0].stream);
    try testing.expectEqual(1, completions[0].segment);
    try testing.expect(completions[0].file_offset <= 700_000 and completions[0].file_offset > 600_000);
}

/// Fills four 1 MiB segments and returns the stream ID.
fn fill_real(dir: *RealDir) !u32 {
    const store = &dir.log;
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, RealDir.Store.Append.open_stream(store, &@splat(9), 0, &entry));
    var bytes: [70_000]u8 = undefined;
    for (0..4 * 16) |nth| {
        var appended: abi.AppendResult = undefined;
        while (RealDir.Store.Append.append(store, .{
            .stream = entry.stream,
            .epoch = 1,
            .needs_sync = false,
            .count = 1,
            .base = @intCast(nth),
            .high_watermark = 0,
            .bytes = batches.batch(&bytes, .{ .body = 65_000, .seed = nth }),
        }, &appended) != .ok) {
            _ = RealDir.Store.Writer.step(store);
            _ = RealDir.Store.Maintenance.step(store);
        }
    }
    while (store.durable.load(.seq_cst) != store.staged.load(.seq_cst) or
        store.segments.count_in(.closed) > 0)
    {
        _ = RealDir.Store.Writer.step(store);
        _ = RealDir.Store.Flusher.step(store);
        _ = RealDir.Store.Maintenance.step(store);
    }
    return entry.stream;
}

fn pass_real(dir: *RealDir) !void {
    const store = &dir.log;
    store.scrub = .{};
    const before = store.counters.scrub_passes.load(.monotonic);
    while (store.counters.scrub_passes.load(.monotonic) == before) {
        store.scrub.next_ns = 1;
        _ = try RealDir.Store.Scrub.step(store);
    }
}
