//! Benchmark fixture: a store in a temporary directory on the real file system.

const std = @import("std");
const abi = @import("../abi/abi_types.zig");
const data_dir = @import("../store/data_dir.zig");
const io_zig = @import("../os/io.zig");
const memory = @import("../os/memory.zig");
const Place = @import("../store/tests/store_test.zig").Place;

const DataDir = data_dir.DataDirType(io_zig.Real);
pub const Store = DataDir.Store;

pub const Bed = struct {
    place: Place = .{},
    dir: *DataDir = undefined,
    options: abi.OpenOptions,

    pub const Choice = struct {
        /// Without threads nothing is written until `write` is called.
        threads: bool,
        segment_bytes: u32 = 64 << 20,
        ring_bytes: u32 = 64 << 20,
    };

    pub fn init(choice: Choice) !Bed {
        var bed: Bed = .{ .options = .{
            .log_segment_bytes = choice.segment_bytes,
            .meta_segment_bytes = 1 << 20,
            .log_ring_bytes = choice.ring_bytes,
            .meta_ring_bytes = 1 << 20,
            .streams_max = 1 << 16,
            .index_interval = 4096,
            .readers = 1,
            .read_slots = 4,
            .read_slot_bytes = 1 << 20,
            .flags = 0,
            .flush_interval_ms = 1000,
            .prezero_mib_per_s = 0,
            .retention_check_ms = 10_000,
        } };
        try bed.place.init();
        bed.dir = &(try memory.reserve(DataDir, 1))[0];
        bed.dir.io = .{};
        bed.dir.threads = choice.threads;
        try bed.open();
        return bed;
    }

    pub fn open(bed: *Bed) !void {
        var opened: abi.OpenResult = .{};
        if (bed.dir.open(bed.place.path(), &bed.options, &opened) != .ok) return error.BenchStore;
    }

    /// Shuts down uncleanly, so the next open must recover the log.
    pub fn close_dirty(bed: *Bed) void {
        _ = bed.dir.close(false);
    }

    pub fn deinit(bed: *Bed) void {
        _ = bed.dir.close(true);
        const dirs: [*]DataDir = @ptrCast(bed.dir);
        memory.release(DataDir, dirs[0..1]);
        bed.place.remove();
    }

    pub fn log(bed: *Bed) *Store {
        return &bed.dir.log;
    }

    pub fn stream(bed: *Bed, partition: u32) !u32 {
        var entry: abi.StreamEntry = undefined;
        const status = Store.Append.open_stream(bed.log(), &@splat(9), partition, &entry);
        if (status != .ok) return error.BenchStore;
        return entry.stream;
    }

    /// Returns false if the write ring is full; retry after the writer has caught up.
    pub fn append(bed: *Bed, id: u32, base: i64, count: u32, bytes: []const u8) !bool {
        var appended: abi.AppendResult = undefined;
        const status = Store.Append.append(bed.log(), .{
            .stream = id,
            .epoch = 1,
            .needs_sync = false,
            .count = count,
            .base = base,
            .high_watermark = base,
            .bytes = bytes,
        }, &appended);
        if (status == .full) return false;
        if (status != .ok) return error.BenchStore;
        return true;
    }

    /// Writes all staged frames on the calling thread.
    pub fn write(bed: *Bed) void {
        while (Store.Writer.step(bed.log()) == .worked) {}
    }
};
