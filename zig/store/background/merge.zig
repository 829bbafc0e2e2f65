//! The segment merge replaces adjacent sealed segments with one file that holds only their live
//! frames, in partition order. The output takes the generation and first position of the last input,
//! so each stream's offsets stay in segment order.
//!
//! 1. Copy the live frames to `merge.new` (merge_copy.zig).
//! 2. Sync it, rename it to a segment file and write its index.
//! 3. Replace the inputs in the live list. They become `retired`, and searches in progress restart.
//! 4. Wait for a checkpoint, which lists the output instead of the inputs. This commits the merge.
//! 5. Delete each input once no reader has it pinned, or reuse its file if it was only sorted.
//!
//! Recovery deletes whichever side the checkpoint does not list. A merge may act on a trim,
//! truncation or deletion that is not yet durable, because a checkpoint is never ahead of the log.
//!
//! Invariant: a merge, interrupted at any point, changes the result of no read, digest or lookup,
//! except that unowned batches disappear in step 3 (unowned.zig).

const std = @import("std");
const active = @import("../index/active.zig");
const io_layer = @import("../../os/io.zig");
const limits = @import("../limits.zig");
const merge_copy = @import("merge_copy.zig");
const merge_policy = @import("merge_policy.zig");
const segments = @import("../segments.zig");
const segment_file = @import("../format/segment_file.zig");

/// The pause after a failed merge or deletion.
const retry_ns: u64 = 5 * std.time.ns_per_s;

