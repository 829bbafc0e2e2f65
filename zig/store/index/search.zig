//! Finds a cursor's next chunk, first in the active index and then in the sealed indexes.
//!
//! At or above a stream's `ordered_from`, log order equals offset order, so the first match is the
//! result. Below it, the lowest offset wins among the segments that walk.zig selects. If a batch is
//! stored twice, either frame will do. While a cursor retries a batch that it could not read, the
//! latest frame that it has not tried wins.

const std = @import("std");
const assert = std.debug.assert;
const active = @import("active.zig");
const limits = @import("../limits.zig");
const sealed = @import("sealed.zig");
const streams = @import("../streams.zig");
const tail = @import("../read/tail.zig");
const Chunk = @import("../read/cursor.zig").Chunk;

const timestamp_any = std.math.minInt(i64);

/// Remembers the sealed segment where a read ended, so the next sequential read starts there.
pub const ReadHints = struct {
    const Hint = struct { stream: u32 = 0, generation: u32 = 0, offset: i64 = 0 };

    read_hints: [limits.read_hints_max]Hint = @splat(.{}),

    fn of(read_hints: *ReadHints, stream: u32, offset: i64) *Hint {
        const mixed = (@as(u64, stream) << 32 ^ @as(u64, @bitCast(offset))) *% 0x9e3779b97f4a7c15;
        return &read_hints.read_hints[(mixed >> 40) % limits.read_hints_max];
    }

    pub fn remember(read_hints: *ReadHints, stream: u32, offset: i64, generation: u32) void {
        read_hints.of(stream, offset).* = .{
            .stream = stream,
            .offset = offset,
            .generation = generation,
        };
    }

    pub fn find(read_hints: *ReadHints, stream: u32, offset: i64) ?u32 {
        const hint = read_hints.of(stream, offset);
        return if (hint.stream == stream and hint.offset == offset) hint.generation else null;
    }
};

