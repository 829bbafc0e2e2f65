//! The loops over the bytes of JSON records, for src/record_codec: the syntax of a value (RFC 8259),
//! and the decoding of strings and base64. Every function accepts arbitrary bytes.

const std = @import("std");

pub const depth_limit = 63;

const Block = @Vector(16, u8);

const Scanner = struct {
    bytes: []const u8,
    at: usize,
    has_non_ascii: bool = false,
    has_whitespace: bool = false,
    has_escapes: bool = false,

    const Error = error{Malformed};

    /// Zero at the end, which is malformed everywhere.
    inline fn peek(s: *const Scanner) u8 {
        return if (s.at < s.bytes.len) s.bytes[s.at] else 0;
    }

    /// Like `peek`, after any whitespace.
    inline fn token(s: *Scanner) u8 {
        while (true) : (s.at += 1) {
            const byte = s.peek();
            if (byte > ' ' or !(byte == ' ' or byte == '\n' or byte == '\r' or byte == '\t')) return byte;
            s.has_whitespace = true;
        }
    }

    inline fn value(s: *Scanner, depth_max: u32) Error!void {
        // A one, and then a bit for each open container, which is set for an object.
        var open: u64 = 1;
        while (true) {
            switch (s.token()) {
                '"' => try s.string(),
                '{', '[' => |bracket| {
                    if (63 - @clz(open) >= @min(depth_max, depth_limit)) return error.Malformed;
                    s.at += 1;
                    // Each closing bracket is two above its opening one.
                    if (s.token() != bracket + 2) {
                        open = open << 1 | @intFromBool(bracket == '{');
                        if (bracket == '{') try s.name();
                        continue;
                    }
                    s.at += 1;
                },
                't' => try s.word("true"),
                'f' => try s.word("false"),
                'n' => try s.word("null"),
                else => try s.number(),
            }
            while (open != 1) : (open >>= 1) {
                const byte = s.token();
                s.at += 1;
                if (byte == ',') break;
                if (byte != @as(u8, if (open & 1 == 1) '}' else ']')) return error.Malformed;
            } else return;
            if (open & 1 == 1) try s.name();
        }
    }

    inline fn name(s: *Scanner) Error!void {
        if (s.token() != '"') return error.Malformed;
        try s.string();
        if (s.token() != ':') return error.Malformed;
        s.at += 1;
    }

    inline fn word(s: *Scanner, comptime text: []const u8) Error!void {
        if (!std.mem.startsWith(u8, s.bytes[s.at..], text)) return error.Malformed;
        s.at += text.len;
    }

    inline fn number(s: *Scanner) Error!void {
        if (s.peek() == '-') s.at += 1;
        if (s.peek() == '0') s.at += 1 else try s.digits();
        if (s.peek() == '.') {
            s.at += 1;
            try s.digits();
        }
        if (s.peek() | 0x20 != 'e') return;
        s.at += 1;
        if (s.peek() == '+' or s.peek() == '-') s.at += 1;
        try s.digits();
    }

    inline fn digits(s: *Scanner) Error!void {
        if (!std.ascii.isDigit(s.peek())) return error.Malformed;
        while (std.ascii.isDigit(s.peek())) s.at += 1;
    }

    inline fn string(s: *Scanner) Error!void {
        s.at += 1;
        while (true) {
            s.at += plain_prefix(s.bytes[s.at..], s.has_non_ascii);
            const byte = s.peek();
            s.at += 1;
            if (byte == '"') return;
            if (byte < ' ') return error.Malformed;
            if (byte >= 0x80) s.has_non_ascii = true;
            if (byte != '\\') continue;
            s.has_escapes = true;
            s.at += if (short_escapes[s.peek()] != 0) 1 else (escape_at(s.bytes[s.at..]) orelse return error.Malformed).size;
        }
    }
};

/// How many of the first bytes are known to need no attention in a string. It may count too few.
inline fn plain_prefix(bytes: []const u8, allows_non_ascii: bool) usize {
    var at: usize = 0;
    while (bytes.len - at >= 16) : (at += 16) {
        const block: Block = bytes[at..][0..16].*;
        const high: u16 = if (allows_non_ascii) 0 else @bitCast(block >= @as(Block, @splat(0x80)));
        const special = high | @as(u16, @bitCast(block < @as(Block, @splat(' ')))) |
            @as(u16, @bitCast(block == @as(Block, @splat('"')))) |
            @as(u16, @bitCast(block == @as(Block, @splat('\\'))));
        if (special != 0) return at + @ctz(special);
    }
    return at;
}

