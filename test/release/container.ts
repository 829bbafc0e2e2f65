// `bun test/release/container.ts` builds the image from dist/release with buildah, and runs it as its
// own user with a read-only root: first its entrypoint and health check, then release/smoke.sh.
// It needs no registry, because it assembles the Debian base from packages.

import { chownSync, cpSync, mkdirSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { exitOnSignals, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Sandbox } from "../harness/process/sandbox.ts";
import { needTool, root } from "../harness/tools/tools.ts";
import { needBaseImage } from "./image.ts";

exitOnSignals();
needTool("buildah", "buildah");
const base = needBaseImage();

const folder = scratchDir("container");
const user = 10_001;
const volume = join(folder, "volume");
mkdirSync(volume);
chownSync(volume, user, user);
cpSync(join(root, "release/smoke.sh"), join(volume, "smoke.sh"));
// Buildah creates this on first use, which it cannot do in the sandbox.
const networks = "/etc/containers/networks";
mkdirSync(networks, { recursive: true });
const sandbox = await Sandbox.open(folder);

async function shell(line: string): Promise<string> {
  const buildah = `command buildah --root "$PWD/images" --runroot "$PWD/run" --storage-driver vfs "$@"`;
  const setup = `set -e; export TMPDIR="$PWD" BUILDAH_ISOLATION=chroot; buildah() { ${buildah}; }`;
  const { code, text } = await sandbox.run(`${setup}; ${line}`);
  if (code !== 0) throw new Error(`${line}\nexited with ${code}\n${text}`);
  return text.trim();
}

try {
  const architecture = process.arch === "x64" ? "amd64" : process.arch;
  await shell(`
    for path in /run /var/lib /var/cache /var/tmp ${networks}; do mount -t tmpfs none $path; done
    buildah from --name base scratch; buildah add base ${base} /; buildah commit --rm base base
    buildah build --format docker --pull-never --tag pyralog --build-arg BASE=localhost/base \\
      --build-arg TARGETARCH=${architecture} ${join(root, "dist/release")}
    buildah from --pull-never --name node pyralog`);
  const { Entrypoint, Healthcheck } = JSON.parse(
    await shell("buildah inspect --type image pyralog"),
  ).Docker.config as { Entrypoint: string[]; Healthcheck: { Test: string[] } };

  // `buildah run` has no option for a read-only root, but keeps the flags of its mount. It needs to
  // write to /run itself, which the image's user cannot.
  await shell(`
    root=$(buildah mount node)
    touch "$root/etc/hosts"
    mount --bind "$root" "$root"; mount -o remount,bind,ro "$root"
    mount -t tmpfs -o mode=755 none "$root/run"`);
  const inside = (script: string) =>
    shell(
      `buildah run --cap-drop all --volume ${volume}:/var/lib/pyralog node -- sh -ec '${script}'`,
    );

  await inside(`
    [ "$(id -u)" = ${user} ]
    (cd /tmp; touch file) 2>&1 | grep "Read-only file system"
    PYRALOG_SECURITY_INSECURE_LISTENERS=kafka,http ${Entrypoint.join(" ")} &
    until ${Healthcheck.Test.slice(1).join(" ")}; do kill -0 $!; sleep 1; done
    pyralog topic create tea; pyralog produce tea green
    [ "$(pyralog consume tea --raw)" = green ]
    kill $!; wait $!`);
  console.log("ok    the entrypoint serves records, passes its health check and stops cleanly");
  // The image's addresses would override those of the three nodes.
  await inside(`env -i PATH="$PATH" TMPDIR="$PWD" ./smoke.sh /opt/pyralog-v${version}-*`);
  console.log("ok    smoke.sh passed in the image");
} finally {
  await sandbox.killAll();
  removeScratchDir(folder);
}
