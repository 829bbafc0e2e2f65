//! The staging ring, which is also the tail cache. Frames are addressed by a cursor that only
//! grows. A frame is always one slice: one that crosses the end of the ring continues in an
//! overhang after it. The overhang is reserved for the largest frame, so a frame may even be larger
//! than the ring. Appends hold the store's lock; the writer reads only published frames.

const std = @import("std");
const assert = std.debug.assert;
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");

/// Cursors of a segment's frames equal its offsets modulo this, so that writes can be aligned.
pub const alignment = 4096;

pub const Ring = struct {
    memory: []align(std.heap.page_size_min) u8,
    size: u64,
    /// Where the next frame goes.
    head: u64 = 0,
    /// Ring memory is overwritten up to this cursor. It equals `head`, except after an oversized
    /// frame, whose part in the overhang does not count.
    filled: u64 = 0,
    /// The cursor of the first frame ever staged in this ring.
    start: u64 = 0,
    /// The cursor of the last frame that made more of the overhang resident than `shrink` keeps.
    overhanging: ?u64 = null,
    /// Frames below have been written and may be overwritten.
    written: std.atomic.Value(u64) = .init(0),

    pub fn init(size: u64) error{OutOfMemory}!Ring {
        assert(size % alignment == 0 and size > 0);
        const overhang = std.mem.alignForward(u64, frame.bytes_of(limits.payload_bytes_max), alignment);
        const bytes = try memory.reserve(u8, size + overhang);
        return .{ .memory = @alignCast(bytes), .size = size };
    }

    pub fn deinit(ring: *Ring) void {
        memory.release(u8, ring.memory);
        ring.* = undefined;
    }

    /// Such a frame might wait forever if all of it had to fit in the free part of the ring.
    pub fn is_oversized(ring: *const Ring, bytes: u64) bool {
        return bytes > ring.size / 2;
    }

    /// Bytes of the ring that the next frame takes.
    pub fn footprint(ring: *const Ring, bytes: u64) u64 {
        return if (ring.is_oversized(bytes)) @min(bytes, ring.size - ring.head % ring.size) else bytes;
    }

    pub fn advance(ring: *Ring, bytes: u64) void {
        if (ring.head % ring.size + bytes > ring.size + limits.buffer_resident_bytes) ring.overhanging = ring.head;
        ring.filled = ring.head + ring.footprint(bytes);
        ring.head += bytes;
    }

    /// Frees the pages of the overhang once the frame in them has left the ring. Requires the
    /// store's lock.
    pub fn shrink(ring: *Ring) void {
        if (ring.contains(ring.overhanging orelse return)) return;
        ring.overhanging = null;
        memory.shrink(ring.memory[@intCast(ring.size)..], limits.buffer_resident_bytes);
    }

    /// Sets the initial cursor. Call it before the first append.
    pub fn begin(ring: *Ring, cursor: u64) void {
        assert(cursor % 8 == 0);
        ring.head = cursor;
        ring.filled = cursor;
        ring.start = cursor;
        ring.written.store(cursor, .release);
    }

    pub fn free(ring: *const Ring) u64 {
        const written = ring.written.load(.acquire);
        assert(ring.filled <= written + ring.size);
        return ring.size -| (ring.head - written);
    }

    /// Whether the frame at `cursor` is in the ring and not yet overwritten.
    pub fn contains(ring: *const Ring, cursor: u64) bool {
        if (cursor < ring.start or cursor >= ring.head) return false;
        return cursor + ring.size >= ring.filled;
    }

    pub fn slice(ring: *Ring, cursor: u64, bytes: u64) []align(8) u8 {
        const start: usize = @intCast(cursor % ring.size);
        assert(start % 8 == 0);
        return @alignCast(ring.memory[start..][0..@intCast(bytes)]);
    }

    pub fn header(ring: *Ring, cursor: u64) *frame.Header {
        return frame.as_header(ring.slice(cursor, frame.header_bytes));
    }

    /// Whether the range reaches the end of the ring, so that the next frame is not adjacent to it.
    pub fn crosses(ring: *const Ring, start: u64, end: u64) bool {
        assert(start < end);
        return start / ring.size != end / ring.size;
    }
};
