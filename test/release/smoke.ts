// `bun test/release/smoke.ts [TARGET...]` runs release/smoke.sh on the Linux archives in dist/release,
// with QEMU and musl where this machine needs them. It only inspects the executables for macOS,
// and the one for Windows, which the suite `windows` runs.

import { readFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { programName, type Target, targets } from "../../release/archive/targets.ts";
import { findSignature } from "../../release/build/signature.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Sandbox } from "../harness/process/sandbox.ts";
import { needTool, root, run } from "../harness/tools/tools.ts";
import { emulatorFor } from "./emulators.ts";

/** Checks the magic number of ELF, Mach-O or PE, and the CPU type. */
const formats: Readonly<Record<string, (head: Buffer) => boolean>> = {
  "linux-x64": (head) => head.readUInt32BE(0) === 0x7f454c46 && head.readUInt16LE(18) === 62,
  "linux-arm64": (head) => head.readUInt32BE(0) === 0x7f454c46 && head.readUInt16LE(18) === 183,
  "darwin-x64": (head) => head.readUInt32LE(0) === 0xfeedfacf && head.readUInt32LE(4) === 0x1000007,
  "darwin-arm64": (head) =>
    head.readUInt32LE(0) === 0xfeedfacf && head.readUInt32LE(4) === 0x100000c,
  "windows-x64": (head) =>
    head.toString("latin1", 0, 2) === "MZ" &&
    head.readUInt16LE(head.readUInt32LE(60) + 4) === 0x8664,
};
const libraryFiles = { linux: "libpyralog.so", darwin: "libpyralog.dylib", windows: "pyralog.dll" };

/**
 * Whether a Mach-O file's signature has the hash of every page before it. macOS kills a process whose
 * pages differ. Source: CS_CodeDirectory in XNU's cs_blobs.h.
 */
function isSigned(file: Buffer): boolean {
  const signature = findSignature(file);
  if (signature === null || signature.start + signature.size !== file.length) return false;
  const directory = file.subarray(signature.start + file.readUInt32BE(signature.start + 16));
  const hashes = directory.readUInt32BE(16);
  const pageCount = directory.readUInt32BE(28);
  const pageSize = 1 << directory.readUInt8(39);
  const signed = file.subarray(0, signature.start);
  for (let i = 0; i < pageCount; i += 1) {
    const hash = Bun.CryptoHasher.hash("sha256", signed.subarray(i * pageSize, (i + 1) * pageSize));
    if (!hash.equals(directory.subarray(hashes + 32 * i, hashes + 32 * (i + 1)))) return false;
  }
  return directory.readUInt32BE(32) === signed.length;
}

function checkBinary({ name, library }: Target, executable: string): void {
  const bytes = readFileSync(executable);
  if (formats[name.replace("-musl", "")]?.(bytes) !== true) {
    throw new Error(`the executable has the wrong format for ${name}`);
  }
  const [, file = ""] = Object.entries(libraryFiles).find(([os]) => name.startsWith(os)) ?? [];
  const libraryBytes = readFileSync(join(root, "zig-out", library, file));
  if (!bytes.includes(libraryBytes)) {
    throw new Error(`the storage library for ${name} is not in the executable`);
  }
  if (name === "darwin-arm64" && !(isSigned(bytes) && isSigned(libraryBytes)))
    throw new Error("the signature of the executable or its library does not match");
  if (name === "darwin-x64" && findSignature(bytes) !== null && !isSigned(bytes))
    throw new Error("the executable has a signature that does not match");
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
    checkBinary(target, join(folder, name, programName(target.name)));
    if (!target.name.startsWith("linux")) return "format is correct; cannot run on this machine";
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
