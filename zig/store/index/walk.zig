//! Iterates, in log order, over the segments outside the active index that may have the runs which a
//! lookup needs. It bisects each series (summary.zig) for the first such segment, and leaves the
//! series once its offsets pass the lookup's limit. Segments without a summary are all visited.
//!
//! The result is complete only if `Summaries.version` is the same before and after.

const std = @import("std");
const summary_module = @import("summary.zig");
const Bounds = @import("sealed.zig").Bounds;
const Segment = @import("../segments.zig").Segment;
const SegmentSet = summary_module.SegmentSet;
const Series = summary_module.Series;

pub fn WalkType(comptime Store: type) type {
    return struct {
        const Walk = @This();

        store: *Store,
        /// The lookup needs the stream's runs that end after `offset` and reach `minimum_timestamp`.
        stream: u32,
        offset: i64,
        minimum_timestamp: i64 = std.math.minInt(i64),
        /// Where the walk continues after the current summary.
        generation: u32 = 0,
        /// Segments to visit before the first bisection, if the walk starts close to its target.
        linear_count: u32 = 0,

        /// What is left of the current summary. It is a copy, because a rebuild can free the summary.
        generations: [summary_module.segments_max]u32 = undefined,
        unknown: SegmentSet = .empty,
        series: [summary_module.stream_series_max]Series = undefined,
        series_count: u32 = 0,
        is_bisected: bool = false,

        /// Returns the next segment that may have such a run below the offset `limit`, which must
        /// not rise between calls. Requires the lock, and releases it to read indexes. After null,
        /// the active index has all other segments until the caller releases the lock.
        pub fn next(walk: *Walk, limit: i64) ?*Segment {
            while (true) {
                while (walk.take(limit)) |index| return walk.segment_at(index) orelse continue;
                walk.enter(walk.store.summaries.find(walk.generation) orelse break);
            }
            const segment = walk.store.segments.next_evicted(walk.generation) orelse return null;
            walk.generation = segment.generation + 1;
            return segment;
        }

        fn enter(walk: *Walk, summary: *const summary_module.Summary) void {
            const remaining = summary.segments_from(walk.generation);
            walk.generation = summary.last_generation() + 1;
            walk.generations = summary.generations;
            walk.unknown = remaining.intersectWith(summary.unknown);
            walk.series_count = 0;
            walk.is_bisected = false;
            var at = summary.first_series(walk.stream);
            while (at) |series| : (at = summary.follow(series.next)) {
                if (series.end <= walk.offset or series.max_timestamp < walk.minimum_timestamp) continue;
                walk.series[walk.series_count] = series.*;
                walk.series[walk.series_count].segments.setIntersection(remaining.differenceWith(summary.unknown));
                walk.series_count += 1;
            }
        }

        /// Removes the next segment of the current summary, and returns its index.
        fn take(walk: *Walk, limit: i64) ?usize {
            var candidates = walk.unknown;
            for (walk.series[0..walk.series_count]) |*series| {
                if (series.first >= limit) series.segments = .empty;
                if (walk.linear_count == 0 and !walk.is_bisected) walk.bisect(series);
                candidates.setUnion(series.segments);
            }
            walk.is_bisected = walk.linear_count == 0;
            const index = candidates.findFirstSet() orelse return null;
            walk.unknown.unset(index);
            for (walk.series[0..walk.series_count]) |*series| {
                if (!series.segments.isSet(index)) continue;
                series.segments.unset(index);
                if (!walk.is_bisected or !series.is_ordered or series.last_first < limit) continue;
                // This segment is still visited, because the series may have earlier epochs in it.
                if ((walk.read_bounds(series, index) orelse continue).first >= limit) series.segments = .empty;
            }
            walk.linear_count -|= 1;
            return index;
        }

        /// Removes the segments in which the series is entirely before the offset or the timestamp.
        fn bisect(walk: *Walk, series: *Series) void {
            const timestamp = if (series.is_time_ordered) walk.minimum_timestamp else -1;
            if (!series.is_ordered or (walk.offset <= series.first and timestamp < 0)) return;
            var undecided = series.segments;
            while (undecided.count() > 0) {
                var iterator = undecided.iterator(.{});
                for (0..undecided.count() / 2) |_| _ = iterator.next();
                const middle = iterator.next().?;
                undecided.unset(middle);
                const bounds = walk.read_bounds(series, middle) orelse continue;
                if (bounds.end <= walk.offset or bounds.max_timestamp < timestamp) {
                    series.segments.setRangeValue(.{ .start = 0, .end = middle + 1 }, false);
                    undecided.setIntersection(series.segments);
                } else undecided.setRangeValue(.{ .start = middle, .end = summary_module.segments_max }, false);
            }
        }

        fn segment_at(walk: *const Walk, index: usize) ?*Segment {
            const table = &walk.store.segments;
            return &table.segments[table.by_generation(walk.generations[index]) orelse return null];
        }

        /// Returns the last bounds that the segment added to the series. Returns null if the segment
        /// is gone or its index is unreadable, which the lookup reports if it needs that segment.
        fn read_bounds(walk: *const Walk, series: *const Series, index: usize) ?Bounds {
            const segment = walk.segment_at(index) orelse return null;
            segment.pins += 1;
            defer segment.pins -= 1;

            walk.store.lock.unlock();
            defer walk.store.lock.lock();

            return Store.SealedIndex.last_bounds(walk.store, segment, .{ .stream = walk.stream, .epoch_max = series.epoch }) catch null;
        }
    };
}
