//! Extensions to the standard library: locks without `std.Io`, thread setup and checked copies.

const std = @import("std");
const builtin = @import("builtin");
const assert = std.debug.assert;
const c = std.c;
const win32 = @import("win32.zig");
const is_windows = builtin.os.tag == .windows;

/// A non-recursive mutex. It needs no `init` and must not be moved after first use.
pub const Mutex = if (is_windows) WindowsMutex else PosixMutex;

const PosixMutex = struct {
    raw: c.pthread_mutex_t = .{},

    pub fn lock(mutex: *Mutex) void {
        assert(c.pthread_mutex_lock(&mutex.raw) == .SUCCESS);
    }

    pub fn unlock(mutex: *Mutex) void {
        assert(c.pthread_mutex_unlock(&mutex.raw) == .SUCCESS);
    }
};

/// A condition variable. Call `init` first; it selects the clock for `timedwait`. Wakeups may be
/// spurious, so always wait in a loop.
pub const Condition = if (is_windows) WindowsCondition else PosixCondition;

const PosixCondition = struct {
    raw: c.pthread_cond_t = .{},

    pub fn init(condition: *Condition) void {
        condition.raw = .{};
        if (builtin.os.tag != .linux) return;
        // The default is the wall clock, which can jump.
        var attributes: libc.Attributes = undefined;
        assert(libc.pthread_condattr_init(&attributes) == 0);
        assert(libc.pthread_condattr_setclock(&attributes, c.CLOCK.MONOTONIC) == 0);
        assert(libc.pthread_cond_init(&condition.raw, &attributes) == 0);
        assert(libc.pthread_condattr_destroy(&attributes) == 0);
    }

    pub fn deinit(condition: *Condition) void {
        assert(c.pthread_cond_destroy(&condition.raw) == .SUCCESS);
        condition.* = undefined;
    }

    pub fn wait(condition: *Condition, mutex: *Mutex) void {
        assert(c.pthread_cond_wait(&condition.raw, &mutex.raw) == .SUCCESS);
    }

    /// Returns after a signal or after `timeout_ns`. The caller must recheck its predicate.
    pub fn timedwait(condition: *Condition, mutex: *Mutex, timeout_ns: u64) void {
        if (builtin.os.tag.isDarwin()) {
            const relative = timespec_of(timeout_ns);
            const rc = libc.pthread_cond_timedwait_relative_np(
                &condition.raw,
                &mutex.raw,
                &relative,
            );
            return assert(rc == .SUCCESS or rc == .TIMEDOUT);
        }
        var now: c.timespec = undefined;
        assert(c.clock_gettime(.MONOTONIC, &now) == 0);
        const now_ns = @as(u64, @intCast(now.sec)) * std.time.ns_per_s +
            @as(u64, @intCast(now.nsec));
        const deadline = timespec_of(now_ns +| timeout_ns);
        const rc = c.pthread_cond_timedwait(&condition.raw, &mutex.raw, &deadline);
        assert(rc == .SUCCESS or rc == .TIMEDOUT);
    }

    pub fn signal(condition: *Condition) void {
        assert(c.pthread_cond_signal(&condition.raw) == .SUCCESS);
    }

    pub fn broadcast(condition: *Condition) void {
        assert(c.pthread_cond_broadcast(&condition.raw) == .SUCCESS);
    }
};

const WindowsMutex = struct {
    raw: usize = 0,

    pub fn lock(mutex: *Mutex) void {
        win32.AcquireSRWLockExclusive(&mutex.raw);
    }

    pub fn unlock(mutex: *Mutex) void {
        win32.ReleaseSRWLockExclusive(&mutex.raw);
    }
};

const WindowsCondition = struct {
    raw: usize = 0,

    pub fn init(condition: *Condition) void {
        condition.* = .{};
    }

    pub fn deinit(condition: *Condition) void {
        condition.* = undefined;
    }

    pub fn wait(condition: *Condition, mutex: *Mutex) void {
        assert(win32.SleepConditionVariableSRW(&condition.raw, &mutex.raw, win32.infinite, 0) != 0);
    }

    pub fn timedwait(condition: *Condition, mutex: *Mutex, timeout_ns: u64) void {
        const timeout_ms = @min(timeout_ns / std.time.ns_per_ms + 1, win32.infinite - 1);
        // It fails only by timing out.
        _ = win32.SleepConditionVariableSRW(&condition.raw, &mutex.raw, timeout_ms, 0);
    }

    pub fn signal(condition: *Condition) void {
        win32.WakeConditionVariable(&condition.raw);
    }

    pub fn broadcast(condition: *Condition) void {
        win32.WakeAllConditionVariable(&condition.raw);
    }
};

fn timespec_of(ns: u64) c.timespec {
    return .{
        .sec = @intCast(ns / std.time.ns_per_s),
        .nsec = @intCast(ns % std.time.ns_per_s),
    };
}

