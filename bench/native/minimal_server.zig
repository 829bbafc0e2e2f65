//! The least that a durable server can do: one thread reads requests, writes them to a file, syncs
//! it and responds. Its latency is the yardstick for a node on the same disk.
//!
//!   minimal_server PORT FILE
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

const Input = struct { bytes: [input_bytes]u8 = undefined, size: usize = 0 };

/// The listener comes last. poll ignores the negative descriptors of free entries.
var fds: [connections_max + 1]c.pollfd = @splat(.{ .fd = -1, .events = c.POLL.IN, .revents = 0 });
var inputs: [connections_max]Input = @splat(.{});
var position: usize = 0;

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

fn listen(port: u16) c.fd_t {
    const fd = c.socket(c.AF.INET, c.SOCK.STREAM, 0);
    const address: c.sockaddr.in = .{
        .port = std.mem.nativeToBig(u16, port),
        .addr = std.mem.nativeToBig(u32, 0x7f00_0001),
    };
    // Accepted sockets inherit the option.
    const on: c_int = 1;
    check(c.setsockopt(fd, c.IPPROTO.TCP, c.TCP.NODELAY, &on, @sizeOf(c_int)) == 0, "set NODELAY");
    check(c.bind(fd, @ptrCast(&address), @sizeOf(c.sockaddr.in)) == 0, "bind");
    check(c.listen(fd, connections_max) == 0, "listen");
    return fd;
}

fn accept() void {
    for (fds[0..connections_max], &inputs) |*entry, *input| {
        if (entry.fd >= 0) continue;
        entry.fd = c.accept(fds[connections_max].fd, null, null);
        input.size = 0;
        return;
    }
    @panic("too many connections");
}

/// Returns whether it wrote anything to the file.
fn receive(file: c.fd_t, entry: *c.pollfd, input: *Input) bool {
    const free = input.bytes[input.size..];
    const received = c.recv(entry.fd, free.ptr, free.len, 0);
    if (received <= 0) {
        _ = c.close(entry.fd);
        entry.fd = -1;
        input.size = 0;
        return false;
    }
    append(file, free[0..@intCast(received)]);
    input.size += @intCast(received);
    return true;
}

/// Responds to the complete requests in the input, and removes them.
fn respond(fd: c.fd_t, input: *Input) void {
    var rest: []const u8 = input.bytes[0..input.size];
    while (rest.len >= 4) {
        const size = 4 + @as(usize, std.mem.readInt(u32, rest[0..4], .big));
        if (rest.len < size) break;
        var response: [response_bytes]u8 = @splat(0);
        std.mem.writeInt(u32, response[0..4], response_bytes - 4, .big);
        response[4..8].* = rest[8..12].*; // correlation ID
        check(c.send(fd, &response, response.len, 0) == response.len, "respond");
        rest = rest[size..];
    }
    std.mem.copyForwards(u8, &input.bytes, rest);
    input.size = rest.len;
}

pub fn main(init: std.process.Init.Minimal) !void {
    var arguments = init.args.iterate();
    _ = arguments.skip();
    const port = try std.fmt.parseInt(u16, arguments.next() orelse return error.NoPort, 10);
    const file = create_file(arguments.next() orelse return error.NoFile);
    fds[connections_max].fd = listen(port);
    const ready = "listening\n";
    check(c.write(1, ready, ready.len) == ready.len, "print");
    while (true) {
        if (c.poll(&fds, fds.len, -1) < 0) continue;
        var has_written = false;
        for (fds[0..connections_max], &inputs) |*entry, *input| {
            if (entry.revents != 0 and receive(file, entry, input)) has_written = true;
        }
        if (has_written) check(c.fdatasync(file) == 0, "sync");
        for (fds[0..connections_max], &inputs) |entry, *input| respond(entry.fd, input);
        if (fds[connections_max].revents != 0) accept();
    }
}
