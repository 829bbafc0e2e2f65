//! Background syncs for `os` durability. Those frames are acknowledged once written, so their sync
//! runs on this thread and does not block the writer.
//!
//! One request is in flight at a time. Syncing the segment that contains the requested position
//! makes the whole log durable up to it, because the writer syncs each segment before moving on.

const std = @import("std");
const assert = std.debug.assert;
const wakeup_module = @import("../../os/wakeup.zig");
const io_layer = @import("../../os/io.zig");
const SegmentFileType = @import("../format/segment_file.zig").SegmentFileType;
const stdx = @import("../../os/stdx.zig");

pub fn FlusherType(comptime Store: type) type {
    return struct {
        const Flusher = @This();

        wakeup: wakeup_module.Wakeup = .{},
        /// The position to sync up to, or 0. The writer sets it and the flusher clears it.
        target: std.atomic.Value(u64) = .init(0),
        /// The segment being synced. Guarded by the store's lock.
        file_id: ?u32 = null,
        syncs: std.atomic.Value(u64) = .init(0),
        sync_ns_total: std.atomic.Value(u64) = .init(0),
        sync_ns_max: std.atomic.Value(u64) = .init(0),

        pub fn init(flusher: *Flusher) void {
            flusher.* = .{};
            flusher.wakeup.init();
        }

        pub fn deinit(flusher: *Flusher) void {
            flusher.wakeup.deinit();
        }

        pub fn is_busy(store: *const Store) bool {
            return store.flusher.target.load(.acquire) != 0;
        }

        /// Called by the writer, only while no request is in flight.
        pub fn request(store: *Store, position: u64) void {
            assert(position > 0);
            const before = store.flusher.target.swap(position, .seq_cst);
            assert(before == 0);
            store.flusher.wakeup.notify();
        }

        pub fn run(store: *Store) void {
            stdx.thread_begin("pyralog-flusher");
            const flusher = &store.flusher;
            while (true) {
                if (step(store)) continue;
                if (store.stopping.load(.seq_cst)) return;
                flusher.wakeup.prepare();
                if (is_busy(store) or store.stopping.load(.seq_cst)) {
                    flusher.wakeup.cancel();
                } else {
                    flusher.wakeup.sleep(null);
                }
            }
        }

        /// Returns false if there is no request.
        pub fn step(store: *Store) bool {
            const flusher = &store.flusher;
            const position = flusher.target.load(.acquire);
            if (position == 0) return false;
            if (!store.has_failed()) {
                sync(store, position) catch |failure| store.fail(failure);
            }
            flusher.target.store(0, .seq_cst);
            store.writer_wakeup.notify();
            store.notify();
            return true;
        }

        fn sync(store: *Store, position: u64) io_layer.Error!void {
            const flusher = &store.flusher;
            if (store.durable.load(.seq_cst) >= position) return;
            const file_id = blk: {
                store.lock.lock();
                defer store.lock.unlock();

                // `position` is exclusive, so look up the byte before it.
                const segment = store.segment_at(position - 1) orelse return;
                // A segment that was sealed in the meantime is already durable.
                if (segment.file == null) return;
                flusher.file_id = segment.file_id;
                break :blk segment.file_id;
            };
            defer {
                store.lock.lock();
                flusher.file_id = null;
                store.lock.unlock();
            }

            // Nothing is lost yet if this fails, and the writer requests the sync again.
            const file = SegmentFileType(Store).open_for_sync(store, file_id) catch return;
            defer store.io.close(file);

            const start_ns = store.io.now_ns();
            try store.io.sync_data(file);
            const spent_ns = store.io.now_ns() - start_ns;
            // The writer may have met an error before this descriptor was open.
            if (store.has_failed()) return;
            store.raise_durable(position);
            store.pacer.record(.{ .start_ns = start_ns, .end_ns = start_ns + spent_ns });
            _ = flusher.syncs.fetchAdd(1, .monotonic);
            _ = flusher.sync_ns_total.fetchAdd(spent_ns, .monotonic);
            _ = flusher.sync_ns_max.fetchMax(spent_ns, .monotonic);
        }
    };
}
