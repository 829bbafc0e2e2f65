// `bun run build` writes dist/pyralog, an executable for this machine with the native library
// embedded.
//
// Bun finds this file by its name. package.json must have no script called "build", because npm then
// prepares an install from a Git URL with an install of its own, which leaves a broken link under `-g`.

import { mkdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { compile } from "./release/build/executable.ts";
import { root, logLine, seconds } from "./release/build/progress.ts";
import { runMain, setUp } from "./release/build/toolchain.ts";

await runMain(async () => {
  const { bun } = await setUp();
  const startMs = performance.now();
  const output = join(root, "dist", "pyralog");
  mkdirSync(join(root, "dist"), { recursive: true });
  await compile(bun, output);
  const megabytes = (statSync(output).size / 1e6).toFixed(1);
  logLine(`dist/pyralog: ${megabytes} MB in ${seconds(startMs)}`);
  return 0;
});
