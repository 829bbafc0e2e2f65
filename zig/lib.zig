//! The root of libpyralog. A Zig module can import only files below its root file, so the roots
//! are in this folder and everything else is in subfolders.

const abi = @import("abi/abi.zig");

pub const std_options = abi.std_options;
pub const panic = abi.panic;

comptime {
    _ = abi;
}
