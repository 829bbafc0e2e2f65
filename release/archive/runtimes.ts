// Downloads the Bun runtime for each release target. The runtimes are npm packages in bun.lock, so
// `bun install` verifies their hashes.

import { existsSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { lineOf } from "./lock.ts";
import { runStep, root, logLine, seconds } from "../build/progress.ts";
import { programName, type Target } from "./targets.ts";

/** Creates a project that depends only on `name`, with the same lock entry as this repository. */
async function createProject(folder: string, name: string): Promise<void> {
  const dependencies = { [name]: Bun.version };
  const workspaces = JSON.stringify({ "": { name: "runtime", dependencies } });
  const lock = `{"lockfileVersion":2,"configVersion":1,"workspaces":${workspaces},"packages":{${lineOf(name)}}}`;
  mkdirSync(folder, { recursive: true });
  await Bun.write(join(folder, "package.json"), JSON.stringify({ name: "runtime", dependencies }));
  await Bun.write(join(folder, "bun.lock"), lock);
}

/** Path of Bun for the target. */
export async function runtimeFor({ name, runtime }: Target): Promise<string> {
  const folder = join(root, ".cache", `runtimes-${Bun.version}`, name);
  const path = join(folder, "node_modules", "@oven", runtime, "bin", programName(name, "bun"));
  if (existsSync(path)) return path;
  const startMs = performance.now();
  await createProject(folder, `@oven/${runtime}`);
  const flags = ["--frozen-lockfile", "--ignore-scripts", "--no-progress", "--os=*", "--cpu=*"];
  const install = [process.execPath, `--cwd=${folder}`, "install", ...flags];
  await runStep(install, `fetching Bun for ${name}`);
  logLine(`Bun for ${name}: fetched in ${seconds(startMs)}`);
  return path;
}
