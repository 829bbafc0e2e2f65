//! Metadata snapshots, stored as `snapshot-<index>` next to the segments and written atomically.
//! The newest two are kept, so there is a fallback if one is corrupt.

const std = @import("std");
const assert = std.debug.assert;
const abi = @import("../../abi/abi_types.zig");
const crc32c = @import("../../codec/crc32c.zig").crc32c;
const frame = @import("frame.zig");
const io_layer = @import("../../os/io.zig");
const memory = @import("../../os/memory.zig");
const Status = @import("../../abi/status.zig").Status;
const status_of_io = @import("../../abi/status.zig").of_io;

const retained_count = 2;

const Header = extern struct {
    magic: [8]u8 = magic_expected,
    version: u32 = frame.format_version,
    payload_crc: u32,
    index: u64,
    bytes: u64,
    cluster_id: [16]u8,
    unused: [12]u8 = @splat(0),
    crc: u32 = 0,

    const magic_expected = "PYRSNAP\n".*;

    fn checksum(header: *const Header) u32 {
        const bytes = std.mem.asBytes(header);
        return crc32c(0, bytes[0 .. bytes.len - 4]);
    }
};

comptime {
    assert(@sizeOf(Header) == 64);
}

pub fn SnapshotsType(comptime Store: type) type {
    return struct {
        const Snapshots = @This();

        /// Header and payload of the queued snapshot. Guarded by the store's lock.
        pending: ?[]u8 = null,
        /// The same while parts are missing, with the size and checksum of the earlier ones.
        partial: ?[]u8 = null,
        copied: usize = 0,
        payload_crc: u32 = 0,
        writing: bool = false,
        request: u32 = 0,
        index: u64 = 0,

        /// Copies the next part of a snapshot of `size` bytes, and queues it after the last one.
        pub fn write(
            store: *Store,
            options: struct { request: u32, index: u64, size: u32, position: u32 },
            part: []const u8,
        ) Status {
            store.lock.lock();
            defer store.lock.unlock();

            if (!store.open) return .closed;
            const snapshots = &store.snapshots;
            if (snapshots.pending != null or snapshots.writing) return .busy;
            if (options.position == 0) {
                snapshots.deinit();
                snapshots.partial = memory.reserve(u8, @sizeOf(Header) + @as(usize, options.size)) catch
                    return .no_memory;
            }
            const bytes = snapshots.partial orelse return .invalid;
            const payload = bytes[@sizeOf(Header)..];
            if (options.position != snapshots.copied or options.size != payload.len) return .invalid;
            if (part.len > payload.len - snapshots.copied) return .invalid;
            @memcpy(payload[snapshots.copied..][0..part.len], part);
            snapshots.copied += part.len;
            snapshots.payload_crc = crc32c(snapshots.payload_crc, part);
            if (snapshots.copied < payload.len) return .ok;

            var header: Header = .{
                .payload_crc = snapshots.payload_crc,
                .index = options.index,
                .bytes = payload.len,
                .cluster_id = store.identity.cluster_id,
            };
            header.crc = header.checksum();
            @memcpy(bytes[0..@sizeOf(Header)], std.mem.asBytes(&header));
            snapshots.* = .{ .pending = bytes, .request = options.request, .index = options.index };
            store.maintenance_wakeup.notify();
            return .ok;
        }

        pub fn deinit(snapshots: *Snapshots) void {
            if (snapshots.partial) |bytes| memory.release(u8, bytes);
            if (snapshots.pending) |bytes| memory.release(u8, bytes);
            snapshots.* = .{};
        }

        /// Writes the queued snapshot on the maintenance thread. Returns false if there is none.
        pub fn step(store: *Store) bool {
            const snapshots = &store.snapshots;
            store.lock.lock();
            const bytes = snapshots.pending orelse {
                store.lock.unlock();
                return false;
            };
            snapshots.pending = null;
            snapshots.writing = true;
            store.lock.unlock();
            defer memory.release(u8, bytes);

            var result: Status = .ok;
            write_pending(store, bytes) catch |failure| {
                result = status_of_io(failure);
            };
            if (result == .ok) remove_old(store);
            store.lock.lock();
            defer store.notify();
            defer store.lock.unlock();

            snapshots.writing = false;
            store.complete(.{
                .kind = @backingInt(abi.CompletionKind.snapshot),
                .status = @backingInt(result),
                .request = snapshots.request,
                .slot = abi.slot_none,
                .stream = 0,
                .bytes = 0,
                .first_offset = 0,
                .next_offset = @floatFromInt(snapshots.index),
                .position = 0,
                .segment = 0,
                .batches = 0,
            });
            return true;
        }

        fn write_pending(store: *Store, bytes: []const u8) io_layer.Error!void {
            while (true) {
                return replace(store, store.snapshots.index, bytes) catch |failure| {
                    if (failure == error.NoSpace and try store.reserve_file.release()) continue;
                    return failure;
                };
            }
        }

        fn replace(store: *Store, index: u64, bytes: []const u8) io_layer.Error!void {
            var buffers: [2]Store.PathBuffer = undefined;
            const new = store.path_of(&buffers[0], "snapshot.new", .{});
            const file = try store.io.open(new, .create_or_open);
            {
                defer store.io.close(file);

                try store.io.truncate(file, 0);
                try store.io.pwrite(file, bytes, 0);
                try store.io.sync(file);
            }
            const name = store.path_of(&buffers[1], "snapshot-{d:0>16}", .{index});
            try store.io.rename(new, name);
            try store.io.sync_dir(store.path_z(&buffers[0]));
        }

        /// The highest snapshot indexes on disk, in descending order.
        const Newest = struct {
            indexes: [8]u64 = @splat(0),
            count: u32 = 0,
            lowest: ?u64 = null,

            fn add(newest: *Newest, name: [:0]const u8) void {
                const prefix = "snapshot-";
                if (name.len != prefix.len + 16 or !std.mem.startsWith(u8, name, prefix)) return;
                const index = std.fmt.parseInt(u64, name[prefix.len..], 10) catch return;
                newest.lowest = @min(newest.lowest orelse index, index);
                var at: u32 = newest.count;
                while (at > 0 and newest.indexes[at - 1] < index) : (at -= 1) {
                    if (at < newest.indexes.len) {
                        newest.indexes[at] = newest.indexes[at - 1];
                    }
                }
                if (at < newest.indexes.len) newest.indexes[at] = index;
                newest.count = @min(newest.count + 1, newest.indexes.len);
            }
        };

        fn newest_of(store: *Store) io_layer.Error!Newest {
            var newest: Newest = .{};
            var buffer: Store.PathBuffer = undefined;
            try store.io.list(store.path_z(&buffer), &newest, Newest.add);
            return newest;
        }

        /// Best effort. Runs again after the next snapshot.
        fn remove_old(store: *Store) void {
            const newest = newest_of(store) catch return;
            if (newest.count <= retained_count) return;
            const lowest = newest.lowest orelse return;
            var buffer: Store.PathBuffer = undefined;
            store.io.unlink(store.path_of(&buffer, "snapshot-{d:0>16}", .{lowest})) catch return;
        }

        /// Reads the newest valid snapshot. Blocks on I/O, so it is only for startup.
        pub fn read(store: *Store, out: *abi.Snapshot, destination: []u8) Status {
            out.* = .{};
            const newest = newest_of(store) catch |failure| return status_of_io(failure);
            var result: Status = .not_found;
            for (newest.indexes[0..newest.count]) |index| {
                result = read_one(store, index, out, destination) catch |failure|
                    status_of_io(failure);
                switch (result) {
                    .ok, .too_small, .format => return result,
                    else => {},
                }
            }
            // If snapshots exist but none is valid, report the last error.
            return if (newest.count == 0) .not_found else result;
        }

        fn read_one(
            store: *Store,
            index: u64,
            out: *abi.Snapshot,
            destination: []u8,
        ) io_layer.Error!Status {
            var buffer: Store.PathBuffer = undefined;
            const path = store.path_of(&buffer, "snapshot-{d:0>16}", .{index});
            const file = try store.io.open(path, .read);
            defer store.io.close(file);

            var header: Header = undefined;
            const header_bytes = std.mem.asBytes(&header);
            if (try store.io.pread(file, header_bytes, 0) != header_bytes.len) return .corrupt;
            if (!std.mem.eql(u8, &header.magic, &Header.magic_expected)) return .corrupt;
            if (header.crc != header.checksum() or header.index != index) return .corrupt;
            if (header.version != frame.format_version) return .format;
            out.* = .{ .index = @floatFromInt(index), .bytes = @floatFromInt(header.bytes) };
            if (header.bytes > destination.len) return .too_small;
            const payload = destination[0..@intCast(header.bytes)];
            if (try store.io.pread(file, payload, header_bytes.len) != payload.len) return .corrupt;
            return if (crc32c(0, payload) == header.payload_crc) .ok else .corrupt;
        }
    };
}
