//! Aligns a commit group to whole blocks for direct I/O. The first block may also contain older
//! frames. Those are rewritten with identical bytes, so a torn write cannot change synced data. The
//! last block is padded with zeros. Both partial blocks use separate buffers, because appends
//! continue in the ring during the write.

const std = @import("std");
const assert = std.debug.assert;
const direct_bytes = @import("../../os/io.zig").direct_bytes;
const buffers_max = @import("../../os/io.zig").buffers_max;
const memory = @import("../../os/memory.zig");
const stdx = @import("../../os/stdx.zig");

pub const Aligner = struct {
    /// Two blocks. The one at `newest` holds the last partial block written.
    blocks: []u8,
    newest: u1 = 0,
    buffers: [buffers_max][]const u8 = undefined,

    pub fn init() error{OutOfMemory}!Aligner {
        return .{ .blocks = try memory.reserve(u8, 2 * direct_bytes) };
    }

    pub fn deinit(aligner: *Aligner) void {
        memory.release(u8, aligner.blocks);
    }

    /// The current partial block. The caller loads it from the file before the first write.
    pub fn block(aligner: *Aligner) *[direct_bytes]u8 {
        return aligner.blocks[@as(usize, aligner.newest) * direct_bytes ..][0..direct_bytes];
    }

    /// Returns the buffers for one write at `offset` rounded down, valid until the next call. The
    /// address of `frames` must equal `offset` modulo the block size.
    pub fn split(aligner: *Aligner, frames: []const u8, offset: u64) []const []const u8 {
        assert(frames.len > 0 and (@intFromPtr(frames.ptr) ^ offset) % direct_bytes == 0);
        var count: usize = 0;
        var rest = frames;
        const prefix_bytes: usize = @intCast(offset % direct_bytes);
        if (prefix_bytes > 0) {
            const first = aligner.block();
            const copied = @min(direct_bytes - prefix_bytes, rest.len);
            stdx.copy(first[prefix_bytes..][0..copied], rest[0..copied]);
            @memset(first[prefix_bytes + copied ..], 0);
            aligner.buffers[count] = first;
            count += 1;
            rest = rest[copied..];
        }
        const aligned_bytes = rest.len - rest.len % direct_bytes;
        if (aligned_bytes > 0) {
            aligner.buffers[count] = rest[0..aligned_bytes];
            count += 1;
            rest = rest[aligned_bytes..];
        }
        if (rest.len > 0) {
            aligner.newest ^= 1;
            const last = aligner.block();
            stdx.copy(last[0..rest.len], rest);
            @memset(last[rest.len..], 0);
            aligner.buffers[count] = last;
            count += 1;
        }
        return aligner.buffers[0..count];
    }
};

test "alignment: any group becomes whole blocks and preserves earlier bytes" {
    const testing = std.testing;
    const size = 16 * direct_bytes;
    var aligner = try Aligner.init();
    defer aligner.deinit();

    const log = try memory.reserve(u8, size);
    defer memory.release(u8, log);

    var file: [size]u8 = @splat(0xee);
    var random = std.Random.DefaultPrng.init(3);
    random.random().bytes(log);
    var offset: usize = 8;
    @memcpy(aligner.block()[0..8], log[0..8]);
    while (offset < size) {
        const longest: usize = if (random.random().boolean()) 100 else 3 * direct_bytes;
        const end = @min(size, offset + 8 * random.random().intRangeAtMost(usize, 1, longest / 8));
        var at = offset - offset % direct_bytes;
        for (aligner.split(log[offset..end], offset)) |buffer| {
            try testing.expectEqual(0, buffer.len % direct_bytes);
            try testing.expectEqual(0, @intFromPtr(buffer.ptr) % direct_bytes);
            @memcpy(file[at..][0..buffer.len], buffer);
            at += buffer.len;
        }
        try testing.expectEqualSlices(u8, log[0..end], file[0..end]);
        try testing.expect(std.mem.allEqual(u8, file[end..at], 0));
        try testing.expect(at - end < direct_bytes);
        offset = end;
    }
}
