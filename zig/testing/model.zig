//! A reference model of the store. It applies random appends, trims, truncations and deletions both
//! to a store on a simulated disk and to plain arrays, and compares reads.
//!
//! There are no real threads. The seed orders the steps of the writer, flusher, maintenance and
//! reader threads. While one of them is blocked in I/O, other steps and appends may run.
//!
//! Invariant: after any shutdown or crash, the recovered log is a prefix of what was appended,
//! includes everything reported durable, and reads exactly as the model does for that prefix.

const std = @import("std");
const assert = std.debug.assert;
const testing = std.testing;
const abi = @import("../abi/abi_types.zig");
const batches = @import("batches.zig");
const ReplicaWorkload = @import("replica_workload.zig").ReplicaWorkload;
const data_dir = @import("../store/data_dir.zig");
const faulty = @import("io.zig");
const memory = @import("../os/memory.zig");
const Status = @import("../abi/status.zig").Status;

const DataDir = data_dir.DataDirType(faulty.Faulty);
pub const Store = DataDir.Store;

const segment_bytes = 64 << 10;

const options: abi.OpenOptions = .{
    .log_segment_bytes = segment_bytes,
    .meta_segment_bytes = segment_bytes,
    .log_ring_bytes = 64 << 10,
    .meta_ring_bytes = 64 << 10,
    .streams_max = 40,
    .index_interval = 1024,
    .readers = 1,
    .read_slots = 4,
    .read_slot_bytes = 20 << 10,
    .flags = 0,
    .flush_interval_ms = 5,
    .prezero_mib_per_s = 1,
    .retention_check_ms = 10,
};

pub const Op = struct {
    log_position: u64,
    stream: u32,
    kind: enum { create, append, producer_snapshot, trim, truncate, delete, fence },
    epoch: u32 = 0,
    base: i64 = 0,
    count: u32 = 0,
    body: u32 = 0,
    timestamp: i64 = 0,
    producer_id: i64 = -1,
    control: bool = false,
    seed: u64 = 0,
};

pub const Frame = struct {
    op: Op,
    truncated: bool = false,

    /// Returns the log position of the frame's first byte. `op` holds its end position.
    pub fn start(frame: *const Frame) u64 {
        return frame.op.log_position - Store.Append.cost(61 + frame.op.body);
    }
};

pub const Stream = struct {
    /// The number from which the topic ID is derived.
    topic: u32 = 0,
    /// The stream ID assigned by the store.
    id: u32 = 0,
    live: bool = false,
    epoch: u32 = 1,
    log_start: i64 = 0,
    end: i64 = 0,
    fence: u32 = 0,
    /// The highest epoch of any appended batch.
    epoch_max: u32 = 0,
    frames: std.ArrayList(Frame) = .empty,
    /// Producer snapshots since the last truncation below the high watermark, oldest first. In the
    /// model, the high watermark equals `log_start`.
    producer_snapshots: std.ArrayList(Op) = .empty,
    /// Since the latest snapshot: the lowest truncation, and whether the stream was ever empty.
    truncated_from: i64 = std.math.maxInt(i64),
    was_empty: bool = false,
};

pub const streams_max = 6;

/// The engine's background threads.
const Thread = enum { writer, flusher, maintenance, reader };

