// Writes dist/release: an archive per target, plus checksums and install files. It runs as a
// separate process (`archives.ts ZIG TARGET...`) because a process that started before the packages
// were installed cannot import them.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { pack } from "./tar.ts";
import { billOfMaterials, type Component, componentsOf, notice } from "./sbom.ts";
import { compile } from "../build/executable.ts";
import { addSupportFiles, render } from "./packaging.ts";
import { runStep, root, logLine, seconds } from "../build/progress.ts";
import { repositoryUrl } from "./repository.ts";
import { runtimeFor } from "./runtimes.ts";
import { programName, type Target, targets } from "./targets.ts";
import { runMain } from "../build/toolchain.ts";

const output = join(root, "dist", "release");

/** Every file in an archive gets the commit's timestamp. */
async function commitDate(): Promise<Date> {
  const override = process.env["SOURCE_DATE_EPOCH"];
  const log = ["git", "log", "-1", "--format=%ct"];
  const text = override ?? (await runStep(log, "reading the commit timestamp")).text;
  return new Date(Number(text) * 1000);
}

function sha256(path: string): string {
  return new Bun.CryptoHasher("sha256").update(readFileSync(path)).digest("hex");
}

/** Builds the archive of a target and returns the third-party components in its executable. */
async function buildArchive(
  target: Target,
  zig: string,
  date: Date,
): Promise<readonly Component[]> {
  const startMs = performance.now();
  const scratch = join(output, `.${target.name}`);
  const name = `pyralog-v${version}-${target.name}`;
  const folder = join(scratch, name);
  const metafile = join(scratch, "metafile.json");
  mkdirSync(folder, { recursive: true });
  try {
    const runtime = await runtimeFor(target);
    await compile(process.execPath, join(folder, programName(target.name)), {
      target: target.name,
      runtime,
      metafile,
    });
    const components = componentsOf(JSON.parse(readFileSync(metafile, "utf8")), zig);
    await addSupportFiles(target.name, folder, notice(components), date);
    const archive = join(output, `${name}.tar.gz`);
    await pack(folder, archive, date);
    const megabytes = (Bun.file(archive).size / 1e6).toFixed(1);
    logLine(`dist/release/${name}.tar.gz: ${megabytes} MB in ${seconds(startMs)}`);
    return components;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** Writes SHA256SUMS and the files that install or package the archives. */
function writeInstallFiles(builtTargets: readonly Target[]): void {
  const hashes = new Map(
    targets.map((target) => [
      `sha256:${target.name}`,
      builtTargets.includes(target)
        ? sha256(join(output, `pyralog-v${version}-${target.name}.tar.gz`))
        : "",
    ]),
  );
  const files = ["Dockerfile", "compose.yaml", "compose-cluster.yaml", "install.sh"];
  // The Homebrew formula needs both the Linux and macOS archives, and their address.
  if (builtTargets.length === targets.length && repositoryUrl !== null) files.push("pyralog.rb");
  for (const file of files) {
    const mode = file.endsWith(".sh") ? 0o755 : 0o644;
    writeFileSync(join(output, file), render(file, hashes), { mode });
  }
  const sums = readdirSync(output)
    .sort()
    .map((file) => `${sha256(join(output, file))}  ${file}\n`);
  writeFileSync(join(output, "SHA256SUMS"), sums.join(""));
}

async function release(selected: readonly Target[], zig: string): Promise<void> {
  const date = await commitDate();
  const steps = selected.map(({ library }) => `lib-${library}`);
  await runStep([zig, "build", ...steps], "building the storage library for every target");
  rmSync(output, { recursive: true, force: true });
  mkdirSync(output, { recursive: true });
  let components: readonly Component[] = [];
  for (const target of selected) components = await buildArchive(target, zig, date);
  const sbom = `pyralog-v${version}.cdx.json`;
  writeFileSync(join(output, sbom), billOfMaterials(components, version, date));
  writeInstallFiles(selected);
}

await runMain(async () => {
  const [zig = "", ...names] = process.argv.slice(2);
  await release(
    targets.filter(({ name }) => names.includes(name)),
    zig,
  );
  return 0;
});
