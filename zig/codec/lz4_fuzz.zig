//! Fuzzes LZ4: decompression of arbitrary blocks after a valid header, and round trips.

const std = @import("std");
const lz4 = @import("lz4.zig");
const testing = std.testing;

const size_max = 1024;

fn decompress(_: void, smith: *testing.Smith) anyerror!void {
    const headers = [_]*const [7]u8{
        "\x04\x22\x4d\x18\x60\x40\x82", // independent blocks
        "\x04\x22\x4d\x18\x40\x40\xc0", // linked blocks
    };
    var frame: [size_max]u8 = undefined;
    frame[0..7].* = headers[@intFromBool(smith.value(bool))].*;
    // One block of arbitrary bytes with a correct size, followed by arbitrary bytes.
    const block_size = smith.slice(frame[11 .. size_max / 2]);
    std.mem.writeInt(u32, frame[7..11], block_size, .little);
    const rest_size = smith.slice(frame[11 + block_size ..]);
    const source = frame[0 .. 11 + block_size + rest_size];

    var target: [2 * size_max]u8 = undefined;
    const target_part = target[0..smith.valueRangeAtMost(u16, 0, target.len)];
    const size = lz4.decompress(source, target_part) catch return;
    // A target without slack takes the slow copy paths, which must give the same bytes.
    var exact: [2 * size_max]u8 = undefined;
    try testing.expectEqual(size, try lz4.decompress(source, exact[0..size]));
    try testing.expectEqualSlices(u8, target[0..size], exact[0..size]);
}

fn round_trip(_: void, smith: *testing.Smith) anyerror!void {
    var source: [size_max]u8 = undefined;
    const size = smith.slice(&source);
    var frame: [lz4.compressed_size_max(size_max)]u8 = undefined;
    const level = smith.valueRangeAtMost(u8, 8, 9);
    const compressed_size = try lz4.compress_level(source[0..size], &frame, level);
    var target: [size_max]u8 = undefined;
    try testing.expectEqual(size, try lz4.decompress(frame[0..compressed_size], target[0..size]));
    try testing.expectEqualSlices(u8, source[0..size], target[0..size]);
}

/// Corpus entries in Smith's format: 8-byte integers, and slices with a 4-byte length prefix.
const independent = @as([8]u8, @splat(0));
const block = "\x0a\x00\x00\x00\x10a\x01\x00\x50bcdef";
const end = "\x04\x00\x00\x00\x00\x00\x00\x00";
const capacity = "\x00\x04\x00\x00\x00\x00\x00\x00";
const repeated = "\x18\x00\x00\x00abcabcabcabcabcabcabcabc";

test "lz4: fuzz decompression" {
    try testing.fuzz({}, decompress, .{ .corpus = &.{ "", independent ++ block ++ end ++ capacity } });
}

test "lz4: fuzz the round trip" {
    try testing.fuzz({}, round_trip, .{ .corpus = &.{ "", repeated } });
}
