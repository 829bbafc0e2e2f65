//! Benchmark fixture: a store in a temporary directory on the real file system.

const std = @import("std");
const abi = @import("../abi/abi_types.zig");
const data_dir = @import("../store/data_dir.zig");
const io_zig = @import("../os/io.zig");
const memory = @import("../os/memory.zig");
const TempDir = @import("../store/tests/store_test.zig").TempDir;

const DataDir = data_dir.DataDirType(io_zig.Real);
pub const Store = DataDir.Store;

pub const Fixture = struct {
    temp_dir: TempDir = .{},
    dir: *DataDir = undefined,
    options: abi.OpenOptions,

    pub const Config = struct {
        /// Without threads nothing is written until `write` is called.
        threads: bool,
        segment_bytes: u32 = 64 << 20,
        ring_bytes: u32 = 64 << 20,
    };

    pub fn init(config: Config) !Fixture {
        var fixture: Fixture = .{ .options = .{
            .log_segment_bytes = config.segment_bytes,
            .meta_segment_bytes = 1 << 20,
            .log_ring_bytes = config.ring_bytes,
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
        try fixture.temp_dir.init();
        fixture.dir = &(try memory.reserve(DataDir, 1))[0];
        fixture.dir.io = .{};
        fixture.dir.threads = config.threads;
        try fixture.open();
        return fixture;
    }

    pub fn open(fixture: *Fixture) !void {
        var opened: abi.OpenResult = .{};
        if (fixture.dir.open(fixture.temp_dir.path(), &fixture.options, &opened) != .ok) return error.StoreFailed;
    }

    /// Shuts down uncleanly, so the next open must recover the log.
    pub fn close_unclean(fixture: *Fixture) void {
        _ = fixture.dir.close(false);
    }

    pub fn deinit(fixture: *Fixture) void {
        _ = fixture.dir.close(true);
        const dirs: [*]DataDir = @ptrCast(fixture.dir);
        memory.release(DataDir, dirs[0..1]);
        fixture.temp_dir.remove();
    }

    pub fn log(fixture: *Fixture) *Store {
        return &fixture.dir.log;
    }

    pub fn open_stream(fixture: *Fixture, partition: u32) !u32 {
        var entry: abi.StreamEntry = undefined;
        const status = Store.Append.open_stream(fixture.log(), &@splat(9), partition, &entry);
        if (status != .ok) return error.StoreFailed;
        return entry.stream;
    }

    /// Returns false if the write ring is full; retry after the writer has caught up.
    pub fn append(fixture: *Fixture, id: u32, base: i64, count: u32, bytes: []const u8) !bool {
        var appended: abi.AppendResult = undefined;
        const status = Store.Append.append(fixture.log(), .{
            .stream = id,
            .epoch = 1,
            .needs_sync = false,
            .count = count,
            .base = base,
            .high_watermark = base,
            .bytes = bytes,
        }, &appended);
        if (status == .full) return false;
        if (status != .ok) return error.StoreFailed;
        return true;
    }

    /// Writes all staged frames on the calling thread.
    pub fn write(fixture: *Fixture) void {
        while (Store.Writer.step(fixture.log()) == .worked) {}
    }
};
