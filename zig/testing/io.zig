//! A fault-injecting I/O layer on a simulated disk, with the same methods as `Real` in
//! ../os/io.zig. The disk outlives the stores that are opened on it:
//!
//!     var disk = Disk.init(allocator, .{ .seed = 42 });
//!     var io: Faulty = .{ .disk = &disk };
//!     disk.schedule_fault(.{ .site = .pwrite, .nth = 3, .fault = .no_space });
//!     ... open a store on io, use it, stop its threads ...
//!     disk.power_failure(.subset);
//!     ... reopen the store and verify it ...
//!
//! The same seed and call sequence always produce the same disk contents.

const std = @import("std");
const assert = std.debug.assert;
const layer = @import("../os/io.zig");
const model = @import("disk.zig");
const stdx = @import("../os/stdx.zig");
const Allocator = std.mem.Allocator;
const Error = layer.Error;
const File = layer.File;
const Inode = model.Inode;

pub const Keep = model.Keep;

/// An I/O call into which faults can be injected.
pub const Site = enum {
    open,
    pread,
    pwrite,
    sync_data,
    sync,
    allocate,
    size,
    truncate,
    rename,
    unlink,
    make_dir,
    sync_dir,
    lock,
    list,
    free_space,
    map_read,
};

pub const Fault = enum {
    /// The call fails. A failed sync leaves a random subset of the dirty sectors only in the page cache.
    io,
    no_space,
    /// A prefix is written, then the call fails.
    short_write,
    /// One bit of the data written or read is flipped.
    bit_flip,
    /// The bytes land elsewhere in the same file.
    misdirected,
    /// The call succeeds and nothing is written.
    lost,
    /// The read returns the content as of the last sync.
    stale,
    /// From now on every call fails, until `power_failure`.
    power_off,

    pub fn applies(fault: Fault, site: Site) bool {
        return switch (fault) {
            .io, .power_off => true,
            .no_space => switch (site) {
                .open, .pwrite, .sync_data, .sync, .allocate, .make_dir, .rename => true,
                else => false,
            },
            .short_write, .misdirected, .lost => site == .pwrite,
            .bit_flip => site == .pwrite or site == .pread,
            .stale => site == .pread,
        };
    }
};

/// A fault that fires once.
pub const ScheduledFault = struct {
    site: Site,
    fault: Fault,
    /// Number of matching calls to skip first.
    nth: u64 = 0,
    /// Matches only files whose original path has this suffix. Empty matches every file.
    suffix: []const u8 = "",
};

pub const Count = struct { calls: u64 = 0, faults: u64 = 0 };

pub const Options = struct {
    seed: u64,
    /// Disk capacity in bytes.
    capacity: u64 = 1 << 30,
    direct_support: layer.DirectSupport = .mixable,
};

const scheduled_max = 16;
const Rates = std.EnumArray(Fault, u32);

pub const Read = struct { inode: *const anyopaque, position: u64, bytes: usize, waits: bool };
pub const ReadHook = struct { context: *anyopaque, call: *const fn (*anyopaque, Read) void };

pub const IoHook = struct {
    context: *anyopaque,
    call: *const fn (context: *anyopaque) void,
};

const DescriptorState = struct {
    is_direct: bool = false,
    /// How many of its file's failed syncs the descriptor no longer has to report.
    reported_failures: u32,
};

