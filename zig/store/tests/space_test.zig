//! Disk space tests: retention, segment recycling, running and starting on a full disk, and the
//! reserve file. They run single-threaded on the simulated disk.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const data_dir = @import("../data_dir.zig");
const faulty = @import("../../testing/io.zig");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const reader = @import("../read/reader.zig");
const slots = @import("../format/segment_file.zig");
const Status = @import("../../abi/status.zig").Status;

const DataDir = data_dir.DataDirType(faulty.Faulty);
const Store = DataDir.Store;

const segment_bytes = 64 << 10;
const initial_bytes = 256 << 10;

const options: abi.OpenOptions = .{
    .log_segment_bytes = segment_bytes,
    .meta_segment_bytes = segment_bytes,
    .log_ring_bytes = 64 << 10,
    .meta_ring_bytes = 64 << 10,
    .streams_max = 3000,
    .index_interval = 1024,
    .readers = 1,
    .read_slots = 4,
    .read_slot_bytes = 20 << 10,
    .flags = 0,
    .flush_interval_ms = 5,
    .prezero_mib_per_s = 0,
    .retention_check_ms = 10,
};

const Node = struct {
    disk: faulty.Disk,
    dir: *DataDir,
    wall: std.atomic.Value(i64) = .init(1_000_000),
    next: [8]i64 = @splat(0),
    options: abi.OpenOptions = options,

    fn init(node: *Node, capacity: u64) !void {
        try node.init_disk(capacity);
        try testing.expectEqual(.ok, node.open());
    }

    /// Opens a store whose 1 MiB segments start as files of `initial_bytes`.
    fn init_growing(node: *Node) !void {
        try node.init_disk(1 << 30);
        node.options.log_segment_bytes = 1 << 20;
        node.options.initial_file_bytes = initial_bytes;
        try testing.expectEqual(.ok, node.open());
    }

    /// Lets 80 seconds pass without an append.
    fn idle(node: *Node) void {
        for (0..16) |_| {
            node.disk.clock_ns += 5 * std.time.ns_per_s;
            node.run_background();
        }
    }

    fn file_bytes(node: *Node) !u64 {
        var bytes: u64 = 0;
        for (0..node.log().segments.file_count) |file_id| {
            var buffer: Store.PathBuffer = undefined;
            const file = node.dir.io.open(node.log().path_of(&buffer, "{d:0>10}.seg", .{file_id}), .read) catch continue;
            defer node.dir.io.close(file);

            bytes += try node.dir.io.size(file);
        }
        try testing.expectEqual(@as(f64, @floatFromInt(bytes)), (try node.stats()).disk_bytes);
        return bytes;
    }

    /// Reads a whole stream, checks its offsets, and returns the number of I/O calls.
    fn replay(node: *Node, id: u32) !u32 {
        const Counter = struct {
            fn add(calls: *anyopaque) void {
                @as(*u32, @ptrCast(@alignCast(calls))).* += 1;
            }
        };
        var calls: u32 = 0;
        node.disk.before_io = .{ .context = &calls, .call = Counter.add };
        defer node.disk.before_io = null;

        var cursor: Store.Reader.Cursor = .init(node.log(), .{
            .stream = id,
            .offset = 0,
            .limit = node.next[id],
            .bytes_max = 1 << 20,
            .min_one_batch = true,
        }, node.log().reader.scratch);
        defer cursor.deinit();

        var offset: i64 = 0;
        while (cursor.next()) |found| : (offset += 1) try testing.expectEqual(offset, found.header.base);
        try testing.expectEqual(node.next[id], offset);
        return calls;
    }

    fn init_disk(node: *Node, capacity: u64) !void {
        node.* = .{
            .disk = .init(testing.allocator, .{ .seed = 7, .capacity = capacity }),
            .dir = &(try memory.reserve(DataDir, 1))[0],
        };
        node.dir.io = .{ .disk = &node.disk };
        node.dir.threads = false;
        node.dir.wall_ms = &node.wall;
    }

    fn open(node: *Node) Status {
        var opened: abi.OpenResult = .{};
        return node.dir.open("/data", &node.options, &opened);
    }

    fn deinit(node: *Node) void {
        _ = node.dir.close(true);
        memory.release(DataDir, node.dir[0..1]);
        node.disk.deinit();
    }

    /// Simulates a process kill and reopens the store.
    fn restart(node: *Node) !void {
        node.dir.log.deinit();
        node.dir.meta.deinit();
        node.disk.process_kill();
        try testing.expectEqual(.ok, node.open());
    }

    /// Simulates another process using up all free space.
    fn fill_disk(node: *Node) !void {
        const file = try node.dir.io.open("/hog", .create_or_open);
        defer node.dir.io.close(file);

        var size = try node.dir.io.size(file);
        for ([_]u64{ 1 << 20, 4096, 1 }) |step| {
            while (true) : (size += step) node.dir.io.allocate(file, size + step) catch break;
        }
    }

    fn free_disk(node: *Node) !void {
        try node.dir.io.unlink("/hog");
        try node.dir.io.sync_dir("/");
        node.disk.clock_ns += 3 * std.time.ns_per_s;
        for (0..10) |_| node.run_background();
    }

    /// Appends until the disk is full.
    fn append_until_full(node: *Node, id: u32) !void {
        for (0..10_000) |_| switch (node.append(id, 1500, 1)) {
            .ok => {},
            .full => node.run_background(),
            .disk_full => return,
            else => |status| try testing.expectEqual(.ok, status),
        };
        return error.TestUnexpectedResult;
    }

    fn log(node: *Node) *Store {
        return &node.dir.log;
    }

    fn open_stream(node: *Node, partition: u32) !u32 {
        var entry: abi.StreamEntry = undefined;
        try testing.expectEqual(.ok, Store.Append.open_stream(node.log(), &@splat(1), partition, &entry));
        return entry.stream;
    }

    fn append(node: *Node, id: u32, body: u32, timestamp: i64) Status {
        var buffer: [16 << 10]u8 = undefined;
        var appended: abi.AppendResult = undefined;
        const status = Store.Append.append(node.log(), .{
            .stream = id,
            .epoch = 1,
            .needs_sync = true,
            .count = 1,
            .base = node.next[id],
            .high_watermark = 0,
            .bytes = batches.batch(&buffer, .{ .body = body, .max_timestamp = timestamp }),
        }, &appended);
        if (status == .ok) node.next[id] += 1;
        return status;
    }

    fn run_background(node: *Node) void {
        for (0..30) |_| {
            _ = Store.Writer.step(node.log());
            _ = Store.Flusher.step(node.log());
            _ = Store.Maintenance.step(node.log());
            _ = Store.Writer.step(&node.dir.meta);
            _ = Store.Maintenance.step(&node.dir.meta);
            node.disk.clock_ns += std.time.ns_per_ms;
        }
    }

    fn append_all(node: *Node, id: u32, count: u32, body: u32, timestamp: i64) !void {
        for (0..count) |_| {
            var status = node.append(id, body, timestamp);
            while (status == .full) {
                node.run_background();
                status = node.append(id, body, timestamp);
            }
            try testing.expectEqual(.ok, status);
        }
        node.run_background();
    }

    fn poll(node: *Node, completions: []abi.Completion) !abi.Poll {
        var out: abi.Poll = undefined;
        try testing.expectEqual(.ok, node.log().poll(&out, completions));
        return out;
    }

    /// Returns the trim offset that retention reports for the stream, or -1 if there is none.
    fn trim_due(node: *Node, id: u32) !i64 {
        var due: i64 = -1;
        for (0..10) |_| {
            node.run_background();
            var completions: [16]abi.Completion = undefined;
            const out = try node.poll(&completions);
            for (completions[0..out.completions]) |*completion| {
                try testing.expectEqual(@backingInt(abi.CompletionKind.trim_due), completion.kind);
                if (completion.stream == id) due = @trunc(completion.next_offset);
            }
        }
        return due;
    }

    fn submit(node: *Node, kind: reader.Kind, id: u32, limit: i64, by: reader.LookupMode, value: i64) !void {
        try testing.expectEqual(.ok, Store.Reader.submit(node.log(), kind, 1, .{
            .stream = id,
            .offset = 0,
            .limit = limit,
            .bytes_max = std.math.maxInt(u32),
            .min_one_batch = true,
        }, by, value));
    }

    const Served = struct { offset: ?i64 = null, steps: u32 = 0, bytes: u64 = 0, step_bytes_max: u64 = 0 };

    /// Serves the submitted request, and counts the steps and the bytes that they read from files.
    fn serve(node: *Node) !Served {
        const counter = &node.log().counters.cold_bytes;
        const start = counter.load(.monotonic);
        var served: Served = .{};
        while (Store.Reader.step(node.log(), 0)) : (served.steps += 1) {
            const bytes = counter.load(.monotonic) - start;
            served.step_bytes_max = @max(served.step_bytes_max, bytes - served.bytes);
            served.bytes = bytes;
        }
        var done: [1]abi.Completion = undefined;
        try testing.expectEqual(1, (try node.poll(&done)).completions);
        try testing.expectEqual(@backingInt(Status.ok), done[0].status);
        try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), done[0].slot, &.{}));
        if (done[0].batches > 0) served.offset = @trunc(done[0].first_offset);
        return served;
    }

    fn find_max_timestamp(node: *Node, id: u32, limit: i64) !Served {
        try node.submit(.lookup, id, limit, .max_timestamp, 0);
        return node.serve();
    }

    fn trim(node: *Node, id: u32, offset: i64) !void {
        var appended: abi.AppendResult = undefined;
        try testing.expectEqual(.ok, Store.Append.trim(node.log(), id, offset, &appended));
    }

    fn stats(node: *Node) !abi.Stats {
        var out: abi.Stats = undefined;
        try testing.expectEqual(.ok, node.log().stats_read(&out));
        return out;
    }
};

