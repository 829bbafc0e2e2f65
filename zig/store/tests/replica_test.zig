//! Model-based tests of replica writes: multiple epochs, late and duplicate batches, truncation.

const std = @import("std");
const testing = std.testing;
const faulty = @import("../../testing/io.zig");
const Copies = @import("../../testing/copies.zig").Copies;
const model_zig = @import("../../testing/model.zig");
const Model = model_zig.Model;

fn run(seed: u64, lives: u32, steps: u32, copies: *Copies) !void {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d}\n", .{seed});
    model.copies = copies;
    model.interleaved = true;
    const random = model.order.random();
    for (0..lives) |_| {
        try model.start_and_check();
        try copies.restarted(&model);
        try model.check_all();
        for (0..steps) |_| try model.step();
        try model.check_all();
        if (random.boolean()) {
            model.abandon();
            model.disk.power_cut(if (random.boolean()) .subset else .none);
        } else try model.crash();
    }
    try model.start_and_check();
}

test "replica: epochs, gaps, late batches and truncations survive crashes (seeds 0 to 29)" {
    const range = model_zig.seeds(0, 30);
    var sum: Copies = .{};
    for (range[0]..range[1]) |seed| {
        var copies: Copies = .{};
        try run(seed, 5, 300, &copies);
        inline for (.{ "late", "again", "dropped", "listed" }) |name| {
            @field(sum, name) += @field(copies, name);
        }
    }
    if (range[1] - range[0] < 30) return;
    // Check coverage: each of these cases must have occurred.
    inline for (.{ "late", "again", "dropped", "listed" }) |name| {
        try testing.expect(@field(sum, name) > 30);
    }
}

/// Corrupts a frame beyond local repair (two header bits or one payload bit), then rewrites it.
fn rot(seed: u64, sum: *Copies) !void {
    var model: Model = undefined;
    var copies: Copies = .{};
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d}\n", .{seed});
    model.copies = &copies;
    try model.start_and_check();
    for (0..400) |_| try model.step();
    const random = model.order.random();
    const harmed = &model.streams[random.uintLessThan(usize, model_zig.streams_max)];
    if (!harmed.live or harmed.frames.items.len == 0) return;
    const hit = &harmed.frames.items[random.uintLessThan(usize, harmed.frames.items.len)];
    if (hit.hidden or hit.op.base < harmed.log_start) return;
    const slot = model.log().segment_at(hit.start()) orelse return;
    const at = hit.start() - slot.first_position;
    var buffer: [64]u8 = undefined;
    const path = try std.fmt.bufPrint(&buffer, "/data/log/{d:0>10}.seg", .{slot.file_id});
    try testing.expectEqual(.ok, model.dir.close(true));
    model.open = false;
    if (random.boolean()) {
        for ([_]u64{ 24, 41 }) |place| model.disk.flip_bit(path, at + place, 1);
    } else model.disk.flip_bit(path, at + 64 + 50, 1);

    try testing.expectEqual(.ok, model.start());
    model.tolerant = true;
    // A digest must never report a stored batch as absent, even for an open-ended range.
    for (&model.streams) |*stream| {
        if (!stream.live) continue;
        const partition = copies.partition_of(&model, stream);
        for (partition.epochs[0..partition.count]) |*epoch| {
            const certain = try copies.check_digest(&model, stream, epoch, epoch.start, 1 << 50);
            sum.doubted += @intFromBool(!certain);
            try copies.repair(&model, stream, epoch);
        }
    }
    // After the repair, the digest of that batch's range is certain again.
    const partition = copies.partition_of(&model, harmed);
    for (partition.epochs[0..partition.count]) |*epoch| {
        if (epoch.number == hit.op.epoch) {
            const end = hit.op.base + hit.op.count;
            try testing.expect(try copies.check_digest(&model, harmed, epoch, hit.op.base, end));
        }
    }
    sum.repaired += copies.repaired;
}

test "replica: a corrupt batch is never reported absent and can be repaired (seeds 0 to 59)" {
    const range = model_zig.seeds(0, 60);
    var sum: Copies = .{};
    for (range[0]..range[1]) |seed| try rot(seed, &sum);
    if (range[1] - range[0] == 60) try testing.expect(sum.repaired > 10 and sum.doubted > 10);
}
