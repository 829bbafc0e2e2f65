//! The wall clock, used for the timing of merges and erasure. No safety property depends on it.

const std = @import("std");
const assert = std.debug.assert;
const c = std.c;

/// Unix time in milliseconds.
pub fn now_ms() i64 {
    var time: c.timespec = undefined;
    const rc = c.clock_gettime(.REALTIME, &time);
    assert(rc == 0);
    return @as(i64, time.sec) * 1000 + @divFloor(@as(i64, time.nsec), 1_000_000);
}

test "wall_clock: returns a plausible Unix time in milliseconds" {
    try std.testing.expect(now_ms() > 1_700_000_000_000);
}
