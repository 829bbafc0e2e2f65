//! Builds record batches for tests. The header and CRC are valid; the body is random bytes, because
//! the store does not decode records.

const std = @import("std");
const crc32c = @import("../codec/crc32c.zig").crc32c;

pub const Options = struct {
    count: u32 = 1,
    body: u32 = 32,
    max_timestamp: i64 = 1000,
    seed: u64 = 0,
    /// -1 for a non-idempotent producer.
    producer_id: i64 = -1,
    /// Bit 5 of the attributes.
    control: bool = false,
};

/// Writes a batch at the start of `buffer` and returns that slice.
pub fn batch(buffer: []u8, options: Options) []u8 {
    const bytes = buffer[0 .. 61 + options.body];
    @memset(bytes[0..61], 0);
    std.mem.writeInt(u32, bytes[8..12], @intCast(bytes.len - 12), .big);
    bytes[16] = 2;
    std.mem.writeInt(i32, bytes[23..27], @intCast(options.count - 1), .big);
    std.mem.writeInt(i64, bytes[27..35], options.max_timestamp, .big);
    std.mem.writeInt(i64, bytes[35..43], options.max_timestamp, .big);
    std.mem.writeInt(i64, bytes[43..51], options.producer_id, .big);
    if (options.control) bytes[22] |= 0x20;
    std.mem.writeInt(u32, bytes[57..61], options.count, .big);
    var prng = std.Random.DefaultPrng.init(options.seed);
    prng.random().bytes(bytes[61..]);
    std.mem.writeInt(u32, bytes[17..21], crc32c(0, bytes[21..]), .big);
    return bytes;
}
