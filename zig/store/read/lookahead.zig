//! The runs that follow a cursor's chunk in the same segment. When partitions interleave small
//! batches, each batch is its own run. Listing many at once saves an index search per batch, and
//! lets one read cover neighboring runs. If they are not cached, the disk reads several at a time.
//!
//! Sorted runs are read this way too. After one large read, the kernel would read as much ahead, into
//! other streams' batches, and writes would wait behind both.

const std = @import("std");
const File = @import("../../os/io.zig").File;

/// A chunk at least this large amortizes its own search and read.
pub const chunk_bytes_min = 256 << 10;
/// A smaller gap contains no whole page, so reading across it costs no extra disk I/O.
const gap_bytes_max = 4096;
const read_bytes_max = 256 << 10;
const runs_max = 256;
/// What one reader thread has in flight. A write that queues after it waits for about 5 ms on a
/// volume of 3,000 IOPS and 125 MiB/s.
pub const prefetch_reads_max = 16;
const prefetch_bytes_max = 512 << 10;

/// The page cache copies more than a byte per nanosecond. Mistaking it for the disk only costs a
/// system call per read.
pub fn cached_read_ns_max(bytes: u64) u64 {
    return 50_000 + bytes;
}

/// File offset, size in bytes, the record offset after the run, and its epoch.
pub const Run = struct { offset: u32, length: u32, end: i64, epoch: u32 };

pub const Lookahead = struct {
    runs: [runs_max]Run = undefined,
    count: u32 = 0,
    taken: u32 = 0,
    /// The runs before this index have been prefetched.
    prefetched: u32 = 0,
    /// The next run to add must start at `end` and end at or before `limit`.
    end: i64 = 0,
    limit: i64 = 0,
    bytes_left: u32 = 0,
    /// 0 accepts any epoch.
    epoch: u32 = 0,

    pub fn clear(lookahead: *Lookahead) void {
        lookahead.count = 0;
        lookahead.taken = 0;
        lookahead.prefetched = 0;
    }

    /// Appends a run that starts at record offset `base`. Returns false if the list ends before it.
    pub fn add(lookahead: *Lookahead, base: i64, run: Run) bool {
        if (lookahead.count == runs_max or run.length > lookahead.bytes_left) return false;
        if (base != lookahead.end or run.end > lookahead.limit) return false;
        if (lookahead.epoch != 0 and run.epoch != lookahead.epoch) return false;
        lookahead.runs[lookahead.count] = run;
        lookahead.count += 1;
        lookahead.end = run.end;
        lookahead.bytes_left -= run.length;
        return true;
    }

    pub fn take(lookahead: *Lookahead) ?Run {
        if (lookahead.taken == lookahead.count) return null;
        lookahead.taken += 1;
        return lookahead.runs[lookahead.taken - 1];
    }

    /// Returns the size of one read that covers the last run taken, if any, and those close after it.
    pub fn read_bytes(lookahead: *const Lookahead) ?u32 {
        return if (lookahead.taken == 0) null else lookahead.read_from(lookahead.taken - 1).bytes;
    }

    /// `next` is the index of the first run that the read does not cover.
    fn read_from(lookahead: *const Lookahead, index: u32) struct { bytes: u32, next: u32 } {
        const start = lookahead.runs[index].offset;
        var end = start + lookahead.runs[index].length;
        var next = index + 1;
        for (lookahead.runs[next..lookahead.count]) |run| {
            if (run.offset < end or run.offset - end >= gap_bytes_max) break;
            if (run.offset + run.length - start > read_bytes_max) break;
            end = run.offset + run.length;
            next += 1;
        }
        return .{ .bytes = end - start, .next = next };
    }

    /// Starts the read of the last run taken and the following reads that begin before the file offset
    /// `end`, without waiting for them.
    pub fn prefetch(lookahead: *Lookahead, io: anytype, file: File, end: u64) void {
        var index = lookahead.taken -| 1;
        var bytes: u32 = 0;
        for (0..prefetch_reads_max) |_| {
            if (index == lookahead.count or lookahead.runs[index].offset >= end) return;
            const read = lookahead.read_from(index);
            if (bytes > 0 and bytes + read.bytes > prefetch_bytes_max) return;
            if (index >= lookahead.prefetched) {
                io.prefetch(file, lookahead.runs[index].offset, read.bytes);
                lookahead.prefetched = read.next;
            }
            bytes += read.bytes;
            index = read.next;
        }
    }

    /// Lists the runs that continue the cursor's pinned chunk. It stops at a gap or a truncation,
    /// and needs an index file for an unordered stream. The search handles the rest.
    pub fn fill(lookahead: *Lookahead, comptime Store: type, cursor: *const Store.Reader.Cursor) void {
        const store = cursor.store;
        const chunk = &cursor.chunk.?;
        lookahead.clear();
        lookahead.end = chunk.end;
        lookahead.epoch = cursor.query.epoch;
        lookahead.bytes_left = cursor.query.bytes_max;
        {
            store.lock.lock();
            defer store.lock.unlock();

            const stream = store.streams.get(cursor.query.stream) orelse return;
            if (chunk.end < stream.log_start or cursor.retry != null) return;
            const limit = @min(cursor.query.limit, stream.end);
            lookahead.limit = store.truncations.visible_end(stream.truncations, limit, chunk.first_position);
            if (chunk.end >= lookahead.limit) return;
            var at = if (stream.is_ordered(chunk.end)) store.active_index.floor(stream, chunk.end) else null;
            if (at != null) {
                const written = store.written.load(.acquire);
                while (at) |ref| : (at = store.active_index.next(ref)) {
                    const run = ref.run;
                    if (ref.table.file_id != chunk.file_id) break;
                    if (chunk.first_position + run.position + run.length > written) break;
                    if (!lookahead.add(run.base, .{ .offset = run.position, .length = run.length, .end = run.end(), .epoch = run.epoch })) break;
                }
                return;
            }
            if (store.segments.segments[chunk.file_id].state != .sealed) return;
        }
        // The search reads the same index blocks next, and reports the error.
        Store.SealedIndex.list_runs(store, cursor.query.stream, chunk, lookahead) catch {};
    }
};

test "lookahead: prefetches no read that would exceed the limit in bytes" {
    var io: struct {
        bytes: u32 = 0,

        fn prefetch(io: *@This(), _: File, _: u32, bytes: u32) void {
            io.bytes += bytes;
        }
    } = .{};
    const length = prefetch_bytes_max / 2 - 8;
    var lookahead: Lookahead = .{ .limit = 3, .bytes_left = 3 * length };
    for ([_]u32{ 0, 1, 2 }) |nth| _ = lookahead.add(nth, .{ .offset = nth * length, .length = length, .end = nth + 1, .epoch = 1 });
    lookahead.prefetch(&io, undefined, std.math.maxInt(u64));
    try std.testing.expectEqual(2 * length, io.bytes);
}
