//! The root of `zig build fuzz`. With --fuzz=COUNT it searches for new inputs. It exits with 0 even
//! after a crash, so callers must check for a FUZZING REPORT and for .zig-cache/f/crash.

test {
    _ = @import("codec/batch_fuzz.zig");
    _ = @import("codec/json_fuzz.zig");
    _ = @import("codec/lz4_fuzz.zig");
    _ = @import("codec/snappy_fuzz.zig");
}
