//! Summaries of the sealed indexes, from which walk.zig selects the segments that a lookup must
//! search. A node of 4 TiB has 16,384 segments, and with 10,000 partitions the stream headers of
//! their indexes take up to 10 GB, which is too much to search or to keep in memory. The
//! maintenance thread builds the summaries from those headers. They are only in memory, so they are
//! part of no file format.
//!
//! A summary covers up to 256 adjacent segments, and lists the series of each stream. A series is a
//! set of those segments in which the stream's offsets ascend, so that a lookup can bisect it. A
//! stream normally has one. Batches that repair stores between new ones form another.
//!
//! Invariant: each run of a summarized segment is within the bounds of a series that has the segment,
//! unless the segment is marked `unknown`.
//!
//! Only the maintenance thread writes summaries, and it holds the store's lock to do so.

const std = @import("std");
const limits = @import("../limits.zig");
const segments = @import("../segments.zig");
const Bounds = @import("sealed.zig").Bounds;
const link_none = @import("../streams.zig").link_none;

const allocator = @import("../../os/memory.zig").allocator;

pub const segments_max = 256;
/// Series of one stream in one summary. Further batches make one of them unordered.
pub const stream_series_max = 16;
/// A summary has at most two series per stream on average, and this many more.
const spare_series = 256;
/// The pause after a rebuild, as a multiple of its duration.
const pause_factor = 20;

/// Indexes into `Summary.generations`.
pub const SegmentSet = std.bit_set.ArrayBitSet(u64, segments_max);

/// The offsets [start, end) of a stream.
pub const Offsets = extern struct {
    start: i64,
    end: i64 = std.math.maxInt(i64),

    pub const none: Offsets = .{ .start = 0, .end = 0 };
    pub const all: Offsets = .{ .start = 0 };

    pub fn is_empty(offsets: Offsets) bool {
        return offsets.start >= offsets.end;
    }
};

pub const Series = struct {
    segments: SegmentSet = .empty,
    /// The offsets [first, end), and the highest timestamp and epoch.
    first: i64,
    end: i64,
    max_timestamp: i64,
    epoch: u32,
    /// The first offset of the last bounds added.
    last_first: i64,
    /// The lowest epoch above `epoch` that another series has in one of these segments. The series
    /// stays below it, so in each segment, the stream's last epoch up to `epoch` is its own.
    epoch_limit: u32 = std.math.maxInt(u32),
    next: u32,
    is_ordered: bool = true,
    is_time_ordered: bool = true,

    fn is_continued_by(series: *const Series, bounds: Bounds) bool {
        return series.is_ordered and bounds.epoch >= series.epoch and bounds.epoch < series.epoch_limit and
            bounds.first >= series.last_first and bounds.end >= series.end;
    }

    fn add(series: *Series, index: u32, bounds: Bounds) void {
        series.is_ordered = series.is_continued_by(bounds);
        if (bounds.max_timestamp < series.max_timestamp) series.is_time_ordered = false;
        series.segments.set(index);
        series.first = @min(series.first, bounds.first);
        series.last_first = bounds.first;
        series.end = @max(series.end, bounds.end);
        series.max_timestamp = @max(series.max_timestamp, bounds.max_timestamp);
        series.epoch = @max(series.epoch, bounds.epoch);
    }
};

comptime {
    std.debug.assert(@sizeOf(Series) == 80);
}

