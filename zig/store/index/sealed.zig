//! The index file of a sealed segment. Its sections are: one header per stream and epoch; the runs,
//! sorted by stream, epoch and offset; the file offsets of state frames; and known corrupt ranges.
//!
//! A corrupt index is rebuilt by scanning the segment.

const std = @import("std");
const assert = std.debug.assert;
const active = @import("active.zig");
const blocks = @import("../format/blocks.zig");
const corruption = @import("../recovery/corruption.zig");
const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const Chunk = @import("../read/cursor.zig").Chunk;
const Lookahead = @import("../read/lookahead.zig").Lookahead;
const Segment = @import("../segments.zig").Segment;

pub const FileHeader = extern struct {
    magic: [8]u8 = magic_expected,
    version: u32 = frame.format_version,
    file_id: u32,
    cluster_id: [16]u8,
    disk_id: [16]u8,
    generation: u32,
    /// File offset after the segment's last frame.
    used: u32,
    first_position: u64,
    headers_count: u32,
    entries_count: u32,
    states_count: u32,
    corruptions_count: u32,

    pub const magic_expected = "PYRINDX\n".*;

    pub fn headers_block(_: *const FileHeader) u32 {
        return 1;
    }

    pub fn entries_block(header: *const FileHeader) u32 {
        return 1 + blocks.blocks_of(Header, header.headers_count);
    }

    pub fn states_block(header: *const FileHeader) u32 {
        return header.entries_block() + blocks.blocks_of(Entry, header.entries_count);
    }

    pub fn corruptions_block(header: *const FileHeader) u32 {
        return header.states_block() + blocks.blocks_of(u32, header.states_count);
    }

    pub fn blocks_count(header: *const FileHeader) u32 {
        return header.corruptions_block() + blocks.blocks_of(corruption.Range, header.corruptions_count);
    }

    /// Returns the section that block `index` belongs to.
    pub fn kind_of(header: *const FileHeader, index: u32) u16 {
        if (index < header.headers_block()) return Section.file;
        if (index < header.entries_block()) return Section.headers;
        if (index < header.states_block()) return Section.entries;
        return if (index < header.corruptions_block()) Section.states else Section.corruptions;
    }
};

/// Summarizes the runs of one stream and epoch. Offsets spanning over 32 bits need several.
pub const Header = extern struct {
    stream: u32,
    epoch: u32,
    first: i64,
    end: i64,
    max_timestamp: i64,
    /// Base offset of the run with the maximum timestamp.
    max_timestamp_base: i64,
    high_watermark: i64,
    /// Total size, including frame headers.
    bytes: u32,
    entry_first: u32,
    entry_count: u32,
    /// 1 if runs overlap, in which case their end offsets are not sorted.
    overlaps: u32,

    fn is_before(header: *const Header, stream: u32, epoch: u64) bool {
        return header.stream < stream or (header.stream == stream and header.epoch < epoch);
    }
};

/// What all the headers of one stream and epoch span. `max_timestamp` is at least -1.
pub const Bounds = struct {
    stream: u32,
    epoch: u32,
    first: i64,
    end: i64,
    max_timestamp: i64,

    fn of(header: Header) Bounds {
        return .{
            .stream = header.stream,
            .epoch = header.epoch,
            .first = header.first,
            .end = header.end,
            .max_timestamp = @max(header.max_timestamp, -1),
        };
    }

    fn add(bounds: *Bounds, header: Header) void {
        bounds.first = @min(bounds.first, header.first);
        bounds.end = @max(bounds.end, header.end);
        bounds.max_timestamp = @max(bounds.max_timestamp, header.max_timestamp);
    }
};

pub const Entry = extern struct {
    /// Relative to the header's `first`.
    base_delta: u32,
    extent: u32,
    position: u32,
    length: u32,
    max_timestamp: i64,
};

/// A merge replaces the index file, whose modification time dates the runs without a timestamp. So
/// it keeps that time in their `max_timestamp`, far below the lowest timestamp that a batch may have.
/// A search treats every negative value as -1.
pub const Stamp = struct {
    const zero = std.math.minInt(i64) + 1;
    const ms_max = 1 << 53;

    pub fn encode(ms: i64) i64 {
        return zero + std.math.clamp(ms, 0, ms_max);
    }

    /// Returns null if `max_timestamp` is that of a batch.
    pub fn decode(max_timestamp: i64) ?i64 {
        return if (max_timestamp >= zero and max_timestamp <= zero + ms_max) max_timestamp - zero else null;
    }
};

