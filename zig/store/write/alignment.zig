//! A group of frames as whole blocks, for a write past the page cache. Frames end anywhere, so the
//! first block of a group may hold older ones as well: it is written again with the same bytes in
//! front, and what a sync has covered stays as it is however such a write ends. The last block is
//! filled up with zeros. Both come from memory of their own: in the ring others write meanwhile.

const std = @import("std");
const assert = std.debug.assert;
const direct_bytes = @import("../../os/io.zig").direct_bytes;
const pieces_max = @import("../../os/io.zig").pieces_max;
const memory = @import("../../os/memory.zig");
const stdx = @import("../../os/stdx.zig");

pub const Edges = struct {
    /// Two blocks. The one at `newest` is the last that was written, as far as it was.
    blocks: []u8,
    newest: u1 = 0,
    pieces: [pieces_max][]const u8 = undefined,

    pub fn init() error{OutOfMemory}!Edges {
        return .{ .blocks = try memory.reserve(u8, 2 * direct_bytes) };
    }

    pub fn deinit(edges: *Edges) void {
        memory.release(u8, edges.blocks);
    }

    /// What lies in the file in front of the next frame has to be here before the first group.
    pub fn block(edges: *Edges) *[direct_bytes]u8 {
        return edges.blocks[@as(usize, edges.newest) * direct_bytes ..][0..direct_bytes];
    }

    /// The pieces of one write at `offset` rounded down; valid until the next call. `frames` lies
    /// as far from the start of a block as it will in the file.
    pub fn cut(edges: *Edges, frames: []const u8, offset: u64) []const []const u8 {
        assert(frames.len > 0 and (@intFromPtr(frames.ptr) ^ offset) % direct_bytes == 0);
        var count: usize = 0;
        var rest = frames;
        const before: usize = @intCast(offset % direct_bytes);
        if (before > 0) {
            const first = edges.block();
            const taken = @min(direct_bytes - before, rest.len);
            stdx.copy(first[before..][0..taken], rest[0..taken]);
            @memset(first[before + taken ..], 0);
            edges.pieces[count] = first;
            count += 1;
            rest = rest[taken..];
        }
        const whole = rest.len - rest.len % direct_bytes;
        if (whole > 0) {
            edges.pieces[count] = rest[0..whole];
            count += 1;
            rest = rest[whole..];
        }
        if (rest.len > 0) {
            edges.newest ^= 1;
            const last = edges.block();
            stdx.copy(last[0..rest.len], rest);
            @memset(last[rest.len..], 0);
            edges.pieces[count] = last;
            count += 1;
        }
        return edges.pieces[0..count];
    }
};

test "edges: groups of any length and place are whole blocks, and what was written stays" {
    const testing = std.testing;
    const size = 16 * direct_bytes;
    var edges = try Edges.init();
    defer edges.deinit();

    const log = try memory.reserve(u8, size);
    defer memory.release(u8, log);

    var file: [size]u8 = @splat(0xee);
    var random = std.Random.DefaultPrng.init(3);
    random.random().bytes(log);
    var offset: usize = 8;
    @memcpy(edges.block()[0..8], log[0..8]);
    while (offset < size) {
        const longest: usize = if (random.random().boolean()) 100 else 3 * direct_bytes;
        const end = @min(size, offset + 8 * random.random().intRangeAtMost(usize, 1, longest / 8));
        var at = offset - offset % direct_bytes;
        for (edges.cut(log[offset..end], offset)) |piece| {
            try testing.expectEqual(0, piece.len % direct_bytes);
            try testing.expectEqual(0, @intFromPtr(piece.ptr) % direct_bytes);
            @memcpy(file[at..][0..piece.len], piece);
            at += piece.len;
        }
        try testing.expectEqualSlices(u8, log[0..end], file[0..end]);
        try testing.expect(std.mem.allEqual(u8, file[end..at], 0));
        try testing.expect(at - end < direct_bytes);
        offset = end;
    }
}
