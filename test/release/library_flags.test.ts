// release/build/library.ts calls the compiler directly to make the first start fast. Its flags must
// match the ones that build.zig uses.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { libraryFlags } from "../../release/build/library.ts";
import { root } from "../../release/build/progress.ts";
import { findZig } from "../../release/build/toolchain.ts";

/** Options with a path argument that `zig build` adds by itself. */
const pathOption = /^--(cache-dir|global-cache-dir|build-root|zig-lib-dir)$/;

/** Returns the compiler arguments of `zig build lib`, without waiting for the compilation. */
async function compilerArguments(): Promise<readonly string[]> {
  const prefix = join(root, ".cache", "toolchain");
  const command = [await findZig(), "build", "lib", "--verbose", "--prefix", prefix];
  const child = Bun.spawn(command, { cwd: root, stderr: "pipe", detached: true });
  let log = "";
  for await (const chunk of child.stderr) {
    log += Buffer.from(chunk).toString();
    const line = /\/zig (build-lib .*)\n/.exec(log)?.[1];
    if (line === undefined) continue;
    if (child.exitCode === null) process.kill(-child.pid, "SIGKILL");
    return line.split(" ");
  }
  throw new Error(`zig build did not run the compiler:\n${log}`);
}

test("release: the library is built with the flags of build.zig", async () => {
  const flags = (await compilerArguments()).filter(
    (arg, index, all) =>
      !pathOption.test(arg) && !pathOption.test(all[index - 1] ?? "") && arg !== "--listen=-",
  );
  expect(flags).toEqual([...libraryFlags()]);
}, 600_000);