test "space: time-based retention expires whole index runs, including in the active segment" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    const other = try node.open_stream(1);
    try node.append_all(id, 200, 1500, 1_000_000);
    try node.append_all(other, 10, 1500, 1_000_000);
    try node.append_all(id, 100, 1500, 1_060_000);
    node.wall.store(1_070_000, .monotonic);
    try testing.expectEqual(-1, try node.trim_due(id));
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    try testing.expectEqual(200, try node.trim_due(id));
    // The offset is reported repeatedly until the trim is applied.
    try testing.expectEqual(200, try node.trim_due(id));
    try node.trim(id, 200);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_200_000, .monotonic);
    try testing.expectEqual(300, try node.trim_due(id));
    try testing.expectEqual(-1, try node.trim_due(other));
}

test "space: retention reports more streams than the event queue holds (in one pass, and across passes)" {
    for ([_]u64{ std.time.ns_per_hour, 0 }) |check_ns| {
        var node: Node = undefined;
        try node.init(1 << 30);
        defer node.deinit();

        const count = 2 * limits.events_max;
        for (0..count) |partition| {
            const id = try node.open_stream(@intCast(partition));
            var buffer: [128]u8 = undefined;
            var appended: abi.AppendResult = undefined;
            try testing.expectEqual(.ok, Store.Append.append(node.log(), .{
                .stream = id,
                .epoch = 1,
                .needs_sync = true,
                .count = 1,
                .base = 0,
                .high_watermark = 0,
                .bytes = batches.batch(&buffer, .{}),
            }, &appended));
            if (partition % 32 == 0) node.run_background();
        }
        node.run_background();
        for (1..count + 1) |id| try testing.expectEqual(.ok, node.log().stream_configure(@intCast(id), 1, -1));
        node.log().options.retention_check_ns = check_ns;
        node.log().retention.next_ns = 0;
        var is_reported: [count]bool = @splat(false);
        for (0..3) |_| {
            for (0..100) |_| _ = Store.Retention.step(node.log());
            try testing.expect(!node.log().is_event_queue_full());
            var events: [limits.events_max]abi.Completion = undefined;
            for (events[0..(try node.poll(&events)).completions]) |event| is_reported[event.stream - 1] = true;
        }
        try testing.expect(std.mem.allEqual(bool, &is_reported, true));
    }
}

