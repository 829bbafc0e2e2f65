//! Scans a segment's frame headers sequentially and corrects single-bit errors. After a header that
//! cannot be repaired, it searches for the next valid one at every 8-byte boundary.

const std = @import("std");
const assert = std.debug.assert;
const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");

/// Rejects leftover frames from a torn tail that an earlier boot discarded.
pub const BootFilter = struct {
    /// Frames at or after this position are valid only if they carry `previous_boot_count`.
    previous_tail: u64,
    previous_boot_count: u16,
};

pub fn ScanType(comptime IO: type) type {
    return struct {
        const Scan = @This();

        pub const Step = union(enum) {
            frame: *const frame.Header,
            /// There is no valid header from `offset` until the one at `end`.
            bad: struct { offset: u32, end: u32 },
            /// There is no valid header in the rest of the segment or search window.
            end,
        };

        io: *IO,
        file: io_layer.File,
        seed: u32,
        generation: u32,
        first_position: u64,
        bytes: u32,
        boot_filter: BootFilter,
        /// How many bytes to search for a valid header.
        window: u32,
        /// File offset of the next frame, and the boot count of the previous one.
        offset: u32,
        boot_count: ?u16 = null,
        /// The padding frame, which ends a segment, was reached.
        finished: bool = false,
        /// Headers in which one bit was corrected.
        repaired: u32 = 0,
        buffer: []align(8) u8,
        buffer_offset: u32 = 0,
        buffer_bytes: u32 = 0,
        /// Log positions of blocks whose read failed. Their bytes appear as zeros.
        unreadable: ?struct { first: u64, last: u64 } = null,
        /// The file is open for direct I/O, so reads are whole blocks. `buffer` must hold the
        /// largest frame plus one block.
        direct: bool = false,

        /// Size of the previous frame. After a large frame, the scan reads ahead less.
        frame_bytes: u32 = 0,

        const chunk_bytes = 256 << 10;
        const chunk_bytes_sparse = 4096;
        const frame_bytes_large = 32 << 10;

        /// Reads ahead as little as after a large frame, until the next call of `next`.
        pub fn expect_seeks(scan: *Scan) void {
            scan.frame_bytes = frame_bytes_large;
        }

        pub fn next(scan: *Scan) Step {
            if (scan.finished or scan.offset + frame.header_bytes > scan.bytes) return .end;
            if (scan.header_at(scan.offset) orelse scan.repair_at(scan.offset)) |header| {
                scan.frame_bytes = header.frame_bytes();
                scan.offset += scan.frame_bytes;
                scan.boot_count = header.boot_count;
                scan.finished = header.kind == .padding;
                return .{ .frame = header };
            }
            const start = scan.offset;
            scan.frame_bytes = 0;
            const limit = @min(scan.bytes, start +| scan.window);
            const at = scan.find(start + 8, limit) orelse return .end;
            scan.offset = at;
            return .{ .bad = .{ .offset = start, .end = at } };
        }

        /// Returns the next valid header below `limit`. Comparing two fields rejects nearly every
        /// candidate without the cost of `header_at`.
        fn find(scan: *Scan, start: u32, limit: u32) ?u32 {
            const at_generation = @offsetOf(frame.Header, "generation");
            const at_offset = @offsetOf(frame.Header, "offset");
            var at = start;
            while (at + frame.header_bytes <= limit) {
                _ = scan.bytes_at(at, frame.header_bytes);
                const buffered = scan.buffer[0..scan.buffer_bytes];
                const first = scan.buffer_offset;
                const last = @min(limit, first + scan.buffer_bytes) - frame.header_bytes;
                while (at <= last) : (at += 8) {
                    const candidate = buffered[at - first ..][0..frame.header_bytes];
                    const generation = std.mem.readInt(u32, candidate[at_generation..][0..4], .little);
                    if (generation != scan.generation) continue;
                    const offset = std.mem.readInt(u32, candidate[at_offset..][0..4], .little);
                    if (offset == at and scan.header_at(at) != null) return at;
                }
            }
            return null;
        }

        /// Returns the header at `offset` if it is valid. The next call invalidates the pointer.
        pub fn header_at(scan: *Scan, offset: u32) ?*const frame.Header {
            const header = frame.as_header(@alignCast(scan.bytes_at(offset, frame.header_bytes)));
            if (header.generation != scan.generation or header.offset != offset) return null;
            if (!header.is_valid(scan.seed, scan.generation, offset)) return null;
            if (header.frame_bytes() > scan.bytes - offset) return null;
            if (scan.first_position + offset >= scan.boot_filter.previous_tail) {
                if (header.boot_count != scan.boot_filter.previous_boot_count) return null;
            } else if (scan.boot_count) |before| {
                if (!frame.are_boots_ordered(before, header.boot_count)) return null;
            }
            return header;
        }

        fn repair_at(scan: *Scan, offset: u32) ?*const frame.Header {
            const header = frame.as_header(@alignCast(scan.bytes_at(offset, frame.header_bytes)));
            header.* = header.repaired(scan.seed, scan.generation, offset) orelse return null;
            const good = scan.header_at(offset) orelse return null;
            scan.repaired += 1;
            return good;
        }

        /// Whether the rejected header at `offset` is intact, and so is stale or misdirected.
        pub fn is_stray(scan: *Scan, offset: u32) bool {
            const bytes = scan.bytes_at(offset, frame.header_bytes);
            return frame.as_header(@alignCast(bytes)).is_intact(scan.seed);
        }

        /// Discards buffered data and read errors, so that the next call reads the disk again.
        pub fn forget(scan: *Scan) void {
            scan.buffer_bytes = 0;
            scan.unreadable = null;
        }

        /// Returns the payload of the frame at `offset`, valid until the next call.
        pub fn payload_at(scan: *Scan, offset: u32, length: u32) []const u8 {
            return scan.bytes_at(offset + frame.header_bytes, length);
        }

        fn bytes_at(scan: *Scan, offset: u32, length: u32) []u8 {
            assert(length <= scan.buffer.len);
            const buffered = offset >= scan.buffer_offset and
                offset + length <= scan.buffer_offset + scan.buffer_bytes;
            if (!buffered) scan.refill(offset, length);
            return scan.buffer[offset - scan.buffer_offset ..][0..length];
        }

        fn refill(scan: *Scan, offset: u32, length: u32) void {
            const unit: u32 = if (scan.direct) io_layer.direct_bytes else 8;
            const start = offset - offset % unit;
            const sparse = scan.frame_bytes >= frame_bytes_large and !scan.direct;
            const chunk: u32 = if (sparse) chunk_bytes_sparse else chunk_bytes;
            const aligned_bytes = std.mem.alignForward(u32, @max(length + offset - start, chunk), unit);
            const size: u32 = @intCast(@min(aligned_bytes, scan.buffer.len));
            assert(size >= length + offset - start);
            const target = scan.buffer[0..size];
            const done = scan.io.pread(scan.file, target, start) catch blk: {
                scan.refill_by_block(target, start);
                break :blk size;
            };
            @memset(target[done..], 0);
            scan.buffer_offset = start;
            scan.buffer_bytes = size;
        }

        /// Retries a failed read one block at a time to salvage the readable blocks.
        fn refill_by_block(scan: *Scan, target: []u8, offset: u32) void {
            var done: u32 = 0;
            while (done < target.len) {
                const block = 4096 - (offset + done) % 4096;
                const piece = target[done..][0..@min(block, target.len - done)];
                const count = scan.io.pread(scan.file, piece, offset + done) catch blk: {
                    const at = scan.first_position + offset + done;
                    const first = if (scan.unreadable) |range| range.first else at;
                    scan.unreadable = .{ .first = first, .last = at };
                    break :blk 0;
                };
                @memset(piece[count..], 0);
                done += @intCast(piece.len);
            }
        }
    };
}
