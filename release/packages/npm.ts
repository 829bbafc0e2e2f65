// The npm packages: `pyralog` has the API and the command, and depends optionally on one package per
// platform, of which the package manager installs the one that fits.

import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { license, version } from "../../package.json" with { type: "json" };
import { npmLinks, repositoryUrl } from "../archive/repository.ts";
import { pack } from "../archive/tar.ts";
import { programName } from "../archive/targets.ts";
import { fileDate, type Files, isExecutable, type Platform, source, summary } from "./platform.ts";

const guide = `docs/getting_started/testing.md`;
const readme = `# pyralog

${summary}. It needs no Docker and no Java.

Run a development cluster with a web console until Ctrl-C:

    npx pyralog dev

Or start a temporary cluster in a test. It has free ports, and deletes itself when the test process ends:

    const { start } = require("pyralog");

    const cluster = await start({ topics: ["orders"] });
    console.log(cluster.bootstrapServers); // for any Kafka client
    await cluster.stop();

The type declarations document every option. See also ${repositoryUrl === null ? guide : `${repositoryUrl}/blob/v${version}/${guide}`}.
`;

const apiFields = {
  main: "index.js",
  types: "index.d.ts",
  bin: { pyralog: "cli.js" },
  engines: { node: ">=26" },
};

function apiFiles(): Files {
  return {
    "index.js": source("npm/index.js"),
    "index.d.ts": source("npm/index.d.ts"),
    "cli.js": source("npm/cli.js"),
    "README.md": readme,
    LICENSE: source("../../LICENSE"),
  };
}

function writePackage(folder: string, name: string, fields: object, files: Files): void {
  const manifest = { name, version, description: summary, license, ...npmLinks, ...fields };
  mkdirSync(folder, { recursive: true });
  writeFileSync(join(folder, "package.json"), `${JSON.stringify(manifest, null, 2)}\n`);
  for (const [path, contents] of Object.entries(files))
    writeFileSync(join(folder, path), contents, { mode: isExecutable(path) ? 0o755 : 0o644 });
}

export async function buildNpm(
  platforms: readonly Platform[],
  output: string,
  scratch: string,
): Promise<void> {
  mkdirSync(output);
  const write = async (name: string, fields: object, files: Files): Promise<void> => {
    const folder = join(scratch, "package");
    writePackage(folder, name, fields, files);
    await pack(folder, join(output, `${name}-${version}.tgz`), fileDate);
    rmSync(folder, { recursive: true });
  };
  for (const { name, executable, license: LICENSE, notice: NOTICE } of platforms) {
    const [os, cpu, libc = "glibc"] = name.split("-");
    const fields = {
      os: [os === "windows" ? "win32" : os],
      cpu: [cpu],
      ...(os === "linux" && { libc: [libc] }),
    };
    await write(`pyralog-${name}`, fields, {
      [programName(name)]: executable,
      LICENSE,
      NOTICE,
      "README.md": `# pyralog-${name}\n\nThe Pyralog executable for ${name}. Install the package \`pyralog\`, which selects this one.\n`,
    });
  }
  const dependencies = platforms.map(({ name }) => [`pyralog-${name}`, version] as const);
  const optionalDependencies = Object.fromEntries(dependencies);
  await write("pyralog", { ...apiFields, optionalDependencies }, apiFiles());
}

/** Writes the package `pyralog` into `folder`, with the platform's package bundled, for one machine. */
export function writeBundledNpm(folder: string, platform: string, executable: Uint8Array): void {
  const name = `pyralog-${platform}`;
  const bundled = { dependencies: { [name]: version }, bundleDependencies: [name] };
  writePackage(folder, "pyralog", { ...apiFields, ...bundled }, apiFiles());
  const files = { [programName(platform)]: executable };
  writePackage(join(folder, "node_modules", name), name, {}, files);
}
