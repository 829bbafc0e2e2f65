//! An in-memory file system that models power failure. It tracks the current and the durable state
//! of every file and directory.
//!
//! Any subset of the sectors written since the last successful sync may survive. Of a directory's
//! unsynced changes, only a prefix survives, because file systems journal them in order.
//!
//! A failed sync behaves as on Linux: the page cache keeps the bytes and marks them clean, so reads
//! return them, and no later sync writes them (Rebello and others, USENIX ATC 2020).

const std = @import("std");
const assert = std.debug.assert;
const Allocator = std.mem.Allocator;

pub const block_size = 4096;
/// Sector writes are atomic.
pub const sector_size = 512;
const sectors_per_block = block_size / sector_size;

const Bytes = [block_size]u8;

/// An unwritten block is null and reads as zeros. `current` and `durable` share memory, copy-on-write.
const Block = struct {
    current: ?*Bytes = null,
    durable: ?*Bytes = null,
    /// One bit per sector that was written since the last sync.
    dirty: u8 = 0,
    /// The sectors of a failed sync. They reach the disk only if the block is written again.
    failed: u8 = 0,
    /// Whether the block is in the page cache.
    cached: bool = false,
};

pub const View = enum { current, durable };

/// A byte range in a file, rounded outward to whole blocks.
pub const Range = struct { start: u64 = 0, end: u64 = std.math.maxInt(u64) };

