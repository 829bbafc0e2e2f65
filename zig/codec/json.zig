//! JSON text, walked once and strictly (RFC 8259): what passes here, JSON.parse takes as well. Nothing
//! is copied; a value is told by where it lies.

const std = @import("std");

/// The text is no JSON, or more of it than this walk takes. Who wants to know why reads it again.
pub const Refused = error{Refused};

/// Levels of one value, as many as a record's value may have.
pub const depth_max = 31;

/// Bytes of a string that are looked at together.
pub const block_size = 16;

pub inline fn is_space(byte: u8) bool {
    return byte == ' ' or byte == '\n' or byte == '\r' or byte == '\t';
}

pub const Scan = struct {
    text: []const u8,
    at: usize = 0,
    /// A string may have bytes beyond ASCII: whoever keeps it looks whether they are UTF-8.
    foreign: bool = false,

    pub inline fn space(scan: *Scan) void {
        if (scan.at < scan.text.len and scan.text[scan.at] > ' ') return;
        while (scan.at < scan.text.len and is_space(scan.text[scan.at])) scan.at += 1;
    }

    /// The next byte behind white space, which is passed; 0 at the end.
    pub inline fn next(scan: *Scan) u8 {
        scan.space();
        if (scan.at == scan.text.len) return 0;
        defer scan.at += 1;

        return scan.text[scan.at];
    }

    pub inline fn expect(scan: *Scan, byte: u8) Refused!void {
        if (scan.next() != byte) return error.Refused;
    }

    pub const String = struct {
        /// Between the quotes, as it is written.
        written: []const u8,
        /// Bytes of its characters in UTF-8.
        size: usize,
    };

    /// Behind its opening quote.
    pub fn string(scan: *Scan) Refused!String {
        const start = scan.at;
        var saved: usize = 0;
        while (true) {
            scan.ordinary();
            if (scan.at == scan.text.len) return error.Refused;
            switch (scan.text[scan.at]) {
                '"' => {
                    const written = scan.text[start..scan.at];
                    scan.at += 1;
                    return .{ .written = written, .size = written.len - saved };
                },
                '\\' => {
                    const escape = try escape_at(scan.text[scan.at..]);
                    scan.at += escape.written;
                    saved += escape.written - escape.size;
                },
                else => return error.Refused, // a control character
            }
        }
    }

    /// Passes over characters that need no look.
    inline fn ordinary(scan: *Scan) void {
        const Block = @Vector(block_size, u8);
        while (scan.at + block_size <= scan.text.len) : (scan.at += block_size) {
            const block: Block = scan.text[scan.at..][0..block_size].*;
            const quotes: u16 = @bitCast(block == @as(Block, @splat('"')));
            const slashes: u16 = @bitCast(block == @as(Block, @splat('\\')));
            const controls: u16 = @bitCast(block < @as(Block, @splat(0x20)));
            const highs: u16 = @bitCast(block >= @as(Block, @splat(0x80)));
            const marks = quotes | slashes | controls;
            if (highs != 0) scan.foreign = true;
            if (marks == 0) continue;
            scan.at += @ctz(marks);
            return;
        }
        while (scan.at < scan.text.len) : (scan.at += 1) {
            const byte = scan.text[scan.at];
            if (byte == '"' or byte == '\\' or byte < 0x20) return;
            if (byte >= 0x80) scan.foreign = true;
        }
    }

    /// Any value; what it is written as.
    pub fn value(scan: *Scan) Refused![]const u8 {
        scan.space();
        const start = scan.at;
        var depth: u6 = 0;
        // A bit for each level: it is an object.
        var objects: u64 = 0;
        while (true) {
            switch (scan.next()) {
                '{', '[' => |bracket| {
                    if (depth == depth_max) return error.Refused;
                    depth += 1;
                    objects = objects << 1 | @intFromBool(bracket == '{');
                    scan.space();
                    const close: u8 = if (bracket == '{') '}' else ']';
                    if (scan.at < scan.text.len and scan.text[scan.at] == close) {
                        scan.at += 1;
                        depth -= 1;
                        objects >>= 1;
                    } else {
                        if (bracket == '{') try scan.name();
                        continue;
                    }
                },
                '"' => _ = try scan.string(),
                '-', '0'...'9' => {
                    scan.at -= 1;
                    try scan.number();
                },
                't' => try scan.word("rue"),
                'f' => try scan.word("alse"),
                'n' => try scan.word("ull"),
                else => return error.Refused,
            }
            while (depth > 0) {
                const in_object = objects & 1 == 1;
                const byte = scan.next();
                if (byte == ',') {
                    if (in_object) try scan.name();
                    break;
                }
                if (byte != @as(u8, if (in_object) '}' else ']')) return error.Refused;
                depth -= 1;
                objects >>= 1;
            } else return scan.text[start..scan.at];
        }
    }

    fn name(scan: *Scan) Refused!void {
        try scan.expect('"');
        _ = try scan.string();
        try scan.expect(':');
    }

    inline fn word(scan: *Scan, comptime rest: []const u8) Refused!void {
        if (!std.mem.startsWith(u8, scan.text[scan.at..], rest)) return error.Refused;
        scan.at += rest.len;
    }

    fn number(scan: *Scan) Refused!void {
        if (scan.text[scan.at] == '-') scan.at += 1;
        const start = scan.at;
        try scan.digits();
        if (scan.text[start] == '0' and scan.at > start + 1) return error.Refused;
        if (scan.is('.')) {
            scan.at += 1;
            try scan.digits();
        }
        if (scan.is('e') or scan.is('E')) {
            scan.at += 1;
            if (scan.is('+') or scan.is('-')) scan.at += 1;
            try scan.digits();
        }
    }

    inline fn is(scan: *const Scan, byte: u8) bool {
        return scan.at < scan.text.len and scan.text[scan.at] == byte;
    }

    /// One at least.
    fn digits(scan: *Scan) Refused!void {
        const start = scan.at;
        while (scan.at < scan.text.len and std.ascii.isDigit(scan.text[scan.at])) scan.at += 1;
        if (scan.at == start) return error.Refused;
    }
};

