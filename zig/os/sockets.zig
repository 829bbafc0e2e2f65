//! Non-blocking socket I/O that avoids the extra copies made by Bun's socket API. The event loop
//! still owns the socket: it polls for readiness and detects disconnects. On errors and on
//! platforms other than Linux, nothing is transferred and the caller falls back to Bun's API.

const std = @import("std");
const builtin = @import("builtin");
const c = std.c;

/// Returns the number of bytes received, or 0 if there is no data, on EOF, or on error.
pub fn receive(socket: i32, target: []u8) u32 {
    if (builtin.os.tag != .linux) return 0;
    const rc = c.recv(socket, target.ptr, @min(target.len, bytes_max), c.MSG.DONTWAIT);
    return if (rc > 0) @intCast(rc) else 0;
}

/// Sends the buffers in order and returns the number of bytes that the socket accepted.
pub fn send(socket: i32, buffers: []const []const u8) u32 {
    if (builtin.os.tag != .linux) return 0;
    var vectors: [buffers_max]std.posix.iovec_const = undefined;
    var left: usize = bytes_max;
    for (buffers, vectors[0..buffers.len]) |buffer, *vector| {
        vector.* = .{ .base = buffer.ptr, .len = @min(buffer.len, left) };
        left -= vector.len;
    }
    const message: c.msghdr_const = .{
        .name = null,
        .namelen = 0,
        .iov = &vectors,
        .iovlen = @intCast(buffers.len),
        .control = null,
        .controllen = 0,
        .flags = 0,
    };
    const rc = c.sendmsg(socket, &message, c.MSG.DONTWAIT | c.MSG.NOSIGNAL);
    return if (rc > 0) @intCast(rc) else 0;
}

/// Sets TCP_USER_TIMEOUT: the connection fails if sent data stays unacknowledged for this long. By
/// default, Linux retransmits for about 15 minutes, with a backoff of up to two minutes.
pub fn set_user_timeout(socket: i32, timeout_ms: u32) void {
    if (builtin.os.tag != .linux) return;
    const value: c_int = @intCast(timeout_ms);
    const option = std.os.linux.TCP.USER_TIMEOUT;
    _ = c.setsockopt(socket, c.IPPROTO.TCP, option, &value, @sizeOf(c_int));
}

/// The fields that are read from `struct tcp_info` of Linux 5.4 and later.
const TcpInfo = extern struct {
    skipped_0: [16]u8,
    snd_mss: u32,
    skipped_20: u32,
    unacked: u32,
    sacked: u32,
    skipped_32: [36]u8,
    rtt: u32,
    rttvar: u32,
    skipped_76: [24]u8,
    total_retrans: u32,
    skipped_104: [16]u8,
    bytes_acked: u64,
    skipped_128: [16]u8,
    notsent_bytes: u32,
    min_rtt: u32,
    skipped_152: u32,
    data_segs_out: u32,
    skipped_160: u64,
    busy_time: u64,
    rwnd_limited: u64,
    skipped_184: [40]u8,
    rcv_ooopack: u32,
    snd_wnd: u32,

    comptime {
        std.debug.assert(@offsetOf(TcpInfo, "snd_wnd") == 228);
    }

    /// What the platform does not report stays zero, except for the window, which stays open.
    fn read(socket: i32) TcpInfo {
        var info = std.mem.zeroes(TcpInfo);
        info.snd_wnd = std.math.maxInt(u32);
        if (builtin.os.tag != .linux) return info;
        var length: c.socklen_t = @sizeOf(TcpInfo);
        _ = c.getsockopt(socket, c.IPPROTO.TCP, std.os.linux.TCP.INFO, &info, &length);
        return info;
    }
};

