//! The least that a durable server can do: one thread reads requests, writes them to a file, syncs
//! it and responds. Its latency is the yardstick for a node on the same disk.
//!
//!   minimal_server FILE fsync|os PORT [FOLLOWER_PORT...]
//!
//! With `os`, it does not sync. With followers, which are minimal servers too, it first forwards the
//! requests to them, and responds once one follower has.
//!
//! It accepts only the Produce requests of open_loop.zig. The file is filled with zeros first, so
//! that a sync never has to update the file system's metadata. Prints "listening" when ready.

const std = @import("std");
const c = std.c;

const file_bytes = 16 << 20;
const connections_max = 16;
const input_bytes = 64 * 1024;
/// Enough for a Produce v7 response with the longest topic name. Zeros mean success.
const response_bytes = 320;

const Input = struct {
    bytes: [input_bytes]u8 = undefined,
    size: usize = 0,
    /// The bytes at the start that are whole requests.
    complete: usize = 0,
};

/// The listener comes last. poll ignores the negative descriptors of free entries.
var fds: [connections_max + 1]c.pollfd = @splat(.{ .fd = -1, .events = c.POLL.IN, .revents = 0 });
var inputs: [connections_max]Input = @splat(.{});
var position: usize = 0;

const followers_max = 2;
var followers: [followers_max]c.pollfd = @splat(.{ .fd = -1, .events = c.POLL.IN, .revents = 0 });
/// The bytes of responses that each follower has sent, and that it owes in all.
var acknowledged: [followers_max]usize = @splat(0);
var expected: usize = 0;

fn check(is_done: bool, comptime action: []const u8) void {
    if (!is_done) @panic("cannot " ++ action);
}

fn create_file(path: [*:0]const u8) c.fd_t {
    const file = c.open(path, .{ .ACCMODE = .RDWR, .CREAT = true }, @as(c_uint, 0o600));
    check(file >= 0, "create the file");
    const zeros: [4096]u8 = @splat(0);
    for (0..file_bytes / zeros.len) |_| append(file, &zeros);
    check(c.fsync(file) == 0, "sync");
    return file;
}

fn append(file: c.fd_t, bytes: []const u8) void {
    if (position + bytes.len > file_bytes) position = 0;
    check(c.pwrite(file, bytes.ptr, bytes.len, @intCast(position)) == bytes.len, "write");
    position += bytes.len;
}

fn open_socket(port: u16, role: enum { listener, client }) c.fd_t {
    const fd = c.socket(c.AF.INET, c.SOCK.STREAM, 0);
    const address: c.sockaddr.in = .{
        .port = std.mem.nativeToBig(u16, port),
        .addr = std.mem.nativeToBig(u32, 0x7f00_0001),
    };
    // Accepted sockets inherit the option.
    const on: c_int = 1;
    check(c.setsockopt(fd, c.IPPROTO.TCP, c.TCP.NODELAY, &on, @sizeOf(c_int)) == 0, "set NODELAY");
    if (role == .client) {
        check(c.connect(fd, @ptrCast(&address), @sizeOf(c.sockaddr.in)) == 0, "connect");
        return fd;
    }
    check(c.bind(fd, @ptrCast(&address), @sizeOf(c.sockaddr.in)) == 0, "bind");
    check(c.listen(fd, connections_max) == 0, "listen");
    return fd;
}

fn accept() void {
    for (fds[0..connections_max]) |*entry| {
        if (entry.fd >= 0) continue;
        entry.fd = c.accept(fds[connections_max].fd, null, null);
        return;
    }
    @panic("too many connections");
}

fn receive(entry: *c.pollfd, input: *Input) void {
    const free = input.bytes[input.size..];
    const received = c.recv(entry.fd, free.ptr, free.len, 0);
    if (received <= 0) {
        _ = c.close(entry.fd);
        entry.fd = -1;
        input.* = .{};
        return;
    }
    input.size += @intCast(received);
    while (input.size >= input.complete + 4) {
        const end = input.complete + request_size(input.bytes[input.complete..]);
        if (input.size < end) break;
        input.complete = end;
        expected += response_bytes;
    }
}

fn request_size(bytes: []const u8) usize {
    return 4 + @as(usize, std.mem.readInt(u32, bytes[0..4], .big));
}

/// Forwards the complete requests in the input, and writes them to the file.
fn store(file: c.fd_t, input: *const Input) void {
    const requests = input.bytes[0..input.complete];
    if (requests.len == 0) return;
    for (followers) |follower| if (follower.fd >= 0) {
        check(c.send(follower.fd, requests.ptr, requests.len, 0) == requests.len, "forward");
    };
    append(file, requests);
}

fn wait_for_quorum() void {
    if (followers[0].fd < 0) return;
    var buffer: [input_bytes]u8 = undefined;
    while (std.mem.max(usize, &acknowledged) < expected) {
        if (c.poll(&followers, followers.len, -1) < 0) continue;
        for (followers, &acknowledged) |follower, *bytes| if (follower.revents != 0) {
            const received = c.recv(follower.fd, &buffer, buffer.len, 0);
            check(received > 0, "read from a follower");
            bytes.* += @intCast(received);
        };
    }
}

/// Responds to the complete requests in the input, and removes them.
fn respond(fd: c.fd_t, input: *Input) void {
    var at: usize = 0;
    while (at < input.complete) : (at += request_size(input.bytes[at..])) {
        var response: [response_bytes]u8 = @splat(0);
        std.mem.writeInt(u32, response[0..4], response_bytes - 4, .big);
        response[4..8].* = input.bytes[at + 8 ..][0..4].*; // correlation ID
        check(c.send(fd, &response, response.len, 0) == response.len, "respond");
    }
    std.mem.copyForwards(u8, &input.bytes, input.bytes[at..input.size]);
    input.size -= at;
    input.complete = 0;
}

pub fn main(init: std.process.Init.Minimal) !void {
    var arguments = init.args.iterate();
    _ = arguments.skip();
    const file = create_file(arguments.next() orelse return error.NoFile);
    const syncs = std.mem.eql(u8, arguments.next() orelse return error.NoDurability, "fsync");
    const port = try std.fmt.parseInt(u16, arguments.next() orelse return error.NoPort, 10);
    for (&followers) |*follower| {
        const text = arguments.next() orelse break;
        follower.fd = open_socket(try std.fmt.parseInt(u16, text, 10), .client);
    }
    fds[connections_max].fd = open_socket(port, .listener);
    const ready = "listening\n";
    check(c.write(1, ready, ready.len) == ready.len, "print");
    while (true) {
        if (c.poll(&fds, fds.len, -1) < 0) continue;
        const expected_before = expected;
        for (fds[0..connections_max], &inputs) |*entry, *input| {
            if (entry.revents != 0) receive(entry, input);
            store(file, input);
        }
        if (syncs and expected > expected_before) check(c.fdatasync(file) == 0, "sync");
        wait_for_quorum();
        for (fds[0..connections_max], &inputs) |entry, *input| respond(entry.fd, input);
        if (fds[connections_max].revents != 0) accept();
    }
}
