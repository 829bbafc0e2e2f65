// Loaded before every `bun test`. Rebuilds the native library if its Zig sources have changed, so that
// a test runs the code that was just edited. The test runner has done that before it starts a job.

import { buildLibrary } from "../../release/build/library.ts";
import { findZig } from "../../release/build/toolchain.ts";

if (process.env["TEST_TIER"] === undefined) await buildLibrary(await findZig());