/// What TCP has measured on a connection. The counters start when it opens.
pub const Statistics = struct {
    /// Smoothed, and 0 where the platform does not report it.
    round_trip_us: u32 = 0,
    acked_bytes: u64 = 0,
    /// Segments with data, including the retransmitted ones.
    sent_segments: u32 = 0,
    retransmitted_segments: u32 = 0,
    /// Bytes that wait in the kernel and have not been sent once.
    unsent_bytes: u32 = 0,
    /// Bytes in the kernel that the peer has not acknowledged, sent or not.
    unacked_bytes: u32 = 0,
    /// How long bytes were in flight or waiting, except while the peer's receive window was full.
    busy_us: u64 = 0,
    /// The mean deviation of the round trip, and its lowest value in the last minutes.
    round_trip_deviation_us: u32 = 0,
    round_trip_min_us: u32 = 0,
    /// Received segments that have overtaken a missing one, and sent ones that wait behind one now.
    overtaking_segments: u32 = 0,
};

pub fn statistics(socket: i32) Statistics {
    const info = TcpInfo.read(socket);
    return .{
        .round_trip_us = info.rtt,
        .acked_bytes = info.bytes_acked,
        .sent_segments = info.data_segs_out,
        .retransmitted_segments = info.total_retrans,
        .unsent_bytes = info.notsent_bytes,
        .unacked_bytes = unacked_bytes_of(socket),
        .busy_us = info.busy_time -| info.rwnd_limited,
        .round_trip_deviation_us = info.rttvar,
        .round_trip_min_us = info.min_rtt,
        .overtaking_segments = info.rcv_ooopack +% info.sacked,
    };
}

/// Reads SIOCOUTQ, which has the number of TIOCOUTQ.
fn unacked_bytes_of(socket: i32) u32 {
    if (builtin.os.tag != .linux) return 0;
    var bytes: u32 = 0;
    _ = std.os.linux.ioctl(socket, std.os.linux.T.IOCOUTQ, @intFromPtr(&bytes));
    return bytes;
}

pub const Delivery = struct {
    /// The bytes that the peer's kernel has acknowledged, whether or not its process has read them.
    acked_bytes: u64 = 0,
    /// All sent bytes are acknowledged, and more wait until the peer's process reads.
    is_window_full: bool = false,
};

/// Reads TCP_INFO. What the platform does not report stays zero.
pub fn delivery(socket: i32) Delivery {
    const info = TcpInfo.read(socket);
    return .{
        .acked_bytes = info.bytes_acked,
        .is_window_full = info.unacked == 0 and
            info.snd_wnd < @min(info.notsent_bytes, info.snd_mss),
    };
}

/// The most buffers of one `send`. Linux allows 1024.
pub const buffers_max = 256;
/// The most bytes of one call, which keeps their count within the return type.
const bytes_max = 1 << 29;

const testing = std.testing;

test "sockets: a vectored send round-trips, and an empty or closed socket returns 0" {
    if (builtin.os.tag != .linux) return error.SkipZigTest;
    var pair: [2]c.fd_t = undefined;
    try testing.expectEqual(0, c.socketpair(c.AF.UNIX, c.SOCK.STREAM, 0, &pair));
    var target: [16]u8 = undefined;
    try testing.expectEqual(0, receive(pair[1], &target));
    try testing.expectEqual(6, send(pair[0], &.{ "a", "", "bcdef" }));
    try testing.expectEqual(4, receive(pair[1], target[0..4]));
    try testing.expectEqual(2, receive(pair[1], target[4..]));
    try testing.expectEqualStrings("abcdef", target[0..6]);
    _ = c.close(pair[0]);
    try testing.expectEqual(0, receive(pair[1], &target));
    try testing.expectEqual(0, send(pair[1], &.{ "a", "", "" }));
    _ = c.close(pair[1]);
}

test "sockets: TCP_USER_TIMEOUT is applied to the socket" {
    if (builtin.os.tag != .linux) return error.SkipZigTest;
    const socket = c.socket(c.AF.INET, c.SOCK.STREAM, 0);
    defer _ = c.close(socket);
    set_user_timeout(socket, 5000);
    var value: c_int = 0;
    var length: c.socklen_t = @sizeOf(c_int);
    const option = std.os.linux.TCP.USER_TIMEOUT;
    try testing.expectEqual(0, c.getsockopt(socket, c.IPPROTO.TCP, option, &value, &length));
    try testing.expectEqual(5000, value);
}
