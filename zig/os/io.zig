//! The file layer. Every file of the engine takes `comptime IO: type` and `io: *IO`; production
//! passes `Real`, tests pass `Faulty` of testing/io.zig, which has the same methods.
//!
//! Calls block. An interrupted call is always retried, short reads and writes are completed here.
//! After any failed `sync` or `sync_data` the content of that file since the last successful one
//! is unknown (the kernel may have marked lost pages clean), so the caller must never retry it.

const std = @import("std");
const builtin = @import("builtin");
const assert = std.debug.assert;
const c = std.c;

pub const Error = error{
    NotFound,
    Exists,
    NoSpace,
    ReadOnly,
    Access,
    TooManyFiles,
    Locked,
    Io,
    NotDirectory,
};

/// An open file.
pub const File = struct {
    fd: i32,
    /// One call writes and syncs. Some file systems ignore the wish and report success.
    syncs_writes: bool = false,
};

pub const Mode = enum {
    read,
    /// Past the page cache, where the file system can. Positions, lengths and places in memory are
    /// multiples of `direct_bytes`.
    read_direct,
    read_write,
    create_exclusive,
    create_or_open,
};

pub const direct_bytes: u32 = 4096;
/// Of one `pwrite_pieces`.
pub const pieces_max = 3;

/// How far a write has come when it returns.
pub const Reach = enum {
    /// The system has the bytes.
    cache,
    /// The medium has them, and what it takes to read them back. Of earlier writes it says nothing.
    medium,
};

pub const Space = struct {
    /// Bytes that this process may still allocate.
    free: u64,
    total: u64,
};

pub const Mapping = []align(std.heap.page_size_min) const u8;

/// Stops the build where a file layer lacks a method of `Real`: generic code is only analysed
/// where it is used, so a missing method would otherwise show up late.
pub fn assert_surface(comptime IO: type) void {
    for (.{
        "open",      "close",         "pread",      "pwrite",      "sync_data", "sync",   "allocate",
        "size",      "unlink",        "truncate",   "rename",      "make_dir",  "unmap",  "sync_dir",
        "lock",      "list",          "free_space", "map_read",    "random",    "now_ns", "boot_id",
        "go_direct", "pwrite_pieces", "exchange",   "modified_ms",
    }) |name| {
        if (!@hasDecl(IO, name)) @compileError(@typeName(IO) ++ " has no " ++ name);
    }
}

comptime {
    assert_surface(Real);
}

/// ext2 to ext4, XFS and btrfs, by their numbers in linux/magic.h.
const kinds_that_sync_writes = [_]u64{ 0xef53, 0x58465342, 0x9123683e };

/// One read or write call moves at most this much: macOS refuses 2 GiB and more.
const chunk_size_max: usize = 1 << 30;