pub const Inode = struct {
    allocator: Allocator,
    /// The path at creation. Scheduled faults match on its suffix.
    name: []const u8,
    blocks: std.ArrayList(Block) = .empty,
    size_current: u64 = 0,
    size_durable: u64 = 0,
    /// The descriptor that holds the lock.
    locked_by: ?i32 = null,
    /// Valid only while the disk looks for inodes to free.
    is_referenced: bool = false,
    /// Whether the current write uses direct I/O.
    is_direct: bool = false,
    /// Number of partial writes to uncached blocks, each of which needs a read-modify-write.
    read_modify_writes: u64 = 0,
    /// Bytes that fail every read.
    bad_range: ?Range = null,
    /// The number of failed syncs. Each descriptor that is open at the time reports a failure once.
    sync_failures: u32 = 0,

    pub fn deinit(inode: *Inode) void {
        for (inode.blocks.items) |*block| inode.free(block);
        inode.blocks.deinit(inode.allocator);
        inode.allocator.free(inode.name);
        inode.allocator.destroy(inode);
    }

    fn free(inode: *Inode, block: *Block) void {
        if (block.current) |bytes| inode.allocator.destroy(bytes);
        if (block.durable) |bytes| {
            if (block.current != bytes) inode.allocator.destroy(bytes);
        }
        block.* = .{};
    }

    /// Returns whether the range overlaps the bad range.
    pub fn has_bad_block(inode: *const Inode, position: u64, count: usize) bool {
        const bad = inode.bad_range orelse return false;
        return bad.end > position and bad.start < position + count;
    }

    pub fn read(inode: *const Inode, view: View, buffer: []u8, position: u64) usize {
        const size = if (view == .current) inode.size_current else inode.size_durable;
        if (position >= size) return 0;
        const count: usize = @intCast(@min(buffer.len, size - position));
        var done: usize = 0;
        while (done < count) {
            const at = position + done;
            const start: usize = @intCast(at % block_size);
            const chunk = buffer[done..][0..@min(count - done, block_size - start)];
            const block = inode.blocks.items[@intCast(at / block_size)];
            const source = if (view == .current) block.current else block.durable;
            if (source) |bytes| {
                @memcpy(chunk, bytes[start..][0..chunk.len]);
            } else {
                @memset(chunk, 0);
            }
            done += chunk.len;
        }
        return count;
    }

    pub fn write(inode: *Inode, bytes: []const u8, position: u64) Allocator.Error!void {
        if (bytes.len == 0) return;
        try inode.grow(@max(inode.size_current, position + bytes.len));
        var done: usize = 0;
        while (done < bytes.len) {
            const at = position + done;
            const start: usize = @intCast(at % block_size);
            const chunk = bytes[done..][0..@min(bytes.len - done, block_size - start)];
            const block = &inode.blocks.items[@intCast(at / block_size)];
            done += chunk.len;
            const untouched = block.current == null and block.durable == null;
            if (!untouched and !block.cached and chunk.len < block_size) inode.read_modify_writes += 1;
            block.cached = !inode.is_direct;
            if (untouched and std.mem.allEqual(u8, chunk, 0)) continue;
            const target = try inode.make_writable(block);
            @memcpy(target[start..][0..chunk.len], chunk);
            block.dirty |= block.failed;
            block.failed = 0;
            const end = start + chunk.len - 1;
            for (start / sector_size..end / sector_size + 1) |sector| {
                block.dirty |= @as(u8, 1) << @intCast(sector);
            }
        }
    }

    /// Returns how many leading bytes of the range are in the page cache.
    pub fn cached_bytes(inode: *const Inode, position: u64, count: usize) usize {
        const blocks = inode.blocks.items;
        var index: usize = @intCast(position / block_size);
        while (index < blocks.len and index * block_size < position + count and blocks[index].cached) index += 1;
        return @intCast(@min(count, index * block_size -| position));
    }

    /// Evicts clean blocks from the page cache.
    pub fn evict(inode: *Inode) void {
        for (inode.blocks.items) |*block| {
            block.cached = block.dirty != 0;
            if (block.failed != 0) inode.persist(block, .durable);
        }
    }

    /// Simulates bit rot: flips one bit in both the current and the durable content.
    pub fn flip_bit(inode: *Inode, position: u64, bit: u3) Allocator.Error!void {
        assert(position < inode.size_current);
        const block = &inode.blocks.items[@intCast(position / block_size)];
        const at: usize = @intCast(position % block_size);
        const mask = @as(u8, 1) << bit;
        if (block.current == block.durable) {
            if (block.current == null) {
                block.current = try inode.allocator.create(Bytes);
                block.current.?.* = @splat(0);
                block.durable = block.current;
            }
            block.current.?[at] ^= mask;
        } else {
            if (block.current) |bytes| bytes[at] ^= mask;
            if (block.durable) |bytes| bytes[at] ^= mask;
        }
    }

    pub fn resize(inode: *Inode, size: u64) Allocator.Error!void {
        if (size >= inode.size_current) return inode.grow(size);
        // The truncated range must read as zeros if the file grows again.
        const first: usize = @intCast(size / block_size);
        for (inode.blocks.items[first..], first..) |*block, i| {
            if (block.current == null) continue;
            const start: usize = if (i == first) @intCast(size % block_size) else 0;
            const target = try inode.make_writable(block);
            @memset(target[start..], 0);
            block.dirty = 0xff;
            block.failed = 0;
        }
        inode.size_current = size;
    }

    fn grow(inode: *Inode, size: u64) Allocator.Error!void {
        const count: usize = @intCast(std.math.divCeil(u64, size, block_size) catch unreachable);
        if (count > inode.blocks.items.len) {
            try inode.blocks.appendNTimes(inode.allocator, .{}, count - inode.blocks.items.len);
        }
        inode.size_current = size;
    }

    fn make_writable(inode: *Inode, block: *Block) Allocator.Error!*Bytes {
        if (block.current) |bytes| {
            if (block.durable != bytes) return bytes;
        }
        const fresh = try inode.allocator.create(Bytes);
        if (block.current) |bytes| fresh.* = bytes.* else fresh.* = @splat(0);
        block.current = fresh;
        return fresh;
    }

    pub fn sync(inode: *Inode, range: Range) void {
        inode.size_durable = inode.size_current;
        const blocks = inode.blocks.items;
        const first: usize = @intCast(range.start / block_size);
        const end = (@min(range.end, inode.size_current) + block_size - 1) / block_size;
        for (blocks[first..@max(first, @min(blocks.len, end))]) |*block| {
            if (block.failed == 0) inode.persist(block, .current);
        }
    }

    /// Makes `view` both the current and the durable content of the block.
    fn persist(inode: *Inode, block: *Block, view: View) void {
        block.dirty = 0;
        block.failed = 0;
        if (block.current == block.durable) return;
        const survivor, const dropped = switch (view) {
            .current => .{ block.current, block.durable },
            .durable => .{ block.durable, block.current },
        };
        if (dropped) |bytes| inode.allocator.destroy(bytes);
        block.current = survivor;
        block.durable = survivor;
    }

    /// Simulates a failed sync. Each dirty sector reaches the disk with probability 1/2.
    pub fn fail_sync(inode: *Inode, random: std.Random) Allocator.Error!void {
        inode.sync_failures += 1;
        const count: usize = @intCast((inode.size_current + block_size - 1) / block_size);
        for (inode.blocks.items[0..count]) |*block| {
            if (block.dirty == 0) continue;
            var torn = block.*;
            torn.current = try inode.allocator.create(Bytes);
            torn.current.?.* = block.current.?.*;
            inode.tear(&torn, random);
            inode.persist(&torn, .current);
            block.durable = torn.durable;
            block.failed = block.dirty;
            block.dirty = 0;
        }
    }

    /// Simulates a power failure, discarding unsynced data according to `keep`.
    pub fn crash(inode: *Inode, keep: Keep, random: std.Random) void {
        const size_current = inode.size_current;
        const size = switch (keep) {
            .none => inode.size_durable,
            .all => size_current,
            .subset => if (random.boolean()) size_current else inode.size_durable,
        };
        for (inode.blocks.items, 0..) |*block, index| {
            if (block.current == block.durable) {
                block.dirty = 0;
                continue;
            }
            const position = @as(u64, index) * block_size;
            const drop = keep == .none or block.failed != 0 or (keep == .subset and position >= size_current);
            if (!drop and keep == .subset) inode.tear(block, random);
            inode.persist(block, if (drop) .durable else .current);
        }
        inode.size_current = size;
        inode.size_durable = size;
        inode.zero_after(size);
    }

    /// Reverts each dirty sector to its durable content with probability 1/2.
    fn tear(_: *Inode, block: *Block, random: std.Random) void {
        const current = block.current orelse return;
        for (0..sectors_per_block) |sector| {
            if (block.dirty & @as(u8, 1) << @intCast(sector) == 0) continue;
            if (random.boolean()) continue;
            const target = current[sector * sector_size ..][0..sector_size];
            if (block.durable) |bytes| {
                @memcpy(target, bytes[sector * sector_size ..][0..sector_size]);
            } else {
                @memset(target, 0);
            }
        }
    }

    fn zero_after(inode: *Inode, size: u64) void {
        const whole: usize = @intCast(size / block_size);
        for (inode.blocks.items[@min(whole, inode.blocks.items.len)..], whole..) |*block, index| {
            const start: usize = if (index == whole) @intCast(size % block_size) else 0;
            assert(block.current == block.durable);
            if (block.current) |bytes| @memset(bytes[start..], 0);
        }
    }

    fn hash(inode: *const Inode, seed: u64) u64 {
        var state = seed;
        for ([_]u64{ inode.size_current, inode.size_durable }) |size| {
            state = std.hash.Wyhash.hash(state, std.mem.asBytes(&size));
        }
        for (inode.blocks.items, 0..) |block, index| {
            for ([_]?*Bytes{ block.current, block.durable }) |side| {
                const bytes = side orelse continue;
                if (std.mem.allEqual(u8, bytes, 0)) continue;
                state = std.hash.Wyhash.hash(state +% index, bytes);
            }
        }
        return state;
    }
};