test "space: a lookup of the maximum timestamp reads a few runs, wherever the maximum is" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const untimed = try node.open_stream(0);
    try node.append_all(untimed, 500, 1500, -1);
    const rising = try node.open_stream(1);
    try node.append_all(rising, 1, 1500, std.math.maxInt(i64));
    for (1..500) |n| try node.append_all(rising, 1, 1500, @intCast(1_000_000 + 1000 * n));
    const run_bytes = 1700;

    const first = try node.find_max_timestamp(untimed, 500);
    try testing.expectEqual(0, first.offset);
    try testing.expect(first.bytes <= run_bytes);
    try testing.expectEqual(0, (try node.find_max_timestamp(rising, 500)).offset);

    try node.trim(rising, 1);
    for ([_]i64{ 2, 300, 500, 300 }) |limit| {
        const served = try node.find_max_timestamp(rising, limit);
        try testing.expectEqual(limit - 1, served.offset);
        try testing.expect(served.steps <= 80 and served.step_bytes_max <= run_bytes);
    }
    try testing.expectEqual(1, (try node.find_max_timestamp(rising, 500)).steps);
    try testing.expectEqual(null, (try node.find_max_timestamp(rising, 1)).offset);

    // Only batches without a timestamp remain.
    try node.append_all(rising, 100, 1500, -1);
    try node.trim(rising, 500);
    try testing.expectEqual(500, (try node.find_max_timestamp(rising, 600)).offset);
    try testing.expectEqual(1, (try node.find_max_timestamp(rising, 600)).steps);
}

test "space: a lookup that the indexes cannot narrow reads at most one slot in each step" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    try node.append_all(id, 500, 1500, -5);
    try node.append_all(id, 1, 1500, 7);
    try node.restart();
    try node.submit(.lookup, id, 501, .timestamp, -3);
    const served = try node.serve();
    try testing.expectEqual(500, served.offset);
    try testing.expect(served.bytes > 10 * options.read_slot_bytes);
    try testing.expect(served.step_bytes_max <= options.read_slot_bytes);
}

test "space: reading headers uses no more scratch space than a slot (active and sealed indexes)" {
    var node: Node = undefined;
    const slot_bytes = 256 << 10;
    try node.init_disk(1 << 30);
    node.options.log_segment_bytes = 1 << 20;
    node.options.read_slot_bytes = slot_bytes;
    try testing.expectEqual(.ok, node.open());
    defer node.deinit();

    const id = try node.open_stream(0);
    for ([_]u32{ 500, 1500 }) |count| {
        try node.append_all(id, count, 1500, 1);
        if (count > 500) try node.restart();
        try node.submit(.headers, id, 500, .timestamp, 0);
        try testing.expect((try node.serve()).bytes > 2 * slot_bytes);
        const beyond_slot = node.log().reader.scratch[slot_bytes..][0..4096];
        try testing.expect(std.mem.allEqual(u8, beyond_slot, 0));
    }
}

test "space: the buffers for large batches do not stay resident" {
    // Elsewhere, freed pages can keep their content.
    if (@import("builtin").os.tag != .linux) return error.SkipZigTest;
    var node: Node = undefined;
    try node.init_disk(1 << 30);
    node.options.log_segment_bytes = 8 << 20;
    node.options.log_ring_bytes = 8 << 20;
    try testing.expectEqual(.ok, node.open());
    defer node.deinit();

    const buffer = try memory.reserve(u8, 4 << 20);
    defer memory.release(u8, buffer);

    const id = try node.open_stream(0);
    node.run_background();
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.append(node.log(), .{
        .stream = id,
        .epoch = 1,
        .needs_sync = true,
        .count = 1,
        .base = 0,
        .high_watermark = 0,
        .bytes = batches.batch(buffer, .{ .body = 3 << 20 }),
    }, &appended));
    const at = limits.buffer_resident_bytes + (256 << 10);
    // From the ring, and then from the file.
    for (0..2) |_| {
        node.run_background();
        const store = node.log();
        try testing.expectEqual(0, (try node.find_max_timestamp(id, 1)).offset);
        try testing.expect(std.mem.allEqual(u8, store.reader.scratch[at..][0..64], 0));
        node.run_background();
        try testing.expect(!std.mem.allEqual(u8, store.reader.big[at..][0..64], 0));
        store.maintenance.scan_buffer[at] = 1;
        node.idle();
        try testing.expect(std.mem.allEqual(u8, store.reader.big[at..][0..64], 0));
        try testing.expectEqual(0, store.maintenance.scan_buffer[at]);
        try node.restart();
    }
}

test "space: records without a timestamp expire by append time, and never early" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    node.wall.store(1_000_000, .monotonic);
    try node.append_all(id, 1, 5000, -1);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_059_000, .monotonic);
    try node.append_all(id, 1, 5000, -1);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_061_000, .monotonic);
    for (0..2) |_| try testing.expectEqual(1, try node.trim_due(id));
    try node.trim(id, 1);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_122_000, .monotonic);
    try testing.expectEqual(2, try node.trim_due(id));
}

test "space: sealed records without a timestamp expire by file time on the first pass" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    try node.append_all(id, 300, 1500, -1);
    node.disk.modified_ms = 1_000_000;
    node.wall.store(1_061_000, .monotonic);
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    const due = try node.trim_due(id);
    try testing.expect(due > 0 and due < 300);
}

