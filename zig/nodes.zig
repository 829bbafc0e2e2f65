//! The root of a test library that runs the engine inside the replication simulator.

comptime {
    _ = @import("testing/sim_engine.zig");
}
