//! Tracks log ranges whose frame headers are lost, and which therefore have no index entries. While
//! such a range exists, an offset gap in any stream that may have had a frame there is reported as
//! corrupt, never as absent. Neighboring frames do not bound the lost offsets, because batches can
//! be appended out of order. Guarded by the store's lock.

const std = @import("std");
const assert = std.debug.assert;
const abi = @import("../../abi/abi_types.zig");
const limits = @import("../limits.zig");

/// The `end_offset` of a range whose offsets have no known bound.
pub const end_unknown: i64 = std.math.maxInt(i64);

/// Returns an upper bound on a lost frame's offsets, given the stream's end without it. The lost
/// frame may have been the last, so the bound is past `end`.
pub fn end_of_lost(end: i64) i64 {
    return end +| limits.lost_offsets_max;
}

pub const Range = extern struct {
    position: u64,
    end: u64,
    /// 1 if an I/O error hid the frames, so that a later scan may find them.
    may_return: u64 = 0,
    /// Exclusive upper bound on the lost offsets, if `stream` is not 0.
    end_offset: i64,
    /// 0 if the range may contain frames of any stream.
    stream: u32,
    segment: u32,
};

comptime {
    assert(@sizeOf(Range) == 40);
}

/// Corruption found by a reader or by the scrubber.
pub const Report = struct {
    /// The lost offset range, or -1 if unknown.
    first: i64 = 0,
    end: i64 = 0,
    position: u64 = 0,
    segment: u32 = 0,
    file: abi.CorruptFile = .segment,
    file_offset: u32 = 0,
    /// The read failed with an I/O error rather than a checksum mismatch.
    unreadable: bool = false,
};

pub const Table = struct {
    ranges: [limits.corrupt_ranges_max]Range = undefined,
    count: u32 = 0,

    /// Returns false if the table is full. The caller must fail, or lost data would look absent.
    pub fn add(table: *Table, range: Range) bool {
        assert(range.position < range.end);
        if (table.contains(range)) return true;
        var neighbors: u32 = 0;
        for (table.ranges[0..table.count]) |*existing| {
            neighbors += @intFromBool(existing.segment == range.segment);
            const is_same = existing.position == range.position and existing.stream == range.stream;
            if (!is_same and neighbors < limits.segment_corrupt_ranges_max) continue;
            existing.position = @min(existing.position, range.position);
            existing.end = @max(existing.end, range.end);
            existing.may_return |= range.may_return;
            if (!is_same) existing.stream = 0;
            return true;
        }
        if (table.count == table.ranges.len) return false;
        table.ranges[table.count] = range;
        table.count += 1;
        return true;
    }

    pub fn contains(table: *const Table, range: Range) bool {
        for (table.ranges[0..table.count]) |*existing| {
            if (existing.stream != 0 and existing.stream != range.stream) continue;
            if (existing.may_return < range.may_return) continue;
            if (existing.position <= range.position and range.end <= existing.end) return true;
        }
        return false;
    }

    /// Whether the stream may have intact batches that an I/O error hides.
    pub fn may_return(table: *const Table, stream: u32) bool {
        for (table.ranges[0..table.count]) |*range| {
            if (range.may_return != 0 and (range.stream == 0 or range.stream == stream)) return true;
        }
        return false;
    }

    pub fn has_range_after(table: *const Table, position: u64) bool {
        for (table.ranges[0..table.count]) |*range| if (range.end > position) return true;
        return false;
    }

    /// A range that may hold offsets of the stream at or above `first`.
    pub fn covers(table: *const Table, stream: u32, first: i64) ?Range {
        for (table.ranges[0..table.count]) |range| {
            if (range.stream == 0) return range;
            if (range.stream == stream and range.end_offset > first) return range;
        }
        return null;
    }

    pub fn count_within(table: *const Table, position: u64, end: u64) u32 {
        var count: u32 = 0;
        for (table.ranges[0..table.count]) |*range| {
            count += @intFromBool(range.position >= position and range.position < end);
        }
        return count;
    }

    pub fn within(table: *const Table, position: u64, end: u64, nth: u32) Range {
        var remaining = nth;
        for (table.ranges[0..table.count]) |range| {
            if (range.position < position or range.position >= end) continue;
            if (remaining == 0) return range;
            remaining -= 1;
        }
        unreachable; // `nth` is below `count_within`
    }

    /// Removes the ranges of a recycled segment.
    pub fn forget_within(table: *Table, position: u64, end: u64) void {
        var retained: u32 = 0;
        for (table.ranges[0..table.count]) |range| {
            if (range.position >= position and range.position < end) continue;
            table.ranges[retained] = range;
            retained += 1;
        }
        table.count = retained;
    }
};

const testing = std.testing;

test "corruption: a range covers its stream, or all streams if the stream is unknown" {
    var table: Table = .{};
    const range: Range = .{
        .position = 100,
        .end = 200,
        .end_offset = 20,
        .stream = 7,
        .segment = 0,
    };
    try testing.expect(table.add(range));
    try testing.expect(table.add(range));
    try testing.expectEqual(1, table.count);
    try testing.expect(table.covers(7, 0) != null);
    try testing.expect(table.covers(7, 19) != null);
    try testing.expect(table.covers(7, 20) == null);
    try testing.expect(table.covers(8, 0) == null);
    var any = range;
    any.stream = 0;
    any.position = 300;
    any.end = 301;
    try testing.expect(table.add(any));
    try testing.expect(table.covers(8, 0) != null);
    try testing.expectEqual(1, table.count_within(250, 400));
    try testing.expectEqual(300, table.within(0, 400, 1).position);
    table.forget_within(250, 400);
    try testing.expect(table.covers(8, 0) == null);
}

test "corruption: one segment cannot fill the table" {
    var table: Table = .{};
    for (0..2 * limits.corrupt_ranges_max) |nth| {
        const range: Range = .{ .position = 2 * nth, .end = 2 * nth + 1, .end_offset = 1, .stream = @intCast(1 + nth), .segment = 0 };
        try testing.expect(table.add(range) and table.contains(range));
    }
}
