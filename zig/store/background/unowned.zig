//! The batches of striped partitions that belong on other nodes (ADR 97). The caller describes them
//! with rules. A rule hides nothing: the batches stay readable until a merge leaves them out.
//!
//! Rules exist only in memory, so a restart forgets them. Guarded by the store's lock.
//!
//! Invariant: once `revoke` returns, no further batch disappears because of the stream's old rules.

const std = @import("std");
const assert = std.debug.assert;
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");

/// Offsets are grouped into blocks of 2^shift, which cycle through `copyset_count` copysets.
pub const Rule = struct {
    /// The base offsets that it applies to.
    start: i64,
    end: i64,
    shift: u6,
    salt: u32,
    copyset_count: u32,
    /// A bit for each copyset that lacks this node.
    foreign: [limits.rule_copysets_max / 8]u8 = @splat(0),
    /// Increases with every rule that is added.
    serial: u64 = 0,
    next: u32 = 0,

    /// The node keeps the batches of the copysets that have no bit.
    pub fn add_copyset(rule: *Rule, copyset: usize) void {
        if (copyset < limits.rule_copysets_max) rule.foreign[copyset / 8] |= @as(u8, 1) << @intCast(copyset % 8);
    }

    /// Whether a batch is unowned wherever in [start, end) it begins.
    pub fn are_all_unowned(rule: *const Rule, start: i64, end: i64) bool {
        var base = start;
        for (0..rule.copyset_count) |_| {
            if (!rule.is_unowned(base)) return false;
            if (base >> rule.shift == (end - 1) >> rule.shift) break;
            base = ((base >> rule.shift) + 1) << rule.shift;
        }
        return end <= rule.end;
    }

    /// Must agree with `copysetIndex` in src/contracts/log/copyset.ts.
    pub fn is_unowned(rule: *const Rule, base: i64) bool {
        if (base < rule.start or base >= rule.end) return false;
        const copyset = ((@as(u64, @intCast(base)) >> rule.shift) + rule.salt) % rule.copyset_count;
        return copyset < limits.rule_copysets_max and (rule.foreign[copyset / 8] >> @intCast(copyset % 8)) & 1 == 1;
    }
};

pub const Table = struct {
    /// Index 0 is never used, and ends a list.
    rules: []Rule,
    /// The newest rule, by stream id.
    heads: []u32,
    count: u32 = 0,
    free_first: u32 = 0,
    serial: u64 = 0,
    /// A merge that has left out a batch is valid only if this has not changed since it began.
    revocations: u64 = 0,

    pub fn init(rules_max: u32, streams_max: u32) error{OutOfMemory}!Table {
        const rules = try memory.reserve(Rule, rules_max + 1);
        errdefer memory.release(Rule, rules);

        return .{ .rules = rules, .heads = try memory.reserve(u32, streams_max + 1) };
    }

    pub fn deinit(table: *Table) void {
        memory.release(Rule, table.rules);
        memory.release(u32, table.heads);
        table.* = undefined;
    }

    /// Also frees the stream's rules below `log_start`. Returns false if the table is full.
    pub fn add(table: *Table, id: u32, rule: Rule, log_start: i64) bool {
        assert(rule.start >= 0 and rule.copyset_count > 0);
        table.free_below(id, log_start);
        var index = table.free_first;
        if (index != 0) {
            table.free_first = table.rules[index].next;
        } else {
            if (table.count + 1 == table.rules.len) return false;
            table.count += 1;
            index = table.count;
        }
        table.serial += 1;
        table.rules[index] = rule;
        table.rules[index].serial = table.serial;
        table.rules[index].next = table.heads[id];
        table.heads[id] = index;
        return true;
    }

    /// Returns whether the stream had rules.
    pub fn revoke(table: *Table, id: u32) bool {
        if (table.heads[id] == 0) return false;
        table.revocations += 1;
        table.free_below(id, std.math.maxInt(i64));
        return true;
    }

    /// For offsets that are trimmed or deleted. They never return, so a merge in progress stays valid.
    pub fn free_below(table: *Table, id: u32, offset: i64) void {
        var link = &table.heads[id];
        while (link.* != 0) {
            const index = link.*;
            const rule = &table.rules[index];
            if (rule.end > offset) {
                link = &rule.next;
                continue;
            }
            link.* = rule.next;
            rule.next = table.free_first;
            table.free_first = index;
        }
    }

    /// Returns a rule for any of the offsets [start, end), which are of one epoch.
    pub fn find(table: *const Table, id: u32, start: i64, end: i64) ?Rule {
        var at = table.heads[id];
        while (at != 0) : (at = table.rules[at].next) {
            const rule = &table.rules[at];
            if (rule.start < end and start < rule.end) return rule.*;
        }
        return null;
    }
};

const testing = std.testing;

test "unowned: a rule selects the blocks of foreign copysets within its range" {
    var rule: Rule = .{ .start = 4, .end = 17, .shift = 1, .salt = 1, .copyset_count = 3 };
    rule.add_copyset(0);
    for (0..24) |base| {
        const expected = std.mem.findScalar(usize, &.{ 4, 5, 10, 11, 16 }, base) != null;
        try testing.expectEqual(expected, rule.is_unowned(@intCast(base)));
    }
    const last = limits.rule_copysets_max - 1;
    var wide: Rule = .{ .start = 0, .end = 1 << 20, .shift = 0, .salt = 0, .copyset_count = last + 2 };
    for (0..wide.copyset_count) |copyset| wide.add_copyset(copyset);
    try testing.expect(wide.is_unowned(last) and !wide.is_unowned(last + 1));
}

test "unowned: a full table takes rules again after a trim or a revocation" {
    var table = try Table.init(2, 2);
    defer table.deinit();

    const old: Rule = .{ .start = 0, .end = 10, .shift = 0, .salt = 0, .copyset_count = 1 };
    const new: Rule = .{ .start = 10, .end = 20, .shift = 0, .salt = 0, .copyset_count = 1 };
    try testing.expect(table.add(1, old, 0) and table.add(2, old, 0));
    try testing.expect(!table.add(1, new, 9));
    try testing.expect(table.add(1, new, 10));
    try testing.expect(table.find(1, 0, 10) == null and table.find(1, 19, 30) != null);
    try testing.expect(table.revoke(2) and !table.revoke(2));
    try testing.expectEqual(1, table.revocations);
    try testing.expect(table.find(2, 0, 10) == null and table.add(2, new, 0));
}
