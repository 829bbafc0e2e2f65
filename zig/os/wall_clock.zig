//! The wall clock, used for the timing of merges and erasure. No safety property depends on it.

const std = @import("std");
const assert = std.debug.assert;
const builtin = @import("builtin");
const c = std.c;
const win32 = @import("win32.zig");

/// Unix time in milliseconds.
pub fn now_ms() i64 {
    if (builtin.os.tag == .windows) {
        var file_time: u64 = 0;
        win32.GetSystemTimeAsFileTime(&file_time);
        return win32.unix_ms(file_time);
    }
    var time: c.timespec = undefined;
    const rc = c.clock_gettime(.REALTIME, &time);
    assert(rc == 0);
    return @as(i64, time.sec) * 1000 + @divFloor(@as(i64, time.nsec), 1_000_000);
}

test "wall_clock: returns a plausible Unix time in milliseconds" {
    try std.testing.expect(now_ms() > 1_700_000_000_000);
}
