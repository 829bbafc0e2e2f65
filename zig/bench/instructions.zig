//! Counts the instructions of engine operations with callgrind, which is unaffected by machine
//! load. This program reruns itself under valgrind once per case and counts only the instructions
//! executed inside `measured_NAME`.

const std = @import("std");
const builtin = @import("builtin");
const batch = @import("../codec/batch.zig");
const batches = @import("batches.zig");
const Fixture = @import("fixture.zig").Fixture;
const crc32c = @import("../codec/crc32c.zig").crc32c;
const frame = @import("../store/format/frame.zig");

const Case = struct {
    name: [:0]const u8,
    /// Operations per call to `run`.
    count: u32,
    prepare: *const fn () anyerror!void,
    run: *const fn () callconv(.c) void,
};

const cases = [_]Case{
    .{ .name = "loop", .count = appends, .prepare = prepare_append, .run = measured_loop },
    .{ .name = "append", .count = appends, .prepare = prepare_append, .run = measured_append },
    .{ .name = "check", .count = appends, .prepare = prepare_append, .run = measured_check },
    .{ .name = "crc", .count = 16, .prepare = prepare_append, .run = measured_crc },
    .{ .name = "lookup", .count = 1000, .prepare = prepare_lookup, .run = measured_lookup },
    .{ .name = "header", .count = 1000, .prepare = prepare_header, .run = measured_header },
    .{ .name = "recovery", .count = 20_000, .prepare = prepare_recovery, .run = measured_recovery },
};

const appends = 40;
const records = 1000;
const value_size = 100;
const crc_bytes = 64 << 10;
const small_bytes = 256;

var fixture: Fixture = undefined;
var stream: u32 = 0;
var batch_buffer: [1 << 18]u8 = undefined;
var target: [1 << 18]u8 = undefined;
var bytes: []u8 = &.{};
var headers: [1000]frame.Header = undefined;
const header_seed = 7;

fn prepare_append() anyerror!void {
    fixture = try .init(.{ .threads = false });
    stream = try fixture.open_stream(0);
    bytes = batches.build(&batch_buffer, value_size, records);
}

/// Baseline for an append: one checksum and one memcpy.
export fn measured_loop() callconv(.c) void {
    for (0..appends) |_| {
        std.mem.doNotOptimizeAway(crc32c(0, bytes[batch.crc_start..]));
        @memcpy(target[0..bytes.len], bytes);
        std.mem.doNotOptimizeAway(&target);
    }
}

/// Full produce validation: header, checksum and every record.
export fn measured_check() callconv(.c) void {
    for (0..appends) |_| {
        var summary: batch.Summary = undefined;
        batch.check(bytes, &summary);
        if (summary.errors != 0) @panic("batch validation failed");
    }
}

/// The baseline's work plus framing and indexing.
export fn measured_append() callconv(.c) void {
    for (0..appends) |index| {
        std.mem.doNotOptimizeAway(crc32c(0, bytes[batch.crc_start..]));
        const accepted = fixture.append(stream, @intCast(index * records), records, bytes) catch false;
        if (!accepted) @panic("append failed");
    }
}

export fn measured_crc() callconv(.c) void {
    for (0..16) |_| std.mem.doNotOptimizeAway(crc32c(0, batch_buffer[0..crc_bytes]));
}

const lookup_streams = 100;
const lookup_batches = 20_000;

/// Interleaves many streams, so that a lookup must walk a chain of index runs.
fn fill_small() !void {
    bytes = batches.build(&batch_buffer, small_bytes, 1);
    var ids: [lookup_streams]u32 = undefined;
    for (&ids, 0..) |*id, partition| id.* = try fixture.open_stream(@intCast(partition));
    for (0..lookup_batches) |index| {
        const base: i64 = @intCast(index / lookup_streams);
        if (!try fixture.append(ids[index % lookup_streams], base, 1, bytes)) return error.StoreFailed;
    }
    stream = ids[7];
}

