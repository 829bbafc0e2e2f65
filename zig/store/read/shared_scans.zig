//! Decides where clients' small reads of unsorted segments become one sequential scan (ADR 180).
//!
//! In an unsorted segment each batch costs a read, even if the consumers together want the whole file.
//! So the log is divided into spans, and each counts the small reads that clients make in it. Once
//! those would cost the volume more than the span's bytes, a reader that misses the page cache reads
//! the span sequentially, up to its own batch. The other readers then find theirs in the cache. A span
//! also inherits that decision from the one before it, so a long replay pays for the counting once.
//!
//! A request ends at the end of a scanned span, and so does a slow one while many others
//! wait. A consumer of many partitions thus gets the batches of each from the same span. Only the first
//! span is read in pieces, and a page cache of a few spans is enough. A partition that has had a head
//! start gets one batch per request until the scan reaches it.

const std = @import("std");
const stdx = @import("../../os/stdx.zig");

/// On a volume of 3,000 IOPS and 125 MiB/s, one read costs as much as this many bytes.
pub const bytes_per_read = 44 << 10;
/// One read of a scan. A write that queues after it waits for 2 ms on such a volume.
pub const block_bytes = 256 << 10;
/// Fewer requests rarely need enough of a span.
pub const waiting_requests_min = 8;
/// So many misses behind a scan show that the cache has dropped its blocks.
const misses_per_scan = 8;
/// If the cache keeps dropping a span, scanning it again only adds to the small reads.
const scans_max = 3;
/// Readers further apart than this are unlikely to share the cache.
const span_lifetime_ns = 30 * std.time.ns_per_s;
const spans_max = 256;
/// A scan that has read nothing for this long is not worth waiting for.
const scan_idle_ns = std.time.ns_per_s;

/// A segment's generation and a file offset in it.
pub const Place = struct { generation: u32, offset: u32 };

const Span = struct {
    generation: u32 = 0,
    index: u32 = 0,
    used_ns: u64 = 0,
    reads: u32 = 0,
    misses: u32 = 0,
    /// The file offset up to which blocks have been claimed, or 0 before the first.
    scanned_to: u32 = 0,
    /// Whether the span before it was worth a scan, and had one.
    follows_scan: bool = false,

    fn is_shared(span: *const Span) bool {
        return span.scanned_to != 0 or span.follows_scan or span.misses > 0;
    }
};

