//! Finds the maximum timestamp in a range of offsets without reading the range.
//!
//! A stream knows an upper bound, but the batch with that timestamp may have been removed, or may
//! be outside the range. Each probe is an ordinary timestamp lookup, which the indexes answer. The
//! probes move down from the bound in growing steps and then bisect, so there are at most 80.
//! As in the indexes, every negative timestamp counts as -1.

const std = @import("std");
const streams = @import("../streams.zig");
const ReadRequest = @import("tail.zig").ReadRequest;

pub const Bisection = struct {
    /// The maximum is in [low, high].
    low: i64 = -1,
    high: i64,
    /// How far below `high` the next probe may be.
    step: i64 = 0,
    /// The stream's end and size at the start, by which `remember` detects an append.
    end: i64,
    bytes: u64,

    /// Requires the lock.
    pub fn init(stream: *const streams.Stream) Bisection {
        return .{ .high = stream.max_timestamp, .end = stream.end, .bytes = stream.bytes };
    }

    /// Returns the timestamp to look up next.
    pub fn probe(bisection: *const Bisection) i64 {
        if (bisection.high < 0) return std.math.minInt(i64);
        return bisection.high - @min(bisection.step, @divFloor(bisection.high -| bisection.low, 2));
    }

    /// Takes the timestamp of the batch that the probe found, if any. Returns true if another probe
    /// is needed. Otherwise that batch is the result, and nothing has changed.
    pub fn narrow(bisection: *Bisection, found: ?i64) bool {
        if (bisection.low >= bisection.high) return false;
        if (found) |timestamp| {
            if (timestamp >= bisection.high) return false;
            bisection.low = timestamp;
        } else bisection.high = bisection.probe() - 1;
        bisection.step = bisection.step *| 16 +| 15;
        return true;
    }

    /// Lowers the stream's bound to the result, the batch at `base`, if the query covered the whole
    /// stream. Requires the lock.
    pub fn remember(bisection: *const Bisection, stream: *streams.Stream, query: *const ReadRequest, base: i64) void {
        if (stream.max_timestamp_base != streams.base_unknown) return;
        if (stream.end != bisection.end or stream.bytes != bisection.bytes) return;
        if (query.offset > stream.log_start or query.limit < stream.end or base < stream.log_start) return;
        stream.max_timestamp = bisection.high;
        stream.max_timestamp_base = if (bisection.high < 0) streams.base_none else base;
    }
};
