// External programs for tests and benchmarks. A missing program is installed with apt-get when the
// process runs as root; otherwise the error gives the install command.

import { existsSync, mkdirSync, renameSync, rmSync } from "node:fs";
import { join } from "node:path";
import { needSystemTier, plainPrograms } from "./tier.ts";

/** Top of the checkout. */
export const root = join(import.meta.dir, "../..");
/** Downloads and builds that may be deleted at any time; never committed. */
export const cacheDir = join(root, ".cache");

/** Installs `debianPackages` (separated by spaces) to provide `requirement`, or throws. */
export function installPackages(requirement: string, debianPackages: string): void {
  needSystemTier(`installing ${requirement}`);
  const command = `apt-get install -y --no-install-recommends ${debianPackages}`;
  if (Bun.which("apt-get") === null || process.getuid?.() !== 0) {
    throw new Error(`${requirement} is missing; on Debian, run as root: ${command}`);
  }
  console.error(`${requirement} is missing: ${command}`);
  // Test files run in parallel, and apt-get fails if another instance holds its lock.
  mkdirSync(cacheDir, { recursive: true });
  run(["flock", "-o", join(cacheDir, "apt.lock"), "-c", `apt-get update -q && ${command}`], root);
}

/** Returns the path of `program`, installing it if necessary. Throws in the plain test tier. */
export function needTool(program: string, debianPackages: string): string {
  if (!plainPrograms.includes(program)) needSystemTier(program);
  if (Bun.which(program) === null) installPackages(program, debianPackages);
  const path = Bun.which(program);
  if (path === null) throw new Error(`installing ${debianPackages} did not provide ${program}`);
  return path;
}

/** Java of at least `major`, because Kafka 4 brokers do not start on an older one. */
export function needJava(major: number): string {
  const java = needTool("java", `openjdk-${major}-jre-headless`);
  const said = Bun.spawnSync([java, "-version"]).stderr.toString();
  const found = Number(/version "(\d+)/.exec(said)?.[1] ?? 0);
  if (found >= major) return java;
  const wanted = `apt-get install -y --no-install-recommends openjdk-${major}-jre-headless`;
  throw new Error(`java ${major} or newer is needed, ${java} is ${found}; get it with: ${wanted}`);
}

/** Runs to the end; its output goes to stderr because stdout belongs to the result line. */
export function run(command: readonly string[], cwd: string): void {
  const done = Bun.spawnSync([...command], { cwd, stdout: "pipe", stderr: "pipe" });
  if (done.exitCode === 0) return;
  const output = `${done.stdout.toString()}${done.stderr.toString()}`.slice(-4000);
  throw new Error(`${command.join(" ")}\nexit code ${done.exitCode}\n${output}`);
}

/**
 * The folder or file `.cache/<name>`. `make` fills a scratch folder and returns the path in it that
 * becomes the result. The rename at the end is atomic: two runs at the same time both succeed, and
 * a run that is killed leaves nothing that looks finished.
 */
export function cached(name: string, make: (scratch: string) => string): string {
  const target = join(cacheDir, name);
  if (existsSync(target)) return target;
  const scratch = join(cacheDir, `scratch-${process.pid}-${crypto.randomUUID().slice(0, 8)}`);
  mkdirSync(scratch, { recursive: true });
  try {
    const made = make(scratch);
    mkdirSync(join(target, ".."), { recursive: true });
    try {
      renameSync(made, target);
    } catch (error) {
      if (!existsSync(target)) throw error;
    }
    return target;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}