pub const Disk = struct {
    allocator: Allocator,
    options: Options,
    mutex: stdx.Mutex = .{},
    prng: std.Random.DefaultPrng,
    names: model.Namespace,
    inodes: std.ArrayList(*Inode) = .empty,
    /// Indexed by descriptor; null once closed. Descriptors are never reused.
    descriptors: std.ArrayList(?*Inode) = .empty,
    /// Also indexed by descriptor.
    states: std.ArrayList(DescriptorState) = .empty,
    /// Faults per million calls.
    rates: std.EnumArray(Site, Rates) = .initFill(.initFill(0)),
    scheduled: [scheduled_max]ScheduledFault = undefined,
    scheduled_count: usize = 0,
    counts: std.EnumArray(Site, Count) = .initFill(.{}),
    has_power: bool = true,
    power_failures: u32 = 0,
    read_bytes: u64 = 0,
    /// How often a file has switched between direct and buffered writes.
    mode_changes: u64 = 0,
    /// Whether `pread_cached` finds the blocks that writes have left in the page cache.
    reports_cache: bool = false,
    prefetches: struct { calls: u64 = 0, bytes: u64 = 0 } = .{},
    /// Called before each read, write and sync, so that tests can interleave other threads' work.
    before_io: ?IoHook = null,
    /// Called for each read and prefetch, with the disk locked, so that tests can model a page cache.
    on_read: ?ReadHook = null,
    clock_ns: u64 = std.time.ns_per_s,
    /// The modification time that every file reports.
    modified_ms: i64 = std.math.maxInt(i64),

    pub fn init(allocator: Allocator, options: Options) Disk {
        return .{
            .allocator = allocator,
            .options = options,
            .prng = .init(options.seed),
            .names = .{ .arena = .init(allocator) },
        };
    }

    pub fn deinit(disk: *Disk) void {
        for (disk.inodes.items) |inode| inode.deinit();
        disk.inodes.deinit(disk.allocator);
        disk.descriptors.deinit(disk.allocator);
        disk.states.deinit(disk.allocator);
        disk.names.deinit();
    }

    pub fn schedule_fault(disk: *Disk, entry: ScheduledFault) void {
        assert(entry.fault.applies(entry.site));
        disk.scheduled[disk.scheduled_count] = entry;
        disk.scheduled_count += 1;
    }

    pub fn set_rate(disk: *Disk, site: Site, fault: Fault, per_million: u32) void {
        assert(fault.applies(site));
        disk.rates.getPtr(site).set(fault, per_million);
    }

    /// Stops injecting faults. Existing corruption remains.
    pub fn clear_faults(disk: *Disk) void {
        disk.rates = .initFill(.initFill(0));
        disk.scheduled_count = 0;
    }

    /// Simulates a power failure and reboot: closes all descriptors, releases all locks, and
    /// discards unsynced changes according to `keep`. The disk must not be in use.
    pub fn power_failure(disk: *Disk, keep: Keep) void {
        disk.mutex.lock();
        defer disk.mutex.unlock();

        const random = disk.prng.random();
        disk.names.crash(keep, random) catch @panic("out of memory");
        for (disk.inodes.items) |inode| inode.crash(keep, random);
        disk.close_all();
        disk.has_power = true;
        disk.power_failures += 1;
    }

    /// Simulates SIGKILL. Descriptors are closed, but all writes survive in the page cache.
    pub fn process_kill(disk: *Disk) void {
        disk.mutex.lock();
        defer disk.mutex.unlock();

        disk.close_all();
    }

    fn close_all(disk: *Disk) void {
        @memset(disk.descriptors.items, null);
        for (disk.inodes.items) |inode| inode.locked_by = null;
        disk.free_unreferenced();
    }

    /// Simulates bit rot in a file.
    pub fn flip_bit(disk: *Disk, path: []const u8, position: u64, bit: u3) void {
        disk.mutex.lock();
        defer disk.mutex.unlock();

        const inode = disk.names.find(path).?.inode.?;
        inode.flip_bit(position, bit) catch @panic("out of memory");
    }

    /// Makes the block at `position` unreadable. Null makes the whole file readable again.
    pub fn set_bad_block(disk: *Disk, path: []const u8, position: ?u64) void {
        disk.mutex.lock();
        defer disk.mutex.unlock();

        const inode = disk.names.find(path).?.inode.?;
        const start = std.mem.alignBackward(u64, position orelse 0, model.block_size);
        inode.bad_range = if (position == null) null else .{ .start = start, .end = start + model.block_size };
    }

    pub fn hash(disk: *Disk) u64 {
        disk.mutex.lock();
        defer disk.mutex.unlock();

        return disk.names.hash();
    }

    /// Evicts clean blocks from the page cache.
    pub fn evict(disk: *Disk) void {
        disk.mutex.lock();
        defer disk.mutex.unlock();

        for (disk.inodes.items) |inode| inode.evict();
    }

    /// Returns the number of read-modify-writes on files whose names end in `suffix`.
    pub fn read_modify_writes(disk: *Disk, suffix: []const u8) u64 {
        disk.mutex.lock();
        defer disk.mutex.unlock();

        var total: u64 = 0;
        for (disk.inodes.items) |inode| {
            if (std.mem.endsWith(u8, inode.name, suffix)) total += inode.read_modify_writes;
        }
        return total;
    }

    fn used_bytes(disk: *const Disk) u64 {
        var total: u64 = 0;
        for (disk.inodes.items) |inode| total += inode.size_current;
        return total;
    }

    /// Frees inodes that have no directory entry and no open descriptor.
    fn free_unreferenced(disk: *Disk) void {
        for (disk.inodes.items) |inode| inode.is_referenced = false;
        for (disk.descriptors.items) |open| (open orelse continue).is_referenced = true;
        disk.names.mark_referenced();
        var index: usize = 0;
        while (index < disk.inodes.items.len) {
            const inode = disk.inodes.items[index];
            if (inode.is_referenced) {
                index += 1;
            } else {
                inode.deinit();
                _ = disk.inodes.orderedRemove(index);
            }
        }
    }

    /// Counts a call and selects its fault, if any. Plain failures are returned as errors; the
    /// caller must simulate any other returned fault.
    fn begin_call(disk: *Disk, site: Site, name: []const u8) Error!?Fault {
        if (!disk.has_power) return error.Io;
        const count = disk.counts.getPtr(site);
        count.calls += 1;
        const fault = disk.take_scheduled_fault(site, name) orelse disk.draw_random_fault(site) orelse return null;
        count.faults += 1;
        switch (fault) {
            .power_off => {
                disk.has_power = false;
                return error.Io;
            },
            .no_space => return error.NoSpace,
            .io => if (site != .sync and site != .sync_data) return error.Io,
            .short_write, .bit_flip, .misdirected, .lost, .stale => {},
        }
        return fault;
    }

    fn take_scheduled_fault(disk: *Disk, site: Site, name: []const u8) ?Fault {
        for (disk.scheduled[0..disk.scheduled_count], 0..) |*entry, index| {
            if (entry.site != site or !std.mem.endsWith(u8, name, entry.suffix)) continue;
            if (entry.nth > 0) {
                entry.nth -= 1;
                continue;
            }
            const fault = entry.fault;
            disk.scheduled_count -= 1;
            disk.scheduled[index] = disk.scheduled[disk.scheduled_count];
            return fault;
        }
        return null;
    }

    fn draw_random_fault(disk: *Disk, site: Site) ?Fault {
        const rates = disk.rates.getPtr(site);
        for (std.enums.values(Fault)) |fault| {
            const rate = rates.get(fault);
            if (rate == 0) continue;
            if (disk.prng.random().uintLessThan(u32, 1_000_000) < rate) return fault;
        }
        return null;
    }

    fn inode_of(disk: *Disk, file: File) Error!*Inode {
        if (file.fd < 0 or file.fd >= disk.descriptors.items.len) return error.Io;
        return disk.descriptors.items[@intCast(file.fd)] orelse error.Io;
    }

    fn state_of(disk: *Disk, file: File) *DescriptorState {
        return &disk.states.items[@intCast(file.fd)];
    }

    fn check_capacity(disk: *Disk, inode: *const Inode, size: u64) Error!void {
        if (size <= inode.size_current) return;
        if (disk.used_bytes() + (size - inode.size_current) > disk.options.capacity) return error.NoSpace;
    }
};