pub const SharedScans = struct {
    lock: stdx.Mutex = .{},
    /// A scan of this size takes 130 ms on such a volume. Tests lower it.
    span_bytes: u32 = 16 << 20,
    spans: [spans_max]Span = @splat(.{}),
    /// Where and when any scan last claimed a block.
    last_claim: ?struct { generation: u32, index: u32, at_ns: u64 } = null,

    pub const Plan = enum {
        /// Read the batch by itself, as without scans.
        separate,
        /// After a miss in the cache, scan up to the batch. Prefetch no other batches.
        scan,
    };

    pub fn is_same_span(scans: *const SharedScans, a: Place, b: Place) bool {
        return a.generation == b.generation and a.offset / scans.span_bytes == b.offset / scans.span_bytes;
    }

    /// The file offset after the place's span.
    pub fn span_end(scans: *const SharedScans, place: Place) u64 {
        return @as(u64, place.offset / scans.span_bytes + 1) * scans.span_bytes;
    }

    /// Call before each small read. A read ahead is not counted, because its client will repeat it.
    pub fn plan(scans: *SharedScans, place: Place, read: struct { is_counted: bool, now_ns: u64 }) Plan {
        scans.lock.lock();
        defer scans.lock.unlock();

        const span = scans.span_at(place, read.now_ns);
        span.reads +|= @intFromBool(read.is_counted);
        if (span.misses >= misses_per_scan * scans_max) return .separate;
        if (span.scanned_to != 0) return .scan;
        if (!span.follows_scan and span.misses == 0) span.follows_scan = scans.follows_scan(span, read.now_ns);
        return if (scans.is_scan_due(span)) .scan else .separate;
    }

    fn is_scan_due(scans: *const SharedScans, span: *const Span) bool {
        return span.follows_scan or span.reads >= scans.span_bytes / bytes_per_read;
    }

    /// Whether the place's span has had a scan, or is about to.
    pub fn is_shared(scans: *SharedScans, place: Place, now_ns: u64) bool {
        scans.lock.lock();
        defer scans.lock.unlock();

        return scans.span_at(place, now_ns).is_shared();
    }

    /// Whether a running scan will soon reach the place, which is in its segment or the next. A batch
    /// that is read before then costs two reads, because it also splits a block of the scan.
    pub fn is_ahead_of_scan(scans: *SharedScans, place: Place, now_ns: u64) bool {
        scans.lock.lock();
        defer scans.lock.unlock();

        const claim = scans.last_claim orelse return false;
        const span = scans.span_at(place, now_ns);
        if (now_ns > claim.at_ns + scan_idle_ns or span.is_shared()) return false;
        return if (span.generation == claim.generation) span.index > claim.index else span.generation == claim.generation +% 1;
    }

    /// Returns the offset of the next block that the caller must read for the scan to pass `place`.
    pub fn claim_block(scans: *SharedScans, place: Place, now_ns: u64) ?u32 {
        scans.lock.lock();
        defer scans.lock.unlock();

        const span = scans.span_at(place, now_ns);
        if (place.offset < span.scanned_to) return null;
        // Another span may have had the entry since `plan`. Two scans would restart each other without end.
        if (span.scanned_to == 0 and !scans.is_scan_due(span)) return null;
        const offset = @max(span.scanned_to, span.index * scans.span_bytes);
        span.scanned_to = offset + block_bytes;
        scans.last_claim = .{ .generation = span.generation, .index = span.index, .at_ns = now_ns };
        return offset;
    }

    /// Whether a scan has read the place. Near the end of the scan, its block may still be in flight.
    pub fn expects_cached(scans: *SharedScans, place: Place, now_ns: u64) bool {
        scans.lock.lock();
        defer scans.lock.unlock();

        return place.offset + scans.span_bytes / 8 < scans.span_at(place, now_ns).scanned_to;
    }

    /// Two reads in a row were slow, although the second was expected in the cache. One may only have lost the CPU.
    pub fn record_miss(scans: *SharedScans, place: Place, now_ns: u64) void {
        scans.lock.lock();
        defer scans.lock.unlock();

        const span = scans.span_at(place, now_ns);
        // Another reader has already restarted the scan.
        if (place.offset >= span.scanned_to) return;
        span.misses += 1;
        if (span.misses % misses_per_scan != 0) return;
        // The readers that made the scan worthwhile may be gone, so the next one has to be earned again.
        span.scanned_to = 0;
        span.reads = 0;
        span.follows_scan = false;
    }

    /// The threshold is lower than for a first scan, so that a replay near it does not alternate.
    fn follows_scan(scans: *SharedScans, span: *const Span, now_ns: u64) bool {
        const reads_min = scans.span_bytes / bytes_per_read * 2 / 3;
        if (span.index > 0) {
            const before = scans.slot_of(span.generation, span.index - 1);
            const is_before = before.generation == span.generation and before.index == span.index - 1;
            return is_before and is_worthwhile(before, reads_min, now_ns);
        }
        // The previous segment's last span may be short, so any of its spans counts. Only the scan's own
        // readers pay for that search.
        const claim = scans.last_claim orelse return false;
        if (claim.generation +% 1 != span.generation or now_ns > claim.at_ns + span_lifetime_ns) return false;
        for (&scans.spans) |*before| {
            if (before.generation + 1 == span.generation and is_worthwhile(before, reads_min, now_ns)) return true;
        }
        return false;
    }

    fn is_worthwhile(span: *const Span, reads_min: u32, now_ns: u64) bool {
        if (now_ns > span.used_ns + span_lifetime_ns) return false;
        return span.scanned_to != 0 and span.reads >= reads_min and span.misses < misses_per_scan * scans_max;
    }

    fn slot_of(scans: *SharedScans, generation: u32, index: u32) *Span {
        // A segment of the default size has 16 spans. The odd factor spreads other sizes too.
        return &scans.spans[(generation *% 17 +% index) % spans_max];
    }

    fn span_at(scans: *SharedScans, place: Place, now_ns: u64) *Span {
        const index = place.offset / scans.span_bytes;
        const span = scans.slot_of(place.generation, index);
        const is_current = span.generation == place.generation and span.index == index;
        if (!is_current or now_ns > span.used_ns + span_lifetime_ns) span.* = .{ .generation = place.generation, .index = index };
        span.used_ns = @max(span.used_ns, now_ns);
        return span;
    }
};

test "shared scans: a span that the cache keeps dropping is scanned three times, and then read in pieces" {
    var scans: SharedScans = .{};
    const first: Place = .{ .generation = 1, .offset = 0 };
    const last: Place = .{ .generation = 1, .offset = scans.span_bytes - 1 };
    var blocks: u32 = 0;
    for (0..10_000) |_| {
        if (scans.plan(first, .{ .is_counted = true, .now_ns = 0 }) == .separate) continue;
        while (scans.claim_block(last, 0)) |_| blocks += 1;
        scans.record_miss(first, 0);
    }
    try std.testing.expectEqual(scans_max * scans.span_bytes / block_bytes, blocks);
    const next: Place = .{ .generation = 1, .offset = scans.span_bytes };
    try std.testing.expectEqual(.separate, scans.plan(next, .{ .is_counted = true, .now_ns = 0 }));
}

test "shared scans: a scan ends when another span takes its entry" {
    var scans: SharedScans = .{};
    const place: Place = .{ .generation = 1, .offset = scans.span_bytes - 1 };
    const colliding: Place = .{ .generation = 16, .offset = scans.span_bytes };
    while (scans.plan(place, .{ .is_counted = true, .now_ns = 0 }) == .separate) {}
    try std.testing.expectEqual(0, scans.claim_block(place, 0));
    try std.testing.expectEqual(.separate, scans.plan(colliding, .{ .is_counted = true, .now_ns = 0 }));
    try std.testing.expectEqual(null, scans.claim_block(place, 0));
}
