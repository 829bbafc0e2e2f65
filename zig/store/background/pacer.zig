//! The rule by which merges, scrubbing, prezeroing and background reads yield to clients (ADR 124).
//!
//! A write, sync or read that takes longer than on an idle volume has waited for the volume. Each
//! such wait pauses background work for three times as long. Background work thus runs at full speed
//! on an idle volume, and stops while clients wait for a third of the time or more. A task that must
//! make progress bounds its own pause.
//!
//! The atomics are independent estimates, so they need no ordering.

const std = @import("std");
const limits = @import("../limits.zig");

const pause_factor = 3;
/// Shorter delays are mostly scheduling and copying.
const usual_ns_min: u64 = std.time.ns_per_ms;
/// The fastest sync is that of the last one or two such windows. They outlast most peaks.
const window_ns: u64 = 10 * std.time.ns_per_min;

/// A deferred read returns only at a tick of the data thread, and may make up for that delay.
const read_credit_ns: u64 = 40 * std.time.ns_per_ms;

pub const Interval = struct { start_ns: u64, end_ns: u64 };

pub const Pacer = struct {
    paused_until_ns: std.atomic.Value(u64) = .init(0),
    /// I/O that takes no longer than this has not waited.
    usual_ns: std.atomic.Value(u64) = .init(usual_ns_min),
    /// While clients wait, background reads continue at this time. Guarded by the store's lock.
    reads_resume_ns: u64 = 0,
    /// Only the writer uses these.
    fastest_sync_ns: [2]u64 = @splat(limits.never_ns),
    window_end_ns: u64 = 0,

    /// Learns the latency of the idle volume from one of the writer's syncs.
    pub fn calibrate(pacer: *Pacer, sync: Interval) void {
        const fastest = &pacer.fastest_sync_ns;
        if (sync.end_ns >= pacer.window_end_ns) {
            pacer.window_end_ns = sync.end_ns + window_ns;
            fastest[0] = fastest[1];
            fastest[1] = limits.never_ns;
        }
        fastest[1] = @min(fastest[1], sync.end_ns - sync.start_ns);
        pacer.usual_ns.store(@max(usual_ns_min, 2 * @min(fastest[0], fastest[1])), .monotonic);
    }

    /// Records I/O that was done for clients. Any thread may call it.
    pub fn record(pacer: *Pacer, io: Interval) void {
        const waited_ns = (io.end_ns - io.start_ns) -| pacer.usual_ns.load(.monotonic);
        if (waited_ns == 0) return;
        const until_ns = @max(pacer.paused_until_ns.load(.monotonic), io.end_ns) + pause_factor * waited_ns;
        _ = pacer.paused_until_ns.fetchMax(@min(until_ns, io.end_ns + limits.background_pause_ns_max), .monotonic);
    }

    /// Records an uncached background read. While clients wait, all of them together get four fifths
    /// of the time of one reader thread.
    pub fn record_background(pacer: *Pacer, read: Interval) void {
        const from_ns = @max(pacer.reads_resume_ns, read.start_ns -| read_credit_ns);
        pacer.reads_resume_ns = @min(from_ns + 5 * (read.end_ns - read.start_ns) / 4, read.end_ns + limits.background_pause_ns_max);
    }

    pub fn can_read(pacer: *const Pacer, now_ns: u64) bool {
        return now_ns >= @min(pacer.reads_resume_ns, pacer.paused_until_ns.load(.monotonic));
    }

    /// Returns when a step that is due at `due_ns` may run.
    pub fn next_time(pacer: *const Pacer, step: struct { due_ns: u64, pause_ns_max: u64 = limits.background_pause_ns_max }) u64 {
        return std.math.clamp(pacer.paused_until_ns.load(.monotonic), step.due_ns, step.due_ns +| step.pause_ns_max);
    }
};

test "pacer: a volume that is always slow pauses nothing, and one that gets slower does" {
    const ms = std.time.ns_per_ms;
    var pacer: Pacer = .{};
    var now: u64 = 0;
    for ([_][2]u64{ .{ 8, 0 }, .{ 15, 0 }, .{ 26, 30 }, .{ 26, 34 }, .{ 5000, 1000 } }) |case| {
        const sync: Interval = .{ .start_ns = now, .end_ns = now + case[0] * ms };
        now = sync.end_ns;
        pacer.calibrate(sync);
        pacer.record(sync);
        try std.testing.expectEqual(now + case[1] * ms, pacer.next_time(.{ .due_ns = now, .pause_ns_max = limits.never_ns }));
    }
}