pub const Section = struct {
    pub const file: u16 = 1;
    pub const headers: u16 = 2;
    pub const entries: u16 = 3;
    pub const states: u16 = 4;
    pub const corruptions: u16 = 5;
};

comptime {
    assert(@sizeOf(FileHeader) == 80);
    assert(@sizeOf(Header) == 64);
    assert(@sizeOf(Entry) == 24);
}

/// A matching run, merged with the runs that directly follow it in the file.
pub const Found = struct {
    /// Its lowest offset at or above the queried offset.
    key: i64,
    base: i64,
    end: i64,
    visible_end: i64,
    position: u32,
    length: u32,
    epoch: u32,
};

pub const Query = struct {
    stream: u32,
    offset: i64,
    /// Skips runs whose maximum timestamp is lower. After `lookup_step_entries` of them, the result
    /// may be such a run, so that the lookup ends its step there and resumes after it.
    minimum_timestamp: i64 = std.math.minInt(i64),
    /// 0 matches any epoch.
    epoch: u32 = 0,
    /// Skips the runs at or after this file offset.
    before: u64 = std.math.maxInt(u64),
    /// Size limit for merging adjacent runs.
    bytes_max: u32,
};

pub const Result = struct {
    found: ?Found = null,
    /// Whether the stream has runs in this segment, and whether any of them, ignoring truncations,
    /// ends after the queried offset.
    has_stream: bool = false,
    has_later_offsets: bool = false,

    pub fn all_below(result: *const Result) bool {
        return result.has_stream and !result.has_later_offsets;
    }
};

