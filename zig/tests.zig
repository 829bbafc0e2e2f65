//! The list of every file with unit tests. The last test compares it with the directory, so that
//! a new file cannot be forgotten.

test {
    _ = @import("abi_gen.zig");
    _ = @import("abi/abi_test.zig");
    _ = @import("store/index/active.zig");
    _ = @import("codec/batch.zig");
    _ = @import("codec/batch_fuzz.zig");
    _ = @import("os/wakeup.zig");
    _ = @import("codec/crc32c.zig");
    _ = @import("store/tests/replica_test.zig");
    _ = @import("store/index/truncations.zig");
    _ = @import("store/background/unowned.zig");
    _ = @import("store/background/pacer.zig");
    _ = @import("store/read/continuations.zig");
    _ = @import("store/read/shared_scans.zig");
    _ = @import("store/read/lookahead.zig");
    _ = @import("store/tests/summary_test.zig");
    _ = @import("store/tests/usage_test.zig");
    _ = @import("store/tests/sort_test.zig");
    _ = @import("store/recovery/corruption.zig");
    _ = @import("store/write/alignment.zig");
    _ = @import("store/write/io_choice.zig");
    _ = @import("store/write/prezero.zig");
    _ = @import("store/tests/extent_test.zig");
    _ = @import("store/tests/failed_sync_test.zig");
    _ = @import("store/tests/fault_test.zig");
    _ = @import("store/tests/format_test.zig");
    _ = @import("store/format/frame.zig");
    _ = @import("fuzz.zig");
    _ = @import("store/tests/golden_test.zig");
    _ = @import("os/io.zig");
    _ = @import("os/io_test.zig");
    _ = @import("codec/json.zig");
    _ = @import("codec/json_fuzz.zig");
    _ = @import("codec/record_table.zig");
    _ = @import("codec/lz4.zig");
    _ = @import("codec/lz4_fuzz.zig");
    _ = @import("codec/matches.zig");
    _ = @import("os/memory.zig");
    _ = @import("store/tests/merge_test.zig");
    _ = @import("store/tests/model_test.zig");
    _ = @import("store/tests/bit_rot_test.zig");
    _ = @import("store/tests/scrub_test.zig");
    _ = @import("store/segments.zig");
    _ = @import("store/tests/producer_load_test.zig");
    _ = @import("store/tests/producer_snapshot_test.zig");
    _ = @import("store/format/segment_file.zig");
    _ = @import("codec/snappy.zig");
    _ = @import("codec/snappy_fuzz.zig");
    _ = @import("os/stdx.zig");
    _ = @import("os/sockets.zig");
    _ = @import("store/tests/early_roll_test.zig");
    _ = @import("store/tests/full_disk_test.zig");
    _ = @import("store/tests/read_cost_test.zig");
    _ = @import("store/tests/shared_scan_test.zig");
    _ = @import("store/tests/spans_test.zig");
    _ = @import("store/tests/space_test.zig");
    _ = @import("store/tests/state_test.zig");
    _ = @import("store/tests/store_test.zig");
    _ = @import("store/streams.zig");
    _ = @import("store/tests/stress_test.zig");
    _ = @import("os/wall_clock.zig");
    _ = @import("store/tests/writer_test.zig");
    _ = @import("testing/io_test.zig");
}

const std = @import("std");
const Io = @import("os/io.zig").Real;

const Listing = struct {
    io: *Io,
    directory: []const u8,
    missing: u32 = 0,
    found: u32 = 0,

    /// A file with a test that is not imported above would never be compiled.
    fn check_file(listing: *Listing, name: [:0]const u8) void {
        if (!std.mem.endsWith(u8, name, ".zig")) return;
        var buffer: [256]u8 = undefined;
        const import = std.fmt.bufPrint(&buffer, "@import(\"{s}{s}\")", .{
            listing.directory,
            name,
        }) catch unreachable;
        const listed = std.mem.find(u8, @embedFile("tests.zig"), import) != null;
        listing.found += @intFromBool(listed);
        if (listed or std.mem.eql(u8, name, "tests.zig")) return;
        if (listing.has_tests(name) catch true) {
            std.debug.print("zig/tests.zig does not import {s}{s}\n", .{ listing.directory, name });
            listing.missing += 1;
        }
    }

    fn has_tests(listing: *Listing, name: [:0]const u8) !bool {
        var path: [256]u8 = undefined;
        const full = try std.fmt.bufPrintSentinel(&path, "zig/{s}{s}", .{
            listing.directory,
            name,
        }, 0);
        const file = try listing.io.open(full, .read);
        defer listing.io.close(file);

        var content: [256 * 1024]u8 = undefined;
        const size = try listing.io.pread(file, &content, 0);
        return std.mem.find(u8, content[0..size], "\ntest ") != null;
    }
};

test "zig: every file with tests is in this list" {
    var io: Io = .{};
    var found: u32 = 0;
    const folders = .{
        "",            "abi/",            "bench/",            "codec/",        "os/",
        "testing/",    "store/",          "store/background/", "store/format/", "store/index/",
        "store/read/", "store/recovery/", "store/tests/",      "store/write/",
    };
    inline for (folders) |folder| {
        var listing: Listing = .{ .io = &io, .directory = folder };
        try io.list("zig/" ++ folder, &listing, Listing.check_file);
        try std.testing.expectEqual(0, listing.missing);
        found += listing.found;
    }
    const listed = std.mem.count(u8, @embedFile("tests.zig"), "\n    _ = @import(");
    try std.testing.expectEqual(listed, found);
}
