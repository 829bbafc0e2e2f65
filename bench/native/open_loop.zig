//! Measures the latency of single-record Produce requests, open loop. Requests follow a fixed
//! schedule regardless of responses. Latency counts from the intended send time, which avoids
//! coordinated omission. Four connections from 127.0.0.2 to 127.0.0.5 take turns, because a node
//! skips its time slices while all clients have one address.
//!
//!   open_loop ADDRESS TOPIC SIZE_BYTES RATE_PER_S COUNT
//!
//! One thread sends and receives. It sleeps in ppoll until 50 us before the next request is due and
//! spins from there, because a sleeping thread wakes up that much late. At the end, it prints the
//! latency of each request in nanoseconds, one per line.

const std = @import("std");
const assert = std.debug.assert;
const c = std.c;

const ns_per_s = std.time.ns_per_s;
const spin_ns = 50 * std.time.ns_per_us;
const response_timeout_ns = 30 * ns_per_s;
const record_size_max = 8_192;
const connection_count = 4;

extern "c" fn dprintf(fd: c_int, format: [*:0]const u8, ...) c_int;

fn fail(message: [*:0]const u8) noreturn {
    _ = dprintf(2, "open_loop: %s\n", message);
    std.process.exit(1);
}

fn now_ns() u64 {
    var now: c.timespec = undefined;
    assert(c.clock_gettime(.MONOTONIC, &now) == 0);
    return @as(u64, @intCast(now.sec)) * ns_per_s + @as(u64, @intCast(now.nsec));
}

/// Appends big-endian values to a buffer.
const Writer = struct {
    bytes: []u8,
    size: usize = 0,

    fn int(writer: *Writer, comptime T: type, value: T) void {
        const size = @divExact(@bitSizeOf(T), 8);
        std.mem.writeInt(T, writer.bytes[writer.size..][0..size], value, .big);
        writer.size += size;
    }

    fn raw(writer: *Writer, bytes: []const u8) void {
        @memcpy(writer.bytes[writer.size..][0..bytes.len], bytes);
        writer.size += bytes.len;
    }

    fn string(writer: *Writer, bytes: []const u8) void {
        writer.int(i16, @intCast(bytes.len));
        writer.raw(bytes);
    }

    /// Zig-zag: -1 is 1, n is 2 n.
    fn varint(writer: *Writer, value: i32) void {
        var rest: u32 = @as(u32, @abs(value)) * 2 - @intFromBool(value < 0);
        while (rest >= 0x80) : (rest >>= 7) writer.int(u8, @truncate(rest | 0x80));
        writer.int(u8, @truncate(rest));
    }
};

fn varint_size(value: usize) usize {
    var size: usize = 1;
    var rest = value * 2;
    while (rest >= 0x80) : (rest >>= 7) size += 1;
    return size;
}

const correlation_at = 8;
const client_id = "open_loop";

/// Half random, half constant: neither a best nor a worst case for anything that compresses.
fn fill_value(value: []u8) void {
    var random = std.Random.DefaultPrng.init(value.len);
    random.random().bytes(value[0 .. value.len / 2]);
    @memset(value[value.len / 2 ..], 'a');
}

