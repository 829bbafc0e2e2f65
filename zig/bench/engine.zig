//! Benchmarks single-threaded store throughput: validated appends at two batch sizes, and
//! random single-batch reads from the write ring. The baselines are one pwrite per batch and a
//! memcpy from a random position in a mapped file.
//!
//! The store's background threads run as in production. Rates use the calling thread's CPU time,
//! except those named `wall`, which include waiting for ring space.

const std = @import("std");
const abi = @import("../abi/abi_types.zig");
const batch = @import("../codec/batch.zig");
const batches = @import("batches.zig");
const Fixture = @import("fixture.zig").Fixture;
const cpu_ns = @import("clock.zig").cpu_ns;
const Io = @import("../os/io.zig").Real;
const Store = @import("fixture.zig").Store;

const value_size = 1024;
const bytes_max = 1 << 18;
/// Large enough to wrap the ring several times, small enough to stay in the page cache.
const append_bytes = 512 << 20;
const streams_count = 100;
/// As many as stay in the ring.
const read_batches = 50_000;
const reads = 2_000_000;
const stride = 1_000_003;

pub fn run(io: *Io, allocator: std.mem.Allocator, out: *std.Io.Writer) !void {
    const buffer = try allocator.alloc(u8, bytes_max);
    defer allocator.free(buffer);

    try out.print("{{\"bench\":\"engine\",\"value\":{d}", .{value_size});
    inline for (.{ 1, 100 }) |count| {
        const bytes = batches.build(buffer, value_size, count);
        const rounds = append_bytes / bytes.len;
        const appended = try append_rate(io, bytes, count, rounds);
        const written = try write_rate(io, bytes, count, rounds);
        try out.print(",\"append_{d}_records_per_s\":{d:.0}", .{ count, appended.cpu });
        try out.print(",\"append_{d}_wall_records_per_s\":{d:.0}", .{ count, appended.wall });
        try out.print(",\"append_{d}_to_pwrite\":{d:.2}", .{ count, appended.cpu / written.cpu });
    }
    const bytes = batches.build(buffer, value_size, 1);
    const read = try read_rate(io, bytes);
    const copied = try map_rate(io, allocator, bytes);
    const ratio = read.cpu / copied.cpu;
    try out.print(",\"read_wall_records_per_s\":{d:.0}", .{read.wall});
    try out.print(",\"reads_per_s\":{d:.0},\"reads_to_mmap\":{d:.2}}}\n", .{ read.cpu, ratio });
}

/// Operations per second of wall time and of thread CPU time.
const Rate = struct { wall: f64, cpu: f64 };

const Stopwatch = struct {
    wall_ns: u64,
    thread_ns: u64,

    fn start(io: *Io) Stopwatch {
        return .{ .wall_ns = io.now_ns(), .thread_ns = cpu_ns() };
    }

    fn rate(stopwatch: Stopwatch, io: *Io, count: u64) Rate {
        const done: f64 = @floatFromInt(count);
        return .{
            .wall = done * std.time.ns_per_s / @as(f64, @floatFromInt(io.now_ns() - stopwatch.wall_ns)),
            .cpu = done * std.time.ns_per_s / @as(f64, @floatFromInt(cpu_ns() - stopwatch.thread_ns)),
        };
    }
};

fn append_rate(io: *Io, bytes: []const u8, count: u32, rounds: u64) !Rate {
    var fixture: Fixture = try .init(.{ .threads = true });
    defer fixture.deinit();

    const id = try fixture.open_stream(0);
    const stopwatch: Stopwatch = .start(io);
    for (0..rounds) |round| {
        var summary: batch.Summary = undefined;
        batch.check(bytes, &summary);
        if (summary.errors != 0) return error.InvalidBatch;
        while (!try fixture.append(id, @intCast(round * count), count, bytes)) try std.Thread.yield();
    }
    return stopwatch.rate(io, rounds * count);
}

/// Baseline: one pwrite per batch, cycling through a file the size of the store's ring.
fn write_rate(io: *Io, bytes: []const u8, count: u32, rounds: u64) !Rate {
    var file: TempFile = try .init(io, 64 << 20);
    defer file.deinit(io);

    const batches_per_file = file.size / bytes.len;
    const stopwatch: Stopwatch = .start(io);
    for (0..rounds) |round| try io.pwrite(file.file, bytes, round % batches_per_file * bytes.len);
    return stopwatch.rate(io, rounds * count);
}

fn read_rate(io: *Io, bytes: []const u8) !Rate {
    var fixture: Fixture = try .init(.{ .threads = true });
    defer fixture.deinit();

    var ids: [streams_count]u32 = undefined;
    for (&ids, 0..) |*id, partition| id.* = try fixture.open_stream(@intCast(partition));
    for (0..read_batches) |index| {
        const base: i64 = @intCast(index / streams_count);
        while (!try fixture.append(ids[index % streams_count], base, 1, bytes)) try std.Thread.yield();
    }
    var target: [4096]u8 = undefined;
    const stopwatch: Stopwatch = .start(io);
    for (0..reads) |index| {
        const position = index * stride % read_batches;
        var result: abi.ReadResult = undefined;
        const status = Store.Tail.read(fixture.log(), .{
            .stream = ids[position % streams_count],
            .offset = @intCast(position / streams_count),
            .limit = read_batches,
            .bytes_max = 1,
            .min_one_batch = true,
        }, &target, &result);
        if (status != .ok or result.batches != 1) return error.ReadFailed;
    }
    return stopwatch.rate(io, reads);
}

fn map_rate(io: *Io, allocator: std.mem.Allocator, bytes: []const u8) !Rate {
    var file: TempFile = try .init(io, read_batches * bytes.len);
    defer file.deinit(io);

    const filler = try allocator.alloc(u8, 1 << 20);
    defer allocator.free(filler);

    @memset(filler, 1);
    var at: u64 = 0;
    while (at < file.size) : (at += filler.len) {
        try io.pwrite(file.file, filler[0..@min(filler.len, file.size - at)], at);
    }
    const mapping = try io.map_read(file.file, file.size);
    defer io.unmap(mapping);

    var target: [4096]u8 = undefined;
    const stopwatch: Stopwatch = .start(io);
    for (0..reads) |index| {
        const position = index * stride % read_batches * bytes.len;
        @memcpy(target[0..bytes.len], mapping[position..][0..bytes.len]);
        std.mem.doNotOptimizeAway(&target);
    }
    return stopwatch.rate(io, reads);
}

/// A temporary file that is deleted on close.
const TempFile = struct {
    file: @import("../os/io.zig").File,
    size: usize,

    fn init(io: *Io, size: usize) !TempFile {
        var id: [8]u8 = undefined;
        io.random(&id);
        const root = std.mem.span(std.c.getenv("TMPDIR") orelse "/tmp");
        var buffer: [512]u8 = undefined;
        const path = try std.fmt.bufPrintSentinel(&buffer, "{s}/pyralog-bench-{x}", .{ root, id }, 0);
        const file = try io.open(path, .create_exclusive);
        errdefer io.close(file);

        try io.unlink(path);
        try io.truncate(file, size);
        return .{ .file = file, .size = size };
    }

    fn deinit(temp: *TempFile, io: *Io) void {
        io.close(temp.file);
    }
};
