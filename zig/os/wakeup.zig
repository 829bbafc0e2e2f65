//! Wakes a sleeping background thread. A notification costs one atomic operation while the thread
//! is busy, and a system call only while it sleeps.
//!
//! No wakeup is lost: the waiter sets `asleep` and then checks for work once more, while the
//! notifier publishes its work and then reads `asleep`. Both sides need sequential consistency.

const std = @import("std");
const stdx = @import("stdx.zig");

pub const Wakeup = struct {
    asleep: std.atomic.Value(bool) = .init(false),
    mutex: stdx.Mutex = .{},
    condition: stdx.Condition = .{},
    notified: bool = false,

    pub fn init(wakeup: *Wakeup) void {
        wakeup.* = .{};
        wakeup.condition.init();
    }

    pub fn deinit(wakeup: *Wakeup) void {
        wakeup.condition.deinit();
        wakeup.* = undefined;
    }

    pub fn notify(wakeup: *Wakeup) void {
        if (!wakeup.asleep.load(.seq_cst)) return;
        if (!wakeup.asleep.swap(false, .seq_cst)) return;
        wakeup.mutex.lock();
        wakeup.notified = true;
        wakeup.condition.signal();
        wakeup.mutex.unlock();
    }

    /// Call before the final check for work, then `cancel` if there is work or `sleep` if not.
    pub fn prepare(wakeup: *Wakeup) void {
        wakeup.asleep.store(true, .seq_cst);
    }

    pub fn cancel(wakeup: *Wakeup) void {
        wakeup.asleep.store(false, .seq_cst);
    }

    pub fn sleep(wakeup: *Wakeup, timeout_ns: ?u64) void {
        wakeup.mutex.lock();
        defer wakeup.mutex.unlock();

        if (!wakeup.notified) {
            if (timeout_ns) |timeout| {
                wakeup.condition.timedwait(&wakeup.mutex, timeout);
            } else {
                wakeup.condition.wait(&wakeup.mutex);
            }
        }
        wakeup.notified = false;
        wakeup.asleep.store(false, .seq_cst);
    }
};

test "wakeup: a notification between prepare and sleep is not lost" {
    var wakeup: Wakeup = undefined;
    wakeup.init();
    defer wakeup.deinit();

    wakeup.prepare();
    wakeup.notify();
    wakeup.sleep(null);
    wakeup.notify();
    wakeup.prepare();
    wakeup.cancel();
    wakeup.prepare();
    wakeup.sleep(1000);
}
