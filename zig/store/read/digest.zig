//! Duplicate detection and digests for replication. A stream may have gaps, several leader epochs
//! and out-of-order batches. The epoch and base offset identify a batch.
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

/// Base offset, offset count and CRC of one batch.
pub const Entry = [3]f64;

pub fn DigestType(comptime Store: type) type {
    return struct {
        /// Returns a log position after the batch if it is in the active index and not known to be
        /// corrupt. A duplicate of an older batch is harmlessly stored again. Requires the lock.
        pub fn find_duplicate(store: *Store, stream: *const streams.Stream, epoch: u32, base: i64) ?u64 {
            if (base >= stream.end) return null;
            const ref = Store.Tail.find_containing(store, stream, epoch, base) orelse return null;
            const start = ref.table.first_position + ref.run.position;
            const end = start + ref.run.length;
            return if (store.corrupt_frames.within(start, end)) null else end;
        }

        /// Writes one page: an f64 that is 1 if the page is conclusive and 0 if batches may be missing
        /// from it, then an `Entry` for each stored batch that starts in the range. Fails with
        /// `io` if a file cannot be read.
        pub fn serve_digest(
            cursor: *Store.Reader.Cursor,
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
            var rest = target[@sizeOf(f64)..];
            var scanned_bytes: u64 = 0;
            result.first = query.offset;
            while (rest.len >= @sizeOf(Entry) and scanned_bytes < limits.headers_page_bytes) {
                if (cursor.is_turn_over()) break;
                const found = cursor.next() orelse switch (cursor.outcome) {
                    // The batches may be intact. If the page skipped them, a reassignment would too.
                    .io_error => return .io,
                    .corrupt => {
                        is_conclusive = false;
                        result.next = cursor.skip_corruption();
                        if (result.next < store.end_of(query.stream)) continue;
                        result.next = to;
                        break;
                    },
                    .stale => return .stale,
                    .running => unreachable,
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
                if (found.header.base >= to) {
                    result.next = to;
                    break;
                }
                scanned_bytes += found.header.frame_bytes();
                result.next = found.header.end();
                if (found.header.base < query.offset) continue;
                if (cursor.position() > stored) {
                    // An earlier duplicate of this batch may already count as stored.
                    if (cursor.may_have_duplicate(found.header.base)) is_conclusive = false;
                    continue;
                }
                const entry: Entry = .{
                    @floatFromInt(found.header.base),
                    @floatFromInt(found.header.count),
                    @floatFromInt(frame.Batch.crc(found.payload)),
                };
                rest = stdx.copy_prefix(rest, std.mem.asBytes(&entry));
                result.batches += 1;
            }
            const flag: f64 = @floatFromInt(@intFromBool(is_conclusive));
            stdx.copy(target[0..@sizeOf(f64)], std.mem.asBytes(&flag));
            result.bytes = @sizeOf(f64) + result.batches * @sizeOf(Entry);
            return .ok;
        }
    };
}
