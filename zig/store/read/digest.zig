//! Duplicate detection and digests for replication. A stream may have gaps, several leader epochs
//! and out-of-order batches. The epoch and base offset identify a batch.
//!
//! With a `block_shift` of 0, a digest reads and verifies every batch. Otherwise it lists ranges of
//! batches from the indexes, and reads only where it needs the boundaries inside a run or where
//! the segment is not intact.
//!
//! A digest never reports an unreadable batch as absent. It is marked inconclusive instead.

const std = @import("std");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const stdx = @import("../../os/stdx.zig");
const streams = @import("../streams.zig");
const Status = @import("../../abi/status.zig").Status;

/// When a batch counts as stored: once synced, or once written to the operating system.
pub const Level = enum(u32) { fsync = 0, os = 1 };

/// Base offset, offset count and CRC of one batch. A range of consecutive batches that start in one
/// block has 0 for the CRC.
pub const Entry = [3]f64;

/// The first number of a page. After a read error, the batches that the page omits may be intact.
const Verdict = enum(u8) { inconclusive = 0, conclusive = 1, read_error = 2 };

/// A range ends at this size, so that repair can request its neighbors from other nodes.
const range_bytes_max = 4 << 20;

/// One batch that has been read, or one run of an index.
const Piece = struct {
    base: i64,
    end: i64,
    bytes: u32,
    /// The log position after it.
    position: u64,
    /// Null if it has not been read.
    crc: ?u32,
};

