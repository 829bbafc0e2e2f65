// Reproducible archives. File order, owner, mode and time are fixed, and compression uses the
// pinned Bun version.

import { readFileSync, rmSync } from "node:fs";
import { basename, dirname } from "node:path";
import { runStep, SetupError } from "../build/progress.ts";

/** Level 10 saves 1.1 MB over level 9. Level 12 saves no more. */
const level = 10;

/** The `tar` of macOS lacks the options that make an archive reproducible. */
export function gnuTar(): string {
  const path = Bun.which("gtar") ?? Bun.which("tar");
  if (path !== null && Bun.spawnSync([path, "--version"]).stdout.includes("GNU tar")) return path;
  throw new SetupError("GNU tar is required, but was not found. On macOS: brew install gnu-tar");
}

/** Packs `folder` under its own name into `output`, a .tar.gz. */
export async function pack(folder: string, output: string, date: Date): Promise<void> {
  const tar = `${output}.tar`;
  const reproducible = [
    "--sort=name",
    "--format=ustar",
    "--owner=0",
    "--group=0",
    "--numeric-owner",
  ];
  const time = `--mtime=@${Math.floor(date.getTime() / 1000)}`;
  const contents = [`--directory=${dirname(folder)}`, basename(folder)];
  await runStep(
    [gnuTar(), ...reproducible, time, "--mode=u=rwX,go=rX", "-cf", tar, ...contents],
    "packing",
  );
  const bytes = readFileSync(tar);
  rmSync(tar);
  await Bun.write(output, Bun.gzipSync(bytes, { library: "libdeflate", level }));
}
