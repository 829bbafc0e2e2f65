//! Truncations. The log is shared and append-only, so a truncation hides frames instead of removing
//! them. It hides its stream's earlier frames whose base offset is at or above its own.

const std = @import("std");
const assert = std.debug.assert;
const memory = @import("../../os/memory.zig");
const link_none = @import("../streams.zig").link_none;

pub const Truncation = extern struct {
    stream: u32,
    epoch: u32,
    base: i64,
    /// Log position of the truncate frame.
    position: u64,
    next: u32,
    unused: u32 = 0,
};

comptime {
    assert(@sizeOf(Truncation) == 32);
}

pub const Table = struct {
    truncations: []Truncation,
    count: u32 = 0,
    live_count: u32 = 0,
    free_first: u32 = link_none,

    pub fn init(truncations_max: u32) error{OutOfMemory}!Table {
        return .{ .truncations = try memory.reserve(Truncation, truncations_max) };
    }

    pub fn deinit(table: *Table) void {
        memory.release(Truncation, table.truncations);
        table.* = undefined;
    }

    pub fn is_full(table: *const Table) bool {
        return table.free_first == link_none and table.count == table.truncations.len;
    }

    pub fn is_half_full(table: *const Table) bool {
        return 2 * table.live_count >= table.truncations.len;
    }

    pub fn is_hidden(table: *const Table, chain: u32, base: i64, position: u64) bool {
        var at = chain;
        while (at != link_none) {
            const truncation = &table.truncations[at];
            if (base >= truncation.base and position < truncation.position) return true;
            at = truncation.next;
        }
        return false;
    }

    /// Returns the end offset, after truncations, of the run at `position`. If the whole run is
    /// hidden, the result is at or below its base offset.
    pub fn visible_end(table: *const Table, chain: u32, end: i64, position: u64) i64 {
        var visible = end;
        var at = chain;
        while (at != link_none) {
            const truncation = &table.truncations[at];
            if (position < truncation.position) visible = @min(visible, truncation.base);
            at = truncation.next;
        }
        return visible;
    }

    /// Adds to the stream's list `chain`, replacing an older truncation that the new one covers.
    /// Returns false if the table is full.
    pub fn add(table: *Table, chain: *u32, truncation: Truncation) bool {
        var at = chain.*;
        while (at != link_none) {
            const old = &table.truncations[at];
            if (truncation.base <= old.base and truncation.position >= old.position) {
                old.base = truncation.base;
                old.position = truncation.position;
                return true;
            }
            at = old.next;
        }
        if (table.is_full()) return false;
        var index = table.free_first;
        if (index != link_none) {
            table.free_first = table.truncations[index].next;
        } else {
            index = table.count;
            table.count += 1;
        }
        table.truncations[index] = truncation;
        table.truncations[index].next = chain.*;
        chain.* = index;
        table.live_count += 1;
        return true;
    }

    /// Removes a stream's truncations at or before `position`, once the frames they hide are gone.
    pub fn forget(table: *Table, chain: *u32, position: u64) void {
        var link = chain;
        while (link.* != link_none) {
            const index = link.*;
            const truncation = &table.truncations[index];
            if (truncation.position > position) {
                link = &truncation.next;
                continue;
            }
            link.* = truncation.next;
            truncation.stream = 0;
            truncation.next = table.free_first;
            table.free_first = index;
            table.live_count -= 1;
        }
    }
};

const testing = std.testing;

test "truncations: a truncation hides earlier frames but not later ones" {
    var table = try Table.init(2);
    defer table.deinit();

    var chain: u32 = link_none;
    try testing.expect(!table.is_hidden(chain, 10, 100));
    var truncation: Truncation = .{ .stream = 1, .epoch = 3, .base = 10, .position = 500, .next = 0 };
    try testing.expect(table.add(&chain, truncation));
    try testing.expect(table.is_hidden(chain, 10, 100));
    try testing.expect(!table.is_hidden(chain, 9, 100));
    try testing.expect(!table.is_hidden(chain, 10, 500));
    truncation.base = 5;
    truncation.position = 600;
    try testing.expect(table.add(&chain, truncation));
    try testing.expectEqual(1, table.count);
    try testing.expect(table.is_hidden(chain, 9, 550));
    truncation.base = 20;
    truncation.position = 700;
    try testing.expect(table.add(&chain, truncation));
    try testing.expect(!table.is_hidden(chain, 19, 650));
    try testing.expectEqual(20, table.visible_end(chain, 30, 650));
    truncation.base = 30;
    truncation.position = 800;
    try testing.expect(table.is_full());
    try testing.expect(!table.add(&chain, truncation));
    table.forget(&chain, 700);
    try testing.expectEqual(link_none, chain);
    try testing.expect(!table.is_full());
}
