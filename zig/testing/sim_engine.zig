//! Exposes the storage engine to the replication simulator
//! (`test/sim/component/replication/engine.ts`). Each node has one store on a seeded, simulated
//! disk. There are no threads, so I/O happens only during these calls. Functions that return `i32`
//! return a `Status`.

const std = @import("std");
const abi = @import("../abi/abi_types.zig");
const batches = @import("batches.zig");
const data_dir = @import("../store/data_dir.zig");
const faulty = @import("io.zig");
const memory = @import("../os/memory.zig");
const frame = @import("../store/format/frame.zig");
const Status = @import("../abi/status.zig").Status;
const ReadRequest = @import("../store/read/tail.zig").ReadRequest;

const DataDir = data_dir.DataDirType(faulty.Faulty);
const Store = DataDir.Store;

/// Small enough that segments roll, seal and are recycled within one run.
const options: abi.OpenOptions = .{
    .log_segment_bytes = 64 << 10,
    .meta_segment_bytes = 64 << 10,
    .log_ring_bytes = 64 << 10,
    .meta_ring_bytes = 64 << 10,
    .streams_max = 16,
    .index_interval = 1024,
    .readers = 1,
    .read_slots = 1,
    .read_slot_bytes = 20 << 10,
    .flags = 0,
    .flush_interval_ms = 5,
    .prezero_mib_per_s = 1,
    .retention_check_ms = 10,
};

const nodes_max = 64;

const Node = struct {
    disk: faulty.Disk,
    dir: *DataDir,
};

var nodes: [nodes_max]?*Node = @splat(null);
const allocator = std.heap.c_allocator;

fn log_of(node: u32) *Store {
    return &nodes[node].?.dir.log;
}

/// Replaces the node's disk with an empty one.
export fn sim_disk_new(node: u32, seed: u32) void {
    sim_disk_free(node);
    const new = allocator.create(Node) catch @panic("out of memory allocating a node");
    const dirs = memory.reserve(DataDir, 1) catch @panic("out of memory allocating a store");
    new.* = .{ .disk = .init(allocator, .{ .seed = seed }), .dir = &dirs[0] };
    nodes[node] = new;
}

export fn sim_disk_free(node: u32) void {
    const old = nodes[node] orelse return;
    memory.release(DataDir, old.dir[0..1]);
    old.disk.deinit();
    allocator.destroy(old);
    nodes[node] = null;
}

/// Opens the store with an `IoMode`. `out`: recovered log end position, number of
/// corrupt ranges.
export fn sim_start(node: u32, io_mode: u32, out: [*]f64) i32 {
    const self = nodes[node].?;
    self.dir.io = .{ .disk = &self.disk };
    self.dir.threads = false;
    self.dir.wall_ms = null;
    var opened: abi.OpenResult = .{};
    var chosen = options;
    chosen.io_mode = io_mode;
    const status = self.dir.open("/data", &chosen, &opened);
    std.debug.assert(status != .ok or opened.io_mode == io_mode);
    if (status == .ok) self.dir.log.options.mark_idle_ns = 5 * std.time.ns_per_ms;
    out[0] = opened.log_tail;
    out[1] = @floatFromInt(opened.corrupt_ranges);
    return @backingInt(status);
}

/// Crashes the node: 0 = process kill, 1 = power failure that loses some unsynced writes, 2 = power
/// failure that loses all of them.
export fn sim_stop(node: u32, mode: u32) void {
    const self = nodes[node].?;
    self.dir.log.deinit();
    self.dir.meta.deinit();
    switch (mode) {
        0 => self.disk.process_kill(),
        1 => self.disk.power_failure(.subset),
        else => self.disk.power_failure(.none),
    }
}

/// Opens a stream. `out`: stream ID, fence, epoch, high watermark, 1 if newly created, end.
export fn sim_stream(node: u32, partition: u32, out: [*]f64) i32 {
    var entry: abi.StreamEntry = undefined;
    const status = Store.Append.open_stream(log_of(node), &@splat(7), partition, &entry);
    if (status != .ok) return @backingInt(status);
    out[0] = @floatFromInt(entry.stream);
    out[1] = @floatFromInt(entry.fence);
    out[2] = @floatFromInt(entry.epoch);
    out[3] = entry.high_watermark;
    out[4] = @floatFromInt(entry.flags & 1);
    out[5] = entry.end;
    return 0;
}

