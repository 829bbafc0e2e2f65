// `bun run release [TARGET...]`: dist/release, everything that is published, made on one machine. Two
// builds of one commit are equal byte for byte; `--again` proves it in a clone in another folder.

import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { checked, root, run, SetupError, say } from "./build/progress.ts";
import { targets } from "./archive/targets.ts";
import { entry, findTools } from "./build/toolchain.ts";

function sums(checkout: string): string {
  return readFileSync(join(checkout, "dist", "release", "SHA256SUMS"), "utf8");
}

/** The same commit in a folder that lies deeper, compared with what is here. */
async function again(names: readonly string[], zig: string): Promise<void> {
  const changed = (await checked(["git", "status", "--porcelain"], "looking for changes")).text;
  if (changed !== "") throw new SetupError("commit first: a clone has no uncommitted changes");
  const scratch = mkdtempSync(join(tmpdir(), "pyralog-release-"));
  const clone = join(scratch, "a", "deeper", "folder", "than", "this");
  try {
    await checked(["git", "clone", "--quiet", root, clone], "cloning");
    const command = [process.execPath, `--cwd=${clone}`, "release/release.ts", ...names];
    await checked(["env", `PYRALOG_ZIG=${zig}`, ...command], "building a second time");
    const [here, there] = [sums(root), sums(clone)];
    if (here !== there) throw new SetupError(`two builds differ:\n${here}\n${there}`);
    say(`equal, byte for byte, in two folders:\n${here.trimEnd()}`);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

await entry(async () => {
  const words = process.argv.slice(2);
  const names = words.filter((word) => word !== "--again");
  const unknown = names.find((name) => targets.every((target) => target.name !== name));
  if (unknown !== undefined) {
    const known = targets.map(({ name }) => name).join(" ");
    throw new SetupError(`usage: bun run release [--again] [TARGET...]; targets: ${known}`);
  }
  const { zig } = await findTools();
  const chosen = names.length === 0 ? targets.map(({ name }) => name) : names;
  const command = [process.execPath, "release/archive/archives.ts", zig, ...chosen];
  const { exitCode } = await run(command, { onText: (text) => void process.stderr.write(text) });
  if (exitCode !== 0) return 1;
  if (words.includes("--again")) await again(names, zig);
  return 0;
});
