//! `Real` of io.zig for Windows, where the methods are documented.
//!
//! Windows restricts what may happen to a file that is open or mapped. The engine does the following:
//!
//!   1. It renames the output of a merge while that file is open. Every handle allows this, because
//!      it has FILE_SHARE_DELETE.
//!   2. It renames a rebuilt index over one that a reader has open. MoveFileEx rejects this, so
//!      `rename` then asks for POSIX semantics. No handle is open on the targets of the other renames:
//!      `identity`, `boot`, `checkpoint`, snapshots and merged segments.
//!   3. It deletes segments, indexes, snapshots and the reserve, and soon reuses their names. A plain
//!      deletion keeps a name taken until the last handle closes, so `unlink` asks for POSIX semantics.
//!   4. It truncates segments that readers have open. That is allowed unless the file is mapped, so
//!      there are no mappings, and the server rejects `storage.enable_mmap`.
//!
//! A virus scanner or indexer may map any file, or open it without sharing it, so `open`, `truncate`,
//! `rename` and `unlink` wait for a while. Windows documents no way to sync a directory.

const std = @import("std");
const assert = std.debug.assert;
const io_layer = @import("io.zig");
const win32 = @import("win32.zig");
const Error = io_layer.Error;
const File = io_layer.File;

const chunk_size_max = 1 << 30;
/// A virus scanner reads a whole segment in less than this.
const sharing_wait_ms_max = 10_000;
const sharing_poll_ms = 10;
/// Windows releases the lock of a killed process after a delay.
const lock_wait_ms_max = 1000;
/// Other processes cannot read a locked range, so the lock is far beyond the PID in the file.
const lock_position = 1 << 40;
/// In UTF-16 code units.
const path_count_max = 4096;

/// An absolute path in UTF-16, with the prefix that lifts the limit of 260 characters.
const WidePath = struct {
    units: [path_count_max:0]u16,
    count: usize,

    const prefix = std.unicode.utf8ToUtf16LeStringLiteral("\\\\?\\");

    fn of(path: []const u8) Error!WidePath {
        var given: [path_count_max:0]u16 = undefined;
        if (path.len >= given.len) return error.Io;
        given[std.unicode.wtf8ToWtf16Le(&given, path) catch return error.Io] = 0;
        var full: [path_count_max - 8]u16 = undefined;
        const count = win32.GetFullPathNameW(&given, full.len, &full, 0);
        if (count == 0 or count >= full.len) return error.Io;
        var result: WidePath = .{ .units = undefined, .count = 0 };
        // A path without a drive letter names a network share, or already has a prefix.
        if (count > 1 and full[1] == ':') result.append(prefix);
        result.append(full[0..count]);
        return result;
    }

    fn append(path: *WidePath, units: []const u16) void {
        @memcpy(path.units[path.count..][0..units.len], units);
        path.count += units.len;
        path.units[path.count] = 0;
    }

    fn end_with_separator(path: *WidePath) void {
        if (path.units[path.count - 1] != '\\') path.append(&.{'\\'});
    }
};

