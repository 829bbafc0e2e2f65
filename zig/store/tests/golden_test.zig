//! On-disk format regression tests. test/release/golden/store.bin contains the files of a recorded store
//! and the batches that it must serve. The tests also flip a bit in, and truncate at, every header
//! and frame byte of the segments and sampled positions in the other files.
//!
//! After a format version change, set PYRALOG_GOLDEN=record to regenerate the file.

const std = @import("std");
const assert = std.debug.assert;
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const data_dir = @import("../data_dir.zig");
const faulty = @import("../../testing/io.zig");
const io_layer = @import("../../os/io.zig");
const is_exhaustive = @import("../../testing/model.zig").is_exhaustive;
const memory = @import("../../os/memory.zig");
const Status = @import("../../abi/status.zig").Status;

const DataDir = data_dir.DataDirType(faulty.Faulty);
const Store = DataDir.Store;
const golden_path = "test/release/golden/store.bin";

const options: abi.OpenOptions = .{
    .log_segment_bytes = 8 << 10,
    .meta_segment_bytes = 16 << 10,
    .log_ring_bytes = 64 << 10,
    .meta_ring_bytes = 64 << 10,
    .streams_max = 8,
    .index_interval = 256,
    .readers = 1,
    .read_slots = 4,
    .read_slot_bytes = 4 << 10,
    .flags = 0,
    .flush_interval_ms = 5,
    .prezero_mib_per_s = 1,
    .retention_check_ms = 60_000,
};

const streams_count = 3;
const batches_count = 14;

/// Header of an entry in the golden file: either a data directory file or an expected batch.
const EntryHeader = extern struct {
    kind: enum(u32) { file, batch },
    /// Length of the file name. The name is followed by `bytes` bytes of content, without a file's
    /// trailing zeros.
    name_bytes: u32 = 0,
    bytes: u32,
    stream: u32 = 0,
    /// The file's size, or the batch's base offset.
    value: u64,
};

const GoldenEntry = struct { header: EntryHeader, name: []const u8, bytes: []const u8 };

const Golden = struct {
    content: []u8,
    parts: []GoldenEntry,

    fn load() !Golden {
        var io: io_layer.Real = .{};
        const file = try io.open(golden_path, .read);
        defer io.close(file);

        const content = try testing.allocator.alloc(u8, @intCast(try io.size(file)));
        errdefer testing.allocator.free(content);
        try testing.expectEqual(content.len, try io.pread(file, content, 0));
        var parts: std.ArrayList(GoldenEntry) = .empty;
        errdefer parts.deinit(testing.allocator);
        var at: usize = 0;
        while (at < content.len) {
            const header = std.mem.bytesToValue(EntryHeader, content[at..][0..@sizeOf(EntryHeader)]);
            at += @sizeOf(EntryHeader);
            const name = content[at..][0..header.name_bytes];
            at += header.name_bytes;
            try parts.append(testing.allocator, .{
                .header = header,
                .name = name,
                .bytes = content[at..][0..header.bytes],
            });
            at += header.bytes;
        }
        return .{ .content = content, .parts = try parts.toOwnedSlice(testing.allocator) };
    }

    fn deinit(golden: *Golden) void {
        testing.allocator.free(golden.parts);
        testing.allocator.free(golden.content);
    }
};