pub const Summary = struct {
    /// Ascending. A segment stays listed after it has left the log.
    generations: [segments_max]u32 = undefined,
    count: u32 = 0,
    /// Segments whose index was unreadable or has been replaced. Every lookup searches them.
    unknown: SegmentSet = .empty,
    replaced_count: u32 = 0,
    /// Scratch space of the usage scan, which no other thread reads.
    changed: SegmentSet = .empty,
    /// By stream id, the start of its list in `series`.
    heads: std.ArrayList(u32) = .empty,
    series: std.ArrayList(Series) = .empty,

    fn deinit(summary: *Summary) void {
        summary.heads.deinit(allocator);
        summary.series.deinit(allocator);
    }

    pub fn last_generation(summary: *const Summary) u32 {
        return if (summary.count == 0) 0 else summary.generations[summary.count - 1];
    }

    pub fn first_series(summary: *const Summary, stream: usize) ?*Series {
        return if (stream < summary.heads.items.len) summary.follow(summary.heads.items[stream]) else null;
    }

    pub fn follow(summary: *const Summary, link: u32) ?*Series {
        return if (link == link_none) null else &summary.series.items[link];
    }

    /// Returns the segments that may have any of the offsets, apart from the `unknown` ones.
    pub fn segments_with(summary: *const Summary, stream: usize, offsets: Offsets) SegmentSet {
        var set: SegmentSet = .empty;
        var at = summary.first_series(stream);
        while (at) |series| : (at = summary.follow(series.next)) {
            if (series.first < offsets.end and series.end > offsets.start) set.setUnion(series.segments);
        }
        return set;
    }

    /// Returns the segments at or above `generation`.
    pub fn segments_from(summary: *const Summary, generation: u32) SegmentSet {
        var start: usize = 0;
        while (start < summary.count and summary.generations[start] < generation) start += 1;
        var set: SegmentSet = .empty;
        set.setRangeValue(.{ .start = start, .end = summary.count }, true);
        return set;
    }

    /// Adds to the segment at index `count`. A stream's epochs must be added in ascending order.
    fn add(summary: *Summary, bounds: Bounds) error{OutOfMemory}!void {
        const chosen = try summary.choose_series(bounds);
        chosen.add(summary.count, bounds);
        var at = summary.first_series(bounds.stream);
        while (at) |other| : (at = summary.follow(other.next)) {
            if (other == chosen or !other.segments.isSet(summary.count)) continue;
            other.epoch_limit = @min(other.epoch_limit, bounds.epoch);
        }
    }

    fn choose_series(summary: *Summary, bounds: Bounds) error{OutOfMemory}!*Series {
        var nearest: ?*Series = null;
        var count: u32 = 0;
        var at = summary.first_series(bounds.stream);
        while (at) |series| : (at = summary.follow(series.next)) {
            count += 1;
            // This gap may be what repair has yet to copy. If a series of each summary spanned it,
            // a lookup would bisect them all.
            if (series.segments.findFirstSet() == summary.count and bounds.first > series.end) continue;
            if (series.is_continued_by(bounds) and (nearest == null or series.end > nearest.?.end)) nearest = series;
        }
        if (nearest) |series| return series;
        const heads = &summary.heads;
        const is_full = count == stream_series_max or summary.series.items.len >= 2 * heads.items.len + spare_series;
        if (is_full and count > 0) return summary.first_series(bounds.stream).?;
        try heads.appendNTimes(allocator, link_none, (bounds.stream + 1) -| heads.items.len);
        try summary.series.append(allocator, .{
            .first = bounds.first,
            .last_first = bounds.first,
            .end = bounds.end,
            .max_timestamp = bounds.max_timestamp,
            .epoch = bounds.epoch,
            .next = heads.items[bounds.stream],
        });
        heads.items[bounds.stream] = @intCast(summary.series.items.len - 1);
        return summary.first_series(bounds.stream).?;
    }

    fn invalidate(summary: *Summary, generation: u32) void {
        summary.unknown.set(std.mem.findScalar(u32, summary.generations[0..summary.count], generation) orelse return);
        summary.replaced_count += 1;
    }

    fn live_count(summary: *const Summary, table: *const segments.Table) u32 {
        return table.live_from(summary.last_generation() + 1) - table.live_from(summary.generations[0]);
    }
};