test "space: merges and restarts do not postpone the expiry of records without a timestamp" {
    var node: Node = undefined;
    try node.init_disk(1 << 30);
    defer node.deinit();

    node.options.merge_bytes_per_s = 1 << 30;
    try testing.expectEqual(.ok, node.open());
    const id = try node.open_stream(0);
    const others = [_]u32{ try node.open_stream(1), try node.open_stream(2) };
    try node.append_all(id, 1, 300, -1);
    try node.append_all(others[0], 3, 15_000, 1);
    try node.append_all(others[1], 1, 12_000, 1);
    try node.append_all(others[0], 4, 15_000, 1);
    node.disk.modified_ms = 1_000_000;
    for (others) |other| {
        const merges = (try node.stats()).merges;
        try node.trim(other, node.next[other]);
        node.idle();
        try testing.expect((try node.stats()).merges > merges);
        // The time of the merge's output.
        node.disk.modified_ms += 25_000;
    }
    try node.restart();
    try testing.expectEqual(.ok, node.log().stream_configure(id, 60_000, -1));
    node.wall.store(1_059_000, .monotonic);
    try testing.expectEqual(-1, try node.trim_due(id));
    node.wall.store(1_061_000, .monotonic);
    try testing.expectEqual(1, try node.trim_due(id));
}

test "space: size-based retention keeps at least the limit, and trims update the stream size" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    const body = 1024 - 61 - frame.header_bytes;
    try node.append_all(id, 400, body, 1);
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, node.log().stream_read(id, &entry));
    try testing.expectEqual(400 << 10, entry.bytes);
    try testing.expectEqual(.ok, node.log().stream_configure(id, -1, 100 << 10));
    const due = try node.trim_due(id);
    try testing.expect(due > 290 and due <= 300);
    try node.trim(id, due);
    for (0..5) |_| node.run_background();
    try testing.expectEqual(.ok, node.log().stream_read(id, &entry));
    const left: f64 = @floatFromInt((400 - due) << 10);
    try testing.expectEqual(left, entry.bytes);
    try testing.expectEqual(-1, try node.trim_due(id));
}

test "space: trimmed and deleted segments are recycled, so disk usage stays flat" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    const live_stream = try node.open_stream(1);
    var bytes_before: f64 = 0;
    for (0..12) |round| {
        try node.append_all(id, 150, 1500, 1);
        try node.trim(id, node.next[id] - 20);
        for (0..10) |_| node.run_background();
        const stats = try node.stats();
        if (round == 3) bytes_before = stats.disk_bytes;
        if (round > 3) try testing.expect(stats.disk_bytes <= bytes_before + 2 * segment_bytes);
    }
    try testing.expect((try node.stats()).segments_recycled > 20);
    // A single live batch pins its segment until its stream is deleted.
    try node.append_all(live_stream, 1, 100, 1);
    try node.append_all(id, 300, 1500, 1);
    try node.trim(id, node.next[id]);
    node.disk.clock_ns += 61 * std.time.ns_per_s;
    for (0..10) |_| node.run_background();
    const live_before = (try node.stats()).segments_live;
    try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), live_stream));
    node.disk.clock_ns += 61 * std.time.ns_per_s;
    for (0..10) |_| node.run_background();
    try testing.expect((try node.stats()).segments_live < live_before);
}

test "space: the spare pool is bounded by its option and empties when writes stop" {
    for ([_]u32{ 0, 3 }) |spares| {
        var node: Node = undefined;
        try node.init_disk(1 << 30);
        defer node.deinit();

        node.options.spare_segments_max = spares;
        try testing.expectEqual(.ok, node.open());
        const id = try node.open_stream(0);
        node.idle();
        try node.append_all(id, 400, 1500, 1);
        node.disk.clock_ns += 15 * std.time.ns_per_s;
        try node.trim(id, 400);
        for (0..150) |_| node.run_background();
        try testing.expectEqual(spares, node.log().segments.count_in(.free));
        node.idle();
        try testing.expectEqual(2 * segment_bytes, try node.file_bytes());
        try node.restart();
        try testing.expectEqual(0, node.log().corruption.count);
    }
}

test "space: files grow under load, shrink when idle, and a dead active segment is freed" {
    var node: Node = undefined;
    try node.init_growing();
    defer node.deinit();

    const id = try node.open_stream(0);
    node.run_background();
    try testing.expectEqual(2 * initial_bytes, try node.file_bytes());
    try node.append_all(id, 300, 1500, 1);
    try testing.expectEqual(2 << 20, try node.file_bytes());
    node.idle();
    const open = &node.log().segments.segments[node.log().open_file_id];
    try testing.expectEqual(1, open.generation);
    try testing.expect(try node.file_bytes() <= open.used + 2 * initial_bytes + 4096);
    try node.restart();
    _ = try node.replay(id);
    try node.trim(id, 300);
    node.idle();
    try testing.expect(try node.file_bytes() <= 2 * initial_bytes + 8192);
    try node.restart();
    try testing.expectEqual(0, node.log().corruption.count);
    try testing.expectEqual(300, node.log().end_of(id));
}

test "space: files that cannot grow on a full disk lose nothing, and writes resume later" {
    var node: Node = undefined;
    try node.init_growing();
    defer node.deinit();

    const id = try node.open_stream(0);
    node.run_background();
    try node.fill_disk();
    for (0..2) |_| {
        try node.append_until_full(id);
        node.run_background();
        try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
        try node.restart();
    }
    try node.free_disk();
    try node.append_all(id, 300, 1500, 1);
    _ = try node.replay(id);
}

