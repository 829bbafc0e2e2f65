//! Tests the I/O layer on real files, with buffered and direct I/O.

const std = @import("std");
const testing = std.testing;
const c = std.c;
const io_layer = @import("io.zig");
const Real = io_layer.Real;
const Durability = io_layer.Durability;
const direct_bytes = io_layer.direct_bytes;

const TestDirectory = struct {
    buffer: [256]u8 = undefined,
    len: usize = 0,
    count: u32 = 0,

    fn path(directory: *TestDirectory, io: *Real, name: []const u8, out: *[512]u8) [:0]u8 {
        if (directory.len == 0) {
            var id: [8]u8 = undefined;
            io.random(&id);
            const root = std.mem.span(c.getenv("TMPDIR") orelse "/tmp");
            const text = std.fmt.bufPrint(&directory.buffer, "{s}/pyralog-io-{x}", .{
                root,
                id,
            }) catch unreachable;
            directory.len = text.len;
        }
        return std.fmt.bufPrintSentinel(out, "{s}/{s}", .{
            directory.buffer[0..directory.len],
            name,
        }, 0) catch unreachable;
    }
};

test "io: file contents, sizes and names round-trip (real files)" {
    var io: Real = .{};
    var directory: TestDirectory = .{};
    var buffers: [3][512]u8 = undefined;
    const root = directory.path(&io, "", &buffers[0]);
    const one = directory.path(&io, "one", &buffers[1]);
    const two = directory.path(&io, "two", &buffers[2]);

    try io.make_dir(root);
    defer _ = c.rmdir(root);

    try testing.expectError(error.Exists, io.make_dir(root));
    try testing.expectError(error.NotFound, io.open(one, .read));
    const file = try io.open(one, .create_exclusive);
    defer io.unlink(two) catch {};
    defer io.close(file);

    try testing.expectError(error.Exists, io.open(one, .create_exclusive));
    try io.allocate(file, 65536);
    try testing.expectEqual(65536, try io.size(file));
    try io.allocate(file, 4096);
    try testing.expectEqual(65536, try io.size(file));
    try io.pwrite(file, "hello", 65534);
    try io.sync_data(file);
    try io.sync(file);
    var buffer: [16]u8 = undefined;
    try testing.expectEqual(7, try io.pread(file, &buffer, 65532));
    try testing.expectEqualStrings("\x00\x00hello", buffer[0..7]);
    const mapping = try io.map_read(file, 65539);
    try testing.expectEqualStrings("hello", mapping[65534..]);
    io.unmap(mapping);
    try io.truncate(file, 3);
    try testing.expectEqual(3, try io.size(file));

    try testing.expect(!try io.exchange(one, two));
    try io.rename(one, two);
    try io.sync_dir(root);
    try testing.expectError(error.NotDirectory, io.sync_dir(two));
    var names: struct {
        count: u32 = 0,
        fn add(self: *@This(), name: [:0]const u8) void {
            if (std.mem.eql(u8, name, "two")) self.count += 1 else self.count += 100;
        }
    } = .{};
    try io.list(root, &names, @TypeOf(names).add);
    try testing.expectEqual(1, names.count);

    const other = try io.open(one, .create_exclusive);
    defer io.unlink(one) catch {};
    defer io.close(other);

    const exchanged = try io.exchange(one, two);
    // APFS can always swap. Some file systems on Linux cannot.
    if (@import("builtin").os.tag == .macos) try testing.expect(exchanged);
    const named_two = try io.open(two, .read);
    defer io.close(named_two);

    try testing.expectEqual(@as(u64, if (exchanged) 0 else 3), try io.size(named_two));

    const space = try io.free_space(root);
    try testing.expect(space.total > 0 and space.free <= space.total);
}

test "io: alternating direct and buffered writes are visible to buffered reads (real files)" {
    var io: Real = .{};
    var directory: TestDirectory = .{};
    var buffers: [2][512]u8 = undefined;
    const root = directory.path(&io, "", &buffers[0]);
    const path = directory.path(&io, "one", &buffers[1]);
    try io.make_dir(root);
    defer _ = c.rmdir(root);

    const file = try io.open(path, .create_exclusive);
    defer io.unlink(path) catch {};
    defer io.close(file);

    try io.allocate(file, 65536);
    var blocks: [4][direct_bytes]u8 align(direct_bytes) = undefined;
    const reader = try io.open(path, .read);
    defer io.close(reader);

    const support = try io.probe_direct_io(file, &blocks[3]);
    const vectors: [3][]const u8 = .{ &blocks[2], std.mem.sliceAsBytes(blocks[0..2]), &blocks[2] };
    var read: [5 * direct_bytes]u8 = undefined;
    // Each write replaces blocks that the last read has cached, and that may still be dirty.
    for (0..8) |round| {
        for (&blocks, 1..) |*block, value| block.* = @splat(@intCast(10 * round + value));
        if (support != .none) try io.set_direct_io(file, round % 2 == 1);
        try io.pwritev(file, &vectors, direct_bytes, if (round % 4 < 2) .unsynced else .synced);
        const cached = io.pread_cached(reader, &read, 0);
        try testing.expectEqual(read.len - cached, try io.pread(reader, read[cached..], cached));
        for ([_]usize{ 3, 1, 2, 3 }, 1..) |value, nth| try testing.expectEqual(10 * round + value, read[nth * direct_bytes]);
        if (support == .mixable) try testing.expectEqual(read.len, io.pread_cached(reader, &read, 0));
    }
}

test "io: a file lock is exclusive (real files)" {
    var io: Real = .{};
    var directory: TestDirectory = .{};
    var buffers: [2][512]u8 = undefined;
    const root = directory.path(&io, "", &buffers[0]);
    const path = directory.path(&io, "LOCK", &buffers[1]);
    try io.make_dir(root);
    defer _ = c.rmdir(root);

    const first = try io.open(path, .create_or_open);
    defer io.unlink(path) catch {};

    const second = try io.open(path, .read_write);
    defer io.close(second);

    try io.lock(first);
    try testing.expectError(error.Locked, io.lock(second));
    io.close(first);
    try io.lock(second);
}

test "io: opening a file waits for a free descriptor (real files)" {
    var io: Real = .{};
    const limit = try std.posix.getrlimit(.NOFILE);
    try std.posix.setrlimit(.NOFILE, .{ .cur = 0, .max = limit.max });
    const thread = try std.Thread.spawn(.{}, struct {
        fn restore(original: std.posix.rlimit) void {
            _ = c.nanosleep(&.{ .sec = 0, .nsec = 50 * std.time.ns_per_ms }, null);
            std.posix.setrlimit(.NOFILE, original) catch unreachable;
        }
    }.restore, .{limit});
    defer thread.join();

    io.close(try io.open("/dev/null", .read));
}
