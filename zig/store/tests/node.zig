//! A data directory on the simulated disk, whose threads the test steps itself.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const data_dir = @import("../data_dir.zig");
const faulty = @import("../../testing/io.zig");
const memory = @import("../../os/memory.zig");
const reader = @import("../read/reader.zig");
const Status = @import("../../abi/status.zig").Status;

const DataDir = data_dir.DataDirType(faulty.Faulty);
pub const Store = DataDir.Store;

const default_options: abi.OpenOptions = .{
    .log_segment_bytes = Node.segment_bytes,
    .meta_segment_bytes = Node.segment_bytes,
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

pub const Node = struct {
    disk: faulty.Disk,
    dir: *DataDir,
    wall: std.atomic.Value(i64) = .init(1_000_000),
    next: [8]i64 = @splat(0),
    options: abi.OpenOptions = default_options,

    pub const segment_bytes = 64 << 10;
    pub const initial_bytes = 256 << 10;
    /// Settings for segments of 1 MiB that start as files of `initial_bytes`.
    pub const growing = .{ .log_segment_bytes = 1 << 20, .initial_file_bytes = initial_bytes };

    /// `settings` has any fields of `OpenOptions`, and the disk's `capacity` if that is not 1 GiB.
    pub fn create(settings: anytype) !*Node {
        const capacity = if (@hasField(@TypeOf(settings), "capacity")) settings.capacity else 1 << 30;
        const node = try testing.allocator.create(Node);
        node.* = .{
            .disk = .init(testing.allocator, .{ .seed = 7, .capacity = capacity }),
            .dir = &(try memory.reserve(DataDir, 1))[0],
        };
        inline for (@typeInfo(@TypeOf(settings)).@"struct".field_names) |name| {
            if (comptime !std.mem.eql(u8, name, "capacity")) @field(node.options, name) = @field(settings, name);
        }
        node.dir.io = .{ .disk = &node.disk };
        node.dir.threads = false;
        node.dir.wall_ms = &node.wall;
        return node;
    }

    /// Creates a node and opens its data directory.
    pub fn start(settings: anytype) !*Node {
        const node = try create(settings);
        try testing.expectEqual(.ok, node.open());
        return node;
    }

    pub fn destroy(node: *Node) void {
        _ = node.dir.close(true);
        memory.release(DataDir, node.dir[0..1]);
        node.disk.deinit();
        testing.allocator.destroy(node);
    }

    /// Releases both stores without a shutdown, as a crash does.
    pub fn stop_stores(node: *Node) void {
        node.dir.log.deinit();
        node.dir.meta.deinit();
    }

    /// Lets 80 seconds pass without an append.
    pub fn idle(node: *Node) void {
        for (0..16) |_| {
            node.disk.clock_ns += 5 * std.time.ns_per_s;
            node.run_background();
        }
    }

    pub fn file_bytes(node: *Node) !u64 {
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

    /// Counts I/O calls until `disk.before_io` is cleared.
    pub fn count_io(node: *Node, calls: *u32) void {
        const Counter = struct {
            fn add(context: *anyopaque) void {
                @as(*u32, @ptrCast(@alignCast(context))).* += 1;
            }
        };
        node.disk.before_io = .{ .context = calls, .call = Counter.add };
    }

    /// Reads a whole stream, checks its offsets, and returns the number of I/O calls.
    pub fn replay(node: *Node, id: u32) !u32 {
        var calls: u32 = 0;
        node.count_io(&calls);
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

    pub fn open(node: *Node) Status {
        var opened: abi.OpenResult = .{};
        return node.dir.open("/data", &node.options, &opened);
    }

    /// Simulates a process kill and reopens the store.
    pub fn restart(node: *Node) !void {
        node.stop_stores();
        node.disk.process_kill();
        try testing.expectEqual(.ok, node.open());
    }

    /// Simulates another process using up all free space.
    pub fn fill_disk(node: *Node) !void {
        const file = try node.dir.io.open("/hog", .create_or_open);
        defer node.dir.io.close(file);

        var size = try node.dir.io.size(file);
        for ([_]u64{ 1 << 20, 4096, 1 }) |step| {
            while (true) : (size += step) node.dir.io.allocate(file, size + step) catch break;
        }
    }

    pub fn free_disk(node: *Node) !void {
        try node.dir.io.unlink("/hog");
        try node.dir.io.sync_dir("/");
        node.disk.clock_ns += 3 * std.time.ns_per_s;
        for (0..10) |_| node.run_background();
    }

    /// Appends until the disk is full.
    pub fn append_until_full(node: *Node, id: u32) !void {
        for (0..10_000) |_| switch (node.append(id, 1500, 1)) {
            .ok => {},
            .full => node.run_background(),
            .disk_full => return,
            else => |status| try testing.expectEqual(.ok, status),
        };
        return error.TestUnexpectedResult;
    }

    pub fn log(node: *Node) *Store {
        return &node.dir.log;
    }

    pub fn open_stream(node: *Node, partition: u32) !u32 {
        var entry: abi.StreamEntry = undefined;
        try testing.expectEqual(.ok, Store.Append.open_stream(node.log(), &@splat(1), partition, &entry));
        return entry.stream;
    }

    /// Opens partitions 0 to `count` - 1, which get the ids 1 to `count` in a new store.
    pub fn open_streams(node: *Node, count: u32) !void {
        for (0..count) |partition| _ = try node.open_stream(@intCast(partition));
    }

    pub fn delete_stream(node: *Node, id: u32) !void {
        try testing.expectEqual(.ok, Store.Append.delete_stream(node.log(), id));
    }

    pub fn describe(node: *Node, id: u32) !abi.StreamEntry {
        var entry: abi.StreamEntry = undefined;
        try testing.expectEqual(.ok, node.log().stream_read(id, &entry));
        return entry;
    }

    pub fn append_batch(store: *Store, id: u32, base: i64, bytes: []const u8) Status {
        var appended: abi.AppendResult = undefined;
        return Store.Append.append(store, .{
            .stream = id,
            .epoch = 1,
            .needs_sync = true,
            .count = 1,
            .base = base,
            .high_watermark = 0,
            .bytes = bytes,
        }, &appended);
    }

    pub fn append(node: *Node, id: u32, body: u32, timestamp: i64) Status {
        var buffer: [16 << 10]u8 = undefined;
        const bytes = batches.batch(&buffer, .{ .body = body, .max_timestamp = timestamp });
        const status = append_batch(node.log(), id, node.next[id], bytes);
        if (status == .ok) node.next[id] += 1;
        return status;
    }

    /// Appends one record at any offset, and waits for space if necessary.
    pub fn put(node: *Node, id: u32, batch: struct { epoch: u32 = 1, base: i64, timestamp: i64 = 1 }) !void {
        var buffer: [128]u8 = undefined;
        var appended: abi.AppendResult = undefined;
        while (true) : (node.run_background()) {
            const status = Store.Append.append(node.log(), .{
                .stream = id,
                .epoch = batch.epoch,
                .needs_sync = true,
                .count = 1,
                .base = batch.base,
                .high_watermark = 0,
                .bytes = batches.batch(&buffer, .{ .max_timestamp = batch.timestamp }),
            }, &appended);
            if (status != .full) return testing.expectEqual(.ok, status);
        }
    }

    /// Runs the writer and the maintenance thread until they have to wait.
    pub fn settle(node: *Node) void {
        while (Store.Writer.step(node.log()) == .worked or Store.Flusher.step(node.log()) or Store.Maintenance.step(node.log())) {}
    }

    pub fn roll(node: *Node) !void {
        node.settle();
        node.log().lock.lock();
        defer node.log().lock.unlock();

        try Store.Append.roll_now(node.log());
    }

    pub fn run_background(node: *Node) void {
        for (0..30) |_| {
            _ = Store.Writer.step(node.log());
            _ = Store.Flusher.step(node.log());
            _ = Store.Maintenance.step(node.log());
            _ = Store.Writer.step(&node.dir.meta);
            _ = Store.Maintenance.step(&node.dir.meta);
            node.disk.clock_ns += std.time.ns_per_ms;
        }
    }

    pub fn append_all(node: *Node, id: u32, count: u32, body: u32, timestamp: i64) !void {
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

    pub fn poll(node: *Node, completions: []abi.Completion) !abi.Poll {
        var out: abi.Poll = undefined;
        try testing.expectEqual(.ok, node.log().poll(&out, completions));
        return out;
    }

    pub fn submit(node: *Node, kind: reader.Kind, id: u32, limit: i64, by: reader.LookupMode, value: i64) !void {
        try testing.expectEqual(.ok, Store.Reader.submit(node.log(), kind, 1, .{
            .stream = id,
            .offset = 0,
            .limit = limit,
            .bytes_max = std.math.maxInt(u32),
            .min_one_batch = true,
        }, by, value));
    }

    const Served = struct {
        offset: ?i64 = null,
        next_offset: i64 = 0,
        batch_count: u32 = 0,
        steps: u32 = 0,
        bytes: u64 = 0,
        step_bytes_max: u64 = 0,
    };

    /// Serves the submitted request, and counts the steps and the bytes that they read from files.
    pub fn serve(node: *Node) !Served {
        const counter = &node.log().counters.cold_bytes;
        const before = counter.load(.monotonic);
        var served: Served = .{};
        while (Store.Reader.step(node.log(), 0)) : (served.steps += 1) {
            const bytes = counter.load(.monotonic) - before;
            served.step_bytes_max = @max(served.step_bytes_max, bytes - served.bytes);
            served.bytes = bytes;
        }
        var done: [1]abi.Completion = undefined;
        try testing.expectEqual(1, (try node.poll(&done)).completions);
        try testing.expectEqual(@backingInt(Status.ok), done[0].status);
        try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), done[0].slot, &.{}));
        if (done[0].batches > 0) served.offset = @trunc(done[0].first_offset);
        served.next_offset = @trunc(done[0].next_offset);
        served.batch_count = done[0].batches;
        return served;
    }

    pub fn find_max_timestamp(node: *Node, id: u32, limit: i64) !Served {
        try node.submit(.lookup, id, limit, .max_timestamp, 0);
        return node.serve();
    }

    pub fn trim(node: *Node, id: u32, offset: i64) !void {
        var appended: abi.AppendResult = undefined;
        try testing.expectEqual(.ok, Store.Append.trim(node.log(), id, offset, &appended));
    }

    pub fn stats(node: *Node) !abi.Stats {
        var out: abi.Stats = undefined;
        try testing.expectEqual(.ok, node.log().stats_read(&out));
        return out;
    }
};