fn prepare_lookup() anyerror!void {
    fixture = try .init(.{ .threads = false });
    try fill_small();
}

/// Resolves a topic ID, partition and offset to the index run that contains the offset.
export fn measured_lookup() callconv(.c) void {
    const store = fixture.log();
    for (0..1000) |index| {
        const partition: u32 = @intCast(index % lookup_streams);
        const id = store.streams.find(&@splat(9), partition) orelse @panic("stream not found");
        const offset: i64 = @intCast(index * 71 % (lookup_batches / lookup_streams));
        const position = store.active_index.floor(store.streams.get(id).?, offset);
        if (position == null) @panic("index run not found");
        std.mem.doNotOptimizeAway(&position);
    }
}

fn prepare_header() anyerror!void {
    fixture = try .init(.{ .threads = false });
    for (&headers, 0..) |*header, index| {
        header.* = std.mem.zeroes(frame.Header);
        header.kind = .batch;
        header.stream = 1;
        header.generation = 1;
        header.offset = @intCast(index * 64);
        header.count = 1;
        header.length = small_bytes;
        header.seal(header_seed);
    }
}

export fn measured_header() callconv(.c) void {
    for (&headers, 0..) |*header, index| {
        if (!header.is_valid(header_seed, 1, @intCast(index * 64))) @panic("invalid frame header");
    }
}

fn prepare_recovery() anyerror!void {
    fixture = try .init(.{ .threads = false });
    try fill_small();
    fixture.write();
    fixture.close_unclean();
}

export fn measured_recovery() callconv(.c) void {
    fixture.open() catch @panic("cannot open the store");
}

/// Runs one case. This is the entry point of the child process under valgrind.
pub fn run_case(name: []const u8) !void {
    for (&cases) |*case| {
        if (!std.mem.eql(u8, case.name, name)) continue;
        try case.prepare();
        case.run();
        fixture.deinit();
        return;
    }
    return error.UnknownCase;
}

pub fn run(io: std.Io, allocator: std.mem.Allocator, out: *std.Io.Writer) !void {
    try out.print("{{\"bench\":\"instructions\",\"arch\":\"{s}\"", .{@tagName(builtin.cpu.arch)});
    var counts: [cases.len]f64 = undefined;
    for (&cases, &counts) |*case, *count| {
        const total: f64 = @floatFromInt(try count_instructions(io, allocator, case.name));
        count.* = total / @as(f64, @floatFromInt(case.count));
        try out.print(",\"{s}\":{d:.1}", .{ case.name, count.* });
    }
    try out.print(",\"append_to_loop\":{d:.3}}}\n", .{counts[1] / counts[0]});
}

/// Returns the number of instructions executed inside `measured_NAME`.
fn count_instructions(io: std.Io, allocator: std.mem.Allocator, name: []const u8) !u64 {
    const self = try std.process.executablePathAlloc(io, allocator);
    defer allocator.free(self);

    var toggle_buffer: [64]u8 = undefined;
    const toggle = try std.fmt.bufPrint(&toggle_buffer, "--toggle-collect=measured_{s}", .{name});
    const result = try std.process.run(allocator, io, .{ .argv = &.{
        "valgrind", "--tool=callgrind", "--callgrind-out-file=/dev/null",
        toggle,     self,               "case",
        name,
    } });
    defer allocator.free(result.stdout);
    defer allocator.free(result.stderr);

    // "==PID== Collected : 7490874"
    const mark = "Collected : ";
    const at = std.mem.indexOf(u8, result.stderr, mark) orelse {
        std.debug.print("{s}\n", .{result.stderr});
        return error.MissingCallgrindOutput;
    };
    const rest = result.stderr[at + mark.len ..];
    const end = std.mem.indexOfNone(u8, rest, "0123456789") orelse rest.len;
    const total = try std.fmt.parseInt(u64, rest[0..end], 10);
    if (result.term != .exited or result.term.exited != 0 or total == 0) {
        std.debug.print("{s}\n", .{result.stderr});
        return error.CaseFailed;
    }
    return total;
}
