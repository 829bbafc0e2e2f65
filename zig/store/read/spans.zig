//! Lists what a stream stores, from the indexes alone. A span is a range of offsets of one epoch
//! without a gap, with its size and its highest timestamp. Retention decides from these facts.
//!
//! The runs can be anywhere in the log, so a page keeps the lowest ones: whenever it must stop, it
//! lowers its limit, and it still visits the indexes that may have runs below that.

const std = @import("std");
const limits = @import("../limits.zig");
const sealed = @import("../index/sealed.zig");
const ReadRequest = @import("tail.zig").ReadRequest;
const Status = @import("../../abi/status.zig").Status;

/// `Span` in src/contracts/log/spans.ts documents the fields.
pub const Span = extern struct {
    start: f64,
    end: f64,
    epoch: f64,
    bytes: f64,
    timestamp: f64,

    fn is_before(_: void, a: Span, b: Span) bool {
        return a.start < b.start;
    }
};

const Run = struct { epoch: u32, base: i64, end: i64, truncated_at: i64, bytes: u32, timestamp: i64 };
const not_truncated = std.math.maxInt(i64);

const Page = struct {
    query: *const ReadRequest,
    stop_timestamp: i64,
    spans: []Span,
    count: u32 = 0,
    /// The page lists every stored offset below this.
    limit: i64,
    /// The spans so far have no gap from the start of the page to this offset.
    covered_to: i64,
    runs_count: u32 = 0,
    can_extend: bool = false,

    fn is_complete(page: *const Page) bool {
        return page.covered_to >= page.limit;
    }

    fn add(page: *Page, run: Run) void {
        const start = @max(run.base, page.query.offset);
        const end = @min(run.end, run.truncated_at, page.query.limit);
        if (start >= @min(end, page.limit)) return;
        if (start <= page.covered_to) page.covered_to = @max(page.covered_to, end);
        page.runs_count += 1;
        const is_last = run.timestamp >= page.stop_timestamp or page.runs_count >= limits.span_runs_max;
        if (is_last) page.limit = @min(page.limit, end);

        // A truncation in the active index lowers the end of a run, but not its size.
        const is_whole = start == run.base and end == run.end and end < run.truncated_at;
        const span: Span = .{
            .start = @floatFromInt(start),
            .end = @floatFromInt(end),
            .epoch = @floatFromInt(run.epoch),
            .bytes = @floatFromInt(if (is_whole) run.bytes else 0),
            .timestamp = @floatFromInt(run.timestamp),
        };
        const can_join = !is_last and start > page.query.offset;
        if (can_join and page.can_extend and page.try_extend(span)) return;
        page.spans[page.count] = span;
        page.count += 1;
        page.can_extend = can_join;
        if (page.count == page.spans.len) page.drop_upper_half();
    }

    fn try_extend(page: *Page, span: Span) bool {
        const last = &page.spans[page.count - 1];
        if (last.end != span.start or last.epoch != span.epoch) return false;
        if ((last.timestamp < 0) != (span.timestamp < 0)) return false;
        if (last.bytes + span.bytes > @as(f64, @floatFromInt(page.query.bytes_max))) return false;
        const block: f64 = @floatFromInt(@as(u64, 1) << page.query.block_shift);
        if (@floor(last.start / block) != @floor(span.start / block)) return false;
        last.end = span.end;
        last.bytes += span.bytes;
        last.timestamp = @max(last.timestamp, span.timestamp);
        return true;
    }

    fn drop_upper_half(page: *Page) void {
        page.sort();
        page.count /= 2;
        const dropped_from: i64 = @trunc(page.spans[page.count].start);
        page.limit = @min(page.limit, @max(dropped_from, page.query.offset + 1));
        page.can_extend = false;
    }

    fn sort(page: *Page) void {
        std.sort.heap(Span, page.spans[0..page.count], {}, Span.is_before);
    }
};