test "space: a disk that is smaller than one segment accepts writes, and reuses deleted space" {
    var node: Node = undefined;
    try node.init_disk(12 << 20);
    defer node.deinit();

    node.options.log_segment_bytes = 16 << 20;
    node.options.initial_file_bytes = 2 << 20;
    try testing.expectEqual(.ok, node.open());
    const id = try node.open_stream(0);
    node.run_background();
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    for (0..3) |_| {
        const start = node.next[id];
        try node.append_until_full(id);
        try testing.expect(node.next[id] - start > 1000);
        try node.trim(id, node.next[id]);
        node.idle();
        try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    }
}

test "space: small interleaved batches share reads, in sealed and active segments" {
    var node: Node = undefined;
    try node.init_growing();
    defer node.deinit();

    const ids = [_]u32{ try node.open_stream(0), try node.open_stream(1), try node.open_stream(2) };
    for (0..2000) |_| for (ids) |id| {
        while (node.append(id, 150, 1) == .full) node.run_background();
    };
    node.run_background();
    try node.restart();
    for (ids) |id| try testing.expect(try node.replay(id) < 100);
}

test "space: overwriting an uncached recycled segment causes no read-modify-write" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    for (0..6) |_| {
        try node.append_all(id, 150, 1500, 1);
        try node.trim(id, node.next[id] - 20);
        for (0..10) |_| node.run_background();
    }
    const recycled = (try node.stats()).segments_recycled;
    try testing.expect(recycled > 0);
    node.disk.evict();
    const before = node.disk.read_modify_writes(".seg");
    for (0..200) |_| try node.append_all(id, 1, 1500, 1);
    // Allow one read, for the partial block at the end of the previous write.
    try testing.expect(node.disk.read_modify_writes(".seg") <= before + 1);
}

test "space: the first sync of a segment also covers its unsynced header" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    try node.append_all(id, 10, 1500, 1);
    const store = node.log();
    const slot = store.next_file_id.?;
    // Simulate a kill between the header write and its sync: the durable header still says free.
    const SegmentFile = slots.SegmentFileType(Store);
    try SegmentFile.write_free(store, slot);
    const segment = &store.segments.segments[slot];
    const header = SegmentFile.header_of(store, slot, segment);
    for ([_]u64{ 0, frame.segment_header_copy }) |at| {
        try node.dir.io.pwrite(segment.file.?, std.mem.asBytes(&header), at);
    }
    try node.append_all(id, 50, 1500, 1);
    try testing.expectEqual(.open, segment.state);
    const ends = node.next[id];
    node.dir.log.deinit();
    node.dir.meta.deinit();
    node.disk.power_failure(.none);
    try testing.expectEqual(.ok, node.open());
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, node.log().stream_read(id, &entry));
    try testing.expectEqual(@as(f64, @floatFromInt(ends)), entry.end);
}

const index_bytes = 3 * 100 * 72;

/// Appends `count` batches to each of two streams, so that every batch is a run of its own.
fn alternate(node: *Node, count: u32) !void {
    for (0..count) |_| for ([_]u32{ 1, 2 }) |id| {
        while (node.append(id, 10, 1) == .full) node.run_background();
    };
    node.run_background();
}

/// Bytes of index entries that have been written and not discarded, which on Linux zeroes them.
fn resident_index_bytes(node: *Node) u64 {
    const index = &node.log().active_index;
    var bytes: u64 = 0;
    for (index.tables[0..index.tables_count]) |*table| {
        if (@import("builtin").os.tag != .linux) {
            if (table.generation != 0) bytes += table.size();
        } else for (table.runs) |*run| {
            if (run.stream != 0) bytes += @sizeOf(@TypeOf(run.*));
        }
    }
    return bytes;
}

test "space: small batches keep the active index within its limit, and larger tables still load" {
    var node: Node = undefined;
    try node.init_growing();
    defer node.deinit();

    for (0..2) |partition| _ = try node.open_stream(@intCast(partition));
    try alternate(&node, 500);
    try testing.expect(resident_index_bytes(&node) > 3 * index_bytes);
    node.options.log_index_bytes = index_bytes;
    try node.restart();
    try alternate(&node, 100);
    for (0..40) |_| {
        try alternate(&node, 17);
        try testing.expect(resident_index_bytes(&node) <= index_bytes);
    }
    // The segments that rolled early keep no unused space.
    try testing.expect(node.log().segments.live_count > 15);
    try testing.expect(try node.file_bytes() < 4 * initial_bytes + (512 << 10));
    try node.restart();
    for ([_]u32{ 1, 2 }) |id| _ = try node.replay(id);
    try testing.expectEqual(1280, node.next[2]);
}

test "space: an index table at its limit rejects batches on a full disk, but accepts deletions" {
    var node: Node = undefined;
    try node.init_disk(4 << 20);
    node.options.log_index_bytes = index_bytes;
    try testing.expectEqual(.ok, node.open());
    defer node.deinit();

    for (0..2) |partition| _ = try node.open_stream(@intCast(partition));
    node.run_background();
    try node.fill_disk();
    for (0..1000) |nth| switch (node.append(@intCast(1 + nth % 2), 10, 1)) {
        .ok => {},
        .full => node.run_background(),
        else => break,
    };
    const store = node.log();
    const table = &store.active_index.tables[store.segments.segments[store.open_file_id].table];
    try testing.expect(table.has_reached(index_bytes / 3) and table.size() <= index_bytes / 3);
    try testing.expectEqual(0, Store.Append.credit(store));
    try testing.expectEqual(.ok, Store.Append.delete_stream(store, 1));
    try node.free_disk();
    try node.append_all(2, 1, 10, 1);
}

/// Appends small batches to two streams in turn until the credit of one poll is used up.
fn use_credit(node: *Node) !void {
    const credit: u64 = @trunc((try node.poll(&.{})).credit);
    for (0..credit / Store.Append.cost(61 + 10)) |nth| {
        try testing.expectEqual(.ok, node.append(@intCast(1 + nth % 2), 10, 1));
    }
}

