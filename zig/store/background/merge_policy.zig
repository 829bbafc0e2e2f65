//! Chooses the inputs of the next merge from the results of the usage scan. In priority order:
//! 1. Sparse segments, emptiest first. At least half is dead, so a merge copies at most one byte
//!    per byte freed. When space is low a quarter is enough, and on a full disk a tenth.
//!    So is a tenth of unowned batches, which retention would not free any sooner than the rest.
//! 2. A segment with dead batches that have reached their erasure deadline, earliest first.
//!    A corrupt segment whose batches are repaired counts as due now.
//! 3. A segment that keeps truncations or deleted stream ids in use, when those are running out.
//!    This takes turns with 2, because a client can keep either from ever ending.
//!    The same goes for 1, so 2 or 3 goes first once sparse merges have copied a whole segment,
//!    unless space is low. Merges for 1 and 4 thus keep at least half of the bytes copied.
//! 4. Eight or more small or merged segments, none larger than the others together. A byte is then
//!    copied at most once each time its file doubles. Unless space is low, they go before 1 and use
//!    its turns, because every erasure deadline can add a segment, and a cold read may search all.
//! 5. A fragmented segment, which is rewritten once, in partition order, unless space is low. The
//!    newest goes first, because it is the most likely to be cached and is retained the longest.
//!    Before it go the segments that background reads wait for, oldest first.

const limits = @import("../limits.zig");
const segments = @import("../segments.zig");
const Segment = segments.Segment;

pub const inputs_max = 16;
const small_inputs_min = 8;
/// Upper bounds on the index bytes per run, and on the fixed size of a segment and its index.
const run_overhead_bytes = 96;
pub const file_overhead_bytes = 24 << 10;

/// The indexes [first, end) of the live segment list.
pub const Inputs = struct { first: u32, end: u32 };

/// What decides the turns of 1 to 4.
pub const Turns = struct {
    /// Copied by merges for 1 and 4 since the last merge for 2 or 3.
    sparse_bytes: u64 = 0,
    is_tables_turn: bool = false,
};