pub const Model = struct {
    disk: faulty.Disk,
    dir: *DataDir,
    prng: std.Random.DefaultPrng,
    ops: std.ArrayList(Op) = .empty,
    streams: [streams_max]Stream = @splat(.{}),
    topics: u32 = 0,
    wall: std.atomic.Value(i64) = .init(0),
    is_open: bool = false,
    /// The highest log position that the store has reported durable.
    durable: u64 = 0,
    sync_always: bool = true,
    sparse: bool = false,
    boot_count: u32 = 0,
    /// Allows reads to report I/O errors or corruption. Wrong bytes still fail the test.
    allow_read_errors: bool = false,
    /// Restricts the workload to appends. Needed when writes are silently lost, because the model
    /// and the store then disagree about end offsets.
    appends_only: bool = false,
    /// Enables the scrubber, which runs on the maintenance thread.
    scrub_enabled: bool = false,
    /// 0 disables segment merges.
    merge_bytes_per_s: u32 = 0,
    /// Merges never fail and the disk never fills, so recycling must not lose a needed snapshot.
    keeps_snapshots: bool = false,
    ring_bytes: f64 = options.log_ring_bytes,
    /// Limits the active index, so that segments roll early. 0 means no limit.
    index_bytes: f64 = 0,
    /// During a burst of appends, what is left of the credit from the poll before it.
    burst_credit: ?f64 = null,
    /// Reads sealed segments through mmap.
    mapped: bool = false,
    /// If set, this workload generates the appends, trims and truncations.
    workload: ?*ReplicaWorkload = null,
    /// Whether any staged frame was unsynced at the last digest request.
    unsynced: bool = false,
    /// Runs other threads while one is blocked in I/O.
    interleaved: bool = false,
    schedule_prng: std.Random.DefaultPrng,
    /// Threads that are in the middle of a step. Interleaved steps nest on the call stack.
    busy: std.EnumSet(Thread) = .empty,
    /// True while the model calls the store or compares results; no append may interleave then.
    in_call: bool = true,
    /// Number of steps that ran while another thread was blocked.
    switches: u64 = 0,
    /// An error from an interleaved append, which `step` returns.
    interleaved_error: ?anyerror = null,
    opened: abi.OpenResult = .{},

    pub fn init(model: *Model, seed: u64) !void {
        model.* = .{
            .disk = .init(testing.allocator, .{ .seed = seed }),
            .dir = &(try memory.reserve(DataDir, 1))[0],
            .prng = .init(seed ^ 0x5eed),
            .schedule_prng = .init(seed ^ 0x07de7),
        };
        const random = model.prng.random();
        model.sync_always = random.boolean();
        model.sparse = random.uintLessThan(u8, 3) == 0;
        for (&model.streams) |*stream| {
            model.topics += 1;
            stream.topic = model.topics;
        }
    }

    pub fn deinit(model: *Model) void {
        if (model.is_open) _ = model.dir.close(true);
        for (&model.streams) |*stream| {
            stream.frames.deinit(testing.allocator);
            stream.producer_snapshots.deinit(testing.allocator);
        }
        model.ops.deinit(testing.allocator);
        memory.release(DataDir, model.dir[0..1]);
        model.disk.deinit();
    }

    pub fn log(model: *Model) *Store {
        return &model.dir.log;
    }

    pub fn start(model: *Model) Status {
        model.dir.io = .{ .disk = &model.disk };
        model.dir.threads = false;
        model.dir.wall_ms = &model.wall;
        model.opened = .{};
        var open_options = options;
        open_options.log_ring_bytes = model.ring_bytes;
        open_options.log_index_bytes = model.index_bytes;
        if (model.scrub_enabled) open_options.scrub_bytes_per_s = 1 << 20;
        if (model.disk.options.seed % 4 >= 2) open_options.initial_file_bytes = segment_bytes / 2;
        open_options.merge_bytes_per_s = model.merge_bytes_per_s;
        if (model.mapped) open_options.flags |= 1;
        // The restarts take turns: direct writes, buffered writes, and twice both in the same files.
        const modes = [_]abi.IoMode{ .direct, .buffered, .mixed, .mixed };
        open_options.io_mode = @backingInt(modes[(model.disk.options.seed + model.boot_count) % modes.len]);
        model.disk.reports_cache = model.disk.options.seed % 3 == 1;
        model.disk.before_io = .{ .context = model, .call = interleave };
        const status = model.dir.open("/data", &open_options, &model.opened);
        model.is_open = status == .ok;
        if (!model.is_open) return status;
        model.boot_count += 1;
        // Scaled down like the other intervals.
        model.log().options.mark_idle_ns = 5 * std.time.ns_per_ms;
        model.log().summaries.segments_each = 4;
        return status;
    }

    /// Opens the store and compares all of its contents with the model.
    pub fn start_and_check(model: *Model) !void {
        try testing.expectEqual(.ok, model.start());
        try model.check_recovery();
    }

    /// Checks that recovery lost nothing durable, rewinds the model to match, and compares them.
    pub fn check_recovery(model: *Model) !void {
        const tail: u64 = @trunc(model.opened.log_tail);
        if (tail < model.durable) {
            std.debug.print("tail {d} durable {d}\n", .{ tail, model.durable });
            return error.DurableFramesLost;
        }
        if (model.opened.corrupt_ranges > 0) {
            const corruption = &model.log().corruption;
            std.debug.print("boot kind {d} corrupt ranges {any}\n", .{
                model.opened.boot_kind,
                corruption.ranges[0..corruption.count],
            });
            model.dump_segments();
        }
        try testing.expectEqual(0, model.opened.corrupt_ranges);
        try model.rewind(tail);
        model.durable = tail;
        try model.check_all();
    }

    /// Discards the operations after log position `tail` and rebuilds the model from the rest.
    pub fn rewind(model: *Model, tail: u64) !void {
        var surviving: usize = 0;
        while (surviving < model.ops.items.len and model.ops.items[surviving].log_position <= tail) surviving += 1;
        model.ops.shrinkRetainingCapacity(surviving);
        for (&model.streams) |*stream| {
            const topic = stream.topic;
            stream.frames.clearRetainingCapacity();
            stream.producer_snapshots.clearRetainingCapacity();
            stream.* = .{
                .topic = topic,
                .frames = stream.frames,
                .producer_snapshots = stream.producer_snapshots,
            };
        }
        for (model.ops.items) |op| try model.apply(op);
    }

    fn by_id(model: *Model, id: u32) *Stream {
        for (&model.streams) |*stream| {
            if (stream.live and stream.id == id) return stream;
        }
        unreachable;
    }

    fn apply(model: *Model, op: Op) !void {
        if (op.kind == .create) {
            const stream = &model.streams[op.count];
            stream.id = op.stream;
            stream.topic = op.body;
            stream.live = true;
            stream.log_start = 0;
            stream.end = 0;
            stream.epoch = 1;
            stream.fence = 0;
            stream.epoch_max = 0;
            stream.frames.clearRetainingCapacity();
            stream.producer_snapshots.clearRetainingCapacity();
            return;
        }
        const stream = model.by_id(op.stream);
        switch (op.kind) {
            .create => unreachable,
            .append => {
                try stream.frames.append(testing.allocator, .{ .op = op });
                stream.end = @max(stream.end, op.base + op.count);
                stream.epoch = @max(stream.epoch, op.epoch);
                stream.epoch_max = @max(stream.epoch_max, op.epoch);
            },
            .trim => if (op.base > stream.log_start) {
                stream.log_start = op.base;
                stream.end = @max(stream.end, op.base);
            },
            .producer_snapshot => {
                try stream.producer_snapshots.append(testing.allocator, op);
                stream.truncated_from = std.math.maxInt(i64);
                stream.was_empty = false;
            },
            .truncate => {
                // A truncation that removes nothing writes no frame, so snapshots stay valid.
                if (op.count > 0) {
                    if (op.base < stream.log_start) stream.producer_snapshots.clearRetainingCapacity();
                    stream.truncated_from = @min(stream.truncated_from, op.base);
                }
                for (stream.frames.items) |*frame| {
                    if (frame.op.epoch <= op.epoch and frame.op.base >= op.base) frame.truncated = true;
                }
                if (op.epoch >= stream.epoch_max and op.base < stream.end) {
                    stream.end = @max(stream.log_start, op.base);
                }
            },
            .fence => stream.fence = @max(stream.fence, op.epoch),
            .delete => stream.live = false,
        }
        if (stream.end <= stream.log_start) stream.was_empty = true;
    }

    pub fn record(model: *Model, op: Op) !void {
        try model.ops.append(testing.allocator, op);
        try model.apply(op);
    }

    /// Runs while a thread is blocked in I/O: steps other threads, and appends if that is allowed.
    fn interleave(context: *anyopaque) void {
        const model: *Model = @ptrCast(@alignCast(context));
        if (!model.interleaved or model.busy.count() == 0) return;
        const store = model.log();
        model.durable = @max(model.durable, store.durable.load(.seq_cst));
        // The writer could block on the chunk being prezeroed, which would deadlock this thread.
        if (store.prezero.busy.load(.seq_cst)) return;
        const random = model.schedule_prng.random();
        if (random.uintLessThan(u8, 3) > 0) return;
        // Sometimes simulate I/O so slow that other threads fill a whole segment.
        const is_slow = model.busy.count() == 1 and random.uintLessThan(u8, 8) == 0;
        const steps: usize = if (is_slow) 150 else random.uintLessThan(usize, 10);
        for (0..steps) |_| {
            if (model.in_call or random.uintLessThan(u8, 3) > 0) {
                model.run_thread(random.enumValue(Thread));
            } else {
                model.in_call = true;
                defer model.in_call = false;

                // Occasionally append more than the ring can hold.
                const appends: usize = if (random.uintLessThan(u8, 32) == 0) 150 else 1;
                for (0..appends) |_| model.append_one() catch |failure| {
                    model.interleaved_error = failure;
                };
            }
        }
    }

    /// Runs one step of `thread`, unless it is already in the middle of one.
    pub fn run_thread(model: *Model, thread: Thread) void {
        if (model.busy.contains(thread)) return;
        model.switches += @intFromBool(model.busy.count() > 0);
        model.busy.insert(thread);
        defer model.busy.remove(thread);

        switch (thread) {
            .writer => _ = Store.Writer.step(model.log()),
            .flusher => _ = Store.Flusher.step(model.log()),
            .maintenance => _ = Store.Maintenance.step(model.log()),
            .reader => _ = Store.Reader.step(model.log(), 0),
        }
    }

    /// Steps the writer, flusher and maintenance threads, allowing appends to interleave.
    fn run_threads(model: *Model, rounds: u32) void {
        model.in_call = false;
        defer model.in_call = true;

        for (0..rounds) |_| {
            for ([_]Thread{ .writer, .flusher, .maintenance }) |thread| model.run_thread(thread);
        }
    }

    fn run_one(model: *Model, thread: Thread) void {
        model.in_call = false;
        defer model.in_call = true;

        model.run_thread(thread);
    }

    pub fn step(model: *Model) !void {
        const random = model.prng.random();
        const choice = random.uintLessThan(u8, 100);
        const other = (choice >= 42 and choice < 56) or (choice >= 85 and choice < 95);
        // The replica workload issues its own trims and truncations.
        const is_replica_op = model.workload != null and choice >= 45 and choice < 53;
        switch (if (is_replica_op or (model.appends_only and other)) 0 else choice) {
            0...1 => if (model.index_bytes > 0) try model.append_burst() else try model.append_one(),
            2...41 => try model.append_one(),
            42...44 => if (try model.pick_stream()) |stream| try model.write_producer_snapshot(stream),
            45...49 => try model.trim_one(),
            50...52 => try model.truncate_one(),
            53...53 => if (try model.pick_stream()) |stream| try model.delete(stream),
            54...55 => try model.fence_one(),
            56...72 => model.run_one(.writer),
            73...74 => model.run_one(.flusher),
            75...84 => model.run_one(.maintenance),
            85...94 => try model.check_one(),
            95...97 => model.disk.clock_ns += random.uintLessThan(u64, 20) * std.time.ns_per_ms,
            98 => model.disk.clock_ns += if (model.scrub_enabled) 11 * std.time.ns_per_min else 61 * std.time.ns_per_s,
            else => model.run_threads(20),
        }
        // A merge takes many steps and has a low priority.
        if (model.merge_bytes_per_s > 0) model.run_one(.maintenance);
        if (model.interleaved_error) |failure| return failure;
        model.durable = @max(model.durable, model.log().durable.load(.seq_cst));
    }

    pub fn pick_stream(model: *Model) !?*Stream {
        return model.open_stream(model.prng.random().uintLessThan(usize, streams_max));
    }

    /// Returns one of the model's streams, creating it if needed, or null if the store rejects that.
    pub fn open_stream(model: *Model, index: usize) !?*Stream {
        const random = model.prng.random();
        const stream = &model.streams[index];
        if (stream.live) return stream;
        var entry: abi.StreamEntry = undefined;
        var topic_id: [16]u8 = @splat(1);
        // Half of the time, recreate a deleted stream with the same topic ID.
        if (random.boolean()) {
            model.topics += 1;
            stream.topic = model.topics;
        }
        std.mem.writeInt(u32, topic_id[0..4], stream.topic, .little);
        const status = Store.Append.open_stream(model.log(), &topic_id, 0, &entry);
        if (status == .full or status == .disk_full or status == .failed) return null;
        try testing.expectEqual(.ok, status);
        try testing.expectEqual(1, entry.flags & 1);
        try model.record(.{
            .log_position = model.log().staged.load(.seq_cst),
            .stream = entry.stream,
            .kind = .create,
            .count = @intCast(index),
            .body = stream.topic,
        });
        return stream;
    }

    pub fn expect_append(model: *Model, status: Status) !bool {
        switch (status) {
            .ok => return true,
            .full, .disk_full => return false,
            .failed => if (model.log().has_failed()) return false,
            else => {},
        }
        try testing.expectEqual(.ok, status);
        return false;
    }

    /// Uses up the credit of a single poll, as the data thread may.
    fn append_burst(model: *Model) !void {
        // The frame that creates a stream is not charged to the credit.
        for (0..streams_max) |index| _ = try model.open_stream(index) orelse return;
        model.burst_credit = model.poll_credit();
        defer model.burst_credit = null;

        while (model.burst_credit.? > 0) {
            if (model.prng.random().uintLessThan(u8, 8) > 0) {
                try model.append_one();
            } else try model.write_producer_snapshot((try model.pick_stream()).?);
        }
    }

    fn poll_credit(model: *Model) f64 {
        var poll: abi.Poll = undefined;
        return if (model.log().poll(&poll, &.{}) == .ok) poll.credit else 0;
    }

    /// Charges a frame with a payload of `length` bytes. Returns whether the store must accept it.
    fn take_credit(model: *Model, length: u32) bool {
        const cost: f64 = @floatFromInt(Store.Append.cost(length));
        const credit = model.burst_credit orelse return model.poll_credit() >= cost;
        model.burst_credit = credit - cost;
        return credit >= cost;
    }

    fn append_one(model: *Model) !void {
        if (model.workload) |workload| return workload.step(model);
        const random = model.prng.random();
        const stream = try model.pick_stream() orelse return;
        const body = if (random.uintLessThan(u8, 12) == 0)
            random.uintLessThan(u32, 12 << 10)
        else
            random.uintLessThan(u32, 400);
        if (random.uintLessThan(u8, 30) == 0) stream.epoch += 1;
        var base = stream.end;
        const count = 1 + random.uintLessThan(u32, 5);
        if (model.sparse and random.boolean()) {
            // Leave an offset gap, or fill an earlier one.
            base += random.uintLessThan(u8, 20);
            if (random.uintLessThan(u8, 3) == 0) base = model.find_gap(stream, count) orelse base;
        }
        const op: Op = .{
            .log_position = 0,
            .stream = stream.id,
            .kind = .append,
            .epoch = stream.epoch,
            .base = base,
            .count = count,
            .body = body,
            .timestamp = 1000 + @as(i64, @intCast(model.ops.items.len)) + random.uintLessThan(u8, 50),
            .producer_id = if (random.boolean()) random.uintLessThan(u32, 3) else -1,
            .control = random.uintLessThan(u8, 8) == 0,
            .seed = random.int(u64),
        };
        return model.append(stream, op);
    }

    /// Like the other operations, records `op` only if the store accepts it.
    pub fn append(model: *Model, stream: *Stream, op: Op) !void {
        const random = model.prng.random();
        var buffer: [16 << 10]u8 = undefined;
        var appended: abi.AppendResult = undefined;
        const has_credit = model.take_credit(61 + op.body);
        const status = Store.Append.append(model.log(), .{
            .stream = stream.id,
            .epoch = op.epoch,
            .needs_sync = model.sync_always or random.boolean(),
            .count = op.count,
            .base = op.base,
            .high_watermark = stream.log_start,
            .bytes = batches.batch(&buffer, .{
                .count = op.count,
                .body = op.body,
                .max_timestamp = op.timestamp,
                .producer_id = op.producer_id,
                .control = op.control,
                .seed = op.seed,
            }),
        }, &appended);
        // The frame that created the stream may have been lost.
        if (model.appends_only and status == .stale) return;
        if (has_credit) try testing.expect(status == .ok or model.log().has_failed());
        if (!try model.expect_append(status)) return;
        var applied = op;
        applied.log_position = @trunc(appended.log_position);
        try model.record(applied);
    }

    pub fn write_producer_snapshot(model: *Model, stream: *Stream) !void {
        const random = model.prng.random();
        const op: Op = .{
            .log_position = 0,
            .stream = stream.id,
            .kind = .producer_snapshot,
            .base = stream.end,
            .body = random.uintLessThan(u32, if (random.boolean()) 100 else 4000),
            .seed = random.int(u64),
        };
        var buffer: [4096]u8 = undefined;
        var appended: abi.AppendResult = undefined;
        const has_credit = model.take_credit(16 + op.body);
        const status = Store.Append.producer_snapshot(model.log(), .{
            .stream = op.stream,
            .at = op.base,
            .state = state_of(op, &buffer),
        }, &appended);
        if (has_credit) try testing.expect(status == .ok or model.log().has_failed());
        if (!try model.expect_append(status)) return;
        var applied = op;
        applied.log_position = @trunc(appended.log_position);
        try model.record(applied);
    }

    fn state_of(op: Op, buffer: []u8) []u8 {
        var prng = std.Random.DefaultPrng.init(op.seed);
        prng.random().bytes(buffer[0..op.body]);
        return buffer[0..op.body];
    }

    /// Checks that the latest producer snapshot reads back intact, unless the store may drop it.
    pub fn check_producer_snapshot(model: *Model, stream: *Stream) !void {
        var bytes: [20 << 10]u8 = undefined;
        const completion = try model.read_producer_snapshot(stream, &bytes);
        const status: Status = @fromBackingInt(completion.status);
        if (model.allow_read_errors and (status == .io or status == .corrupt)) return;
        const newest = stream.producer_snapshots.getLastOrNull() orelse
            return testing.expectEqual(.absent, status);
        // A replay may compare a truncation with a later high watermark.
        if (status == .absent and stream.truncated_from < stream.log_start) return;
        if (model.keeps_snapshots and !stream.was_empty) try testing.expectEqual(.ok, status);
        var buffer: [4096]u8 = undefined;
        const expected = state_of(newest, &buffer);
        const position = newest.log_position - 64 - std.mem.alignForward(u64, 16 + expected.len, 8);
        const store = model.log();
        // A merge moves the snapshot, so only the store knows whether its new segment still exists.
        const is_live = (if (store.segment_at(position)) |segment| !segment.is_merged() else false) or
            (model.merge_bytes_per_s > 0 and Store.ProducerSnapshot.newest(store, store.streams.get(stream.id).?) != null);
        // The segment may have been recycled just after the read.
        const raced = !is_live and model.interleaved and status == .ok;
        if (!is_live and !raced) return testing.expectEqual(.absent, status);
        try testing.expectEqual(.ok, status);
        try testing.expectEqual(@as(f64, @floatFromInt(newest.base)), completion.first_offset);
        try testing.expectEqualSlices(u8, expected, bytes[0..completion.bytes]);
    }

    /// After corruption, a read may fail or return an older snapshot, but never wrong bytes.
    fn check_snapshot_after_corruption(model: *Model, stream: *Stream) !void {
        var bytes: [20 << 10]u8 = undefined;
        const completion = try model.read_producer_snapshot(stream, &bytes);
        switch (@as(Status, @fromBackingInt(completion.status))) {
            .absent, .corrupt, .io => {},
            .ok => for (stream.producer_snapshots.items) |written| {
                var buffer: [4096]u8 = undefined;
                if (@as(f64, @floatFromInt(written.base)) != completion.first_offset) continue;
                if (std.mem.eql(u8, state_of(written, &buffer), bytes[0..completion.bytes])) break;
            } else return error.UnknownProducerSnapshot,
            else => |status| try testing.expectEqual(.ok, status),
        }
    }

    fn read_producer_snapshot(model: *Model, stream: *Stream, bytes: []u8) !abi.Completion {
        return model.read_async(.producer_snapshot, .{
            .stream = stream.id,
            .offset = 0,
            .limit = 0,
            .bytes_max = 0,
            .min_one_batch = false,
        }, .timestamp, 0, bytes);
    }

    /// Returns the start of an offset gap that fits `count` records, if there is one.
    fn find_gap(_: *Model, stream: *Stream, count: u32) ?i64 {
        for (stream.frames.items) |*frame| {
            const end = frame.op.base + frame.op.count;
            if (frame.truncated or end < stream.log_start) continue;
            var next: i64 = stream.end;
            for (stream.frames.items) |*other| {
                if (other.truncated or other.op.base < end) continue;
                next = @min(next, other.op.base);
            }
            if (next - end >= count) return end;
        }
        return null;
    }

    fn trim_one(model: *Model) !void {
        const random = model.prng.random();
        const stream = try model.pick_stream() orelse return;
        return model.trim(stream, random.intRangeAtMost(i64, stream.log_start, stream.end));
    }

    pub fn trim(model: *Model, stream: *Stream, offset: i64) !void {
        var appended: abi.AppendResult = undefined;
        const status = Store.Append.trim(model.log(), stream.id, offset, &appended);
        if (!try model.expect_append(status)) return;
        try model.record(.{
            .log_position = @trunc(appended.log_position),
            .stream = stream.id,
            .kind = .trim,
            .base = offset,
        });
    }

    /// Trims every stream to its end offset, so that sealed segments can be recycled.
    pub fn trim_all(model: *Model) !void {
        for (&model.streams) |*stream| {
            if (stream.live) try model.trim(stream, stream.end);
        }
    }

    /// Truncates a stream at the base offset of a random batch in its latest epoch.
    fn truncate_one(model: *Model) !void {
        const random = model.prng.random();
        const stream = try model.pick_stream() orelse return;
        if (stream.frames.items.len == 0) return;
        const nth = random.uintLessThan(usize, stream.frames.items.len);
        const frame = &stream.frames.items[nth];
        if (frame.truncated or frame.op.epoch != stream.epoch) return;
        for (stream.frames.items) |*other| {
            if (other.op.epoch < stream.epoch and other.op.base >= frame.op.base) return;
            if (!other.truncated and other.op.base < frame.op.base and
                other.op.base + other.op.count > frame.op.base) return;
        }
        return model.truncate(stream, frame.op.base);
    }

    pub fn truncate(model: *Model, stream: *Stream, offset: i64) !void {
        var appended: abi.AppendResult = undefined;
        const status = Store.Append.truncate(model.log(), stream.id, stream.epoch, offset, &appended);
        if (!try model.expect_append(status)) return;
        try model.record(.{
            .log_position = @trunc(appended.log_position),
            .stream = stream.id,
            .kind = .truncate,
            .epoch = stream.epoch,
            .base = offset,
            .count = 1,
        });
    }

    pub fn delete(model: *Model, stream: *Stream) !void {
        const status = Store.Append.delete_stream(model.log(), stream.id);
        if (!try model.expect_append(status)) return;
        try model.record(.{
            .log_position = model.log().staged.load(.seq_cst),
            .stream = stream.id,
            .kind = .delete,
        });
    }

    fn fence_one(model: *Model) !void {
        const stream = try model.pick_stream() orelse return;
        var appended: abi.AppendResult = undefined;
        const status = Store.Append.fence(model.log(), stream.id, stream.epoch + 1, &appended);
        if (!try model.expect_append(status)) return;
        try model.record(.{
            .log_position = @trunc(appended.log_position),
            .stream = stream.id,
            .kind = .fence,
            .epoch = stream.epoch + 1,
        });
        stream.epoch += 1;
    }

    pub fn check_all(model: *Model) !void {
        for (&model.streams) |*stream| {
            if (!stream.live) continue;
            var entry: abi.StreamEntry = undefined;
            try testing.expectEqual(.ok, model.log().stream_read(stream.id, &entry));
            try testing.expectEqual(@as(f64, @floatFromInt(stream.log_start)), entry.log_start);
            try testing.expectEqual(@as(f64, @floatFromInt(stream.end)), entry.end);
            try testing.expect(entry.fence >= stream.fence);
            var bytes_min: u64 = 0;
            var bytes_max: u64 = 0;
            for (stream.frames.items) |*frame| {
                const bytes = Store.Append.cost(61 + frame.op.body);
                bytes_max += bytes;
                if (frame.truncated or frame.op.base + frame.op.count <= stream.log_start) continue;
                // A merge may keep only one of two duplicates.
                if (model.merge_bytes_per_s > 0 and model.expected_frame(stream, frame.op.base) != frame) continue;
                bytes_min += bytes;
            }
            try testing.expect(entry.bytes >= @as(f64, @floatFromInt(bytes_min)));
            try testing.expect(entry.bytes <= @as(f64, @floatFromInt(bytes_max)));
            try model.check_from(stream, stream.log_start, std.math.maxInt(usize));
            try model.check_producer_snapshot(stream);
        }
    }

    /// Checks that the store matches the model, except that up to `lost_max` batches may be
    /// corrupt.
    pub fn check_bounded_loss(model: *Model, lost_max: u32) !void {
        var lost: u32 = 0;
        for (&model.streams) |*stream| {
            if (!stream.live) continue;
            var entry: abi.StreamEntry = undefined;
            try testing.expectEqual(.ok, model.log().stream_read(stream.id, &entry));
            try testing.expectEqual(@as(f64, @floatFromInt(stream.log_start)), entry.log_start);
            try testing.expectEqual(@as(f64, @floatFromInt(stream.end)), entry.end);
            try model.check_snapshot_after_corruption(stream);
            var offset = stream.log_start;
            while (offset < stream.end) {
                var bytes: [20 << 10]u8 = undefined;
                const actual = try model.read(stream, offset, &bytes);
                const expected = model.expected_frame(stream, offset);
                if (try check_gap(expected, offset, actual)) |next| {
                    offset = next;
                    continue;
                }
                if (actual.status == .corrupt) {
                    const unbounded = lost_max == std.math.maxInt(u32);
                    const frame = expected orelse {
                        if (unbounded) break;
                        return error.CorruptionInEmptyRange;
                    };
                    lost += 1;
                    const frame_end = frame.op.base + frame.op.count;
                    if (actual.next > frame_end and !unbounded) {
                        model.dump(stream, offset);
                        return error.CorruptRangeTooWide;
                    }
                    offset = frame_end;
                    continue;
                }
                if (expected == null) {
                    try testing.expectEqual(.absent, actual.status);
                    break;
                }
                if (actual.status != .ok) model.dump(stream, offset);
                try testing.expectEqual(.ok, actual.status);
                offset = try model.compare(stream, offset, bytes[0..actual.bytes]);
            }
        }
        try testing.expect(lost <= lost_max);
    }

    /// Checks the guarantees that hold after arbitrary corruption: a read returns correct bytes or
    /// an error, and an end offset regresses only if the store has detected corruption.
    pub fn check_no_silent_loss(model: *Model) !void {
        for (&model.streams) |*stream| {
            if (!stream.live) continue;
            var entry: abi.StreamEntry = undefined;
            const stream_status = model.log().stream_read(stream.id, &entry);
            if (stream_status == .stale) {
                // The whole stream was lost, so the store must have detected corruption.
                if (model.log().corruption.count == 0) {
                    model.dump_segments();
                    std.debug.print("stream {d} kind {d} boot {d} streams {any}\n", .{ stream.id, model.opened.boot_kind, model.boot_count, model.log().streams.streams[stream.id] });
                    for (stream.frames.items) |frame| std.debug.print("  {d}+{d} epoch {d} position {d}\n", .{ frame.op.base, frame.op.count, frame.op.epoch, frame.op.log_position });
                    for (model.ops.items) |op| if (op.kind == .create) std.debug.print("create {any}\n", .{op});
                }
                try testing.expect(model.log().corruption.count > 0);
                continue;
            }
            try testing.expectEqual(.ok, stream_status);
            const end: i64 = @trunc(entry.end);
            if (end < stream.end and model.log().corruption.count == 0) {
                model.dump(stream, end);
                std.debug.print("kind {d} boot {d} end {d} want {d} stream {d}\n", .{ model.opened.boot_kind, model.boot_count, end, stream.end, stream.id });
            }
            if (end < stream.end) try testing.expect(model.log().corruption.count > 0);
            try model.check_snapshot_after_corruption(stream);
            var offset = @max(stream.log_start, @as(i64, @trunc(entry.log_start)));
            while (offset < @min(stream.end, end)) {
                var bytes: [20 << 10]u8 = undefined;
                const actual = try model.read(stream, offset, &bytes);
                const expected = model.expected_frame(stream, offset);
                if (try check_gap(expected, offset, actual)) |next| {
                    offset = next;
                    continue;
                }
                switch (actual.status) {
                    .ok => offset = try model.compare(stream, offset, bytes[0..actual.bytes]),
                    .corrupt, .io => {
                        try testing.expect(actual.status == .io or actual.next > offset);
                        const frame = expected orelse break;
                        offset = frame.op.base + frame.op.count;
                    },
                    .absent => {
                        if (expected) |_| model.dump(stream, offset);
                        if (expected) |_| return error.CorruptionReportedAsAbsent;
                        break;
                    },
                    else => try testing.expectEqual(.ok, actual.status),
                }
            }
        }
    }

    fn check_one(model: *Model) !void {
        const random = model.prng.random();
        const stream = &model.streams[random.uintLessThan(usize, streams_max)];
        if (!stream.live) return;
        const offset = random.intRangeAtMost(i64, stream.log_start, stream.end);
        if (model.workload) |workload| if (random.boolean()) return workload.check(model, stream);
        switch (random.uintLessThan(u8, 4)) {
            0 => try model.check_from(stream, offset, 3),
            1 => try model.check_lookup(stream),
            2 => try model.check_producer_snapshot(stream),
            else => try model.check_headers(stream, offset),
        }
    }

    /// Returns the untruncated frame that contains `offset`, or else the next one.
    fn expected_frame(_: *Model, stream: *Stream, offset: i64) ?*Frame {
        var best: ?*Frame = null;
        for (stream.frames.items) |*frame| {
            if (frame.truncated or frame.op.base + frame.op.count <= offset) continue;
            if (best == null or frame.op.base < best.?.op.base) best = frame;
        }
        return best;
    }

    /// If `offset` is in a gap, checks that the read reported `absent` or an error instead of
    /// skipping ahead, and returns the next batch's base offset. Otherwise returns null.
    fn check_gap(next: ?*const Frame, offset: i64, actual: ReadOutcome) !?i64 {
        const frame = next orelse return null;
        if (frame.op.base <= offset) return null;
        if (actual.status != .corrupt and actual.status != .io) try testing.expectEqual(.absent, actual.status);
        return frame.op.base;
    }

    pub fn check_from(model: *Model, stream: *Stream, from: i64, reads_max: usize) !void {
        var offset = from;
        for (0..reads_max) |_| {
            if (offset >= stream.end) return;
            var bytes: [20 << 10]u8 = undefined;
            const actual = try model.read(stream, offset, &bytes);
            if (model.allow_read_errors and (actual.status == .io or actual.status == .corrupt)) return;
            const expected = model.expected_frame(stream, offset);
            if (expected == null) {
                try testing.expectEqual(.absent, actual.status);
                return;
            }
            if (try check_gap(expected, offset, actual)) |next| {
                try testing.expectEqual(.absent, actual.status);
                offset = next;
                continue;
            }
            if (actual.status != .ok) {
                model.dump(stream, offset);
            }
            try testing.expectEqual(.ok, actual.status);
            try testing.expect(actual.bytes > 0);
            offset = try model.compare(stream, offset, bytes[0..actual.bytes]);
        }
    }

    fn dump(model: *Model, stream: *Stream, offset: i64) void {
        const entry = model.log().streams.get(stream.id).?;
        std.debug.print("boot {d} offset {d} start {d} end {d} flags {any}\n", .{
            model.opened.boot_kind, offset, entry.log_start, entry.end, entry.flag(),
        });
        for (stream.frames.items) |frame| {
            std.debug.print("  {d}+{d} epoch {d} position {d} truncated {any}\n", .{
                frame.op.base, frame.op.count, frame.op.epoch, frame.op.log_position, frame.truncated,
            });
        }
        model.dump_segments();
    }

    fn dump_segments(model: *Model) void {
        const store = model.log();
        std.debug.print("{any} checkpoint {d}\n", .{ store.boot, store.checkpoint.position });
        for (store.segments.segments[0..store.segments.file_count], 0..) |*segment, slot| {
            std.debug.print("  slot {d} {any} generation {d} first {d} used {d}\n", .{
                slot, segment.state, segment.generation, segment.first_position, segment.used,
            });
        }
    }

    const ReadOutcome = struct { status: Status, bytes: u32, next: i64 };

    fn read(model: *Model, stream: *Stream, offset: i64, bytes: []u8) !ReadOutcome {
        const random = model.prng.random();
        const store = model.log();
        var result: abi.ReadResult = undefined;
        const request: @import("../store/read/tail.zig").ReadRequest = .{
            .stream = stream.id,
            .offset = offset,
            .limit = stream.end,
            .bytes_max = 100 + random.uintLessThan(u32, 16 << 10),
            .min_one_batch = true,
        };
        if (random.uintLessThan(u8, 4) > 0) {
            const status = Store.Tail.read(store, request, bytes, &result);
            if (status != .cold) return .{
                .status = status,
                .bytes = result.bytes,
                .next = @trunc(result.next_offset),
            };
        }
        const completion = try model.read_async(.read, request, .timestamp, 0, bytes);
        return .{
            .status = @fromBackingInt(completion.status),
            .bytes = completion.bytes,
            .next = @trunc(completion.next_offset),
        };
    }

    pub fn read_async(
        model: *Model,
        kind: @import("../store/read/reader.zig").Kind,
        request: @import("../store/read/tail.zig").ReadRequest,
        by: @import("../store/read/reader.zig").LookupMode,
        value: i64,
        bytes: []u8,
    ) !abi.Completion {
        const store = model.log();
        try testing.expectEqual(.ok, Store.Reader.submit(store, kind, 5, request, by, value));
        if (model.interleaved) {
            // Run random threads until the reader has served the request.
            const random = model.schedule_prng.random();
            while (store.reader.queue_count > 0) model.run_thread(random.enumValue(Thread));
        } else while (Store.Reader.step(store, 0)) {}
        while (true) {
            var poll: abi.Poll = undefined;
            var completions: [1]abi.Completion = undefined;
            try testing.expectEqual(.ok, store.poll(&poll, &completions));
            try testing.expectEqual(1, poll.completions);
            if (abi.is_event(completions[0].kind)) continue;
            try testing.expectEqual(5, completions[0].request);
            try testing.expectEqual(.ok, Store.Reader.take_slot(store, completions[0].slot, bytes));
            return completions[0];
        }
    }

    fn compare(model: *Model, stream: *Stream, from: i64, bytes: []const u8) !i64 {
        var offset = from;
        var at: usize = 0;
        while (at < bytes.len) {
            const frame = model.expected_frame(stream, offset) orelse return error.UnexpectedBatch;
            if (frame.op.base > offset) return error.SkippedOffsetGap;
            var buffer: [16 << 10]u8 = undefined;
            const expected = bytes_of(frame, &buffer);
            const rest = bytes[at..];
            if (rest.len < expected.len or !std.mem.eql(u8, expected, rest[0..expected.len])) {
                std.debug.print("expected base offset {d}, got {d}\n", .{
                    frame.op.base, std.mem.readInt(i64, rest[0..8], .big),
                });
                model.dump(stream, offset);
                return error.WrongBytes;
            }
            at += expected.len;
            offset = frame.op.base + frame.op.count;
        }
        return offset;
    }

    pub fn bytes_of(frame: *const Frame, buffer: []u8) []u8 {
        const expected = batches.batch(buffer, .{
            .count = frame.op.count,
            .body = frame.op.body,
            .max_timestamp = frame.op.timestamp,
            .producer_id = frame.op.producer_id,
            .control = frame.op.control,
            .seed = frame.op.seed,
        });
        std.mem.writeInt(i64, expected[0..8], frame.op.base, .big);
        std.mem.writeInt(u32, expected[12..16], frame.op.epoch, .big);
        return expected;
    }

    /// Checks one page of a header scan: the header of every batch and marker that
    /// starts at or after `from`, and the offset of the next page.
    fn check_headers(model: *Model, stream: *Stream, from: i64) anyerror!void {
        var bytes: [20 << 10]u8 = undefined;
        const completion = try model.read_async(.headers, .{
            .stream = stream.id,
            .offset = from,
            .limit = stream.end,
            .bytes_max = std.math.maxInt(u32),
            .min_one_batch = true,
        }, .timestamp, 0, &bytes);
        const status: Status = @fromBackingInt(completion.status);
        if (model.allow_read_errors and (status == .io or status == .corrupt)) return;
        try testing.expectEqual(.ok, status);
        const next: i64 = @trunc(completion.next_offset);
        const is_full = completion.bytes + 78 > bytes.len;
        var at: usize = 0;
        var offset = from;
        while (model.expected_frame(stream, offset)) |frame| {
            if (frame.op.base >= next) break;
            offset = frame.op.base + frame.op.count;
            // A batch that straddles `from` is not included.
            if (frame.op.base < from) continue;
            var buffer: [16 << 10]u8 = undefined;
            const expected = bytes_of(frame, &buffer);
            const size: usize = if (frame.op.control) @min(expected.len, 78) else 61;
            try testing.expectEqualSlices(u8, expected[0..size], bytes[at..][0..size]);
            at += size;
        }
        try testing.expectEqual(at, completion.bytes);
        if (model.allow_read_errors or is_full or next == stream.end) return;
        // A page also ends at `request_searches_max`.
        try testing.expect(from < next and next < stream.end);
        return model.check_headers(stream, next);
    }

    /// Checks a lookup by timestamp or by maximum timestamp.
    fn check_lookup(model: *Model, stream: *Stream) !void {
        const random = model.prng.random();
        const by_time = random.boolean();
        const value: i64 = 1000 + random.uintLessThan(u32, 500);
        const from = if (random.boolean()) 0 else random.intRangeAtMost(i64, 0, stream.end);
        const lowest = @max(stream.log_start, from);
        var expected: ?*Frame = null;
        for (stream.frames.items) |*frame| {
            if (frame.truncated or frame.op.base + frame.op.count <= lowest) continue;
            if (frame.op.base + frame.op.count > stream.end) continue;
            if (by_time) {
                if (frame.op.timestamp < value) continue;
                if (expected == null or frame.op.base < expected.?.op.base) expected = frame;
            } else {
                if (expected == null or frame.op.timestamp > expected.?.op.timestamp) expected = frame;
            }
        }
        var bytes: [20 << 10]u8 = undefined;
        const completion = try model.read_async(.lookup, .{
            .stream = stream.id,
            .offset = from,
            .limit = stream.end,
            .bytes_max = std.math.maxInt(u32),
            .min_one_batch = true,
        }, if (by_time) .timestamp else .max_timestamp, value, &bytes);
        const status: Status = @fromBackingInt(completion.status);
        if (model.allow_read_errors and (status == .io or status == .corrupt)) return;
        try testing.expectEqual(.ok, status);
        if (expected == null) return testing.expectEqual(0, completion.bytes);
        try testing.expect(completion.bytes > 0);
        if (by_time) {
            var buffer: [16 << 10]u8 = undefined;
            try testing.expectEqualSlices(u8, bytes_of(expected.?, &buffer), bytes[0..completion.bytes]);
        } else {
            const found = @import("../store/format/frame.zig").Batch.max_timestamp(bytes[0..completion.bytes]);
            try testing.expectEqual(expected.?.op.timestamp, found);
        }
    }

    /// Stops the store in a random way: clean shutdown, process kill or power failure.
    pub fn crash(model: *Model) !void {
        const random = model.prng.random();
        switch (random.uintLessThan(u8, 4)) {
            0 => {
                const status = model.dir.close(true);
                if (status == .ok) model.durable = model.ops_end();
            },
            1 => {
                model.abandon();
                model.disk.process_kill();
            },
            2 => {
                model.abandon();
                model.disk.power_failure(.subset);
            },
            else => {
                model.abandon();
                model.disk.power_failure(.none);
            },
        }
        model.is_open = false;
    }

    /// Returns the log position after the last operation, which a clean shutdown makes durable.
    fn ops_end(model: *Model) u64 {
        if (model.ops.items.len == 0) return model.durable;
        return @max(model.durable, model.ops.items[model.ops.items.len - 1].log_position);
    }

    /// Frees the stores without writing anything, as a crash would.
    pub fn abandon(model: *Model) void {
        model.is_open = false;
        model.dir.log.deinit();
        model.dir.meta.deinit();
    }
};

/// Whether the tests run every seed and position that they name, as in the long tier.
/// Otherwise they run a sample.
pub fn is_exhaustive() bool {
    return std.mem.eql(u8, std.mem.span(std.c.getenv("TEST_TIER") orelse return false), "long");
}

/// Returns the seed range [start, end). `PYRALOG_SEEDS=first:count` overrides the arguments.
pub fn seeds(first: u64, count_max: u64) [2]u64 {
    const count = if (is_exhaustive()) count_max else @max(2, count_max / 10);
    const text = std.mem.span(std.c.getenv("PYRALOG_SEEDS") orelse return .{ first, first + count });
    var parts = std.mem.splitScalar(u8, text, ':');
    const start = std.fmt.parseInt(u64, parts.first(), 10) catch return .{ first, first + count };
    const more = std.fmt.parseInt(u64, parts.rest(), 10) catch 1;
    return .{ start, start + more };
}
