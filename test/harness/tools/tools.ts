// External programs for tests and benchmarks. A missing program is installed with apt-get when the
// process runs as root; otherwise the error gives the install command.

import { existsSync, mkdirSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { needSystemTier, plainPrograms } from "../tier.ts";

/** The repository root. */
export const root = join(import.meta.dir, "../../..");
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
  const script = `${command} || { apt-get update -q && ${command}; }`;
  run(["flock", "-o", join(cacheDir, "apt.lock"), "-c", script], root);
}

/** Returns the path of `program`, installing it if necessary. Throws in the plain test tier. */
export function needTool(program: string, debianPackages: string): string {
  if (!plainPrograms.includes(program)) needSystemTier(program);
  if (Bun.which(program) === null) installPackages(program, debianPackages);
  const path = Bun.which(program);
  if (path === null) throw new Error(`installing ${debianPackages} did not provide ${program}`);
  return path;
}

/** Returns the path of Java 25 or newer. */
export function needJava(): string {
  const java = needTool("java", "openjdk-25-jre-headless");
  const banner = Bun.spawnSync([java, "-version"]).stderr.toString();
  const found = Number(/version "(\d+)/.exec(banner)?.[1] ?? 0);
  if (found >= 25) return java;
  throw new Error(`the tests need Java 25 or newer, and ${java} is Java ${found}`);
}

/** A test does not run long enough to repay the optimizing compiler or a concurrent collector. */
export const shortRunJavaFlags = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"];

/** Runs a command to completion. Throws with its output on a nonzero exit code. */
export function run(command: readonly string[], cwd: string): void {
  const done = Bun.spawnSync([...command], { cwd, stdout: "pipe", stderr: "pipe" });
  if (done.exitCode === 0) return;
  const output = `${done.stdout.toString()}${done.stderr.toString()}`.slice(-4000);
  throw new Error(`${command.join(" ")}\nexit code ${done.exitCode}\n${output}`);
}

/**
 * Returns the path of `.cache/<name>`, building it if missing. `make` fills a scratch folder and
 * returns the path to keep. The final rename is atomic, so concurrent builds both succeed and an
 * interrupted build leaves no partial result.
 */
export function cached(name: string, make: (scratch: string) => string): string {
  const target = join(cacheDir, name);
  if (existsSync(target)) return target;
  const scratch = join(cacheDir, `scratch-${process.pid}-${crypto.randomUUID().slice(0, 8)}`);
  mkdirSync(scratch, { recursive: true });
  try {
    const result = make(scratch);
    mkdirSync(join(target, ".."), { recursive: true });
    try {
      renameSync(result, target);
    } catch (error) {
      if (!existsSync(target)) throw error;
    }
    return target;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** Returns the path of a self-contained `program` from conda-forge. `spec` is `PACKAGE=VERSION`. */
export function needCondaTool(program: string, spec: string): string {
  needSystemTier(program);
  return cached(join("conda", spec.replace("=", "-"), program), (scratch) => {
    if (Bun.which("micromamba") === null)
      throw new Error(`${program} comes from conda-forge; install micromamba`);
    run(["micromamba", "create", "-qy", "-p", "./env", "-c", "conda-forge", spec], scratch);
    return join(scratch, "env/bin", program);
  });
}

/** Installs into a separate folder to keep these packages out of bun.lock. */
export function npmInstall(folder: string, packages: Readonly<Record<string, string>>): void {
  writeFileSync(
    join(folder, "package.json"),
    JSON.stringify({ name: "cache", version: "0.0.0", private: true, dependencies: packages }),
  );
  // Install scripts would fetch a binary from outside the registry. Callers edit the files, so they
  // must not be hard links into Bun's cache.
  run([process.execPath, "install", "--ignore-scripts", "--backend=copyfile"], folder);
}

/** Returns the folder of `npm` and `npx` of the latest release, which is newer than the one in Node. */
export function needLatestNpm(): string {
  needSystemTier("the latest npm");
  const version = "12.2.3";
  const prefix = cached(`npm-${version}`, (scratch) => {
    npmInstall(scratch, { npm: version });
    return scratch;
  });
  return join(prefix, "node_modules/.bin");
}

/**
 * Installs packages from PyPI, and returns the value of PYTHONPATH. Their programs are in its `bin`.
 * It uses uv because pip takes half a CPU-minute to resolve a few dozen packages.
 */
export function pipInstall(requirements: readonly string[]): string {
  return cached(`python-${Bun.hash(requirements.join()).toString(36)}`, (scratch) => {
    const uv = [needCondaTool("uv", "uv=0.12.21"), "pip", "install", "--quiet"];
    const python = ["--python", needTool("python3", "python3")];
    run([...uv, ...python, "--target", scratch, ...requirements], scratch);
    return scratch;
  });
}

/** Returns the command of an older Python, for packages that have no wheel for the current one. */
export function olderPython(version: string, requirements: readonly string[]): string[] {
  const prefix = cached(`conda/python-${version}`, (scratch) => {
    const create = ["micromamba", "create", "-qy", "-p", "./env", "-c", "conda-forge"];
    run([...create, `python=${version}`], scratch);
    return join(scratch, "env");
  });
  const path = pipInstall([`--python-version=${version}`, ...requirements]);
  return ["env", `PYTHONPATH=${path}`, join(prefix, "bin/python3")];
}
