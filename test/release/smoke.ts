// `bun test/release/smoke.ts [TARGET...]` checks that each archive in dist/release has the right
// executable format and embeds its target's native library. It also runs the glibc Linux builds
// (arm64 under QEMU) through a produce, restart and consume.

import { openSync, readFileSync, readSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import {
  Child,
  output,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../harness/process/child.ts";
import { needTool, root, run } from "../harness/tools/tools.ts";
import { type Target, targets } from "../../release/archive/targets.ts";

const startMsMax = 120_000;
/** Where Debian installs the arm64 C library for cross-compilation. */
const arm64 = "/usr/aarch64-linux-gnu";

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
}

/** Returns the command that runs the executable on this machine, or null if none can. */
function runner(name: string, executable: string): readonly string[] | null {
  if (name === `linux-${process.arch}`) return [executable];
  if (name !== "linux-arm64") return null;
  needTool(join(arm64, "lib/ld-linux-aarch64.so.1"), "libc6-arm64-cross");
  return [needTool("qemu-aarch64-static", "qemu-user-static"), "-L", arm64, executable];
}

async function roundTrip(command: readonly string[], folder: string): Promise<void> {
  const settings = ["server.bind_addr=127.0.0.1:0", "server.http_addr=127.0.0.1:0"];
  const node = [...command, ...settings.flatMap((each) => ["--set", each])];
  const record = '{"id":1}';
  for (const start of ["first", "second"]) {
    const logPath = join(folder, `${start}.log`);
    const child = new Child({ command: node, logPath, cwd: folder });
    const address = await waitUntil("the node is ready", child, startMsMax, () => {
      const log = child.log();
      return log.includes("ready in") ? /Kafka\s+(\S+:\d+)/.exec(log)?.[1] : undefined;
    });
    const cli = (...args: string[]) => output([...command, ...args, "-b", address]);
    if (start === "first") {
      await cli("topic", "create", "orders");
      await cli("produce", "orders", record);
    }
    const read = await cli("consume", "orders", "--raw");
    if (read !== `${record}\n`)
      throw new Error(`unexpected records after the ${start} start: "${read}"`);
    const exitCode = await child.stop();
    if (exitCode !== 0) throw new Error(`the node exited with ${exitCode}`);
  }
}

async function smoke(target: Target): Promise<string> {
  const folder = scratchDir("smoke");
  try {
    const name = `pyralog-v${version}-${target.name}`;
    run(["tar", "xzf", join(root, "dist/release", `${name}.tar.gz`)], folder);
    const executable = join(folder, name, "pyralog");
    checkBinary(target, executable);
    const command = runner(target.name, executable);
    if (command === null) return "format is correct; cannot run on this machine";
    const versionText = await output([...command, "version"]);
    if (versionText !== `pyralog ${version}\n`)
      throw new Error(`unexpected version: "${versionText}"`);
    await roundTrip(command, folder);
    return "produced, restarted and consumed";
  } finally {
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
