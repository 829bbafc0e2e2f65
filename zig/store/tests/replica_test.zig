//! Model-based tests of replica writes: multiple epochs, late and duplicate batches, truncation.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const Node = @import("node.zig").Node;
const Store = @import("node.zig").Store;
const faulty = @import("../../testing/io.zig");
const ReplicaWorkload = @import("../../testing/replica_workload.zig").ReplicaWorkload;
const model_zig = @import("../../testing/model.zig");
const Model = model_zig.Model;

fn run(seed: u64, boots: u32, steps: u32, workload: *ReplicaWorkload) !void {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d}\n", .{seed});
    model.workload = workload;
    model.interleaved = true;
    if (seed % 3 == 0) model.merge_bytes_per_s = 1 << 30;
    const random = model.schedule_prng.random();
    for (0..boots) |_| {
        try model.start_and_check();
        try workload.replay_truncations(&model);
        try model.check_all();
        for (0..steps) |_| try model.step();
        try model.check_all();
        if (random.boolean()) {
            model.abandon();
            model.disk.power_failure(if (random.boolean()) .subset else .none);
        } else try model.crash();
    }
    try model.start_and_check();
}

test "replica: epochs, gaps, late batches and truncations survive merges and crashes (seeds 0 to 29)" {
    const range = model_zig.seeds(0, 30);
    var sum: ReplicaWorkload = .{};
    for (range[0]..range[1]) |seed| {
        var workload: ReplicaWorkload = .{};
        try run(seed, 5, 300, &workload);
        inline for (.{ "late", "duplicates", "truncated", "listed" }) |name| {
            @field(sum, name) += @field(workload, name);
        }
    }
    if (range[1] - range[0] < 30) return;
    // Check coverage: each of these cases must have occurred.
    inline for (.{ "late", "duplicates", "truncated", "listed" }) |name| {
        try testing.expect(@field(sum, name) > 30);
    }
}

/// Corrupts a frame beyond local repair (two header bits or one payload bit), then rewrites it.
fn corrupt_and_repair(seed: u64, sum: *ReplicaWorkload) !void {
    var model: Model = undefined;
    var workload: ReplicaWorkload = .{};
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d}\n", .{seed});
    model.workload = &workload;
    try model.start_and_check();
    for (0..400) |_| try model.step();
    const random = model.schedule_prng.random();
    const target_stream = &model.streams[random.uintLessThan(usize, model_zig.streams_max)];
    if (!target_stream.live or target_stream.frames.items.len == 0) return;
    const target = &target_stream.frames.items[random.uintLessThan(usize, target_stream.frames.items.len)];
    if (target.truncated or target.op.base < target_stream.log_start) return;
    const slot = model.log().segment_at(target.start()) orelse return;
    const at = target.start() - slot.first_position;
    var buffer: [64]u8 = undefined;
    const path = try std.fmt.bufPrint(&buffer, "/data/log/{d:0>10}.seg", .{slot.file_id});
    try testing.expectEqual(.ok, model.dir.close(true));
    model.is_open = false;
    if (random.boolean()) {
        for ([_]u64{ 24, 41 }) |field_offset| model.disk.flip_bit(path, at + field_offset, 1);
    } else model.disk.flip_bit(path, at + 64 + 50, 1);

    try testing.expectEqual(.ok, model.start());
    model.allow_read_errors = true;
    // A digest must never report a stored batch as absent, even for an open-ended range.
    for (&model.streams) |*stream| {
        if (!stream.live) continue;
        const partition = workload.partition_of(&model, stream);
        for (partition.epochs[0..partition.count]) |*epoch| {
            const is_conclusive = try workload.check_digest(&model, stream, epoch, epoch.start, 1 << 50);
            sum.inconclusive += @intFromBool(!is_conclusive);
            try workload.repair(&model, stream, epoch);
        }
    }
    // After the repair, the digest of that batch's range is conclusive again.
    const partition = workload.partition_of(&model, target_stream);
    for (partition.epochs[0..partition.count]) |*epoch| {
        if (epoch.number == target.op.epoch) {
            const end = target.op.base + target.op.count;
            try testing.expect(try workload.check_digest(&model, target_stream, epoch, target.op.base, end));
        }
    }
    sum.repaired += workload.repaired;
}

test "replica: a corrupt batch is never reported absent and can be repaired (seeds 0 to 59)" {
    const range = model_zig.seeds(0, 60);
    var sum: ReplicaWorkload = .{};
    for (range[0]..range[1]) |seed| try corrupt_and_repair(seed, &sum);
    if (range[1] - range[0] == 60) try testing.expect(sum.repaired > 10 and sum.inconclusive > 10);
}

test "replica: a digest of any epoch spans epochs and omits truncated batches (active and sealed indexes)" {
    const node = try Node.start(.{});
    defer node.destroy();

    const id = try node.open_stream(0);
    for (0..6) |base| try node.put(id, .{ .epoch = if (base < 2) 1 else 2, .base = @intCast(base) });
    var appended: abi.AppendResult = undefined;
    try testing.expectEqual(.ok, Store.Append.truncate(node.log(), id, 2, 4, &appended));
    // Epoch 3 starts at offset 4, and this replica misses its first two batches.
    for (6..9) |base| try node.put(id, .{ .epoch = @intCast(base - 3), .base = @intCast(base) });
    const filler = try node.open_stream(1);
    for (0..2) |_| {
        node.run_background();
        try node.submit(.digest, id, 9, .timestamp, 0);
        while (Store.Reader.step(node.log(), 0)) {}
        var done: [1]abi.Completion = undefined;
        _ = try node.poll(&done);
        var page: [7]f64 = @splat(-1);
        try testing.expectEqual(.ok, Store.Reader.take_slot(node.log(), done[0].slot, std.mem.asBytes(&page)));
        try testing.expectEqualSlices(f64, &.{ 1, 0, 4, 0, 6, 3, 0 }, &page);
        try node.append_all(filler, 20, 15_000, 1);
        try node.restart();
    }
}
