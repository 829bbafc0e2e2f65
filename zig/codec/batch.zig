//! Checks one record batch (Kafka's RecordBatch v2): the header, the CRC-32C and every record. It
//! only reports a summary; the broker decides which findings reject a batch.

const std = @import("std");
const assert = std.debug.assert;
const crc32c = @import("crc32c.zig").crc32c;

/// All fields are f64, because TypeScript reads them as a Float64Array and a 64-bit integer would
/// need a BigInt. Must agree with `checkBatch` in src/wire/batch.ts. After a `size` error only
/// `errors` is set; after a `magic` or `crc` error the records are not parsed.
pub const Summary = extern struct {
    /// Bits of `Errors`, or 0.
    errors: f64,
    /// Size of the whole batch according to its length field.
    bytes: f64,
    attributes: f64,
    last_offset_delta: f64,
    base_timestamp: f64,
    max_timestamp: f64,
    producer_id: f64,
    producer_epoch: f64,
    base_sequence: f64,
    records_count: f64,
    /// Range of the record timestamps, ignoring -1 (no timestamp). Both are -1 if there is none.
    lowest_timestamp: f64,
    highest_timestamp: f64,
    /// Index of the first record without a key, or -1.
    first_without_key: f64,
    partition_leader_epoch: f64,
    base_offset: f64,
    /// Index of the first malformed record, or -1.
    first_bad_record: f64,

    comptime {
        assert(@sizeOf(Summary) == 16 * 8);
    }

    const none: Summary = blk: {
        var summary: Summary = undefined;
        for (@typeInfo(Summary).@"struct".field_names) |name| @field(summary, name) = 0;
        summary.lowest_timestamp = -1;
        summary.highest_timestamp = -1;
        summary.first_without_key = -1;
        summary.first_bad_record = -1;
        break :blk summary;
    };
};

pub const Errors = packed struct(u32) {
    /// Fewer than 61 bytes, or a length field that is below 49 or reaches past the end.
    size: bool = false,
    magic: bool = false,
    crc: bool = false,
    /// More bytes follow the batch.
    several_batches: bool = false,
    /// A record is malformed, the records do not fill the batch exactly, their count is not the
    /// header's, or their offset deltas are not 0, 1, 2, ...
    records: bool = false,
    /// The magnitude of a timestamp, the producer id or the base offset is 2^53 or more.
    unsafe_int64: bool = false,
    pad: u26 = 0,
};

/// Base offset and length field, which the length does not count (Kafka's LOG_OVERHEAD).
pub const head_size = 12;
pub const header_size = 61;
/// The checksum covers everything from the attributes on.
pub const crc_start = 21;
const magic_at = 16;
const magic = 2;
const codec_mask = 7;
const safe_max = (1 << 53) - 1;

/// Summarizes arbitrary bytes. The records of a compressed batch are left to `check_records`.
pub fn check(bytes: []const u8, summary: *Summary) void {
    summary.* = .none;
    const errors = check_batch(bytes, summary);
    summary.errors = @floatFromInt(@as(u32, @bitCast(errors)));
}

fn check_batch(bytes: []const u8, summary: *Summary) Errors {
    var errors: Errors = .{ .magic = bytes.len > magic_at and bytes[magic_at] != magic };
    const size: i64 = if (bytes.len < header_size)
        0
    else
        @as(i64, int(i32, bytes[0..header_size], 8)) + head_size;
    if (size < header_size or size > bytes.len) {
        errors.size = true;
        return errors;
    }
    const batch = bytes[0..@intCast(size)];
    const header = batch[0..header_size];
    errors.several_batches = bytes.len > batch.len;
    errors.crc = crc32c(0, batch[crc_start..]) != int(u32, header, 17);
    summary.bytes = @floatFromInt(size);
    read_header(header, summary, &errors);

    const compressed = int(u16, header, 21) & codec_mask != 0;
    if (!compressed and !errors.magic and !errors.crc) {
        scan_records(header, batch[header_size..], summary, &errors);
    }
    return errors;
}

