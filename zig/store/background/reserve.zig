//! The reserve file, which makes it possible to recover from a full disk. Indexes, checkpoints and
//! metadata must be written before a trim or deletion can free space. The file is deleted when such
//! a write hits ENOSPC, and recreated once there is enough space. Both stores share it.

const std = @import("std");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const stdx = @import("../../os/stdx.zig");

pub fn ReserveType(comptime IO: type) type {
    return struct {
        const Reserve = @This();

        io: *IO,
        path_buffer: [limits.path_bytes_max]u8 = undefined,
        path_len: usize,
        lock: stdx.Mutex = .{},
        /// False until `restore` has checked or created the file.
        exists: bool = false,
        next_ns: u64 = 0,

        pub fn init(reserve: *Reserve, io: *IO, name: [:0]const u8) void {
            reserve.* = .{ .io = io, .path_len = name.len };
            @memcpy(reserve.path_buffer[0..name.len], name);
            reserve.path_buffer[name.len] = 0;
        }

        /// Deletes the file and returns whether it existed. After an error, its state is unknown.
        pub fn release(reserve: *Reserve) io_layer.Error!bool {
            reserve.lock.lock();
            defer reserve.lock.unlock();

            reserve.exists = false;
            reserve.io.unlink(reserve.path()) catch |failure| {
                return if (failure == error.NotFound) false else failure;
            };
            // File systems free the blocks only once the unlink is durable.
            var buffer: [limits.path_bytes_max]u8 = undefined;
            try reserve.io.sync_dir(reserve.parent(&buffer));
            return true;
        }

        /// The bytes that `release` is known to free.
        pub fn size(reserve: *Reserve) u64 {
            reserve.lock.lock();
            defer reserve.lock.unlock();

            const file = reserve.io.open(reserve.path(), .read) catch return 0;
            defer reserve.io.close(file);

            return reserve.io.size(file) catch 0;
        }

        /// Recreates the file if space allows, checking at most once a second. Returns true if it
        /// did.
        pub fn restore(reserve: *Reserve) io_layer.Error!bool {
            reserve.lock.lock();
            defer reserve.lock.unlock();

            if (reserve.exists) return false;
            const now = reserve.io.now_ns();
            if (now < reserve.next_ns) return false;
            reserve.next_ns = now + std.time.ns_per_s;
            var buffer: [limits.path_bytes_max]u8 = undefined;
            if (!has_space(try reserve.io.free_space(reserve.parent(&buffer)))) return false;
            try reserve.create();
            reserve.exists = true;
            return true;
        }

        /// Also completes a file that a crash left partially allocated.
        fn create(reserve: *Reserve) io_layer.Error!void {
            const file = try reserve.io.open(reserve.path(), .create_or_open);
            defer reserve.io.close(file);

            if (try reserve.io.size(file) >= limits.reserve_bytes) return;
            reserve.io.allocate(file, limits.reserve_bytes) catch |failure| {
                reserve.io.unlink(reserve.path()) catch {};
                return failure;
            };
        }

        /// Requires twice the file's size on top of the free space minimum.
        fn has_space(space: io_layer.Space) bool {
            return space.free >= limits.free_space_min(space.total) + 2 * limits.reserve_bytes;
        }

        fn path(reserve: *const Reserve) [:0]const u8 {
            return reserve.path_buffer[0..reserve.path_len :0];
        }

        fn parent(reserve: *const Reserve, buffer: *[limits.path_bytes_max]u8) [:0]const u8 {
            const parent_path = std.fs.path.dirname(reserve.path()) orelse ".";
            @memcpy(buffer[0..parent_path.len], parent_path);
            buffer[parent_path.len] = 0;
            return buffer[0..parent_path.len :0];
        }
    };
}