pub const Policy = struct {
    table: *const segments.Table,
    now_ns: u64,
    wall_ms: i64,
    durable: u64,
    /// Disk space that the output and its index may use.
    free_bytes: u64,
    /// Bounds the runs that a merge of several inputs holds in memory.
    runs_max: u32,
    segment_bytes: u32,
    is_space_low: bool,
    is_disk_full: bool,
    are_tables_filling: bool,
    /// Background reads have recently waited for a sort.
    has_sort_demand: bool,

    /// Updates `turns`. Returns null if no merge is worthwhile. Requires the store's lock.
    pub fn choose(policy: *const Policy, turns: *Turns) ?Inputs {
        const sparse = policy.find_sparse();
        const needs_space = sparse != null and (policy.is_space_low or policy.is_disk_full);
        const next = if (needs_space) sparse else policy.find_small() orelse sparse;
        if (next == null or (!needs_space and turns.sparse_bytes >= policy.segment_bytes)) {
            if (policy.find_due(turns.is_tables_turn)) |inputs| {
                turns.* = .{ .is_tables_turn = !turns.is_tables_turn };
                return inputs;
            }
        }
        if (next) |inputs| {
            turns.sparse_bytes +|= file_overhead_bytes;
            for (inputs.first..inputs.end) |index| turns.sparse_bytes +|= policy.at(index).usage.?.live;
            return inputs;
        }
        return if (policy.is_disk_full or policy.is_space_low) null else policy.find_fragmented();
    }

    /// How long a merge may yield to clients per MiB copied, or null if only sorts are due. Merges run one
    /// at a time, so the most urgent one decides, even if it waits for a sort. Requires the store's lock.
    pub fn pause_ns_max(policy: *const Policy) ?u64 {
        if (policy.is_space_low) return 0;
        const required = policy.find_sparse() orelse policy.find_due(false) orelse policy.find_small();
        if (required == null) return null;
        return if (policy.can_wait_for_retention()) limits.merge_pause_ns_max else limits.urgent_merge_pause_ns_max;
    }

    fn find_due(policy: *const Policy, is_tables_turn: bool) ?Inputs {
        const overdue = policy.find_overdue();
        if (!policy.are_tables_filling or (overdue != null and !is_tables_turn)) return overdue;
        return policy.find_obsolete() orelse overdue;
    }

    fn at(policy: *const Policy, index: usize) *const Segment {
        return &policy.table.segments[policy.table.live[index]];
    }

    /// Returns null if the segment cannot be an input. Dead segments are left to the recycler.
    fn usage_of(policy: *const Policy, index: usize) ?segments.Usage {
        const segment = policy.at(index);
        if (segment.deducted or segment.index_corrupt or policy.now_ns < segment.merge_retry_ns) return null;
        // A digest omits frames whose position is not durable.
        if (policy.durable < segment.first_position + segment.span()) return null;
        return segment.usage;
    }

    fn can_merge(policy: *const Policy, inputs: Inputs) bool {
        const count = inputs.end - inputs.first;
        if (count > inputs_max or inputs.end > policy.table.live_count) return false;
        var bytes: u64 = 0;
        var runs: u64 = 0;
        var listed_runs: u64 = 0;
        for (inputs.first..inputs.end) |index| {
            const usage = policy.usage_of(index) orelse return false;
            bytes += usage.live;
            runs += usage.runs;
            listed_runs += usage.listed_runs;
        }
        if (bytes + runs * run_overhead_bytes + file_overhead_bytes > policy.free_bytes) return false;
        // Leave space for producer snapshots, which the usage scan does not measure.
        return count == 1 or (listed_runs < policy.runs_max and bytes <= policy.at(inputs.end - 1).span() / 4 * 3);
    }

    fn find_sparse(policy: *const Policy) ?Inputs {
        const can_wait = policy.can_wait_for_retention();
        var best: ?Inputs = null;
        var best_share: u64 = 0;
        for (0..policy.table.live_count) |index| {
            const single: Inputs = .{ .first = @intCast(index), .end = @intCast(index + 1) };
            if (!policy.is_sparse(index, can_wait) or !policy.can_merge(single)) continue;
            const segment = policy.at(index);
            const share = @as(u64, segment.usage.?.reclaimable) * 100 / @max(1, segment.allocated());
            if (share <= best_share) continue;
            best = single;
            best_share = share;
        }
        var inputs = best orelse return null;
        while (policy.can_merge(.{ .first = inputs.first, .end = inputs.end + 1 }) and
            policy.is_sparse(inputs.end, can_wait)) inputs.end += 1;
        while (inputs.first > 0 and policy.can_merge(.{ .first = inputs.first - 1, .end = inputs.end }) and
            policy.is_sparse(inputs.first - 1, can_wait)) inputs.first -= 1;
        return inputs;
    }

    /// Whether sealed segments take at most twice their live bytes, plus the one segment that
    /// uniform retention leaves partly dead.
    fn can_wait_for_retention(policy: *const Policy) bool {
        var live: u64 = 0;
        var reclaimable: u64 = 0;
        for (0..policy.table.live_count) |index| {
            const usage = policy.usage_of(index) orelse continue;
            live += usage.live;
            if (usage.live > 0) reclaimable += usage.reclaimable;
        }
        return reclaimable <= live + policy.segment_bytes;
    }

    fn is_sparse(policy: *const Policy, index: usize, can_wait: bool) bool {
        const usage = policy.usage_of(index) orelse return false;
        const bytes = policy.at(index).allocated();
        if (policy.is_disk_full) return usage.reclaimable >= bytes / 10;
        if (can_wait and usage.expiring > usage.live / 2) return false;
        if (usage.unowned > 0 and usage.unowned >= bytes / 10) return true;
        // Uploads and compaction trim one partition after another. A merge would copy their backlog, and
        // delay the sorts that they wait for.
        if (can_wait and policy.has_sort_demand and !policy.is_space_low) return false;
        return usage.reclaimable >= if (policy.is_space_low) bytes / 4 else bytes / 2;
    }

    /// In log order, a stream with a short interval could make the oldest segments overdue again
    /// faster than they are copied, and the later ones would never be erased.
    fn find_overdue(policy: *const Policy) ?Inputs {
        var best: ?Inputs = null;
        var before_ms = policy.wall_ms + 1;
        for (0..policy.table.live_count) |index| {
            const single: Inputs = .{ .first = @intCast(index), .end = @intCast(index + 1) };
            const segment = policy.at(index);
            const deadline_ms = @min(segment.erase_at_ms, if (segment.health == .repaired) policy.wall_ms else segments.never_ms);
            if (deadline_ms >= before_ms or !policy.can_merge(single)) continue;
            best = single;
            before_ms = deadline_ms;
        }
        return best;
    }

    fn find_small(policy: *const Policy) ?Inputs {
        for (0..policy.table.live_count) |first| {
            var total: u64 = 0;
            var largest: u64 = 0;
            for (first..@min(first + inputs_max, policy.table.live_count), 1..) |last, count| {
                const segment = policy.at(last);
                const usage = policy.usage_of(last) orelse break;
                total += usage.live;
                // Erasure cuts a reused file after its last frame, so that it is not sparse.
                const is_small = segment.is_merged() or segment.allocated() <= policy.segment_bytes / small_inputs_min;
                if (!is_small or total > policy.segment_bytes) break;
                largest = @max(largest, usage.live);
                const inputs: Inputs = .{ .first = @intCast(first), .end = @intCast(last + 1) };
                if (count >= small_inputs_min and largest <= total / 2 and policy.can_merge(inputs)) return inputs;
            }
        }
        return null;
    }

    fn find_obsolete(policy: *const Policy) ?Inputs {
        for (0..policy.table.live_count) |index| {
            const single: Inputs = .{ .first = @intCast(index), .end = @intCast(index + 1) };
            if ((policy.usage_of(index) orelse continue).has_obsolete and policy.can_merge(single)) return single;
        }
        return null;
    }

    fn find_fragmented(policy: *const Policy) ?Inputs {
        for (0..policy.table.live_count) |index| {
            const single: Inputs = .{ .first = @intCast(index), .end = @intCast(index + 1) };
            if (policy.at(index).sort_by_ns != 0 and policy.can_merge(single)) return single;
        }
        var end = policy.table.live_count;
        while (end > 0) : (end -= 1) {
            const single: Inputs = .{ .first = end - 1, .end = end };
            if ((policy.usage_of(single.first) orelse continue).is_fragmented() and policy.can_merge(single)) return single;
        }
        return null;
    }
};
