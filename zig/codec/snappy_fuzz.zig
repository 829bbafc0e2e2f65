//! Fuzzes Snappy: decompression of arbitrary raw and xerial input, and round trips.

const std = @import("std");
const snappy = @import("snappy.zig");
const testing = std.testing;

const size_max = 1024;
const xerial_header = "\x82SNAPPY\x00\x00\x00\x00\x01\x00\x00\x00\x01";

fn decompress(_: void, smith: *testing.Smith) anyerror!void {
    var buffer: [size_max]u8 = undefined;
    var start: usize = 0;
    if (smith.value(bool)) {
        buffer[0..xerial_header.len].* = xerial_header.*;
        start = xerial_header.len;
    }
    const source = buffer[0 .. start + smith.slice(buffer[start..])];
    var target: [2 * size_max]u8 = undefined;
    const target_part = target[0..smith.valueRangeAtMost(u16, 0, target.len)];
    const size = snappy.decompress(source, target_part) catch return;
    // A target without slack takes the slow copy paths, which must give the same bytes.
    var exact: [2 * size_max]u8 = undefined;
    try testing.expectEqual(size, try snappy.decompress(source, exact[0..size]));
    try testing.expectEqualSlices(u8, target[0..size], exact[0..size]);
}

fn round_trip(_: void, smith: *testing.Smith) anyerror!void {
    var source: [size_max]u8 = undefined;
    const size = smith.slice(&source);
    var raw: [snappy.compressed_size_max(size_max)]u8 = undefined;
    const compressed_size = try snappy.compress(source[0..size], &raw);
    var target: [size_max]u8 = undefined;
    try testing.expectEqual(size, try snappy.decompress(raw[0..compressed_size], target[0..size]));
    try testing.expectEqualSlices(u8, source[0..size], target[0..size]);
}

/// Corpus entries in Smith's format: 8-byte integers, and slices with a 4-byte length prefix.
const raw_input = @as([8]u8, @splat(0)) ++ "\x07\x00\x00\x00\x05\x10hello";
const xerial_input = "\x01" ++ @as([7]u8, @splat(0)) ++
    "\x0b\x00\x00\x00\x00\x00\x00\x07\x05\x10hello";
const capacity = "\x00\x04\x00\x00\x00\x00\x00\x00";
const repeated = "\x18\x00\x00\x00abcabcabcabcabcabcabcabc";

test "snappy: fuzz decompression" {
    try testing.fuzz({}, decompress, .{ .corpus = &.{ "", raw_input ++ capacity, xerial_input ++ capacity } });
}

test "snappy: fuzz the round trip" {
    try testing.fuzz({}, round_trip, .{ .corpus = &.{ "", repeated } });
}
