//! Fuzzes the JSON functions with arbitrary bytes, and compares them with the standard library.

const std = @import("std");
const json = @import("json.zig");
const testing = std.testing;

const size_max = 256;

fn check(text: []const u8) !void {
    var target: [size_max]u8 = undefined;
    const is_valid = json.embed(text, target[0..text.len], json.depth_limit);
    const is_shallow = std.mem.count(u8, text, "[") + std.mem.count(u8, text, "{") <= json.depth_limit;
    // The standard library also rejects a lone surrogate.
    if (is_shallow and std.mem.find(u8, text, "\\u") == null)
        try testing.expectEqual(try std.json.validate(testing.allocator, text), is_valid);
    for (0..text.len + 2) |start| {
        if (json.skip(text, start, 3)) |value| try testing.expect(value.end > start and value.end <= text.len);
    }
    const size = json.unescape(text, target[0..text.len]) orelse return;
    try testing.expect(size <= text.len);
    var expected: [size_max]u8 = undefined;
    const decoder = std.base64.standard.Decoder;
    const expected_size = decoder.calcSizeForSlice(target[0..size]) catch 0;
    const is_strict = expected_size > 0 and !std.meta.isError(decoder.decode(expected[0..expected_size], target[0..size]));
    const decoded = json.decode_base64(target[0..size]);
    if (is_strict) try testing.expectEqualSlices(u8, expected[0..expected_size], target[0..decoded.?]);
}

fn arbitrary(_: void, smith: *testing.Smith) anyerror!void {
    var text: [size_max]u8 = undefined;
    try check(text[0..smith.slice(&text)]);
}

test "json: fuzz arbitrary bytes" {
    try testing.fuzz({}, arbitrary, .{ .corpus = &.{ "", "\x09\x00\x00\x00{\"a\":[1]}" } });
}

test "json: every truncation and change of one byte in valid texts" {
    const samples = [_][]const u8{
        "{\"a long name of over 16 bytes\": [1.5e-3, -0, true, false, null, {}, []],\n\"ü\\n\": \"€\"} ",
        "text of over 16 bytes \\ud83d\\ude00 \\u00fc\\/\\t and more of it",
        "SGVsbG8sIHdvcmxkIQ==",
    };
    for (samples) |sample| for (0..sample.len) |at| {
        try check(sample[0..at]);
        var text: [size_max]u8 = undefined;
        @memcpy(text[0..sample.len], sample);
        for ("\x00\n \"\\{}[],:=0.edu\xff") |byte| {
            text[at] = byte;
            try check(text[0..sample.len]);
        }
    };
}