/// Appends a batch derived from `value`. `out`: log position, batch CRC.
export fn sim_append(
    node: u32,
    stream: u32,
    epoch: u32,
    base: f64,
    count: u32,
    high_watermark: f64,
    value: u32,
    sync: u32,
    out: [*]f64,
) i32 {
    var buffer: [4 << 10]u8 = undefined;
    const bytes = batches.batch(&buffer, .{
        .count = count,
        .body = value *% 2654435761 % 3000,
        .max_timestamp = value,
        .seed = value,
    });
    var appended: abi.AppendResult = undefined;
    const status = Store.Append.append(log_of(node), .{
        .stream = stream,
        .epoch = epoch,
        .needs_sync = sync != 0,
        .count = count,
        .base = @trunc(base),
        .high_watermark = @trunc(high_watermark),
        .bytes = bytes,
    }, &appended);
    out[0] = appended.log_position;
    out[1] = @floatFromInt(frame.Batch.crc(bytes));
    return @backingInt(status);
}

/// Applies an operation: 0 = fence, 1 = truncate, 2 = trim, 3 = delete. `out`: log position.
export fn sim_apply(node: u32, operation: u32, stream: u32, epoch: u32, offset: f64, out: [*]f64) i32 {
    const log = log_of(node);
    var appended: abi.AppendResult = undefined;
    const status = switch (operation) {
        0 => Store.Append.fence(log, stream, epoch, &appended),
        1 => Store.Append.truncate(log, stream, epoch, @trunc(offset), &appended),
        2 => Store.Append.trim(log, stream, @trunc(offset), &appended),
        else => Store.Append.delete_stream(log, stream),
    };
    out[0] = @floatFromInt(log.staged.load(.monotonic));
    return @backingInt(status);
}

/// Steps the writer, flusher and maintenance threads. `out`: written and durable log positions.
export fn sim_step(node: u32, out: [*]f64) void {
    const log = log_of(node);
    _ = Store.Writer.step(log);
    _ = Store.Flusher.step(log);
    _ = Store.Maintenance.step(log);
    nodes[node].?.disk.clock_ns += std.time.ns_per_ms;
    out[0] = @floatFromInt(log.written.load(.seq_cst));
    out[1] = @floatFromInt(log.durable.load(.seq_cst));
}

/// Flips a bit in the batch that ends at the given log position and returns 1. Returns 0 if the
/// batch is still served from the ring, or is in an unsealed segment, where recovery could treat it
/// as a torn write.
export fn sim_corrupt(node: u32, log_position: f64) u32 {
    const position = @as(u64, @trunc(log_position)) - 8;
    const log = log_of(node);
    const segment = log.segment_at(position) orelse return 0;
    const offset = position - segment.first_position;
    if (segment.state != .sealed) return 0;
    if (segment.ring_cursor) |start| if (log.ring.contains(start + offset)) return 0;
    var buffer: [64]u8 = undefined;
    const path = std.fmt.bufPrint(&buffer, "/data/log/{d:0>10}.seg", .{segment.file_id}) catch unreachable;
    nodes[node].?.disk.flip_bit(path, offset, 1);
    return 1;
}

/// Reads a digest (`level` 0 = fsync, 1 = os) or, for any other level, one batch into `target`.
/// `out`: next offset, byte count.
export fn sim_read(
    node: u32,
    stream: u32,
    epoch: u32,
    from: f64,
    to: f64,
    level: u32,
    target: [*]u8,
    target_length: usize,
    out: [*]f64,
) i32 {
    const log = log_of(node);
    const request: ReadRequest = .{
        .stream = stream,
        .offset = @trunc(from),
        .limit = @trunc(to),
        .bytes_max = 0,
        .min_one_batch = true,
        .epoch = epoch,
        .block_shift = 0,
    };
    const submitted = Store.Reader.submit(log, if (level > 1) .replica_read else .digest, 1, request, .timestamp, level);
    if (submitted != .ok) return @backingInt(submitted);
    while (Store.Reader.step(log, 0)) {}
    while (true) {
        var poll: abi.Poll = undefined;
        var completions: [1]abi.Completion = undefined;
        if (log.poll(&poll, &completions) != .ok or poll.completions == 0) return @backingInt(Status.closed);
        const done = completions[0];
        if (abi.is_event(done.kind)) continue;
        out[0] = done.next_offset;
        out[1] = if (done.status == 0) @floatFromInt(done.bytes) else 0;
        const status = Store.Reader.take_slot(log, done.slot, target[0..target_length]);
        return if (status == .ok) done.status else @backingInt(status);
    }
}
