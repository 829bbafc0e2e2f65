//! The usage scan reads the indexes of sealed segments and records how much of each segment is live.
//! The results are estimates for metrics and for merge_policy.zig. A merge decides for itself what to
//! copy.
//!
//! Only the first pass reads every index. Later ones use the summaries to select the segments that
//! may have offsets which were passed to `invalidate`.
//!
//! Invariant: a pass skips a segment only if no change before the pass has affected its usage.
//! Otherwise `clean_through` would release a truncation or a stream id that still applies.

const std = @import("std");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const sealed = @import("../index/sealed.zig");
const segments = @import("../segments.zig");
const Offsets = @import("../index/summary.zig").Offsets;

/// The pause between passes is this many times the duration of a pass, up to a limit. It always lasts
/// as long as the pass, which blocks merges.
const pause_factor = 50;
const pause_ns_max: u64 = 30 * std.time.ns_per_s;
/// How often a log that does not change is scanned. Its batches still approach their expiry.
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
        const UsageScan = @This();
        const Iterator = Store.SealedIndex.HeaderIterator;
        const Error = Store.SealedIndex.Reader.Error;

        /// The next generation to scan, or 0 between passes.
        generation: u32 = 0,
        spent_ns: u64 = 0,
        finished_ns: u64 = 0,
        /// The log tail when the last pass began. Cleared to request another pass.
        tail_seen: u64 = 0,
        /// The same, but never cleared. The pass covers all state frames before it.
        pass_tail: u64 = 0,
        /// By stream id, the offsets that have changed since then, and whether there are any.
        /// Guarded by the store's lock.
        changed: []Offsets = &.{},
        has_changes: bool = false,

        pub fn init(scan: *UsageScan, streams_max: u32) error{OutOfMemory}!void {
            scan.* = .{ .changed = try memory.reserve(Offsets, streams_max + 1) };
        }

        pub fn deinit(scan: *UsageScan) void {
            memory.release(Offsets, scan.changed);
        }

        /// Makes the next pass measure the segments that have these offsets. Requires the lock.
        pub fn invalidate(scan: *UsageScan, id: usize, offsets: Offsets) void {
            if (offsets.is_empty()) return;
            const old = if (scan.changed[id].is_empty()) offsets else scan.changed[id];
            // A run that ends exactly at a truncation is affected too (see `add_stream`).
            scan.changed[id] = .{ .start = @min(old.start, offsets.start -| 1), .end = @max(old.end, offsets.end) };
            scan.has_changes = true;
        }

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
                const pause_ns = @max(interval_ns, scan.spent_ns, @min(pause_factor * scan.spent_ns, pause_ns_max));
                if (now < scan.finished_ns + pause_ns) return false;
                scan.generation = 1;
                scan.spent_ns = 0;
                scan.tail_seen = tail;
                scan.pass_tail = tail;
                mark_stale(store);
            }
            const segment = next_stale(store) orelse {
                scan.generation = 0;
                scan.finished_ns = now;
                store.merge.may_have_work = true;
                store.erasure.inherited_ms = segments.never_ms;
                Store.Recycle.release_obsolete(store);
                return true;
            };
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

        /// Turns the changed offsets into stale segments.
        fn mark_stale(store: *Store) void {
            const scan = &store.usage_scan;
            store.lock.lock();
            defer store.lock.unlock();

            if (!scan.has_changes) return;
            scan.has_changes = false;
            const summaries = store.summaries.list.items;
            for (summaries) |*summary| summary.changed = summary.unknown;
            for (scan.changed[0 .. store.streams.count + 1], 0..) |*changed, id| {
                const offsets = changed.*;
                if (offsets.is_empty()) continue;
                changed.* = .none;
                store.lock.unlock();
                defer store.lock.lock();

                for (summaries) |*summary| summary.changed.setUnion(summary.segments_with(id, offsets));
            }
            const table = &store.segments;
            for (summaries) |*summary| {
                var indexes = summary.changed.iterator(.{});
                while (indexes.next()) |index| {
                    table.segments[table.by_generation(summary.generations[index]) orelse continue].is_usage_stale = true;
                }
            }
            for (table.live[table.live_from(store.summaries.end_generation)..table.live_count]) |file_id| {
                table.segments[file_id].is_usage_stale = true;
            }
        }

        /// Continues the pass up to a segment that must be measured.
        fn next_stale(store: *Store) ?*segments.Segment {
            const scan = &store.usage_scan;
            const table = &store.segments;
            const now_ms = store.wall_ms();
            // Other threads only append to the live list.
            store.lock.lock();
            const remaining = table.live[table.live_from(scan.generation)..table.live_count];
            store.lock.unlock();
            for (remaining) |file_id| {
                store.lock.lock();
                defer store.lock.unlock();

                const segment = &table.segments[file_id];
                if (segment.state != .sealed) continue;
                scan.generation = segment.generation + 1;
                const usage = segment.usage orelse return segment;
                if (segment.is_usage_stale or now_ms < usage.valid_from_ms or now_ms > usage.valid_through_ms) return segment;
                advance_clean(store, segment, scan.pass_tail);
            }
            return null;
        }

        /// The segment's usage must reflect the state frames before `tail`. Requires the lock.
        fn advance_clean(store: *const Store, segment: *segments.Segment, tail: u64) void {
            // A corrupt range may contain frames that the index does not list.
            const is_intact = store.corruption.count_within(segment.first_position, segment.end_position()) == 0;
            if (is_intact and !segment.usage.?.has_obsolete) segment.clean_through = @max(segment.clean_through, tail -| 1);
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
                segment.on_index_error(failure);
                segment.usage = null;
                return;
            };
            segment.usage = usage;
            segment.is_usage_stale = false;
            if (usage.unowned == 0) segment.owned_through = serial;
            segment.erase_at_ms = @min(segment.erase_at_ms, usage.erase_at_ms);
            advance_clean(store, segment, tail);
        }

        pub fn measure(store: *Store, segment: *const segments.Segment) Error!segments.Usage {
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
                usage.observe_time(.{ .now_ms = store.wall_ms(), .limit_ms = (header.max_timestamp +| stream.retention_ms) - expiry_horizon_ms });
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