/// Completes the summary of a compressed batch that passed `check`, from its decompressed records.
pub fn check_records(header: *const [header_size]u8, records: []const u8, summary: *Summary) void {
    var errors: Errors = .{};
    scan_records(header, records, summary, &errors);
    summary.errors = @floatFromInt(@as(u32, @bitCast(errors)));
}

fn scan_records(
    header: *const [header_size]u8,
    records: []const u8,
    summary: *Summary,
    errors: *Errors,
) void {
    const base = int(i64, header, 27);
    var scan: RecordScan = .{ .records_count = int(i32, header, 57), .no_timestamp_delta = -1 - base };
    scan.run(records, errors);
    scan.report(base, summary, errors);
}

fn read_header(header: *const [header_size]u8, summary: *Summary, errors: *Errors) void {
    const base_timestamp = int(i64, header, 27);
    const max_timestamp = int(i64, header, 35);
    const producer_id = int(i64, header, 43);
    summary.base_offset = @floatFromInt(int(i64, header, 0));
    summary.partition_leader_epoch = @floatFromInt(int(i32, header, 12));
    summary.attributes = @floatFromInt(int(u16, header, 21));
    summary.last_offset_delta = @floatFromInt(int(i32, header, 23));
    summary.base_timestamp = @floatFromInt(base_timestamp);
    summary.max_timestamp = @floatFromInt(max_timestamp);
    summary.producer_id = @floatFromInt(producer_id);
    summary.producer_epoch = @floatFromInt(int(i16, header, 51));
    summary.base_sequence = @floatFromInt(int(i32, header, 53));
    summary.records_count = @floatFromInt(int(i32, header, 57));
    // The max timestamp may be anything, because the broker overwrites it.
    for ([_]i64{ int(i64, header, 0), base_timestamp, producer_id }) |value| {
        if (!is_safe(value)) errors.unsafe_int64 = true;
    }
}

inline fn int(comptime T: type, header: *const [header_size]u8, comptime at: usize) T {
    return std.mem.readInt(T, header[at..][0..@sizeOf(T)], .big);
}

inline fn is_safe(value: i128) bool {
    return value >= -safe_max and value <= safe_max;
}

