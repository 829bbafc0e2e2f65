//! Writes the output of a segment merge: the inputs' live batches ordered by stream, epoch and
//! offset, then each producer snapshot that is still the latest, then padding. The checkpoint that
//! commits the merge replaces all other state frames. Unowned batches are left out (unowned.zig).
//!
//! A scattered input is read into the page cache sequentially. If it has few streams, it is loaded and
//! ordered one window at a time, so that a small cache is enough.
//!
//! Every frame is verified. A live batch that cannot be read fails the merge, because leaving it
//! out would turn corruption into a gap.

const std = @import("std");
const active = @import("../index/active.zig");
const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const memory = @import("../../os/memory.zig");
const merge_policy = @import("merge_policy.zig");
const segment_file = @import("../format/segment_file.zig");
const Rule = @import("unowned.zig").Rule;
const Segment = @import("../segments.zig").Segment;
const is_file_fault = @import("../segments.zig").is_file_fault;
const Stamp = @import("../index/sealed.zig").Stamp;

/// `Blocked` means that an input is unreadable or does not fit. The policy skips it for a while.
pub const Error = io_layer.Error || error{ OutOfMemory, Blocked };

/// A step ends after this many bytes, or this many runs and streams.
const step_bytes_max: u32 = 1 << 20;
const step_items_max = 1024;
/// A step of the preload ends by time, because cached ranges cost the volume nothing.
const preload_step_ns = 2 * std.time.ns_per_ms;
/// Frequent syncs keep the writer's own syncs from waiting behind a large writeback.
const sync_interval_bytes: u32 = 2 << 20;

/// An index entry of an input.
const Run = struct {
    input: *Segment,
    stream: u32,
    epoch: u32,
    base: i64,
    end: i64,
    /// The offsets that are neither trimmed nor truncated. The range may be empty.
    live_start: i64,
    live_end: i64,
    position: u32,
    length: u32,
    /// When the segment that first held the run was sealed, or a later time.
    sealed_ms: i64,

    fn is_before(_: void, a: Run, b: Run) bool {
        if (a.stream != b.stream) return a.stream < b.stream;
        return if (a.epoch != b.epoch) a.epoch < b.epoch else a.base < b.base;
    }

    fn is_in_earlier_window(window_bytes: u32, a: Run, b: Run) bool {
        if (a.position / window_bytes == b.position / window_bytes) return is_before({}, a, b);
        return a.position < b.position;
    }

    fn live_bytes(run: *const Run) u32 {
        return if (run.live_start < run.live_end) run.length else 0;
    }
};

/// The old and new log position of a producer snapshot. `to` is 0 if the snapshot is corrupt.
const Relocation = struct { stream: u32, from: u64, to: u64 };

