//! The on-disk format of segments and frames. All integers are little-endian.
//!
//! A segment starts with a 4 KiB block that holds two copies of the segment header. Frames follow
//! back to back, each a 64-byte header and a payload padded to 8 bytes. A frame's log position is
//! its segment's first position plus its file offset. Frames other than batches and padding are
//! called state frames.

const std = @import("std");
const builtin = @import("builtin");
const assert = std.debug.assert;
const crc32c = @import("../../codec/crc32c.zig").crc32c;
const limits = @import("../limits.zig");

comptime {
    // Headers are written to disk in their in-memory layout.
    assert(builtin.cpu.arch.endian() == .little);
}

/// Covers every file in a data directory, including the encoding of metadata records.
pub const format_version: u32 = 2;
pub const header_bytes: u32 = 64;
pub const segment_header_bytes: u32 = 4096;
/// File offset of the second segment header. The two copies are in different sectors.
pub const segment_header_copy: u32 = 2048;
/// The `mark` of a frame whose distance from the durable position is unknown or too large.
pub const mark_none: u32 = std.math.maxInt(u32);

pub const Kind = enum(u8) {
    /// A Kafka RecordBatch v2, byte for byte as it is served.
    batch = 1,
    /// Maps a stream id to a topic id and partition. Precedes the stream's other frames.
    stream = 2,
    /// The lowest leader epoch that the stream still accepts.
    fence = 3,
    /// The log start offset, in `base`.
    trim = 4,
    /// Discards the stream's earlier batches at or above `base`.
    truncate = 5,
    /// An empty frame, written only for its `mark` field.
    mark = 6,
    /// The rest of the segment is not used.
    padding = 7,
    /// Deletes the stream and all its earlier frames.
    delete = 8,
    /// The stream's producer state as of the offset in `base`.
    producer_snapshot = 9,
    _,
};

pub const Flags = packed struct(u8) {
    /// The acknowledgment waits for a sync, so the frame's commit group ends with one.
    sync: bool = false,
    unused: u7 = 0,
};

pub const Header = extern struct {
    /// Low bits of the boot count. Past a recovered tail, frames from older boots are invalid.
    boot_count: u16,
    kind: Kind,
    flags: u8,
    /// CRC-32C of the other 60 bytes, seeded with the disk id to reject frames of other disks.
    crc: u32,
    /// Node-local id of the partition, or 0 if the frame belongs to no stream.
    stream: u32,
    epoch: u32,
    /// Segment generation and file offset, which detect misdirected writes and leftovers in a
    /// recycled file.
    generation: u32,
    offset: u32,
    base: i64,
    /// The high watermark when the frame was appended.
    high_watermark: i64,
    /// Last offset delta + 1.
    count: u32,
    /// Payload length without padding.
    length: u32,
    /// Binds the payload to this header. For a batch, it repeats the batch's own CRC.
    payload_crc: u32,
    /// Distance in bytes back to the durable position when the frame's commit group closed.
    mark: u32,
    /// Stream and payload length of the previous frame, used if that frame's header is corrupt.
    link_stream: u32,
    link_length: u32,

    pub fn seal(header: *Header, seed: u32) void {
        header.crc = header.checksum(seed);
    }

    /// Whether the header is intact and was written for this disk, generation and offset.
    pub fn is_valid(header: *const Header, seed: u32, generation: u32, offset: u32) bool {
        return header.generation == generation and header.offset == offset and header.is_intact(seed);
    }

    /// Whether the header is intact and belongs to this disk, at any generation and offset.
    pub fn is_intact(header: *const Header, seed: u32) bool {
        if (header.length > limits.payload_bytes_max) return false;
        return header.crc == header.checksum(seed);
    }

    /// Returns the header with a single flipped bit corrected, or null. CRC-32C has Hamming
    /// distance 6 up to 5243 bits (Koopman 2002), so fewer than 5 flips never yield a wrong header.
    /// Worse corruption is not repaired from the payload, because a batch's CRC covers neither its
    /// base offset nor its epoch.
    pub fn repaired(header: *const Header, seed: u32, generation: u32, offset: u32) ?Header {
        const flipped_bits = @popCount(header.generation ^ generation) + @popCount(header.offset ^ offset);
        if (flipped_bits > 1) return null;
        var copy = header.*;
        const bytes: *[header_bytes]u8 = @ptrCast(&copy);
        for (0..header_bytes * 8) |bit| {
            const mask = @as(u8, 1) << @intCast(bit % 8);
            bytes[bit / 8] ^= mask;
            if (copy.is_valid(seed, generation, offset)) return copy;
            bytes[bit / 8] ^= mask;
        }
        return null;
    }

    pub fn checksum(header: *const Header, seed: u32) u32 {
        const bytes: *const [header_bytes]u8 = @ptrCast(header);
        return crc32c(crc32c(seed, bytes[0..4]), bytes[8..]);
    }

    pub fn frame_bytes(header: *const Header) u32 {
        return bytes_of(header.length);
    }

    /// The offset after the frame's last record.
    pub fn end(header: *const Header) i64 {
        return header.base + header.count;
    }

    pub fn flag(header: *const Header) Flags {
        return @bitCast(header.flags);
    }
};

