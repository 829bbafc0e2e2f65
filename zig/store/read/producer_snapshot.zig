//! Reads a stream's latest producer snapshot, so that only later batches have to be replayed.
//!
//! A merge moves the snapshot, and recycle.zig says how long it keeps its segment. Log positions are
//! never reused, so a position in a recycled segment simply finds nothing.

const std = @import("std");
const crc32c = @import("../../codec/crc32c.zig").crc32c;
const frame = @import("../format/frame.zig");
const io_layer = @import("../../os/io.zig");
const segments = @import("../segments.zig");
const stdx = @import("../../os/stdx.zig");
const streams = @import("../streams.zig");
const Status = @import("../../abi/status.zig").Status;

const head_bytes = @sizeOf(frame.ProducerSnapshotHeader);

pub fn ProducerSnapshotType(comptime Store: type) type {
    return struct {
        const Result = Store.Reader.Result;

        pub const Location = struct { position: u64, file_id: u32, generation: u32, offset: u32 };

        /// Returns the latest snapshot if its segment is still live. Requires the lock.
        pub fn newest(store: *Store, stream: *const streams.Stream) ?Location {
            const position = stream.producer_snapshot;
            if (position == 0) return null;
            const segment = store.segment_at(position) orelse return null;
            return .{
                .position = position,
                .file_id = segment.file_id,
                .generation = segment.generation,
                .offset = @intCast(position - segment.first_position),
            };
        }

        /// Reads the latest snapshot's state and offset. On `absent` or `corrupt`, the caller
        /// rebuilds the state from batch headers.
        pub fn serve(store: *Store, id: u32, target: []u8, scratch: []u8, result: *Result) Status {
            store.lock.lock();
            const stream = store.streams.get(id) orelse {
                store.lock.unlock();
                return .stale;
            };
            const location = newest(store, stream) orelse {
                store.lock.unlock();
                return .absent;
            };
            const segment = &store.segments.segments[location.file_id];
            result.position = location.position;
            result.segment = location.file_id;
            if (segment.ring_cursor) |start| if (store.ring.contains(start + location.offset)) {
                defer store.lock.unlock();
                return read_from_ring(store, start + location.offset, target, result);
            };
            // The segment's file is missing.
            if (segment.state == .lost) {
                store.lock.unlock();
                return .corrupt;
            }
            segment.pins += 1;
            store.lock.unlock();
            defer store.unpin(location.file_id);

            const status = read_from_file(store, id, location, target, scratch, result) catch |failure| {
                if (segments.is_file_fault(failure)) Store.Audit.suspect_segment(store, location.file_id);
                return .io;
            };
            if (status == .corrupt) Store.Audit.suspect_segment(store, location.file_id);
            return status;
        }

        /// Requires the lock.
        fn read_from_ring(store: *Store, cursor: u64, target: []u8, result: *Result) Status {
            const header = store.ring.header(cursor);
            const payload = store.ring.slice(cursor, header.frame_bytes())[frame.header_bytes..];
            result.bytes = header.length - head_bytes;
            if (result.bytes > target.len) return .too_small;
            stdx.copy(target[0..result.bytes], payload[head_bytes..header.length]);
            return succeed(result, header);
        }

        /// The segment must be pinned.
        fn read_from_file(
            store: *Store,
            id: u32,
            location: Location,
            target: []u8,
            scratch: []u8,
            result: *Result,
        ) io_layer.Error!Status {
            const entry = try Store.FdCache.acquire(store, .segment, location.file_id, location.generation);
            defer Store.FdCache.release(store, entry);

            const start = scratch[0 .. frame.header_bytes + head_bytes];
            if (try store.io.pread(entry.file.?, start, location.offset) != start.len) {
                return fail_corrupt(store, result);
            }
            const header = frame.as_header(@alignCast(start));
            if (!header.is_valid(store.seed, location.generation, location.offset)) {
                header.* = header.repaired(store.seed, location.generation, location.offset) orelse
                    return fail_corrupt(store, result);
                _ = store.counters.headers_repaired.fetchAdd(1, .monotonic);
            }
            if (header.kind != .producer_snapshot or header.stream != id) return fail_corrupt(store, result);
            if (header.length < head_bytes) return fail_corrupt(store, result);
            result.bytes = header.length - head_bytes;
            if (result.bytes > target.len) return .too_small;
            const state = target[0..result.bytes];
            if (try store.io.pread(entry.file.?, state, location.offset + start.len) != state.len) {
                return fail_corrupt(store, result);
            }
            _ = store.counters.cold_bytes.fetchAdd(start.len + state.len, .monotonic);
            const crc = crc32c(crc32c(0, start[frame.header_bytes..]), state);
            if (crc != header.payload_crc) return fail_corrupt(store, result);
            return succeed(result, header);
        }

        fn succeed(result: *Result, header: *const frame.Header) Status {
            result.first = header.base;
            result.next = header.base;
            result.batches = 1;
            return .ok;
        }

        fn fail_corrupt(store: *Store, result: *Result) Status {
            result.bytes = 0;
            _ = store.counters.corrupt_frames.fetchAdd(1, .monotonic);
            return .corrupt;
        }
    };
}