pub fn SealedIndexType(comptime Store: type) type {
    return struct {
        pub const Reader = blocks.ReaderType(Store.Io);
        const Writer = blocks.WriterType(Store.Io);

        /// Writes the index file atomically. `order` and `buffer` are scratch space.
        pub fn write(
            store: *Store,
            file_id: u32,
            table: *const active.Table,
            order: []u32,
            buffer: []blocks.Block,
        ) io_layer.Error!void {
            const segment = &store.segments.segments[file_id];
            assert(table.generation == segment.generation);
            for (order[0..table.count], 0..) |*item, index| item.* = @intCast(index);
            std.mem.sortUnstable(u32, order[0..table.count], table.runs, run_before);
            var paths: [2]Store.PathBuffer = undefined;
            const new = store.path_of(&paths[0], "{d:0>10}.index.new", .{file_id});
            const file = try store.io.open(new, .create_or_open);
            {
                defer store.io.close(file);

                try store.io.truncate(file, 0);
                var writer: Writer = .{
                    .io = store.io,
                    .file = file,
                    .seed = store.seed,
                    .generation = segment.generation,
                    .buffer = buffer,
                };
                try write_sections(store, file_id, table, order[0..table.count], &writer);
                try writer.finish();
                try store.io.sync(file);
            }
            try store.io.rename(new, store.path_of(&paths[1], "{d:0>10}.index", .{file_id}));
            try store.io.sync_dir(store.path_z(&paths[0]));
        }

        fn run_before(runs: []active.Run, a: u32, b: u32) bool {
            const left = &runs[a];
            const right = &runs[b];
            if (left.stream != right.stream) return left.stream < right.stream;
            if (left.epoch != right.epoch) return left.epoch < right.epoch;
            if (left.base != right.base) return left.base < right.base;
            return left.position < right.position;
        }

        fn write_sections(
            store: *Store,
            file_id: u32,
            table: *const active.Table,
            order: []const u32,
            writer: *Writer,
        ) io_layer.Error!void {
            const segment = &store.segments.segments[file_id];
            const first_position = segment.first_position;
            store.lock.lock();
            const corruptions = store.corruption.count_within(first_position, segment.end_position());
            store.lock.unlock();
            var groups: Groups = .{ .runs = table.runs, .order = order };
            var headers_count: u32 = 0;
            while (groups.next()) |_| headers_count += 1;
            try writer.put(Section.file, &FileHeader{
                .file_id = file_id,
                .cluster_id = store.identity.cluster_id,
                .disk_id = store.identity.disk_id,
                .generation = segment.generation,
                .used = segment.used,
                .first_position = first_position,
                .headers_count = headers_count,
                .entries_count = table.count,
                .states_count = table.states_count,
                .corruptions_count = corruptions,
            });
            groups.at = 0;
            while (groups.next()) |header| {
                var record = header;
                store.lock.lock();
                if (store.streams.get_any(header.stream)) |stream| {
                    record.high_watermark = stream.high_watermark;
                }
                store.lock.unlock();
                try writer.put(Section.headers, &record);
            }
            groups.at = 0;
            while (groups.next()) |header| {
                for (order[header.entry_first..][0..header.entry_count]) |index| {
                    const run = &table.runs[index];
                    try writer.put(Section.entries, &Entry{
                        .base_delta = @intCast(run.base - header.first),
                        .extent = run.extent,
                        .position = run.position,
                        .length = run.length,
                        .max_timestamp = run.max_timestamp,
                    });
                }
            }
            for (table.states[0..table.states_count]) |*state| {
                try writer.put(Section.states, state);
            }
            for (0..corruptions) |nth| {
                store.lock.lock();
                const record = store.corruption.within(first_position, segment.end_position(), @intCast(nth));
                store.lock.unlock();
                try writer.put(Section.corruptions, &record);
            }
        }

        /// Iterates over the sorted runs, grouped by stream and epoch.
        const Groups = struct {
            runs: []const active.Run,
            order: []const u32,
            at: u32 = 0,

            fn next(groups: *Groups) ?Header {
                if (groups.at == groups.order.len) return null;
                const first = &groups.runs[groups.order[groups.at]];
                var header: Header = .{
                    .stream = first.stream,
                    .epoch = first.epoch,
                    .first = first.base,
                    .end = first.base,
                    .max_timestamp = first.max_timestamp,
                    .max_timestamp_base = first.base,
                    .high_watermark = 0,
                    .bytes = 0,
                    .entry_first = groups.at,
                    .entry_count = 0,
                    .overlaps = 0,
                };
                while (groups.at < groups.order.len) : (groups.at += 1) {
                    const run = &groups.runs[groups.order[groups.at]];
                    if (run.stream != first.stream or run.epoch != first.epoch) break;
                    if (run.base - first.base > std.math.maxInt(u32)) break;
                    if (run.base < header.end) header.overlaps = 1;
                    header.end = @max(header.end, run.end());
                    header.bytes += run.length;
                    header.entry_count += 1;
                    if (run.max_timestamp > header.max_timestamp) {
                        header.max_timestamp = run.max_timestamp;
                        header.max_timestamp_base = run.base;
                    }
                }
                return header;
            }
        };

        /// Reads block 0 and checks that it belongs to this segment.
        pub fn file_header(reader: *Reader, store: *const Store, file_id: u32) Reader.Error!FileHeader {
            const found = try reader.record(FileHeader, Section.file, 0, 0);
            if (!std.mem.eql(u8, &found.magic, &FileHeader.magic_expected)) return error.Corrupt;
            if (!std.mem.eql(u8, &found.disk_id, &store.identity.disk_id)) return error.Corrupt;
            if (found.file_id != file_id or found.generation != reader.generation) return error.Corrupt;
            return found.*;
        }

        pub fn reader_of(store: *Store, file: io_layer.File, generation: u32) Reader {
            return .{ .io = store.io, .file = file, .seed = store.seed, .generation = generation };
        }

        /// The segment must be pinned, and the caller must not hold the lock.
        pub fn find(
            store: *Store,
            file_id: u32,
            generation: u32,
            query: Query,
        ) Reader.Error!Result {
            const entry = try Store.FdCache.acquire(store, .index, file_id, generation);
            defer Store.FdCache.release(store, entry);

            var iterator = try HeaderIterator.init(store, file_id, generation, entry.file.?);
            try iterator.seek(query.stream);
            var result: Result = .{};
            // Truncated runs keep offsets from ascending with the epoch, and timestamps need not either.
            while (try iterator.next_block()) |headers| for (headers) |*header| {
                if (header.stream != query.stream) return result;
                result.has_stream = true;
                if (header.end <= query.offset) continue;
                result.has_later_offsets = true;
                if (@max(header.max_timestamp, -1) < query.minimum_timestamp) continue;
                if (query.epoch != 0 and header.epoch != query.epoch) continue;
                if (result.found) |best| if (header.first > best.key) continue;
                const found = try find_entry(store, &iterator.entries, &iterator.file, header, query) orelse
                    continue;
                // If two runs contain the offset, the newer epoch wins.
                if (result.found == null or found.key <= result.found.?.key) result.found = found;
            };
            return result;
        }

        /// Adds the runs that follow `chunk` to `lookahead`. The chunk's segment must be pinned.
        pub fn list_runs(store: *Store, stream: u32, chunk: *const Chunk, lookahead: *Lookahead) Reader.Error!void {
            const cached = try Store.FdCache.acquire(store, .index, chunk.file_id, chunk.generation);
            defer Store.FdCache.release(store, cached);

            var iterator = try HeaderIterator.init(store, chunk.file_id, chunk.generation, cached.file.?);
            try iterator.seek_epoch(stream, chunk.epoch);
            while (try iterator.next()) |header| {
                if (header.stream != stream) return;
                if (header.end <= lookahead.end) continue;
                if (header.overlaps != 0) return;
                const is_started = header.first < lookahead.end;
                var nth = if (is_started) try first_entry_after(&iterator.entries, &iterator.file, &header, lookahead.end) else 0;
                while (nth < header.entry_count) : (nth += 1) {
                    const run = try iterator.entry(&header, nth);
                    const base = header.first + run.base_delta;
                    const end = base + run.extent;
                    if (!lookahead.add(base, .{ .offset = run.position, .length = run.length, .end = end, .epoch = header.epoch })) return;
                }
            }
        }

        /// Returns the bounds of the stream's last epoch up to `epoch_max`. The segment must be pinned.
        pub fn last_bounds(store: *Store, segment: *const Segment, query: struct { stream: u32, epoch_max: u32 }) Reader.Error!?Bounds {
            const cached = try Store.FdCache.acquire(store, .index, segment.file_id, segment.generation);
            defer Store.FdCache.release(store, cached);

            var headers = try HeaderIterator.init(store, segment.file_id, segment.generation, cached.file.?);
            try headers.seek_epoch(query.stream, @as(u64, query.epoch_max) + 1);
            var last: ?Bounds = null;
            while (try headers.previous()) |header| {
                if (header.stream != query.stream) break;
                if (last == null) last = .of(header) else if (last.?.epoch == header.epoch) last.?.add(header) else break;
            }
            return last;
        }

        /// Returns the number of the first header at or after that of the stream and epoch. The first two
        /// reads assume that the ids are consecutive, and the others bisect.
        fn first_header(reader: *Reader, file: *const FileHeader, stream: u32, epoch: u64) Reader.Error!u32 {
            const per_block = blocks.per_block(Header);
            var low: u32 = 0;
            var high = file.headers_count;
            var guess = stream -| 1;
            var read_count: u32 = 0;
            while (low < high) : (read_count += 1) {
                const middle = if (read_count < 2) std.math.clamp(guess, low, high - 1) else low + (high - low) / 2;
                const found = try reader.record(Header, Section.headers, file.headers_block(), middle);
                guess = (middle + stream) -| found.stream;
                const headers = reader.block.records(Header);
                var below: u32 = 0;
                while (below < headers.len and headers[below].is_before(stream, epoch)) below += 1;
                const boundary = middle - middle % per_block + below;
                if (below > 0) low = boundary;
                if (below < headers.len) high = boundary;
            }
            return low;
        }

        fn find_entry(
            store: *Store,
            reader: *Reader,
            file: *const FileHeader,
            header: *const Header,
            query: Query,
        ) Reader.Error!?Found {
            var nth: u32 = 0;
            if (header.overlaps == 0) nth = try first_entry_after(reader, file, header, query.offset);
            const step_end = if (header.overlaps == 0) nth + limits.lookup_step_entries else header.entry_count;
            var best: ?Found = null;
            while (nth < header.entry_count) : (nth += 1) {
                const entry = (try entry_at(reader, file, header, nth)).*;
                const base = header.first + entry.base_delta;
                const end = base + entry.extent;
                if (entry.position >= query.before) continue;
                const is_too_old = @max(entry.max_timestamp, -1) < query.minimum_timestamp;
                if (end <= query.offset or (is_too_old and nth < step_end)) continue;
                const position = store.segments.segments[file.file_id].append_position(entry.position);
                const visible = store.visible_end(query.stream, end, position);
                if (visible <= @max(base, query.offset)) continue;
                const found: Found = .{
                    .key = @max(base, query.offset),
                    .base = base,
                    .end = end,
                    .visible_end = visible,
                    .position = entry.position,
                    .length = entry.length,
                    .epoch = header.epoch,
                };
                if (header.overlaps == 0) {
                    if (visible < end or is_too_old) return found;
                    return try join(store, reader, file, header, nth, found, query);
                }
                // If two runs contain the offset, the one appended later wins.
                const better = if (best) |known|
                    found.key < known.key or
                        (found.key == known.key and found.position > known.position)
                else
                    true;
                if (better) best = found;
            }
            return best;
        }

        /// Returns the first entry that ends after `offset`. The entries must not overlap.
        fn first_entry_after(
            reader: *Reader,
            file: *const FileHeader,
            header: *const Header,
            offset: i64,
        ) Reader.Error!u32 {
            var low: u32 = 0;
            var high = header.entry_count;
            while (low < high) {
                const middle = low + (high - low) / 2;
                const entry = try entry_at(reader, file, header, middle);
                if (header.first + entry.base_delta + entry.extent <= offset) {
                    low = middle + 1;
                } else {
                    high = middle;
                }
            }
            return low;
        }

        fn entry_at(
            reader: *Reader,
            file: *const FileHeader,
            header: *const Header,
            nth: u32,
        ) Reader.Error!*const Entry {
            return reader.record(
                Entry,
                Section.entries,
                file.entries_block(),
                header.entry_first + nth,
            );
        }

        fn join(
            store: *Store,
            reader: *Reader,
            file: *const FileHeader,
            header: *const Header,
            first: u32,
            start: Found,
            query: Query,
        ) Reader.Error!Found {
            var found = start;
            var nth = first + 1;
            while (nth < header.entry_count and found.length < query.bytes_max) : (nth += 1) {
                const entry = (try entry_at(reader, file, header, nth)).*;
                const base = header.first + entry.base_delta;
                if (entry.position != found.position + found.length or base != found.end) break;
                if (found.length + entry.length > query.bytes_max) break;
                const end = base + entry.extent;
                const position = store.segments.segments[file.file_id].append_position(entry.position);
                if (store.visible_end(query.stream, end, position) < end) break;
                found.length += entry.length;
                found.end = end;
                found.visible_end = end;
            }
            return found;
        }

        /// Iterates over the stream headers of an index file.
        pub const HeaderIterator = struct {
            reader: Reader,
            /// Has its own block, so that reading runs does not evict the headers.
            entries: Reader,
            file: FileHeader,
            nth: u32 = 0,

            pub fn init(store: *Store, file_id: u32, generation: u32, handle: io_layer.File) Reader.Error!HeaderIterator {
                var reader = reader_of(store, handle, generation);
                const file = try file_header(&reader, store, file_id);
                return .{ .reader = reader, .entries = reader_of(store, handle, generation), .file = file };
            }

            /// Continues at the first header whose stream id is at least `stream`.
            pub fn seek(iterator: *HeaderIterator, stream: u32) Reader.Error!void {
                return iterator.seek_epoch(stream, 0);
            }

            fn seek_epoch(iterator: *HeaderIterator, stream: u32, epoch: u64) Reader.Error!void {
                iterator.nth = try first_header(&iterator.reader, &iterator.file, stream, epoch);
            }

            /// Consumes the remaining headers of one block. They are valid until the next header is read.
            fn next_block(iterator: *HeaderIterator) Reader.Error!?[]const Header {
                const first = iterator.nth;
                _ = try iterator.next() orelse return null;
                const headers = iterator.reader.block.records(Header)[first % blocks.per_block(Header) ..];
                iterator.nth = @min(first + headers.len, iterator.file.headers_count);
                return headers[0 .. iterator.nth - first];
            }

            fn previous(iterator: *HeaderIterator) Reader.Error!?Header {
                if (iterator.nth == 0) return null;
                iterator.nth -= 1;
                return (try iterator.reader.record(Header, Section.headers, iterator.file.headers_block(), iterator.nth)).*;
            }

            pub fn next(iterator: *HeaderIterator) Reader.Error!?Header {
                if (iterator.nth == iterator.file.headers_count) return null;
                const header = try iterator.reader.record(
                    Header,
                    Section.headers,
                    iterator.file.headers_block(),
                    iterator.nth,
                );
                iterator.nth += 1;
                return header.*;
            }

            /// Consumes all the headers of the next stream and epoch.
            pub fn next_bounds(iterator: *HeaderIterator) Reader.Error!?Bounds {
                const first = try iterator.next() orelse return null;
                var bounds: Bounds = .of(first);
                while (try iterator.next()) |header| {
                    if (header.stream != first.stream or header.epoch != first.epoch) {
                        iterator.nth -= 1;
                        break;
                    }
                    bounds.add(header);
                }
                return bounds;
            }

            pub fn state(iterator: *HeaderIterator, nth: u32) Reader.Error!u32 {
                return (try iterator.reader.record(u32, Section.states, iterator.file.states_block(), nth)).*;
            }

            pub fn corrupt_range(iterator: *HeaderIterator, nth: u32) Reader.Error!corruption.Range {
                return (try iterator.reader.record(
                    corruption.Range,
                    Section.corruptions,
                    iterator.file.corruptions_block(),
                    nth,
                )).*;
            }

            pub fn entry(iterator: *HeaderIterator, header: *const Header, nth: u32) Reader.Error!Entry {
                return (try entry_at(&iterator.entries, &iterator.file, header, nth)).*;
            }
        };
    };
}
