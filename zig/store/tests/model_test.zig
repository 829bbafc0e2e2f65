//! Compares the store with its reference model across clean shutdowns, kills and power failures.

const std = @import("std");
const testing = std.testing;
const faulty = @import("../../testing/io.zig");
const model_zig = @import("../../testing/model.zig");
const Model = model_zig.Model;
const seeds = model_zig.seeds;

/// Seeds from this one on enable segment merges.
const merge_seed_first = 1000;

const History = struct { merges: u64 = 0, scrubbed_bytes: u64 = 0, switches: u64 = 0, mode_changes: u64 = 0, hash: u64 = 0 };

fn run(seed: u64, boots: u32, steps: u32) !History {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d}\n", .{seed});
    model.scrub_enabled = seed % 2 == 1;
    // Batches have up to 12 KiB, so some are larger than this ring.
    if (seed % 3 == 2) model.ring_bytes = 8 << 10;
    // Three tables of 20 runs each.
    if (seed % 5 % 2 == 1) model.index_bytes = 3 * 20 * 72;
    model.interleaved = true;
    if (seed >= merge_seed_first) model.merge_bytes_per_s = 1 << 30;
    model.keeps_snapshots = seed >= merge_seed_first;
    var history: History = .{};
    for (0..boots) |_| {
        try model.start_and_check();
        try run_boot(&model, steps, &history);
    }
    try model.start_and_check();
    history.switches = model.switches;
    history.mode_changes = model.disk.mode_changes;
    history.hash = model.disk.hash();
    return history;
}

/// Runs one boot of at most `steps` steps. Half of the boots schedule a power failure at a random
/// I/O call.
fn run_boot(model: *Model, steps: u32, history: *History) !void {
    const random = model.schedule_prng.random();
    const sites = [_]faulty.Site{ .pwrite, .sync_data, .sync, .rename, .unlink, .sync_dir };
    model.allow_read_errors = random.boolean();
    if (model.allow_read_errors) model.disk.schedule_fault(.{
        .site = sites[random.uintLessThan(usize, sites.len)],
        .fault = .power_off,
        .nth = random.uintLessThan(u64, 60),
    });
    for (0..steps) |_| {
        try model.step();
        if (!model.disk.has_power) break;
    }
    history.merges += model.log().counters.merges.load(.monotonic);
    model.disk.clear_faults();
    model.allow_read_errors = false;
    if (!model.disk.has_power) {
        model.abandon();
        return model.disk.power_failure(if (random.boolean()) .subset else .none);
    }
    const counters = &model.dir.log.counters;
    history.scrubbed_bytes += counters.scrubbed_bytes.load(.monotonic);
    try testing.expectEqual(0, counters.scrub_corruptions.load(.monotonic));
    try testing.expectEqual(0, counters.scrub_errors.load(.monotonic));
    try testing.expectEqual(0, counters.merge_errors.load(.monotonic));
    try testing.expect(!model.log().has_failed());
    try model.crash();
}

test "model: the store matches the model across shutdowns, kills and power failures (seeds 0 to 39)" {
    const range = seeds(0, 40);
    var scrubbed_bytes: u64 = 0;
    var switches: u64 = 0;
    var mode_changes: u64 = 0;
    for (range[0]..range[1]) |seed| {
        const history = try run(seed, 6, 200);
        scrubbed_bytes += history.scrubbed_bytes;
        switches += history.switches;
        mode_changes += history.mode_changes;
    }
    if (range[1] - range[0] < 40) return;
    // Check coverage: the runs must have scrubbed data, interleaved threads and mixed the I/O modes.
    try testing.expect(scrubbed_bytes > 0);
    try testing.expect(mode_changes > 30 * (range[1] - range[0]));
    try testing.expect(switches > 100 * (range[1] - range[0]));
}

test "model: merges change no read across shutdowns, kills and power failures (seeds 1000 to 1009)" {
    const range = seeds(merge_seed_first, 10);
    var merges: u64 = 0;
    for (range[0]..range[1]) |seed| merges += (try run(seed, 6, 200)).merges;
    if (range[0] == merge_seed_first) try testing.expect(merges > 3 * (range[1] - range[0]));
}

test "model: the same seed produces the same history" {
    for (0..4) |seed| {
        const history = try run(seed, 3, 150);
        try testing.expectEqual(history, try run(seed, 3, 150));
    }
}

/// Appends and writes one large batch, and lets the maintenance thread catch up.
fn write_batch(model: *Model) !void {
    const stream = (try model.open_stream(0)).?;
    try model.append(stream, .{
        .log_position = 0,
        .stream = stream.id,
        .kind = .append,
        .epoch = stream.epoch,
        .base = stream.end,
        .count = 1,
        .body = 9000,
    });
    for (0..4) |_| {
        model.run_thread(.writer);
        model.run_thread(.maintenance);
    }
}

// Few seeds produce this schedule.
test "model: the store keeps a segment open that fills up while the flusher syncs it" {
    var model: Model = undefined;
    try model.init(0);
    defer model.deinit();

    model.sync_always = false;
    try model.start_and_check();
    const store = model.log();
    while (store.durable.load(.seq_cst) == store.written.load(.seq_cst)) try write_batch(&model);
    const Hook = struct {
        fn fill_segment(context: *anyopaque) void {
            const self: *Model = @ptrCast(@alignCast(context));
            self.disk.before_io = null;
            for (0..8) |_| write_batch(self) catch @panic("append failed");
        }
    };
    model.disk.before_io = .{ .context = &model, .call = Hook.fill_segment };
    model_zig.Store.Flusher.request(store, store.written.load(.seq_cst));
    model.run_thread(.flusher);
    try testing.expect(store.segments.live_count > 1 and !store.has_failed());
}
