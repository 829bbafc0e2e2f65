// Builds the Zig programs on first use.

import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { findZig } from "../../release/build/toolchain.ts";
import { cacheDir, cached, run } from "../../test/harness/tools/tools.ts";

/** Path of the program in `<name>.zig` here. */
export async function nativeProgram(name: string): Promise<string> {
  const source = join(import.meta.dir, `${name}.zig`);
  const key = `native/${name}-${Bun.hash(readFileSync(source)).toString(16)}`;
  const target = join(cacheDir, key);
  if (existsSync(target)) return target;
  const zig = await findZig();
  console.error(`building bench/native/${name}.zig ...`);
  return cached(key, (scratch) => {
    const program = join(scratch, "program");
    const flags = ["-O", "fast", "-fllvm", "-lc", `-femit-bin=${program}`];
    run([zig, "build-exe", ...flags, source], scratch);
    return program;
  });
}