pub const Real = struct {
    /// The system's number of the last failure of any thread, for reports only: another thread
    /// may have failed since.
    errno_last: std.atomic.Value(i32) = .init(0),

    pub fn open(io: *Real, path: [:0]const u8, mode: Mode) Error!File {
        var flags: c.O = .{ .ACCMODE = .RDWR, .CLOEXEC = true };
        switch (mode) {
            .read => flags.ACCMODE = .RDONLY,
            .read_direct => {
                flags.ACCMODE = .RDONLY;
                if (@hasField(c.O, "DIRECT")) flags.DIRECT = true;
            },
            .read_write => {},
            .create_exclusive => {
                flags.CREAT = true;
                flags.EXCL = true;
            },
            .create_or_open => flags.CREAT = true,
        }
        // The mode is variadic in C, so it needs the type that C promotes it to.
        while (true) {
            const fd = c.open(path, flags, @as(c_uint, 0o640));
            if (fd >= 0) {
                if (mode == .read_direct and builtin.os.tag.isDarwin()) no_cache(fd);
                const writes = mode != .read and mode != .read_direct;
                return .{ .fd = fd, .syncs_writes = writes and syncs_writes(fd) };
            }
            if (mode == .read_direct and c.errno(fd) == .INVAL) return io.open(path, .read);
            try io.check(fd);
        }
    }

    fn syncs_writes(fd: c.fd_t) bool {
        if (builtin.os.tag != .linux) return false;
        // struct statfs begins with the kind of the file system.
        var status: [32]u64 = @splat(0);
        const linux = std.os.linux;
        const rc = linux.syscall2(.fstatfs, @as(u32, @bitCast(fd)), @intFromPtr(&status));
        if (linux.errno(rc) != .SUCCESS) return false;
        return std.mem.findScalar(u64, &kinds_that_sync_writes, status[0]) != null;
    }

    /// A system that cannot only caches what it reads.
    fn no_cache(fd: c.fd_t) void {
        _ = c.fcntl(fd, c.F.NOCACHE, @as(c_int, 1));
    }

    /// An error of close is no news: what matters was synced before.
    pub fn close(_: *Real, file: File) void {
        assert(file.fd >= 0);
        _ = c.close(file.fd);
    }

    /// Fewer bytes than asked for only at the end of the file.
    pub fn pread(io: *Real, file: File, buffer: []u8, position: u64) Error!usize {
        var done: usize = 0;
        while (done < buffer.len) {
            const rest = buffer[done..];
            const size_chunk = @min(rest.len, chunk_size_max);
            const rc = c.pread(file.fd, rest.ptr, size_chunk, @intCast(position + done));
            if (rc < 0) {
                try io.check(rc);
                continue;
            }
            if (rc == 0) break;
            done += @intCast(rc);
        }
        return done;
    }

    /// After an error any part of the bytes may have been written.
    pub fn pwrite(io: *Real, file: File, bytes: []const u8, position: u64) Error!void {
        var done: usize = 0;
        while (done < bytes.len) {
            const rest = bytes[done..];
            const size_chunk = @min(rest.len, chunk_size_max);
            const rc = c.pwrite(file.fd, rest.ptr, size_chunk, @intCast(position + done));
            if (rc < 0) {
                try io.check(rc);
                continue;
            }
            // No progress without an error: POSIX leaves it open, a loop would never end.
            if (rc == 0) return error.Io;
            done += @intCast(rc);
        }
    }

    /// What is written through `file` from now on goes past the page cache: positions, lengths and
    /// places in memory are multiples of `direct_bytes`. False: not here, and nothing has changed.
    /// `block` is as long and as aligned; its content is lost.
    pub fn go_direct(io: *Real, file: File, block: []u8) Error!bool {
        assert(block.len == direct_bytes and @intFromPtr(block.ptr) % direct_bytes == 0);
        if (builtin.os.tag != .linux) return false;
        const flags = c.fcntl(file.fd, c.F.GETFL, @as(c_int, 0));
        const direct: c_int = @bitCast(c.O{ .DIRECT = true });
        if (c.fcntl(file.fd, c.F.SETFL, flags | direct) != 0) return false;
        // A medium with larger blocks refuses reads as it would writes.
        while (true) {
            const rc = c.pread(file.fd, block.ptr, block.len, 0);
            if (rc >= 0) return true;
            if (c.errno(rc) == .INVAL) break;
            try io.check(rc);
        }
        assert(c.fcntl(file.fd, c.F.SETFL, flags) == 0);
        return false;
    }

    /// The pieces one behind the other, as one write.
    pub fn pwrite_pieces(
        io: *Real,
        file: File,
        pieces: []const []const u8,
        position: u64,
        reach: Reach,
    ) Error!void {
        const in_one = reach == .cache or file.syncs_writes;
        var done: usize = 0;
        var total: usize = 0;
        for (pieces) |piece| total += piece.len;
        if (builtin.os.tag == .linux) {
            var vectors: [pieces_max]std.posix.iovec_const = undefined;
            for (pieces, vectors[0..pieces.len]) |piece, *vector| {
                vector.* = .{ .base = piece.ptr, .len = piece.len };
            }
            const linux = std.os.linux;
            const flags = if (reach == .medium and in_one) linux.RWF.DSYNC else 0;
            while (true) {
                const at: linux.off_t = @intCast(position);
                const rc = linux.pwritev2(file.fd, &vectors, pieces.len, at, flags);
                switch (linux.errno(rc)) {
                    .SUCCESS => {
                        done = rc;
                        break;
                    },
                    .INTR => {},
                    // A file system or sandbox that cannot: two calls do the same.
                    .OPNOTSUPP, .NOSYS => break,
                    else => |code| return io.error_of(code),
                }
            }
            if (done == total and in_one) return;
        }
        // What one call did not take.
        var start: usize = 0;
        for (pieces) |piece| {
            const skipped = @min(done -| start, piece.len);
            if (skipped < piece.len) {
                try io.pwrite(file, piece[skipped..], position + start + skipped);
            }
            start += piece.len;
        }
        if (reach == .medium) try io.sync_data(file);
    }

    /// Content, and the metadata needed to read it back, are on the medium.
    pub fn sync_data(io: *Real, file: File) Error!void {
        if (builtin.os.tag.isDarwin()) return io.sync(file);
        while (true) {
            const rc = c.fdatasync(file.fd);
            if (rc == 0) return;
            try io.check(rc);
        }
    }

    pub fn sync(io: *Real, file: File) Error!void {
        while (true) {
            // fsync of macOS stops at the drive's cache; F_FULLFSYNC does not. Network file
            // systems lack it.
            if (builtin.os.tag.isDarwin()) {
                const rc = c.fcntl(file.fd, c.F.FULLFSYNC, @as(c_int, 0));
                if (rc == 0) return;
                switch (c.errno(rc)) {
                    .OPNOTSUPP, .NOTTY, .INVAL => {},
                    else => {
                        try io.check(rc);
                        continue;
                    },
                }
            }
            const rc = c.fsync(file.fd);
            if (rc == 0) return;
            try io.check(rc);
        }
    }

    /// Reserves blocks up to `size_new` and extends the file to it; never shrinks it. Where the
    /// file system cannot reserve, the file only grows and a later write may find no space.
    pub fn allocate(io: *Real, file: File, size_new: u64) Error!void {
        if (builtin.os.tag == .linux) {
            while (true) {
                const rc = c.fallocate(file.fd, 0, 0, @intCast(size_new));
                if (rc == 0) return;
                switch (c.errno(rc)) {
                    .OPNOTSUPP, .NOSYS => break,
                    else => try io.check(rc),
                }
            }
        }
        const size_old = try io.size(file);
        if (size_old >= size_new) return;
        if (builtin.os.tag.isDarwin()) try io.preallocate(file, size_new - size_old);
        try io.truncate(file, size_new);
    }

    pub fn size(io: *Real, file: File) Error!u64 {
        // The position that this moves is never used: all access is positioned.
        const rc = c.lseek(file.fd, 0, c.SEEK.END);
        if (rc < 0) {
            try io.check(rc);
            return error.Io;
        }
        return @intCast(rc);
    }

    /// The file's modification time in Unix milliseconds, rounded up to a whole second.
    pub fn modified_ms(_: *Real, file: File) Error!i64 {
        if (builtin.os.tag == .linux) {
            const system = std.os.linux;
            var stat: system.Statx = undefined;
            const rc = system.statx(file.fd, "", system.AT.EMPTY_PATH, .{ .MTIME = true }, &stat);
            if (rc != 0 or !stat.mask.MTIME) return error.Io;
            return (stat.mtime.sec +| 1) *| std.time.ms_per_s;
        }
        var stat: c.Stat = undefined;
        if (c.fstat(file.fd, &stat) != 0) return error.Io;
        return (stat.mtime().sec +| 1) *| std.time.ms_per_s;
    }

    pub fn truncate(io: *Real, file: File, size_new: u64) Error!void {
        while (true) {
            const rc = c.ftruncate(file.fd, @intCast(size_new));
            if (rc == 0) return;
            try io.check(rc);
        }
    }

    /// Replaces `to`. Durable only after `sync_dir` of the directory.
    pub fn rename(io: *Real, from: [:0]const u8, to: [:0]const u8) Error!void {
        while (true) {
            const rc = c.rename(from, to);
            if (rc == 0) return;
            try io.check(rc);
        }
    }

    /// Two files take each other's names, in one step. False: not here, or there is only one.
    /// Durable only after `sync_dir` of the directory.
    pub fn exchange(io: *Real, one: [:0]const u8, two: [:0]const u8) Error!bool {
        if (builtin.os.tag != .linux) return false;
        const linux = std.os.linux;
        const here = linux.AT.FDCWD;
        while (true) {
            const rc = linux.renameat2(here, one, here, two, .{ .EXCHANGE = true });
            switch (linux.errno(rc)) {
                .SUCCESS => return true,
                .INTR => {},
                .NOSYS, .INVAL, .NOENT => return false,
                else => |code| return io.error_of(code),
            }
        }
    }

    pub fn unlink(io: *Real, path: [:0]const u8) Error!void {
        while (true) {
            const rc = c.unlink(path);
            if (rc == 0) return;
            try io.check(rc);
        }
    }

    pub fn make_dir(io: *Real, path: [:0]const u8) Error!void {
        while (true) {
            const rc = c.mkdir(path, 0o750);
            if (rc == 0) return;
            try io.check(rc);
        }
    }

    /// Names created, renamed and removed in `path` are on the medium.
    pub fn sync_dir(io: *Real, path: [:0]const u8) Error!void {
        const flags: c.O = .{ .ACCMODE = .RDONLY, .DIRECTORY = true, .CLOEXEC = true };
        while (true) {
            const fd = c.open(path, flags);
            if (fd >= 0) {
                const file: File = .{ .fd = fd };
                defer io.close(file);

                return io.sync(file);
            }
            try io.check(fd);
        }
    }

    /// One process per file, until it is closed or the process ends; `error.Locked` if another
    /// open file holds it.
    pub fn lock(io: *Real, file: File) Error!void {
        while (true) {
            const rc = c.flock(file.fd, c.LOCK.EX | c.LOCK.NB);
            if (rc == 0) return;
            if (c.errno(rc) == .AGAIN) return error.Locked;
            try io.check(rc);
        }
    }

    /// Calls `callback(context, name: [:0]const u8)` for each name in the directory, in no
    /// order. The name lives as long as the call. Names that are created or removed meanwhile
    /// may or may not be seen, so the callback should only collect.
    pub fn list(
        io: *Real,
        path: [:0]const u8,
        context: anytype,
        comptime callback: fn (@TypeOf(context), [:0]const u8) void,
    ) Error!void {
        const dir = while (true) {
            if (c.opendir(path)) |dir| break dir;
            try io.check(-1);
        };
        defer _ = c.closedir(dir);

        while (true) {
            c._errno().* = 0; // the only way to tell an error from the end
            const entry = c.readdir(dir) orelse {
                if (c._errno().* == 0) return;
                try io.check(-1);
                continue;
            };
            const name = std.mem.span(@as([*:0]const u8, @ptrCast(&entry.name)));
            if (std.mem.eql(u8, name, ".") or std.mem.eql(u8, name, "..")) continue;
            callback(context, name);
        }
    }

    pub fn free_space(io: *Real, path: [:0]const u8) Error!Space {
        while (true) {
            var result: VolumeStatus = undefined;
            const rc = volume_status(path, &result);
            if (rc == 0) {
                const unit: u64 = result.unit;
                return .{ .free = result.available * unit, .total = result.blocks * unit };
            }
            try io.check(rc);
        }
    }

    /// A shared read-only view of the first `len` bytes. Only over files that are never truncated
    /// while it lives: a read behind the end of the file is a signal that ends the process.
    pub fn map_read(io: *Real, file: File, len: usize) Error!Mapping {
        assert(len > 0);
        const address = c.mmap(null, len, .{ .READ = true }, .{ .TYPE = .SHARED }, file.fd, 0);
        if (address == c.MAP_FAILED) {
            try io.check(-1);
            return error.Io;
        }
        const bytes: [*]align(std.heap.page_size_min) const u8 = @ptrCast(@alignCast(address));
        return bytes[0..len];
    }

    pub fn unmap(_: *Real, mapping: Mapping) void {
        assert(mapping.len > 0);
        const rc = c.munmap(@ptrCast(@constCast(mapping.ptr)), mapping.len);
        assert(rc == 0);
    }

    /// Unpredictable bytes.
    pub fn random(_: *Real, buffer: []u8) void {
        if (builtin.os.tag != .linux) return c.arc4random_buf(buffer.ptr, buffer.len);
        // By number: the name is younger than the oldest glibc that we support.
        const linux = std.os.linux;
        var done: usize = 0;
        while (done < buffer.len) {
            const rc = linux.getrandom(buffer[done..].ptr, buffer.len - done, 0);
            switch (linux.errno(rc)) {
                .SUCCESS => done += rc,
                .INTR => {},
                else => @panic("the kernel has no getrandom"),
            }
        }
    }

    /// Since some moment before the start of the process; never falls.
    pub fn now_ns(_: *Real) u64 {
        var time: c.timespec = undefined;
        const rc = c.clock_gettime(.MONOTONIC, &time);
        assert(rc == 0);
        return @as(u64, @intCast(time.sec)) * std.time.ns_per_s + @as(u64, @intCast(time.nsec));
    }

    /// Differs from one start of the operating system to the next; zeros where it has no such
    /// number.
    pub fn boot_id(io: *Real, out: *[16]u8) void {
        var text: [64]u8 = @splat(0);
        var len: usize = 0;
        if (builtin.os.tag == .linux) {
            if (io.open("/proc/sys/kernel/random/boot_id", .read)) |file| {
                defer io.close(file);

                len = io.pread(file, &text, 0) catch 0;
            } else |_| {}
        } else if (builtin.os.tag.isDarwin()) {
            len = text.len;
            const rc = c.sysctlbyname("kern.bootsessionuuid", &text, &len, null, 0);
            if (rc != 0) len = 0;
        }
        uuid_bytes(text[0..len], out);
    }

    fn preallocate(io: *Real, file: File, size_more: u64) Error!void {
        // fstore_t of <sys/fcntl.h>: all of it or nothing, from the physical end of the file.
        var request: extern struct {
            flags: c_uint = 4,
            position_mode: c_int = 3,
            offset: i64 = 0,
            length: i64,
            allocated: i64 = 0,
        } = .{ .length = @intCast(size_more) };
        while (true) {
            const rc = c.fcntl(file.fd, c.F.PREALLOCATE, &request);
            if (rc != -1) return;
            switch (c.errno(rc)) {
                .OPNOTSUPP, .NOTTY, .INVAL => return,
                else => try io.check(rc),
            }
        }
    }

    /// Returns where the call was interrupted and is to be repeated.
    fn check(io: *Real, rc: anytype) Error!void {
        assert(rc == -1);
        const code = c.errno(rc);
        if (code != .INTR) return io.error_of(code);
    }

    fn error_of(io: *Real, code: c.E) Error {
        io.errno_last.store(@backingInt(code), .monotonic);
        return switch (code) {
            .NOENT => error.NotFound,
            .EXIST, .NOTEMPTY => error.Exists,
            .NOSPC, .DQUOT, .FBIG => error.NoSpace,
            .ROFS => error.ReadOnly,
            .ACCES, .PERM => error.Access,
            .MFILE, .NFILE => error.TooManyFiles,
            .NOTDIR => error.NotDirectory,
            else => error.Io,
        };
    }
};

