//! Decides when the store may forget the corrupt ranges that no index describes (recovery/corruption.zig).
//! It cannot tell which batches they had, so it waits until no stream lacks any:
//! - The indexes list every offset of the stream, from its log start offset to its end.
//! - A striped stream always has gaps. There, those below the verified offset do not count, because
//!   replication has compared the stream again since the loss.
//!
//! A stream's end is reliable unless the loss was after the checkpoint. The node is then in limbo.

const std = @import("std");
const corruption = @import("../recovery/corruption.zig");
const Segment = @import("../segments.zig").Segment;
const Span = @import("../read/spans.zig").Span;

pub fn LostRangesType(comptime Store: type) type {
    return struct {
        /// The streams below this id lack nothing, and neither does this one below `offset`.
        stream: u32 = 1,
        offset: i64 = 0,
        /// The stream's end when its turn came. Later batches cannot have been lost.
        end: i64 = std.math.maxInt(i64),

        /// Records a range. Fails if the table is full. Requires the lock, except during recovery.
        pub fn add(store: *Store, range: corruption.Range) error{Corrupt}!void {
            const is_known = store.corruption.contains(range);
            if (!store.corruption.add(range)) return error.Corrupt;
            if (!is_known and store.open) begin(store);
        }

        /// Has every stream repaired that the ranges may affect. Requires the lock.
        pub fn begin(store: *Store) void {
            if (store.corruption.count == 0) return;
            store.lost_ranges = .{};
            store.audit.has_changes = true;
            store.audit.rescan = .{};
            for (store.corruption.ranges[0..store.corruption.count]) |range| {
                Store.Audit.mark_segment(store, store.segment_at(range.position) orelse continue);
            }
            for (store.streams.streams[1 .. store.streams.count + 1], 1..) |*stream, id| {
                if (!stream.is_live() or store.corruption.covers(@intCast(id), stream.log_start) == null) continue;
                Store.Audit.request_repair(store, @intCast(id));
            }
        }

        /// Scans the segments again whose I/O errors may have passed. Requires the lock.
        pub fn retry(store: *Store) void {
            for (store.corruption.ranges[0..store.corruption.count]) |range| {
                const segment = store.segment_at(range.position) orelse continue;
                if (range.may_return != 0 and segment.state == .sealed) segment.needs_rescan = true;
            }
        }

        /// A new index may list other batches, so the streams are checked again. Requires the lock.
        pub fn on_rebuild(store: *Store, segment: *const Segment, is_all_read: bool) void {
            store.lost_ranges = .{};
            for (store.corruption.ranges[0..store.corruption.count]) |*range| {
                if (is_all_read and segment.has_frame_at(range.position)) range.may_return = 0;
            }
        }

        /// Checks part of one stream. Returns false if there is nothing to do until the next pass.
        pub fn step(store: *Store) bool {
            const state = &store.lost_ranges;
            store.lock.lock();
            defer store.lock.unlock();

            // Without a merge, the next start would find the same ranges.
            if (store.corruption.count == 0 or store.options.merge_bytes_per_s == 0) return false;
            while (state.stream <= store.streams.count) {
                const id = state.stream;
                if (store.streams.get(id)) |stream| {
                    const is_striped = store.unowned.heads[id] != 0;
                    state.offset = @max(state.offset, stream.log_start, if (is_striped) stream.verified_to else 0);
                    state.end = @min(state.end, stream.end);
                    if (state.offset < state.end and store.corruption.covers(id, state.offset) != null) return advance(store);
                }
                state.* = .{ .stream = id + 1 };
                store.audit.has_changes = true;
            }
            forget(store);
            return true;
        }

        /// Moves `offset` toward the stream's next gap. Releases the lock while it reads.
        fn advance(store: *Store) bool {
            const state = &store.lost_ranges;
            store.lock.unlock();
            defer store.lock.lock();

            const start = state.offset;
            const buffer = store.maintenance.scan_buffer;
            var result: Store.Reader.Result = .{ .next = start };
            const status = Store.Spans.serve(store, &.{
                .stream = state.stream,
                .offset = start,
                .limit = state.end,
                .bytes_max = std.math.maxInt(u32),
                .min_one_batch = true,
            }, std.math.maxInt(i64), buffer, &result);
            if (status != .ok) return false;
            for (std.mem.bytesAsSlice(Span, buffer[0..result.bytes])) |span| {
                if (@as(i64, @trunc(span.start)) > state.offset) break;
                state.offset = @max(state.offset, @as(i64, @trunc(span.end)));
            }
            return state.offset > start;
        }

        /// A checkpoint makes this durable, and so only after the batches that have filled the gaps.
        fn forget(store: *Store) void {
            store.corruption.count = 0;
            while (store.segments.first_in(.lost)) |file_id| {
                store.segments.live_remove(file_id);
                Store.Merge.retire(store, &store.segments.segments[file_id]);
            }
            store.checkpoint.requested = true;
            store.audit.has_changes = true;
            Store.Recycle.request_pass(store);
        }
    };
}