/// Returns the size of a frame whose payload is `length` bytes.
pub fn bytes_of(length: u32) u32 {
    return header_bytes + std.mem.alignForward(u32, length, 8);
}

pub fn as_header(bytes: []align(8) u8) *Header {
    return @ptrCast(bytes[0..header_bytes]);
}

/// Whether `before <= after`, allowing for wraparound.
pub fn are_boots_ordered(before: u16, after: u16) bool {
    return @as(i16, @bitCast(after -% before)) >= 0;
}

/// The payload of a `stream` frame.
pub const StreamName = extern struct {
    topic_id: [16]u8,
    partition: u32,
    /// Covers the fields above, so the name is usable even if the frame header is corrupt.
    crc: u32,

    pub fn init(topic_id: *const [16]u8, partition: u32, seed: u32) StreamName {
        var name: StreamName = .{ .topic_id = topic_id.*, .partition = partition, .crc = 0 };
        name.crc = name.checksum(seed);
        return name;
    }

    /// Returns null if the payload is not a valid `StreamName`.
    pub fn of(payload: []const u8, seed: u32) ?*const StreamName {
        if (payload.len != @sizeOf(StreamName)) return null;
        const name: *const StreamName = @ptrCast(@alignCast(payload.ptr));
        return if (name.crc == name.checksum(seed)) name else null;
    }

    fn checksum(name: *const StreamName, seed: u32) u32 {
        return crc32c(seed, std.mem.asBytes(name)[0..20]);
    }
};

/// The payload of a trim, truncate, fence or delete frame: a backup of its header fields.
pub const StateCopy = extern struct {
    base: i64,
    stream: u32,
    epoch: u32,
    kind: Kind,
    unused: [3]u8 = @splat(0),
    /// CRC-32C of the fields above, seeded with the disk id.
    crc: u32,

    pub fn init(kind: Kind, stream: u32, epoch: u32, base: i64, seed: u32) StateCopy {
        var copy: StateCopy = .{ .base = base, .stream = stream, .epoch = epoch, .kind = kind, .crc = 0 };
        copy.crc = copy.checksum(seed);
        return copy;
    }

    /// Returns null if the payload is not a valid `StateCopy`.
    pub fn of(payload: []const u8, seed: u32) ?*const StateCopy {
        if (payload.len != @sizeOf(StateCopy)) return null;
        const copy: *const StateCopy = @ptrCast(@alignCast(payload.ptr));
        return if (copy.crc == copy.checksum(seed)) copy else null;
    }

    fn checksum(copy: *const StateCopy, seed: u32) u32 {
        // A `StreamName` has the same size. The inverted seed distinguishes the two.
        return crc32c(~seed, std.mem.asBytes(copy)[0..20]);
    }
};

/// The start of a producer snapshot's payload. The log is sequential, so if a snapshot survives a
/// crash, so do the batches that it covers.
pub const ProducerSnapshotHeader = extern struct {
    base: i64,
    stream: u32,
    /// Covers the fields above and the state. If the frame header is corrupt, this proves that the
    /// lost frame was not a batch.
    crc: u32,

    pub fn init(base: i64, stream: u32, state: []const u8, seed: u32) ProducerSnapshotHeader {
        var head: ProducerSnapshotHeader = .{ .base = base, .stream = stream, .crc = 0 };
        head.crc = head.checksum(state, seed);
        return head;
    }

    /// Returns null if the payload is not a valid producer snapshot.
    pub fn of(payload: []const u8, seed: u32) ?*const ProducerSnapshotHeader {
        if (payload.len < @sizeOf(ProducerSnapshotHeader)) return null;
        const head: *const ProducerSnapshotHeader = @ptrCast(@alignCast(payload.ptr));
        const state = payload[@sizeOf(ProducerSnapshotHeader)..];
        return if (head.crc == head.checksum(state, seed)) head else null;
    }

    fn checksum(head: *const ProducerSnapshotHeader, state: []const u8, seed: u32) u32 {
        return crc32c(crc32c(seed, std.mem.asBytes(head)[0..12]), state);
    }
};

