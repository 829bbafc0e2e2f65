//! Records that came as JSON text, made into record batches in one call: the quick way for what
//! nearly all of them are, an object with `value`, and perhaps `key` and `partition`. A string is
//! stored as its characters, any other value as it is written.
//!
//! It never refuses. A text that is anything else is only told, and the caller reads it again with
//! all its words; what passes here means the same there.

const std = @import("std");
const assert = std.debug.assert;
const batch_zig = @import("batch.zig");
const crc32c = @import("crc32c.zig").crc32c;
const json = @import("json.zig");
const murmur2 = @import("murmur2.zig");
const types = @import("../abi/abi_types.zig");

pub const Options = types.JsonOptions;
pub const Batch = types.JsonBatch;
pub const Taken = types.JsonTaken;

/// What `places` says of a text that is in no batch.
pub const place_blank: u32 = 0xffff_ffff;
pub const place_other: u32 = 0xffff_fffe;

/// A record that waits for its batch; positions in the text.
pub const Found = extern struct {
    text: u32,
    partition: u32,
    /// The next record of the same chain, or `none`.
    next: u32,
    key_at: u32,
    /// `none`: the record has no key.
    key_size: u32,
    value_at: u32,
    value_size: u32,
    /// Bytes of the value once its escapes are gone; `none`: a tombstone.
    value_stored: u32,

    const none: u32 = 0xffff_ffff;
};

pub const Work = struct {
    found: []Found,
    /// The batches lie here, one behind the other.
    target: []u8,
    batches: []Batch,
    /// For each text the index of its batch. Its record comes there behind those of the texts
    /// before it.
    places: []u32,
};

/// Bytes of a record beside its key and value, at most, and of a batch of its own around it.
const record_extra = 32;
const batch_extra = batch_zig.header_size + record_extra;

/// Lines, each with its end: stops before the first that is no plain record, because what follows
/// must not be stored before it.
pub fn take_lines(text: []const u8, options: *const Options, work: Work) Taken {
    var taker: Taker = .{ .text = text, .options = options, .work = work };
    var at: usize = 0;
    while (std.mem.findScalarPos(u8, text, at, '\n')) |end| : (at = end + 1) {
        if (!taker.has_room(end - at)) break;
        const place = taker.take(at, end);
        if (place == place_other) break;
        work.places[taker.texts] = place;
        taker.texts += 1;
    }
    return taker.finish(at);
}

/// Texts one behind the other, each of which ends where `ends` says. Stops only for want of room.
pub fn take_texts(
    text: []const u8,
    ends: []const u32,
    options: *const Options,
    work: Work,
) Taken {
    var taker: Taker = .{ .text = text, .options = options, .work = work };
    var at: usize = 0;
    for (ends) |end| {
        if (!taker.has_room(end - at)) break;
        const place = taker.take(at, end);
        // An empty body is no record, and somebody waits for its answer.
        work.places[taker.texts] = if (place == place_blank) place_other else place;
        taker.texts += 1;
        at = end;
    }
    return taker.finish(at);
}

const chains = 256;

