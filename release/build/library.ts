// Builds the native library for this machine if its sources have changed.
//
// This calls the compiler directly, because `zig build` first spends minutes compiling its build
// runner on a new machine. test/release/library_flags.test.ts checks that the flags match build.zig.

import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { Glob } from "bun";
import { hostTarget } from "../archive/targets.ts";
import { runStep, root, logLine, seconds } from "./progress.ts";

/** `#native` in package.json imports this name on every platform. macOS ignores the extension. */
const libraryName = "libpyralog.so";

/** The release target of this machine. A native target would link against the SDK of a Mac's Xcode. */
export function targetFlags(): readonly string[] {
  const cpu = process.arch === "x64" ? "x86_64_v2" : "baseline";
  return ["-target", hostTarget()?.triple ?? "native", "-mcpu", cpu];
}

/** The flags of build.zig's `lib` step, without the cache and output paths. */
export function libraryFlags(source = "zig/lib.zig"): readonly string[] {
  const module = [`-Mroot=${source}`, "-lc", "--name", "pyralog", "-dynamic"];
  return ["build-lib", "-fllvm", "-fstrip", "-Osafe", ...targetFlags(), ...module];
}

function sourcesHash(zig: string, flags: readonly string[]): string {
  const hash = new Bun.CryptoHasher("sha256");
  hash.update([zig, ...flags].join("\0"));
  for (const path of [...new Glob("zig/**/*.zig").scanSync(root)].sort()) {
    hash.update(`\0${path}\0`);
    hash.update(readFileSync(join(root, path)));
  }
  return hash.digest("hex");
}

/**
 * Builds the library if needed and returns its path. The file is replaced by a rename, so running
 * processes are unaffected. Tests pass `folder` and `flags` to build other root files.
 */
export async function buildLibrary(
  zig: string,
  folder = "native",
  flags = libraryFlags(),
): Promise<string> {
  const directory = join(root, "zig-out", folder);
  const output = join(directory, libraryName);
  const stamp = join(directory, ".built");
  const sources = sourcesHash(zig, flags);
  const stampOf = (): string => `${sources} ${statSync(output).mtimeMs}`;
  if (existsSync(output) && existsSync(stamp)) {
    if (readFileSync(stamp, "utf8") === stampOf()) return output;
  }
  const startMs = performance.now();
  logLine("library: building");
  mkdirSync(directory, { recursive: true });
  const temporary = `${output}.${process.pid}`;
  const caches = ["--cache-dir", join(root, ".zig-cache"), `-femit-bin=${temporary}`];
  try {
    await runStep([zig, ...flags, ...caches], "building the library");
    renameSync(temporary, output);
  } finally {
    rmSync(temporary, { force: true });
  }
  await Bun.write(stamp, stampOf());
  logLine(`library: built in ${seconds(startMs)}`);
  return output;
}