/// A `merged` segment is part of the log only if the checkpoint lists its file id.
pub const SegmentState = enum(u32) { log = 1, free = 2, merged = 3, _ };

pub const SegmentHeader = extern struct {
    magic: [8]u8 = magic_expected,
    version: u32 = format_version,
    state: SegmentState,
    cluster_id: [16]u8,
    disk_id: [16]u8,
    /// The number in the file name. Detects a file that was copied or renamed.
    file_id: u32,
    /// The segment's sequence number in the log. Never reused.
    generation: u32,
    /// Log position of the file's first byte.
    first_position: u64,
    segment_bytes: u64,
    /// 0 for the partition log, 1 for the metadata log.
    store: u32,
    crc: u32 = 0,

    pub const magic_expected = "PYRSEGM\n".*;

    pub fn seal(header: *SegmentHeader) void {
        header.crc = header.checksum();
    }

    fn checksum(header: *const SegmentHeader) u32 {
        const bytes: *const [@sizeOf(SegmentHeader)]u8 = @ptrCast(header);
        return crc32c(0, bytes[0 .. bytes.len - 4]);
    }

    pub const Validity = enum { good, empty, unsupported, bad };

    /// `unsupported` requires a valid checksum: a flipped bit in the version is corruption.
    pub fn validate(header: *const SegmentHeader) Validity {
        const bytes: *const [@sizeOf(SegmentHeader)]u8 = @ptrCast(header);
        if (std.mem.allEqual(u8, bytes, 0)) return .empty;
        if (!std.mem.eql(u8, &header.magic, &magic_expected)) return .bad;
        if (header.crc != header.checksum()) return .bad;
        if (header.version != format_version) return .unsupported;
        return .good;
    }
};

comptime {
    assert(@sizeOf(Header) == header_bytes);
    assert(@offsetOf(Header, "kind") == 2);
    assert(@offsetOf(Header, "crc") == 4);
    assert(@offsetOf(Header, "stream") == 8);
    assert(@offsetOf(Header, "offset") == 20);
    assert(@offsetOf(Header, "base") == 24);
    assert(@offsetOf(Header, "high_watermark") == 32);
    assert(@offsetOf(Header, "payload_crc") == 48);
    assert(@offsetOf(Header, "mark") == 52);
    assert(@offsetOf(Header, "link_length") == 60);
    assert(@sizeOf(StreamName) == 24);
    assert(@sizeOf(StateCopy) == 24);
    assert(@sizeOf(ProducerSnapshotHeader) == 16);
    assert(@sizeOf(SegmentHeader) == 80);
    assert(@sizeOf(SegmentHeader) <= segment_header_copy);
}

/// Accessors for the big-endian header fields of a RecordBatch v2 (KIP-98).
pub const Batch = struct {
    pub const header_bytes: u32 = 61;
    const crc_start = 21;

    pub fn set_offset_and_epoch(bytes: []u8, base: i64, epoch: u32) void {
        std.mem.writeInt(i64, bytes[0..8], base, .big);
        std.mem.writeInt(u32, bytes[12..16], epoch, .big);
    }

    pub fn crc(bytes: []const u8) u32 {
        return std.mem.readInt(u32, bytes[17..21], .big);
    }

    pub fn base_offset(bytes: []const u8) i64 {
        return std.mem.readInt(i64, bytes[0..8], .big);
    }

    pub fn leader_epoch(bytes: []const u8) u32 {
        return std.mem.readInt(u32, bytes[12..16], .big);
    }

    pub fn offset_count(bytes: []const u8) i64 {
        return @as(i64, std.mem.readInt(i32, bytes[23..27], .big)) + 1;
    }

    pub fn max_timestamp(bytes: []const u8) i64 {
        return std.mem.readInt(i64, bytes[35..43], .big);
    }

    /// Size of a transaction marker, the only control batch that a partition contains.
    pub const marker_bytes = 78;

    /// What producer state is rebuilt from: the header, plus the record of a marker.
    pub fn producer_prefix(bytes: []const u8) []const u8 {
        const is_control = bytes[22] & 0x20 != 0;
        return if (is_control) bytes[0..@min(bytes.len, marker_bytes)] else bytes[0..Batch.header_bytes];
    }

    /// Whether the length field matches and the magic byte is 2.
    pub fn is_well_formed(bytes: []const u8) bool {
        if (bytes.len < Batch.header_bytes) return false;
        if (std.mem.readInt(u32, bytes[8..12], .big) != bytes.len - 12) return false;
        return bytes[16] == 2;
    }

    pub fn is_intact(bytes: []const u8) bool {
        return is_well_formed(bytes) and crc32c(0, bytes[crc_start..]) == crc(bytes);
    }
};