/// An instance of the golden store on its own simulated disk.
const Fixture = struct {
    disk: faulty.Disk,
    dir: *DataDir,
    opened: abi.OpenResult = .{},
    open: bool = false,

    fn init(fixture: *Fixture, dir: *DataDir) void {
        fixture.* = .{ .disk = .init(std.heap.c_allocator, .{ .seed = 1 }), .dir = dir };
        fixture.dir.io = .{ .disk = &fixture.disk };
        fixture.dir.threads = false;
        fixture.dir.wall_ms = null;
    }

    fn deinit(fixture: *Fixture) void {
        if (fixture.open) _ = fixture.dir.close(true);
        fixture.disk.deinit();
    }

    fn restore(fixture: *Fixture, golden: *const Golden) !void {
        const io = &fixture.dir.io;
        for ([_][:0]const u8{ "/data", "/data/log", "/data/meta" }) |path| try io.make_dir(path);
        for (golden.parts) |part| {
            if (part.header.kind != .file) continue;
            const file = try io.open(try to_sentinel(part.name), .create_or_open);
            try io.pwrite(file, part.bytes, 0);
            try io.truncate(file, part.header.value);
            try io.sync(file);
            io.close(file);
        }
        fixture.disk.process_kill();
    }

    fn start(fixture: *Fixture) Status {
        fixture.opened = .{};
        const status = fixture.dir.open("/data", &options, &fixture.opened);
        fixture.open = status == .ok;
        return status;
    }

    fn run_background(fixture: *Fixture) void {
        const store = &fixture.dir.log;
        for (0..12) |_| {
            _ = Store.Writer.step(store);
            _ = Store.Flusher.step(store);
            _ = Store.Maintenance.step(store);
            fixture.disk.clock_ns += std.time.ns_per_ms;
        }
    }

    const Read = struct { status: Status, bytes: []const u8 };

    fn read(fixture: *Fixture, stream: u32, offset: i64, end: i64, buffer: []u8) !Read {
        const store = &fixture.dir.log;
        try testing.expectEqual(.ok, Store.Reader.submit(store, .read, 5, .{
            .stream = stream,
            .offset = offset,
            .limit = end,
            .bytes_max = 1,
            .min_one_batch = true,
        }, .timestamp, 0));
        try testing.expect(Store.Reader.step(store, 0));
        while (true) {
            var poll: abi.Poll = undefined;
            var completions: [1]abi.Completion = undefined;
            try testing.expectEqual(.ok, store.poll(&poll, &completions));
            try testing.expectEqual(1, poll.completions);
            const done = completions[0];
            if (done.request != 5 or done.kind == @backingInt(abi.CompletionKind.corruption)) continue;
            try testing.expectEqual(.ok, Store.Reader.take_slot(store, done.slot, buffer));
            return .{ .status = @fromBackingInt(done.status), .bytes = buffer[0..done.bytes] };
        }
    }

    const Loss = struct { lost: u32 = 0, missing: u32 = 0, stale: bool = false };

    /// Reads every expected batch and counts the losses. Fails if a read returns wrong bytes.
    fn compare(fixture: *Fixture, golden: *const Golden) !Loss {
        var loss: Loss = .{};
        for (golden.parts) |part| {
            if (part.header.kind != .batch) continue;
            var entry: abi.StreamEntry = undefined;
            if (fixture.dir.log.stream_read(part.header.stream, &entry) != .ok) {
                loss.stale = true;
                continue;
            }
            const base: i64 = @intCast(part.header.value);
            const end: i64 = @trunc(entry.end);
            if (base >= end) {
                loss.missing += 1;
                continue;
            }
            var buffer: [4 << 10]u8 = undefined;
            const actual = try fixture.read(part.header.stream, base, end, &buffer);
            switch (actual.status) {
                .ok => try testing.expectEqualSlices(u8, part.bytes, actual.bytes),
                .corrupt => loss.lost += 1,
                else => {
                    std.debug.print("status {any}\n", .{actual.status});
                    return error.UnexpectedReadStatus;
                },
            }
        }
        return loss;
    }
};

var name_buffer: [128]u8 = undefined;

fn to_sentinel(name: []const u8) ![:0]const u8 {
    return std.fmt.bufPrintSentinel(&name_buffer, "{s}", .{name}, 0);
}

fn reserve_dir() ![]DataDir {
    return memory.reserve(DataDir, 1);
}

fn is_recording() bool {
    const value = std.c.getenv("PYRALOG_GOLDEN") orelse return false;
    return std.mem.eql(u8, std.mem.span(value), "record");
}

