//! A data directory: the process lock, the disk's identity, the boot record, and two stores (`log`
//! for partition data, `meta` for cluster metadata).

const std = @import("std");
const assert = std.debug.assert;
const abi = @import("../abi/abi_types.zig");
const crc32c = @import("../codec/crc32c.zig").crc32c;
const io_layer = @import("../os/io.zig");
const limits = @import("limits.zig");
const status = @import("../abi/status.zig");
const stdx = @import("../os/stdx.zig");
const store_module = @import("store.zig");
const Status = status.Status;

const format_version = @import("format/frame.zig").format_version;

/// Written once. The file holds two copies, so it survives the loss of any one block.
const IdentityFile = extern struct {
    magic: [8]u8 = magic_expected,
    version: u32 = format_version,
    reserved: u32 = std.math.maxInt(u32),
    cluster_id: [16]u8,
    /// Random and unique. Segment headers contain it, and it seeds frame checksums. A client
    /// that knew it could put frames into its records that recovery accepts, so no response has it.
    disk_id: [16]u8,
    unused: [12]u8 = @splat(0),
    crc: u32 = 0,

    const magic_expected = "PYRIDEN\n".*;

    fn is_newer_than(_: *const IdentityFile, _: *const IdentityFile) bool {
        return false;
    }
};

const BootFile = extern struct {
    magic: [8]u8 = magic_expected,
    version: u32 = format_version,
    flags: u32,
    disk_id: [16]u8,
    /// The kernel's boot id, which distinguishes a process crash from a machine crash.
    boot_id: [16]u8,
    boot_count: u64,
    log_tail: u64,
    meta_tail: u64,
    /// The last boot that may have lost synced writes, or 0. Later boots keep it, because any of
    /// them may exit before it has reported the failure to the controller.
    failed_boot: u32,
    crc: u32 = 0,

    const magic_expected = "PYRBOOT\n".*;
    const clean: u32 = 1;
    const failed: u32 = 2;

    /// A power loss between the two writes leaves one copy from the previous boot.
    fn is_newer_than(record: *const BootFile, other: *const BootFile) bool {
        return record.boot_count > other.boot_count;
    }
};

comptime {
    assert(@sizeOf(IdentityFile) == 64);
    assert(@sizeOf(BootFile) == 80);
}

const copy_offsets = [_]u64{ 0, 4096 };
const file_bytes = 8192;

fn seal(record: anytype) void {
    const bytes = std.mem.asBytes(record);
    record.crc = crc32c(0, bytes[0 .. bytes.len - 4]);
}

fn is_intact(record: anytype, expected: *const [8]u8) bool {
    const bytes = std.mem.asBytes(record);
    if (!std.mem.eql(u8, &record.magic, expected)) return false;
    return record.crc == crc32c(0, bytes[0 .. bytes.len - 4]);
}

