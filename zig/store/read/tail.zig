//! Reads that memory can answer: whole batches out of the staging ring, in the call.

const std = @import("std");
const assert = std.debug.assert;
const abi = @import("../../abi/abi_types.zig");
const arrival = @import("../index/active.zig");
const frame = @import("../format/frame.zig");
const stdx = @import("../../os/stdx.zig");
const streams = @import("../streams.zig");
const Status = @import("../../abi/status.zig").Status;

/// What a reader asks for: whole batches that follow each other from the one that contains `offset`
/// on, and whose offsets all lie below `limit`.
pub const Want = struct {
    stream: u32,
    offset: i64,
    limit: i64,
    bytes_max: u32,
    /// The first batch also when it is larger than `bytes_max`.
    first_always: bool,
    /// Only batches of this leader epoch; 0: of all.
    epoch: u32 = 0,
};

/// `behind`: nothing is stored that far. Others may hold it.
pub const Range = enum { inside, empty, trimmed, behind };

pub fn range_of(stream: *const streams.Stream, want: *const Want) Range {
    if (want.offset < stream.log_start) return .trimmed;
    if (want.offset >= want.limit) return .empty;
    return if (want.offset >= stream.end) .behind else .inside;
}

pub fn TailType(comptime Store: type) type {
    return struct {
        pub fn read(store: *Store, want: Want, destination: []u8, out: *abi.ReadResult) Status {
            store.lock.lock();
            defer store.lock.unlock();

            out.* = .{
                .first_offset = @floatFromInt(want.offset),
                .next_offset = @floatFromInt(want.offset),
            };
            if (!store.open) return .closed;
            const stream = store.streams.get(want.stream) orelse return .stale;
            switch (range_of(stream, &want)) {
                .trimmed => return .out_of_range,
                .empty => return .ok,
                .behind => return if (gaps_unsure(store, stream, want.offset)) .cold else .absent,
                .inside => {},
            }
            const answer = copy_batches(store, stream, want, destination, out);
            if (answer == .cold) store.stats.ring_misses += 1;
            if (answer == .ok) store.stats.ring_hits += 1;
            return answer;
        }

        fn copy_batches(
            store: *Store,
            stream: *const streams.Stream,
            want: Want,
            destination: []u8,
            out: *abi.ReadResult,
        ) Status {
            var place = holding(store, stream, 0, want.offset) orelse
                return missing(store, stream, want.offset, out);
            var next_offset = want.offset;
            var rest = destination[0..@min(destination.len, want.bytes_max)];
            while (true) {
                const start = place.table.ring_cursor orelse return ended(out);
                var at = place.run.position;
                const end = place.run.position + place.run.length;
                while (at < end) {
                    if (!store.ring.holds(start + at)) return ended(out);
                    const header = store.ring.header(start + at);
                    const offset = at;
                    at += header.frame_bytes();
                    if (header.end() <= next_offset) continue;
                    if (hidden(store, stream, place, header, offset)) continue;
                    if (header.end() > want.limit) return .ok;
                    const payload = store.ring.slice(start + offset, header.frame_bytes());
                    const batch = payload[frame.header_bytes..][0..header.length];
                    if (batch.len > rest.len) {
                        if (out.batches > 0) return .ok;
                        out.first_offset = @floatFromInt(header.base);
                        if (!want.first_always) return .ok;
                        if (batch.len > destination.len) {
                            out.bytes = header.length;
                            return .too_small;
                        }
                        rest = destination[0..batch.len];
                    }
                    rest = stdx.copy_prefix(rest, batch);
                    next_offset = header.end();
                    count(out, header, batch);
                }
                place = following(store, stream, place, next_offset) orelse return ended(out);
            }
        }

        /// The run that goes on at the offset: mostly the one behind.
        fn following(
            store: *Store,
            stream: *const streams.Stream,
            place: arrival.Place,
            offset: i64,
        ) ?arrival.Place {
            const behind = store.directory.next(place) orelse return null;
            if (behind.run.base == offset and visible_end(store, stream, behind) > offset) return behind;
            return holding(store, stream, 0, offset);
        }

        /// No run in memory holds the offset. An older segment may, or damage tore the gap.
        fn missing(
            store: *Store,
            stream: *const streams.Stream,
            offset: i64,
            out: *const abi.ReadResult,
        ) Status {
            if (gaps_unsure(store, stream, offset)) return ended(out);
            return if (store.directory.floor(stream, offset) == null) .cold else .absent;
        }

        fn gaps_unsure(store: *const Store, stream: *const streams.Stream, offset: i64) bool {
            return !stream.ordered(offset) or store.damage.count > 0;
        }

        fn ended(out: *const abi.ReadResult) Status {
            return if (out.batches > 0) .ok else .cold;
        }

        pub fn count(out: *abi.ReadResult, header: *const frame.Header, batch: []const u8) void {
            if (out.batches == 0) out.first_offset = @floatFromInt(header.base);
            out.batches += 1;
            out.bytes += header.length;
            out.next_offset = @floatFromInt(header.end());
            const max_timestamp: f64 = @floatFromInt(frame.Batch.max_timestamp(batch));
            out.max_timestamp = @max(out.max_timestamp, max_timestamp);
        }

        pub fn hidden(
            store: *const Store,
            stream: *const streams.Stream,
            place: arrival.Place,
            header: *const frame.Header,
            offset: u32,
        ) bool {
            if (stream.cuts == streams.link_none) return false;
            const position = place.table.first_position + offset;
            return store.cuts.hidden(stream.cuts, header.base, position);
        }

        /// The newest run in memory that holds the offset in this epoch; 0: in any.
        pub fn holding(store: *Store, stream: *const streams.Stream, epoch: u32, offset: i64) ?arrival.Place {
            const Judge = struct {
                store: *Store,
                stream: *const streams.Stream,
                epoch: u32,
                offset: i64,

                fn agrees(judge: *const @This(), place: arrival.Place) bool {
                    if (judge.epoch != 0 and place.run.epoch != judge.epoch) return false;
                    return visible_end(judge.store, judge.stream, place) > judge.offset;
                }
            };
            const judge: Judge = .{ .store = store, .stream = stream, .epoch = epoch, .offset = offset };
            return store.directory.holding(stream, offset, &judge, Judge.agrees);
        }

        pub fn visible_end(store: *Store, stream: *const streams.Stream, place: arrival.Place) i64 {
            const run = place.run;
            if (stream.cuts == streams.link_none) return run.end();
            const position = place.table.first_position + run.position;
            return store.cuts.visible_end(stream.cuts, run.end(), position);
        }
    };
}
