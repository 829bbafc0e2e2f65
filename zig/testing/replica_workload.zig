//! A model workload that writes like a replica. Batches arrive with gaps, late or more than once,
//! but an epoch has only one value per offset. Sealing an epoch truncates the batches past its end
//! before the next epoch begins, and all truncations are replayed after a restart.

const std = @import("std");
const testing = std.testing;
const abi = @import("../abi/abi_types.zig");
const batches = @import("batches.zig");
const model_zig = @import("model.zig");
const Model = model_zig.Model;
const Op = model_zig.Op;
const Status = @import("../abi/status.zig").Status;
const Store = model_zig.Store;

const epochs_max = 64;

const Epoch = struct {
    number: u32,
    start: i64,
    /// End offset (exclusive), or null until the epoch is sealed.
    end: ?i64 = null,
    /// Records per batch.
    count: u32,
    /// The leader's log end offset.
    next: i64,

    fn batches_below(epoch: *const Epoch, offset: i64) i64 {
        return @divFloor(@max(0, offset - epoch.start), epoch.count);
    }
};

/// A partition's cluster metadata, which survives local disk failures.
const Partition = struct {
    topic: u32 = 0,
    epochs: [epochs_max]Epoch = undefined,
    count: u32 = 0,

    fn newest(partition: *Partition) *Epoch {
        return &partition.epochs[partition.count - 1];
    }
};

