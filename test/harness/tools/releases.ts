// Executables of earlier releases, built from the history of the repository.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { cached, root, run } from "./tools.ts";

export function buildRelease(commit: string): string {
  return cached(`pyralog-${commit}`, (scratch) => {
    run(["git", "clone", "--quiet", "--no-checkout", root, "."], scratch);
    run(["git", "checkout", "--quiet", commit], scratch);
    // A release builds only with its own version of Bun.
    const { packageManager } = JSON.parse(readFileSync(join(scratch, "package.json"), "utf8"));
    const bun = ["env", "-u", "PYRALOG_ZIG", "npx", "-y", "--allow-scripts=bun", packageManager];
    // Without packages of its own, its scripts would find the Bun in this repository's.
    run([...bun, "install", "--frozen-lockfile"], scratch);
    run([...bun, "run", "build"], scratch);
    return join(scratch, "dist/pyralog");
  });
}

export const previousRelease = { version: "0.10.0", commit: "5c2bae1a", featureLevel: 10 };

/** PYRALOG_PREVIOUS_BIN saves the build. */
export function previousExecutable(): string {
  return process.env["PYRALOG_PREVIOUS_BIN"] ?? buildRelease(previousRelease.commit);
}