const VolumeStatus = struct { unit: u64, blocks: u64, available: u64 };

fn volume_status(path: [:0]const u8, out: *VolumeStatus) c_int {
    if (builtin.os.tag.isDarwin()) {
        var raw: DarwinStatfs = undefined;
        const rc = darwin_statfs(path, &raw);
        if (rc == 0) out.* = .{
            .unit = raw.block_size,
            .blocks = raw.blocks,
            .available = raw.blocks_available,
        };
        return rc;
    }
    var raw: Statvfs = undefined;
    const rc = libc.statvfs(path, &raw);
    if (rc == 0) out.* = .{
        .unit = raw.fragment_size,
        .blocks = raw.blocks,
        .available = raw.blocks_available,
    };
    return rc;
}

/// The common head of glibc's and musl's 64-bit struct statvfs; what follows is not read.
const Statvfs = extern struct {
    block_size: c_ulong,
    fragment_size: c_ulong,
    blocks: u64,
    blocks_free: u64,
    blocks_available: u64,
    rest: [128]u8,
};

/// The head of struct statfs with 64-bit inodes. (Its statvfs counts blocks in 32 bits.)
const DarwinStatfs = extern struct {
    block_size: u32,
    transfer_size: i32,
    blocks: u64,
    blocks_free: u64,
    blocks_available: u64,
    rest: [2168 - 32]u8,
};

