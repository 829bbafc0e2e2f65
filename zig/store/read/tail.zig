//! Synchronous reads of recent batches from the staging ring.

const std = @import("std");
const assert = std.debug.assert;
const abi = @import("../../abi/abi_types.zig");
const active = @import("../index/active.zig");
const frame = @import("../format/frame.zig");
const stdx = @import("../../os/stdx.zig");
const streams = @import("../streams.zig");
const Status = @import("../../abi/status.zig").Status;

/// Selects consecutive whole batches, starting with the one that contains `offset` and ending at or
/// before `limit`.
pub const ReadRequest = struct {
    stream: u32,
    offset: i64,
    limit: i64,
    bytes_max: u32,
    /// Return the first batch even if it exceeds `bytes_max` (KIP-74).
    min_one_batch: bool,
    /// Only batches of this leader epoch, or of any epoch if 0.
    epoch: u32 = 0,
    /// For spans and digests: each block of 2^this offsets starts a new entry.
    block_shift: u6 = 63,
    priority: Priority = .client,
};

/// A read for an upload or for compaction yields to clients. Unless it is overdue, it also waits for sorts.
pub const Priority = enum { client, background, overdue };

/// `past_end` means that this replica ends before the offset. Another replica may have it.
pub const Range = enum { inside, empty, trimmed, past_end };

pub fn range_of(stream: *const streams.Stream, query: *const ReadRequest) Range {
    if (query.offset < stream.log_start) return .trimmed;
    if (query.offset >= query.limit) return .empty;
    return if (query.offset >= stream.end) .past_end else .inside;
}

pub fn TailType(comptime Store: type) type {
    return struct {
        pub fn read(store: *Store, query: ReadRequest, destination: []u8, out: *abi.ReadResult) Status {
            store.lock.lock();
            defer store.lock.unlock();

            out.* = .{
                .first_offset = @floatFromInt(query.offset),
                .next_offset = @floatFromInt(query.offset),
            };
            if (!store.open) return .closed;
            const stream = store.streams.get(query.stream) orelse return .stale;
            switch (range_of(stream, &query)) {
                .trimmed => return .out_of_range,
                .empty => return .ok,
                .past_end => return if (is_gap_uncertain(store, stream, query.offset)) .cold else .absent,
                .inside => {},
            }
            const status = copy_batches(store, stream, query, destination, out);
            if (status == .cold) store.stats.ring_misses += 1;
            if (status == .ok) store.stats.ring_hits += 1;
            return status;
        }

        fn copy_batches(
            store: *Store,
            stream: *const streams.Stream,
            query: ReadRequest,
            destination: []u8,
            out: *abi.ReadResult,
        ) Status {
            var ref = find_containing(store, stream, 0, query.offset) orelse
                return miss_status(store, stream, query.offset, out);
            var next_offset = query.offset;
            var rest = destination[0..@min(destination.len, query.bytes_max)];
            while (true) {
                const start = ref.table.ring_cursor orelse return final_status(out);
                var at = ref.run.position;
                const end = ref.run.position + ref.run.length;
                while (at < end) {
                    if (!store.ring.contains(start + at)) return final_status(out);
                    const header = store.ring.header(start + at);
                    const offset = at;
                    at += header.frame_bytes();
                    if (header.end() <= next_offset) continue;
                    if (is_hidden(store, stream, ref, header, offset)) continue;
                    if (header.end() > query.limit) return .ok;
                    const payload = store.ring.slice(start + offset, header.frame_bytes());
                    const batch = payload[frame.header_bytes..][0..header.length];
                    if (batch.len > rest.len) {
                        if (out.batches > 0) return .ok;
                        out.first_offset = @floatFromInt(header.base);
                        if (!query.min_one_batch) return .ok;
                        if (batch.len > destination.len) {
                            out.bytes = header.length;
                            return .too_small;
                        }
                        rest = destination[0..batch.len];
                    }
                    rest = stdx.copy_prefix(rest, batch);
                    next_offset = header.end();
                    add_batch(out, header);
                }
                ref = next_run(store, stream, ref, next_offset) orelse return final_status(out);
            }
        }

        /// Returns the run that continues at `offset`, usually the next one in the chain.
        fn next_run(
            store: *Store,
            stream: *const streams.Stream,
            ref: active.RunRef,
            offset: i64,
        ) ?active.RunRef {
            const successor = store.active_index.next(ref) orelse return null;
            if (successor.run.base == offset and visible_end(store, stream, successor) > offset) return successor;
            return find_containing(store, stream, 0, offset);
        }

        /// The offset is not in the active index. Returns `cold` if it may be in an older segment
        /// or in a corrupt range.
        fn miss_status(
            store: *Store,
            stream: *const streams.Stream,
            offset: i64,
            out: *const abi.ReadResult,
        ) Status {
            if (is_gap_uncertain(store, stream, offset)) return final_status(out);
            return if (store.active_index.floor(stream, offset) == null) .cold else .absent;
        }

        fn is_gap_uncertain(store: *const Store, stream: *const streams.Stream, offset: i64) bool {
            return !stream.is_ordered(offset) or store.corruption.count > 0;
        }

        fn final_status(out: *const abi.ReadResult) Status {
            return if (out.batches > 0) .ok else .cold;
        }

        fn add_batch(out: *abi.ReadResult, header: *const frame.Header) void {
            if (out.batches == 0) out.first_offset = @floatFromInt(header.base);
            out.batches += 1;
            out.bytes += header.length;
            out.next_offset = @floatFromInt(header.end());
        }

        pub fn is_hidden(
            store: *const Store,
            stream: *const streams.Stream,
            ref: active.RunRef,
            header: *const frame.Header,
            offset: u32,
        ) bool {
            if (stream.truncations == streams.link_none) return false;
            const position = ref.table.first_position + offset;
            return store.truncations.is_hidden(stream.truncations, header.base, position);
        }

        /// Returns the newest in-memory run that contains `offset` in `epoch`, or in any epoch if
        /// 0.
        pub fn find_containing(store: *Store, stream: *const streams.Stream, epoch: u32, offset: i64) ?active.RunRef {
            const Filter = struct {
                store: *Store,
                stream: *const streams.Stream,
                epoch: u32,
                offset: i64,

                fn matches(filter: *const @This(), ref: active.RunRef) bool {
                    if (filter.epoch != 0 and ref.run.epoch != filter.epoch) return false;
                    return visible_end(filter.store, filter.stream, ref) > filter.offset;
                }
            };
            const filter: Filter = .{ .store = store, .stream = stream, .epoch = epoch, .offset = offset };
            return store.active_index.find_containing(stream, offset, &filter, Filter.matches);
        }

        pub fn visible_end(store: *Store, stream: *const streams.Stream, ref: active.RunRef) i64 {
            const run = ref.run;
            if (stream.truncations == streams.link_none) return run.end();
            const position = ref.table.first_position + run.position;
            return store.truncations.visible_end(stream.truncations, run.end(), position);
        }
    };
}