/// One pass over the records of an uncompressed batch.
const RecordScan = struct {
    records_count: i32,
    /// The delta that gives a record the timestamp -1.
    no_timestamp_delta: i64 = -1,
    /// Range of the deltas so far. It is empty (lowest above highest) before the first timestamp.
    timestamp_delta_lowest: i64 = std.math.maxInt(i64),
    timestamp_delta_highest: i64 = std.math.minInt(i64),
    without_key: i32 = -1,
    bad: i32 = -1,

    noinline fn run(scan: *RecordScan, records: []const u8, errors: *Errors) void {
        var at: usize = 0;
        var index: i32 = 0;
        // Bounded by the input size, because each record consumes at least one byte.
        while (index < scan.records_count) : (index += 1) {
            const rest = records[at..];
            at += scan.parse_fast(rest, index) orelse scan.parse_general(rest, index) catch {
                scan.bad = index;
                errors.records = true;
                break;
            };
        } else if (at != records.len) errors.records = true;
    }

    /// Fast path for a typical record: no attributes, no headers and short varints. Returns its
    /// size, or null if the general parser is needed.
    inline fn parse_fast(scan: *RecordScan, rest: []const u8, index: i32) ?usize {
        if (rest.len < 16) return null;
        var head: Word = .{ .bytes = load(u64, rest[0..8]) };
        const length = head.size() orelse return null;
        const end = head.used + length;
        if (head.byte() != 0) return null;
        var word: Word = .{ .bytes = load(u64, rest[head.used..][0..8]) };
        const timestamp_delta = word.number() orelse return null;
        const offset_delta = word.number() orelse return null;
        if (offset_delta != index << 1) return null;
        const key = word.number() orelse return null;
        // If the three varints extend past the word, the last one was read incompletely.
        if (word.used > 8) return null;
        const value_at = head.used + word.used + (size_of(key) orelse return null);
        if (end > rest.len or value_at + 2 > end) return null;
        var tail: Word = .{ .bytes = load(u16, rest[value_at..][0..2]) };
        const value = tail.number() orelse return null;
        if (tail.used > 2) return null;
        const headers_at = value_at + tail.used + (size_of(value) orelse return null);
        if (headers_at + 1 != end or rest[headers_at] != 0) return null;
        scan.observe(index, zigzag(i64, timestamp_delta), key != null_size);
        return end;
    }

    noinline fn parse_general(scan: *RecordScan, rest: []const u8, index: i32) Malformed!usize {
        var cursor: Cursor = .{ .bytes = rest };
        var record: Cursor = .{ .bytes = try cursor.slice(try cursor.varint(i32)) };
        _ = try record.byte(); // Record attributes, which Kafka ignores.
        const timestamp_delta = try record.varint(i64);
        if (try record.varint(i32) != index) return error.Malformed;
        const key_size = try record.varint(i32);
        if (key_size != -1) _ = try record.slice(key_size);
        const value_size = try record.varint(i32);
        if (value_size != -1) _ = try record.slice(value_size);
        try skip_headers(&record);
        if (record.at != record.bytes.len) return error.Malformed;

        scan.observe(index, timestamp_delta, key_size != -1);
        return cursor.at;
    }

    inline fn observe(scan: *RecordScan, index: i32, timestamp_delta: i64, has_key: bool) void {
        if (!has_key and scan.without_key == -1) scan.without_key = index;
        if (timestamp_delta == scan.no_timestamp_delta) return;
        scan.timestamp_delta_lowest = @min(scan.timestamp_delta_lowest, timestamp_delta);
        scan.timestamp_delta_highest = @max(scan.timestamp_delta_highest, timestamp_delta);
    }

    fn report(scan: *const RecordScan, timestamp_base: i64, summary: *Summary, errors: *Errors) void {
        summary.first_without_key = @floatFromInt(scan.without_key);
        summary.first_bad_record = @floatFromInt(scan.bad);
        if (scan.timestamp_delta_lowest > scan.timestamp_delta_highest) return;
        // Only the sums must be in range; a delta on its own may be larger.
        const lowest = @as(i128, timestamp_base) + scan.timestamp_delta_lowest;
        const highest = @as(i128, timestamp_base) + scan.timestamp_delta_highest;
        summary.lowest_timestamp = @floatFromInt(lowest);
        summary.highest_timestamp = @floatFromInt(highest);
        if (!is_safe(lowest) or !is_safe(highest)) errors.unsafe_int64 = true;
    }
};

/// A single unaligned load; `std.mem.readInt` assembles the value byte by byte here.
inline fn load(comptime T: type, bytes: *const [@sizeOf(T)]u8) T {
    const word: *align(1) const T = @ptrCast(bytes);
    return std.mem.littleToNative(T, word.*);
}

/// The zigzag encoding of -1, the length of a null key or value.
const null_size = 1;

/// Decodes a key or value length: 0 for -1, and null for any other negative length.
inline fn size_of(number: u32) ?usize {
    if (number == null_size) return 0;
    return if (number & 1 == 0) number >> 1 else null;
}

/// Reads up to eight bytes from a register. Bytes past the end read as zero, so callers must check
/// `used` before trusting the last value.
const Word = struct {
    bytes: u64,
    used: usize = 0,

    inline fn byte(word: *Word) u8 {
        defer word.skip(1);

        return @truncate(word.bytes);
    }

    inline fn size(word: *Word) ?usize {
        const value = word.number() orelse return null;
        return if (value & 1 == 0) value >> 1 else null;
    }

    /// Reads a varint of at most three bytes without zigzag decoding it.
    inline fn number(word: *Word) ?u32 {
        const bytes: u32 = @truncate(word.bytes);
        if (bytes & 0x80 == 0) {
            word.skip(1);
            return bytes & 0x7f;
        }
        const two = (bytes & 0x7f) | ((bytes >> 1) & 0x3f80);
        if (bytes & 0x8000 == 0) {
            word.skip(2);
            return two;
        }
        if (bytes & 0x80_0000 != 0) return null;
        word.skip(3);
        return two | ((bytes >> 2) & 0x1f_c000);
    }

    inline fn skip(word: *Word, comptime count: usize) void {
        word.bytes >>= 8 * count;
        word.used += count;
    }
};