/// A whole Produce v7 request, acks = all, one record of `size` bytes without key.
fn request_frame(buffer: []u8, topic: []const u8, size: usize) []u8 {
    var value: [record_size_max]u8 = undefined;
    fill_value(value[0..size]);

    const body_size = 3 + 1 + varint_size(size) + size + 1;
    const records_size = varint_size(body_size) + body_size;
    const batch_size = 61 + records_size;
    var writer: Writer = .{ .bytes = buffer };
    writer.int(i32, 0); // frame size, filled in below
    writer.int(i16, 0); // Produce
    writer.int(i16, 7);
    assert(writer.size == correlation_at);
    writer.int(i32, 0); // correlation id, one per request
    writer.string(client_id);
    writer.int(i16, -1); // transactional id
    writer.int(i16, -1); // acks
    writer.int(i32, 30_000); // timeout
    writer.int(i32, 1); // topics
    writer.string(topic);
    writer.int(i32, 1); // partitions
    writer.int(i32, 0); // partition
    writer.int(i32, @intCast(batch_size));

    writer.int(i64, 0); // base offset
    writer.int(i32, @intCast(batch_size - 12));
    writer.int(i32, -1); // leader epoch
    writer.int(u8, 2); // magic
    const crc_at = writer.size;
    writer.int(u32, 0);
    var wall: c.timespec = undefined;
    assert(c.clock_gettime(.REALTIME, &wall) == 0);
    const timestamp_ms: i64 = @intCast(@divTrunc(wall.nsec, 1_000_000) + wall.sec * 1_000);
    writer.int(i16, 0); // attributes
    writer.int(i32, 0); // last offset delta
    writer.int(i64, timestamp_ms);
    writer.int(i64, timestamp_ms);
    writer.int(i64, -1); // producer id
    writer.int(i16, -1); // producer epoch
    writer.int(i32, -1); // base sequence
    writer.int(i32, 1); // record count
    writer.varint(@intCast(body_size));
    writer.raw(&.{ 0, 0, 0 }); // attributes, timestamp delta, offset delta
    writer.varint(-1); // no key
    writer.varint(@intCast(size));
    writer.raw(value[0..size]);
    writer.int(u8, 0); // headers

    const crc = std.hash.crc.@"CRC-32/ISCSI".hash(buffer[crc_at + 4 .. writer.size]);
    std.mem.writeInt(u32, buffer[crc_at..][0..4], crc, .big);
    std.mem.writeInt(i32, buffer[0..4], @intCast(writer.size - 4), .big);
    return buffer[0..writer.size];
}

fn connect_to(address: []const u8, index: u32) c.fd_t {
    const colon = std.mem.lastIndexOfScalar(u8, address, ':') orelse fail("ADDRESS is host:port");
    const port = std.fmt.parseInt(u16, address[colon + 1 ..], 10) catch fail("no port in ADDRESS");
    var host: [4]u8 = undefined;
    var parts = std.mem.splitScalar(u8, address[0..colon], '.');
    for (&host) |*byte| {
        const part = parts.next() orelse fail("ADDRESS needs an IPv4 address");
        byte.* = std.fmt.parseInt(u8, part, 10) catch fail("ADDRESS needs an IPv4 address");
    }
    const fd = c.socket(c.AF.INET, c.SOCK.STREAM | c.SOCK.CLOEXEC, 0);
    if (fd < 0) fail("no socket");
    const source: c.sockaddr.in = .{
        .port = 0,
        .addr = std.mem.nativeToBig(u32, 0x7f00_0002 + index),
    };
    if (c.bind(fd, @ptrCast(&source), @sizeOf(c.sockaddr.in)) != 0) fail("cannot bind");
    const target: c.sockaddr.in = .{
        .port = std.mem.nativeToBig(u16, port),
        .addr = std.mem.readInt(u32, &host, .native),
    };
    if (c.connect(fd, @ptrCast(&target), @sizeOf(c.sockaddr.in)) != 0) fail("cannot connect");
    const on: c_int = 1;
    assert(c.setsockopt(fd, c.IPPROTO.TCP, c.TCP.NODELAY, &on, @sizeOf(c_int)) == 0);
    return fd;
}

const Connection = struct {
    fd: c.fd_t,
    /// The number of the request that the next response belongs to.
    expected: u64,
    input: [64 * 1024]u8 = undefined,
    input_size: usize = 0,
};