test "space: an early roll takes back no credit, although the next file is smaller than the credit" {
    var node: Node = undefined;
    try node.init_disk(1 << 30);
    node.options.log_segment_bytes = 1 << 20;
    node.options.log_ring_bytes = 1 << 20;
    node.options.initial_file_bytes = initial_bytes;
    node.options.log_index_bytes = index_bytes;
    try testing.expectEqual(.ok, node.open());
    defer node.deinit();

    for (0..2) |partition| _ = try node.open_stream(@intCast(partition));
    const store = node.log();
    for (0..4) |_| {
        node.run_background();
        try testing.expect(store.next_file_id != null and (try node.poll(&.{})).credit > 0);
        try use_credit(&node);
    }
    try testing.expect(store.segments.live_count > 2);
    // The credit stays 0 until the next segment is ready, which wakes the caller.
    try testing.expectEqual(0, (try node.poll(&.{})).credit);
    while (store.next_file_id == null) {
        _ = Store.Writer.step(store);
        _ = Store.Flusher.step(store);
        try testing.expectEqual(0, (try node.poll(&.{})).credit);
        _ = Store.Maintenance.step(store);
    }
    try testing.expectEqual(0, store.armed.load(.seq_cst));
    try testing.expect((try node.poll(&.{})).credit > 0);
    node.run_background();
    try node.restart();
    for ([_]u32{ 1, 2 }) |id| _ = try node.replay(id);
}

test "space: a table without free entries takes back no credit, and accepts trims" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    for (0..2) |partition| _ = try node.open_stream(@intCast(partition));
    node.run_background();
    // Stands in for `index_entries_max`.
    const tables = node.log().active_index.tables[0..node.log().active_index.tables_count];
    const entries = tables[0].runs.len;
    for (tables) |*table| table.runs.len = 50;
    defer for (tables) |*table| {
        table.runs.len = entries;
    };

    try use_credit(&node);
    var id: u32 = 1;
    while (node.append(id, 10, 1) == .ok) id = 3 - id;
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.trim(node.log(), 1, 1, &appended));
}

test "space: segments that rolled early are read through mmap" {
    var node: Node = undefined;
    try node.init_disk(1 << 30);
    node.options.flags = 1;
    node.options.log_index_bytes = index_bytes;
    try testing.expectEqual(.ok, node.open());
    defer node.deinit();

    for (0..2) |partition| _ = try node.open_stream(@intCast(partition));
    try alternate(&node, 200);
    try node.restart();
    _ = try node.replay(1);
    var mapped: u32 = 0;
    for (&node.log().fd_cache.entries) |*entry| mapped += @intFromBool(entry.mapping != null);
    try testing.expect(mapped >= 3);
}

test "space: a log that has used up its positions reports a full disk" {
    for ([_]struct { u64, u32, bool }{
        .{ 1 << 57, 1 << 31, false },
        .{ limits.position_max, 1, true },
        .{ 0, limits.generation_max, true },
    }) |case| {
        var node: Node = undefined;
        try node.init(1 << 30);
        defer node.deinit();

        const store = node.log();
        try testing.expectEqual(null, store.next_file_id);
        const segment = &store.segments.segments[store.open_file_id];
        const original = segment.*;
        defer segment.* = original;

        segment.first_position, segment.generation, const is_exhausted = case;
        _ = Store.Maintenance.step(store);
        try testing.expectEqual(is_exhausted, store.next_file_id == null);
        try testing.expectEqual(is_exhausted, store.out_of_space);
        try testing.expectEqual(is_exhausted, (try node.stats()).positions_exhausted == 1);
    }
}

test "space: the ends of two frames keep their order as f64, up to the highest position" {
    var end: u64 = limits.position_max + (1 << 39);
    for (0..64) |_| {
        try testing.expect(@as(f64, @floatFromInt(end)) < @as(f64, @floatFromInt(end + frame.header_bytes)));
        end += 8;
    }
}

test "space: the ids of deleted streams are reused although the active segment is far from full" {
    var node: Node = undefined;
    try node.init_disk(1 << 30);
    node.options.log_segment_bytes = 16 << 20;
    node.options.streams_max = limits.streams_max;
    node.options.merge_bytes_per_s = 1 << 30;
    try testing.expectEqual(.ok, node.open());
    defer node.deinit();

    const kept = try node.open_stream(0);
    for (0..3 * limits.deleted_streams_max) |nth| {
        const id = try node.open_stream(1);
        // A batch of a deleted stream keeps the id in use until a merge removes it.
        if (nth % 4096 == 0) try node.append_all(kept, 1, 10, 1);
        if (id == 2) try node.append_all(id, 1, 10, 1);
        try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), id));
        if (nth % 128 == 0) node.run_background();
    }
    try testing.expect(node.log().streams.count < 2 * limits.deleted_streams_max);
    try node.restart();
    _ = try node.replay(kept);
}

test "space: a deleted and recreated partition survives a kill" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const old_id = try node.open_stream(0);
    try node.append_all(old_id, 5, 1500, 1);
    try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), old_id));
    const new_id = try node.open_stream(0);
    // Enough batches to seal the segment, but too few to trigger a checkpoint.
    try node.append_all(new_id, 60, 1500, 1);
    try testing.expectEqual(0, node.log().checkpoint.count);
    try node.restart();
    try testing.expectEqual(0, node.log().corruption.count);
    try testing.expectEqual(new_id, try node.open_stream(0));
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, node.log().stream_read(new_id, &entry));
    try testing.expectEqual(60, entry.end);
}

