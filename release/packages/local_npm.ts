// `bun run npm-packages FOLDER` writes pyralog-client.tgz and pyralog.tgz for a project on this machine.
// The second contains dist/pyralog. Unlike `bun run packages`, it needs no release archive, JDK or GNU
// tar, and the names of its files have no version or platform, so a package.json can name them.

import { existsSync, mkdirSync, readFileSync, renameSync, rmSync } from "node:fs";
import { join, resolve } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { hostTarget } from "../archive/targets.ts";
import { logLine, root, runStep, SetupError } from "../build/progress.ts";
import { runMain } from "../build/toolchain.ts";
import { writeBundledNpm } from "./npm.ts";

await runMain(async () => {
  const [argument] = process.argv.slice(2);
  if (argument === undefined) throw new SetupError("usage: bun run npm-packages FOLDER");
  const executable = join(root, "dist/pyralog");
  const target = hostTarget();
  if (target === null || !existsSync(executable))
    throw new SetupError("dist/pyralog is missing; run `bun run build` first");
  const output = resolve(argument);
  mkdirSync(output, { recursive: true });

  const client = [process.execPath, "release/archive/client_package.ts", output];
  await runStep(client, "building pyralog-client");
  renameSync(join(output, `pyralog-client-${version}.tgz`), join(output, "pyralog-client.tgz"));

  const scratch = join(root, "dist", `.npm-${process.pid}`);
  try {
    writeBundledNpm(join(scratch, "package"), target.name, readFileSync(executable));
    const tar = join(scratch, "package.tar");
    await runStep(["tar", "-cf", tar, "-C", scratch, "package"], "packing pyralog");
    const compressed = Bun.gzipSync(readFileSync(tar), { library: "libdeflate", level: 1 });
    await Bun.write(join(output, "pyralog.tgz"), compressed);
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
  logLine(`${output}: pyralog-client.tgz and pyralog.tgz`);
  return 0;
});
