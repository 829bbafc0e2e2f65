// Installs the pinned toolchain and builds the native library, given only Bun or Node.
// This file runs before packages are installed, so it must not import any.
//
// Tools are downloaded only if missing: packages with `bun install` from the lock file, and Zig
// as a Python wheel, verified against the hashes in release/zig.txt. pip downloads that wheel if it is
// installed, because it knows the user's mirror.

import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { hostTarget } from "../archive/targets.ts";
import { buildLibrary } from "./library.ts";
import { runStep, root, run, SetupError, logLine, seconds } from "./progress.ts";

const requirements = join(root, "release", "zig.txt");
export const zigVersion = /^ziglang==(\S+)/m.exec(readFileSync(requirements, "utf8"))?.[1] ?? "";

/** Runs a script's main function and exits. A `SetupError` prints without a stack trace. */
export async function runMain(body: () => Promise<number>): Promise<never> {
  process.chdir(root);
  try {
    process.exit(await body());
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    logLine(`error: ${error.message}`);
    process.exit(1);
  }
}

function manifest(): { readonly bun: string } {
  const parsed: unknown = JSON.parse(readFileSync(join(root, "package.json"), "utf8"));
  if (typeof parsed === "object" && parsed !== null && "engines" in parsed) {
    const { engines } = parsed;
    if (typeof engines === "object" && engines !== null && "bun" in engines) {
      if (typeof engines.bun === "string") return { bun: engines.bun };
    }
  }
  throw new SetupError('package.json does not name the Bun version under "engines"');
}

/** Requires the exact version, because older ones crash in features the native library uses. */
function checkBun(): void {
  const expected = manifest().bun;
  if (Bun.version === expected) return;
  throw new SetupError(
    `Pyralog needs Bun ${expected}, this is Bun ${Bun.version}.\n` +
      `  With Node: npx -y bun@${expected} start     With Bun: bunx bun@${expected} run start`,
  );
}

/**
 * Installs the locked packages without running install scripts. Bun's own script is then run
 * explicitly: without it, `node_modules/.bin/bun` is a stub that fails every `bun run`.
 */
export async function installPackages(): Promise<void> {
  checkBun();
  const stamp = join(root, "node_modules", ".pyralog-installed");
  const lock = readFileSync(join(root, "bun.lock"), "utf8");
  const expected = Bun.hash(lock + readFileSync(join(root, "package.json"), "utf8")).toString(16);
  if (existsSync(stamp) && readFileSync(stamp, "utf8") === expected) return;
  const startMs = performance.now();
  logLine("packages: installing from bun.lock");
  const install = ["install", "--frozen-lockfile", "--ignore-scripts", "--no-progress"];
  await runStep([process.execPath, ...install], "installing packages");
  const local = join(root, "node_modules", "bun", "bin", "bun.exe");
  const stubBytesMax = 1_000_000;
  if (existsSync(local) && statSync(local).size < stubBytesMax) {
    const script = join(root, "node_modules", "bun", "install.js");
    await runStep([process.execPath, script], "completing the Bun package");
  }
  await Bun.write(stamp, expected);
  logLine(`packages: installed in ${seconds(startMs)}`);
}

async function versionOf(zig: string): Promise<string | null> {
  if (!existsSync(zig)) return null;
  const result = await run([zig, "version"]);
  return result.exitCode === 0 ? result.text.trim() : null;
}

/** Returns the command that runs pip, or null. */
async function findPip(): Promise<readonly string[] | null> {
  const python = Bun.which("python3") ?? Bun.which("python");
  if (python === null) return null;
  // Without Xcode's tools, this file of macOS is a stub that opens a dialog to install them.
  const isStub = process.platform === "darwin" && python === "/usr/bin/python3";
  if (isStub && (await run(["/usr/bin/xcode-select", "--print-path"])).exitCode !== 0) return null;
  const pip = [python, "-m", "pip"];
  return (await run([...pip, "--version"])).exitCode === 0 ? pip : null;
}

/** Downloads to a temporary folder and renames it, so a partial download is never used. */
async function fetchZig(packages: Promise<void>): Promise<string> {
  const startMs = performance.now();
  logLine(`zig ${zigVersion}: fetching (about 90 MB, once)`);
  const target = join(root, ".zig");
  const temporary = `${target}.${process.pid}`;
  rmSync(temporary, { recursive: true, force: true });
  const pip = await findPip();
  if (pip === null) await packages;
  const options = ["--quiet", "--disable-pip-version-check", "--no-deps", "--require-hashes"];
  const command =
    pip === null
      ? [process.execPath, join(root, "release", "build", "wheel.ts"), requirements, temporary]
      : [...pip, "install", ...options, "--target", temporary, "-r", requirements];
  try {
    await runStep(command, `fetching Zig ${zigVersion}`);
    rmSync(target, { recursive: true, force: true });
    renameSync(temporary, target);
  } catch (error) {
    if (!(error instanceof SetupError)) throw error;
    throw new SetupError(
      `${error.message}\n  To use a mirror of PyPI: PIP_INDEX_URL=<its URL>\n` +
        `  To use your own Zig ${zigVersion}: PYRALOG_ZIG=<path to zig>`,
    );
  } finally {
    rmSync(temporary, { recursive: true, force: true });
  }
  logLine(`zig ${zigVersion}: installed in ${seconds(startMs)}`);
  return join(target, "ziglang", "zig");
}

/**
 * Tries `PYRALOG_ZIG`, then the PATH, then `.zig/`, and downloads Zig as a last resort.
 * `packages` resolves when node_modules is installed.
 */
export async function findZig(packages = Promise.resolve()): Promise<string> {
  const override = process.env["PYRALOG_ZIG"];
  if (override !== undefined && override !== "") {
    const version = await versionOf(override);
    if (version === zigVersion) return override;
    const found = version === null ? "does not run" : `is Zig ${version}`;
    throw new SetupError(`PYRALOG_ZIG=${override} ${found}; Pyralog needs Zig ${zigVersion}`);
  }
  const onPath = Bun.which("zig");
  if (onPath !== null && (await versionOf(onPath)) === zigVersion) return onPath;
  const local = join(root, ".zig", "ziglang", "zig");
  if ((await versionOf(local)) === zigVersion) return local;
  return await fetchZig(packages);
}

export interface Toolchain {
  readonly bun: string;
  readonly zig: string;
}

/** Installs the packages and the Zig compiler, without building the library. */
export async function findTools(): Promise<Toolchain> {
  if (hostTarget() === null) {
    throw new SetupError(
      "Pyralog builds on Linux and macOS, for x86-64 and arm64. On Windows, build it in WSL 2.",
    );
  }
  mkdirSync(join(root, ".cache"), { recursive: true });
  const packages = installPackages();
  const [zig] = await Promise.all([findZig(packages), packages]);
  return { bun: process.execPath, zig };
}

/** Prepares everything needed to run a node from source. */
export async function setUp(): Promise<Toolchain> {
  const tools = await findTools();
  await buildLibrary(tools.zig);
  return tools;
}
