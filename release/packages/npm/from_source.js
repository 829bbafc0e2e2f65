#!/usr/bin/env node
// The `pyralog` command of `npm install git+URL`. That package has only sources, and npm may block install
// scripts, so the first run builds the executable. It builds in the user's cache, because the package's
// folder may be read-only. A hash of the sources names the executable, so another commit gets its own.
//
// npm would install the `dependencies` of package.json without bun.lock, and nothing would use them. So the
// libraries are `devDependencies`, and npm installs only the Bun of this machine.

const { spawnSync } = require("node:child_process");
const { createHash } = require("node:crypto");
const fs = require("node:fs");
const { homedir } = require("node:os");
const { dirname, join, resolve } = require("node:path");
const { setTimeout: sleep } = require("node:timers/promises");
const { files, optionalDependencies } = require("../../../package.json");
const { main, run } = require("./cli.js");
const { environment } = require("./index.js");

const root = join(__dirname, "../../..");
/** A build touches its folder at this interval, and counts as dead after `staleMs` without that. */
const touchMs = 1000;
const staleMs = 15_000;

/** Returns the path and the contents of each file at or below `path`. */
function readSources(path) {
  const source = join(root, path);
  if (!fs.statSync(source).isDirectory()) return [[path, fs.readFileSync(source)]];
  const names = fs.readdirSync(source).sort();
  return names.flatMap((name) => readSources(join(path, name)));
}

/**
 * Some package managers ignore the C library, and also install a Bun that cannot run here. If the project
 * has the package `bun`, its install script has moved the program there.
 */
function findBun() {
  const programs = Object.keys(optionalDependencies).map((name) => `${name}/bin/bun`);
  const bun = [...programs, "bun/bin/bun.exe"]
    .flatMap((program) => module.paths.map((folder) => join(folder, program)))
    .find((path) => {
      const { stdout } = spawnSync(path, ["--version"], { encoding: "utf8", env: environment() });
      return Object.values(optionalDependencies).includes(stdout?.trim());
    });
  if (bun !== undefined) return bun;
  throw new Error(
    "npm has installed no Bun that runs on this machine. Pyralog builds on Linux and macOS, " +
      "and on Windows in WSL 2; install it without --omit=optional",
  );
}

/** Waits while another process builds. This only saves work: two builds at once are safe. */
async function awaitOtherBuild(folder, executable) {
  if (fs.mkdirSync(folder, { recursive: true }) !== undefined) return;
  console.error("pyralog: waiting for another process that is building this version");
  const touchedMs = () => fs.statSync(folder, { throwIfNoEntry: false })?.mtimeMs ?? 0;
  while (!fs.existsSync(executable) && Math.abs(Date.now() - touchedMs()) < staleMs)
    await sleep(Math.random() * touchMs);
}

async function build(sources, executable) {
  const bun = findBun();
  const folder = join(dirname(executable), "build");
  await awaitOtherBuild(folder, executable);
  if (fs.existsSync(executable)) return;
  console.error(`pyralog: building ${executable}, once for this version; that takes a few minutes`);
  fs.mkdirSync(folder, { recursive: true });
  const copy = fs.mkdtempSync(join(folder, "sources-"));
  const touch = setInterval(() => fs.utimes(folder, new Date(), new Date(), () => {}), touchMs);
  try {
    for (const [path, contents] of sources) {
      fs.mkdirSync(dirname(join(copy, path)), { recursive: true });
      fs.writeFileSync(join(copy, path), contents);
    }
    // npm 12 packs no bun.lock, so the package has a copy under another name.
    fs.renameSync(join(copy, "release/packages.lock"), join(copy, "bun.lock"));
    // Standard input and output belong to the command that waits for this build.
    const status = await run(bun, ["build.ts"], { cwd: copy, stdio: ["ignore", 2, 2] });
    if (fs.existsSync(executable)) return;
    if (status !== 0) throw new Error(`the build ended with ${status}; the next run tries again`);
    // A power failure must not leave a partial file under the final name.
    const built = fs.openSync(join(copy, "dist/pyralog"));
    fs.fsyncSync(built);
    fs.closeSync(built);
    fs.renameSync(join(copy, "dist/pyralog"), executable);
  } finally {
    clearInterval(touch);
    const isNeeded = !fs.existsSync(executable) && fs.readdirSync(folder).length > 1;
    fs.rmSync(isNeeded ? copy : folder, { recursive: true, force: true, maxRetries: 3 });
  }
}

void main(async () => {
  const sources = ["package.json", ...files.filter((path) => !path.startsWith("!"))].flatMap(
    readSources,
  );
  const hash = createHash("sha256");
  for (const [path, contents] of sources)
    hash.update(`${path}\0${contents.length}\0`).update(contents);
  const name = `${process.platform}-${process.arch}-${hash.digest("hex").slice(0, 16)}`;
  const cache = resolve(process.env.XDG_CACHE_HOME || join(homedir(), ".cache"), "pyralog");
  const executable = join(cache, name, "pyralog");
  if (!fs.existsSync(executable))
    await build(sources, executable).catch((error) => {
      const remedy = "set XDG_CACHE_HOME to a writable folder with 2 GB of free space";
      throw error.syscall
        ? new Error(`cannot build in ${cache}: ${error.message}; ${remedy}`)
        : error;
    });
  return executable;
});
