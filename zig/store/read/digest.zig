//! Copies as replication asks for them: a stream holds batches of several leader epochs, with gaps,
//! and one that was missed may come late, below others. Epoch and base offset name a copy.
//!
//! What may be there is never called absent: damage and refusals of the medium are told apart.

const std = @import("std");
const frame = @import("../format/frame.zig");
const limits = @import("../limits.zig");
const stdx = @import("../../os/stdx.zig");
const streams = @import("../streams.zig");
const Status = @import("../../abi/status.zig").Status;

/// When a copy counts as stored: synced, or in the hands of the operating system.
pub const Level = enum(u32) { fsync = 0, os = 1 };

/// What a digest says of one copy.
pub const Triple = [3]f64;

pub fn CopiesType(comptime Store: type) type {
    return struct {
        /// Under the lock: a position behind the copy, when it lies in a segment whose directory is
        /// in memory. One in an older segment is durable and stored again, which costs its bytes.
        pub fn ticket_of(store: *Store, stream: *const streams.Stream, epoch: u32, base: i64) ?u64 {
            if (base >= stream.end) return null;
            const place = Store.Tail.holding(store, stream, epoch, base) orelse return null;
            const start = place.table.first_position + place.run.position;
            const end = start + place.run.length;
            return if (store.harmed.within(start, end)) null else end;
        }

        /// One page: a number that says whether nothing else can be there (1) or something may be
        /// damaged (0), then a triple for each copy that starts in the range and is stored.
        pub fn serve_digest(
            walk: *Store.Reader.Walk,
            level: Level,
            target: []u8,
            answer: *Store.Reader.Answer,
        ) Status {
            const store = walk.store;
            const want = &walk.want;
            const to = want.limit;
            const stored = switch (level) {
                .fsync => store.durable.load(.seq_cst),
                .os => store.written.load(.seq_cst),
            };
            var certain = true;
            var rest = target[@sizeOf(f64)..];
            var walked: u64 = 0;
            answer.first = want.offset;
            while (rest.len >= @sizeOf(Triple) and walked < limits.headers_page_bytes) {
                const found = walk.next() orelse switch (walk.outcome) {
                    .damaged, .fault => {
                        certain = false;
                        answer.next = walk.pass_damage();
                        if (answer.next < store.end_of(want.stream)) continue;
                        answer.next = to;
                        break;
                    },
                    .stale => return .stale,
                    .going => unreachable,
                    .empty, .absent => {
                        const is_left = walk.next_offset < to and want.limit < std.math.maxInt(i64);
                        if (walk.outcome == .empty and is_left) {
                            // One that starts in the range reaches beyond it.
                            want.limit = std.math.maxInt(i64);
                            walk.outcome = .going;
                            continue;
                        }
                        answer.next = to;
                        break;
                    },
                    // Trimmed meanwhile.
                    .out_of_range => {
                        answer.next = @min(to, store.log_start(want.stream));
                        break;
                    },
                };
                if (found.header.base >= to) {
                    answer.next = to;
                    break;
                }
                walked += found.header.frame_bytes();
                answer.next = found.header.end();
                if (found.header.base < want.offset) continue;
                if (walk.position() > stored) {
                    // One that came late may be the second: the first may well be stored.
                    if (walk.came_late(found.header.base)) certain = false;
                    continue;
                }
                const triple: Triple = .{
                    @floatFromInt(found.header.base),
                    @floatFromInt(found.header.count),
                    @floatFromInt(frame.Batch.crc(found.payload)),
                };
                rest = stdx.copy_prefix(rest, std.mem.asBytes(&triple));
                answer.batches += 1;
            }
            const known: f64 = @floatFromInt(@intFromBool(certain));
            stdx.copy(target[0..@sizeOf(f64)], std.mem.asBytes(&known));
            answer.bytes = @sizeOf(f64) + answer.batches * @sizeOf(Triple);
            return .ok;
        }
    };
}
