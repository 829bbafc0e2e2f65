// `npm install git+URL`, from a repository outside the checkout. The long test builds and runs a node. The
// others install the same package, but a script replaces the build, which takes minutes.

import { afterAll, beforeAll, describe, expect, setDefaultTimeout, test } from "bun:test";
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { join, relative, resolve } from "node:path";
import { engines, optionalDependencies, version } from "../../package.json" with { type: "json" };
import { targets } from "../../release/archive/targets.ts";
import {
  Child,
  freePorts,
  output,
  removeScratchDir,
  scratchDir,
  waitUntil,
} from "../harness/process/child.ts";
import { needLatestNpm, root } from "../harness/tools/tools.ts";
import { until } from "../harness/until.ts";
import { files } from "../runner/tidy/tree.ts";
import { bareMachine } from "./bare_machine.ts";
import { commitAll, copySources } from "./checkout.ts";
import { stepsOf } from "./docs/markdown.ts";

type Environment = Readonly<Record<string, string>>;

setDefaultTimeout(300_000);
const folder = scratchDir("git-install");
afterAll(() => removeScratchDir(folder));

function createFolder(name: string): string {
  mkdirSync(join(folder, name));
  return join(folder, name);
}

/** Every file and folder with the time of its last change. */
const listTree = (path: string) => output(["find", path, "-printf", "%p %C@\n"]);

async function runCommand(command: readonly string[], cwd: string, env: Environment, input = "") {
  const options = { cwd, env: { ...process.env, ...env }, stdin: Buffer.from(input) };
  const child = Bun.spawn([...command], { ...options, stderr: "pipe" });
  const [stdout, stderr] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
  ]);
  return { code: await child.exited, stdout, stderr };
}

describe("git install: with a short build", () => {
  const repository = join(folder, "short");
  const prefix = join(folder, "prefix");
  const pyralog = `${prefix}/bin/pyralog`;
  const installed = `${prefix}/lib/node_modules/pyralog`;
  const cwd = createFolder("a project");
  const withCache = (name: string) => ({ XDG_CACHE_HOME: join(folder, name) });

  /** Commits and installs a build that waits for the file in $GATE. Its executable runs its arguments. */
  async function install(edition: string): Promise<void> {
    const program = `#!/bin/sh\nEDITION=${edition} exec "$@"`;
    const build = `
      import { existsSync, mkdirSync, writeFileSync } from "node:fs";
      console.log("compiling in process", process.pid);
      while (!existsSync(process.env.GATE ?? ".")) await Bun.sleep(20);
      mkdirSync("dist");
      writeFileSync("dist/pyralog", ${JSON.stringify(program)}, { mode: 0o755 });`;
    writeFileSync(join(repository, "build.ts"), build);
    commitAll(repository);
    const flags = ["--global", "--prefix", prefix, "--allow-git=root", "--prefer-offline"];
    await output([join(needLatestNpm(), "npm"), "install", ...flags, `git+file://${repository}`], {
      cwd,
    });
  }

  function start(name: string, command: readonly string[], env: Environment): Child {
    return new Child({ command, cwd, env, logPath: join(folder, `${name}.log`) });
  }

  const awaitLog = (child: Child, text: string) =>
    until(`it prints "${text}"`, () => child.log().includes(text), 120_000);

  beforeAll(async () => {
    copySources(repository);
    await install("first");
  });

  test("the package has every file that the build reads, and Bun for every target", async () => {
    const entrypoints = ["build.ts", "release/build/wheel.ts"].map((path) => join(root, path));
    const options = { entrypoints, target: "bun", packages: "external", metafile: true } as const;
    const scripts = Object.keys((await Bun.build(options)).metafile?.inputs ?? {});
    const needed = [
      ...["release/packages.lock", "bunfig.toml", "tsconfig.json", "release/zig.txt"],
      ...scripts.map((path) => relative(root, resolve(path))),
      ...files.list.filter((path) => /^(src|proto|zig)\/(?!.*\.test\.ts$)/.test(path)),
    ];
    expect(needed).toContain("release/build/toolchain.ts");
    expect(needed.filter((path) => !existsSync(join(installed, path)))).toEqual([]);
    const buildable = targets.filter(({ name }) => !name.startsWith("windows"));
    expect<object>(optionalDependencies).toEqual(
      Object.fromEntries(buildable.map(({ runtime }) => [`@oven/${runtime}`, engines.bun])),
    );
    expect(readdirSync(join(installed, "node_modules"))).toEqual(["@oven"]);
  });

  test("the first run builds outside the package, and each passes everything through", async () => {
    const before = await listTree(installed);
    const command = [pyralog, "sh", "-c", 'pwd; echo "$0"; cat; exit 7', "two  words"];
    const expected = { code: 7, stdout: `${cwd}\ntwo  words\ninput` };
    const first = await runCommand(command, cwd, withCache("cache"), "input");
    expect(first).toMatchObject(expected);
    expect(first.stderr).toMatch(/^pyralog: building .*\ncompiling/);
    expect(await runCommand(command, cwd, withCache("cache"), "input")).toEqual({
      ...expected,
      stderr: "",
    });
    expect(await listTree(installed)).toBe(before);
    expect([
      ...new Bun.Glob("*/*/*").scanSync({ cwd: join(folder, "cache"), onlyFiles: false }),
    ]).toEqual([expect.stringMatching(/^pyralog\/[\w-]+\/pyralog$/)]);
  });

  const trap =
    'trap "echo hup" HUP; trap "echo term; exit 5" TERM; echo up; for i in $(seq 3000); do sleep 0.1; done';

  test("signals reach the program, also through npx", async () => {
    const direct = start("signals", [pyralog, "sh", "-c", trap], withCache("cache"));
    await awaitLog(direct, "up\n");
    direct.kill("SIGHUP");
    await awaitLog(direct, "hup\n");
    expect(await direct.stop()).toBe(5);
    const killed = await runCommand([pyralog, "sh", "-c", "kill -9 $$"], cwd, withCache("cache"));
    expect(killed.code).toBe(137);

    // An installation into a project makes this link.
    mkdirSync(join(cwd, "node_modules/.bin"), { recursive: true });
    symlinkSync(pyralog, join(cwd, "node_modules/.bin/pyralog"));
    const command = ["npx", "--no", "--offline", "--", "pyralog", "sh", "-c", trap];
    const npx = start("npx", command, withCache("cache"));
    await awaitLog(npx, "up\n");
    await npx.stop();
    await awaitLog(npx, "term\n");
  });

  test("two first runs at once build only once", async () => {
    const env = { ...withCache("shared cache"), GATE: join(folder, "gate") };
    const first = start("first", [pyralog, "echo", "done"], env);
    await awaitLog(first, "compiling");
    const second = start("second", [pyralog, "echo", "done"], env);
    await awaitLog(second, "waiting");
    writeFileSync(env.GATE, "");
    expect([await first.exited, await second.exited]).toEqual([0, 0]);
    expect(second.log()).toMatch(/^pyralog: waiting .*\ndone\n$/);
  });

  test.each(["SIGTERM", "SIGKILL"] as const)("the next run builds after %s", async (signal) => {
    const env = withCache(signal);
    const child = start(signal, [pyralog, "true"], { ...env, GATE: join(folder, "closed") });
    await awaitLog(child, "compiling");
    child.kill(signal);
    expect(await child.exited).not.toBe(0);
    if (signal === "SIGKILL") {
      process.kill(Number(/in process (\d+)/.exec(child.log())?.[1]), signal);
      // Saves the wait until the build counts as dead.
      await output([
        "sh",
        "-c",
        'touch -d "1 minute ago" "$0"/pyralog/*/build',
        env.XDG_CACHE_HOME,
      ]);
    }
    expect(await output([pyralog, "echo", "done"], { env })).toBe("done\n");
    expect(await listTree(env.XDG_CACHE_HOME)).not.toContain("/build");
  });

  test("a cache that cannot be written gives one line with the remedy", async () => {
    expect(await runCommand([pyralog], cwd, { XDG_CACHE_HOME: pyralog })).toEqual({
      code: 1,
      stdout: "",
      stderr: expect.stringMatching(/^pyralog: cannot build in .* set XDG_CACHE_HOME .*\n$/),
    });
  });

  test("a newer commit of the same version gets its own executable", async () => {
    const edition = () => output([pyralog, "printenv", "EDITION"], { env: withCache("cache") });
    expect(await edition()).toBe("first\n");
    await install("second");
    expect(await edition()).toBe("second\n");
  });
});