inline fn skip_headers(record: *Cursor) Malformed!void {
    var headers_left = try record.varint(i32);
    if (headers_left < 0) return error.Malformed;
    // Bounded by the record size, because each header consumes at least two bytes.
    while (headers_left > 0) : (headers_left -= 1) {
        // The key is never null, the value may be.
        _ = try record.slice(try record.varint(i32));
        const value_size = try record.varint(i32);
        if (value_size != -1) _ = try record.slice(value_size);
    }
}

const Malformed = error{Malformed};

const Cursor = struct {
    bytes: []const u8,
    at: usize = 0,

    inline fn byte(cursor: *Cursor) Malformed!u8 {
        if (cursor.at == cursor.bytes.len) return error.Malformed;
        defer cursor.at += 1;

        return cursor.bytes[cursor.at];
    }

    inline fn slice(cursor: *Cursor, size: i32) Malformed![]const u8 {
        if (size < 0) return error.Malformed;
        const count: usize = @intCast(size);
        if (count > cursor.bytes.len - cursor.at) return error.Malformed;
        defer cursor.at += count;

        return cursor.bytes[cursor.at..][0..count];
    }

    /// Reads a zigzag varint of at most 5 bytes (32 bits) or 10 bytes (64 bits). Accepts overlong
    /// encodings, as Kafka does, but not overflow.
    fn varint(cursor: *Cursor, comptime T: type) Malformed!T {
        const bits = @bitSizeOf(T);
        const U = @Int(.unsigned, bits);
        const size_max = comptime std.math.divCeil(usize, bits, 7) catch unreachable;
        const last_max = (1 << (bits - 7 * (size_max - 1))) - 1;
        const rest = cursor.bytes[cursor.at..];
        var value: U = 0;
        for (rest[0..@min(rest.len, size_max)], 0..) |group, i| {
            value |= @as(U, group & 0x7f) << @intCast(7 * i);
            if (group < 0x80) {
                if (i == size_max - 1 and group > last_max) return error.Malformed;
                cursor.at += i + 1;
                return zigzag(T, value);
            }
        }
        return error.Malformed;
    }
};

inline fn zigzag(comptime T: type, value: @Int(.unsigned, @bitSizeOf(T))) T {
    return @bitCast((value >> 1) ^ (0 -% (value & 1)));
}

const testing = std.testing;

/// Builds batches byte by byte.
const Builder = struct {
    buffer: [8192]u8 = undefined,
    len: usize = header_size,

    const Record = struct {
        attributes: u8 = 0,
        timestamp_delta: i64 = 0,
        offset_delta: i32 = 0,
        key: ?[]const u8 = "k",
        value: ?[]const u8 = "value",
        headers: []const [2]?[]const u8 = &.{},
    };

    const Header = struct {
        base_offset: i64 = 0,
        leader_epoch: i32 = -1,
        attributes: u16 = 0,
        last_offset_delta: i32 = 0,
        base_timestamp: i64 = 1_700_000_000_000,
        max_timestamp: i64 = 1_700_000_000_999,
        producer_id: i64 = -1,
        producer_epoch: i16 = -1,
        base_sequence: i32 = -1,
        records_count: i32 = 1,
    };

    fn byte(builder: *Builder, value: u8) void {
        builder.buffer[builder.len] = value;
        builder.len += 1;
    }

    fn bytes(builder: *Builder, value: []const u8) void {
        @memcpy(builder.buffer[builder.len..][0..value.len], value);
        builder.len += value.len;
    }

    fn varint(builder: *Builder, value: i64) void {
        var rest: u64 = @bitCast((value << 1) ^ (value >> 63));
        while (rest >= 0x80) : (rest >>= 7) builder.byte(@as(u8, @truncate(rest)) | 0x80);
        builder.byte(@intCast(rest));
    }

    fn optional(builder: *Builder, value: ?[]const u8) void {
        const present = value orelse return builder.varint(-1);
        builder.varint(@intCast(present.len));
        builder.bytes(present);
    }

    fn add(builder: *Builder, record: Record) void {
        var body: Builder = .{ .len = 0 };
        body.byte(record.attributes);
        body.varint(record.timestamp_delta);
        body.varint(record.offset_delta);
        body.optional(record.key);
        body.optional(record.value);
        body.varint(@intCast(record.headers.len));
        for (record.headers) |header| {
            body.optional(header[0]);
            body.optional(header[1]);
        }
        builder.varint(@intCast(body.len));
        builder.bytes(body.buffer[0..body.len]);
    }

    fn finish(builder: *Builder, header: Header) []u8 {
        const batch = builder.buffer[0..builder.len];
        put(i64, batch, 0, header.base_offset);
        put(i32, batch, 8, @intCast(batch.len - head_size));
        put(i32, batch, 12, header.leader_epoch);
        batch[16] = 2;
        put(u16, batch, 21, header.attributes);
        put(i32, batch, 23, header.last_offset_delta);
        put(i64, batch, 27, header.base_timestamp);
        put(i64, batch, 35, header.max_timestamp);
        put(i64, batch, 43, header.producer_id);
        put(i16, batch, 51, header.producer_epoch);
        put(i32, batch, 53, header.base_sequence);
        put(i32, batch, 57, header.records_count);
        seal(batch);
        return batch;
    }

    fn put(comptime T: type, batch: []u8, at: usize, value: T) void {
        std.mem.writeInt(T, batch[at..][0..@sizeOf(T)], value, .big);
    }

    fn seal(batch: []u8) void {
        put(u32, batch, 17, crc32c(0, batch[crc_start..]));
    }
};

