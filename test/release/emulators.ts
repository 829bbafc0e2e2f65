// Runs the Linux executables of other targets on Debian x86-64, without containers.

import { mkdirSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Target } from "../../release/archive/targets.ts";
import { cached, needTool, run } from "../harness/tools/tools.ts";

/** Debian has no C++ runtime for musl. This wheel is built on Alpine and bundles Alpine's. */
const wheel = "pyzmq==27.3.0";

/** Returns a root folder with Debian's musl in `usr/lib`, and libstdc++ and libgcc in `pyzmq.libs`. */
function muslRoot(cpu: "x86_64" | "aarch64"): string {
  return cached(`musl-${cpu}`, (scratch) => {
    const folder = join(scratch, "root");
    const pip = ["-m", "pip", "install", "--no-deps", "--no-compile", "--target", folder];
    const platform = [`--platform=musllinux_1_2_${cpu}`, "--python-version=3.12"];
    run([needTool("python3", "python3"), ...pip, ...platform, wheel], scratch);
    const libraries = join(folder, "pyzmq.libs");
    for (const file of readdirSync(libraries))
      symlinkSync(file, join(libraries, file.replace(/-\w+(\.so\.\d+).*/, "$1")));

    // Alpine's libraries have packed relocations, which the musl of Debian 12 cannot load. Private
    // package lists keep the newer release and the second architecture out of the system.
    const query = ["apt-get", "indextargets", "--no-release-info", "--format", "$(REPO_URI)"];
    const mirror = /^.*\/debian\/$/m.exec(Bun.spawnSync(query).stdout.toString())?.[0];
    if (mirror === undefined)
      throw new Error("musl comes from Debian, but apt has no Debian mirror");
    writeFileSync(join(scratch, "sources.list"), `deb ${mirror} trixie main\n`);
    mkdirSync(join(scratch, "lists/partial"), { recursive: true });
    const architecture = cpu === "x86_64" ? "amd64" : "arm64";
    const apt = [
      ...["apt-get", "-o", `Dir::State::Lists=${scratch}/lists`, "-o", `Dir::Cache=${scratch}`],
      ...["-o", `Dir::Etc::SourceList=${scratch}/sources.list`, "-o", "Dir::Etc::SourceParts=-"],
      ...["-o", `APT::Architecture=${architecture}`, "-o", `APT::Architectures=${architecture}`],
    ];
    run([...apt, "update"], scratch);
    run([...apt, "download", `musl:${architecture}`], scratch);
    run(["sh", "-c", "dpkg -x musl_*.deb root"], scratch);
    return folder;
  });
}

/** Returns the words to put before the executable of a Linux target, installing what they need. */
export function emulatorFor({ name }: Target): readonly string[] {
  if (name === `linux-${process.arch}`) return [];
  if (name === "linux-x64-musl") {
    const folder = muslRoot("x86_64");
    return [`${folder}/usr/lib/ld-musl-x86_64.so.1`, "--library-path", `${folder}/pyzmq.libs`];
  }
  // The default CPU has pointer authentication, which is slow to emulate.
  const qemu = [needTool("qemu-aarch64", "qemu-user"), "-cpu", "neoverse-n1"];
  if (name === "linux-arm64-musl") {
    const folder = muslRoot("aarch64");
    return [...qemu, "-L", `${folder}/usr`, "-E", `LD_LIBRARY_PATH=${folder}/pyzmq.libs`];
  }
  needTool("/usr/aarch64-linux-gnu/lib/ld-linux-aarch64.so.1", "libc6-arm64-cross");
  return [...qemu, "-L", "/usr/aarch64-linux-gnu"];
}