const Run = struct {
    connections: [connection_count]Connection = undefined,
    frame: []u8,
    topic_size: usize,
    count: u64,
    latencies_ns: []u64,
    interval_ns: u64,
    sent: u64 = 0,
    completed: u64 = 0,
    start_ns: u64 = 0,

    fn loop(run: *Run) void {
        run.start_ns = now_ns() + std.time.ns_per_ms;
        var last_response_ns = run.start_ns;
        while (run.completed < run.count) {
            const now = now_ns();
            if (run.sent < run.count and now >= run.due_ns()) run.send();
            const completed = run.completed;
            run.wait();
            if (run.completed > completed) last_response_ns = now;
            if (now -| last_response_ns > response_timeout_ns) fail("no response for 30 s");
        }
    }

    fn due_ns(run: *const Run) u64 {
        return run.start_ns + run.sent * run.interval_ns;
    }

    fn send(run: *Run) void {
        std.mem.writeInt(u32, run.frame[correlation_at..][0..4], @truncate(run.sent), .big);
        const fd = run.connections[run.sent % connection_count].fd;
        var rest = run.frame;
        while (rest.len > 0) {
            const transferred = c.send(fd, rest.ptr, rest.len, 0);
            if (transferred <= 0) fail("the server closed the connection");
            rest = rest[@intCast(transferred)..];
        }
        run.sent += 1;
    }

    fn receive(run: *Run, connection: *Connection) void {
        const free = connection.input[connection.input_size..];
        const transferred = c.recv(connection.fd, free.ptr, free.len, 0);
        if (transferred <= 0) fail("the server closed the connection");
        const now = now_ns();
        var rest = connection.input[0 .. connection.input_size + @as(usize, @intCast(transferred))];
        while (rest.len >= 4) {
            const size = 4 + @as(usize, std.mem.readInt(u32, rest[0..4], .big));
            if (rest.len < size) break;
            run.on_response(rest[4..size], connection.expected, now);
            connection.expected += connection_count;
            rest = rest[size..];
        }
        std.mem.copyForwards(u8, &connection.input, rest);
        connection.input_size = rest.len;
    }

    /// Produce v7 response: correlation ID, one topic, one partition, error code, ...
    fn on_response(run: *Run, response: []const u8, request: u64, now: u64) void {
        const code_at = 4 + 4 + 2 + run.topic_size + 4 + 4;
        if (response.len < code_at + 2) fail("response is too short");
        const id = std.mem.readInt(u32, response[0..4], .big);
        if (id != @as(u32, @truncate(request))) fail("response is out of order");
        const code = std.mem.readInt(i16, response[code_at..][0..2], .big);
        if (code != 0) {
            _ = dprintf(2, "open_loop: Produce returned error %d\n", @as(c_int, code));
            std.process.exit(1);
        }
        run.latencies_ns[request] = now - run.start_ns - request * run.interval_ns;
        run.completed += 1;
    }

    /// Sleeps until the next request is almost due, or until there are responses, which it reads.
    fn wait(run: *Run) void {
        const pause_ns = if (run.sent < run.count) run.due_ns() -| now_ns() -| spin_ns else ns_per_s;
        var fds: [connection_count]c.pollfd = undefined;
        for (&fds, &run.connections) |*entry, *connection| {
            entry.* = .{ .fd = connection.fd, .events = c.POLL.IN, .revents = 0 };
        }
        const timeout: c.timespec = .{
            .sec = @intCast(pause_ns / ns_per_s),
            .nsec = @intCast(pause_ns % ns_per_s),
        };
        _ = c.ppoll(&fds, fds.len, &timeout, null);
        for (fds, &run.connections) |entry, *connection| {
            if (entry.revents != 0) run.receive(connection);
        }
    }
};

var run_state: Run = undefined;
var frame_buffer: [record_size_max + 1024]u8 = undefined;

const usage = "ADDRESS TOPIC SIZE_BYTES RATE_PER_S COUNT";

fn number_of(text: ?[]const u8) u64 {
    return std.fmt.parseInt(u64, text orelse fail(usage), 10) catch fail(usage);
}

pub fn main(init: std.process.Init.Minimal) void {
    var arguments = init.args.iterate();
    _ = arguments.skip();
    const address = arguments.next() orelse fail(usage);
    const topic = arguments.next() orelse fail(usage);
    const size = number_of(arguments.next());
    const rate = number_of(arguments.next());
    const count = number_of(arguments.next());
    if (size > record_size_max or rate == 0 or topic.len > 249) fail(usage);
    run_state = .{
        .frame = request_frame(&frame_buffer, topic, size),
        .topic_size = topic.len,
        .count = count,
        .latencies_ns = std.heap.c_allocator.alloc(u64, count) catch fail("out of memory"),
        .interval_ns = ns_per_s / rate,
    };
    for (&run_state.connections, 0..) |*connection, index| {
        connection.* = .{ .fd = connect_to(address, @intCast(index)), .expected = index };
    }
    run_state.loop();
    for (run_state.latencies_ns) |value| _ = c.printf("%llu\n", value);
}
