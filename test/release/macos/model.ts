// A model of a Mac on Linux. `bun test/release/macos/model.ts [ARGUMENTS]` runs `bun run test` in it.
//
// In a copy of the sources, the checks of the platform find macOS, and paths such as /proc lead nowhere.
// Commands run as an ordinary user, with 127.0.0.1 as the only address of IPv4, few open files and a
// temporary directory behind a symbolic link. The model cannot show faults in kqueue or APFS, in the
// programs of BSD, or in the calls that only macOS has.

import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Glob } from "bun";
import { scratchDir } from "../../harness/process/child.ts";
import { needRoot } from "../../harness/tier.ts";
import { needTool, run } from "../../harness/tools/tools.ts";
import { copyCheckout } from "../checkout.ts";

/** Each edit must apply to at least one file of its pattern. */
const edits: readonly (readonly [files: string, before: RegExp, after: string])[] = [
  ["{src,test}/**/*.ts", /process\.platform/g, 'String("darwin")'],
  ["{src,test}/**/*.ts", /(?<![\w.]|Linux: \\?)\/(proc|sys|dev(?=\/(full|shm)))\b/g, "/no$1"],
  ["test/harness/tier.ts", /, "setpriv"/g, ""],
  [
    "zig/{os/{io,memory,sockets}.zig,store/**/*.zig}",
    /tag != \.linux\) (return(?! c\.)|\{)/g,
    "tag == .linux) $1",
  ],
  ["zig/os/io.zig", /tag == \.linux(?=\) \{\n +(var vectors|while))/g, "tag != .linux"],
  [
    "zig/os/io.zig",
    /builtin\.os\.tag\.isDarwin\(\)(?=\) return io\.sync| and io\.full_fsync)/g,
    "true",
  ],
  ["zig/os/io.zig", /c\.F\.FULLFSYNC/g, "51"],
];

function edit(folder: string): void {
  for (const [files, before, after] of edits) {
    let isApplied = false;
    for (const path of new Glob("{src,test,zig}/**").scanSync(folder)) {
      if (!new Glob(files).match(path)) continue;
      const text = readFileSync(join(folder, path), "utf8");
      const edited = text.replace(before, after);
      if (edited === text) continue;
      writeFileSync(join(folder, path), edited);
      isApplied = true;
    }
    if (!isApplied) throw new Error(`the model of a Mac finds no ${before} in ${files}`);
  }
}

const script = `set -e
ip link set lo up
ip address del 127.0.0.1/8 dev lo
ip address add 127.0.0.1/32 dev lo
ulimit -Sn 256
exec unshare --user --map-user=501 --map-group=20 "$@"`;

export interface MacModel {
  /** The edited checkout. */
  readonly folder: string;
  /** The words to put before a command. Each command gets a network of its own. */
  readonly prefix: readonly string[];
}

export function createMacModel(): MacModel {
  needRoot("create network namespaces");
  needTool("ip", "iproute2");
  const folder = copyCheckout("macos");
  edit(folder);
  const scratch = scratchDir("macos");
  const library = join(scratch, "libSystem.B.dylib");
  const flags = ["-shared", "-fPIC", "-Wl,-soname,libSystem.B.dylib", "-o", library];
  run([needTool("gcc", "gcc libc6-dev"), ...flags, join(import.meta.dir, "lib_system.c")], scratch);
  mkdirSync(join(scratch, "private"));
  symlinkSync("private", join(scratch, "T"));
  const env = ["env", "-u", "TEST_EXECUTABLE", `LD_PRELOAD=${library}`, `TMPDIR=${scratch}/T/`];
  return { folder, prefix: ["unshare", "--net", "sh", "-c", script, "macos", ...env] };
}

if (import.meta.main) {
  const { folder, prefix } = createMacModel();
  const command = [...prefix, process.execPath, "run", "test", ...process.argv.slice(2)];
  const child = Bun.spawn(command, { cwd: folder, stdio: ["ignore", "inherit", "inherit"] });
  process.exitCode = await child.exited;
}