fn summary_of(bytes: []const u8) Summary {
    var summary: Summary = undefined;
    check(bytes, &summary);
    return summary;
}

fn errors_of(bytes: []const u8) Errors {
    return @bitCast(@as(u32, @intFromFloat(summary_of(bytes).errors)));
}

fn expect_errors(expected: Errors, bytes: []const u8) !void {
    try testing.expectEqual(expected, errors_of(bytes));
}

test "batch: summary of a valid batch" {
    var builder: Builder = .{};
    builder.add(.{ .timestamp_delta = 5 });
    builder.add(.{ .timestamp_delta = -3, .offset_delta = 1, .headers = &.{.{ "h", null }} });
    builder.add(.{ .offset_delta = 2, .key = null, .value = null });
    builder.add(.{ .offset_delta = 3, .timestamp_delta = 300_000, .key = null });
    const batch = builder.finish(.{
        .base_offset = 77,
        .leader_epoch = 9,
        .attributes = 0x18,
        .last_offset_delta = 3,
        .producer_id = 1 << 40,
        .producer_epoch = 4,
        .base_sequence = 1000,
        .records_count = 4,
    });
    try testing.expectEqual(Summary{
        .errors = 0,
        .bytes = @floatFromInt(batch.len),
        .attributes = 0x18,
        .last_offset_delta = 3,
        .base_timestamp = 1_700_000_000_000,
        .max_timestamp = 1_700_000_000_999,
        .producer_id = 1 << 40,
        .producer_epoch = 4,
        .base_sequence = 1000,
        .records_count = 4,
        .lowest_timestamp = 1_700_000_000_000 - 3,
        .highest_timestamp = 1_700_000_000_000 + 300_000,
        .first_without_key = 2,
        .partition_leader_epoch = 9,
        .base_offset = 77,
        .first_bad_record = -1,
    }, summary_of(batch));
}

test "batch: size, magic, checksum and a second batch" {
    var builder: Builder = .{};
    builder.add(.{});
    const batch = builder.finish(.{});
    try expect_errors(.{}, batch);
    for (0..batch.len) |len| try expect_errors(.{ .size = true }, batch[0..len]);
    try expect_errors(.{ .several_batches = true }, builder.buffer[0 .. batch.len + 1]);
    for ([_]i32{ -1, 0, 48, std.math.maxInt(i32), std.math.minInt(i32) }) |length| {
        Builder.put(i32, batch, 8, length);
        try expect_errors(.{ .size = true }, batch);
    }
    Builder.put(i32, batch, 8, @intCast(batch.len - head_size));
    for (crc_start..batch.len) |at| {
        batch[at] ^= 0x10;
        try testing.expect(errors_of(batch).crc);
        batch[at] ^= 0x10;
    }
    batch[16] = 1;
    try expect_errors(.{ .magic = true }, batch);
}

