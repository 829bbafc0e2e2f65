//! Encodes the records of a `RecordList` (src/record_codec/record_list.ts) as in a batch. The list is a
//! table of ranges in two buffers, so this is the only copy of a record's bytes.

const std = @import("std");

/// The bytes `[start, start + size)` of the source followed by the side buffer. A size of -1 is null.
const Range = extern struct { start: i32, size: i32 };

/// `headers` are encoded already, and begin with their count. Null stands for none.
pub const Row = extern struct { key: Range, value: Range, headers: Range };

/// A record to write. Both fields are safe integers.
pub const Pick = extern struct { index: f64, timestamp_delta: f64 };

pub const Table = struct {
    source: []const u8,
    side: []const u8,
    rows: []align(1) const Row,

    inline fn bytes_of(table: Table, range: Range) Error!?[]const u8 {
        if (range.size < 0) return null;
        if (range.start < 0) return error.OutOfRange;
        const start: usize = @intCast(range.start);
        const size: usize = @intCast(range.size);
        if (start + size <= table.source.len) return table.source[start..][0..size];
        if (start < table.source.len or start + size > table.source.len + table.side.len)
            return error.OutOfRange;
        return table.side[start - table.source.len ..][0..size];
    }
};

const Error = error{OutOfRange};

/// Writes the picked records to `target`, with offset deltas from `first_delta` on. Returns their size.
pub fn write(table: Table, picks: []align(1) const Pick, first_delta: u32, target: []u8) Error!usize {
    var at: usize = 0;
    for (picks, first_delta..) |pick, offset_delta| {
        const index = std.math.lossyCast(usize, pick.index);
        if (index >= table.rows.len) return error.OutOfRange;
        const row = table.rows[index];
        const key = try table.bytes_of(row.key);
        const value = try table.bytes_of(row.value);
        const headers = try table.bytes_of(row.headers) orelse &[_]u8{0};
        const timestamp = zigzag(std.math.lossyCast(i64, pick.timestamp_delta));
        const size = 1 + varint_size(timestamp) + varint_size(2 * offset_delta) +
            field_size(key) + field_size(value) + headers.len;
        if (varint_size(2 * size) + size > target.len - at) return error.OutOfRange;
        put_varint(target, &at, 2 * size);
        put_varint(target, &at, 0); // The attributes.
        put_varint(target, &at, timestamp);
        put_varint(target, &at, 2 * offset_delta);
        put_field(target, &at, key);
        put_field(target, &at, value);
        put_bytes(target, &at, headers);
    }
    return at;
}

inline fn zigzag(value: i64) u64 {
    return @bitCast(value << 1 ^ value >> 63);
}

inline fn varint_size(value: u64) usize {
    return (70 - @as(usize, @clz(value | 1))) / 7;
}

inline fn field_size(field: ?[]const u8) usize {
    const bytes = field orelse return 1;
    return varint_size(2 * bytes.len) + bytes.len;
}

inline fn put_varint(target: []u8, at: *usize, value: u64) void {
    var rest = value;
    while (rest >= 0x80) : (rest >>= 7) {
        target[at.*] = @truncate(rest | 0x80);
        at.* += 1;
    }
    target[at.*] = @truncate(rest);
    at.* += 1;
}

inline fn put_field(target: []u8, at: *usize, field: ?[]const u8) void {
    const bytes = field orelse return put_varint(target, at, zigzag(-1));
    put_varint(target, at, 2 * bytes.len);
    put_bytes(target, at, bytes);
}

inline fn put_bytes(target: []u8, at: *usize, bytes: []const u8) void {
    if (bytes.len == 1) target[at.*] = bytes[0] else @memmove(target[at.*..][0..bytes.len], bytes);
    at.* += bytes.len;
}

test "record table: a range or a target that is out of bounds is an error" {
    const none: Range = .{ .start = 0, .size = -1 };
    const picks = [_]Pick{.{ .index = 0, .timestamp_delta = -1 }};
    var rows = [_]Row{.{ .key = .{ .start = 1, .size = 1 }, .value = .{ .start = 2, .size = 2 }, .headers = none }};
    const table: Table = .{ .source = "ak", .side = "vw", .rows = &rows };
    var target: [10]u8 = undefined;
    try std.testing.expectEqual(10, try write(table, &picks, 3, &target));
    try std.testing.expectEqualStrings("\x12\x00\x01\x06\x02k\x04vw\x00", &target);
    try std.testing.expectError(error.OutOfRange, write(table, &picks, 3, target[0..9]));
    try std.testing.expectError(error.OutOfRange, write(table, &.{.{ .index = 1, .timestamp_delta = 0 }}, 0, &target));
    for ([_]Range{ .{ .start = 1, .size = 2 }, .{ .start = 3, .size = 2 }, .{ .start = -1, .size = 1 } }) |range| {
        rows[0].value = range;
        try std.testing.expectError(error.OutOfRange, write(table, &picks, 0, &target));
    }
}
