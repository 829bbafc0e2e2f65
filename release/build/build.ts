// `bun run build` writes dist/pyralog, an executable for this machine with the native library
// embedded.

import { mkdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { compile } from "./executable.ts";
import { root, say, seconds } from "./progress.ts";
import { entry, setUp } from "./toolchain.ts";

await entry(async () => {
  const { bun } = await setUp();
  const startMs = performance.now();
  const output = join(root, "dist", "pyralog");
  mkdirSync(join(root, "dist"), { recursive: true });
  await compile(bun, output);
  const megabytes = (statSync(output).size / 1e6).toFixed(1);
  say(`dist/pyralog: ${megabytes} MB in ${seconds(startMs)}`);
  return 0;
});
