// Runs Windows programs under Wine 10 from Debian 13, in a chroot. Older versions cannot run Bun.

import { mkdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { output } from "../../harness/process/child.ts";
import { needRoot } from "../../harness/tier.ts";
import { cached, needTool, run } from "../../harness/tools/tools.ts";

/** Node, Python and Java for Windows, by their paths in the chroot. */
export const programs = {
  node: "/opt/node.exe",
  python: "/opt/python.exe",
  java: "/opt/Library/lib/jvm/bin/java.exe",
};

function wineRoot(): string {
  return cached("wine-trixie", (scratch) => {
    const mmdebstrap = needTool("mmdebstrap", "mmdebstrap debian-archive-keyring");
    run([mmdebstrap, "--variant=apt", "--include=wine,wine64", "trixie", "root"], scratch);
    return join(scratch, "root");
  });
}

function runtimes(): string {
  return cached("windows-runtimes", (scratch) => {
    const create = ["micromamba", "create", "-qy", "-p", "./env", "-c", "conda-forge"];
    const packages = ["--platform=win-64", "nodejs=26", "python=3.15", "openjdk=25"];
    run(["env", "CONDA_OVERRIDE_WIN=10", ...create, ...packages], scratch);
    return join(scratch, "env");
  });
}

/**
 * The end of the PID namespace also ends Wine's server and services. The chroot has no `dist` folder, so
 * the jar reads its archive from the project.
 */
const script = `set -e
root=$1 runtimes=$2 folder=$3
shift 3
ip link set lo up
mount -t proc proc "$root/proc"
mount -t sysfs sysfs "$root/sys"
mount --rbind /dev "$root/dev"
mount -t tmpfs tmpfs "$root/tmp"
mount --bind "$runtimes" "$root/opt"
mount --bind "$folder" "$root/mnt/a project"
inside() {
  chroot "$root" env -i -C "/mnt/a project" PATH=/usr/bin HOME=/root LANG=C.UTF-8 WINEDEBUG=-all \\
    PYRALOG_URL="Z:/mnt/a project" "$@"
}
# The server writes the registry only when it exits by itself.
[ -e "$root/root/.wine/system.reg" ] || inside sh -c 'wineboot && wineserver --wait'
inside wine "$@" > "$folder/wine.log" 2>&1`;

/** Runs a command in `folder`, with a network of its own. Returns its output, and throws if it fails. */
export async function wine(folder: string, ...command: readonly string[]): Promise<string> {
  needRoot("run Wine in a chroot");
  needTool("ip", "iproute2");
  mkdirSync(join(wineRoot(), "mnt/a project"), { recursive: true });
  const unshare = ["unshare", "--mount", "--net", "--pid", "--kill-child"];
  const log = () => readFileSync(join(folder, "wine.log"), "utf8").replaceAll("\r\n", "\n");
  await output([
    ...unshare,
    "sh",
    "-c",
    script,
    "wine",
    wineRoot(),
    runtimes(),
    folder,
    ...command,
  ]).catch((cause: unknown) => {
    throw new Error(`${command.join(" ")} failed:\n${log()}`, { cause });
  });
  return log();
}
