// `bun test/release/smoke.ts [TARGET...]` runs release/smoke.sh on the Linux archives in dist/release,
// with QEMU and musl where this machine needs them. For macOS it can only inspect the executables.

import { openSync, readFileSync, readSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { type Target, targets } from "../../release/archive/targets.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Sandbox } from "../harness/process/sandbox.ts";
import { needTool, root, run } from "../harness/tools/tools.ts";
import { emulatorFor } from "./emulators.ts";

/** Checks the ELF or Mach-O magic number and CPU type. */
const formats: Readonly<Record<string, (head: Buffer) => boolean>> = {
  "linux-x64": (head) => head.readUInt32BE(0) === 0x7f454c46 && head.readUInt16LE(18) === 62,
  "linux-arm64": (head) => head.readUInt32BE(0) === 0x7f454c46 && head.readUInt16LE(18) === 183,
  "darwin-x64": (head) => head.readUInt32LE(0) === 0xfeedfacf && head.readUInt32LE(4) === 0x1000007,
  "darwin-arm64": (head) =>
    head.readUInt32LE(0) === 0xfeedfacf && head.readUInt32LE(4) === 0x100000c,
};

function checkBinary({ name, library }: Target, executable: string): void {
  const head = Buffer.alloc(64);
  readSync(openSync(executable, "r"), head);
  if (formats[name.replace("-musl", "")]?.(head) !== true) {
    throw new Error(`the executable has the wrong format for ${name}`);
  }
  const file = name.startsWith("darwin") ? "libpyralog.dylib" : "libpyralog.so";
  const libraryBytes = readFileSync(join(root, "zig-out", library, file));
  if (!readFileSync(executable).includes(libraryBytes)) {
    throw new Error(`the storage library for ${name} is not in the executable`);
  }
  // Without the suffix, these functions use the structures of 32-bit inodes.
  const legacy = /\0_(opendir|readdir|f?stat|statfs)\0/.exec(libraryBytes.toString("latin1"));
  if (name === "darwin-x64" && legacy !== null)
    throw new Error(`the storage library imports ${legacy[1]} without $INODE64`);
}

async function smoke(target: Target): Promise<string> {
  const folder = scratchDir("smoke");
  const sandbox = await Sandbox.open(folder);
  try {
    const name = `pyralog-v${version}-${target.name}`;
    const archive = join(root, "dist/release", `${name}.tar.gz`);
    run(["tar", "xzf", archive], folder);
    checkBinary(target, join(folder, name, "pyralog"));
    if (target.name.startsWith("darwin")) return "format is correct; cannot run on this machine";
    // The static BusyBox prefers its own tools to those on the PATH, so the script gets Alpine's.
    const shell = target.name.endsWith("musl") ? [needTool("busybox", "busybox-static"), "sh"] : [];
    const command = [...shell, join(root, "release/smoke.sh"), archive, ...emulatorFor(target)];
    const { code, text } = await sandbox.run(`TMPDIR=${folder} ${command.join(" ")}`);
    if (code !== 0) throw new Error(`smoke.sh exited with ${code}\n${text}`);
    return "smoke.sh passed";
  } finally {
    sandbox.close();
    removeScratchDir(folder);
  }
}

const names = process.argv.slice(2);
let failed = 0;
for (const target of targets) {
  if (names.length > 0 && !names.includes(target.name)) continue;
  try {
    console.log(`ok    ${target.name.padEnd(17)} ${await smoke(target)}`);
  } catch (error) {
    failed += 1;
    console.log(
      `FAIL  ${target.name.padEnd(17)} ${error instanceof Error ? error.message : String(error)}`,
    );
  }
}
process.exitCode = failed === 0 ? 0 : 1;