/// Records the golden file: two boots with clean shutdowns, leaving a few sealed segments and an
/// active one.
fn record(dir: *DataDir) !void {
    var served: std.ArrayList(u8) = .empty;
    defer served.deinit(testing.allocator);
    var fixture: Fixture = undefined;
    fixture.init(dir);
    defer fixture.deinit();

    var ends: [streams_count]i64 = @splat(0);
    for (0..2) |boot| {
        try testing.expectEqual(.ok, fixture.start());
        for (0..batches_count) |nth| try record_one(&fixture, &served, &ends, boot * batches_count + nth);
        for (0..20) |_| fixture.run_background();
        try testing.expectEqual(.ok, dir.close(true));
        fixture.open = false;
    }
    var all: std.ArrayList(u8) = .empty;
    defer all.deinit(testing.allocator);
    for (fixture.disk.names.current.items) |name| {
        const inode = name.inode orelse continue;
        if (std.mem.endsWith(u8, name.path, "LOCK") or std.mem.endsWith(u8, name.path, "reserve")) continue;
        const bytes = try testing.allocator.alloc(u8, @intCast(inode.size_current));
        defer testing.allocator.free(bytes);
        _ = inode.read(.current, bytes, 0);
        const used = std.mem.trimEnd(u8, bytes, "\x00");
        try all.appendSlice(testing.allocator, std.mem.asBytes(&EntryHeader{
            .kind = .file,
            .name_bytes = @intCast(name.path.len),
            .bytes = @intCast(used.len),
            .value = inode.size_current,
        }));
        try all.appendSlice(testing.allocator, name.path);
        try all.appendSlice(testing.allocator, used);
    }
    try all.appendSlice(testing.allocator, served.items);
    var io: io_layer.Real = .{};
    const file = try io.open(golden_path, .create_or_open);
    defer io.close(file);

    try io.truncate(file, 0);
    try io.pwrite(file, all.items, 0);
}

fn record_one(fixture: *Fixture, served: *std.ArrayList(u8), ends: []i64, nth: usize) !void {
    const store = &fixture.dir.log;
    const at = nth % streams_count;
    var topic_id: [16]u8 = @splat(@intCast(at + 1));
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, Store.Append.open_stream(store, &topic_id, 0, &entry));
    var buffer: [4 << 10]u8 = undefined;
    const count: u32 = @intCast(1 + nth % 4);
    const bytes = batches.batch(&buffer, .{
        .count = count,
        .body = @intCast(20 + (nth * 37) % 170),
        .max_timestamp = @intCast(1000 + nth),
        .seed = nth,
    });
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.append(store, .{
        .stream = entry.stream,
        .epoch = 1,
        .needs_sync = true,
        .count = count,
        .base = ends[at],
        .high_watermark = ends[at],
        .bytes = bytes,
    }, &appended));
    std.mem.writeInt(i64, bytes[0..8], ends[at], .big);
    std.mem.writeInt(u32, bytes[12..16], 1, .big);
    try served.appendSlice(testing.allocator, std.mem.asBytes(&EntryHeader{
        .kind = .batch,
        .bytes = @intCast(bytes.len),
        .stream = entry.stream,
        .value = @intCast(ends[at]),
    }));
    try served.appendSlice(testing.allocator, bytes);
    ends[at] += count;
    if (nth % 3 == 2) fixture.run_background();
}

test "golden: the recorded store serves every expected batch" {
    const dirs = try reserve_dir();
    defer memory.release(DataDir, dirs);
    if (is_recording()) try record(&dirs[0]);
    var golden = try Golden.load();
    defer golden.deinit();

    var fixture: Fixture = undefined;
    fixture.init(&dirs[0]);
    defer fixture.deinit();

    try fixture.restore(&golden);
    try testing.expectEqual(.ok, fixture.start());
    try testing.expectEqual(1, fixture.opened.boot_kind);
    try testing.expectEqual(Fixture.Loss{}, try fixture.compare(&golden));
}