pub fn MergeType(comptime Store: type) type {
    return struct {
        const Merge = @This();
        const Copy = merge_copy.CopyType(Store);
        const SegmentFile = segment_file.SegmentFileType(Store);

        copy: ?Copy = null,
        /// Usage or free space has changed since the policy last chose nothing.
        may_have_work: bool = false,
        turns: merge_policy.Turns = .{},
        /// When the rate limit allows the next step, and when to continue after an error.
        next_ns: u64 = 0,
        paused_until_ns: u64 = 0,
        /// `Policy.pause_ns_max`, and when to evaluate it again.
        pause_ns_max: ?u64 = 0,
        review_ns: u64 = 0,
        /// What the last step wrote.
        step_bytes: u64 = 0,
        /// When the last step has been over for a quarter of its duration.
        rested_ns: u64 = 0,
        /// Until then, sorts must keep ahead of background reads. Readers write these two.
        demand_until_ns: std.atomic.Value(u64) = .init(0),
        has_new_demand: std.atomic.Value(bool) = .init(false),

        pub fn deinit(merge: *Merge) void {
            if (merge.copy) |*copy| copy.deinit();
            merge.copy = null;
        }

        /// Does one bounded unit of work. Returns false if there is none. An error abandons the
        /// merge and delays no other maintenance.
        pub fn step(store: *Store) bool {
            const merge = &store.merge;
            if (merge.paused_until_ns != 0 and store.io.now_ns() < merge.paused_until_ns) return false;
            return work(store) catch |failure| {
                abandon(store);
                if (failure == error.NoSpace and (store.reserve_file.release() catch false)) return true;
                _ = store.counters.merge_errors.fetchAdd(1, .monotonic);
                merge.paused_until_ns = store.io.now_ns() + retry_ns;
                return true;
            };
        }

        /// Returns when the merge in progress may continue, or null if there is none.
        pub fn next_time(store: *const Store) ?u64 {
            return if (store.merge.copy != null and store.maintenance.retry_ns == 0) paced_time(store) else null;
        }

        fn paced_time(store: *const Store) u64 {
            const merge = &store.merge;
            var pause_ns_max = if (merge.pause_ns_max) |per_mib_ns| per_mib_ns * merge.step_bytes / (1 << 20) else limits.background_pause_ns_max;
            if (merge.next_ns < merge.demand_until_ns.load(.monotonic)) pause_ns_max = @min(pause_ns_max, merge.rested_ns -| merge.next_ns);
            return store.pacer.next_time(.{ .due_ns = merge.next_ns, .pause_ns_max = pause_ns_max });
        }

        /// Once background reads have cost a segment about as many operations as its sort would, they wait
        /// for that sort. The segment must be pinned. Acquires the lock.
        pub fn count_scattered_read(store: *Store, file_id: u32) void {
            const now = store.io.now_ns();
            store.lock.lock();
            defer store.lock.unlock();

            const segment = &store.segments.segments[file_id];
            segment.scattered_reads +|= 1;
            const usage = segment.usage orelse return;
            if (segment.is_merged() or segment.sort_by_ns != 0) return;
            // A fragmented segment will be sorted anyway.
            const bytes_per_read = if (usage.is_fragmented()) limits.sort_bytes_per_read else 2 * limits.efficient_read_bytes;
            if (segment.scattered_reads < @max(limits.sort_reads_min, usage.live / bytes_per_read)) return;
            segment.sort_by_ns = now + limits.sort_wait_ns;
            store.merge.demand_until_ns.store(now + limits.sort_demand_ns, .monotonic);
            store.merge.has_new_demand.store(true, .monotonic);
            store.maintenance_wakeup.notify();
        }

        pub fn is_input(store: *const Store, segment: *segments.Segment) bool {
            const copy = if (store.merge.copy) |*copy| copy else return false;
            return std.mem.findScalar(*segments.Segment, copy.inputs(), segment) != null;
        }

        fn work(store: *Store) merge_copy.Error!bool {
            const merge = &store.merge;
            if (try delete_retired(store)) return true;
            const rate = store.options.merge_bytes_per_s;
            if (rate == 0) return false;
            if (Store.UsageScan.step(store)) return true;
            const copy = if (merge.copy) |*copy| copy else return begin(store);
            const now = store.io.now_ns();
            if (now >= merge.review_ns) try review_urgency(store);
            if (now < paced_time(store) and !store.out_of_space) return false;
            if (copy.is_complete()) {
                try finish(store, copy);
                merge.deinit();
                return true;
            }
            const bytes: u64 = try copy.step();
            merge.step_bytes = bytes;
            merge.rested_ns = now + 5 * (store.io.now_ns() - now) / 4;
            merge.next_ns = now + bytes * std.time.ns_per_s / rate;
            _ = store.counters.merge_written_bytes.fetchAdd(bytes, .monotonic);
            store.counters.merge_remaining_bytes.store(copy.remaining_bytes, .monotonic);
            return true;
        }

        fn begin(store: *Store) merge_copy.Error!bool {
            const merge = &store.merge;
            if (merge.has_new_demand.swap(false, .monotonic)) merge.may_have_work = true;
            if (!merge.may_have_work and !store.out_of_space) return false;
            var buffer: [merge_policy.inputs_max]*segments.Segment = undefined;
            const inputs = choose(store, try Store.Maintenance.measure_space(store), &buffer);
            merge.may_have_work = inputs.len > 0;
            if (inputs.len == 0) return false;
            merge.copy = .init(store, inputs);
            merge.review_ns = 0;
            try merge.copy.?.begin();
            return true;
        }

        /// Free space, less what the committing checkpoint may need.
        fn usable_bytes(store: *Store, space: Store.Maintenance.Space) u64 {
            const reserve = if (store.out_of_space) store.reserve_file.size() else 0;
            return (space.free + reserve) -| store.checkpoint.pending_bytes;
        }

        fn review_urgency(store: *Store) io_layer.Error!void {
            const space = try Store.Maintenance.measure_space(store);
            const free_bytes = usable_bytes(store, space);
            store.lock.lock();
            defer store.lock.unlock();

            const policy = policy_of(store, space, free_bytes);
            store.merge.pause_ns_max = policy.pause_ns_max();
            store.merge.review_ns = policy.now_ns + limits.background_pause_ns_max;
        }

        /// Requires the lock.
        fn policy_of(store: *Store, space: Store.Maintenance.Space, free_bytes: u64) merge_policy.Policy {
            return .{
                .table = &store.segments,
                .now_ns = store.io.now_ns(),
                .wall_ms = store.wall_ms(),
                .is_space_low = space.is_low(),
                .durable = store.durable.load(.seq_cst),
                .free_bytes = free_bytes,
                .runs_max = @intCast(@min(store.maintenance.order.len, store.options.index_table_bytes / @sizeOf(active.Run))),
                .segment_bytes = store.options.segment_bytes,
                .is_disk_full = store.out_of_space,
                .has_sort_demand = store.io.now_ns() < store.merge.demand_until_ns.load(.monotonic),
                .are_tables_filling = store.truncations.is_half_full() or store.streams.has_many_deleted(),
            };
        }

        fn choose(store: *Store, space: Store.Maintenance.Space, buffer: []*segments.Segment) []*segments.Segment {
            const free_bytes = usable_bytes(store, space);
            store.lock.lock();
            defer store.lock.unlock();

            const table = &store.segments;
            const chosen = policy_of(store, space, free_bytes).choose(&store.merge.turns) orelse return buffer[0..0];
            const inputs = buffer[0 .. chosen.end - chosen.first];
            for (inputs, table.live[chosen.first..chosen.end]) |*input, file_id| input.* = &table.segments[file_id];
            return inputs;
        }

        fn abandon(store: *Store) void {
            if (store.merge.copy == null) return;
            store.merge.deinit();
            store.counters.merge_remaining_bytes.store(0, .monotonic);
            Store.Recycle.request_pass(store);
            // If this fails, the next merge overwrites the file or the next boot deletes it.
            SegmentFile.delete_merge_output(store) catch {};
        }

        /// Steps 2 and 3.
        fn finish(store: *Store, copy: *Copy) merge_copy.Error!void {
            const output = try claim_output(store, copy);
            errdefer {
                store.lock.lock();
                retire(store, output);
                store.lock.unlock();
            }

            try store.io.truncate(copy.file.?, output.bytes);
            try SegmentFile.write_header(store, copy.file.?, SegmentFile.header_of(store, output.file_id, output));
            var paths: [2]Store.PathBuffer = undefined;
            try store.io.rename(
                store.path_of(&paths[0], segment_file.merge_output_name, .{}),
                store.path_of(&paths[1], "{d:0>10}.seg", .{output.file_id}),
            );
            const maintenance = &store.maintenance;
            try Store.SealedIndex.write(store, output.file_id, &copy.index, maintenance.order, maintenance.buffer);
            // A trim scan in progress would count the moved bytes twice.
            std.debug.assert(store.trim_scan.generation == 0);
            if (!replace_inputs(store, copy, output)) {
                for (copy.inputs()) |input| Store.UsageScan.update(store, input);
                return Store.Recycle.request_pass(store);
            }
            copy.correct_stream_sizes();
            Store.UsageScan.update(store, output);
            Store.Scrub.skip_segment(store, output.generation);
        }

        fn claim_output(store: *Store, copy: *const Copy) error{TooManyFiles}!*segments.Segment {
            store.lock.lock();
            defer store.lock.unlock();

            const output = store.segments.at(store.segments.first_absent() orelse return error.TooManyFiles);
            const last = copy.last_input();
            output.state = .preparing;
            output.generation = last.generation;
            output.first_position = last.first_position;
            output.merged_span = last.span();
            output.used = copy.written;
            output.bytes = std.mem.alignForward(u32, copy.written, io_layer.direct_bytes);
            return output;
        }

        /// Returns false and discards the output if the node may own a batch again that it lacks.
        fn replace_inputs(store: *Store, copy: *const Copy, output: *segments.Segment) bool {
            store.lock.lock();
            defer store.lock.unlock();

            if (copy.has_dropped and copy.revocations != store.unowned.revocations) {
                retire(store, output);
                return false;
            }
            store.evict_through(output.generation);
            var input_bytes: u64 = 0;
            for (copy.inputs()) |input| {
                input_bytes += input.allocated();
                store.segments.live_remove(input.file_id);
                retire(store, input);
            }
            output.state = .sealed;
            store.segments.live_add(output.file_id);
            copy.relocate_snapshots();
            store.summaries.invalidate(output.generation);
            _ = store.counters.merges.fetchAdd(1, .monotonic);
            _ = store.counters.merge_freed_bytes.fetchAdd(input_bytes -| output.bytes, .monotonic);
            return true;
        }

        /// Schedules the deletion of a segment that is not in the live list. Requires the lock.
        pub fn retire(store: *Store, segment: *segments.Segment) void {
            segment.state = .retired;
            segment.freed_at = Store.Checkpoint.count_next(store);
            store.checkpoint.requested = true;
        }

        /// Step 5. Returns whether there was a segment to release.
        fn delete_retired(store: *Store) io_layer.Error!bool {
            const file_id = find_deletable(store) orelse return false;
            if (is_reusable(&store.segments.segments[file_id])) {
                try Store.Recycle.free(store, file_id);
            } else {
                Store.FdCache.forget(store, file_id);
                try SegmentFile.delete(store, file_id);
            }
            store.merge.may_have_work = true;
            Store.Recycle.request_pass(store);
            return true;
        }

        /// A log that is sorted as it grows would otherwise always write to new files, which sync more
        /// slowly. A merge that was to free space or erase records must not keep the file.
        fn is_reusable(input: *const segments.Segment) bool {
            if (input.health != .intact) return false;
            const usage = input.usage orelse return false;
            return usage.is_fragmented() and usage.reclaimable < input.allocated() / 10 and input.erase_at_ms == segments.never_ms;
        }

        fn find_deletable(store: *Store) ?u32 {
            store.lock.lock();
            defer store.lock.unlock();

            for (store.segments.segments[0..store.segments.file_count]) |*segment| {
                if (segment.state != .retired or segment.pins > 0) continue;
                if (segment.freed_at < store.checkpoint.count) return segment.file_id;
            }
            return null;
        }

        /// Free space that the log must leave. It covers the merge of any one segment, and the
        /// indexes and checkpoint that may be written first.
        pub fn headroom_bytes(store: *const Store, disk_bytes: u64) u64 {
            const minimum = limits.free_space_min(disk_bytes);
            if (store.options.merge_bytes_per_s == 0) return minimum;
            const overhead = 2 * (merge_policy.file_overhead_bytes + store.checkpoint.pending_bytes);
            return @max(minimum, @min(@as(u64, store.options.segment_bytes) * 3 / 2 + overhead, disk_bytes / 4));
        }
    };
}
