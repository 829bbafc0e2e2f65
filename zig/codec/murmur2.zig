//! Which partition a key goes to: murmur2 as Kafka's Java client computes it. src/wire/murmur2.ts is
//! its twin.

const std = @import("std");

const seed: u32 = 0x9747b28c;
const multiplier: u32 = 0x5bd1e995;

pub fn murmur2(bytes: []const u8) u32 {
    var hash = seed ^ @as(u32, @truncate(bytes.len));
    var rest = bytes;
    while (rest.len >= 4) : (rest = rest[4..]) {
        var word = std.mem.readInt(u32, rest[0..4], .little) *% multiplier;
        word = (word ^ word >> 24) *% multiplier;
        hash = hash *% multiplier ^ word;
    }
    if (rest.len > 0) {
        for (rest, 0..) |byte, i| hash ^= @as(u32, byte) << @intCast(8 * i);
        hash *%= multiplier;
    }
    hash = (hash ^ hash >> 13) *% multiplier;
    return hash ^ hash >> 15;
}

pub fn partition_of(key: []const u8, count: u32) u32 {
    return (murmur2(key) & 0x7fff_ffff) % count;
}

test "murmur2: the vectors of Kafka's own test" {
    const cases = [_]struct { []const u8, i32 }{
        .{ "21", -973932308 },
        .{ "foobar", -790332482 },
        .{ "a-little-bit-long-string", -985981536 },
        .{ "a-little-bit-longer-string", -1486304829 },
        .{ "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8", -58897971 },
        .{ "abc", 479470107 },
    };
    for (cases) |case| {
        try std.testing.expectEqual(case[1], @as(i32, @bitCast(murmur2(case[0]))));
    }
}