/// Whether a payload is intact and matches its header, which must be valid.
pub fn is_payload_valid(header: *const Header, payload: []const u8) bool {
    assert(payload.len == header.length);
    switch (header.kind) {
        .batch => {
            if (!Batch.is_intact(payload)) return false;
            if (Batch.crc(payload) != header.payload_crc) return false;
            if (Batch.base_offset(payload) != header.base) return false;
            return Batch.leader_epoch(payload) == header.epoch;
        },
        else => return crc32c(0, payload) == header.payload_crc,
    }
}

const testing = std.testing;

test "frame: a header is valid for one disk, generation and offset only" {
    var header = std.mem.zeroes(Header);
    header.kind = .fence;
    header.generation = 7;
    header.offset = 4096;
    header.seal(11);
    try testing.expect(header.is_valid(11, 7, 4096));
    try testing.expect(!header.is_valid(12, 7, 4096));
    try testing.expect(!header.is_valid(11, 8, 4096));
    try testing.expect(!header.is_valid(11, 7, 4160));
}

test "frame: one flipped header bit is corrected, and two are detected" {
    var header = std.mem.zeroes(Header);
    header.kind = .batch;
    header.generation = 1;
    header.offset = 4096;
    header.base = 76;
    header.seal(3);
    const expected = header;
    const bytes: *[header_bytes]u8 = @ptrCast(&header);
    for (0..header_bytes * 8) |bit| {
        flip(bytes, bit);
        try testing.expect(!header.is_valid(3, 1, 4096));
        const repaired = header.repaired(3, 1, 4096).?;
        try testing.expectEqualSlices(u8, std.mem.asBytes(&expected), std.mem.asBytes(&repaired));
        try testing.expectEqual(null, header.repaired(4, 1, 4096));
        const other = (bit + 1 + bit * 37 % 511) % 512;
        flip(bytes, other);
        try testing.expectEqual(null, header.repaired(3, 1, 4096));
        flip(bytes, other);
        flip(bytes, bit);
    }
    try testing.expect(header.is_valid(3, 1, 4096));
}

test "frame: repair does not accept a header written for another location" {
    var header = std.mem.zeroes(Header);
    header.generation = 1;
    header.offset = 4096;
    header.seal(3);
    try testing.expect(header.is_intact(3));
    // The offset differs by one bit, then the generation does.
    try testing.expectEqual(null, header.repaired(3, 1, 4096 + 64));
    try testing.expectEqual(null, header.repaired(3, 3, 4096));
}

fn flip(bytes: []u8, bit: usize) void {
    bytes[bit / 8] ^= @as(u8, 1) << @intCast(bit % 8);
}

test "frame: boot counts compare correctly across wraparound" {
    try testing.expect(are_boots_ordered(1, 1));
    try testing.expect(are_boots_ordered(1, 2));
    try testing.expect(!are_boots_ordered(2, 1));
    try testing.expect(are_boots_ordered(65535, 3));
    try testing.expect(!are_boots_ordered(3, 65535));
}

test "frame: a segment header is classified as good, empty, unsupported or bad" {
    var header: SegmentHeader = .{
        .state = .log,
        .cluster_id = @splat(1),
        .disk_id = @splat(2),
        .file_id = 3,
        .generation = 4,
        .first_position = 5,
        .segment_bytes = 6,
        .store = 0,
    };
    try testing.expectEqual(.bad, header.validate());
    header.seal();
    try testing.expectEqual(.good, header.validate());
    header.version += 1;
    try testing.expectEqual(.bad, header.validate());
    header.seal();
    try testing.expectEqual(.unsupported, header.validate());
    try testing.expectEqual(.empty, std.mem.zeroes(SegmentHeader).validate());
}