pub const Real = struct {
    failed_read: ?*io_layer.FailedRead = null,
    /// A system error code of Windows.
    errno_last: std.atomic.Value(i32) = .init(0),
    /// Never set, because creating symbolic links needs a privilege.
    is_overlay: bool = false,
    /// FlushFileBuffers always flushes the drive.
    full_fsync: bool = true,

    pub fn open(io: *Real, path: [:0]const u8, mode: io_layer.Mode) Error!File {
        assert(!io.is_overlay);
        const is_writable = mode != .read and mode != .read_direct;
        const access = win32.access.read | (if (is_writable) win32.access.write else 0);
        const disposition: win32.Disposition = switch (mode) {
            .read, .read_direct, .read_write => .open_existing,
            .create_exclusive => .create_new,
            .create_or_open => .open_always,
        };
        const wide = try WidePath.of(path);
        var waited_ms: u32 = 0;
        while (true) {
            // A handle has only 32 significant bits.
            if (open_shared(&wide, access, disposition)) |handle| return .{ .fd = @intCast(handle) };
            const code = win32.GetLastError();
            if (code != .sharing_violation) return io.error_of(code);
            try io.wait_for_file(code, &waited_ms);
        }
    }

    fn open_shared(path: *const WidePath, access: u32, disposition: win32.Disposition) ?win32.Handle {
        const handle = win32.CreateFileW(&path.units, access, win32.share_all, 0, disposition, win32.attribute_normal, 0);
        return if (handle == win32.invalid_handle) null else handle;
    }

    pub fn close(_: *Real, file: File) void {
        _ = win32.CloseHandle(file.fd);
    }

    pub fn pread(io: *Real, file: File, buffer: []u8, position: u64) Error!usize {
        var done: usize = 0;
        while (done < buffer.len) {
            const rest = buffer[done..];
            var at: win32.Overlapped = .{ .position = position + done };
            var count: u32 = 0;
            if (win32.ReadFile(file.fd, rest.ptr, @min(rest.len, chunk_size_max), &count, &at) == 0) {
                const code = win32.GetLastError();
                if (code == .handle_eof) break;
                if (io.failed_read) |out| out.* = failed_read_of(file, position + done);
                return io.error_of(code);
            }
            if (count == 0) break;
            done += count;
        }
        return done;
    }

    fn failed_read_of(file: File, position: u64) io_layer.FailedRead {
        var units: [path_count_max]u16 = undefined;
        const count = win32.GetFinalPathNameByHandleW(file.fd, &units, units.len, 0);
        var buffer: [3 * path_count_max]u8 = undefined;
        const path = buffer[0..std.unicode.wtf16LeToWtf8(&buffer, units[0..if (count < units.len) count else 0])];
        std.mem.replaceScalar(u8, path, '\\', '/');
        return .at(path, position);
    }

    pub fn pread_cached(_: *Real, _: File, _: []u8, _: u64) usize {
        return 0;
    }

    pub fn prefetch(_: *Real, _: File, _: u64, _: u32) void {}

    pub fn pwrite(io: *Real, file: File, bytes: []const u8, position: u64) Error!void {
        var done: usize = 0;
        while (done < bytes.len) {
            const rest = bytes[done..];
            var at: win32.Overlapped = .{ .position = position + done };
            var count: u32 = 0;
            try io.check(win32.WriteFile(file.fd, rest.ptr, @min(rest.len, chunk_size_max), &count, &at));
            if (count == 0) return error.Io;
            done += count;
        }
    }

    pub fn probe_direct_io(_: *Real, _: File, _: *[io_layer.direct_bytes]u8) Error!io_layer.DirectSupport {
        return .none;
    }

    pub fn set_direct_io(_: *Real, _: File, _: bool) Error!void {
        unreachable; // `probe_direct_io` finds no support
    }

    pub fn pwritev(
        io: *Real,
        file: File,
        buffers: []const []const u8,
        position: u64,
        durability: io_layer.Durability,
    ) Error!void {
        var start = position;
        for (buffers) |buffer| {
            try io.pwrite(file, buffer, start);
            start += buffer.len;
        }
        if (durability == .synced) try io.sync(file);
    }

    pub const sync_data = sync;

    /// The file must be open for writing.
    pub fn sync(io: *Real, file: File) Error!void {
        try io.check(win32.FlushFileBuffers(file.fd));
    }

    /// NTFS allocates the clusters of a file when it grows.
    pub fn allocate(io: *Real, file: File, size_new: u64) Error!void {
        if (try io.size(file) < size_new) try io.truncate(file, size_new);
    }

    pub fn size(io: *Real, file: File) Error!u64 {
        var result: u64 = 0;
        try io.check(win32.GetFileSizeEx(file.fd, &result));
        return result;
    }

    pub fn modified_ms(io: *Real, file: File) Error!i64 {
        var time: u64 = 0;
        try io.check(win32.GetFileTime(file.fd, null, null, &time));
        return (@divFloor(win32.unix_ms(time), std.time.ms_per_s) + 1) * std.time.ms_per_s;
    }

    pub fn truncate(io: *Real, file: File, size_new: u64) Error!void {
        var waited_ms: u32 = 0;
        while (win32.SetFileInformationByHandle(file.fd, .end_of_file, &size_new, @sizeOf(u64)) == 0) {
            try io.wait_for_file(win32.GetLastError(), &waited_ms);
        }
    }

    pub fn rename(io: *Real, from: [:0]const u8, to: [:0]const u8) Error!void {
        const source = try WidePath.of(from);
        const target = try WidePath.of(to);
        var waited_ms: u32 = 0;
        while (win32.MoveFileExW(&source.units, &target.units, win32.move_replace_durably) == 0) {
            const code = win32.GetLastError();
            if (code == .access_denied and replace_open_file(&source, &target)) return;
            try io.wait_for_file(code, &waited_ms);
        }
    }

    fn replace_open_file(source: *const WidePath, target: *const WidePath) bool {
        // FILE_RENAME_INFO.
        const request: extern struct {
            flags: u32 = win32.with_posix_semantics,
            root: win32.Handle = 0,
            name_size: u32,
            name: [path_count_max]u16,
        } = .{ .name_size = @intCast(2 * target.count), .name = target.units };
        return set_on_name(source, .rename_ex, std.mem.asBytes(&request));
    }

    /// Returns false if that fails, as it does on a file system without POSIX semantics.
    fn set_on_name(path: *const WidePath, class: win32.InformationClass, information: []const u8) bool {
        const handle = open_shared(path, win32.access.delete, .open_existing) orelse return false;
        defer _ = win32.CloseHandle(handle);

        return win32.SetFileInformationByHandle(handle, class, information.ptr, @intCast(information.len)) != 0;
    }

    pub fn exchange(_: *Real, _: [:0]const u8, _: [:0]const u8) Error!bool {
        return false;
    }

    pub fn unlink(io: *Real, path: [:0]const u8) Error!void {
        const wide = try WidePath.of(path);
        var waited_ms: u32 = 0;
        while (true) {
            if (set_on_name(&wide, .disposition_ex, std.mem.asBytes(&win32.with_posix_semantics))) return;
            if (win32.DeleteFileW(&wide.units) != 0) return;
            try io.wait_for_file(win32.GetLastError(), &waited_ms);
        }
    }

    pub fn make_dir(io: *Real, path: [:0]const u8) Error!void {
        try io.check(win32.CreateDirectoryW(&(try WidePath.of(path)).units, 0));
    }

    pub fn sync_dir(_: *Real, _: [:0]const u8) Error!void {}

    pub fn lock(io: *Real, file: File) Error!void {
        var at: win32.Overlapped = .{ .position = lock_position };
        var waited_ms: u32 = 0;
        while (win32.LockFileEx(file.fd, win32.lock_exclusive_now, 0, 1, 0, &at) == 0) : (waited_ms += sharing_poll_ms) {
            const code = win32.GetLastError();
            if (code != .lock_violation or waited_ms >= lock_wait_ms_max) return io.error_of(code);
            win32.Sleep(sharing_poll_ms);
        }
    }

    pub fn list(
        io: *Real,
        path: [:0]const u8,
        context: anytype,
        comptime callback: fn (@TypeOf(context), [:0]const u8) void,
    ) Error!void {
        var pattern = try WidePath.of(path);
        pattern.end_with_separator();
        pattern.append(&.{'*'});
        var entry: win32.FindData = undefined;
        const search = win32.FindFirstFileW(&pattern.units, &entry);
        if (search == win32.invalid_handle) return io.error_of(win32.GetLastError());
        defer _ = win32.FindClose(search);

        while (true) {
            var buffer: [3 * entry.name.len + 1]u8 = undefined;
            const name_size = std.unicode.wtf16LeToWtf8(&buffer, std.mem.sliceTo(&entry.name, 0));
            buffer[name_size] = 0;
            const name = buffer[0..name_size :0];
            if (!std.mem.eql(u8, name, ".") and !std.mem.eql(u8, name, "..")) callback(context, name);
            if (win32.FindNextFileW(search, &entry) != 0) continue;
            const code = win32.GetLastError();
            return if (code != .no_more_files) io.error_of(code);
        }
    }

    pub fn free_space(io: *Real, path: [:0]const u8) Error!io_layer.Space {
        var wide = try WidePath.of(path);
        wide.end_with_separator();
        var result: io_layer.Space = undefined;
        try io.check(win32.GetDiskFreeSpaceExW(&wide.units, &result.free, &result.total, null));
        return result;
    }

    pub fn map_read(io: *Real, _: File, _: usize) Error!io_layer.Mapping {
        return io.error_of(.not_supported);
    }

    pub fn unmap(_: *Real, _: io_layer.Mapping) void {
        unreachable; // map_read returns no mapping
    }

    pub fn random(_: *Real, buffer: []u8) void {
        if (win32.SystemFunction036(buffer.ptr, @intCast(buffer.len)) == 0) @panic("RtlGenRandom failed");
    }

    pub fn now_ns(_: *Real) u64 {
        var ticks: u64 = 0;
        var ticks_per_s: u64 = 0;
        assert(win32.QueryPerformanceCounter(&ticks) != 0);
        assert(win32.QueryPerformanceFrequency(&ticks_per_s) != 0);
        return @intCast(@as(u128, ticks) * std.time.ns_per_s / ticks_per_s);
    }

    /// Windows has no boot ID, so this is the time of the boot, in units of 100 ns.
    pub fn boot_id(_: *Real, out: *[16]u8) void {
        out.* = @splat(0);
        var time: win32.TimeOfDay = undefined;
        if (win32.NtQuerySystemInformation(win32.system_time_of_day, &time, @sizeOf(win32.TimeOfDay), null) != 0) return;
        std.mem.writeInt(u64, out[0..8], time.boot_time -% time.boot_time_bias, .little);
    }

    fn check(io: *Real, result: win32.Bool) Error!void {
        if (result == 0) return io.error_of(win32.GetLastError());
    }

    /// Returns after a pause if another program may have the file open, so that the caller retries.
    fn wait_for_file(io: *Real, code: win32.ErrorCode, waited_ms: *u32) Error!void {
        const is_in_use = code == .sharing_violation or code == .access_denied or code == .user_mapped_file;
        if (!is_in_use or waited_ms.* >= sharing_wait_ms_max) return io.error_of(code);
        waited_ms.* += sharing_poll_ms;
        win32.Sleep(sharing_poll_ms);
    }

    fn error_of(io: *Real, code: win32.ErrorCode) Error {
        io.errno_last.store(@bitCast(@backingInt(code)), .monotonic);
        return switch (code) {
            .file_not_found, .path_not_found => error.NotFound,
            .file_exists, .already_exists => error.Exists,
            .disk_full, .handle_disk_full, .disk_quota_exceeded => error.NoSpace,
            .write_protect => error.ReadOnly,
            .access_denied, .sharing_violation => error.Access,
            .lock_violation => error.Locked,
            .too_many_open_files => error.TooManyFiles,
            .directory => error.NotDirectory,
            else => error.Io,
        };
    }
};
