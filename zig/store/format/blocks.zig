//! Files of fixed-size records in 4 KiB blocks, used for segment indexes and checkpoints. Each
//! block has its own checksum and block number. A record never spans two blocks.

const std = @import("std");
const assert = std.debug.assert;
const crc32c = @import("../../codec/crc32c.zig").crc32c;
const io_layer = @import("../../os/io.zig");
const stdx = @import("../../os/stdx.zig");

pub const block_bytes = 4096;
pub const body_bytes = block_bytes - @sizeOf(BlockHeader);

pub const BlockHeader = extern struct {
    /// CRC-32C of the rest of the block, seeded with the disk id.
    crc: u32,
    /// The block number and the file's generation, which detect misplaced and stale blocks.
    index: u32,
    generation: u32,
    kind: u16,
    /// Records in the block.
    count: u16,
};

pub const Block = extern struct {
    head: BlockHeader,
    body: [body_bytes]u8 align(8),

    pub fn seal(block: *Block, seed: u32) void {
        block.head.crc = block.checksum(seed);
    }

    fn checksum(block: *const Block, seed: u32) u32 {
        return crc32c(seed, std.mem.asBytes(block)[4..]);
    }

    pub fn is_valid(block: *const Block, seed: u32, generation: u32, index: u32, kind: u16) bool {
        if (block.head.index != index or block.head.generation != generation) return false;
        return block.head.kind == kind and block.head.crc == block.checksum(seed);
    }

    pub fn records(block: *const Block, comptime Record: type) []const Record {
        const count = @min(block.head.count, per_block(Record));
        const all: [*]const Record = @ptrCast(@alignCast(&block.body));
        return all[0..count];
    }
};

comptime {
    assert(@sizeOf(Block) == block_bytes);
}

pub fn per_block(comptime Record: type) u32 {
    return body_bytes / @sizeOf(Record);
}

pub fn blocks_of(comptime Record: type, count: u32) u32 {
    return std.math.divCeil(u32, count, per_block(Record)) catch unreachable; // the divisor is nonzero
}

/// Buffers blocks and writes several at a time.
pub fn WriterType(comptime IO: type) type {
    return struct {
        const Writer = @This();

        io: *IO,
        file: io_layer.File,
        seed: u32,
        generation: u32,
        buffer: []Block,
        /// Blocks written to the file, and complete blocks in the buffer.
        written: u32 = 0,
        filled: u32 = 0,
        kind: u16 = 0,
        count: u16 = 0,

        pub fn put(writer: *Writer, kind: u16, record: anytype) io_layer.Error!void {
            const Record = @typeInfo(@TypeOf(record)).pointer.child;
            comptime assert(body_bytes >= @sizeOf(Record));
            if (writer.kind != kind or writer.count == per_block(Record)) try writer.end_block();
            if (writer.count == 0) {
                writer.kind = kind;
                @memset(&writer.buffer[writer.filled].body, 0);
            }
            const target = writer.buffer[writer.filled].body[writer.count * @sizeOf(Record) ..];
            stdx.copy(target[0..@sizeOf(Record)], std.mem.asBytes(record));
            writer.count += 1;
        }

        pub fn end_block(writer: *Writer) io_layer.Error!void {
            if (writer.count == 0) return;
            const block = &writer.buffer[writer.filled];
            block.head = .{
                .crc = 0,
                .index = writer.written + writer.filled,
                .generation = writer.generation,
                .kind = writer.kind,
                .count = writer.count,
            };
            block.seal(writer.seed);
            writer.count = 0;
            writer.filled += 1;
            if (writer.filled == writer.buffer.len) try writer.flush();
        }

        pub fn flush(writer: *Writer) io_layer.Error!void {
            if (writer.filled == 0) return;
            const bytes = std.mem.sliceAsBytes(writer.buffer[0..writer.filled]);
            try writer.io.pwrite(writer.file, bytes, @as(u64, writer.written) * block_bytes);
            writer.written += writer.filled;
            writer.filled = 0;
        }

        pub fn finish(writer: *Writer) io_layer.Error!void {
            try writer.end_block();
            try writer.flush();
        }
    };
}

/// Reads records and caches one block.
pub fn ReaderType(comptime IO: type) type {
    return struct {
        const Reader = @This();
        pub const Error = io_layer.Error || error{Corrupt};

        io: *IO,
        file: io_layer.File,
        seed: u32,
        generation: u32,
        block: Block = undefined,
        /// Number of the cached block.
        loaded: ?u32 = null,

        pub fn load(reader: *Reader, index: u32, kind: u16) Error!*const Block {
            if (reader.loaded == index) {
                return if (reader.block.head.kind == kind) &reader.block else error.Corrupt;
            }
            reader.loaded = null;
            const bytes = std.mem.asBytes(&reader.block);
            const position = @as(u64, index) * block_bytes;
            const done = try reader.io.pread(reader.file, bytes, position);
            if (done != block_bytes) return error.Corrupt;
            if (!reader.block.is_valid(reader.seed, reader.generation, index, kind)) {
                return error.Corrupt;
            }
            reader.loaded = index;
            return &reader.block;
        }

        /// Record `nth` of a section that starts at block `first`.
        pub fn record(
            reader: *Reader,
            comptime Record: type,
            kind: u16,
            first: u32,
            nth: u32,
        ) Error!*const Record {
            const block = try reader.load(first + nth / per_block(Record), kind);
            const index = nth % per_block(Record);
            if (index >= block.head.count) return error.Corrupt;
            return &block.records(Record)[index];
        }
    };
}