pub fn SpansType(comptime Store: type) type {
    return struct {
        const Index = Store.SealedIndex;
        /// Runs of the active index that are visited without releasing the lock.
        const locked_runs_max = 512;

        /// Writes one page of `Span`s, ordered by their start, and sets `result.next` to its limit.
        /// Returns `busy` if runs have moved during the request, which must then be repeated.
        pub fn serve(
            store: *Store,
            query: *const ReadRequest,
            stop_timestamp: i64,
            target: []u8,
            result: *Store.Reader.Result,
        ) Status {
            const spans: [*]Span = @ptrCast(@alignCast(target.ptr));
            var page: Page = .{
                .query = query,
                .stop_timestamp = stop_timestamp,
                .spans = spans[0..@min(limits.spans_max, target.len / @sizeOf(Span))],
                .limit = query.limit,
                .covered_to = query.offset,
            };
            const status = fill(store, &page);
            if (status != .ok) return status;
            page.sort();
            result.next = page.limit;
            result.bytes = page.count * @sizeOf(Span);
            return .ok;
        }

        fn fill(store: *Store, page: *Page) Status {
            store.lock.lock();
            defer store.lock.unlock();

            const version = store.summaries.version;
            var walk: Store.Walk = .{ .store = store, .stream = page.query.stream, .offset = page.query.offset };
            while (!page.is_complete()) {
                const segment = walk.next(page.limit) orelse break;
                segment.pins += 1;
                store.lock.unlock();
                const outcome = add_sealed(store, page, segment.file_id);
                store.lock.lock();
                segment.pins -= 1;
                outcome catch |failure| {
                    segment.on_index_error(failure);
                    store.maintenance_wakeup.notify();
                    return if (failure == error.Corrupt) .corrupt else .io;
                };
            }
            const status = add_active(store, page);
            const has_moved = version != store.summaries.version;
            return if (has_moved and !page.is_complete()) .busy else status;
        }

        /// The segment must be pinned.
        fn add_sealed(store: *Store, page: *Page, file_id: u32) Index.Reader.Error!void {
            const id = page.query.stream;
            const segment = &store.segments.segments[file_id];
            const cached = try Store.FdCache.acquire(store, .index, file_id, segment.generation);
            defer Store.FdCache.release(store, cached);

            var headers = try Index.HeaderIterator.init(store, file_id, segment.generation, cached.file.?);
            try headers.seek(id);
            while (try headers.next()) |header| {
                if (header.stream != id) return;
                if (header.end <= page.query.offset or header.first >= page.limit) continue;
                // As in Kafka, batches without a timestamp are as old as their file.
                const sealed_ms = try store.io.modified_ms(cached.file.?);
                // Most streams have no truncation, and then their runs need no lock.
                const is_intact = store.visible_end(id, not_truncated, 0) > header.end;
                for (0..header.entry_count) |nth| {
                    const entry = try headers.entry(&header, @intCast(nth));
                    const base = header.first + entry.base_delta;
                    if (base >= page.limit) break;
                    const position = segment.append_position(entry.position);
                    const time = entry.max_timestamp;
                    page.add(.{
                        .epoch = header.epoch,
                        .base = base,
                        .end = base + entry.extent,
                        .truncated_at = if (is_intact) not_truncated else store.visible_end(id, not_truncated, position),
                        .bytes = entry.length,
                        .timestamp = if (time >= 0) time else sealed.Stamp.decode(time) orelse sealed_ms,
                    });
                }
            }
        }

        /// Requires the lock, and releases it now and then so that appends can continue.
        fn add_active(store: *Store, page: *Page) Status {
            const stream = store.streams.get(page.query.stream) orelse return .stale;
            var at = store.active_index.oldest(stream);
            var count: u32 = 0;
            while (at) |ref| : (at = store.active_index.next(ref)) {
                if (page.is_complete()) break;
                const position = ref.table.first_position + ref.run.position;
                page.add(.{
                    .epoch = ref.run.epoch,
                    .base = ref.run.base,
                    .end = ref.run.end(),
                    .truncated_at = store.truncations.visible_end(stream.truncations, not_truncated, position),
                    .bytes = ref.run.length,
                    .timestamp = @max(ref.run.max_timestamp, -1),
                });
                count += 1;
                if (count % locked_runs_max != 0) continue;
                const generation = ref.table.generation;
                store.lock.unlock();
                store.lock.lock();
                if (!stream.is_live()) return .stale;
                if (ref.table.generation != generation) return .busy;
            }
            return .ok;
        }
    };
}
