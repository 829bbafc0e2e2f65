//! The trim scan: a pass over the indexes that may have newly trimmed batches, oldest first, including
//! the active segment. It deducts the bytes below each stream's log start offset from its size.

const memory = @import("../../os/memory.zig");
const sealed = @import("../index/sealed.zig");
const segments = @import("../segments.zig");

/// Per-stream state of the scan.
const Account = extern struct {
    /// The log start offset when this pass began, and when bytes were last deducted.
    log_start: i64 = 0,
    deducted_to: i64 = 0,
    /// The size of the runs between the two that this pass has found.
    removed: u64 = 0,
};

pub fn TrimScanType(comptime Store: type) type {
    return struct {
        const TrimScan = @This();

        accounts: []Account = &.{},
        started_ns: u64 = 0,
        next_ns: u64 = 0,
        /// The next generation to scan, or 0 between passes.
        generation: u32 = 0,
        streams_count: u32 = 0,

        pub fn init(scan: *TrimScan, streams_max: u32) error{OutOfMemory}!void {
            scan.* = .{ .accounts = try memory.reserve(Account, streams_max + 1) };
        }

        pub fn deinit(scan: *TrimScan) void {
            memory.release(Account, scan.accounts);
        }

        /// Clears the state of a stream id that was just assigned.
        pub fn reset_stream(scan: *TrimScan, id: u32) void {
            scan.accounts[id] = .{};
        }

        /// Scans one segment. Returns false if there is nothing to do.
        pub fn step(store: *Store) bool {
            const scan = &store.trim_scan;
            if (scan.generation == 0) {
                const now = store.io.now_ns();
                if (now < scan.next_ns) return false;
                scan.started_ns = now;
                scan.next_ns = now + store.options.retention_check_ns;
                if (!begin(store)) return false;
            }
            if (skip_untrimmed(store)) return true;
            store.lock.lock();
            const table = &store.segments;
            const nth = table.live_from(scan.generation);
            if (nth == table.live_count) {
                store.lock.unlock();
                finish(store);
                scan.generation = 0;
                // A pass blocks recycling and all lower priorities, so they get at least as much time.
                const now = store.io.now_ns();
                scan.next_ns = @max(scan.next_ns, now + (now - scan.started_ns));
                return true;
            }
            const file_id = table.live[nth];
            const segment = &table.segments[file_id];
            scan.generation = segment.generation + 1;
            if (segment.deducted) {
                store.lock.unlock();
                return true;
            }
            segment.pins += 1;
            const in_memory = segment.table != segments.table_none;
            store.lock.unlock();
            defer store.unpin(file_id);

            if (in_memory) {
                scan_active(store, file_id);
            } else {
                // The sizes stay too high. A reader or the recycler triggers the index's rebuild.
                scan_sealed(store, file_id) catch {};
            }
            return true;
        }

        /// Moves to the next segment of the current summary that may have bytes to deduct. Returns true
        /// if it has moved past the summary instead.
        fn skip_untrimmed(store: *Store) bool {
            const scan = &store.trim_scan;
            const summary = store.summaries.find(scan.generation) orelse return false;
            var trimmed = summary.unknown;
            for (scan.accounts[1 .. scan.streams_count + 1], 1..) |*account, id| {
                if (account.deducted_to >= account.log_start) continue;
                trimmed.setUnion(summary.segments_with(id, .{ .start = account.deducted_to, .end = account.log_start }));
            }
            const next = trimmed.intersectWith(summary.segments_from(scan.generation)).findFirstSet();
            scan.generation = if (next) |index| summary.generations[index] else summary.last_generation() + 1;
            return next == null;
        }

        /// Starts a pass. Returns false if no stream has a trim to deduct.
        fn begin(store: *Store) bool {
            const scan = &store.trim_scan;
            store.lock.lock();
            defer store.lock.unlock();

            scan.streams_count = store.streams.count;
            var has_work = false;
            for (store.streams.streams[1 .. scan.streams_count + 1], 1..) |*stream, id| {
                const account = &scan.accounts[id];
                if (!stream.is_live()) {
                    account.* = .{};
                    continue;
                }
                account.log_start = stream.log_start;
                account.removed = 0;
                has_work = has_work or stream.flag().bytes_stale;
            }
            if (has_work) scan.generation = 1;
            return has_work;
        }

        const chunk_runs = 512;

        /// Releases the lock between chunks so that appends can continue.
        fn scan_active(store: *Store, file_id: u32) void {
            var at: u32 = 0;
            while (true) {
                store.lock.lock();
                defer store.lock.unlock();

                const segment = &store.segments.segments[file_id];
                // The table was evicted in the meantime.
                if (segment.table == segments.table_none) return;
                const table = &store.active_index.tables[segment.table];
                const end = @min(at + chunk_runs, table.count);
                for (table.runs[at..end]) |*run| {
                    visit(store, run.stream, run.end(), run.length);
                }
                at = end;
                if (at == table.count) return;
            }
        }

        fn scan_sealed(store: *Store, file_id: u32) Store.SealedIndex.Reader.Error!void {
            const segment = &store.segments.segments[file_id];
            const generation = segment.generation;
            const entry = try Store.FdCache.acquire(store, .index, file_id, generation);
            defer Store.FdCache.release(store, entry);

            var iterator = try Store.SealedIndex.HeaderIterator.init(store, file_id, generation, entry.file.?);
            while (try iterator.next()) |header| {
                store.lock.lock();
                const needs_entries = visit_header(store, &header);
                store.lock.unlock();
                if (!needs_entries) continue;
                for (0..header.entry_count) |nth| {
                    const found = try iterator.entry(&header, @intCast(nth));
                    const base = header.first + found.base_delta;
                    store.lock.lock();
                    defer store.lock.unlock();

                    visit(store, header.stream, base + found.extent, found.length);
                }
            }
        }

        /// Handles all of a header's runs at once if possible. Returns true if each must be
        /// visited.
        fn visit_header(store: *Store, header: *const sealed.Header) bool {
            const scan = &store.trim_scan;
            if (header.stream > scan.streams_count) return false;
            const account = &scan.accounts[header.stream];
            if (header.end <= account.log_start) {
                if (header.end <= account.deducted_to) return false;
                if (header.first < account.deducted_to) return true;
                account.removed += header.bytes;
                return false;
            }
            return header.first < account.log_start and account.deducted_to < account.log_start;
        }

        fn visit(store: *Store, id: u32, end: i64, bytes: u32) void {
            if (id > store.trim_scan.streams_count) return;
            const account = &store.trim_scan.accounts[id];
            if (account.deducted_to < end and end <= account.log_start) account.removed += bytes;
        }

        fn finish(store: *Store) void {
            const scan = &store.trim_scan;
            for (scan.accounts[1 .. scan.streams_count + 1], 1..) |*account, id| {
                if (account.removed == 0 and account.deducted_to == account.log_start) continue;
                store.lock.lock();
                defer store.lock.unlock();

                const stream = store.streams.get(@intCast(id)) orelse continue;
                stream.bytes -|= account.removed;
                store.usage_scan.invalidate(id, .{ .start = account.deducted_to, .end = account.log_start });
                account.deducted_to = account.log_start;
                if (stream.log_start == account.log_start) stream.set("bytes_stale", false);
            }
        }
    };
}