const libc = struct {
    extern "c" fn statvfs(path: [*:0]const u8, out: *Statvfs) c_int;
    extern "c" fn statfs(path: [*:0]const u8, out: *DarwinStatfs) c_int;
    extern "c" fn @"statfs$INODE64"(path: [*:0]const u8, out: *DarwinStatfs) c_int;
};

const darwin_statfs = if (builtin.cpu.arch == .x86_64) libc.@"statfs$INODE64" else libc.statfs;

comptime {
    assert(@sizeOf(c_ulong) == 8);
    assert(@sizeOf(Statvfs) >= 112); // both C libraries write 112 bytes
    assert(@sizeOf(DarwinStatfs) == 2168);
}

/// The 32 hexadecimal digits of `text` as bytes, whatever stands between them; zeros if there
/// are not 32.
fn uuid_bytes(text: []const u8, out: *[16]u8) void {
    out.* = @splat(0);
    var bytes: [16]u8 = @splat(0);
    var digits: usize = 0;
    for (text) |character| {
        const digit = std.fmt.charToDigit(character, 16) catch continue;
        if (digits == 32) return;
        bytes[digits / 2] = (bytes[digits / 2] << 4) | digit;
        digits += 1;
    }
    if (digits == 32) out.* = bytes;
}

const testing = std.testing;

test "io: the boot id is stable and the clock never falls" {
    var io: Real = .{};
    var ids: [2][16]u8 = undefined;
    io.boot_id(&ids[0]);
    io.boot_id(&ids[1]);
    try testing.expectEqual(ids[0], ids[1]);
    if (builtin.os.tag == .linux) try testing.expect(!std.mem.allEqual(u8, &ids[0], 0));
    const start = io.now_ns();
    try testing.expect(start > 0 and io.now_ns() >= start);
    uuid_bytes("0f0e-0d0c0b0a09080706050403020100\n", &ids[0]);
    try testing.expectEqual(0x0f, ids[0][0]);
    try testing.expectEqual(0x01, ids[0][14]);
    uuid_bytes("0f0e", &ids[0]);
    try testing.expect(std.mem.allEqual(u8, &ids[0], 0));
}
