// `bun run release [TARGET...]` builds all release artifacts into dist/release. Builds are
// reproducible; `--again` verifies that by rebuilding in a clone at a different path.

import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { runStep, root, run, SetupError, logLine } from "./build/progress.ts";
import { gnuTar } from "./archive/tar.ts";
import { targets } from "./archive/targets.ts";
import { runMain, findTools } from "./build/toolchain.ts";

function sums(checkout: string): string {
  return readFileSync(join(checkout, "dist", "release", "SHA256SUMS"), "utf8");
}

/** Rebuilds the current commit at a longer path and compares the checksums. */
async function verifyReproducible(names: readonly string[], zig: string): Promise<void> {
  const changed = (await runStep(["git", "status", "--porcelain"], "looking for changes")).text;
  if (changed !== "")
    throw new SetupError("commit your changes first; --again rebuilds from a clone");
  const scratch = mkdtempSync(join(tmpdir(), "pyralog-release-"));
  const clone = join(scratch, "a", "deeper", "folder", "than", "this");
  try {
    await runStep(["git", "clone", "--quiet", root, clone], "cloning");
    const command = [process.execPath, `--cwd=${clone}`, "release/release.ts", ...names];
    await runStep(["env", `PYRALOG_ZIG=${zig}`, ...command], "building a second time");
    const first = sums(root);
    const second = sums(clone);
    if (first !== second) throw new SetupError(`two builds differ:\n${first}\n${second}`);
    logLine(`both builds are identical:\n${first.trimEnd()}`);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

await runMain(async () => {
  const args = process.argv.slice(2);
  const names = args.filter((word) => word !== "--again");
  const unknown = names.find((name) => targets.every((target) => target.name !== name));
  if (unknown !== undefined) {
    const known = targets.map(({ name }) => name).join(" ");
    throw new SetupError(`usage: bun run release [--again] [TARGET...]; targets: ${known}`);
  }
  // The archives need it only after minutes of compiling.
  gnuTar();
  const { zig } = await findTools();
  const selected = names.length === 0 ? targets.map(({ name }) => name) : names;
  const command = [process.execPath, "release/archive/archives.ts", zig, ...selected];
  const { exitCode } = await run(command, { onText: (text) => void process.stderr.write(text) });
  if (exitCode !== 0) return 1;
  if (args.includes("--again")) await verifyReproducible(names, zig);
  return 0;
});
