// The npm packages: `pyralog` has the API and the command, and depends optionally on one package per
// platform, of which the package manager installs the one that fits.

import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { license, version } from "../../package.json" with { type: "json" };
import { pack } from "../archive/tar.ts";
import { fileDate, type Files, isExecutable, type Platform, source, summary } from "./platform.ts";

export async function buildNpm(
  platforms: readonly Platform[],
  output: string,
  scratch: string,
): Promise<void> {
  mkdirSync(output);
  const write = async (name: string, fields: object, files: Files): Promise<void> => {
    const folder = join(scratch, "package");
    const manifest = { name, version, description: summary, license, ...fields };
    mkdirSync(folder);
    writeFileSync(join(folder, "package.json"), `${JSON.stringify(manifest, null, 2)}\n`);
    for (const [path, contents] of Object.entries(files))
      writeFileSync(join(folder, path), contents, { mode: isExecutable(path) ? 0o755 : 0o644 });
    await pack(folder, join(output, `${name}-${version}.tgz`), fileDate);
    rmSync(folder, { recursive: true });
  };
  for (const { name, executable, license: LICENSE, notice: NOTICE } of platforms) {
    const [os, cpu, libc = "glibc"] = name.split("-");
    const fields = { os: [os], cpu: [cpu], ...(os === "linux" && { libc: [libc] }) };
    await write(`pyralog-${name}`, fields, { pyralog: executable, LICENSE, NOTICE });
  }
  const dependencies = platforms.map(({ name }) => [`pyralog-${name}`, version] as const);
  const fields = {
    main: "index.js",
    types: "index.d.ts",
    bin: { pyralog: "cli.js" },
    engines: { node: ">=18" },
    optionalDependencies: Object.fromEntries(dependencies),
  };
  await write("pyralog", fields, {
    "index.js": source("npm/index.js"),
    "index.d.ts": source("npm/index.d.ts"),
    "cli.js": source("npm/cli.js"),
    LICENSE: source("../../LICENSE"),
  });
}
