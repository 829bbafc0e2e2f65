// A copy of the working tree, for tests that build or change the project without disturbing other tests.

import { existsSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { cacheDir, root, run } from "../harness/tools/tools.ts";

/** Copies the files that a clone would have, with their uncommitted changes. */
export function copySources(folder: string): void {
  mkdirSync(folder, { recursive: true });
  const list = "git ls-files -z --cached --others --exclude-standard";
  const pack = "tar --null --files-from - --ignore-failed-read -c";
  run(["sh", "-c", `${list} | ${pack} | tar -x -C "$0"`, folder], root);
}

/**
 * Returns the path of a repository with one commit and with the toolchain installed. It keeps Zig's cache
 * and the downloads of the last run.
 */
export function copyCheckout(name: string): string {
  const folder = join(cacheDir, "checkouts", name);
  mkdirSync(folder, { recursive: true });
  for (const entry of readdirSync(folder))
    if (![".zig-cache", ".cache"].includes(entry)) rmSync(join(folder, entry), { recursive: true });
  copySources(folder);
  for (const tools of ["node_modules", ".zig"].filter((each) => existsSync(join(root, each))))
    run(["cp", "--archive", "--link", tools, folder], root);
  commitAll(folder);
  return folder;
}

/** Makes the folder a repository if it is none, and commits its files. */
export function commitAll(folder: string): void {
  const commit = "git -c user.name=test -c user.email=test@example.com commit -qm copy";
  run(["sh", "-c", `git init -q && git add -A && ${commit}`], folder);
}