const Escape = struct {
    /// Bytes of the escape in the text.
    written: usize,
    character: u21,
    /// Bytes of the character in UTF-8; never more than were written.
    size: usize,
};

/// `text` begins with a backslash.
fn escape_at(text: []const u8) Refused!Escape {
    if (text.len < 2) return error.Refused;
    const character: u21 = switch (text[1]) {
        '"', '\\', '/' => text[1],
        'b' => 0x08,
        'f' => 0x0c,
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'u' => return unicode_at(text),
        else => return error.Refused,
    };
    return .{ .written = 2, .character = character, .size = 1 };
}

fn unicode_at(text: []const u8) Refused!Escape {
    const first = try unit_at(text);
    // Half of a pair alone is no character, and UTF-8 has no form for it.
    if (first >= 0xdc00 and first <= 0xdfff) return error.Refused;
    if (first < 0xd800 or first > 0xdbff) return .{
        .written = 6,
        .character = first,
        .size = if (first < 0x80) 1 else if (first < 0x800) 2 else 3,
    };
    const second = try unit_at(text[6..]);
    if (second < 0xdc00 or second > 0xdfff) return error.Refused;
    const character = 0x10000 + (@as(u21, first - 0xd800) << 10) + (second - 0xdc00);
    return .{ .written = 12, .character = character, .size = 4 };
}

fn unit_at(text: []const u8) Refused!u16 {
    if (text.len < 6 or text[0] != '\\' or text[1] != 'u') return error.Refused;
    var unit: u16 = 0;
    for (text[2..6]) |digit| {
        unit = unit << 4 | (std.fmt.charToDigit(digit, 16) catch return error.Refused);
    }
    return unit;
}

/// The characters of a string that `Scan.string` has passed; `target` has exactly its size.
pub fn unescape(written: []const u8, target: []u8) void {
    var from: usize = 0;
    var to: usize = 0;
    while (from < written.len) {
        if (written[from] != '\\') {
            target[to] = written[from];
            from += 1;
            to += 1;
            continue;
        }
        const escape = escape_at(written[from..]) catch unreachable;
        const size = std.unicode.utf8Encode(escape.character, target[to..]) catch unreachable;
        from += escape.written;
        to += size;
    }
    std.debug.assert(to == target.len);
}

const testing = std.testing;

fn whole(text: []const u8) bool {
    var scan: Scan = .{ .text = text };
    _ = scan.value() catch return false;
    scan.space();
    return scan.at == text.len;
}

test "json: what is a value and what is none" {
    for ([_][]const u8{
        "null",         "true",          "false",                          "0",                         "-0",
        "12.5e+3",      "1E9",           "\"\"",                           "\"\\u00e4\\ud83d\\ude00\"", "[]",
        "{}",           " [ 1 , [ ] ] ", "{\"a\":{\"b\":[1,{}]},\"c\":2}", "\"0123456789abcdef\"",      "[\"a\",-1]",
        "\"\xc3\xa4\"",
    }) |text| try testing.expect(whole(text));
    for ([_][]const u8{
        "",          "nul",    "01",      "-",         "1.",          ".5",          "1e",                      "+1",
        "\"",        "\"\\\"", "\"\\x\"", "\"\\u12\"", "\"\\ud800\"", "\"\\udc00\"", "\"\\ud800\\u0041\"",      "\"\n\"",
        "[1,]",      "[1 2]",  "{,}",     "{\"a\"}",   "{\"a\":}",    "{\"a\":1,}",  "{a:1}",                   "[1}",
        "{\"a\":1]", "]",      "[",       "{",         "1 1",         "[1]]",        "\"0123456789abcde\x01\"",
    }) |text| try testing.expect(!whole(text));
}

test "json: levels end where they are bounded" {
    const open: [depth_max + 1]u8 = @splat('[');
    const close: [depth_max + 1]u8 = @splat(']');
    try testing.expect(whole(open[0..depth_max] ++ close[0..depth_max]));
    try testing.expect(!whole(&(open ++ close)));
}

test "json: a string has the characters that its escapes name" {
    const written = "a\\\"\\\\\\/\\b\\f\\n\\r\\t\\u0041\\u00e4\\u20ac\\ud83d\\ude00z";
    const wanted = "a\"\\/\x08\x0c\n\r\tA\u{e4}\u{20ac}\u{1f600}z";
    var scan: Scan = .{ .text = written ++ "\" rest" };
    const found = try scan.string();
    try testing.expectEqualStrings(written, found.written);
    try testing.expectEqual(wanted.len, found.size);
    var target: [wanted.len]u8 = undefined;
    unescape(found.written, &target);
    try testing.expectEqualStrings(wanted, &target);
}
