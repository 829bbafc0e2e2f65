//! The runs that follow a cursor's chunk in the same segment. When partitions interleave small
//! batches, each batch is its own run. Listing many at once saves an index search per batch, and
//! lets one read cover neighboring runs.

const Chunk = @import("cursor.zig").Chunk;

/// A chunk at least this large amortizes its own search and read.
pub const chunk_bytes_min = 16 << 10;
/// A smaller gap contains no whole page, so reading across it costs no extra disk I/O.
const gap_bytes_max = 4096;
const read_bytes_max = 256 << 10;
const runs_max = 256;

/// File offset, size in bytes, and the record offset after the run.
pub const Run = struct { offset: u32, length: u32, end: i64 };

pub const Lookahead = struct {
    runs: [runs_max]Run = undefined,
    count: u32 = 0,
    taken: u32 = 0,
    /// The next run to add must start at `end` and end at or before `limit`.
    end: i64 = 0,
    limit: i64 = 0,
    bytes_left: u32 = 0,

    pub fn clear(lookahead: *Lookahead) void {
        lookahead.count = 0;
        lookahead.taken = 0;
    }

    /// Appends a run that starts at record offset `base`. Returns false if the list ends before it.
    pub fn add(lookahead: *Lookahead, base: i64, run: Run) bool {
        if (lookahead.count == runs_max or run.length > lookahead.bytes_left) return false;
        if (base != lookahead.end or run.end > lookahead.limit) return false;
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

    /// Returns the size of one read that covers `chunk` and the listed runs close after it.
    pub fn read_bytes(lookahead: *const Lookahead, chunk: *const Chunk) u32 {
        var end = chunk.offset + chunk.length;
        for (lookahead.runs[lookahead.taken..lookahead.count]) |run| {
            if (run.offset < end or run.offset - end >= gap_bytes_max) break;
            if (run.offset + run.length - chunk.offset > read_bytes_max) break;
            end = run.offset + run.length;
        }
        return end - chunk.offset;
    }

    /// Lists the runs that continue the cursor's pinned chunk. It stops at a gap, another epoch or
    /// a truncation, and lists nothing for an unordered stream. The search handles those cases.
    pub fn fill(lookahead: *Lookahead, comptime Store: type, cursor: *const Store.Reader.Cursor) void {
        const store = cursor.store;
        const chunk = &cursor.chunk.?;
        lookahead.clear();
        lookahead.end = chunk.end;
        lookahead.bytes_left = cursor.query.bytes_max;
        {
            store.lock.lock();
            defer store.lock.unlock();

            const stream = store.streams.get(cursor.query.stream) orelse return;
            if (chunk.end < stream.log_start or !stream.is_ordered(chunk.end)) return;
            const limit = @min(cursor.query.limit, stream.end);
            lookahead.limit = store.truncations.visible_end(stream.truncations, limit, chunk.first_position);
            if (chunk.end >= lookahead.limit) return;
            var at = store.active_index.floor(stream, chunk.end);
            if (at != null) {
                const written = store.written.load(.acquire);
                while (at) |ref| : (at = store.active_index.next(ref)) {
                    const run = ref.run;
                    if (ref.table.file_id != chunk.file_id or run.epoch != chunk.epoch) break;
                    if (chunk.first_position + run.position + run.length > written) break;
                    if (!lookahead.add(run.base, .{ .offset = run.position, .length = run.length, .end = run.end() })) break;
                }
                return;
            }
            if (store.segments.segments[chunk.file_id].state != .sealed) return;
        }
        // The search reads the same index blocks next, and reports the error.
        Store.SealedIndex.list_runs(store, cursor.query.stream, chunk, lookahead) catch {};
    }
};