pub fn SearchType(comptime Store: type) type {
    return struct {
        const Cursor = Store.Reader.Cursor;
        const Plan = enum { chunk, finished, search };

        /// Searches only the active index. Requires the lock.
        pub fn plan(cursor: *Cursor) Plan {
            const store = cursor.store;
            const stream = store.streams.get(cursor.query.stream) orelse return finish(cursor, .stale);
            var query = cursor.query;
            query.offset = cursor.next_offset;
            switch (tail.range_of(stream, &query)) {
                .trimmed => return finish(cursor, .out_of_range),
                .empty => return finish(cursor, .empty),
                .past_end => return finish_not_found(cursor, stream),
                .inside => {},
            }
            if (cursor.is_retrying()) return .search;
            if (!stream.is_ordered(cursor.next_offset)) {
                if (cursor.minimum_timestamp != timestamp_any) return .search;
                const containing = Store.Tail.find_containing(store, stream, query.epoch, cursor.next_offset) orelse
                    return .search;
                cursor.select_run(stream, containing);
                return .chunk;
            }
            const floor = store.active_index.floor(stream, cursor.next_offset) orelse return .search;
            // Older segments end at or before the start of this run.
            const first = if (cursor.minimum_timestamp == timestamp_any)
                memory_from(cursor, floor)
            else
                memory_best(cursor, stream);
            const found = first orelse return finish_not_found(cursor, stream);
            if (found.run.base > cursor.next_offset) {
                if (fail_if_corrupt(cursor, found.run.base)) return .finished;
            }
            cursor.select_run(stream, found);
            return .chunk;
        }

        /// Whether the run has the queried epoch, and untruncated offsets that the cursor has not passed.
        fn matches(cursor: *const Cursor, ref: active.RunRef) bool {
            if (cursor.query.epoch != 0 and ref.run.epoch != cursor.query.epoch) return false;
            const stream = cursor.store.streams.get(cursor.query.stream).?;
            return Store.Tail.visible_end(cursor.store, stream, ref) > @max(ref.run.base, cursor.next_offset);
        }

        fn is_untried(cursor: *const Cursor, ref: active.RunRef) bool {
            const retry = &cursor.retry.?;
            return ref.run.epoch == retry.epoch and ref.table.first_position + ref.run.position < retry.before and matches(cursor, ref);
        }

        fn finish(cursor: *Cursor, outcome: Cursor.Outcome) Plan {
            cursor.finish(outcome);
            return .finished;
        }

        /// Fails the cursor and returns true if corruption may explain the gap before `next`.
        fn fail_if_corrupt(cursor: *Cursor, next: i64) bool {
            // Runs skipped by the timestamp filter are not a gap.
            if (cursor.minimum_timestamp != timestamp_any) return false;
            const range = cursor.store.corruption.covers(cursor.query.stream, cursor.next_offset) orelse
                return false;
            cursor.finish_corrupt(range, @min(next, range.end_offset));
            // `pyralog recover` takes what it can read now.
            const may_return = cursor.store.corruption.may_return(cursor.query.stream) and !cursor.store.options.is_overlay;
            if (may_return and cursor.next_offset < next) cursor.outcome = .io_error;
            return true;
        }

        /// Finishes a cursor that found nothing at or after its offset.
        fn finish_not_found(cursor: *Cursor, stream: *const streams.Stream) Plan {
            if (fail_if_corrupt(cursor, stream.end)) return .finished;
            return finish(cursor, .absent);
        }

        /// Returns the first matching run from `start` on. The stream must be ordered there.
        fn memory_from(cursor: *const Cursor, start: ?active.RunRef) ?active.RunRef {
            var at = start;
            while (at) |ref| : (at = cursor.store.active_index.next(ref)) {
                if (matches(cursor, ref)) return ref;
            }
            return null;
        }

        /// Returns the matching in-memory run with the lowest offset, preferring the newer on a
        /// tie.
        fn memory_best(cursor: *const Cursor, stream: *const streams.Stream) ?active.RunRef {
            const index = &cursor.store.active_index;
            if (cursor.is_retrying()) return index.find_containing(stream, cursor.next_offset, cursor, is_untried);
            if (cursor.minimum_timestamp != timestamp_any) {
                return index.find_by_timestamp(stream, cursor.next_offset, cursor.minimum_timestamp, cursor, matches);
            }
            if (stream.is_ordered(cursor.next_offset)) return memory_from(cursor, index.oldest(stream));
            return memory_next(cursor, stream);
        }

        fn memory_next(cursor: *const Cursor, stream: *const streams.Stream) ?active.RunRef {
            const store = cursor.store;
            const epoch = cursor.query.epoch;
            var offset = cursor.next_offset;
            while (true) {
                if (Store.Tail.find_containing(store, stream, epoch, offset)) |found| return found;
                // The run at this offset, if any, is truncated or belongs to another epoch.
                offset = store.active_index.next_base(stream, offset) orelse return null;
            }
        }

        const Scan = struct {
            cursor: *Cursor,
            is_ordered: bool,
            /// `Summaries.version` and `Summaries.end_generation` when the search began.
            version: u64,
            unsummarized_from: u32,
            /// The search may miss runs at or above this offset.
            limit: i64,
            best: ?Chunk = null,
            best_key: i64 = std.math.maxInt(i64),
            best_pinned: bool = false,

            fn needs_latest(scan: *const Scan) bool {
                return scan.cursor.is_retrying();
            }

            fn is_exact(scan: *const Scan) bool {
                return scan.best_key == scan.cursor.next_offset;
            }
        };

        /// Searches all indexes. The caller must not hold the lock. Returns true if `cursor.chunk`
        /// is set and pinned and must be read from its file.
        pub fn run(cursor: *Cursor) bool {
            const store = cursor.store;
            while (true) {
                store.lock.lock();
                const stream = store.streams.get(cursor.query.stream) orelse {
                    store.lock.unlock();
                    cursor.finish(.stale);
                    return false;
                };
                // A corrupt range is reported up to the next run, wherever that is.
                const may_be_corrupt = store.corruption.covers(cursor.query.stream, cursor.next_offset) != null;
                var scan: Scan = .{
                    .cursor = cursor,
                    .is_ordered = stream.is_ordered(cursor.next_offset) and !cursor.is_retrying(),
                    .version = store.summaries.version,
                    .unsummarized_from = store.summaries.end_generation,
                    .limit = if (may_be_corrupt) std.math.maxInt(i64) else cursor.query.limit,
                };
                if (cursor.is_retrying()) scan.limit = cursor.next_offset + 1;
                if (memory_best(cursor, stream)) |ref| {
                    cursor.select_run(stream, ref);
                    scan.best = cursor.chunk;
                    scan.best_key = @max(cursor.chunk.?.base, cursor.next_offset);
                    cursor.chunk = null;
                }
                const nearer_start = cursor.next_offset - stream.log_start < stream.end - cursor.next_offset;
                const hint = if (!cursor.is_retrying())
                    store.read_hints.find(cursor.query.stream, cursor.next_offset)
                else
                    null;
                store.lock.unlock();
                search_sealed(&scan, hint, nearer_start) catch return false;
                switch (accept_best(&scan)) {
                    .done => return cursor.pinned,
                    .retry => {},
                    .unreadable => {
                        cursor.finish_unreadable();
                        return false;
                    },
                }
            }
        }

        /// An index is unreadable, and the cursor has its outcome.
        const Error = error{Unreadable};

        fn search_sealed(scan: *Scan, hint: ?u32, is_nearer_start: bool) Error!void {
            if (scan.is_exact()) return;
            var end: u32 = std.math.maxInt(u32);
            if (hint) |start| {
                // Most of a backfilled stream is still in order.
                try search_forward(scan, .{ .hint = start, .end = end });
                if (scan.is_ordered or scan.is_exact()) return;
                end = start;
            }
            // Shortly after a start, most segments have no summary, and most reads are of recent ones.
            if (scan.cursor.minimum_timestamp == timestamp_any and !(scan.is_ordered and is_nearer_start)) {
                while (pin_unsummarized_below(scan, end)) |file_id| {
                    end = scan.cursor.store.segments.segments[file_id].generation;
                    const result = try search_segment(scan, file_id);
                    if (scan.is_exact() or (scan.is_ordered and result.all_below())) return;
                }
            }
            try search_forward(scan, .{ .end = end });
        }

        /// Searches the generations from `hint` to before `end`, oldest first.
        fn search_forward(scan: *Scan, range: struct { hint: ?u32 = null, end: u32 }) Error!void {
            const cursor = scan.cursor;
            var walk: Store.Walk = .{
                .store = cursor.store,
                .stream = cursor.query.stream,
                .offset = cursor.next_offset,
                .minimum_timestamp = if (cursor.is_retrying()) timestamp_any else cursor.minimum_timestamp,
                .generation = range.hint orelse 0,
                // A sequential read continues in the same segment or in the stream's next one.
                .linear_count = if (range.hint == null) 0 else 2,
            };
            while (pin_next(scan, &walk, range.end)) |file_id| {
                const result = try search_segment(scan, file_id);
                if (scan.is_ordered and result.found != null) return;
                if (scan.is_exact() and !scan.needs_latest()) return;
            }
        }

        fn pin_next(scan: *Scan, walk: *Store.Walk, end: u32) ?u32 {
            walk.store.lock.lock();
            defer walk.store.lock.unlock();

            const limit = @min(scan.limit, scan.best_key +| @intFromBool(scan.needs_latest()));
            const segment = walk.next(limit) orelse return null;
            if (segment.generation >= end) return null;
            segment.pins += 1;
            return segment.file_id;
        }

        fn pin_unsummarized_below(scan: *Scan, generation: u32) ?u32 {
            const store = scan.cursor.store;
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            var nth = table.live_from(generation);
            while (nth > 0) : (nth -= 1) {
                const segment = &table.segments[table.live[nth - 1]];
                if (segment.generation < scan.unsummarized_from) break;
                if (!segment.is_evicted()) continue;
                segment.pins += 1;
                return segment.file_id;
            }
            return null;
        }

        /// Searches one pinned segment, and keeps the pin only if it has the best match so far.
        fn search_segment(scan: *Scan, file_id: u32) Error!sealed.Result {
            const cursor = scan.cursor;
            const store = cursor.store;
            const segment = &store.segments.segments[file_id];
            if (cursor.next_offset > cursor.query.offset) cursor.search_count += 1;
            const result = Store.SealedIndex.find(store, file_id, segment.generation, .{
                .stream = cursor.query.stream,
                .offset = cursor.next_offset,
                .minimum_timestamp = if (cursor.is_retrying()) timestamp_any else cursor.minimum_timestamp,
                .epoch = if (cursor.is_retrying()) cursor.retry.?.epoch else cursor.query.epoch,
                .before = if (cursor.is_retrying()) cursor.retry.?.before -| segment.first_position else std.math.maxInt(u64),
                .bytes_max = cursor.joined_bytes_max(),
            }) catch |failure| {
                if (scan.best_pinned) store.unpin(scan.best.?.file_id);
                fail_on_index_error(cursor, file_id, failure);
                store.unpin(file_id);
                return error.Unreadable;
            };
            const found = result.found orelse {
                store.unpin(file_id);
                return result;
            };
            if (found.key > scan.best_key or (found.key == scan.best_key and segment.generation <= scan.best.?.generation)) {
                store.unpin(file_id);
                return result;
            }
            if (scan.best_pinned) store.unpin(scan.best.?.file_id);
            scan.best = .{
                .file_id = file_id,
                .generation = segment.generation,
                .first_position = segment.first_position,
                .offset = found.position,
                .length = found.length,
                .epoch = found.epoch,
                .base = found.base,
                .end = found.end,
                .visible_end = found.visible_end,
            };
            scan.best_key = found.key;
            scan.best_pinned = true;
            return result;
        }

        fn fail_on_index_error(cursor: *Cursor, file_id: u32, failure: anyerror) void {
            const store = cursor.store;
            store.lock.lock();
            defer store.lock.unlock();

            const segment = &store.segments.segments[file_id];
            segment.on_index_error(failure);
            const end = if (store.streams.get(cursor.query.stream)) |stream| stream.end else 0;
            cursor.finish_corrupt(.{
                .position = segment.first_position,
                .end = segment.end_position(),
                .end_offset = end,
                .stream = cursor.query.stream,
                .segment = file_id,
            }, end);
            cursor.corruption.file = .index;
            if (failure != error.Corrupt) cursor.outcome = .io_error;
            store.maintenance_wakeup.notify();
        }

        /// Hands the best chunk to the cursor, or requests a retry if its segment was recycled.
        fn accept_best(scan: *Scan) enum { done, retry, unreadable } {
            const cursor = scan.cursor;
            const store = cursor.store;
            store.lock.lock();
            defer store.lock.unlock();

            // A merge may have moved the batch to a generation that the search had already passed.
            // Without a chunk, the cursor starts over.
            if (scan.version != store.summaries.version) {
                if (scan.best_pinned) store.segments.segments[scan.best.?.file_id].pins -= 1;
                return .done;
            }
            if (cursor.is_retrying() and !scan.is_exact()) {
                if (scan.best_pinned) store.segments.segments[scan.best.?.file_id].pins -= 1;
                const retry = cursor.retry.?;
                if (retry.before != std.math.maxInt(u64) and retry.version == scan.version) return .unreadable;
                // The batch was deleted or moved in the meantime.
                cursor.retry = null;
                return .done;
            }
            if (cursor.is_retrying() and cursor.retry.?.before == std.math.maxInt(u64)) cursor.retry.?.version = scan.version;
            const chunk = scan.best orelse {
                if (store.streams.get(cursor.query.stream)) |stream| {
                    _ = finish_not_found(cursor, stream);
                } else {
                    cursor.finish(.stale);
                }
                return .done;
            };
            const segment = &store.segments.segments[chunk.file_id];
            if (!scan.best_pinned and segment.generation != chunk.generation) return .retry;
            if (scan.best_key > cursor.next_offset and fail_if_corrupt(cursor, scan.best_key)) {
                if (scan.best_pinned) segment.pins -= 1;
                return .done;
            }
            if (!scan.best_pinned) {
                switch (segment.state) {
                    .open, .closed, .sealed => {},
                    else => return .retry,
                }
                cursor.chunk = chunk;
                if (segment.ring_cursor) |start| {
                    cursor.chunk.?.in_ring = store.ring.contains(start + chunk.offset);
                }
                if (cursor.chunk.?.in_ring) {
                    cursor.copy_from_ring();
                    return .done;
                }
                segment.pins += 1;
            }
            cursor.chunk = chunk;
            cursor.pinned = true;
            return .done;
        }
    };
}