pub fn DataDirType(comptime IO: type) type {
    return struct {
        const DataDir = @This();
        pub const Store = store_module.StoreType(IO);

        const Failure = io_layer.Error || error{ OutOfMemory, Format, Corrupt, Invalid };

        /// Set before `open`.
        io: IO,
        threads: bool = true,
        wall_ms: ?*const std.atomic.Value(i64) = null,
        path_buffer: [limits.path_bytes_max]u8,
        path_len: usize,
        lock_file: io_layer.File,
        identity: store_module.Identity,
        boot_count: u64,
        failed_boot: u32,
        boot_id: [16]u8,
        reserve: Store.Reserve,
        boot_lock: stdx.Mutex,
        log: Store,
        meta: Store,

        /// Takes the lock, recovers both stores, writes the boot record and starts the threads.
        /// Blocks. Returns `format`, without modifying anything, for another format version.
        pub fn open(
            dir: *DataDir,
            path_bytes: []const u8,
            options: *const abi.OpenOptions,
            out: *abi.OpenResult,
        ) Status {
            dir.boot_lock = .{};
            var failed_read: io_layer.FailedRead = .{};
            dir.io.failed_read = &failed_read;
            dir.open_steps(path_bytes, options, out) catch |failure| {
                dir.io.failed_read = null;
                out.failed_position = @floatFromInt(failed_read.position);
                out.failed_path_end = failed_read.path_end;
                out.error_number = dir.io.errno_last.load(.monotonic);
                return switch (failure) {
                    error.OutOfMemory => .no_memory,
                    error.Format => .format,
                    error.Corrupt => .corrupt_directory,
                    error.Invalid => .invalid,
                    else => |other| status.of_io(@errorCast(other)),
                };
            };
            return .ok;
        }

        fn open_steps(
            dir: *DataDir,
            path_bytes: []const u8,
            options: *const abi.OpenOptions,
            out: *abi.OpenResult,
        ) Failure!void {
            if (path_bytes.len == 0 or path_bytes.len >= limits.path_bytes_max - 64) {
                return error.Invalid;
            }
            @memcpy(dir.path_buffer[0..path_bytes.len], path_bytes);
            dir.path_len = path_bytes.len;
            var buffer: PathBuffer = undefined;
            try dir.ensure_dir(dir.root(&buffer));
            // The directory's own entry in its parent must also survive a power loss.
            try dir.io.sync_dir(dir.parent(&buffer));
            // Before the lock, which writes the LOCK file.
            const exists = try dir.load_identity(out);
            try dir.take_lock(if (options.flags & 4 != 0) .read_write else .create_or_open, out);
            errdefer dir.io.close(dir.lock_file);

            // Another process may have initialized the directory in between.
            if (!exists and !try dir.load_identity(out)) try dir.create_identity();
            dir.reserve.init(&dir.io, dir.path(&buffer, "reserve", .{}));
            try dir.ensure_dir(dir.path(&buffer, "log", .{}));
            try dir.ensure_dir(dir.path(&buffer, "meta", .{}));
            try dir.io.sync_dir(dir.root(&buffer));
            const previous = try dir.read_boot();
            dir.io.boot_id(&dir.boot_id);
            out.boot_kind = dir.boot_kind(previous);
            dir.boot_count = if (previous) |boot| boot.boot_count + 1 else 1;
            dir.failed_boot = if (previous) |boot| boot.failed_boot else 0;
            try dir.open_store(&dir.log, .log, "log", options, previous, out.boot_kind);
            errdefer dir.log.deinit();

            // Lost frames after the checkpoint may have been fences, new streams or a stream's last
            // batches. Like a failed sync, that puts the node into limbo.
            if (dir.log.corruption.has_range_after(dir.log.checkpoint.position)) {
                dir.failed_boot = std.math.lossyCast(u32, dir.boot_count - 1);
            }
            _ = dir.reserve.restore() catch false;
            try dir.open_store(&dir.meta, .meta, "meta", options, previous, out.boot_kind);
            errdefer dir.meta.deinit();

            try dir.write_boot(0);
            errdefer dir.stop_threads();

            dir.io.failed_read = null;
            try dir.log.start_threads();
            try dir.meta.start_threads();
            dir.describe(out);
        }

        /// Records that recent writes may be lost, so that the next boot knows it however this
        /// process exits. Called on the maintenance thread of the failed store.
        fn record_failure(context: *anyopaque) void {
            const dir: *DataDir = @ptrCast(@alignCast(context));
            // If this write fails too, the missing `clean` flag is the only evidence.
            dir.write_boot(BootFile.failed) catch return;
        }

        fn stop_threads(dir: *DataDir) void {
            _ = dir.log.stop();
            _ = dir.meta.stop();
        }

        fn describe(dir: *DataDir, out: *abi.OpenResult) void {
            out.boot_count = @floatFromInt(dir.boot_count);
            out.failed_boot = @floatFromInt(dir.failed_boot);
            out.log_tail = @floatFromInt(dir.log.staged.load(.seq_cst));
            out.meta_tail = @floatFromInt(dir.meta.staged.load(.seq_cst));
            out.corrupt_ranges = dir.log.corruption.count + dir.meta.corruption.count;
            const torn = dir.log.torn_bytes + dir.meta.torn_bytes;
            out.torn_bytes = @intCast(@min(torn, std.math.maxInt(u32)));
            out.disk_id = dir.identity.disk_id;
            out.cluster_id = dir.identity.cluster_id;
            out.io_mode = @backingInt(dir.log.writer.choice.mode);
        }

        /// Records a clean shutdown if `clean` is set and every staged frame is durable.
        pub fn close(dir: *DataDir, clean: bool) Status {
            if (clean) dir.log.roll_before_stop();
            const log_durable = dir.log.stop();
            const meta_durable = dir.meta.stop();
            const failed = dir.log.has_failed() or dir.meta.has_failed();
            var result: Status = .ok;
            var flags: u32 = 0;
            if (failed) {
                flags = BootFile.failed;
                result = .failed;
            } else if (clean and log_durable and meta_durable) {
                flags = BootFile.clean;
            }
            if (flags != 0) {
                dir.write_boot(flags) catch |failure| {
                    result = status.of_io(failure);
                };
            }
            dir.log.deinit();
            dir.meta.deinit();
            dir.io.close(dir.lock_file);
            return result;
        }

        const PathBuffer = [limits.path_bytes_max]u8;

        fn path(dir: *const DataDir, buffer: *PathBuffer, comptime format: []const u8, args: anytype) [:0]u8 {
            const text = dir.path_buffer[0..dir.path_len];
            return std.fmt.bufPrintSentinel(buffer, "{s}/" ++ format, .{text} ++ args, 0) catch
                unreachable; // the length of the directory's path was checked
        }

        fn root(dir: *const DataDir, buffer: *PathBuffer) [:0]u8 {
            @memcpy(buffer[0..dir.path_len], dir.path_buffer[0..dir.path_len]);
            buffer[dir.path_len] = 0;
            return buffer[0..dir.path_len :0];
        }

        fn parent(dir: *const DataDir, buffer: *PathBuffer) [:0]u8 {
            const parent_path = std.fs.path.dirname(dir.path_buffer[0..dir.path_len]) orelse ".";
            @memcpy(buffer[0..parent_path.len], parent_path);
            buffer[parent_path.len] = 0;
            return buffer[0..parent_path.len :0];
        }

        fn ensure_dir(dir: *DataDir, path_z: [:0]const u8) io_layer.Error!void {
            dir.io.make_dir(path_z) catch |failure| switch (failure) {
                error.Exists => {},
                else => return failure,
            };
        }

        fn take_lock(dir: *DataDir, mode: io_layer.Mode, out: *abi.OpenResult) io_layer.Error!void {
            var buffer: PathBuffer = undefined;
            dir.lock_file = try dir.io.open(dir.path(&buffer, "LOCK", .{}), mode);
            errdefer dir.io.close(dir.lock_file);

            var text: [16]u8 = undefined;
            dir.io.lock(dir.lock_file) catch |failure| {
                if (failure != error.Locked) return failure;
                const length = dir.io.pread(dir.lock_file, &text, 0) catch 0;
                const digits = std.mem.trimEnd(u8, text[0..length], " \n\x00");
                out.lock_pid = std.fmt.parseInt(u32, digits, 10) catch 0;
                return error.Locked;
            };
            const pid = stdx.process_id();
            const line = std.fmt.bufPrint(&text, "{d: <11}\n", .{pid}) catch unreachable; // 10 digits
            // Overwrite in place, because the disk may be full. The pid is only informational.
            dir.io.pwrite(dir.lock_file, line, 0) catch |failure| {
                if (failure != error.NoSpace) return failure;
            };
        }

        /// Returns false if the directory has no identity file.
        fn load_identity(dir: *DataDir, out: *abi.OpenResult) Failure!bool {
            var buffer: PathBuffer = undefined;
            const file = dir.io.open(dir.path(&buffer, "identity", .{}), .read) catch |failure| {
                if (failure != error.NotFound) return failure;
                return false;
            };
            defer dir.io.close(file);

            const found = try dir.read_copies(IdentityFile, file, &IdentityFile.magic_expected);
            if (found.version != format_version) {
                out.rejected_version = found.version;
                return error.Format;
            }
            dir.identity = .{ .cluster_id = found.cluster_id, .disk_id = found.disk_id };
            return true;
        }

        /// Fails if the directory already contains a store, whose identity must then be lost.
        fn create_identity(dir: *DataDir) Failure!void {
            var buffer: PathBuffer = undefined;
            const Names = struct {
                found: bool = false,

                fn add(names: *@This(), name: [:0]const u8) void {
                    for ([_][]const u8{ "log", "meta", "boot" }) |store_name| {
                        names.found = names.found or std.mem.eql(u8, name, store_name);
                    }
                }
            };
            var names: Names = .{};
            try dir.io.list(dir.root(&buffer), &names, Names.add);
            if (names.found) return error.Corrupt;
            dir.io.random(&dir.identity.cluster_id);
            dir.io.random(&dir.identity.disk_id);
            var record: IdentityFile = .{
                .cluster_id = dir.identity.cluster_id,
                .disk_id = dir.identity.disk_id,
            };
            seal(&record);
            try dir.replace("identity", std.mem.asBytes(&record));
        }

        /// Returns null if no boot has completed in this directory.
        fn read_boot(dir: *DataDir) Failure!?BootFile {
            var buffer: PathBuffer = undefined;
            const file = dir.io.open(dir.path(&buffer, "boot", .{}), .read) catch |failure| {
                if (failure != error.NotFound) return failure;
                return null;
            };
            defer dir.io.close(file);

            const found = try dir.read_copies(BootFile, file, &BootFile.magic_expected);
            if (found.version != format_version) return error.Format;
            if (!std.mem.eql(u8, &found.disk_id, &dir.identity.disk_id)) return error.Corrupt;
            return found;
        }

        fn read_copies(
            dir: *DataDir,
            comptime Record: type,
            file: io_layer.File,
            magic: *const [8]u8,
        ) Failure!Record {
            var best: ?Record = null;
            for (copy_offsets) |start| {
                var record: Record = undefined;
                const bytes = std.mem.asBytes(&record);
                if (try dir.io.pread(file, bytes, start) != bytes.len) continue;
                if (!is_intact(&record, magic)) continue;
                if (best) |*other| if (!record.is_newer_than(other)) continue;
                best = record;
            }
            return best orelse error.Corrupt;
        }

        fn boot_kind(dir: *const DataDir, previous: ?BootFile) u32 {
            const boot = previous orelse return 0;
            if (boot.flags & BootFile.failed != 0) return 4;
            if (boot.flags & BootFile.clean != 0) return 1;
            const known = !std.mem.allEqual(u8, &boot.boot_id, 0);
            return if (known and std.mem.eql(u8, &boot.boot_id, &dir.boot_id)) 2 else 3;
        }

        fn write_boot(dir: *DataDir, flags: u32) io_layer.Error!void {
            dir.boot_lock.lock();
            defer dir.boot_lock.unlock();

            if (flags == BootFile.failed) dir.failed_boot = std.math.lossyCast(u32, dir.boot_count);
            var record: BootFile = .{
                .flags = flags,
                .disk_id = dir.identity.disk_id,
                .boot_id = dir.boot_id,
                .boot_count = dir.boot_count,
                .log_tail = dir.log.durable.load(.seq_cst),
                .meta_tail = dir.meta.durable.load(.seq_cst),
                .failed_boot = dir.failed_boot,
            };
            seal(&record);
            var buffer: PathBuffer = undefined;
            const file = dir.io.open(dir.path(&buffer, "boot", .{}), .read_write) catch |failure| {
                if (failure != error.NotFound) return failure;
                return dir.replace("boot", std.mem.asBytes(&record));
            };
            defer dir.io.close(file);

            // Write in place, because the disk may be full. One copy is intact at all times.
            for (copy_offsets) |start| {
                try dir.io.pwrite(file, std.mem.asBytes(&record), start);
                try dir.io.sync_data(file);
            }
        }

        /// Replaces a file atomically: write a temporary file, sync it, rename it.
        fn replace(dir: *DataDir, name: []const u8, record: []const u8) io_layer.Error!void {
            var block: [file_bytes]u8 = @splat(0);
            for (copy_offsets) |start| @memcpy(block[@intCast(start)..][0..record.len], record);
            var buffers: [2]PathBuffer = undefined;
            const new = dir.path(&buffers[0], "{s}.new", .{name});
            const file = try dir.io.open(new, .create_or_open);
            {
                defer dir.io.close(file);

                try dir.io.truncate(file, 0);
                try dir.io.pwrite(file, &block, 0);
                try dir.io.sync(file);
            }
            try dir.io.rename(new, dir.path(&buffers[1], "{s}", .{name}));
            try dir.io.sync_dir(dir.root(&buffers[0]));
        }

        /// Recovery writes segment indexes and the active segment, so on a full disk it retries
        /// after releasing the reserve file.
        fn open_store(
            dir: *DataDir,
            store: *Store,
            which: store_module.StoreKind,
            comptime name: []const u8,
            options: *const abi.OpenOptions,
            previous: ?BootFile,
            kind: u32,
        ) Failure!void {
            while (true) {
                return dir.try_store(store, which, name, options, previous, kind) catch |failure| {
                    if (failure == error.NoSpace and try dir.reserve.release()) continue;
                    return failure;
                };
            }
        }

        fn try_store(
            dir: *DataDir,
            store: *Store,
            which: store_module.StoreKind,
            comptime name: []const u8,
            options: *const abi.OpenOptions,
            previous: ?BootFile,
            kind: u32,
        ) Failure!void {
            const is_log = which == .log;
            const segment_bytes = if (is_log) options.log_segment_bytes else options.meta_segment_bytes;
            const ring_bytes = if (is_log) options.log_ring_bytes else options.meta_ring_bytes;
            const previous_tail = if (previous) |boot|
                (if (is_log) boot.log_tail else boot.meta_tail)
            else
                0;
            var buffer: PathBuffer = undefined;
            try store.init(&dir.io, &dir.reserve, dir.path(&buffer, name, .{}), .{
                .which = which,
                .segment_bytes = @trunc(segment_bytes),
                .initial_file_bytes = options.initial_file_bytes,
                .spare_segments_max = options.spare_segments_max,
                .ring_bytes = @trunc(ring_bytes),
                .streams_max = if (is_log) @min(options.streams_max, limits.streams_max) else 16,
                .index_interval = options.index_interval,
                // The metadata journal cannot retry an append that a full table rejects.
                .index_table_bytes = if (is_log and options.log_index_bytes > 0)
                    @as(u64, @trunc(options.log_index_bytes)) / limits.segments_unsealed_max
                else
                    std.math.maxInt(u64),
                .summary_bytes = if (options.log_index_bytes > 0) @trunc(3 * options.log_index_bytes) else std.math.maxInt(u64),
                .readers = if (is_log) options.readers else 1,
                .read_slots = if (is_log) options.read_slots else 4,
                .read_slot_bytes = options.read_slot_bytes,
                .mmap = options.flags & 1 != 0,
                // Metadata writes are too small to benefit from direct I/O.
                .io_mode = if (is_log) @fromBackingInt(options.io_mode) else .buffered,
                .flush_interval_ns = @as(u64, options.flush_interval_ms) * std.time.ns_per_ms,
                .prezero_bytes_per_s = @as(u64, options.prezero_mib_per_s) << 20,
                .retention_check_ns = @as(u64, options.retention_check_ms) * std.time.ns_per_ms,
                .scrub_bytes_per_s = options.scrub_bytes_per_s,
                .scrub_interval_ns = @as(u64, @trunc(options.scrub_interval_ms)) * std.time.ns_per_ms,
                // The metadata log is one stream, so its segments die in order.
                .merge_bytes_per_s = if (is_log) options.merge_bytes_per_s else 0,
                .erasure_interval_s = if (is_log) options.erasure_interval_s else 0,
                .threads = dir.threads,
                .is_overlay = options.flags & 4 != 0,
                .wall_ms = dir.wall_ms,
                .failed = .{ .context = dir, .call = record_failure },
            }, dir.identity, .{
                .boot_count = dir.boot_count,
                .previous_tail = previous_tail,
                .previous_boot_count = if (previous) |boot| boot.boot_count else 0,
                .clean = kind == 1,
                .power_loss = kind == 3 or kind == 4,
            });
        }
    };
}
