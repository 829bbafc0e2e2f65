//! The usage scan reads the index of every sealed segment and records how much of the segment is
//! live. The results are estimates for metrics and for merge_policy.zig. A merge decides for itself
//! what to copy.

const std = @import("std");
const limits = @import("../limits.zig");
const sealed = @import("../index/sealed.zig");
const segments = @import("../segments.zig");

/// The pause between passes is at least this many times the duration of a pass.
const pause_factor = 50;
/// How often a log that does not change is scanned. Retention settings and the time still change.
const idle_interval_ns: u64 = std.time.ns_per_min;
/// Data that retention deletes within this time is not worth copying.
const expiry_horizon_ms: i64 = std.time.ms_per_hour;
/// The same for a size limit that the stream reaches within this many segments.
const expiry_horizon_segments = 16;
/// Sorting fewer pieces of a stream gains too little.
const scattered_pieces_min = 3;
const sampled_runs_max = 64;

pub fn UsageScanType(comptime Store: type) type {
    return struct {
        const Iterator = Store.SealedIndex.HeaderIterator;
        const Error = Store.SealedIndex.Reader.Error;

        /// The next generation to scan, or 0 between passes.
        generation: u32 = 0,
        spent_ns: u64 = 0,
        finished_ns: u64 = 0,
        /// The log tail when the last pass began. Cleared to request another pass.
        tail_seen: u64 = 0,

        /// Scans one segment. Returns false if no pass is due.
        pub fn step(store: *Store) bool {
            const scan = &store.usage_scan;
            const now = store.io.now_ns();
            if (scan.generation == 0) {
                const tail = store.staged.load(.acquire);
                const interval_ns = if (tail == scan.tail_seen)
                    idle_interval_ns
                else
                    @min(store.options.retention_check_ns, limits.usage_scan_interval_ns);
                if (now < scan.finished_ns + @max(interval_ns, pause_factor * scan.spent_ns)) return false;
                scan.* = .{ .generation = 1, .tail_seen = tail };
            }
            const segment = next_sealed(store) orelse {
                scan.generation = 0;
                scan.finished_ns = now;
                store.merge.may_have_work = true;
                store.erasure.inherited_ms = segments.never_ms;
                Store.Recycle.release_obsolete(store);
                return true;
            };
            scan.generation = segment.generation + 1;
            update(store, segment);
            scan.spent_ns += store.io.now_ns() - now;
            return true;
        }

        /// Whether the first pass has yet to reach the segment. Requires the lock.
        pub fn is_about_to_measure(store: *const Store, segment: *const segments.Segment) bool {
            const scan = &store.usage_scan;
            if (store.options.merge_bytes_per_s == 0 or segment.usage != null) return false;
            return scan.finished_ns == 0 and scan.generation <= segment.generation;
        }

        fn next_sealed(store: *Store) ?*segments.Segment {
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            for (table.live[table.live_from(store.usage_scan.generation)..table.live_count]) |file_id| {
                if (table.segments[file_id].state == .sealed) return &table.segments[file_id];
            }
            return null;
        }

        /// Measures a sealed segment. If its index is unreadable, its usage becomes unknown.
        pub fn update(store: *Store, segment: *segments.Segment) void {
            const tail = store.staged.load(.acquire);
            store.lock.lock();
            const serial = store.unowned.serial;
            store.lock.unlock();
            const result = measure(store, segment);
            store.lock.lock();
            defer store.lock.unlock();

            const usage = result catch |failure| {
                if (failure == error.Corrupt) segment.index_corrupt = true;
                segment.usage = null;
                return;
            };
            segment.usage = usage;
            if (usage.unowned == 0) segment.owned_through = serial;
            segment.erase_at_ms = @min(segment.erase_at_ms, usage.erase_at_ms);
            // A corrupt range may contain frames that the index does not list.
            const is_intact = store.corruption.count_within(segment.first_position, segment.end_position()) == 0;
            if (is_intact and !usage.has_obsolete) segment.clean_through = tail - 1;
        }

        fn measure(store: *Store, segment: *const segments.Segment) Error!segments.Usage {
            const file = try Store.FdCache.acquire(store, .index, segment.file_id, segment.generation);
            defer Store.FdCache.release(store, file);

            var headers = try Iterator.init(store, segment.file_id, segment.generation, file.file.?);
            var entries = headers;
            var usage: segments.Usage = .{};
            var batch_bytes: u32 = 0;
            while (try headers.next()) |header| {
                batch_bytes += header.bytes;
                try add_stream(store, segment, &entries, &header, &usage);
            }
            // Merging a merged segment again would keep its headers and producer snapshots.
            usage.reclaimable = (if (segment.is_merged()) batch_bytes else segment.allocated()) -| usage.live;
            return usage;
        }

        fn add_stream(
            store: *Store,
            segment: *const segments.Segment,
            entries: *Iterator,
            header: *const sealed.Header,
            usage: *segments.Usage,
        ) Error!void {
            const stream = store.copy_stream(header.stream) orelse {
                usage.has_obsolete = true;
                return add_dead(store, header.stream, usage);
            };
            // A truncation shortens a run in the active index. In a segment that was indexed there,
            // truncated frames may therefore follow a run that ends exactly at the truncation.
            const reach = header.end + @intFromBool(!segment.is_merged());
            const is_truncated = store.visible_end(header.stream, reach, segment.append_position(0)) < reach;
            if (is_truncated) usage.has_obsolete = true;
            const is_trimmed = header.first < stream.log_start;
            if (is_trimmed or is_truncated) add_dead(store, header.stream, usage);
            if (header.end > store.trim_scan.accounts[header.stream].deducted_to) usage.listed_runs += header.entry_count;
            if (header.end <= stream.log_start) return;

            var live = header.bytes;
            usage.runs += header.entry_count;
            var rule = store.find_rule(header.stream, header.first, header.end);
            if (rule != null and rule.?.serial <= segment.owned_through) rule = null;
            const unowned_before = usage.unowned;
            if (is_trimmed or is_truncated or rule != null) for (0..header.entry_count) |nth| {
                const entry = try entries.entry(header, @intCast(nth));
                const base = header.first + entry.base_delta;
                var end = base + entry.extent;
                if (is_truncated) end = store.visible_end(header.stream, end, segment.append_position(entry.position));
                if (end > @max(base, stream.log_start)) {
                    // The index has only the first base offset of a run, which stands for the rest.
                    if (rule == null or !rule.?.is_unowned(base)) continue;
                    usage.unowned += entry.length;
                }
                live -= entry.length;
                usage.runs -= 1;
            };
            usage.live += live;
            if (usage.unowned > unowned_before) add_dead(store, header.stream, usage);

            const has_limit = stream.retention_ms >= 0 or stream.retention_bytes >= 0;
            const expires_soon = stream.retention_ms >= 0 and header.max_timestamp >= 0 and
                header.max_timestamp +| stream.retention_ms < store.wall_ms() + expiry_horizon_ms;
            const is_short = stream.retention_bytes >= 0 and stream.retention_bytes < @as(i64, live) * expiry_horizon_segments;
            if (expires_soon or (has_limit and is_trimmed)) {
                usage.expiring += live;
            } else if (!segment.is_merged() and !is_short) {
                usage.extra_reads += try count_extra_reads(store, entries, header);
            }
        }

        fn add_dead(store: *Store, id: u32, usage: *segments.Usage) void {
            store.lock.lock();
            defer store.lock.unlock();

            usage.erase_at_ms = @min(usage.erase_at_ms, Store.Erasure.deadline_of(store, id));
        }

        /// Estimates the reads that sorting would save. It is 0 if the pieces are large enough.
        fn count_extra_reads(store: *const Store, entries: *Iterator, header: *const sealed.Header) Error!u32 {
            const large_bytes = @min(limits.efficient_read_bytes, store.options.segment_bytes / 16);
            if (header.entry_count < scattered_pieces_min or header.bytes / header.entry_count >= large_bytes) return 0;
            const sampled_count: u32 = @min(header.entry_count, sampled_runs_max);
            var pieces: u32 = 0;
            var bytes: u32 = 0;
            var previous_end: u32 = 0;
            for (0..sampled_count) |nth| {
                const entry = try entries.entry(header, @intCast(nth));
                // A small gap, such as a mark frame, costs a reader little.
                if (entry.position -% previous_end > entry.length) pieces += 1;
                previous_end = entry.position + entry.length;
                bytes += entry.length;
            }
            if (pieces < scattered_pieces_min or bytes / pieces >= large_bytes) return 0;
            return pieces * header.entry_count / sampled_count - 1;
        }
    };
}
