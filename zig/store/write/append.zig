//! Appends batches and state frames to the staging ring.
//!
//! A frame is accepted only if the ring has space and its file space is already allocated, so an
//! accepted frame never fails on a full disk. The credit is the number of bytes that the caller can
//! append after a poll without being rejected. The size limit of an index table never takes it back:
//! the table exceeds its limit instead, until the next poll.
//!
//! State frames use space without being charged. In the partition log, the maintenance thread also
//! takes credit back when it shrinks a file or rolls a segment with dead batches.

const std = @import("std");
const assert = std.debug.assert;
const abi = @import("../../abi/abi_types.zig");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const segments = @import("../segments.zig");
const stdx = @import("../../os/stdx.zig");
const streams = @import("../streams.zig");
const staging_ring = @import("ring.zig");
const crc32c = @import("../../codec/crc32c.zig").crc32c;
const link_none = streams.link_none;
const Status = @import("../../abi/status.zig").Status;

/// A group of this size is worth its sync, so it does not wait for more batches.
const waiting_bytes_max = 256 << 10;

pub const Batch = struct {
    stream: u32,
    epoch: u32,
    needs_sync: bool,
    /// More batches follow at once, and then the caller calls `Writer.start_write`.
    may_wait: bool = false,
    count: u32,
    base: i64,
    high_watermark: i64,
    bytes: []const u8,
};