pub fn SummariesType(comptime Store: type) type {
    return struct {
        const Summaries = @This();

        /// In log order. They cover every sealed segment below `end_generation`.
        list: std.ArrayList(Summary) = .empty,
        end_generation: u32 = 0,
        /// Counts replaced index files. A lookup that spans a change starts over.
        version: u64 = 0,
        /// Tests lower this.
        segments_each: u32 = segments_max,
        rebuild: ?Rebuild = null,
        rebuild_ns: u64 = 0,

        /// The summary that will replace `count` of them, from index `first` on.
        const Rebuild = struct { first: usize, count: usize, started_ns: u64, summary: Summary = .{} };

        pub fn deinit(summaries: *Summaries) void {
            for (summaries.list.items) |*summary| summary.deinit();
            summaries.list.deinit(allocator);
            if (summaries.rebuild) |*rebuild| rebuild.summary.deinit();
        }

        /// Returns the first summary that has a segment at or above `generation`.
        pub fn find(summaries: *const Summaries, generation: u32) ?*Summary {
            for (summaries.list.items) |*summary| if (summary.last_generation() >= generation) return summary;
            return null;
        }

        /// Call it before lookups can see another index for this generation. Requires the lock.
        pub fn invalidate(summaries: *Summaries, generation: u32) void {
            summaries.version += 1;
            if (summaries.find(generation)) |summary| summary.invalidate(generation);
            if (summaries.rebuild) |*rebuild| rebuild.summary.invalidate(generation);
        }

        /// Bytes of memory in use.
        pub fn size(summaries: *const Summaries) u64 {
            var bytes: u64 = 0;
            for (summaries.list.items) |*summary| {
                bytes += @sizeOf(Summary) + summary.heads.items.len * @sizeOf(u32) + summary.series.items.len * @sizeOf(Series);
            }
            return bytes;
        }

        /// Summarizes one segment. Returns false if there is nothing to do.
        pub fn step(store: *Store) bool {
            store.lock.lock();
            defer store.lock.unlock();

            const rebuild = if (store.summaries.rebuild) |*rebuild| rebuild else return extend(store) or begin_rebuild(store);
            const old = store.summaries.list.items[rebuild.first..][0..rebuild.count];
            const next = store.segments.next_evicted(@max(old[0].generations[0], rebuild.summary.last_generation() + 1));
            if (next != null and next.?.generation <= old[old.len - 1].last_generation()) {
                add_segment(store, &rebuild.summary, next.?);
            } else finish_rebuild(store, rebuild);
            return true;
        }

        fn extend(store: *Store) bool {
            const summaries = &store.summaries;
            const segment = store.segments.next_evicted(summaries.end_generation) orelse return false;
            // After a start, both read every index. In lockstep, they read it from the disk once.
            if (Store.UsageScan.is_about_to_measure(store, segment)) return false;
            const list = &summaries.list;
            if (list.items.len == 0 or list.items[list.items.len - 1].count >= summaries.segments_each) {
                if (summaries.size() >= store.options.summary_bytes) return false;
                list.append(allocator, .{}) catch return false;
            }
            add_segment(store, &list.items[list.items.len - 1], segment);
            summaries.end_generation = segment.generation + 1;
            return true;
        }

        /// Releases the lock while it reads.
        fn add_segment(store: *Store, summary: *Summary, segment: *segments.Segment) void {
            store.lock.unlock();
            const result = read_index(store, summary, segment);
            store.lock.lock();
            result catch |failure| {
                segment.on_index_error(failure);
                summary.unknown.set(summary.count);
            };
            summary.generations[summary.count] = segment.generation;
            summary.count += 1;
        }

        fn read_index(store: *Store, summary: *Summary, segment: *const segments.Segment) !void {
            const cached = try Store.FdCache.acquire(store, .index, segment.file_id, segment.generation);
            defer Store.FdCache.release(store, cached);

            var headers = try Store.SealedIndex.HeaderIterator.init(store, segment.file_id, segment.generation, cached.file.?);
            while (try headers.next_bounds()) |bounds| {
                store.lock.lock();
                defer store.lock.unlock();

                try summary.add(bounds);
            }
        }

        /// Chooses the summary with the most replaced segments, or neighbors that now fit into one.
        fn begin_rebuild(store: *Store) bool {
            const summaries = &store.summaries;
            const now = store.io.now_ns();
            if (now < summaries.rebuild_ns) return false;
            summaries.rebuild_ns = now + @min(store.options.retention_check_ns, limits.usage_scan_interval_ns);
            var best_gain: u32 = 0;
            for (summaries.list.items, 0..) |*summary, first| {
                var live_count = summary.live_count(&store.segments);
                var count: u32 = 1;
                if (live_count > 0) for (summaries.list.items[first + 1 ..]) |*following| {
                    live_count += following.live_count(&store.segments);
                    if (live_count > summaries.segments_each) break;
                    count += 1;
                };
                const gain = if (live_count == 0 or count > 1) segments_max else summary.replaced_count;
                if (gain <= best_gain) continue;
                best_gain = gain;
                summaries.rebuild = .{ .first = first, .count = count, .started_ns = now };
            }
            return best_gain > 0;
        }

        fn finish_rebuild(store: *Store, rebuild: *const Rebuild) void {
            const summaries = &store.summaries;
            for (summaries.list.items[rebuild.first..][0..rebuild.count]) |*old| old.deinit();
            const new: []const Summary = if (rebuild.summary.count == 0) &.{} else (&rebuild.summary)[0..1];
            summaries.list.replaceRangeAssumeCapacity(rebuild.first, rebuild.count, new);
            const now = store.io.now_ns();
            summaries.rebuild_ns = @max(summaries.rebuild_ns, now + pause_factor * (now - rebuild.started_ns));
            summaries.rebuild = null;
        }
    };
}