/// A prime, so that a sample does not hit the same field of every frame.
fn stride() usize {
    return if (is_exhaustive()) 1 else 13;
}

/// Returns the next position to corrupt, or null if the entry is a batch or a metadata store file.
/// Sampling is enough for index and checkpoint blocks, which have one checksum each, and for the
/// padding between the two copies of a segment header.
fn next_position(part: GoldenEntry, position: usize) ?usize {
    if (part.header.kind != .file or std.mem.startsWith(u8, part.name, "/data/meta")) return null;
    const in_header = position < 80 or (position >= 2048 and position < 2128);
    const in_frames = position >= 4096;
    const is_dense = std.mem.endsWith(u8, part.name, ".seg") and (in_header or in_frames);
    if (is_dense) return position + stride();
    // Do not skip the start of a region that is tested byte by byte.
    const step = position + 41 * stride();
    for ([_]usize{ 2048, 4096 }) |stop| if (position < stop and step > stop) return stop;
    return step;
}

test "golden: a bit flip in any byte loses at most the batch that contains it" {
    const dirs = try reserve_dir();
    defer memory.release(DataDir, dirs);
    var golden = try Golden.load();
    defer golden.deinit();

    var flips: u32 = 0;
    var lost: u32 = 0;
    for (golden.parts) |part| {
        var position: usize = 0;
        while (position < part.bytes.len) : (position = next_position(part, position).?) {
            if (next_position(part, position) == null) break;
            const bit: u3 = @truncate(position *% 5 +% 3);
            errdefer std.debug.print("{s} position {d} bit {d}\n", .{ part.name, position, bit });
            var fixture: Fixture = undefined;
            fixture.init(&dirs[0]);
            defer fixture.deinit();

            try fixture.restore(&golden);
            fixture.disk.flip_bit(part.name, position, bit);
            try testing.expectEqual(.ok, fixture.start());
            var loss = try fixture.compare(&golden);
            if (loss.lost > 1) {
                // Reads through a corrupt segment index fail until it is rebuilt.
                try testing.expect(std.mem.endsWith(u8, part.name, ".index"));
                for (0..4) |_| fixture.run_background();
                loss = try fixture.compare(&golden);
            }
            try testing.expect(!loss.stale);
            try testing.expectEqual(0, loss.missing);
            try testing.expect(loss.lost <= 1);
            flips += 1;
            lost += loss.lost;
        }
    }
    try testing.expect(flips > 6000 / stride());
    try testing.expect(lost > 2000 / stride());
}

test "golden: a truncated file never causes silent data loss or wrong bytes" {
    const dirs = try reserve_dir();
    defer memory.release(DataDir, dirs);
    var golden = try Golden.load();
    defer golden.deinit();

    for (golden.parts) |part| {
        var size: usize = 0;
        while (size < part.bytes.len) : (size = next_position(part, size).?) {
            if (next_position(part, size) == null) break;
            errdefer std.debug.print("{s} truncated at {d}\n", .{ part.name, size });
            var fixture: Fixture = undefined;
            fixture.init(&dirs[0]);
            defer fixture.deinit();

            try fixture.restore(&golden);
            {
                const io = &fixture.dir.io;
                const file = try io.open(try to_sentinel(part.name), .read_write);
                defer io.close(file);

                try io.truncate(file, size);
            }
            switch (fixture.start()) {
                .ok => {},
                // If irreplaceable state is lost, open must fail instead of starting fresh.
                .corrupt_directory => continue,
                else => |status| try testing.expectEqual(.ok, status),
            }
            const loss = try fixture.compare(&golden);
            const is_detected = fixture.dir.log.corruption.count > 0;
            if (loss.missing > 0 or loss.stale) try testing.expect(is_detected);
        }
    }
}
