// dist/release: an archive for each target, and beside them what names or contains the archives.
// A program of its own, `archives.ts ZIG TARGET...`: it needs the packages, and a process that was
// there before they were installed does not find them.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { pack } from "./tar.ts";
import { billOfMaterials, type Component, componentsOf, notice } from "./sbom.ts";
import { compile } from "../build/executable.ts";
import { furnish, render } from "./packaging.ts";
import { checked, root, say, seconds } from "../build/progress.ts";
import { runtimeFor } from "./runtimes.ts";
import { type Target, targets } from "./targets.ts";
import { entry } from "../build/toolchain.ts";

const output = join(root, "dist", "release");

/** Everything in an archive has the time of the commit. */
async function commitDate(): Promise<Date> {
  const given = process.env["SOURCE_DATE_EPOCH"];
  const log = ["git", "log", "-1", "--format=%ct"];
  const text = given ?? (await checked(log, "reading the time of the commit")).text;
  return new Date(Number(text) * 1000);
}

function sha256(path: string): string {
  return new Bun.CryptoHasher("sha256").update(readFileSync(path)).digest("hex");
}

/** Makes the archive of a target; returns what its executable contains. */
async function make(target: Target, zig: string, date: Date): Promise<readonly Component[]> {
  const startMs = performance.now();
  const scratch = join(output, `.${target.name}`);
  const name = `pyralog-v${version}-${target.name}`;
  const folder = join(scratch, name);
  const metafile = join(scratch, "metafile.json");
  mkdirSync(folder, { recursive: true });
  try {
    const runtime = await runtimeFor(target);
    await compile(process.execPath, join(folder, "pyralog"), {
      target: target.name,
      runtime,
      metafile,
    });
    const components = componentsOf(JSON.parse(readFileSync(metafile, "utf8")), zig);
    await furnish(folder, notice(components), date);
    const archive = join(output, `${name}.tar.gz`);
    await pack(folder, archive, date);
    const megabytes = (Bun.file(archive).size / 1e6).toFixed(1);
    say(`dist/release/${name}.tar.gz: ${megabytes} MB in ${seconds(startMs)}`);
    return components;
  } finally {
    rmSync(scratch, { recursive: true, force: true });
  }
}

/** What names the archives: their hashes, and the recipes that fetch or contain them. */
function recipes(made: readonly Target[]): void {
  const hashes = new Map(
    made.map(({ name }) => [
      `sha256:${name}`,
      sha256(join(output, `pyralog-v${version}-${name}.tar.gz`)),
    ]),
  );
  const files = ["Dockerfile", "compose.yaml", "compose-cluster.yaml", "install.sh"];
  // The formula names the archives of both systems.
  if (made.length === targets.length) files.push("pyralog.rb");
  for (const file of files) {
    const mode = file.endsWith(".sh") ? 0o755 : 0o644;
    writeFileSync(join(output, file), render(file, hashes), { mode });
  }
  const sums = readdirSync(output)
    .sort()
    .map((file) => `${sha256(join(output, file))}  ${file}\n`);
  writeFileSync(join(output, "SHA256SUMS"), sums.join(""));
}

async function release(chosen: readonly Target[], zig: string): Promise<void> {
  const date = await commitDate();
  const steps = chosen.map(({ library }) => `lib-${library}`);
  await checked([zig, "build", ...steps], "building the storage library for every target");
  rmSync(output, { recursive: true, force: true });
  mkdirSync(output, { recursive: true });
  let components: readonly Component[] = [];
  for (const target of chosen) components = await make(target, zig, date);
  const bill = `pyralog-v${version}.cdx.json`;
  writeFileSync(join(output, bill), billOfMaterials(components, version, date));
  recipes(chosen);
}

await entry(async () => {
  const [zig = "", ...names] = process.argv.slice(2);
  await release(
    targets.filter(({ name }) => names.includes(name)),
    zig,
  );
  return 0;
});
