//! The scrubber slowly rereads sealed segments to find bit rot while other replicas still have the
//! data. A pass verifies the checksums of both segment headers, every frame and the index file.
//!
//! It runs on the maintenance thread, the only one that recycles segments and replaces indexes, so
//! files cannot change during a step. It uses direct I/O to check the disk itself and to avoid
//! evicting cached pages.
//!
//! A pass can take longer than the time between restarts. So the first one begins at a random
//! segment and wraps around, which gives every segment the same chance without any state on disk.
//! A pass leaves out newer segments, because the log can grow faster than the scrubber reads.

const std = @import("std");
const abi = @import("../../abi/abi_types.zig");
const blocks = @import("../format/blocks.zig");
const corruption = @import("../recovery/corruption.zig");
const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const sealed = @import("../index/sealed.zig");
const segment_file = @import("../format/segment_file.zig");
const stdx = @import("../../os/stdx.zig");

/// Retry delay while no corruption can be reported.
const retry_ns: u64 = 20 * std.time.ns_per_ms;
/// Bytes that one step searches for a valid header after an invalid one.
const window_bytes: u32 = frame.bytes_of(limits.payload_bytes_max) + frame.header_bytes;

pub fn ScrubType(comptime Store: type) type {
    return struct {
        const Scrub = @This();
        const Scan = Store.Replay.Scan;
        const SegmentFile = segment_file.SegmentFileType(Store);

        /// The pass is at the first sealed segment at or above this generation. 0 between passes.
        generation: u32 = 0,
        /// The generations that the pass visits before it ends or, unless the first is 1, wraps around.
        first_generation: u32 = 1,
        last_generation: u32 = 0,
        part: enum { headers, frames, index } = .headers,
        /// Offset in the file being scrubbed.
        offset: u32 = 0,
        /// Boot count of the previous frame.
        boot_count: ?u16 = null,
        pass_ns: u64 = 0,
        next_ns: u64 = 0,

        const Target = struct {
            file_id: u32,
            generation: u32,
            first_position: u64,
            bytes: u32,
            used: u32,
            index_corrupt: bool,

            fn position(target: *const Target, offset: u32) u64 {
                return target.first_position + offset;
            }
        };

        /// A corrupt or unreadable location. `first` and `end` are -1 if the offsets are unknown.
        const Finding = struct {
            file: abi.CorruptFile = .segment,
            offset: u32,
            unreadable: bool = false,
            stream: u32 = 0,
            first: i64 = -1,
            end: i64 = -1,
        };

        /// Scrubs one chunk. Returns false if there is nothing to do now.
        pub fn step(store: *Store) io_layer.Error!bool {
            const scrub = &store.scrub;
            const rate = store.options.scrub_bytes_per_s;
            if (rate == 0) return false;
            const now = store.io.now_ns();
            if (scrub.next_ns == 0) {
                scrub.next_ns = now + @min(limits.scrub_initial_delay_ns, store.options.scrub_interval_ns);
                scrub.first_generation = random_generation(store);
            }
            if (now < next_time(store).?) return false;
            if (is_event_queue_full(store)) {
                scrub.next_ns = now + retry_ns;
                return false;
            }
            if (scrub.generation == 0) {
                scrub.enter(scrub.first_generation);
                scrub.last_generation = open_generation(store);
                scrub.pass_ns = now;
            }
            const target = find(store) orelse {
                if (scrub.first_generation > 1) {
                    scrub.last_generation = scrub.first_generation - 1;
                    scrub.first_generation = 1;
                    scrub.enter(1);
                    return true;
                }
                scrub.generation = 0;
                scrub.next_ns = @max(now, scrub.pass_ns + store.options.scrub_interval_ns);
                count(store, "scrub_passes", 1);
                return true;
            };
            if (target.generation != scrub.generation) scrub.enter(target.generation);
            const bytes = try scrub_chunk(store, &target);
            count(store, "scrubbed_bytes", bytes);
            scrub.next_ns = now + bytes * std.time.ns_per_s / rate;
            return true;
        }

        /// Returns when the next chunk may be read, or null if none is scheduled.
        pub fn next_time(store: *const Store) ?u64 {
            if (store.options.scrub_bytes_per_s == 0 or store.scrub.next_ns == 0) return null;
            return store.pacer.next_time(.{ .due_ns = store.scrub.next_ns });
        }

        /// Called when a merge replaces the file of this generation. The pass does not start over
        /// with the new file, because erasure can replace that again before it has been read.
        pub fn skip_segment(store: *Store, generation: u32) void {
            const scrub = &store.scrub;
            if (scrub.generation == generation and scrub.part != .headers) scrub.enter(generation + 1);
        }

        /// Whether other maintenance has delayed the next chunk for as long as foreground I/O may.
        pub fn is_overdue(store: *Store) bool {
            return store.io.now_ns() -| store.scrub.next_ns >= limits.background_pause_ns_max;
        }

        fn enter(scrub: *Scrub, generation: u32) void {
            scrub.generation = generation;
            scrub.part = .headers;
            scrub.offset = 0;
            scrub.boot_count = null;
        }

        fn open_generation(store: *Store) u32 {
            store.lock.lock();
            defer store.lock.unlock();

            return store.segments.segments[store.open_file_id].generation;
        }

        fn random_generation(store: *Store) u32 {
            var draw: u32 = undefined;
            store.io.random(std.mem.asBytes(&draw));
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            return table.segments[table.live[draw % table.live_count]].generation;
        }

        fn find(store: *Store) ?Target {
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            const from = table.live_from(store.scrub.generation);
            for (table.live[from..table.live_count]) |file_id| {
                const segment = &table.segments[file_id];
                if (segment.generation > store.scrub.last_generation) break;
                if (segment.state != .sealed) continue;
                return .{
                    .file_id = file_id,
                    .generation = segment.generation,
                    .first_position = segment.first_position,
                    .bytes = segment.bytes,
                    .used = segment.used,
                    .index_corrupt = segment.index_corrupt,
                };
            }
            return null;
        }

        /// Returns the number of bytes read.
        fn scrub_chunk(store: *Store, target: *const Target) io_layer.Error!u64 {
            const scrub = &store.scrub;
            // The index is already scheduled for a rebuild.
            if (scrub.part == .index and target.index_corrupt) {
                scrub.enter(target.generation + 1);
                return 0;
            }
            var buffer: Store.PathBuffer = undefined;
            const path = switch (scrub.part) {
                .headers, .frames => store.path_of(&buffer, "{d:0>10}.seg", .{target.file_id}),
                .index => store.path_of(&buffer, "{d:0>10}.index", .{target.file_id}),
            };
            const file = store.io.open(path, .read_direct) catch |failure| {
                // Running out of file descriptors is not a disk fault.
                if (failure == error.TooManyFiles) return failure;
                return report_file_error(store, target, failure);
            };
            defer store.io.close(file);

            return switch (scrub.part) {
                .headers => check_headers(store, target, file),
                .frames => check_frames(store, target, file),
                .index => check_index(store, target, file),
            } catch |failure| return report_file_error(store, target, failure);
        }

        /// Reports a missing or unreadable file and leaves the rest of it to the audit.
        fn report_file_error(store: *Store, target: *const Target, failure: io_layer.Error) u64 {
            const scrub = &store.scrub;
            const is_index = scrub.part == .index;
            report(store, target, .{
                .file = if (is_index) .index else .segment,
                .offset = 0,
                .unreadable = failure != error.NotFound,
            });
            if (is_index) schedule_rebuild(store, target, failure);
            scrub.part = .index;
            scrub.offset = 0;
            if (is_index) scrub.enter(target.generation + 1);
            return 0;
        }

        fn check_headers(store: *Store, target: *const Target, file: io_layer.File) io_layer.Error!u64 {
            const scrub = &store.scrub;
            const block = store.maintenance.scan_buffer[0..frame.segment_header_bytes];
            const done = try store.io.pread(file, block, 0);
            @memset(block[done..], 0);
            for ([_]u32{ 0, frame.segment_header_copy }) |offset| {
                const header: *const frame.SegmentHeader = @ptrCast(@alignCast(block[offset..]));
                const good = header.validate() == .good and header.state != .free and
                    header.file_id == target.file_id and header.generation == target.generation;
                if (!good) report(store, target, .{ .offset = offset });
            }
            scrub.part = .frames;
            scrub.offset = frame.segment_header_bytes;
            return block.len;
        }

        fn check_frames(store: *Store, target: *const Target, file: io_layer.File) io_layer.Error!u64 {
            const scrub = &store.scrub;
            const size = std.mem.alignBackward(u64, try store.io.size(file), blocks.block_bytes);
            var scan: Scan = .{
                .io = store.io,
                .file = file,
                .seed = store.seed,
                .generation = target.generation,
                .first_position = target.first_position,
                // Frames past the end of a truncated file are lost.
                .bytes = @intCast(@min(target.bytes, size)),
                .boot_filter = store.boot_filter(),
                .window = window_bytes,
                .offset = scrub.offset,
                .boot_count = scrub.boot_count,
                .direct = true,
                .buffer = store.maintenance.scan_buffer,
            };
            const start = scrub.offset;
            const end = @min(target.used, start +| limits.scrub_chunk_bytes);
            while (scan.offset < end and !scan.finished and !is_event_queue_full(store)) {
                try check_frame_with_retry(store, target, &scan);
            }
            scrub.offset = scan.offset;
            scrub.boot_count = scan.boot_count;
            if (scan.finished or scan.offset >= target.used) {
                scrub.part = .index;
                scrub.offset = 0;
            }
            return scan.offset - start;
        }

        fn is_event_queue_full(store: *Store) bool {
            store.lock.lock();
            defer store.lock.unlock();

            return store.is_event_queue_full();
        }

        /// Verifies one frame. Rereads it before reporting, to rule out a transient read error.
        fn check_frame_with_retry(store: *Store, target: *const Target, scan: *Scan) io_layer.Error!void {
            const offset = scan.offset;
            const boot_count = scan.boot_count;
            const first = check_frame(target, scan);
            if (first == null and !has_read_error(target, scan)) return;
            scan.offset = offset;
            scan.boot_count = boot_count;
            scan.finished = false;
            scan.forget();
            const second = check_frame(target, scan);
            const read_failed = has_read_error(target, scan);
            if (second == null and !read_failed) return;
            var finding: Finding = second orelse .{ .offset = offset };
            finding.unreadable = read_failed;
            report(store, target, finding);
            scan.forget();
        }

        /// Whether a read failed in the range scanned so far.
        fn has_read_error(target: *const Target, scan: *const Scan) bool {
            const range = scan.unreadable orelse return false;
            return range.first < target.position(scan.offset);
        }

        /// Advances past the next frame, or past part of an invalid range.
        fn check_frame(target: *const Target, scan: *Scan) ?Finding {
            const start = scan.offset;
            const repaired = scan.repaired;
            switch (scan.next()) {
                .frame => |found| {
                    const header = found.*;
                    const payload = scan.payload_at(header.offset, header.length);
                    const good = frame.is_payload_valid(&header, payload);
                    if (good and scan.repaired == repaired) return null;
                    const is_batch = header.kind == .batch;
                    return .{
                        .offset = start,
                        .stream = header.stream,
                        .first = if (is_batch) header.base else -1,
                        .end = if (is_batch) header.end() else -1,
                    };
                },
                .bad => |bad| return .{ .offset = start, .stream = stream_of(scan, bad.offset, bad.end) },
                .end => {
                    scan.offset = @min(target.used, start +| window_bytes);
                    return .{ .offset = start };
                },
            }
        }

        /// Returns the stream of a single lost frame from the next frame's link, or 0 if unknown.
        fn stream_of(scan: *Scan, offset: u32, end: u32) u32 {
            const successor = scan.header_at(end) orelse return 0;
            return if (frame.bytes_of(successor.link_length) == end - offset) successor.link_stream else 0;
        }

        fn check_index(store: *Store, target: *const Target, file: io_layer.File) io_layer.Error!u64 {
            const scrub = &store.scrub;
            const bytes = store.maintenance.scan_buffer[0..limits.scrub_chunk_bytes];
            // Block 0 describes the layout of the rest.
            const head: *blocks.Block = @ptrCast(@alignCast(bytes));
            var header: sealed.FileHeader = undefined;
            const first = try store.io.pread(file, std.mem.asBytes(head), 0);
            if (first == blocks.block_bytes and is_valid(store, target, head, 0, sealed.Section.file)) {
                stdx.copy(std.mem.asBytes(&header), head.body[0..@sizeOf(sealed.FileHeader)]);
            } else return report_corrupt_index(store, target, 0);
            const start = scrub.offset;
            const end: u32 = header.blocks_count() * blocks.block_bytes;
            const size = @min(end - start, limits.scrub_chunk_bytes);
            const done = try store.io.pread(file, bytes[0..size], start);
            if (done < size) return report_corrupt_index(store, target, @intCast(start + done));
            const read: []const blocks.Block = @ptrCast(@alignCast(bytes[0..size]));
            for (read, start / blocks.block_bytes..) |*block, index| {
                const nth: u32 = @intCast(index);
                if (is_valid(store, target, block, nth, header.kind_of(nth))) continue;
                return report_corrupt_index(store, target, nth * blocks.block_bytes);
            }
            scrub.offset = start + size;
            if (scrub.offset == end) scrub.enter(target.generation + 1);
            return size;
        }

        fn is_valid(store: *Store, target: *const Target, block: *const blocks.Block, index: u32, kind: u16) bool {
            return block.is_valid(store.seed, target.generation, index, kind);
        }

        /// Reports a corrupt index and schedules its rebuild.
        fn report_corrupt_index(store: *Store, target: *const Target, offset: u32) u64 {
            report(store, target, .{ .file = .index, .offset = offset });
            schedule_rebuild(store, target, error.Corrupt);
            store.scrub.enter(target.generation + 1);
            return blocks.block_bytes;
        }

        fn schedule_rebuild(store: *Store, target: *const Target, failure: anyerror) void {
            store.lock.lock();
            defer store.lock.unlock();

            store.segments.segments[target.file_id].on_index_error(failure);
        }

        fn report(store: *Store, target: *const Target, finding: Finding) void {
            if (finding.unreadable) count(store, "scrub_errors", 1) else count(store, "scrub_corruptions", 1);
            if (finding.file == .segment) {
                store.lock.lock();
                defer store.lock.unlock();

                // A merge is about to read all of a repaired segment.
                const segment = &store.segments.segments[target.file_id];
                if (segment.health != .repaired or store.options.merge_bytes_per_s == 0) Store.Audit.mark_segment(store, segment);
            }
            store.report_corruption(finding.stream, corruption.Report{
                .first = finding.first,
                .end = finding.end,
                .position = target.position(if (finding.file == .segment) finding.offset else 0),
                .segment = target.file_id,
                .file = finding.file,
                .file_offset = finding.offset,
                .unreadable = finding.unreadable,
            });
        }

        fn count(store: *Store, comptime name: []const u8, delta: u64) void {
            _ = @field(store.counters, name).fetchAdd(delta, .monotonic);
        }
    };
}

comptime {
    std.debug.assert(limits.scrub_chunk_bytes % blocks.block_bytes == 0);
    std.debug.assert(limits.scrub_chunk_bytes <= limits.payload_bytes_max);
}