test "batch: a malformed record is found, with its index" {
    const cases = [_]struct { Builder.Record, Errors, f64 }{
        .{ .{ .offset_delta = 1 }, .{}, -1 },
        .{ .{ .offset_delta = 2 }, .{ .records = true }, 1 },
        .{ .{ .offset_delta = 0 }, .{ .records = true }, 1 },
        .{ .{ .offset_delta = 1, .attributes = 1 }, .{}, -1 },
        .{ .{ .offset_delta = 1, .headers = &.{.{ null, "v" }} }, .{ .records = true }, 1 },
        .{ .{ .offset_delta = 1, .headers = &.{.{ "", null }} }, .{}, -1 },
        .{
            .{ .offset_delta = 1, .timestamp_delta = (1 << 53) - 1_700_000_000_000 - 1 },
            .{},
            -1,
        },
        .{
            .{ .offset_delta = 1, .timestamp_delta = (1 << 53) - 1_700_000_000_000 },
            .{ .unsafe_int64 = true },
            -1,
        },
        .{
            .{ .offset_delta = 1, .timestamp_delta = std.math.maxInt(i64) },
            .{ .unsafe_int64 = true },
            -1,
        },
    };
    for (cases) |case| {
        var builder: Builder = .{};
        builder.add(.{});
        builder.add(case[0]);
        const batch = builder.finish(.{ .last_offset_delta = 1, .records_count = 2 });
        try expect_errors(case[1], batch);
        try testing.expectEqual(case[2], summary_of(batch).first_bad_record);
    }
}

test "batch: the records fill the batch exactly (counts -1 to 3, two records)" {
    var builder: Builder = .{};
    builder.add(.{});
    builder.add(.{ .offset_delta = 1 });
    const batch = builder.finish(.{ .last_offset_delta = 1, .records_count = 2 });
    for ([_]i32{ -1, 0, 1, 2, 3 }) |count| {
        Builder.put(i32, batch, 57, count);
        Builder.seal(batch);
        try expect_errors(.{ .records = count != 2 }, batch);
    }
    // `check` skips compressed records.
    Builder.put(u16, batch, 21, 3);
    Builder.seal(batch);
    try expect_errors(.{}, batch);
}

test "batch: header fields beyond 2^53 are reported" {
    for (0..6) |case| {
        var builder: Builder = .{};
        builder.add(.{});
        const batch = builder.finish(.{});
        const at = ([_]usize{ 0, 27, 43 })[case / 2];
        Builder.put(i64, batch, at, if (case % 2 == 0) 1 << 53 else -(1 << 53));
        // An unsafe base timestamp also makes the record's timestamp unsafe.
        Builder.seal(batch);
        try expect_errors(.{ .unsafe_int64 = true }, batch);
        Builder.put(i64, batch, at, safe_max);
        Builder.seal(batch);
        try expect_errors(.{}, batch);
    }
}

test "batch: varints that overflow their type are rejected" {
    const maximum = std.math.maxInt(i32);
    const cases = [_]struct { []const u8, ?i32 }{
        .{ &.{0x00}, 0 },
        .{ &.{0x01}, -1 },
        .{ &.{ 0x80, 0x01 }, 64 },
        .{ &.{ 0x80, 0x00 }, 0 },
        .{ &.{ 0xfe, 0xff, 0xff, 0xff, 0x0f }, maximum },
        .{ &.{ 0xfe, 0xff, 0xff, 0xff, 0x1f }, null },
        .{ &.{ 0x80, 0x80, 0x80, 0x80, 0x80, 0x00 }, null },
        .{ &.{0x80}, null },
        .{ &.{}, null },
    };
    for (cases) |case| {
        var cursor: Cursor = .{ .bytes = case[0] };
        if (case[1]) |value| {
            try testing.expectEqual(value, try cursor.varint(i32));
            try testing.expectEqual(case[0].len, cursor.at);
        } else {
            try testing.expectError(error.Malformed, cursor.varint(i32));
        }
    }
    var wide: Cursor = .{ .bytes = &(@as([9]u8, @splat(0xff)) ++ [_]u8{0x01}) };
    try testing.expectEqual(std.math.minInt(i64), try wide.varint(i64));
    var over: Cursor = .{ .bytes = &(@as([9]u8, @splat(0xff)) ++ [_]u8{0x02}) };
    try testing.expectError(error.Malformed, over.varint(i64));
}