pub const Faulty = struct {
    disk: *Disk,
    errno_last: std.atomic.Value(i32) = .init(0),
    failed_read: ?*layer.FailedRead = null,

    comptime {
        layer.assert_interface(Faulty);
    }

    pub fn open(io: *Faulty, path: [:0]const u8, mode: layer.Mode) Error!File {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.open, path);
        const found = disk.names.find(path);
        if (found) |name| {
            if (mode == .create_exclusive) return error.Exists;
            if (name.inode == null) return error.Io;
        } else {
            switch (mode) {
                .read, .read_direct, .read_write => return error.NotFound,
                .create_exclusive, .create_or_open => {},
            }
            try check_parent(disk, path);
        }
        const inode = if (found) |name| name.inode.? else create(disk, path) catch unreachable;
        const fd: i32 = @intCast(disk.descriptors.items.len);
        disk.descriptors.append(disk.allocator, inode) catch @panic("out of memory");
        disk.states.append(disk.allocator, .{ .reported_failures = inode.sync_failures }) catch @panic("out of memory");
        return .{ .fd = fd };
    }

    pub fn close(io: *Faulty, file: File) void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = disk.inode_of(file) catch return; // already closed by a simulated crash
        disk.descriptors.items[@intCast(file.fd)] = null;
        if (inode.locked_by == file.fd) inode.locked_by = null;
    }

    pub fn pread(io: *Faulty, file: File, buffer: []u8, position: u64) Error!usize {
        io.run_hook();
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        const fault = try disk.begin_call(.pread, inode.name);
        if (inode.has_bad_block(position, buffer.len)) return error.Io;
        const count = inode.read(.current, buffer, position);
        disk.read_bytes += count;
        if (disk.on_read) |hook| hook.call(hook.context, .{ .inode = inode, .position = position, .bytes = count, .waits = true });
        if (fault) |kind| switch (kind) {
            .stale => {
                const count_stale = inode.read(.durable, buffer[0..count], position);
                @memset(buffer[count_stale..count], 0);
            },
            .bit_flip => if (count > 0) {
                const at = disk.prng.random().uintLessThan(usize, count);
                buffer[at] ^= @as(u8, 1) << disk.prng.random().int(u3);
            },
            else => unreachable,
        };
        return count;
    }

    pub fn pread_cached(io: *Faulty, file: File, buffer: []u8, position: u64) usize {
        const count = blk: {
            const disk = io.lock_disk();
            defer disk.mutex.unlock();

            if (!disk.reports_cache) return 0;
            break :blk (disk.inode_of(file) catch return 0).cached_bytes(position, buffer.len);
        };
        return if (count == 0) 0 else io.pread(file, buffer[0..count], position) catch 0;
    }

    pub fn prefetch(io: *Faulty, file: File, position: u64, bytes: u32) void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        disk.prefetches.calls += 1;
        disk.prefetches.bytes += bytes;
        const hook = disk.on_read orelse return;
        hook.call(hook.context, .{ .inode = disk.inode_of(file) catch return, .position = position, .bytes = bytes, .waits = false });
    }

    pub fn pwrite(io: *Faulty, file: File, bytes: []const u8, position: u64) Error!void {
        io.run_hook();
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        const prng = disk.prng.random();
        const fault = try disk.begin_call(.pwrite, inode.name);
        try disk.check_capacity(inode, position + bytes.len);
        if (bytes.len == 0) return;
        inode.is_direct = disk.state_of(file).is_direct;
        if (inode.is_direct) assert(position % layer.direct_bytes == 0 and bytes.len % layer.direct_bytes == 0);
        const kind = fault orelse return write(inode, bytes, position);
        switch (kind) {
            .short_write => {
                write(inode, bytes[0..prng.uintLessThan(usize, bytes.len)], position);
                return error.Io;
            },
            .bit_flip => {
                write(inode, bytes, position);
                const at = position + prng.uintLessThan(usize, bytes.len);
                inode.flip_bit(at, prng.int(u3)) catch @panic("out of memory");
            },
            .misdirected => {
                const units = inode.size_current / model.sector_size;
                const target = model.sector_size * prng.uintLessThan(u64, @max(units, 1));
                try disk.check_capacity(inode, target + bytes.len);
                write(inode, bytes, target);
            },
            .lost => {},
            else => unreachable,
        }
    }

    pub fn probe_direct_io(io: *Faulty, _: File, _: *[layer.direct_bytes]u8) Error!layer.DirectSupport {
        return io.disk.options.direct_support;
    }

    /// A direct write must be aligned, and drops its blocks from the page cache. Like any other, it is
    /// durable only after a sync.
    pub fn set_direct_io(io: *Faulty, file: File, is_on: bool) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        assert(disk.options.direct_support != .none);
        _ = try disk.inode_of(file);
        disk.mode_changes += @intFromBool(disk.state_of(file).is_direct != is_on);
        disk.state_of(file).is_direct = is_on;
    }

    fn is_direct(io: *Faulty, file: File) Error!bool {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.inode_of(file);
        return disk.state_of(file).is_direct;
    }

    pub fn pwritev(
        io: *Faulty,
        file: File,
        buffers: []const []const u8,
        position: u64,
        durability: layer.Durability,
    ) Error!void {
        // Yield before copying, so that a race on the buffers corrupts the write as it really
        // would.
        io.run_hook();
        const allocator = io.disk.allocator;
        const whole = std.mem.concat(allocator, u8, buffers) catch @panic("out of memory");
        defer allocator.free(whole);

        if (try io.is_direct(file)) for (buffers) |buffer| {
            assert(buffer.len % layer.direct_bytes == 0);
            assert(@intFromPtr(buffer.ptr) % layer.direct_bytes == 0);
        };
        try io.pwrite(file, whole, position);
        if (durability == .synced) {
            try io.sync_as(.sync_data, file, .{ .start = position, .end = position + whole.len });
        }
    }

    pub fn sync_data(io: *Faulty, file: File) Error!void {
        return io.sync_as(.sync_data, file, .{});
    }

    pub fn sync(io: *Faulty, file: File) Error!void {
        return io.sync_as(.sync, file, .{});
    }

    fn sync_as(io: *Faulty, site: Site, file: File, range: model.Range) Error!void {
        io.run_hook();
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        if (try disk.begin_call(site, inode.name)) |fault| {
            assert(fault == .io);
            inode.fail_sync(disk.prng.random()) catch @panic("out of memory");
        } else inode.sync(range);
        const reported = &disk.state_of(file).reported_failures;
        if (reported.* == inode.sync_failures) return;
        reported.* = inode.sync_failures;
        return error.Io;
    }

    pub fn allocate(io: *Faulty, file: File, size_new: u64) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        _ = try disk.begin_call(.allocate, inode.name);
        try disk.check_capacity(inode, size_new);
        if (size_new > inode.size_current) inode.resize(size_new) catch @panic("out of memory");
    }

    pub fn size(io: *Faulty, file: File) Error!u64 {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        _ = try disk.begin_call(.size, inode.name);
        return inode.size_current;
    }

    pub fn modified_ms(io: *Faulty, _: File) Error!i64 {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        return disk.modified_ms;
    }

    pub fn truncate(io: *Faulty, file: File, size_new: u64) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        _ = try disk.begin_call(.truncate, inode.name);
        try disk.check_capacity(inode, size_new);
        inode.resize(size_new) catch @panic("out of memory");
    }

    pub fn rename(io: *Faulty, from: [:0]const u8, to: [:0]const u8) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.rename, to);
        if (disk.names.find(from) == null) return error.NotFound;
        disk.names.rename(from, to) catch @panic("out of memory");
    }

    pub fn exchange(io: *Faulty, path_a: [:0]const u8, path_b: [:0]const u8) Error!bool {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.rename, path_b);
        if (disk.names.find(path_a) == null or disk.names.find(path_b) == null) return false;
        disk.names.exchange(path_a, path_b) catch @panic("out of memory");
        return true;
    }

    pub fn unlink(io: *Faulty, path: [:0]const u8) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.unlink, path);
        const name = disk.names.find(path) orelse return error.NotFound;
        if (name.inode == null) return error.Io;
        disk.names.remove(path) catch @panic("out of memory");
    }

    pub fn make_dir(io: *Faulty, path: [:0]const u8) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.make_dir, path);
        if (disk.names.find(path) != null) return error.Exists;
        try check_parent(disk, path);
        disk.names.add(path, null) catch @panic("out of memory");
    }

    pub fn sync_dir(io: *Faulty, path: [:0]const u8) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.sync_dir, path);
        try check_directory(disk, path);
        disk.names.sync(path) catch @panic("out of memory");
        disk.free_unreferenced();
    }

    pub fn lock(io: *Faulty, file: File) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        _ = try disk.begin_call(.lock, inode.name);
        if (inode.locked_by) |holder| {
            if (holder != file.fd) return error.Locked;
        }
        inode.locked_by = file.fd;
    }

    pub fn list(
        io: *Faulty,
        path: [:0]const u8,
        context: anytype,
        comptime callback: fn (@TypeOf(context), [:0]const u8) void,
    ) Error!void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.list, path);
        try check_directory(disk, path);
        for (disk.names.current.items) |name| {
            if (!std.mem.eql(u8, model.parent(name.path), path)) continue;
            var buffer: [256]u8 = undefined;
            const last = std.fs.path.basenamePosix(name.path);
            const text = std.fmt.bufPrintSentinel(&buffer, "{s}", .{last}, 0) catch unreachable;
            callback(context, text);
        }
    }

    pub fn free_space(io: *Faulty, path: [:0]const u8) Error!layer.Space {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        _ = try disk.begin_call(.free_space, path);
        const capacity = disk.options.capacity;
        return .{ .free = capacity -| disk.used_bytes(), .total = capacity };
    }

    /// Returns a copy, which is equivalent because only sealed, immutable files are mapped.
    pub fn map_read(io: *Faulty, file: File, len: usize) Error!layer.Mapping {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        const inode = try disk.inode_of(file);
        _ = try disk.begin_call(.map_read, inode.name);
        const alignment: std.mem.Alignment = comptime .fromByteUnits(std.heap.page_size_min);
        const bytes = disk.allocator.alignedAlloc(u8, alignment, len) catch @panic("out of memory");
        const count = inode.read(.current, bytes, 0);
        @memset(bytes[count..], 0);
        return bytes;
    }

    pub fn unmap(io: *Faulty, mapping: layer.Mapping) void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        disk.allocator.free(mapping);
    }

    pub fn random(io: *Faulty, buffer: []u8) void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        disk.prng.random().bytes(buffer);
    }

    /// Each call advances the clock by 1 microsecond. Tests change `clock_ns` to skip ahead.
    pub fn now_ns(io: *Faulty) u64 {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        disk.clock_ns += 1000;
        return disk.clock_ns;
    }

    pub fn boot_id(io: *Faulty, out: *[16]u8) void {
        const disk = io.lock_disk();
        defer disk.mutex.unlock();

        out.* = @splat(0);
        std.mem.writeInt(u64, out[0..8], disk.options.seed, .little);
        std.mem.writeInt(u64, out[8..16], 1 + @as(u64, disk.power_failures), .little);
    }

    fn run_hook(io: *Faulty) void {
        if (io.disk.before_io) |hook| hook.call(hook.context);
    }

    fn lock_disk(io: *Faulty) *Disk {
        io.disk.mutex.lock();
        return io.disk;
    }
};

fn write(inode: *Inode, bytes: []const u8, position: u64) void {
    inode.write(bytes, position) catch @panic("out of memory");
}

fn create(disk: *Disk, path: []const u8) Allocator.Error!*Inode {
    const inode = try disk.allocator.create(Inode);
    inode.* = .{ .allocator = disk.allocator, .name = try disk.allocator.dupe(u8, path) };
    try disk.inodes.append(disk.allocator, inode);
    try disk.names.add(path, inode);
    return inode;
}

fn check_parent(disk: *Disk, path: []const u8) Error!void {
    const directory = model.parent(path);
    if (!model.is_root(directory)) try check_directory(disk, directory);
}

fn check_directory(disk: *Disk, path: []const u8) Error!void {
    if (model.is_root(path)) return;
    const name = disk.names.find(path) orelse return error.NotFound;
    if (name.inode != null) return error.NotDirectory;
}