pub fn AppendType(comptime Store: type) type {
    return struct {
        const SpaceError = error{ Full, DiskFull };
        const Class = enum { batch, state };
        const Claim = struct {
            header: *frame.Header,
            bytes: []align(8) u8,
            segment: *segments.Segment,
            offset: u32,
        };

        /// Stages a batch. If the active index already has this epoch and base offset, returns the
        /// existing position instead, because leaders resend batches.
        pub fn append(store: *Store, batch: Batch, out: *abi.AppendResult) Status {
            const length: u32 = @intCast(@min(batch.bytes.len, std.math.maxInt(u32)));
            if (!frame.Batch.is_well_formed(batch.bytes)) return .invalid;
            if (length > limits.payload_bytes_max) return .invalid;
            if (frame.Batch.offset_count(batch.bytes) != batch.count) return .invalid;
            store.lock.lock();
            defer store.lock.unlock();

            if (check_writable(store)) |status| return status;
            const stream = store.streams.get(batch.stream) orelse return .stale;
            if (Store.Digest.find_duplicate(store, stream, batch.epoch, batch.base)) |position| {
                out.* = result_of(store, position);
                return .ok;
            }
            const claim = claim_frame(store, frame.bytes_of(length), .batch) catch |failure|
                return status_of(failure);
            const payload = claim.bytes[frame.header_bytes..][0..length];
            stdx.copy(payload, batch.bytes);
            frame.Batch.set_offset_and_epoch(payload, batch.base, batch.epoch);
            claim.header.* = .{
                .boot_count = @truncate(store.boot.boot_count),
                .kind = .batch,
                .flags = @bitCast(frame.Flags{ .sync = batch.needs_sync }),
                .crc = 0,
                .stream = batch.stream,
                .epoch = batch.epoch,
                .generation = claim.segment.generation,
                .offset = claim.offset,
                .base = batch.base,
                .high_watermark = batch.high_watermark,
                .count = batch.count,
                .length = length,
                .payload_crc = frame.Batch.crc(payload),
                .mark = frame.mark_none,
                .link_stream = store.link_stream,
                .link_length = store.link_length,
            };
            if (batch.base < stream.end and !is_intact(store, batch.stream)) store.audit.has_changes = true;
            const max_timestamp = frame.Batch.max_timestamp(payload);
            store.active_index.add(claim.segment.table, batch.stream, stream, .{
                .epoch = batch.epoch,
                .base = batch.base,
                .count = batch.count,
                .offset = claim.offset,
                .bytes = @intCast(claim.bytes.len),
                .max_timestamp = max_timestamp,
            });
            stream.apply_batch(.{
                .epoch = batch.epoch,
                .base = batch.base,
                .count = batch.count,
                .high_watermark = batch.high_watermark,
                .bytes = @intCast(claim.bytes.len),
                .max_timestamp = max_timestamp,
            });
            store.stats.appends += 1;
            store.stats.append_bytes += @floatFromInt(length);
            publish(store, claim, out);
            const unwritten_bytes = claim.segment.end_position() -| store.written.load(.monotonic);
            if (!batch.may_wait or unwritten_bytes >= waiting_bytes_max) Store.Writer.start_write(store);
            return .ok;
        }

        pub const ProducerSnapshot = struct { stream: u32, at: i64, state: []const u8 };

        /// Stages the producer state as of offset `at`. All batches below `at` must already be
        /// appended. The frame uses no offsets and does not force a sync.
        pub fn producer_snapshot(store: *Store, request: ProducerSnapshot, out: *abi.AppendResult) Status {
            const head_bytes = @sizeOf(frame.ProducerSnapshotHeader);
            if (request.state.len > limits.payload_bytes_max - head_bytes) return .invalid;
            const length: u32 = @intCast(head_bytes + request.state.len);
            store.lock.lock();
            defer store.lock.unlock();

            if (check_writable(store)) |status| return status;
            if (store.streams.get(request.stream) == null) return .stale;
            const claim = claim_frame(store, frame.bytes_of(length), .batch) catch |failure|
                return status_of(failure);
            const head: frame.ProducerSnapshotHeader =
                .init(request.at, request.stream, request.state, store.seed);
            const payload = claim.bytes[frame.header_bytes..];
            stdx.copy(payload[0..head_bytes], std.mem.asBytes(&head));
            stdx.copy(payload[head_bytes..length], request.state);
            stage_state_frame(store, claim, .{
                .kind = .producer_snapshot,
                .stream = request.stream,
                .base = request.at,
                .length = length,
                .sync = false,
            }, out);
            return .ok;
        }

        pub fn open_stream(
            store: *Store,
            topic_id: *const [16]u8,
            partition: u32,
            out: *abi.StreamEntry,
        ) Status {
            store.lock.lock();
            defer store.lock.unlock();

            if (!store.open) return .closed;
            if (store.streams.find(topic_id, partition)) |id| {
                // The rules may be those of a replica that a full disk kept from being deleted.
                if (store.unowned.revoke(id)) store.usage_scan.invalidate(id, .all);
                // The caller had no partition for an earlier event.
                if (!is_intact(store, id)) Store.Audit.request_repair(store, id);
                describe(store, id, false, out);
                return .ok;
            }
            if (check_writable(store)) |status| return status;
            if (store.streams.is_full()) return .too_many_streams;
            if (!can_use_reserve(store, .stream)) return .disk_full;
            const name: frame.StreamName = .init(topic_id, partition, store.seed);
            const bytes = frame.bytes_of(@sizeOf(frame.StreamName));
            const claim = claim_frame(store, bytes, .state) catch |failure|
                return status_of(failure);
            const id = store.streams.create(topic_id, partition).?;
            store.streams.streams[id].created_position = claim.segment.first_position + claim.offset;
            store.trim_scan.reset_stream(id);
            store.erasure.intervals[id] = 0;
            stdx.copy(claim.bytes[frame.header_bytes..], std.mem.asBytes(&name));
            var appended: abi.AppendResult = undefined;
            stage_state_frame(store, claim, .{
                .kind = .stream,
                .stream = id,
                .length = @sizeOf(frame.StreamName),
            }, &appended);
            describe(store, id, true, out);
            return .ok;
        }

        fn is_intact(store: *const Store, id: u32) bool {
            const stream = &store.streams.streams[id];
            return !stream.flag().corrupt and store.corruption.covers(id, stream.log_start) == null;
        }

        pub fn describe(store: *Store, id: u32, created: bool, out: *abi.StreamEntry) void {
            const stream = &store.streams.streams[id];
            out.* = .{
                .stream = id,
                .epoch = stream.epoch,
                .log_start = @floatFromInt(stream.log_start),
                .end = @floatFromInt(stream.end),
                .high_watermark = @floatFromInt(stream.high_watermark),
                .bytes = @floatFromInt(stream.bytes),
                .max_timestamp = @floatFromInt(stream.max_timestamp),
                .fence = stream.fence,
                .verified_to = @floatFromInt(if (is_intact(store, id)) stream.verified_to else 0),
                .verified_hash = stream.verified_hash,
                .flags = @as(u32, @intFromBool(created)) |
                    @as(u32, @intFromBool(stream.flag().corrupt)) << 1 |
                    @as(u32, @intFromBool(!is_intact(store, id))) << 2,
            };
        }

        /// On a full disk, the trim may get no frame. It is then durable only with the next
        /// checkpoint, which precedes the removal of any batch.
        pub fn trim(store: *Store, id: u32, offset: i64, out: *abi.AppendResult) Status {
            return append_change(store, .{ .kind = .trim, .stream = id, .base = offset }, out);
        }

        /// Discards the batches of `epoch` and older at or above `offset`. A truncation always
        /// precedes the first batch of a later epoch, so if one exists, this is a retry and a
        /// no-op.
        pub fn truncate(store: *Store, id: u32, epoch: u32, offset: i64, out: *abi.AppendResult) Status {
            return append_change(store, .{ .kind = .truncate, .stream = id, .epoch = epoch, .base = offset }, out);
        }

        pub fn fence(store: *Store, id: u32, epoch: u32, out: *abi.AppendResult) Status {
            return append_change(store, .{ .kind = .fence, .stream = id, .epoch = epoch }, out);
        }

        pub fn delete_stream(store: *Store, id: u32) Status {
            var appended: abi.AppendResult = undefined;
            return append_change(store, .{ .kind = .delete, .stream = id }, &appended);
        }

        const StateFrame = struct {
            kind: frame.Kind,
            stream: u32 = 0,
            epoch: u32 = 0,
            base: i64 = 0,
            /// Payload length without padding.
            length: u32 = @sizeOf(frame.StateCopy),
            sync: bool = true,
        };

        fn append_change(store: *Store, request: StateFrame, out: *abi.AppendResult) Status {
            store.lock.lock();
            defer store.lock.unlock();

            if (check_writable(store)) |status| return status;
            const stream = store.streams.get(request.stream) orelse return .stale;
            if (request.kind == .truncate) {
                if (request.epoch < stream.epoch or request.base >= stream.end) {
                    out.* = result_of(store, store.staged.load(.monotonic));
                    return .ok;
                }
                if (store.truncations.is_full()) return .full;
            }
            if (!can_use_reserve(store, request.kind)) {
                if (request.kind != .trim) return .disk_full;
                apply_trim(store, request.stream, request.base);
                _ = store.changes.fetchAdd(1, .release);
                out.* = result_of(store, store.staged.load(.monotonic));
                return .ok;
            }
            const bytes = frame.bytes_of(@sizeOf(frame.StateCopy));
            const claim = claim_frame(store, bytes, .state) catch |failure|
                return status_of(failure);
            const copy: frame.StateCopy = .init(
                request.kind,
                request.stream,
                request.epoch,
                request.base,
                store.seed,
            );
            stdx.copy(claim.bytes[frame.header_bytes..], std.mem.asBytes(&copy));
            if (request.kind == .delete) claim.segment.deletions += 1;
            stage_state_frame(store, claim, request, out);
            return .ok;
        }

        /// Appends an empty frame that records the durable position. Returns the position after it,
        /// or null if there is no space.
        pub fn mark(store: *Store) ?u64 {
            store.lock.lock();
            defer store.lock.unlock();

            if (!can_use_reserve(store, .mark)) return null;
            const claim = claim_frame(store, frame.header_bytes, .state) catch return null;
            var appended: abi.AppendResult = undefined;
            stage_state_frame(store, claim, .{ .kind = .mark, .length = 0 }, &appended);
            store.stats.marks += 1;
            return claim.segment.end_position();
        }

        fn check_writable(store: *Store) ?Status {
            if (!store.open) return .closed;
            if (store.has_failed()) return .failed;
            return null;
        }

        fn status_of(failure: SpaceError) Status {
            return switch (failure) {
                error.Full => .full,
                error.DiskFull => .disk_full,
            };
        }

        fn stage_state_frame(store: *Store, claim: Claim, request: StateFrame, out: *abi.AppendResult) void {
            const payload = claim.bytes[frame.header_bytes..][0..request.length];
            claim.header.* = .{
                .boot_count = @truncate(store.boot.boot_count),
                .kind = request.kind,
                .flags = @bitCast(frame.Flags{ .sync = request.sync }),
                .crc = 0,
                .stream = request.stream,
                .epoch = request.epoch,
                .generation = claim.segment.generation,
                .offset = claim.offset,
                .base = request.base,
                .high_watermark = 0,
                .count = 0,
                .length = request.length,
                .payload_crc = crc32c(0, payload),
                .mark = frame.mark_none,
                .link_stream = store.link_stream,
                .link_length = store.link_length,
            };
            store.active_index.add_state(claim.segment.table, claim.offset);
            const position = claim.segment.first_position + claim.offset;
            apply_state(store, claim.header, position);
            publish(store, claim, out);
            Store.Writer.start_write(store);
        }

        /// Applies a state frame, on append and on replay.
        pub fn apply_state(store: *Store, header: *const frame.Header, position: u64) void {
            if (header.kind == .producer_snapshot) {
                if (store.streams.get(header.stream)) |stream| stream.producer_snapshot = position;
                return; // frees no data, so the recycler need not rescan
            }
            _ = store.changes.fetchAdd(1, .release);
            switch (header.kind) {
                .fence => if (store.streams.get(header.stream)) |stream| {
                    stream.fence = @max(stream.fence, header.epoch);
                },
                .trim => apply_trim(store, header.stream, header.base),
                .truncate => if (store.streams.get(header.stream)) |stream| {
                    const added = store.truncations.add(&stream.truncations, .{
                        .stream = header.stream,
                        .epoch = header.epoch,
                        .base = header.base,
                        .position = position,
                        .next = link_none,
                    });
                    assert(added); // the caller checked the capacity
                    // A snapshot covers only committed batches. The stored high watermark lags, so the
                    // loader must still check the snapshot against the end of its epoch. A replay may
                    // see a later high watermark in a segment index, and then drops a valid snapshot.
                    if (header.base < stream.high_watermark) stream.producer_snapshot = 0;
                    store.active_index.truncate(stream, header.base);
                    stream.apply_truncate(header.base);
                    store.usage_scan.invalidate(header.stream, .{ .start = header.base });
                },
                .delete => {
                    if (store.streams.get(header.stream)) |stream| {
                        store.truncations.forget(&stream.truncations, std.math.maxInt(u64));
                        store.unowned.free_below(header.stream, std.math.maxInt(i64));
                        store.usage_scan.invalidate(header.stream, .all);
                    }
                    store.streams.delete(header.stream, position);
                },
                else => {},
            }
        }

        fn apply_trim(store: *Store, id: u32, offset: i64) void {
            const stream = store.streams.get(id) orelse return;
            store.usage_scan.invalidate(id, .{ .start = stream.log_start, .end = offset });
            stream.apply_trim(offset);
            store.unowned.free_below(id, offset);
        }

        fn publish(store: *Store, claim: Claim, out: *abi.AppendResult) void {
            const header = claim.header;
            store.link_stream = header.stream;
            store.link_length = header.length;
            claim.segment.used = claim.offset + @as(u32, @intCast(claim.bytes.len));
            store.ring.advance(claim.bytes.len);
            const position = claim.segment.end_position();
            out.* = result_of(store, position);
            store.staged.store(position, .seq_cst);
            if (Store.Allocation.is_low(store, claim.segment)) store.maintenance_wakeup.notify();
        }

        fn result_of(store: *const Store, position: u64) abi.AppendResult {
            return .{ .log_position = @floatFromInt(position), .credit = @floatFromInt(store.credit_granted) };
        }

        /// Reserves space for a frame in the ring and in a segment.
        fn claim_frame(store: *Store, bytes: u32, class: Class) SpaceError!Claim {
            assert(bytes % 8 == 0);
            const must_roll = !fits(store, &store.segments.segments[store.open_file_id], bytes, class);
            // A leader with larger segments can send a batch that no segment here can hold.
            if (must_roll and bytes > capacity(store, store.options.segment_bytes)) return error.Full;
            if (must_roll and store.next_file_id != null and bytes > next_capacity(store)) {
                store.allocation.rejected_bytes = @max(store.allocation.rejected_bytes, bytes);
                store.maintenance_wakeup.notify();
                return error.Full;
            }
            if (!must_roll or !store.ring.is_oversized(bytes)) return reserve(store, bytes, class, must_roll);
            // An oversized frame could overwrite the padding frame of its own roll, so a mark rolls.
            try roll_now(store);
            return reserve(store, bytes, class, false);
        }

        /// Closes the active segment and starts the next with a mark frame. Requires the lock.
        pub fn roll_now(store: *Store) SpaceError!void {
            const claim = try reserve(store, frame.header_bytes, .state, true);
            var appended: abi.AppendResult = undefined;
            stage_state_frame(store, claim, .{ .kind = .mark, .length = 0 }, &appended);
        }

        /// Bytes of batch frames that a new segment holds, besides a mark and the padding frame.
        fn capacity(store: *const Store, file_bytes: u32) u64 {
            return file_bytes -| (frame.segment_header_bytes + 2 * frame.header_bytes + state_reserve(store));
        }

        fn next_capacity(store: *const Store) u64 {
            return capacity(store, store.segments.segments[store.next_file_id.?].allocated());
        }

        fn reserve(store: *Store, bytes: u32, class: Class, must_roll: bool) SpaceError!Claim {
            var segment = &store.segments.segments[store.open_file_id];
            var ring_bytes = store.ring.footprint(bytes);
            if (must_roll) {
                if (store.next_file_id == null) {
                    return if (store.out_of_space) error.DiskFull else error.Full;
                }
                ring_bytes += frame.header_bytes + staging_ring.alignment;
            }
            const ring_reserve = if (class == .batch) state_ring_bytes(store) else 0;
            // A run must be fully written before its start leaves the ring, because readers then
            // read all of it from the file.
            ring_bytes += store.options.index_interval;
            // An empty ring accepts any frame.
            if (@min(ring_bytes + ring_reserve, store.ring.size) > store.ring.free()) return error.Full;
            if (must_roll) {
                roll(store);
                segment = &store.segments.segments[store.open_file_id];
                assert(fits(store, segment, bytes, class));
            }
            if (class == .batch) store.credit_granted -|= bytes;
            const buffer = store.ring.slice(store.ring.head, bytes);
            // Zero the padding. The caller writes everything else.
            @memset(buffer[bytes - 8 ..], 0);
            return .{
                .header = frame.as_header(buffer),
                .bytes = buffer,
                .segment = segment,
                .offset = segment.used,
            };
        }

        /// Every segment reserves space for its padding frame. Without a next segment it also
        /// reserves space for state frames, because freeing the disk requires trims.
        fn fits(store: *Store, segment: *const segments.Segment, bytes: u32, class: Class) bool {
            const table = &store.active_index.tables[segment.table];
            if (table.is_full()) return false;
            // The last entry stays free, because recovery accepts no state frame after a full table.
            if (class == .batch and table.count + 1 == table.runs.len) return false;
            const can_roll = store.next_file_id != null;
            if (can_roll and is_roll_due(store, segment) and store.credit_granted <= next_capacity(store)) return false;
            const exceeds_credit = class == .batch and bytes > store.credit_granted;
            if (exceeds_credit and table.has_reached(store.options.index_table_bytes)) return false;
            var available: u64 = segment.available();
            available -|= frame.header_bytes;
            if (class == .batch and !can_roll) available -|= state_reserve(store);
            return bytes <= available;
        }

        /// Whether the segment should roll although its file has space left.
        fn is_roll_due(store: *const Store, segment: *const segments.Segment) bool {
            return store.active_index.tables[segment.table].has_reached(store.options.index_table_bytes) or
                segment.deletions >= limits.deleted_streams_max;
        }

        fn state_reserve(store: *const Store) u32 {
            return @min(limits.state_reserve_bytes, store.options.segment_bytes / 8);
        }

        /// Clients can cause any number of state frames, and a full disk would stay full if they used
        /// up the reserve. So trims leave three quarters of it, and only deletions get the last one.
        fn can_use_reserve(store: *const Store, kind: frame.Kind) bool {
            if (!store.out_of_space or store.options.which == .meta) return true;
            const quarters: u32 = switch (kind) {
                .delete => 0,
                .trim => 3,
                else => 1,
            };
            return store.segments.segments[store.open_file_id].available() >= state_reserve(store) / 4 * quarters;
        }

        fn state_ring_bytes(store: *const Store) u64 {
            return @min(limits.state_ring_bytes, store.options.ring_bytes / 16);
        }

        /// Closes the active segment with a padding frame and switches to the next one.
        fn roll(store: *Store) void {
            const old = &store.segments.segments[store.open_file_id];
            const header = store.ring.header(store.ring.head);
            header.* = std.mem.zeroes(frame.Header);
            header.boot_count = @truncate(store.boot.boot_count);
            header.kind = .padding;
            header.flags = @bitCast(frame.Flags{});
            header.generation = old.generation;
            header.offset = old.used;
            header.payload_crc = crc32c(0, "");
            header.mark = frame.mark_none;
            header.link_stream = store.link_stream;
            header.link_length = store.link_length;
            store.link_stream = 0;
            store.link_length = 0;
            old.used += frame.header_bytes;
            old.state = .closed;
            store.ring.head += frame.header_bytes;

            const file_id = store.next_file_id.?;
            const new = &store.segments.segments[file_id];
            assert(new.state == .ready);
            assert(new.generation == old.generation + 1);
            assert(new.first_position == old.first_position + old.bytes);
            const head = std.mem.alignForward(u64, store.ring.head, staging_ring.alignment);
            store.ring.head = head;
            new.ring_cursor = head - frame.segment_header_bytes;
            new.used = frame.segment_header_bytes;
            new.state = .open;
            store.active_index.tables[new.table].ring_cursor = new.ring_cursor;
            store.segments.live_add(file_id);
            store.open_file_id = file_id;
            store.next_file_id = null;
            store.maintenance_wakeup.notify();
        }

        /// Bytes of batches that can be appended now, counting each as `cost` does.
        pub fn credit(store: *const Store) u64 {
            if (!store.open or store.has_failed()) return 0;
            const segment = &store.segments.segments[store.open_file_id];
            const table = &store.active_index.tables[segment.table];
            const table_rest = @min(
                table.runs.len - table.count,
                table.states.len - table.states_count,
            );
            const rest = @min(
                @as(u64, segment.available()) -| frame.header_bytes,
                table_rest * frame.header_bytes,
            );
            const rolls_max = 2;
            const ring_overhead = state_ring_bytes(store) + store.options.index_interval +
                rolls_max * (frame.header_bytes + staging_ring.alignment);
            const in_ring = store.ring.free() -| ring_overhead;
            if (store.next_file_id == null) {
                if (table.has_reached(store.options.index_table_bytes)) return 0;
                return @min(in_ring, rest -| state_reserve(store));
            }
            // A frame that does not fit in this segment goes to the next one. A roll that is due
            // waits until the next segment can take all of the credit.
            const in_next = @min(next_capacity(store), table.runs.len * frame.header_bytes);
            return @min(in_ring, if (is_roll_due(store, segment)) in_next else @max(rest, in_next));
        }

        /// Returns the credit that a batch of `length` bytes consumes.
        pub fn cost(length: u32) u32 {
            return frame.bytes_of(length);
        }
    };
}