test("[long] git install: the guide's commands run a node with only Node and Git", async () => {
  // Git's own scripts call the other three.
  using machine = bareMachine(join(folder, "programs"), "git", "sed", "basename", "uname");
  const repository = join(folder, "repository");
  const cwd = createFolder("shop");
  copySources(repository);
  commitAll(repository);
  writeFileSync(join(cwd, "package.json"), "{}");
  const [kafka, http] = freePorts(2);
  const prefix = join(folder, "global");
  const env = {
    ...machine.env,
    PATH: `${machine.env.PATH}:${prefix}/bin`,
    XDG_CACHE_HOME: join(folder, "real cache"),
    npm_config_prefix: prefix,
    npm_config_cache: join(folder, "npm"),
    PYRALOG_SERVER_BIND_ADDR: `127.0.0.1:${kafka}`,
    PYRALOG_SERVER_HTTP_ADDR: `127.0.0.1:${http}`,
    PYRALOG_BOOTSTRAP: `127.0.0.1:${kafka}`,
  };
  const blocks = stepsOf(readFileSync(join(root, "docs/getting_started/installing.md"), "utf8"))
    .filter((step) => step.kind === "tested-by" && import.meta.path.endsWith(step.detail))
    .map(({ text }) => text.replaceAll("git+URL", `git+file://${repository}`));
  const results = [];
  for (const block of blocks) results.push(await runCommand(["sh", "-ec", block], cwd, env));
  // One build serves the global install, the project's, and npx.
  expect(results).toMatchObject([
    { code: 0, stderr: expect.stringMatching(/pyralog: building.*library: built in/s) },
    { code: 0, stderr: expect.not.stringContaining("building") },
    { code: 0, stderr: expect.not.stringContaining("building") },
  ]);
  for (const { stdout } of results) expect(stdout).toEndWith(`pyralog ${version}\n`);

  const before = await listTree(join(cwd, "node_modules"));
  const command = [join(cwd, "node_modules/.bin/pyralog")];
  const write = "pyralog topic create tea; pyralog produce tea green";
  const node = new Child({ command, cwd, env, logPath: join(folder, "node.log") });
  try {
    await waitUntil("it is ready", node, 60_000, () => /ready in/.test(node.log()) || undefined);
    expect(await runCommand(["sh", "-ec", write], cwd, env)).toMatchObject({
      code: 0,
    });
    const get = async (path: string) => await fetch(`http://127.0.0.1:${http}${path}`);
    expect(await (await get("/v1/topics/tea/records")).text()).toContain("green");
    expect((await get("/console")).status).toBe(200);
  } finally {
    expect(await node.stop()).toBe(0);
  }
  expect(existsSync(join(cwd, "pyralog-data"))).toBe(true);
  expect(await listTree(join(cwd, "node_modules"))).toBe(before);
}, 1_500_000);
