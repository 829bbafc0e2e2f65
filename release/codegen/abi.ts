// `bun run abi` generates src/storage/abi.gen.ts and zig/include/pyralog.h from zig/abi/abi.zig.
// With `--check`, it fails if the committed files are stale.

import { join } from "node:path";
import { runStep, root, SetupError, logLine } from "../build/progress.ts";
import { runMain, findZig } from "../build/toolchain.ts";

const outputs = [
  { generated: "zig-out/abi/abi.gen.ts", committed: "src/storage/abi.gen.ts" },
  { generated: "zig-out/abi/pyralog.h", committed: "zig/include/pyralog.h" },
] as const;

async function textOf(path: string): Promise<string> {
  const file = Bun.file(join(root, path));
  return (await file.exists()) ? await file.text() : "";
}

await runMain(async () => {
  const options = process.argv.slice(2);
  if (options.some((option) => option !== "--check")) {
    throw new SetupError("usage: bun run abi [--check]");
  }
  await runStep([await findZig(), "build", "abi-output"], "generating the ABI files");
  let stale = 0;
  for (const { generated, committed } of outputs) {
    const text = await textOf(generated);
    if (text === (await textOf(committed))) continue;
    stale += 1;
    if (options.length === 0) await Bun.write(join(root, committed), text);
    logLine(`abi: ${committed} ${options.length === 0 ? "written" : "is stale; run: bun run abi"}`);
  }
  if (stale === 0) logLine("abi: up to date");
  return options.length > 0 && stale > 0 ? 1 : 0;
});