pub fn CopyType(comptime Store: type) type {
    return struct {
        const Copy = @This();

        store: *Store,
        input_buffer: [merge_policy.inputs_max]*Segment = undefined,
        input_count: usize,
        runs: std.ArrayList(Run) = .empty,
        relocations: std.ArrayList(Relocation) = .empty,
        /// The next run to copy, and then the next stream whose producer snapshot is copied.
        next_run: usize = 0,
        next_stream: u32 = 1,
        stream_count: u32 = 0,
        remaining_bytes: u64 = 0,
        /// The part of the input that is still to be read into the page cache.
        preload: struct { start: u32 = 0, end: u32 = 0 } = .{},
        /// 0 if the input is not preloaded.
        window_bytes: u32 = 0,

        file: ?io_layer.File = null,
        index: active.Table = .{},
        /// Holds `buffered` bytes of frames that belong at file offset `written`.
        buffer: []u8 = &.{},
        buffered: u32 = 0,
        written: u32 = frame.segment_header_bytes,
        synced: u32 = 0,
        /// The last frame added to the output.
        previous: frame.Header = std.mem.zeroes(frame.Header),
        /// The stream and epoch being copied, the rule of their current run, and the end of the last batch handled.
        progress: struct { stream: u32 = 0, epoch: u32 = 0, rule: ?Rule = null, end: i64 = 0 } = .{},
        has_dropped: bool = false,
        /// `unowned.Table.revocations` when the merge began.
        revocations: u64 = 0,

        pub fn init(store: *Store, segments: []const *Segment) Copy {
            var copy: Copy = .{ .store = store, .input_count = segments.len };
            @memcpy(copy.input_buffer[0..segments.len], segments);
            return copy;
        }

        pub fn deinit(copy: *Copy) void {
            if (copy.file) |file| copy.store.io.close(file);
            memory.release(Run, copy.runs.allocatedSlice());
            memory.release(Relocation, copy.relocations.allocatedSlice());
            memory.release(active.Run, copy.index.runs);
            memory.release(u32, copy.index.states);
            memory.release(u8, copy.buffer);
        }

        pub fn inputs(copy: *const Copy) []const *Segment {
            return copy.input_buffer[0..copy.input_count];
        }

        pub fn last_input(copy: *const Copy) *Segment {
            return copy.input_buffer[copy.input_count - 1];
        }

        pub fn is_complete(copy: *const Copy) bool {
            return copy.previous.kind == .padding;
        }

        /// Lists the runs to copy and creates the file. Memory is reserved per merge, so that it
        /// does not stay resident.
        pub fn begin(copy: *Copy) Error!void {
            const store = copy.store;
            store.lock.lock();
            copy.stream_count = store.streams.count;
            copy.revocations = store.unowned.revocations;
            store.lock.unlock();
            const spare = &store.maintenance.spare;
            copy.runs = .initBuffer(try memory.reserve(Run, spare.runs.len * copy.input_count));
            copy.relocations = .initBuffer(try memory.reserve(Relocation, copy.stream_count + 1));
            copy.index.generation = copy.last_input().generation;
            copy.index.runs = try memory.reserve(active.Run, spare.runs.len);
            copy.index.states = try memory.reserve(u32, spare.states.len);
            copy.buffer = try memory.reserve(u8, step_bytes_max + store.maintenance.scan_buffer.len);
            for (copy.inputs()) |input| copy.list_runs(input) catch return copy.block(input);
            std.mem.sortUnstable(Run, copy.runs.items, {}, Run.is_before);
            // In partition order, an uncached input would take one read from the disk per run.
            const last = copy.last_input();
            store.lock.lock();
            const is_scattered = last.sort_by_ns != 0 or last.usage.?.extra_reads > last.used / limits.efficient_read_bytes;
            store.lock.unlock();
            if (copy.input_count == 1 and is_scattered) {
                copy.window_bytes = copy.choose_window();
                if (copy.window_bytes < last.used) std.mem.sortUnstable(Run, copy.runs.items, copy.window_bytes, Run.is_in_earlier_window);
            }
            var path: Store.PathBuffer = undefined;
            copy.file = try store.io.open(store.path_of(&path, segment_file.merge_output_name, .{}), .create_or_open);
            try store.io.truncate(copy.file.?, 0);
        }

        /// Windows must keep each stream's order, and could not tell that a batch is stored twice.
        fn choose_window(copy: *const Copy) u32 {
            const whole = copy.last_input().used;
            var streams_count: u64 = 1;
            for (1..@max(1, copy.runs.items.len)) |nth| {
                const previous, const run = copy.runs.items[nth - 1 ..][0..2].*;
                if (run.stream != previous.stream) {
                    streams_count += 1;
                } else if (run.position < previous.position or run.base < previous.end) return whole;
            }
            return @min(whole, @max(limits.sort_window_bytes, streams_count * limits.sort_window_stream_bytes));
        }

        /// Schedules the preload of the run's window and returns true, unless that has been done.
        fn enter_window(copy: *Copy, run: *const Run) bool {
            if (copy.window_bytes == 0 or run.position < copy.preload.end or run.live_bytes() == 0) return false;
            const start = run.position - run.position % copy.window_bytes;
            copy.preload = .{ .start = start, .end = @min(run.input.used, start +| copy.window_bytes) };
            return true;
        }

        fn block(copy: *Copy, input: *Segment) error{Blocked} {
            const retry_ns = copy.store.io.now_ns() + limits.merge_blocked_ns;
            copy.store.lock.lock();
            defer copy.store.lock.unlock();

            input.merge_retry_ns = retry_ns;
            // If the cause is a corrupt index, the usage scan has it rebuilt.
            input.is_usage_stale = true;
            return error.Blocked;
        }

        /// Includes the dead runs that still count toward their stream's size.
        fn list_runs(copy: *Copy, input: *Segment) !void {
            const store = copy.store;
            const file = try Store.FdCache.acquire(store, .index, input.file_id, input.generation);
            defer Store.FdCache.release(store, file);

            if (!Store.Recycle.forget_dead_corruption(store, input)) return error.Corrupt;
            var headers = try Store.SealedIndex.HeaderIterator.init(store, input.file_id, input.generation, file.file.?);
            var entries = headers;
            const sealed_ms = store.io.modified_ms(file.file.?) catch std.math.maxInt(i64);
            while (try headers.next()) |header| {
                const stream = store.copy_stream(header.stream) orelse continue;
                if (header.end <= store.trim_scan.accounts[header.stream].deducted_to) continue;
                for (0..header.entry_count) |nth| {
                    const entry = try entries.entry(&header, @intCast(nth));
                    const base = header.first + entry.base_delta;
                    const end = base + entry.extent;
                    const run: Run = .{
                        .input = input,
                        .stream = header.stream,
                        .epoch = header.epoch,
                        .base = base,
                        .end = end,
                        .live_start = @max(base, stream.log_start),
                        .live_end = store.visible_end(header.stream, end, input.append_position(entry.position)),
                        .position = entry.position,
                        .length = entry.length,
                        .sealed_ms = Stamp.decode(entry.max_timestamp) orelse sealed_ms,
                    };
                    try copy.runs.appendBounded(run);
                    copy.remaining_bytes += run.live_bytes();
                }
            }
        }

        /// Copies the next frames and returns the number of bytes written.
        pub fn step(copy: *Copy) Error!u32 {
            if (copy.next_run < copy.runs.items.len) _ = copy.enter_window(&copy.runs.items[copy.next_run]);
            if (copy.preload.start < copy.preload.end) {
                // The copy deals with unreadable runs.
                copy.preload_next() catch {};
                return 0;
            }
            const bytes_max = @min(step_bytes_max, copy.store.options.segment_bytes / 16);
            for (0..step_items_max) |_| {
                if (copy.buffered >= bytes_max or copy.is_complete()) break;
                if (copy.next_run < copy.runs.items.len) {
                    if (copy.enter_window(&copy.runs.items[copy.next_run])) break;
                    try copy.copy_run(&copy.runs.items[copy.next_run]);
                    copy.next_run += 1;
                } else if (copy.next_stream <= copy.stream_count) {
                    try copy.copy_snapshot(copy.next_stream);
                    copy.next_stream += 1;
                } else {
                    var padding = std.mem.zeroes(frame.Header);
                    padding.kind = .padding;
                    try copy.add_frame(&padding, "");
                }
            }
            const bytes = copy.buffered;
            try copy.store.io.pwrite(copy.file.?, copy.buffer[0..bytes], copy.written);
            copy.written += bytes;
            copy.buffered = 0;
            if (copy.written - copy.synced >= sync_interval_bytes) {
                try copy.store.io.sync_data(copy.file.?);
                copy.synced = copy.written;
            }
            return bytes;
        }

        fn preload_next(copy: *Copy) io_layer.Error!void {
            errdefer copy.preload.start = copy.preload.end;

            const store = copy.store;
            const file = try Store.FdCache.acquire(store, .segment, copy.last_input().file_id, copy.last_input().generation);
            defer Store.FdCache.release(store, file);

            const end_ns = store.io.now_ns() + preload_step_ns;
            while (copy.preload.start < copy.preload.end) {
                const bytes = @min(step_bytes_max, copy.preload.end - copy.preload.start);
                store.io.prefetch(file.file.?, copy.preload.start, bytes);
                // Reading the last byte waits for the range without copying it.
                var last: [1]u8 = undefined;
                _ = try store.io.pread(file.file.?, &last, copy.preload.start + bytes - 1);
                copy.preload.start += bytes;
                if (store.io.now_ns() >= end_ns) return;
            }
        }

        /// The run's first offset that the output lacks. Runs overlap if a batch was stored twice.
        fn next_offset(copy: *const Copy, run: *const Run) i64 {
            return @max(run.live_start, copy.progress.end);
        }

        /// Returns whether the batch is unowned, and if so moves past it.
        fn drop_if_unowned(copy: *Copy, run: *const Run, header: *const frame.Header) bool {
            const rule = if (copy.progress.rule) |*rule| rule else return false;
            if (header.base > copy.next_offset(run) or !rule.is_unowned(header.base)) return false;
            copy.progress.end = header.end();
            copy.has_dropped = true;
            return true;
        }

        fn copy_run(copy: *Copy, run: *const Run) Error!void {
            copy.remaining_bytes -= run.live_bytes();
            if (run.live_start >= run.live_end) return;
            if (copy.progress.stream != run.stream or copy.progress.epoch != run.epoch) {
                copy.progress = .{ .stream = run.stream, .epoch = run.epoch };
            }
            // A rule need not cover its whole epoch. If the copy kept a batch that the usage scan counts as
            // unowned, the segment would be merged forever.
            copy.progress.rule = copy.store.find_rule(run.stream, run.live_start, run.live_end);
            if (copy.next_offset(run) >= run.live_end) return;
            const bytes = copy.read(run.input, run.position, run.length) catch |failure| {
                return if (is_file_fault(failure)) copy.salvage_run(run) else copy.block(run.input);
            };
            var at: u32 = 0;
            while (copy.next_offset(run) < run.live_end) {
                const header = copy.valid_header(run.input, run.position + at, bytes[at..]) orelse break;
                if (header.kind != .batch or header.stream != run.stream or header.epoch != run.epoch) break;
                if (header.frame_bytes() > bytes.len - at) break;
                const payload = bytes[at + frame.header_bytes ..][0..header.length];
                at += header.frame_bytes();
                if (header.end() <= copy.next_offset(run) or copy.drop_if_unowned(run, &header)) continue;
                if (!frame.is_payload_valid(&header, payload)) break;
                try copy.add_batch(run, &header, payload);
            } else return;
            return copy.salvage_run(run);
        }

        /// Reads the rest of a corrupt run as a consumer would. That finds the batches that
        /// replication has repaired, and reports the others.
        fn salvage_run(copy: *Copy, run: *const Run) Error!void {
            Store.Audit.suspect_segment(copy.store, run.input.file_id);
            if (copy.progress.rule) |*rule| if (rule.are_all_unowned(run.base, run.live_end)) {
                copy.progress.end = run.live_end;
                copy.has_dropped = true;
                return;
            };
            var cursor: Store.Reader.Cursor = .init(copy.store, .{
                .stream = run.stream,
                .epoch = run.epoch,
                .offset = copy.next_offset(run),
                .limit = run.live_end,
                .bytes_max = 0,
                .min_one_batch = true,
            }, copy.store.maintenance.scan_buffer);
            defer cursor.deinit();

            while (copy.next_offset(run) < run.live_end) {
                const found = cursor.next() orelse return copy.block(run.input);
                if (!copy.drop_if_unowned(run, found.header)) try copy.add_batch(run, found.header, found.payload);
            }
        }

        fn add_batch(copy: *Copy, run: *const Run, header: *const frame.Header, payload: []const u8) Error!void {
            // The output cannot represent a batch that a truncation has split.
            if (header.base > copy.next_offset(run) or header.end() > run.live_end) return copy.block(run.input);
            try copy.add_frame(header, payload);
            copy.progress.end = header.end();
            const timestamp = frame.Batch.max_timestamp(payload);
            _ = copy.store.active_index.add_unlinked(&copy.index, run.stream, .{
                .epoch = header.epoch,
                .base = header.base,
                .count = header.count,
                .offset = copy.previous.offset,
                .bytes = header.frame_bytes(),
                .max_timestamp = if (timestamp >= 0) timestamp else Stamp.encode(run.sealed_ms),
            });
        }

        /// Drops a corrupt snapshot, because producer state is then rebuilt from batches anyway.
        fn copy_snapshot(copy: *Copy, id: u32) Error!void {
            const position = (copy.store.copy_stream(id) orelse return).producer_snapshot;
            const input = for (copy.inputs()) |input| {
                if (input.has_frame_at(position)) break input;
            } else return;
            const relocation = copy.relocations.addOneAssumeCapacity();
            relocation.* = .{ .stream = id, .from = position, .to = 0 };
            const offset: u32 = @intCast(position - input.first_position);
            const head = copy.read(input, offset, frame.header_bytes) catch |failure| return copy.skip_snapshot(input, failure);
            const header = copy.valid_header(input, offset, head) orelse return;
            if (header.kind != .producer_snapshot or header.stream != id) return;
            const payload = copy.read(input, offset + frame.header_bytes, header.length) catch |failure| return copy.skip_snapshot(input, failure);
            if (!frame.is_payload_valid(&header, payload)) return;
            try copy.add_frame(&header, payload);
            copy.index.states[copy.index.states_count] = copy.previous.offset;
            copy.index.states_count += 1;
            relocation.to = copy.last_input().first_position + copy.previous.offset;
        }

        /// The first error may pass, so it only delays the merge until the segment has been audited.
        fn skip_snapshot(copy: *Copy, input: *Segment, failure: io_layer.Error) error{Blocked}!void {
            if (!is_file_fault(failure)) return copy.block(input);
            copy.store.lock.lock();
            const is_known = input.health != .intact;
            copy.store.lock.unlock();
            if (is_known) return;
            Store.Audit.suspect_segment(copy.store, input.file_id);
            return copy.block(input);
        }

        /// The result is valid until the next call.
        fn read(copy: *Copy, input: *const Segment, offset: u32, length: u32) io_layer.Error![]u8 {
            const store = copy.store;
            const file = try Store.FdCache.acquire(store, .segment, input.file_id, input.generation);
            defer Store.FdCache.release(store, file);

            const bytes = store.maintenance.scan_buffer[0..length];
            return if (try store.io.pread(file.file.?, bytes, offset) == length) bytes else error.Io;
        }

        fn valid_header(copy: *const Copy, input: *const Segment, offset: u32, bytes: []u8) ?frame.Header {
            if (bytes.len < frame.header_bytes) return null;
            const header = frame.as_header(@alignCast(bytes));
            if (header.is_valid(copy.store.seed, input.generation, offset)) return header.*;
            return header.repaired(copy.store.seed, input.generation, offset);
        }

        fn add_frame(copy: *Copy, source: *const frame.Header, payload: []const u8) Error!void {
            const last = copy.last_input();
            const offset = copy.written + copy.buffered;
            const size = source.frame_bytes();
            if (size > last.span() - offset or size > copy.buffer.len - copy.buffered) return copy.block(last);
            if (source.kind != .padding and copy.index.is_full()) return copy.block(last);
            var header = source.*;
            // A scan rejects a frame whose boot count is lower than that of the frame before it.
            header.boot_count = @truncate(copy.store.boot.boot_count);
            header.generation = last.generation;
            header.offset = offset;
            header.mark = frame.mark_none;
            header.link_stream = copy.previous.stream;
            header.link_length = copy.previous.length;
            header.seal(copy.store.seed);
            const target = copy.buffer[copy.buffered..][0..size];
            @memcpy(target[0..frame.header_bytes], std.mem.asBytes(&header));
            @memcpy(target[frame.header_bytes..][0..payload.len], payload);
            @memset(target[frame.header_bytes + payload.len ..], 0);
            copy.buffered += size;
            copy.previous = header;
        }

        fn has_lower_stream(_: void, a: active.Run, b: active.Run) bool {
            return a.stream < b.stream;
        }

        /// A stream's size is the sum of its runs that end after `deducted_to`. Replaces the inputs'
        /// share of that sum with the output's.
        pub fn correct_stream_sizes(copy: *const Copy) void {
            const store = copy.store;
            var old = copy.runs.items;
            var new = copy.index.runs[0..copy.index.count];
            std.mem.sortUnstable(Run, old, {}, Run.is_before);
            std.mem.sortUnstable(active.Run, new, {}, has_lower_stream);
            while (old.len > 0) {
                const id = old[0].stream;
                const deducted_to = store.trim_scan.accounts[id].deducted_to;
                var removed: u64 = 0;
                var added: u64 = 0;
                while (old.len > 0 and old[0].stream == id) : (old = old[1..]) {
                    if (old[0].end > deducted_to) removed += old[0].length;
                }
                while (new.len > 0 and new[0].stream == id) : (new = new[1..]) {
                    if (new[0].end() > deducted_to) added += new[0].length;
                }
                store.lock.lock();
                defer store.lock.unlock();

                if (store.streams.get(id)) |stream| stream.bytes = (stream.bytes + added) -| removed;
            }
        }

        /// Points streams at their copied snapshots, unless they have newer ones. Requires the lock.
        pub fn relocate_snapshots(copy: *const Copy) void {
            for (copy.relocations.items) |relocation| {
                const stream = copy.store.streams.get(relocation.stream) orelse continue;
                if (stream.producer_snapshot == relocation.from) stream.producer_snapshot = relocation.to;
            }
        }
    };
}