const Taker = struct {
    text: []const u8,
    options: *const Options,
    work: Work,
    texts: u32 = 0,
    found: u32 = 0,
    /// Of what was found, in batches of any number.
    bytes: usize = 0,
    /// Last record of each chain; partitions share chains by their lowest bits.
    last: [chains]u32 = @splat(Found.none),

    fn has_room(taker: *const Taker, size: usize) bool {
        if (taker.texts == taker.work.places.len) return false;
        if (taker.found == taker.work.found.len) return false;
        return taker.bytes + size + batch_extra <= taker.work.target.len;
    }

    fn take(taker: *Taker, start: usize, end: usize) u32 {
        // Strings are looked at a block at a time, which may reach behind the end. A record that goes
        // on there is none, wherever it stops.
        const text = taker.text[0..@min(end + json.block_size, taker.text.len)];
        var scan: json.Scan = .{ .text = text, .at = start };
        scan.space();
        if (scan.at >= end) return place_blank;
        const record = taker.read(&scan) catch return place_other;
        while (scan.at < end and json.is_space(text[scan.at])) scan.at += 1;
        if (scan.at != end) return place_other;
        if (scan.foreign and !std.unicode.utf8ValidateSlice(taker.text[start..end]))
            return place_other;
        const index = taker.found;
        taker.work.found[index] = record;
        taker.found += 1;
        taker.bytes += end - start + batch_extra;
        const last = &taker.last[record.partition % chains];
        if (last.* != Found.none) taker.work.found[last.*].next = index;
        last.* = index;
        // Its batch is not known yet; the builder writes it there.
        return 0;
    }

    fn read(taker: *const Taker, scan: *json.Scan) json.Refused!Found {
        var record: Found = .{
            .text = taker.texts,
            .partition = Found.none,
            .next = Found.none,
            .key_at = 0,
            .key_size = Found.none,
            .value_at = 0,
            .value_size = Found.none,
            .value_stored = Found.none,
        };
        try scan.expect('{');
        var seen: packed struct { key: bool = false, value: bool = false } = .{};
        while (true) {
            try scan.expect('"');
            const name = (try scan.string()).written;
            try scan.expect(':');
            if (std.mem.eql(u8, name, "value") and !seen.value) {
                seen.value = true;
                try taker.read_value(scan, &record);
            } else if (std.mem.eql(u8, name, "key") and !seen.key) {
                seen.key = true;
                try taker.read_key(scan, &record);
            } else if (std.mem.eql(u8, name, "partition") and record.partition == Found.none) {
                record.partition = try read_partition(scan);
            } else return error.Refused;
            switch (scan.next()) {
                ',' => {},
                '}' => break,
                else => return error.Refused,
            }
        }
        if (!seen.value) return error.Refused;
        try taker.place(&record);
        return record;
    }

    fn read_value(taker: *const Taker, scan: *json.Scan, record: *Found) json.Refused!void {
        scan.space();
        if (scan.at < scan.text.len and scan.text[scan.at] == '"') {
            scan.at += 1;
            const string = try scan.string();
            record.value_at = taker.position(string.written);
            record.value_size = @intCast(string.written.len);
            record.value_stored = @intCast(string.size);
            return;
        }
        const written = try scan.value();
        record.value_at = taker.position(written);
        record.value_size = @intCast(written.len);
        record.value_stored = if (written[0] == 'n') Found.none else record.value_size;
    }

    fn read_key(taker: *const Taker, scan: *json.Scan, record: *Found) json.Refused!void {
        scan.space();
        var written: []const u8 = undefined;
        if (scan.at < scan.text.len and scan.text[scan.at] == '"') {
            scan.at += 1;
            const string = try scan.string();
            // Its partition is of its characters, which do not lie anywhere yet.
            if (string.size != string.written.len) return error.Refused;
            written = string.written;
        } else {
            written = try scan.value();
            if (written[0] == 'n') return;
        }
        record.key_at = taker.position(written);
        record.key_size = @intCast(written.len);
    }

    fn read_partition(scan: *json.Scan) json.Refused!u32 {
        const written = try scan.value();
        if (written.len > 9 or written[0] == '-') return error.Refused;
        return std.fmt.parseInt(u32, written, 10) catch error.Refused;
    }

    fn place(taker: *const Taker, record: *Found) json.Refused!void {
        const options = taker.options;
        if (record.partition == Found.none) {
            record.partition = if (options.partition != Found.none)
                options.partition
            else if (record.key_size != Found.none)
                murmur2.partition_of(taker.key_of(record), options.partitions)
            else
                options.partition_keyless;
        }
        if (record.partition >= options.partitions) return error.Refused;
    }

    fn position(taker: *const Taker, part: []const u8) u32 {
        return @intCast(@intFromPtr(part.ptr) - @intFromPtr(taker.text.ptr));
    }

    fn key_of(taker: *const Taker, record: *const Found) []const u8 {
        assert(record.key_size != Found.none);
        return taker.text[record.key_at..][0..record.key_size];
    }

    fn finish(taker: *Taker, text_end: usize) Taken {
        var builder: Builder = .{ .taker = taker, .target = taker.work.target };
        for (0..taker.found) |first| {
            const partition = taker.work.found[first].partition;
            // Done with an earlier record of the same partition.
            if (partition == Found.none) continue;
            var index: u32 = @intCast(first);
            while (index != Found.none) : (index = taker.work.found[index].next) {
                const record = &taker.work.found[index];
                if (record.partition != partition) continue;
                builder.add(record);
                record.partition = Found.none;
            }
            builder.close();
        }
        return .{
            .text_bytes = @intCast(text_end),
            .texts = taker.texts,
            .batches = builder.batches,
        };
    }
};