test "batch: corrupt bytes with a valid checksum are handled safely (20000 mutations)" {
    var random: std.Random.DefaultPrng = .init(0x6261_7463);
    const prng = random.random();
    for (0..20_000) |_| {
        var builder: Builder = .{};
        const count = prng.uintLessThan(u8, 6);
        for (0..count) |i| builder.add(.{
            .offset_delta = @intCast(i),
            .timestamp_delta = prng.int(i64) >> @intCast(prng.uintLessThan(u8, 64)),
            .key = if (prng.boolean()) null else "key",
            .headers = if (prng.boolean()) &.{} else &.{.{ "a", "b" }},
        });
        const batch = builder.finish(.{ .records_count = count });
        for (0..prng.uintLessThan(u8, 4)) |_| {
            batch[prng.intRangeLessThan(usize, 17, batch.len)] = prng.int(u8);
        }
        Builder.seal(batch);
        const summary = summary_of(batch);
        try testing.expect(summary.lowest_timestamp <= summary.highest_timestamp or
            summary.records_count <= 0 or summary.errors != 0 or summary.attributes != 0);
        try testing.expect(summary.first_bad_record < 6 and summary.first_without_key < 6);
    }
}

/// The expected result of `RecordScan.run`, computed without the fast path.
fn scan_general(records: []const u8, records_count: i32, errors: *Errors) RecordScan {
    var scan: RecordScan = .{ .records_count = records_count };
    var at: usize = 0;
    var index: i32 = 0;
    while (index < records_count) : (index += 1) {
        at += scan.parse_general(records[at..], index) catch {
            scan.bad = index;
            errors.records = true;
            return scan;
        };
    }
    if (at != records.len) errors.records = true;
    return scan;
}

test "batch: the fast path agrees with the general parser (20000 valid and corrupt batches)" {
    var random: std.Random.DefaultPrng = .init(0x7175_6963);
    const prng = random.random();
    const filler: [300]u8 = @splat('v');
    for (0..20_000) |_| {
        var builder: Builder = .{ .len = 0 };
        const count = prng.uintLessThan(u8, 80);
        for (0..count) |i| {
            const sizes = [_]usize{ 0, 1, 2, 9, 31, 32, 63, 64, 65 };
            builder.add(.{
                .attributes = @intFromBool(prng.uintLessThan(u8, 50) == 0),
                .offset_delta = @intCast(i),
                .timestamp_delta = prng.int(i64) >> @intCast(prng.intRangeAtMost(u8, 30, 63)),
                .key = if (prng.boolean()) null else filler[0..prng.uintLessThan(usize, 3)],
                .value = if (prng.uintLessThan(u8, 9) == 0)
                    null
                else
                    filler[0..sizes[prng.uintLessThan(usize, sizes.len)]],
                .headers = if (prng.uintLessThan(u8, 9) == 0) &.{.{ "a", null }} else &.{},
            });
        }
        const records = builder.buffer[0..builder.len];
        if (records.len > 0) {
            for (0..prng.uintLessThan(u8, 3)) |_| {
                const at = prng.uintLessThan(usize, records.len);
                const mutations = [_]u8{ 0, 1, 0x80, 0x81, 0xff, prng.int(u8) };
                records[at] = mutations[prng.uintLessThan(usize, mutations.len)];
            }
        }
        var scan: RecordScan = .{ .records_count = count };
        var errors: Errors = .{};
        scan.run(records, &errors);
        var errors_expected: Errors = .{};
        try testing.expectEqual(scan_general(records, count, &errors_expected), scan);
        try testing.expectEqual(errors_expected, errors);
    }
}
