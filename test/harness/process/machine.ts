// Describes the machine and commit that a measurement was taken on.

import { readFileSync } from "node:fs";
import { arch, cpus, release, totalmem } from "node:os";
import { version } from "../../../package.json" with { type: "json" };
import { zigVersion } from "../../../release/build/toolchain.ts";
import { root } from "../tools/tools.ts";

export interface Machine {
  readonly at: string;
  /** The short commit hash, followed by `+` if there are uncommitted changes. */
  readonly commit: string;
  /** The release that the commit belongs to. */
  readonly version: string;
  readonly bun: string;
  readonly zig: string;
  readonly kernel: string;
  readonly cpu: string;
  readonly cpus: number;
  readonly memory_gb: number;
  /** File system of the folder that the servers write to. */
  readonly fs: string;
}

function git(...args: readonly string[]): string {
  const done = Bun.spawnSync(["git", ...args], { cwd: root, stdout: "pipe", stderr: "ignore" });
  return done.exitCode === 0 ? done.stdout.toString().trim() : "";
}

/** Type of the file system that holds `folder`, from the longest mount point above it. */
function fileSystemOf(folder: string): string {
  let found = "unknown";
  let longest = -1;
  for (const line of readFileSync("/proc/mounts", "utf8").split("\n")) {
    const [, mount = "", type = ""] = line.split(" ");
    const above = mount === "/" || folder === mount || folder.startsWith(`${mount}/`);
    if (above && mount.length > longest) {
      longest = mount.length;
      found = type;
    }
  }
  return found;
}

export function describeMachine(folder: string): Machine {
  const [processor] = cpus();
  // New results and documentation do not change the code being measured.
  const pathspec = [
    "--untracked-files=no",
    "--",
    ":/",
    ":!/bench/results.jsonl",
    ":!*.md",
    ":!/docs",
  ];
  const changed = git("status", "--porcelain", ...pathspec) === "" ? "" : "+";
  return {
    at: new Date().toISOString(),
    commit: `${git("rev-parse", "--short=12", "HEAD")}${changed}`,
    version,
    bun: Bun.version,
    zig: zigVersion,
    kernel: `${release()} ${arch()}`,
    cpu: processor?.model ?? "unknown",
    cpus: cpus().length,
    memory_gb: Math.round(totalmem() / 2 ** 30),
    fs: fileSystemOf(folder),
  };
}