const Builder = struct {
    taker: *const Taker,
    target: []u8,
    /// Of the open batch, and behind its last byte.
    start: usize = 0,
    at: usize = 0,
    count: u32 = 0,
    partition: u32 = 0,
    batches: u32 = 0,

    fn add(builder: *Builder, record: *const Found) void {
        const key_size = if (record.key_size == Found.none) 0 else record.key_size;
        const value_size = if (record.value_stored == Found.none) 0 else record.value_stored;
        if (builder.count > 0) {
            const bytes = builder.at - builder.start + key_size + value_size + record_extra;
            if (bytes > builder.taker.options.batch_bytes_max) builder.close();
        }
        if (builder.count == 0) {
            builder.start = builder.at;
            builder.at += batch_zig.header_size;
            builder.partition = record.partition;
        }
        const key_number = if (record.key_size == Found.none) 1 else zigzag(key_size);
        const value_number = if (record.value_stored == Found.none) 1 else zigzag(value_size);
        // Attributes, the time, which is that of the batch, and the count of headers: a zero each.
        const size = 3 + number_size(zigzag(builder.count)) + number_size(key_number) + key_size +
            number_size(value_number) + value_size;
        builder.number(zigzag(size));
        builder.number(0);
        builder.number(0);
        builder.number(zigzag(builder.count));
        builder.number(key_number);
        if (key_size > 0) @memcpy(builder.room(key_size), builder.taker.key_of(record));
        builder.number(value_number);
        if (value_size > 0) {
            const written = builder.taker.text[record.value_at..][0..record.value_size];
            const stored = builder.room(value_size);
            if (value_size == written.len) @memcpy(stored, written) else json.unescape(written, stored);
        }
        builder.number(0);
        builder.taker.work.places[record.text] = builder.batches;
        builder.count += 1;
    }

    fn close(builder: *Builder) void {
        if (builder.count == 0) return;
        const batch = builder.target[builder.start..builder.at];
        const count: i32 = @intCast(builder.count);
        const timestamp: i64 = @trunc(builder.taker.options.timestamp);
        put(i64, batch, 0, 0);
        put(i32, batch, 8, @intCast(batch.len - batch_zig.head_size));
        put(i32, batch, 12, -1);
        batch[16] = 2;
        put(i16, batch, 21, 0);
        put(i32, batch, 23, count - 1);
        put(i64, batch, 27, timestamp);
        put(i64, batch, 35, timestamp);
        put(i64, batch, 43, -1);
        put(i16, batch, 51, -1);
        put(i32, batch, 53, -1);
        put(i32, batch, 57, count);
        put(u32, batch, 17, crc32c(0, batch[batch_zig.crc_start..]));
        builder.taker.work.batches[builder.batches] = .{
            .partition = builder.partition,
            .position = @intCast(builder.start),
            .bytes = @intCast(batch.len),
            .count = builder.count,
        };
        builder.batches += 1;
        builder.count = 0;
    }

    fn room(builder: *Builder, size: usize) []u8 {
        defer builder.at += size;

        return builder.target[builder.at..][0..size];
    }

    inline fn number(builder: *Builder, value: u32) void {
        var rest = value;
        while (rest >= 0x80) : (rest >>= 7) {
            builder.target[builder.at] = @as(u8, @truncate(rest)) | 0x80;
            builder.at += 1;
        }
        builder.target[builder.at] = @intCast(rest);
        builder.at += 1;
    }
};

fn put(comptime T: type, batch: []u8, comptime at: usize, value: T) void {
    std.mem.writeInt(T, batch[at..][0..@sizeOf(T)], value, .big);
}

/// Of a number that is not negative.
inline fn zigzag(value: usize) u32 {
    return @intCast(value << 1);
}

inline fn number_size(value: u32) usize {
    return (38 - @as(usize, @clz(value | 1))) / 7;
}

const testing = std.testing;