/// Linux truncates longer thread names.
const thread_name_bytes_max = 15;

/// Call first in every engine thread. Blocks all signals, which the event loop thread handles, and
/// names the thread for profilers and metrics.
pub fn thread_begin(comptime name: [:0]const u8) void {
    comptime assert(name.len <= thread_name_bytes_max);
    if (is_windows) return;
    var all: c.sigset_t = undefined;
    var old: c.sigset_t = undefined;
    _ = c.sigfillset(&all);
    assert(c.pthread_sigmask(c.SIG.BLOCK, &all, &old) == 0);
    switch (builtin.os.tag) {
        .linux => {
            const linux = std.os.linux;
            const set_name = @backingInt(linux.PR.SET_NAME);
            assert(linux.prctl(set_name, @intFromPtr(name.ptr), 0, 0, 0) == 0);
        },
        .macos => assert(c.pthread_setname_np(name.ptr) == 0),
        else => {},
    }
}

/// Returns the PID, which lets an operator find the holder of a lock file.
pub fn process_id() u32 {
    return if (is_windows) win32.GetCurrentProcessId() else @intCast(c.getpid());
}

/// Writes the parts to standard error and ends the process. It takes no lock and allocates nothing.
pub fn abort(parts: []const []const u8) noreturn {
    for (parts) |part| {
        if (is_windows) {
            var done: u32 = 0;
            _ = win32.WriteFile(win32.GetStdHandle(win32.std_error_handle), part.ptr, @intCast(part.len), &done, null);
        } else _ = c.write(2, part.ptr, part.len);
    }
    if (is_windows) @trap() else c.abort();
}

const libc = struct {
    /// pthread_condattr_t: 4 bytes in glibc (8 on some targets) and in musl.
    const Attributes = extern struct { bytes: [16]u8 align(8) };
    extern "c" fn pthread_condattr_init(attributes: *Attributes) c_int;
    extern "c" fn pthread_condattr_setclock(attributes: *Attributes, clock: c.clockid_t) c_int;
    extern "c" fn pthread_condattr_destroy(attributes: *Attributes) c_int;
    extern "c" fn pthread_cond_init(
        condition: *c.pthread_cond_t,
        attributes: *const Attributes,
    ) c_int;
    extern "c" fn pthread_cond_timedwait_relative_np(
        condition: *c.pthread_cond_t,
        mutex: *c.pthread_mutex_t,
        timeout: *const c.timespec,
    ) c.E;
};

/// `target` and `source` must have the same length and must not overlap.
pub fn copy(target: []u8, source: []const u8) void {
    assert(target.len == source.len);
    assert(disjoint(target, source));
    @memcpy(target, source);
}

/// Copies `source` to the start of `target` and returns the rest of `target`.
pub fn copy_prefix(target: []u8, source: []const u8) []u8 {
    copy(target[0..source.len], source);
    return target[source.len..];
}

pub fn disjoint(a: []const u8, b: []const u8) bool {
    const a_start = @intFromPtr(a.ptr);
    const b_start = @intFromPtr(b.ptr);
    return a_start + a.len <= b_start or b_start + b.len <= a_start;
}

const testing = std.testing;

test "stdx: a condition wait ends on a signal or a timeout" {
    var shared: struct {
        mutex: Mutex = .{},
        condition: Condition = .{},
        turn: u32 = 0,

        fn run(self: *@This()) void {
            thread_begin("test");
            self.mutex.lock();
            defer self.mutex.unlock();

            while (self.turn != 1) self.condition.wait(&self.mutex);
            self.turn = 2;
            self.condition.broadcast();
        }
    } = .{};
    shared.condition.init();
    defer shared.condition.deinit();

    const options: std.Thread.SpawnConfig = .{ .stack_size = 1 << 20 };
    const thread = try std.Thread.spawn(options, @TypeOf(shared).run, .{&shared});
    shared.mutex.lock();
    // The other thread does not signal yet, so this wait times out.
    shared.condition.timedwait(&shared.mutex, 1000);
    shared.turn = 1;
    shared.condition.signal();
    while (shared.turn != 2) shared.condition.timedwait(&shared.mutex, std.time.ns_per_s);
    shared.mutex.unlock();
    thread.join();
    try testing.expectEqual(2, shared.turn);
}

test "stdx: copy_prefix returns the rest of the target, and disjoint detects overlap" {
    var target: [5]u8 = @splat('-');
    const rest = copy_prefix(&target, "abc");
    try testing.expectEqual(2, rest.len);
    copy(rest, "de");
    try testing.expectEqualStrings("abcde", &target);
    try testing.expect(disjoint(target[0..2], target[2..]));
    try testing.expect(!disjoint(target[0..3], target[2..]));
}