test "space: a partition can be deleted and recreated during a checkpoint" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    // More streams than fit in one checkpoint write.
    for (0..2500) |partition| {
        if (partition % 100 == 0) node.run_background();
        _ = try node.open_stream(@intCast(partition));
    }
    const free = 2400;
    try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), free));
    try node.append_all(1, 100, 1500, 1);
    try node.trim(1, 100);
    for (0..3) |_| {
        node.disk.clock_ns += 61 * std.time.ns_per_s;
        for (0..10) |_| node.run_background();
    }
    try testing.expectEqual(free, node.log().streams.free_first);
    const Recreate = struct {
        fn run(context: *anyopaque) void {
            const self: *Node = @ptrCast(@alignCast(context));
            self.disk.before_io = null;
            _ = Store.Append.delete_stream(self.log(), 2);
            _ = self.open_stream(1) catch {};
        }
    };
    node.disk.before_io = .{ .context = &node, .call = Recreate.run };
    try Store.Checkpoint.write(node.log(), node.log().maintenance.buffer);
    const checkpoints = node.log().checkpoint.count;
    node.run_background();
    try testing.expectEqual(checkpoints + 1, node.log().checkpoint.count);
    try node.restart();
    try testing.expectEqual(null, node.log().streams.get(2));
    try testing.expectEqual(free, try node.open_stream(1));
    for (2..2500) |partition| {
        if (partition + 1 == free) continue;
        try testing.expectEqual(partition + 1, try node.open_stream(@intCast(partition)));
    }
}

test "space: a full disk rejects appends, accepts trims, and recovers automatically" {
    var node: Node = undefined;
    try node.init(2 << 20);
    defer node.deinit();

    const id = try node.open_stream(0);
    try node.append_until_full(id);
    node.run_background();
    var out = try node.poll(&.{});
    try testing.expectEqual(1, out.disk_state);
    try testing.expectEqual(0, out.failure);
    try testing.expectEqual(out.tail, out.durable);
    // Reads and trims still work, and the trim frees space.
    var bytes: [16 << 10]u8 = undefined;
    var result: abi.ReadResult = undefined;
    try testing.expectEqual(.ok, Store.Tail.read(node.log(), .{
        .stream = id,
        .offset = node.next[id] - 1,
        .limit = node.next[id],
        .bytes_max = 16 << 10,
        .min_one_batch = true,
    }, &bytes, &result));
    try node.trim(id, node.next[id] - 5);
    for (0..100) |_| node.run_background();
    out = try node.poll(&.{});
    try testing.expectEqual(0, out.disk_state);
    try node.append_all(id, 100, 1500, 1);
}

test "space: the metadata store uses the reserve on a full disk, and it is restored later" {
    var node: Node = undefined;
    try node.init(64 << 20);
    defer node.deinit();

    try testing.expect(node.disk.names.find("/data/reserve") != null);
    try node.fill_disk();
    const meta = &node.dir.meta;
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, Store.Append.open_stream(meta, &@splat(0), 0, &entry));
    var buffer: [16 << 10]u8 = undefined;
    for (0..200) |n| {
        var appended: abi.AppendResult = undefined;
        var status: Status = .full;
        for (0..1000) |_| {
            status = Store.Append.append(meta, .{
                .stream = entry.stream,
                .epoch = 1,
                .needs_sync = true,
                .count = 1,
                .base = @intCast(n),
                .high_watermark = 0,
                .bytes = batches.batch(&buffer, .{ .body = 1500 }),
            }, &appended);
            if (status == .ok) break;
            node.run_background();
        }
        try testing.expectEqual(.ok, status);
    }
    try testing.expect(node.disk.names.find("/data/reserve") == null);
    try node.free_disk();
    try testing.expect(node.disk.names.find("/data/reserve") != null);
}

test "space: the store starts on a full disk, and deleting a stream frees space" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    const live_stream = try node.open_stream(1);
    try node.append_all(id, 300, 1500, 1);
    try node.append_all(live_stream, 1, 100, 1);
    try node.fill_disk();
    for (0..3) |_| {
        try node.append_until_full(id);
        try node.restart();
        node.run_background();
        try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
    }
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, node.log().stream_read(id, &entry));
    node.next[id] = @trunc(entry.end);
    const live = (try node.stats()).segments_live;
    try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), id));
    for (0..10) |_| {
        node.disk.clock_ns += 2 * std.time.ns_per_s;
        node.run_background();
    }
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    try testing.expect((try node.stats()).segments_live < live);
    try node.append_all(live_stream, 100, 1500, 1);
}

test "space: after starting on a full disk without a reserve, writes resume once space is freed" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    try node.append_all(id, 100, 1500, 1);
    try testing.expect(try node.dir.reserve.release());
    try node.fill_disk();
    for (0..3) |_| {
        try node.restart();
        try node.append_until_full(id);
        node.run_background();
        try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
    }
    try node.free_disk();
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    try node.append_all(id, 100, 1500, 1);
    try testing.expect(node.disk.names.find("/data/reserve") != null);
}

test "space: deleting a stream frees space on a full disk even without a reserve" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const id = try node.open_stream(0);
    const live_stream = try node.open_stream(1);
    // Two checkpoints: one is in use, one is the spare.
    for (0..2) |_| {
        try node.append_all(id, 150, 1500, 1);
        node.disk.clock_ns += 61 * std.time.ns_per_s;
        node.run_background();
    }
    try testing.expect(node.disk.names.find("/data/log/checkpoint.new") != null);
    try testing.expect(try node.dir.reserve.release());
    try node.fill_disk();
    try node.append_until_full(id);
    node.run_background();
    try testing.expectEqual(1, (try node.poll(&.{})).disk_state);
    const live = (try node.stats()).segments_live;
    try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), id));
    for (0..10) |_| {
        node.disk.clock_ns += 2 * std.time.ns_per_s;
        try node.fill_disk();
        node.run_background();
    }
    try testing.expectEqual(0, (try node.poll(&.{})).disk_state);
    try testing.expect((try node.stats()).segments_live < live);
    try node.append_all(live_stream, 10, 1500, 1);
}

