//! A restart without a reboot finds bytes and names in the page cache that are not on disk. Whatever
//! the store then reports as durable must survive a later power failure.

const std = @import("std");
const testing = std.testing;
const abi = @import("../../abi/abi_types.zig");
const batches = @import("../../testing/batches.zig");
const faulty = @import("../../testing/io.zig");
const model_zig = @import("../../testing/model.zig");
const node_zig = @import("node.zig");
const Model = model_zig.Model;
const Node = node_zig.Node;
const Store = node_zig.Store;

/// Returns whether the fault fired.
fn run(seed: u64, site: faulty.Site, nth: u64) !bool {
    var model: Model = undefined;
    try model.init(seed);
    defer model.deinit();

    errdefer std.debug.print("seed {d} site {any} nth {d}\n", .{ seed, site, nth });
    model.allow_read_errors = true;
    model.interleaved = seed % 2 == 1;
    model.disk.schedule_fault(.{ .site = site, .fault = .io, .nth = nth });
    if (model.start() == .ok) {
        try model.check_recovery();
        for (0..2000) |_| {
            if (model.disk.scheduled_count == 0) break;
            try model.step();
        }
        // The process may end before it has recorded the failure.
        if (seed % 3 != 0) for (0..4) |_| model.run_thread(.maintenance);
        model.abandon();
    }
    const has_fired = model.disk.scheduled_count == 0;
    model.disk.clear_faults();
    model.disk.process_kill();
    model.allow_read_errors = false;
    try model.start_and_check();
    for (0..model.prng.random().uintLessThan(u32, 400)) |_| try model.step();
    model.abandon();
    model.disk.power_failure(.none);
    try model.start_and_check();
    return has_fired;
}

test "failed sync: a power failure after the restart loses nothing that was durable" {
    for ([_]faulty.Site{ .sync_data, .sync, .sync_dir }) |site| {
        var fired: u32 = 0;
        const range = model_zig.seeds(0, 160);
        for (range[0]..range[1]) |seed| fired += @intFromBool(try run(seed, site, seed % 19));
        try testing.expect(fired >= (range[1] - range[0]) / 4);
    }
}

fn append_to(store: *Store) !void {
    var entry: abi.StreamEntry = undefined;
    try testing.expectEqual(.ok, Store.Append.open_stream(store, &@splat(1), 0, &entry));
    var buffer: [16 << 10]u8 = undefined;
    const batch = batches.batch(&buffer, .{ .body = 12 << 10 });
    try testing.expectEqual(.ok, Node.append_batch(store, entry.stream, 0, batch));
}

test "failed sync: the restart stores the tail of the log and of the Raft journal" {
    inline for (.{ "log", "meta" }) |name| {
        const node = try Node.start(.{});
        defer node.destroy();

        const store = &@field(node.dir, name);
        try append_to(store);
        node.disk.schedule_fault(.{ .site = .sync_data, .fault = .io, .suffix = ".seg" });
        try testing.expectEqual(.failed, Store.Writer.step(store));
        const end = store.staged.load(.seq_cst);
        try node.restart();
        try testing.expectEqual(end, store.durable.load(.seq_cst));

        node.stop_stores();
        node.disk.power_failure(.none);
        try testing.expectEqual(.ok, node.open());
        var cursor: Store.Reader.Cursor = .init(store, .{
            .stream = 1,
            .offset = 0,
            .limit = 1,
            .bytes_max = 1 << 20,
            .min_one_batch = true,
        }, store.reader.scratch);
        defer cursor.deinit();

        try testing.expect(cursor.next() != null);
        try testing.expectEqual(0, store.corruption.count);
    }
}

test "failed sync: a snapshot that a restart reads has a durable name" {
    const node = try Node.start(.{});
    defer node.destroy();

    const store = &node.dir.meta;
    try testing.expectEqual(.ok, Store.Snapshots.write(store, .{ .request = 1, .index = 7, .size = 5, .position = 0 }, "state"));
    node.disk.schedule_fault(.{ .site = .sync_dir, .fault = .io });
    try testing.expect(Store.Snapshots.step(store));
    try node.restart();
    node.stop_stores();
    node.disk.power_failure(.none);
    try testing.expectEqual(.ok, node.open());
    try testing.expect(node.disk.names.find("/data/meta/snapshot-0000000000000007") != null);
}

test "failed sync: the flusher does not take an error away from the writer" {
    const node = try Node.start(.{});
    defer node.destroy();

    const store = node.log();
    try append_to(store);
    const durable = store.durable.load(.seq_cst);
    const Hook = struct {
        fn fail_flusher(context: *anyopaque) void {
            const self: *Node = @ptrCast(@alignCast(context));
            const written = self.log().written.load(.seq_cst);
            if (written == self.log().durable.load(.seq_cst)) return;
            self.disk.before_io = null;
            self.disk.schedule_fault(.{ .site = .sync_data, .fault = .io });
            Store.Flusher.request(self.log(), written);
            _ = Store.Flusher.step(self.log());
        }
    };
    node.disk.before_io = .{ .context = node, .call = Hook.fail_flusher };
    _ = Store.Writer.step(store);
    try testing.expect(store.has_failed());
    try testing.expectEqual(durable, store.durable.load(.seq_cst));
}
