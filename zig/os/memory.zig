//! Virtual memory for the write ring, tables and read slots. It is reserved when a store opens,
//! reads as zeros, and becomes resident as pages are touched.

const std = @import("std");
const builtin = @import("builtin");
const assert = std.debug.assert;
const win32 = @import("win32.zig");

/// For the few tables that grow while a store is open.
pub const allocator = if (builtin.link_libc) std.heap.c_allocator else std.heap.smp_allocator;

/// Maps zeroed pages without touching them. `std.heap.page_allocator` is avoided because its
/// descending address hint wraps around under Valgrind, which maps at low addresses.
pub fn reserve(comptime T: type, count: usize) error{OutOfMemory}![]T {
    assert(count > 0);
    comptime assert(@alignOf(T) <= std.heap.page_size_min);
    const bytes = std.math.mul(usize, count, @sizeOf(T)) catch return error.OutOfMemory;
    if (builtin.os.tag == .windows) {
        const kind = win32.memory_reserve | win32.memory_commit;
        const pages = win32.VirtualAlloc(0, bytes, kind, win32.page_read_write) orelse return error.OutOfMemory;
        return @as([*]T, @ptrCast(pages))[0..count];
    }
    const flags: std.posix.MAP = .{ .TYPE = .PRIVATE, .ANONYMOUS = true };
    const raw = std.posix.mmap(null, bytes, .{ .READ = true, .WRITE = true }, flags, -1, 0) catch
        return error.OutOfMemory;
    const items: [*]T = @ptrCast(raw.ptr);
    return items[0..count];
}

/// Requests transparent huge pages, so that a direct write has fewer pages to pin. Use it only for
/// buffers that become fully resident anyway.
pub fn advise_huge_pages(bytes: []u8) void {
    if (builtin.os.tag != .linux) return;
    const huge_page_size = 2 << 20;
    const start = std.mem.alignForward(usize, @intFromPtr(bytes.ptr), huge_page_size);
    const end = std.mem.alignBackward(usize, @intFromPtr(bytes.ptr) + bytes.len, huge_page_size);
    // Best effort: on failure the memory keeps its normal pages.
    if (start < end) _ = std.os.linux.madvise(@ptrFromInt(start), end - start, std.os.linux.MADV.HUGEPAGE);
}

/// Returns the whole pages after the first `kept_bytes` to the operating system. They stay reserved,
/// and their content is lost.
pub fn shrink(bytes: []u8, kept_bytes: usize) void {
    const page_size = std.heap.pageSize();
    const start = std.mem.alignForward(usize, @intFromPtr(bytes.ptr) + kept_bytes, page_size);
    const end = std.mem.alignBackward(usize, @intFromPtr(bytes.ptr) + bytes.len, page_size);
    if (start >= end) return;
    // Best effort: on failure the pages stay resident.
    switch (builtin.os.tag) {
        .windows => _ = win32.VirtualAlloc(start, end - start, win32.memory_reset, win32.page_read_write),
        .linux => _ = std.c.madvise(@ptrFromInt(start), end - start, std.c.MADV.DONTNEED),
        else => _ = std.c.madvise(@ptrFromInt(start), end - start, std.c.MADV.FREE),
    }
}

pub fn release(comptime T: type, items: []T) void {
    if (items.len == 0) return;
    const bytes: []u8 = std.mem.sliceAsBytes(items);
    if (builtin.os.tag == .windows) return assert(win32.VirtualFree(bytes.ptr, 0, win32.memory_release) != 0);
    std.posix.munmap(@alignCast(bytes));
}

test "memory: reserved memory is zeroed and writable" {
    const words = try reserve(u64, 1 << 20);
    defer release(u64, words);

    try std.testing.expectEqual(0, words[0] + words[words.len - 1]);
    words[words.len - 1] = 1;
}
