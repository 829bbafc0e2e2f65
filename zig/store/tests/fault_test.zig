//! Injects a failure into each kind of I/O call at several points of a short run. After any
//! failure, recovery must find all durable data and invent none, and every read must return either
//! correct data or an error.

const std = @import("std");
const testing = std.testing;
const faulty = @import("../../testing/io.zig");
const model_zig = @import("../../testing/model.zig");
const Model = model_zig.Model;
const Fault = faulty.Fault;
const Site = faulty.Site;

const boots = 2;
const steps = 120;

/// Number of injected faults, by I/O call and fault type.
const Coverage = std.EnumArray(Site, std.EnumArray(Fault, u32));

/// Runs with one scheduled fault, then verifies a fault-free boot. Returns whether the fault fired.
fn run(seed: u64, site: Site, fault: Fault, nth: u64) !bool {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d} site {any} fault {any} nth {d}\n", .{ seed, site, fault, nth });
    model.allow_read_errors = true;
    model.interleaved = seed % 2 == 1;
    model.mapped = site == .map_read;
    model.disk.schedule_fault(.{ .site = site, .fault = fault, .nth = nth });
    for (0..boots) |_| {
        if (model.start() == .ok) {
            try model.check_recovery();
            try run_workload(&model, site);
            // Let the maintenance thread record the failure before the crash.
            for (0..4) |_| model.run_thread(.maintenance);
            model.abandon();
        }
        if (!model.disk.has_power) {
            model.disk.power_failure(.subset);
        } else {
            model.disk.process_kill();
        }
    }
    const fired = model.disk.scheduled_count == 0;
    model.disk.clear_faults();
    model.allow_read_errors = false;
    try model.start_and_check();
    for (0..steps) |_| try model.step();
    try testing.expect(!model.dir.log.has_failed());
    return fired;
}

fn run_workload(model: *Model, site: Site) !void {
    for (0..steps) |_| try model.step();
    if (site != .unlink) return;
    // Unlink is called only when a segment is recycled, which takes a trim and then a checkpoint.
    for (0..6) |_| {
        try model.trim_all();
        model.disk.clock_ns += 61 * std.time.ns_per_s;
        for (0..steps) |_| try model.step();
    }
}

fn sweep(fault: Fault, seed_first: u64, attempts: u64, coverage: *Coverage) !void {
    for (std.enums.values(Site)) |site| {
        if (!fault.applies(site)) continue;
        // Small values of `nth` hit startup; larger ones hit normal operation.
        var nth: u64 = 0;
        for (0..if (model_zig.is_exhaustive()) attempts else 4) |attempt| {
            if (try run(seed_first + attempt, site, fault, nth)) {
                coverage.getPtr(site).getPtr(fault).* += 1;
                nth += 1 + if (model_zig.is_exhaustive()) nth / 3 else nth * 3;
            } else if (nth > 0) break;
        }
    }
}

test "fault: acknowledged data survives every failure of every I/O call" {
    var coverage: Coverage = .initFill(.initFill(0));
    try sweep(.power_off, 1000, 14, &coverage);
    try sweep(.io, 2000, 14, &coverage);
    try sweep(.no_space, 3000, 14, &coverage);
    try sweep(.short_write, 4000, 20, &coverage);
    if (std.c.getenv("PYRALOG_FAULTS") != null) print(&coverage);
    // Check coverage: every applicable fault must have fired.
    for (std.enums.values(Site)) |site| {
        for (tested_faults) |fault| {
            if (!fault.applies(site)) continue;
            errdefer std.debug.print("{any} was never injected with {any}\n", .{ site, fault });
            try testing.expect(coverage.get(site).get(fault) > 0);
        }
    }
}

const tested_faults = [_]Fault{ .power_off, .io, .no_space, .short_write };

/// Prints the coverage table. Enabled by `PYRALOG_FAULTS=1`.
fn print(coverage: *const Coverage) void {
    std.debug.print("\n{s:<12}", .{"call"});
    for (tested_faults) |fault| std.debug.print("{s:>12}", .{@tagName(fault)});
    for (std.enums.values(Site)) |site| {
        std.debug.print("\n{s:<12}", .{@tagName(site)});
        for (tested_faults) |fault| {
            if (fault.applies(site)) {
                std.debug.print("{d:>12}", .{coverage.get(site).get(fault)});
            } else {
                std.debug.print("{s:>12}", .{"-"});
            }
        }
    }
    std.debug.print("\n", .{});
}

/// An interrupted segment roll leaves a file without a header. Recovery may reuse that file only
/// after successfully reading it and finding it blank.
fn check_unreadable_file(site: Site) !void {
    var model: Model = undefined;
    try model.init(5);
    defer model.deinit();

    try testing.expectEqual(.ok, model.start());
    for (0..50) |_| try model.step();
    try testing.expectEqual(.ok, model.dir.close(true));
    model.is_open = false;
    const path = "/data/log/0000000077.seg";
    {
        const io = &model.dir.io;
        const file = try io.open(path, .create_exclusive);
        defer io.close(file);

        try io.allocate(file, 64 << 10);
    }
    // Recovery opens and reads the file three times: header, first frame, and zero check.
    for (0..3) |nth| {
        model.disk.schedule_fault(.{ .site = site, .fault = .io, .nth = nth, .suffix = "77.seg" });
        // The suffix matches the file's original name for reads, and the given path for opens.
        const starts = site == .pread and nth < 2;
        try testing.expectEqual(@as(@TypeOf(model.start()), if (starts) .ok else .io), model.start());
        try testing.expectEqual(0, model.disk.scheduled_count);
        if (!starts) continue;
        try testing.expectEqual(.foreign, model.dir.log.segments.segments[77].state);
        try testing.expectEqual(.ok, model.dir.close(true));
        model.is_open = false;
    }
    try testing.expectEqual(.ok, model.start());
    const state = model.dir.log.segments.segments[77].state;
    try testing.expect(state == .free or state == .ready);
}

test "fault: an unreadable segment file is not treated as blank" {
    try check_unreadable_file(.open);
    try check_unreadable_file(.pread);
}