/// One call on memory of its own.
const Trial = struct {
    found: [64]Found = undefined,
    target: [8192]u8 = undefined,
    batches: [64]Batch = undefined,
    places: [64]u32 = undefined,
    options: Options = .{
        .timestamp = 1_700_000_000_000,
        .partitions = 4,
        .partition = Found.none,
        .partition_keyless = 2,
        .batch_bytes_max = 4096,
    },

    fn work(trial: *Trial) Work {
        return .{
            .found = &trial.found,
            .target = &trial.target,
            .batches = &trial.batches,
            .places = &trial.places,
        };
    }

    fn lines(trial: *Trial, text: []const u8) Taken {
        return take_lines(text, &trial.options, trial.work());
    }

    /// Every batch is one that the node takes, and together they lie without a gap.
    fn check(trial: *const Trial, taken: Taken) !void {
        var at: u32 = 0;
        for (trial.batches[0..taken.batches]) |batch| {
            try testing.expectEqual(at, batch.position);
            at += batch.bytes;
            var facts: batch_zig.Facts = undefined;
            batch_zig.check(trial.target[batch.position..][0..batch.bytes], &facts);
            try testing.expectEqual(0, facts.flaws);
            try testing.expectEqual(@as(f64, @floatFromInt(batch.count)), facts.records_count);
        }
    }
};

test "json_records: lines go to their partitions, each batch in the order of its lines" {
    var trial: Trial = .{};
    const taken = trial.lines(
        \\{"value":1}
        \\
        \\{"partition":0,"value":"a\n"}
        \\{"key":"abc","value":{"x":1.0}}
        \\ { "value" : null } 
        \\
    );
    try testing.expectEqual(5, taken.texts);
    try testing.expectEqual(3, taken.batches);
    // Kafka puts the key "abc" into partition 3 of 4.
    try testing.expectEqualSlices(
        u32,
        &.{ 0, place_blank, 1, 2, 0 },
        trial.places[0..taken.texts],
    );
    try trial.check(taken);
    const last = trial.batches[2];
    try testing.expectEqual(3, last.partition);
    const bytes = trial.target[last.position..][batch_zig.header_size..last.bytes];
    try testing.expectEqualStrings("\x24\x00\x00\x00\x06abc\x12{\"x\":1.0}\x00", bytes[0..bytes.len]);
}

test "json_records: lines end before one that is no plain record, texts go on" {
    var trial: Trial = .{};
    for ([_][]const u8{
        "{\"value\":1",                    "{\"value\":1}}",                "{\"valu\":1}",
        "{\"value\":1,\"value\":2}",       "{\"value\":1,\"headers\":[]}",  "{\"value\":1,\"partition\":4}",
        "{\"value\":1,\"partition\":-1}",  "{\"value\":\"\xff\"}",          "{\"value\":\"\\ud800\"}",
        "{\"key\":1}",                     "[1]",                           "{}",
        "{\"value\":1,\"partition\":1.0}", "{\"value\":1,\"key\":\"\\n\"}",
    }) |other| {
        var text: [128]u8 = undefined;
        const all = try std.fmt.bufPrint(&text, "{{\"value\":1}}\n{s}\n{{\"value\":1}}\n", .{other});
        const taken = trial.lines(all);
        try testing.expectEqual(1, taken.texts);
        try testing.expectEqual(12, taken.text_bytes);
        const ends = [_]u32{ 12, @intCast(13 + other.len), @intCast(all.len) };
        const texts = take_texts(all, &ends, &trial.options, trial.work());
        try testing.expectEqualSlices(u32, &.{ 0, place_other, 0 }, trial.places[0..texts.texts]);
        try trial.check(texts);
    }
}

test "json_records: it stops where its memory ends, and a batch where the topic says" {
    var trial: Trial = .{};
    trial.options.batch_bytes_max = 200;
    const line = "{\"value\":\"0123456789012345678901234567890123456789\"}\n";
    const text: [100 * line.len]u8 = @bitCast(@as([100][line.len]u8, @splat(line.*)));
    const taken = trial.lines(&text);
    try testing.expect(taken.texts > 10 and taken.texts < 64);
    try testing.expectEqual(taken.texts * line.len, taken.text_bytes);
    try trial.check(taken);
    for (trial.batches[0..taken.batches]) |batch| try testing.expect(batch.bytes <= 200);
}