/// By the byte after a backslash: the byte that the two stand for, or else 0.
const short_escapes = table: {
    var table: [256]u8 = @splat(0);
    for ("\"\\/bfnrt", "\"\\/\x08\x0c\n\r\t") |letter, byte| table[letter] = byte;
    break :table table;
};

/// Decodes what follows a backslash into a UTF-16 code unit.
inline fn escape_at(bytes: []const u8) ?struct { unit: u16, size: usize } {
    if (bytes.len == 0) return null;
    if (short_escapes[bytes[0]] != 0) return .{ .unit = short_escapes[bytes[0]], .size = 1 };
    if (bytes[0] != 'u' or bytes.len < 5) return null;
    var sum: u16 = 0;
    for (bytes[1..5]) |digit| sum = sum << 4 | (std.fmt.charToDigit(digit, 16) catch return null);
    return .{ .unit = sum, .size = 5 };
}

/// Returns the position after the value that follows `start`, or null if it is malformed or nested more
/// than `depth_max` deep. UTF-8 is not checked.
pub fn skip(bytes: []const u8, start: usize, depth_max: u32) ?struct { end: usize, has_escapes: bool } {
    var scanner: Scanner = .{ .bytes = bytes, .at = start };
    scanner.value(depth_max) catch return null;
    return .{ .end = scanner.at, .has_escapes = scanner.has_escapes };
}

/// Copies `json` as one line if it is exactly one value in UTF-8. `target` has the same length.
pub fn embed(json: []const u8, target: []u8, depth_max: u32) bool {
    var scanner: Scanner = .{ .bytes = json, .at = 0 };
    scanner.value(depth_max) catch return false;
    _ = scanner.token();
    if (scanner.at != json.len) return false;
    if (scanner.has_non_ascii and !std.unicode.utf8ValidateSlice(json)) return false;
    @memmove(target, json);
    // Line breaks in valid JSON are only whitespace, because strings escape theirs.
    if (scanner.has_whitespace) for (target) |*byte| {
        if (byte.* == '\n' or byte.* == '\r') byte.* = ' ';
    };
    return true;
}

/// Decodes the content of a string into `target`, which is at least as long, and returns its size. Null
/// for an invalid escape, or for a lone surrogate, which UTF-8 cannot encode.
pub fn unescape(text: []const u8, target: []u8) ?usize {
    var at: usize = 0;
    var size: usize = 0;
    while (at < text.len) {
        // Copying whole blocks is faster than copying only their plain bytes.
        if (text.len - at >= 2 * 16 + 1) {
            const base = at;
            var marks: u32 = @as(u16, @bitCast(@as(Block, text[at..][0..16].*) == @as(Block, @splat('\\'))));
            while (true) {
                target[size..][0..16].* = text[at..][0..16].*;
                const mark = @max(at, base + @ctz(marks | 1 << 16));
                size += mark - at;
                at = mark;
                if (marks == 0 or short_escapes[text[at + 1]] == 0) break;
                target[size] = short_escapes[text[at + 1]];
                size += 1;
                marks &= ~(@as(u32, 3) << @intCast(at - base));
                at += 2;
            }
            if (marks == 0) continue;
        }
        at += 1;
        if (text[at - 1] != '\\') {
            target[size] = text[at - 1];
            size += 1;
            continue;
        }
        const first = escape_at(text[at..]) orelse return null;
        at += first.size;
        var code: u21 = first.unit;
        if (std.unicode.utf16IsHighSurrogate(first.unit) and at < text.len and text[at] == '\\') {
            const second = escape_at(text[at + 1 ..]) orelse return null;
            if (!std.unicode.utf16IsLowSurrogate(second.unit)) return null;
            code = 0x10000 + (code - 0xd800 << 10) + (second.unit - 0xdc00);
            at += 1 + second.size;
        }
        size += std.unicode.utf8Encode(code, target[size..]) catch return null;
    }
    return size;
}

/// Decodes base64 (RFC 4648, 4) in place and returns its size. Like most decoders, it needs no padding
/// and ignores the bits that complete no byte.
pub fn decode_base64(text: []u8) ?usize {
    var end = text.len;
    while (end > text.len -| 2 and text[end - 1] == '=') end -= 1;
    const sextets = &std.base64.standard.Decoder.char_to_index;
    var seen: u8 = 0;
    var at: usize = 0;
    while (at < end) : (at += 4) {
        var group: u32 = 0;
        inline for (0..4) |i| {
            const sextet = if (at + i < end) sextets[text[at + i]] else 0;
            seen |= sextet;
            group = group << 6 | sextet;
        }
        inline for (0..3) |i| if (at + i + 1 < end) {
            text[at / 4 * 3 + i] = @truncate(group >> 16 - 8 * i);
        };
    }
    return if (seen < 64) end * 3 / 4 else null;
}