pub const ReplicaWorkload = struct {
    partitions: [model_zig.streams_max]Partition = @splat(.{}),
    /// Coverage counters. Tests assert that each case occurred.
    late: u32 = 0,
    duplicates: u32 = 0,
    truncated: u32 = 0,
    repaired: u32 = 0,
    inconclusive: u32 = 0,
    listed: u32 = 0,

    pub fn partition_of(workload: *ReplicaWorkload, model: *Model, stream: *const model_zig.Stream) *Partition {
        const index = for (&model.streams, 0..) |*candidate, index| {
            if (candidate == stream) break index;
        } else unreachable;
        const partition = &workload.partitions[index];
        if (partition.topic != stream.topic) {
            partition.* = .{ .topic = stream.topic, .count = 1 };
            partition.epochs[0] = .{ .number = 1, .start = 0, .count = 3, .next = 0 };
        }
        return partition;
    }

    pub fn step(workload: *ReplicaWorkload, model: *Model) !void {
        const random = model.prng.random();
        const stream = try model.pick_stream() orelse return;
        const partition = workload.partition_of(model, stream);
        const epoch = partition.newest();
        switch (random.uintLessThan(u8, 40)) {
            // Leave a gap: these batches belong to copysets on other nodes.
            0...2 => epoch.next += epoch.count * random.uintLessThan(u8, 8),
            3...7 => {
                const chosen = &partition.epochs[random.uintLessThan(u32, partition.count)];
                const written = chosen.batches_below(chosen.end orelse chosen.next);
                if (written == 0) return;
                const nth = random.intRangeLessThan(i64, 0, written);
                try workload.store(model, stream, chosen, chosen.start + nth * chosen.count);
            },
            8...9 => if (epoch.next > epoch.start) {
                try workload.store(model, stream, epoch, epoch.next - epoch.count);
            },
            10 => try workload.seal(model, stream, partition),
            11 => try trim(model, stream, epoch.next),
            else => {
                epoch.next += epoch.count;
                try workload.store(model, stream, epoch, epoch.next - epoch.count);
            },
        }
    }

    /// Derives a batch from its topic, epoch and offset, so that duplicates are identical.
    fn op_of(stream: *const model_zig.Stream, epoch: *const Epoch, base: i64) Op {
        var prng = std.Random.DefaultPrng.init((@as(u64, stream.topic) << 40) + (@as(u64, epoch.number) << 32) + @as(u64, @intCast(base)));
        const random = prng.random();
        return .{
            .log_position = 0,
            .stream = stream.id,
            .kind = .append,
            .epoch = epoch.number,
            .base = base,
            .count = epoch.count,
            .body = random.uintLessThan(u32, if (random.uintLessThan(u8, 12) == 0) 12 << 10 else 400),
            .timestamp = 1000 + random.uintLessThan(u16, 500),
            .seed = random.int(u64),
        };
    }

    /// Appends each unreadable batch of the epoch again, as if fetched from another replica.
    pub fn repair(workload: *ReplicaWorkload, model: *Model, stream: *model_zig.Stream, epoch: *const Epoch) !void {
        for (stream.frames.items) |*frame| {
            if (frame.truncated or frame.op.epoch != epoch.number or frame.op.base < stream.log_start) continue;
            const status, _ = try read_batch(model, stream, epoch, frame.op.base);
            if (status == .ok) continue;
            const staged = model.log().staged.load(.seq_cst);
            var retry = frame.op;
            retry.log_position = 0;
            while (retry.log_position == 0) : (model.run_thread(.writer)) retry.log_position = try append(model, retry) orelse 0;
            try testing.expect(retry.log_position > staged);
            workload.repaired += 1;
        }
        while (model.log().durable.load(.seq_cst) < model.log().staged.load(.seq_cst)) {
            model.run_thread(.writer);
            model.run_thread(.flusher);
            model.disk.clock_ns += std.time.ns_per_ms;
        }
    }

    fn store(workload: *ReplicaWorkload, model: *Model, stream: *model_zig.Stream, epoch: *const Epoch, base: i64) !void {
        var op = op_of(stream, epoch, base);
        const staged = model.log().staged.load(.seq_cst);
        const late = base < stream.end;
        op.log_position = try append(model, op) orelse return;
        if (op.log_position > staged) {
            workload.late += @intFromBool(late);
            return model.record(op);
        }
        workload.duplicates += 1;
        // The append was deduplicated, so the returned position must cover an existing batch.
        for (stream.frames.items) |*frame| {
            const same = frame.op.epoch == op.epoch and frame.op.base == base;
            if (same and !frame.truncated and frame.op.log_position <= op.log_position) return;
        }
        return error.AcknowledgedMissingBatch;
    }

    fn append(model: *Model, op: Op) !?u64 {
        var buffer: [16 << 10]u8 = undefined;
        var appended: abi.AppendResult = undefined;
        const status = Store.Append.append(model.log(), .{
            .stream = op.stream,
            .epoch = op.epoch,
            .needs_sync = model.sync_always or model.prng.random().boolean(),
            .count = op.count,
            .base = op.base,
            .high_watermark = 0,
            .bytes = batches.batch(&buffer, .{
                .count = op.count,
                .body = op.body,
                .max_timestamp = op.timestamp,
                .seed = op.seed,
            }),
        }, &appended);
        if (!try model.expect_append(status)) return null;
        return @trunc(appended.log_position);
    }

    /// Seals the current epoch at a batch boundary at or above the log start, and opens the next.
    fn seal(workload: *ReplicaWorkload, model: *Model, stream: *model_zig.Stream, partition: *Partition) !void {
        const random = model.prng.random();
        if (partition.count == epochs_max) return;
        const epoch = partition.newest();
        const lowest = epoch.batches_below(@max(epoch.start, stream.log_start) + epoch.count - 1);
        const highest = epoch.batches_below(epoch.next);
        if (lowest > highest) return;
        const near = @max(lowest, highest - 6);
        const end = epoch.start + epoch.count * random.intRangeAtMost(i64, near, highest);
        const number = epoch.number + 1 + random.uintLessThan(u8, 2);
        // The new epoch takes effect only after the store has accepted the truncation.
        if (!try workload.truncate(model, stream, number, end)) return;
        epoch.end = end;
        partition.epochs[partition.count] = .{
            .number = number,
            .start = end,
            .count = 1 + random.uintLessThan(u8, 5),
            .next = end,
        };
        partition.count += 1;
    }

    /// Truncates batches of earlier epochs from `start` on. Returns false if the store rejects it.
    fn truncate(workload: *ReplicaWorkload, model: *Model, stream: *model_zig.Stream, epoch: u32, start: i64) !bool {
        var appended: abi.AppendResult = undefined;
        const staged = model.log().staged.load(.seq_cst);
        const status = Store.Append.truncate(model.log(), stream.id, epoch - 1, start, &appended);
        if (!try model.expect_append(status)) return false;
        for (stream.frames.items) |*frame| {
            const orphan = frame.op.epoch < epoch and frame.op.base >= start;
            workload.truncated += @intFromBool(orphan and !frame.truncated);
        }
        // Record it even if the store wrote no frame; reads then verify that none was needed.
        try model.record(.{
            .log_position = @trunc(appended.log_position),
            .stream = stream.id,
            .kind = .truncate,
            .epoch = epoch - 1,
            .base = start,
            .count = @intFromBool(appended.log_position > @as(f64, @floatFromInt(staged))),
        });
        return true;
    }

    fn trim(model: *Model, stream: *model_zig.Stream, next: i64) !void {
        const highest = @min(next, stream.end);
        if (highest <= stream.log_start) return;
        const offset = model.prng.random().intRangeAtMost(i64, stream.log_start, highest);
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

    /// Repeats every truncation, as a node does when it replays its metadata after a restart.
    pub fn replay_truncations(workload: *ReplicaWorkload, model: *Model) !void {
        for (&model.streams) |*stream| {
            if (!stream.live) continue;
            const partition = workload.partition_of(model, stream);
            for (partition.epochs[1..partition.count]) |*epoch| {
                _ = try workload.truncate(model, stream, epoch.number, epoch.start);
            }
        }
    }

    pub fn check(workload: *ReplicaWorkload, model: *Model, stream: *model_zig.Stream) !void {
        const random = model.prng.random();
        const partition = workload.partition_of(model, stream);
        const epoch = &partition.epochs[random.uintLessThan(u32, partition.count)];
        const highest = @max(epoch.next, epoch.start) + 3;
        const from = random.intRangeAtMost(i64, epoch.start, highest);
        if (random.boolean()) return check_batch(model, stream, epoch, from);
        const to = random.intRangeAtMost(i64, from, highest + 10);
        const is_conclusive = try workload.check_digest(model, stream, epoch, from, to);
        // Without corruption, only unsynced writes can make a digest inconclusive.
        if (!is_conclusive and !model.allow_read_errors) try testing.expect(model.unsynced);
    }

    fn read_batch(model: *Model, stream: *model_zig.Stream, epoch: *const Epoch, at: i64) !struct { Status, u32 } {
        const completion = try model.read_async(.replica_read, .{
            .stream = stream.id,
            .offset = at,
            .limit = std.math.maxInt(i64),
            .bytes_max = 0,
            .min_one_batch = true,
            .epoch = epoch.number,
        }, .timestamp, 0, &read_bytes);
        return .{ @fromBackingInt(completion.status), completion.bytes };
    }

    var read_bytes: [20 << 10]u8 = undefined;

    fn check_batch(model: *Model, stream: *model_zig.Stream, epoch: *const Epoch, at: i64) !void {
        const status, const size = try read_batch(model, stream, epoch, at);
        if (model.allow_read_errors and (status == .io or status == .corrupt)) return;
        if (at < stream.log_start) return testing.expectEqual(.out_of_range, status);
        for (stream.frames.items) |*frame| {
            if (frame.truncated or frame.op.epoch != epoch.number or frame.op.base > at) continue;
            if (frame.op.base + frame.op.count <= at) continue;
            try testing.expectEqual(.ok, status);
            var buffer: [16 << 10]u8 = undefined;
            return testing.expectEqualSlices(u8, Model.bytes_of(frame, &buffer), read_bytes[0..size]);
        }
        return testing.expectEqual(.absent, status);
    }

    /// Checks that the digest of [from, to) lists only stored batches and, where it is conclusive,
    /// every durable one. Returns whether the whole digest is conclusive.
    pub fn check_digest(
        workload: *ReplicaWorkload,
        model: *Model,
        stream: *model_zig.Stream,
        epoch: *const Epoch,
        from: i64,
        to: i64,
    ) !bool {
        const durable = model.log().durable.load(.seq_cst);
        model.unsynced = durable < model.log().staged.load(.seq_cst);
        var offset = @max(from, stream.log_start);
        var is_conclusive = true;
        const shift = ([_]u6{ 0, 0, 1, 3, 63 })[@intCast(@mod(from +% to, 5))];
        while (offset < to) {
            var bytes: [20 << 10]u8 align(8) = undefined;
            const completion = try model.read_async(.digest, .{
                .stream = stream.id,
                .offset = offset,
                .limit = to,
                .bytes_max = if (shift == 0) 0 else std.math.maxInt(u32),
                .min_one_batch = true,
                .epoch = epoch.number,
                .block_shift = shift,
            }, .timestamp, 0, &bytes);
            try testing.expectEqual(0, completion.status);
            const numbers: []const f64 = @ptrCast(bytes[0..completion.bytes]);
            is_conclusive = is_conclusive and numbers[0] == 1;
            const next: i64 = @trunc(completion.next_offset);
            try testing.expect(next > offset);
            var triples = numbers[1..];
            while (triples.len > 0) : (triples = triples[3..]) {
                const base: i64 = @trunc(triples[0]);
                if (numbers[0] == 1) try expect_none(stream, epoch, offset, base, durable);
                try testing.expect(base >= offset);
                const end = base + @as(i64, @trunc(triples[1]));
                offset = base;
                while (offset < end) : (workload.listed += 1) {
                    try testing.expect(offset < to and offset >> shift == base >> shift);
                    offset += try expect_listed(stream, epoch, offset, if (shift == 0) triples[2] else null);
                }
                try testing.expectEqual(end, offset);
            }
            if (numbers[0] == 1) try expect_none(stream, epoch, offset, next, durable);
            offset = next;
        }
        return is_conclusive;
    }

    /// Returns the offset count of the batch.
    fn expect_listed(stream: *model_zig.Stream, epoch: *const Epoch, base: i64, listed_crc: ?f64) !i64 {
        for (stream.frames.items) |*frame| {
            if (frame.truncated or frame.op.epoch != epoch.number or frame.op.base != base) continue;
            var buffer: [16 << 10]u8 = undefined;
            const bytes = Model.bytes_of(frame, &buffer);
            const crc = std.mem.readInt(u32, bytes[17..21], .big);
            if (listed_crc) |listed| try testing.expectEqual(@as(f64, @floatFromInt(crc)), listed);
            return frame.op.count;
        }
        return error.DigestListsMissingBatch;
    }

    fn expect_none(stream: *model_zig.Stream, epoch: *const Epoch, from: i64, to: i64, durable: u64) !void {
        for (stream.frames.items) |*frame| {
            if (frame.truncated or frame.op.epoch != epoch.number or frame.op.log_position > durable) continue;
            // A batch belongs to the range that contains its base offset.
            const inside = frame.op.base >= from and frame.op.base < to;
            if (inside and frame.op.base >= stream.log_start) return error.DigestOmitsStoredBatch;
        }
    }
};
