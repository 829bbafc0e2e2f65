//! The retention scan: a pass over all segment indexes, oldest first, including the active segment.
//! It computes each stream's retention point and deducts trimmed bytes from its size.
//!
//! The retention point is the end of the longest prefix of runs that exceed `retention.ms` or
//! `retention.bytes`. The scan only reports it. The log start offset moves when the caller trims.

const std = @import("std");
const abi = @import("../../abi/abi_types.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const sealed = @import("../index/sealed.zig");
const segments = @import("../segments.zig");
const Status = @import("../../abi/status.zig").Status;

/// Per-stream state of the scan.
const Account = extern struct {
    /// The log start offset when this pass began, and when bytes were last deducted.
    log_start: i64,
    deducted_to: i64,
    /// The retention point so far, or -1.
    due: i64,
    /// The size of the runs below it, and the oldest timestamp among them.
    due_bytes: u64 = 0,
    oldest_ms: i64 = std.math.maxInt(i64),
    /// The first offset that must be retained.
    stop: i64,
    /// Bytes still to expire to satisfy `retention.bytes`.
    excess: i64,
    removed: u64,
    /// Batches below `end` and up to `epoch` were appended by `ms`. Kept across passes.
    observed: extern struct { end: i64 = 0, ms: i64 = 0, epoch: u32 = 0 } = .{},

    /// Excludes a stream from the pass.
    const absent: Account = .{
        .log_start = 0,
        .deducted_to = 0,
        .due = -1,
        .stop = -1,
        .excess = 0,
        .removed = 0,
    };
};

pub fn RetentionType(comptime Store: type) type {
    return struct {
        const Retention = @This();

        accounts: []Account = &.{},
        started_ns: u64 = 0,
        next_ns: u64 = 0,
        now_ms: i64 = 0,
        /// When the segment being scanned was sealed, or `now_ms` if that is unknown.
        sealed_ms: i64 = 0,
        /// The next generation to scan, or 0 between passes.
        generation: u32 = 0,
        streams_count: u32 = 0,
        /// How many streams of the last pass `report` has yet to visit, and the last one that it
        /// visited. The next pass continues there, because the caller may ignore an event every time.
        unreported_count: u32 = 0,
        reported_id: u32 = 0,

        pub fn init(scan: *Retention, streams_max: u32) error{OutOfMemory}!void {
            scan.* = .{ .accounts = try memory.reserve(Account, streams_max + 1) };
        }

        pub fn deinit(scan: *Retention) void {
            memory.release(Account, scan.accounts);
        }

        /// Clears the state of a stream id that was just assigned.
        pub fn reset_stream(scan: *Retention, id: u32) void {
            scan.accounts[id] = .absent;
        }

        /// Scans one segment, or reports results. Returns false if there is nothing to do.
        pub fn step(store: *Store) bool {
            const scan = &store.retention;
            if (scan.generation == 0) {
                const now = store.io.now_ns();
                if (now < scan.next_ns) return report(store);
                scan.started_ns = now;
                scan.next_ns = now + store.options.retention_check_ns;
                if (!begin(store)) return false;
            }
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

            scan.sealed_ms = scan.now_ms;
            if (in_memory) {
                scan_active(store, file_id);
            } else {
                // Expire nothing past an unreadable index. A reader or the recycler triggers its
                // rebuild.
                scan_sealed(store, file_id) catch stop_all(scan);
            }
            return true;
        }

        /// Starts a pass. Returns false if no stream has a limit to enforce or a trim to deduct.
        fn begin(store: *Store) bool {
            const scan = &store.retention;
            store.lock.lock();
            defer store.lock.unlock();

            scan.now_ms = store.wall_ms();
            scan.streams_count = store.streams.count;
            scan.unreported_count = 0;
            var has_work = false;
            for (store.streams.streams[1 .. scan.streams_count + 1], 1..) |*stream, id| {
                const account = &scan.accounts[id];
                if (!stream.is_live()) {
                    account.* = .absent;
                    continue;
                }
                const deducted_to = account.deducted_to;
                const observed = account.observed;
                account.* = .{
                    .log_start = stream.log_start,
                    .deducted_to = deducted_to,
                    .observed = observed,
                    .due = -1,
                    .stop = std.math.maxInt(i64),
                    .excess = 0,
                    .removed = 0,
                };
                if (stream.retention_bytes >= 0 and !stream.flag().bytes_stale) {
                    const bytes: i64 = @intCast(stream.bytes);
                    account.excess = @max(0, bytes - stream.retention_bytes);
                }
                if (stream.retention_ms < 0 and account.excess == 0) account.stop = -1;
                has_work = has_work or account.stop >= 0 or stream.flag().bytes_stale;
            }
            if (has_work) scan.generation = 1;
            return has_work;
        }

        fn stop_all(scan: *Retention) void {
            for (scan.accounts[1 .. scan.streams_count + 1]) |*account| {
                account.stop = @min(account.stop, account.due);
            }
        }

        const chunk_runs = 512;

        /// Releases the lock between chunks so that appends can continue.
        fn scan_active(store: *Store, file_id: u32) void {
            var at: u32 = 0;
            while (true) {
                store.lock.lock();
                defer store.lock.unlock();

                const segment = &store.segments.segments[file_id];
                // The table was evicted in the meantime. The next pass handles the rest.
                if (segment.table == segments.table_none) return stop_all(&store.retention);
                const table = &store.active_index.tables[segment.table];
                const end = @min(at + chunk_runs, table.count);
                for (table.runs[at..end]) |*run| {
                    visit(store, run.stream, run.epoch, run.base, run);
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

            if (store.io.modified_ms(entry.file.?) catch null) |ms| store.retention.sealed_ms = ms;
            var iterator = try Store.SealedIndex.HeaderIterator.init(store, file_id, generation, entry.file.?);
            // A second iterator for the entries keeps the header block cached in the first.
            var entries = try Store.SealedIndex.HeaderIterator.init(store, file_id, generation, entry.file.?);
            while (try iterator.next()) |header| {
                store.lock.lock();
                const needs_entries = visit_header(store, &header);
                store.lock.unlock();
                if (!needs_entries) continue;
                for (0..header.entry_count) |nth| {
                    const found = try entries.entry(&header, @intCast(nth));
                    const base = header.first + found.base_delta;
                    store.lock.lock();
                    defer store.lock.unlock();

                    visit(store, header.stream, header.epoch, base, found);
                }
            }
        }

        /// Handles all of a header's runs at once if possible. Returns true if each must be
        /// visited.
        fn visit_header(store: *Store, header: *const sealed.Header) bool {
            const scan = &store.retention;
            if (header.stream > scan.streams_count) return false;
            const account = &scan.accounts[header.stream];
            if (header.end <= account.log_start) {
                if (header.end <= account.deducted_to) return false;
                if (header.first < account.deducted_to) return true;
                account.removed += header.bytes;
                return false;
            }
            if (header.first < account.log_start and account.deducted_to < account.log_start) return true;
            if (account.stop <= header.first) return false;
            if (account.excess > 0) return true;
            const stream = store.streams.get(header.stream) orelse return false;
            if (stream.retention_ms < 0) return false;
            // The first runs are visited for their timestamps.
            if (account.due >= 0 and is_expired(scan, stream.retention_ms, header.max_timestamp)) {
                account.due = @max(account.due, header.end);
                account.due_bytes += header.bytes;
                return false;
            }
            return true;
        }

        fn is_expired(scan: *const Retention, retention_ms: i64, timestamp: i64) bool {
            return retention_ms >= 0 and timestamp >= 0 and timestamp < scan.now_ms - retention_ms;
        }

        /// An upper bound on when a run was appended, by which records without a timestamp expire.
        /// Kafka uses the segment's modification time. Other partitions keep modifying our open
        /// segment, so the time at which a pass first saw the run counts as well.
        fn appended_ms(store: *Store, id: u32, epoch: u32, end: i64) i64 {
            const account = &store.retention.accounts[id];
            if (end <= account.observed.end and epoch <= account.observed.epoch) {
                return @min(account.observed.ms, store.retention.sealed_ms);
            }
            // The previous observation is needed until the runs that it expired are trimmed.
            if (account.due <= account.log_start) {
                const stream = &store.streams.streams[id];
                account.observed = .{ .end = stream.end, .ms = store.wall_ms(), .epoch = stream.epoch };
            }
            return store.retention.sealed_ms;
        }

        /// `run` is an entry of either the active or a sealed index.
        fn visit(store: *Store, id: u32, epoch: u32, base: i64, run: anytype) void {
            const end = base + run.extent;
            const bytes: u32 = run.length;
            const scan = &store.retention;
            if (id > scan.streams_count) return;
            const account = &scan.accounts[id];
            if (end <= account.log_start) {
                if (end > account.deducted_to) account.removed += bytes;
                return;
            }
            if (account.stop <= base) return;
            const stream = store.streams.get(id) orelse return;
            const is_over_size = account.excess >= bytes;
            if (is_over_size) account.excess -= bytes;
            const timestamp = if (run.max_timestamp >= 0) run.max_timestamp else @min(
                appended_ms(store, id, epoch, end),
                sealed.Stamp.decode(run.max_timestamp) orelse std.math.maxInt(i64),
            );
            if (is_over_size or is_expired(scan, stream.retention_ms, timestamp)) {
                account.due = @max(account.due, end);
                account.due_bytes += bytes;
                account.oldest_ms = @min(account.oldest_ms, timestamp);
                return;
            }
            account.stop = @min(account.stop, base);
        }

        fn finish(store: *Store) void {
            const scan = &store.retention;
            for (scan.accounts[1 .. scan.streams_count + 1], 1..) |*account, id| {
                if (account.removed == 0 and account.due < 0 and
                    account.deducted_to == account.log_start) continue;
                store.lock.lock();
                defer store.lock.unlock();

                const stream = store.streams.get(@intCast(id)) orelse continue;
                stream.bytes -|= account.removed;
                account.deducted_to = account.log_start;
                if (stream.log_start == account.log_start) stream.set("bytes_stale", false);
            }
            scan.unreported_count = scan.streams_count;
            _ = report(store);
        }

        /// Queues as many of the last pass's events as fit. Returns false if it queued none.
        fn report(store: *Store) bool {
            const scan = &store.retention;
            var has_events = false;
            while (scan.unreported_count > 0) : (scan.unreported_count -= 1) {
                const id = scan.reported_id % scan.streams_count + 1;
                const account = &scan.accounts[id];
                if (account.due >= 0) {
                    store.lock.lock();
                    defer store.lock.unlock();

                    if (store.events_count >= limits.retention_events_max) break;
                    const due = @min(account.due, account.stop);
                    if (store.streams.get(id)) |stream| if (due > stream.log_start) {
                        emit_trim_due(store, id, due);
                        has_events = true;
                    };
                }
                scan.reported_id = id;
            }
            if (has_events) store.notify();
            return has_events;
        }

        fn emit_trim_due(store: *Store, id: u32, due: i64) void {
            const account = &store.retention.accounts[id];
            store.complete(.{
                .kind = @backingInt(abi.CompletionKind.trim_due),
                .status = @backingInt(Status.ok),
                .request = 0,
                .slot = abi.slot_none,
                .stream = id,
                .bytes = std.math.lossyCast(u32, account.due_bytes),
                .first_offset = @floatFromInt(store.streams.streams[id].log_start),
                .next_offset = @floatFromInt(due),
                .position = @floatFromInt(account.oldest_ms),
                .segment = 0,
                .batches = 0,
            });
        }
    };
}
