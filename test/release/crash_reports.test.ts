// Crashes the runtime that the executables for macOS and Windows are built from. Bun uploads a report by
// running curl, so a script of that name records where the report would go.

import { expect, test } from "bun:test";
import { existsSync, mkdtempDisposableSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { copyWithoutUploads } from "../../release/build/crash_reports.ts";
import { until } from "../harness/until.ts";

test("release: the runtime sends its crash report to no host", async () => {
  using folder = mkdtempDisposableSync(join(tmpdir(), "pyralog-crash-"));
  const runtime = join(folder.path, "bun");
  const calls = join(folder.path, "calls");
  copyWithoutUploads(process.execPath, runtime);
  writeFileSync(join(folder.path, "curl"), `#!/bin/sh\necho "$@" > ${calls}\n`, { mode: 0o755 });
  const crash = 'require("bun:ffi").read.u8(8)';
  const child = Bun.spawn(["/bin/sh", "-c", 'ulimit -c 0; exec "$@"', "sh", runtime, "-e", crash], {
    // The variable gives Linux the default of the other systems.
    env: { PATH: folder.path, BUN_ENABLE_CRASH_REPORTING: "1" },
    stderr: "ignore",
  });
  await child.exited;
  await until("Bun has run curl", () => existsSync(calls) && readFileSync(calls).length > 0);
  expect(readFileSync(calls, "utf8").match(/\w+:\/\/[^/]*/g)).toEqual(["file://"]);
});