pub fn DigestType(comptime Store: type) type {
    return struct {
        const Cursor = Store.Reader.Cursor;

        /// Sets the stream's verified offset, which the next checkpoint stores. The offset is
        /// committed in `epoch`, so it is also a high watermark for that epoch's batches.
        pub fn set_verified(store: *Store, id: u32, verified: struct { epoch: u32, offset: i64, hash: u32 }) Status {
            store.lock.lock();
            defer store.lock.unlock();

            if (!store.open) return .closed;
            const stream = store.streams.get(id) orelse return .stale;
            // The caller has yet to learn that it lacks batches.
            if (store.audit.accounts[id].is_event_due) return .ok;
            if (stream.verified_to == verified.offset and stream.verified_hash == verified.hash) return .ok;
            stream.verified_to = verified.offset;
            stream.verified_hash = verified.hash;
            if (stream.epoch == verified.epoch) stream.high_watermark = @max(stream.high_watermark, verified.offset);
            store.checkpoint.has_unlogged_changes.store(true, .monotonic);
            return .ok;
        }

        /// Returns a log position after the batch if it is in the active index and its segment is
        /// intact. A duplicate of an older batch is harmlessly stored again. Requires the lock.
        pub fn find_duplicate(store: *Store, stream: *const streams.Stream, epoch: u32, base: i64) ?u64 {
            if (base >= stream.end) return null;
            const ref = Store.Tail.find_containing(store, stream, epoch, base) orelse return null;
            if (store.segments.segments[ref.table.file_id].health != .intact) return null;
            return ref.table.first_position + ref.run.position + ref.run.length;
        }

        /// Writes one page: its `Verdict` as an f64, then the entries for the readable batches that
        /// start in the range.
        pub fn serve_digest(
            cursor: *Cursor,
            level: Level,
            target: []u8,
            result: *Store.Reader.Result,
        ) Status {
            const store = cursor.store;
            const query = &cursor.query;
            const to = query.limit;
            const stored = switch (level) {
                .fsync => store.durable.load(.seq_cst),
                .os => store.written.load(.seq_cst),
            };
            var is_conclusive = true;
            var has_read_error = false;
            const capacity = (target.len - @sizeOf(f64)) / @sizeOf(Entry);
            const entries = std.mem.bytesAsSlice(Entry, target[@sizeOf(f64)..][0 .. capacity * @sizeOf(Entry)]);
            const shift = query.block_shift;
            cursor.defers_reads = shift > 0;
            var range: Piece = undefined;
            var scanned_bytes: u64 = 0;
            result.first = query.offset;
            while (result.batches < capacity and scanned_bytes < limits.headers_page_bytes) {
                if (cursor.is_turn_over()) break;
                const found = next_piece(cursor, to, stored) orelse switch (cursor.outcome) {
                    .corrupt, .io_error => {
                        if (cursor.outcome == .io_error or cursor.corruption.file == .index) has_read_error = true;
                        // A failed read can be slow, and the page must end even if every read fails.
                        scanned_bytes += limits.efficient_read_bytes;
                        is_conclusive = false;
                        result.next = cursor.skip_corruption();
                        if (result.next < store.end_of(query.stream)) continue;
                        result.next = to;
                        break;
                    },
                    .stale => return .stale,
                    .running, .deferred => unreachable,
                    .empty, .absent => {
                        const has_more = cursor.next_offset < to and query.limit < std.math.maxInt(i64);
                        if (cursor.outcome == .empty and has_more) {
                            // Include a batch that starts in the range but ends after it.
                            query.limit = std.math.maxInt(i64);
                            cursor.outcome = .running;
                            continue;
                        }
                        result.next = to;
                        break;
                    },
                    // Trimmed during the scan.
                    .out_of_range => {
                        result.next = @min(to, store.log_start(query.stream));
                        break;
                    },
                };
                if (found.base >= to) {
                    result.next = to;
                    break;
                }
                scanned_bytes += if (found.crc == null) frame.header_bytes else found.bytes;
                result.next = found.end;
                if (found.base < query.offset) continue;
                if (found.position > stored) {
                    // An earlier duplicate of this batch may already count as stored.
                    if (cursor.may_have_duplicate(found.base)) is_conclusive = false;
                    continue;
                }
                const is_adjacent = result.batches > 0 and range.end == found.base;
                if (is_adjacent and range.base >> shift == found.base >> shift and range.bytes < range_bytes_max) {
                    range.end = found.end;
                    range.bytes += found.bytes;
                } else {
                    range = found;
                    result.batches += 1;
                }
                entries[result.batches - 1] = .{
                    @floatFromInt(range.base),
                    @floatFromInt(range.end - range.base),
                    @floatFromInt(if (shift == 0) range.crc.? else 0),
                };
            }
            const verdict: Verdict = if (has_read_error) .read_error else if (is_conclusive) .conclusive else .inconclusive;
            const flag: f64 = @backingInt(verdict);
            stdx.copy(target[0..@sizeOf(f64)], std.mem.asBytes(&flag));
            result.bytes = @sizeOf(f64) + result.batches * @sizeOf(Entry);
            return .ok;
        }

        /// Like `Cursor.next`, but does not read a run whose index entry is enough.
        fn next_piece(cursor: *Cursor, to: i64, stored: u64) ?Piece {
            while (cursor.outcome == .running) {
                if (!cursor.is_at_chunk_end()) {
                    const found = cursor.next_frame() orelse continue;
                    return .{
                        .base = found.header.base,
                        .end = found.header.end(),
                        .bytes = found.header.frame_bytes(),
                        .position = cursor.position(),
                        .crc = frame.Batch.crc(found.payload),
                    };
                }
                cursor.load();
                if (!cursor.defers_reads or !cursor.pinned or cursor.outcome != .running) continue;
                const run = &cursor.chunk.?;
                const position = run.first_position + run.offset + run.length;
                if (run.base >= to or (position <= stored and is_index_enough(cursor, to))) {
                    cursor.next_offset = run.end;
                    return .{ .base = run.base, .end = run.end, .bytes = run.length, .position = position, .crc = null };
                }
                // The following runs will probably not be read.
                cursor.lookahead.clear();
                cursor.read_chunk();
            }
            return null;
        }

        fn is_index_enough(cursor: *Cursor, to: i64) bool {
            const run = &cursor.chunk.?;
            if (run.visible_end < run.end or is_suspect(cursor)) return false;
            const shift = cursor.query.block_shift;
            const is_inside = run.base >= cursor.next_offset and run.end <= to;
            return (is_inside and run.base >> shift == (run.end - 1) >> shift) or is_one_batch(cursor);
        }

        fn is_suspect(cursor: *Cursor) bool {
            const store = cursor.store;
            store.lock.lock();
            defer store.lock.unlock();

            const stream = store.streams.get(cursor.query.stream) orelse return true;
            const segment = &store.segments.segments[cursor.chunk.?.file_id];
            if (segment.health != .intact or cursor.is_retrying()) return true;
            return stream.flag().corrupt and segment.generation <= store.audit.unlocated_through;
        }

        /// Reads only the run's first header. After an error, the read of the whole run reports it.
        fn is_one_batch(cursor: *Cursor) bool {
            const store = cursor.store;
            const run = &cursor.chunk.?;
            if (run.length <= store.active_index.interval) return false;
            const cached = Store.FdCache.acquire(store, .segment, run.file_id, run.generation) catch return false;
            defer Store.FdCache.release(store, cached);

            var header: frame.Header = undefined;
            const done = store.io.pread(cached.file.?, std.mem.asBytes(&header), run.offset) catch return false;
            return done == frame.header_bytes and header.is_valid(store.seed, run.generation, run.offset) and
                header.end() == run.end;
        }
    };
}