test "space: a checkpoint swap left unsynced by a kill is synced before the spare is reused (seeds 0 to 19)" {
    for (0..20) |seed| {
        var node: Node = undefined;
        try node.init(1 << 30);
        defer node.deinit();

        node.disk.prng = .init(seed);
        const id = try node.open_stream(0);
        for (0..2) |_| {
            try node.append_all(id, 20, 1500, 1);
            node.disk.clock_ns += 61 * std.time.ns_per_s;
            node.run_background();
        }
        // Both checkpoints are valid here, so recovery may read either one.
        try testing.expect(try node.dir.io.exchange("/data/log/checkpoint.new", "/data/log/checkpoint"));
        try node.restart();
        node.disk.schedule_fault(.{ .site = .sync, .fault = .power_off, .suffix = "checkpoint.new" });
        try node.append_all(id, 20, 1500, 1);
        node.disk.clock_ns += 61 * std.time.ns_per_s;
        node.run_background();
        try testing.expectEqual(0, node.disk.scheduled_count);
        node.dir.log.deinit();
        node.dir.meta.deinit();
        node.disk.power_failure(.subset);
        try testing.expectEqual(.ok, node.open());
        // A file that mixed blocks of two checkpoints would lose the appends between them.
        var entry: abi.StreamEntry = undefined;
        try testing.expectEqual(.ok, node.log().stream_read(id, &entry));
        try testing.expectEqual(node.next[id], @as(i64, @trunc(entry.end)));
    }
}

test "space: a failure to delete the reserve is an I/O error, not a missing reserve" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const reserve = &node.dir.reserve;
    for ([_]faulty.Site{ .unlink, .sync_dir }) |site| {
        try testing.expect(node.disk.names.find("/data/reserve") != null);
        node.disk.schedule_fault(.{ .site = site, .fault = .io });
        try testing.expectError(error.Io, reserve.release());
        try testing.expectEqual(0, node.disk.scheduled_count);
        // The reserve is rechecked after a second and recreated if it is missing.
        node.disk.clock_ns += 2 * std.time.ns_per_s;
        try testing.expect(try reserve.restore());
    }
    try testing.expect(try reserve.release());
    try testing.expect(!try reserve.release());
}

test "space: startup reports an I/O error, not a full disk, if it cannot delete the reserve" {
    var node: Node = undefined;
    try node.init_disk(1 << 30);
    defer node.deinit();

    // Run out of space at the metadata segment, after the log segment and reserve are created.
    node.disk.schedule_fault(.{ .site = .allocate, .fault = .no_space, .nth = 1, .suffix = ".seg" });
    node.disk.schedule_fault(.{ .site = .unlink, .fault = .io, .suffix = "reserve" });
    try testing.expectEqual(.io, node.open());
    try testing.expectEqual(0, node.disk.scheduled_count);
    try testing.expectEqual(.ok, node.open());
}

test "space: listing streams is paginated" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    for (0..7) |partition| _ = try node.open_stream(@intCast(partition));
    try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), 3));
    var names: [3]abi.StreamName = undefined;
    var page: abi.StreamPage = .{ .next = 1 };
    var found: [8]bool = @splat(false);
    while (page.next != 0) {
        try testing.expectEqual(.ok, node.log().stream_list(page.next, &names, &page));
        for (names[0..page.count]) |*name| {
            try testing.expectEqual(name.stream - 1, name.partition);
            try testing.expectEqual(@as([16]u8, @splat(1)), name.topic_id);
            found[name.stream] = true;
        }
    }
    try testing.expectEqual([_]bool{ false, true, true, false, true, true, true, true }, found);
}

test "space: a metadata snapshot replaces older ones, and a corrupt one falls back to the previous" {
    var node: Node = undefined;
    try node.init(1 << 30);
    defer node.deinit();

    const meta = &node.dir.meta;
    var out: abi.Snapshot = undefined;
    var bytes: [100]u8 = undefined;
    try testing.expectEqual(.not_found, Store.Snapshots.read(meta, &out, &bytes));
    for ([_]u64{ 10, 20, 30 }) |index| {
        var text: [50]u8 = @splat(@intCast(index));
        for ([_]struct { u32, u32, @TypeOf(Store.Snapshots.read(meta, &out, &bytes)) }{
            .{ 20, 50, .invalid },
            .{ 0, 20, .ok },
            .{ 30, 50, .invalid },
            .{ 20, 50, .ok },
            .{ 0, 50, .busy },
        }) |part| {
            const from, const to, const expected = part;
            const status = Store.Snapshots.write(meta, .{ .request = 9, .index = index, .size = 50, .position = from }, text[from..to]);
            try testing.expectEqual(expected, status);
        }
        try testing.expect(Store.Maintenance.step(meta));
        var completions: [4]abi.Completion = undefined;
        var polled: abi.Poll = undefined;
        try testing.expectEqual(.ok, meta.poll(&polled, &completions));
        try testing.expectEqual(1, polled.completions);
        try testing.expectEqual(@backingInt(abi.CompletionKind.snapshot), completions[0].kind);
        try testing.expectEqual(0, completions[0].status);
        try testing.expectEqual(9, completions[0].request);
    }
    try testing.expectEqual(.too_small, Store.Snapshots.read(meta, &out, bytes[0..10]));
    try testing.expectEqual(50, out.bytes);
    try testing.expectEqual(.ok, Store.Snapshots.read(meta, &out, &bytes));
    try testing.expectEqual(30, out.index);
    try testing.expectEqual(30, bytes[49]);
    node.disk.flip_bit("/data/meta/snapshot-0000000000000030", 80, 1);
    try testing.expectEqual(.ok, Store.Snapshots.read(meta, &out, &bytes));
    try testing.expectEqual(20, out.index);
    try testing.expect(node.disk.names.find("/data/meta/snapshot-0000000000000010") == null);
}