/// Which unsynced changes survive a power failure.
pub const Keep = enum {
    none,
    /// A random subset of the sectors and a random prefix of each directory's changes.
    subset,
    /// Everything, as if writeback had just completed.
    all,
};

pub const Name = struct {
    path: []const u8,
    /// Null for a directory.
    inode: ?*Inode,
};

/// An unsynced change to a directory.
const Change = struct {
    /// The containing directory. Renames across directories are not supported.
    parent: []const u8,
    kind: union(enum) {
        add: Name,
        remove: []const u8,
        rename: struct { from: []const u8, to: []const u8 },
        exchange: struct { path_a: []const u8, path_b: []const u8 },
    },
};

/// Maps paths to inodes. The arena owns all strings.
pub const Namespace = struct {
    arena: std.heap.ArenaAllocator,
    current: std.ArrayList(Name) = .empty,
    durable: std.ArrayList(Name) = .empty,
    changes: std.ArrayList(Change) = .empty,

    pub fn deinit(names: *Namespace) void {
        names.arena.deinit();
    }

    pub fn find(names: *const Namespace, path: []const u8) ?Name {
        for (names.current.items) |name| {
            if (std.mem.eql(u8, name.path, path)) return name;
        }
        return null;
    }

    pub fn add(names: *Namespace, path: []const u8, inode: ?*Inode) Allocator.Error!void {
        assert(names.find(path) == null);
        const name: Name = .{ .path = try names.arena.allocator().dupe(u8, path), .inode = inode };
        try names.record(.{ .parent = parent(name.path), .kind = .{ .add = name } });
    }

    pub fn remove(names: *Namespace, path: []const u8) Allocator.Error!void {
        const name = names.find(path).?;
        try names.record(.{ .parent = parent(name.path), .kind = .{ .remove = name.path } });
    }

    pub fn rename(names: *Namespace, from: []const u8, to: []const u8) Allocator.Error!void {
        assert(std.mem.eql(u8, parent(from), parent(to)));
        const name = names.find(from).?;
        const target = try names.arena.allocator().dupe(u8, to);
        try names.record(.{
            .parent = parent(name.path),
            .kind = .{ .rename = .{ .from = name.path, .to = target } },
        });
    }

    pub fn exchange(names: *Namespace, path_a: []const u8, path_b: []const u8) Allocator.Error!void {
        assert(std.mem.eql(u8, parent(path_a), parent(path_b)));
        const first = names.find(path_a).?.path;
        const second = names.find(path_b).?.path;
        try names.record(.{
            .parent = parent(first),
            .kind = .{ .exchange = .{ .path_a = first, .path_b = second } },
        });
    }

    fn record(names: *Namespace, change: Change) Allocator.Error!void {
        try names.changes.append(names.arena.allocator(), change);
        try names.apply(&names.current, change);
    }

    fn apply(names: *Namespace, list: *std.ArrayList(Name), change: Change) Allocator.Error!void {
        switch (change.kind) {
            .add => |name| try list.append(names.arena.allocator(), name),
            .remove => |path| _ = take(list, path),
            .rename => |paths| {
                // The source may be missing if a later change was synced with another directory.
                const name = take(list, paths.from) orelse return;
                _ = take(list, paths.to);
                const renamed: Name = .{ .path = paths.to, .inode = name.inode };
                try list.append(names.arena.allocator(), renamed);
            },
            .exchange => |paths| {
                const entry_a = take(list, paths.path_a) orelse return;
                const entry_b = take(list, paths.path_b).?;
                const allocator = names.arena.allocator();
                try list.append(allocator, .{ .path = paths.path_a, .inode = entry_b.inode });
                try list.append(allocator, .{ .path = paths.path_b, .inode = entry_a.inode });
            },
        }
    }

    fn take(list: *std.ArrayList(Name), path: []const u8) ?Name {
        for (list.items, 0..) |name, index| {
            if (std.mem.eql(u8, name.path, path)) return list.orderedRemove(index);
        }
        return null;
    }

    pub fn sync(names: *Namespace, directory: []const u8) Allocator.Error!void {
        try names.persist(directory, std.math.maxInt(usize));
    }

    /// Makes the first `count` pending changes of `directory` durable.
    fn persist(names: *Namespace, directory: []const u8, count: usize) Allocator.Error!void {
        var remaining = count;
        var index: usize = 0;
        while (index < names.changes.items.len and remaining > 0) {
            const change = names.changes.items[index];
            if (!std.mem.eql(u8, change.parent, directory)) {
                index += 1;
                continue;
            }
            try names.apply(&names.durable, change);
            _ = names.changes.orderedRemove(index);
            remaining -= 1;
        }
    }

    pub fn crash(names: *Namespace, keep: Keep, random: std.Random) Allocator.Error!void {
        while (names.changes.items.len > 0) {
            const directory = names.changes.items[0].parent;
            var count: usize = 0;
            for (names.changes.items) |change| {
                if (std.mem.eql(u8, change.parent, directory)) count += 1;
            }
            try names.persist(directory, switch (keep) {
                .none => 0,
                .subset => random.uintAtMost(usize, count),
                .all => count,
            });
            var index: usize = 0;
            while (index < names.changes.items.len) {
                const other = names.changes.items[index].parent;
                if (std.mem.eql(u8, other, directory)) {
                    _ = names.changes.orderedRemove(index);
                } else {
                    index += 1;
                }
            }
        }
        names.current.clearRetainingCapacity();
        try names.current.appendSlice(names.arena.allocator(), names.durable.items);
        names.drop_orphans();
    }

    /// Removes entries whose parent directory was lost.
    fn drop_orphans(names: *Namespace) void {
        for ([_]*std.ArrayList(Name){ &names.current, &names.durable }) |list| {
            var index: usize = 0;
            while (index < list.items.len) {
                const directory = parent(list.items[index].path);
                const found = is_root(directory) or for (list.items) |name| {
                    if (name.inode == null and std.mem.eql(u8, name.path, directory)) break true;
                } else false;
                if (found) {
                    index += 1;
                } else {
                    _ = list.orderedRemove(index);
                    index = 0;
                }
            }
        }
    }

    pub fn mark_referenced(names: *const Namespace) void {
        for ([_][]const Name{ names.current.items, names.durable.items }) |list| {
            for (list) |name| (name.inode orelse continue).is_referenced = true;
        }
        for (names.changes.items) |change| {
            if (change.kind == .add) (change.kind.add.inode orelse continue).is_referenced = true;
        }
    }

    pub fn hash(names: *const Namespace) u64 {
        // Sum the hashes so that the result does not depend on creation order.
        var total: u64 = 0;
        for ([_][]const Name{ names.current.items, names.durable.items }, 1..) |list, seed| {
            for (list) |name| {
                const state = std.hash.Wyhash.hash(seed, name.path);
                total +%= if (name.inode) |inode| inode.hash(state) else state;
            }
        }
        return total;
    }
};

pub fn is_root(path: []const u8) bool {
    return path.len == 0 or std.mem.eql(u8, path, "/");
}

/// Returns the parent directory, or "" if `path` has no slash.
pub fn parent(path: []const u8) []const u8 {
    const slash = std.mem.findScalarLast(u8, path, '/') orelse return "";
    return if (slash == 0) "/" else path[0..slash];
}
