// Rehearses what a tag does: builds every platform, runs the jobs of release.yml, and installs what they
// have published. A local server stands for GitHub's downloads and for npm, and scripts stand for the other
// uploads. The jobs that only run tests are left out, because those tests are in this tier themselves.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { targets } from "../../release/archive/targets.ts";
import { output, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { needTool } from "../harness/tools/tools.ts";
import { copyCheckout } from "./checkout.ts";
import { needHelm } from "./helm.ts";
import { type Runner, runWorkflowJob } from "./workflow_run.ts";

const scratch = scratchDir("publishing");
const uploads = join(scratch, "uploads");
const downloads = `/Example/pyralog/releases/download/v${version}/`;
const testMsMax = 3_600_000;
/** The documents that `npm publish` has sent, in order. */
const published = new Map<string, { versions: Record<string, object> }>();
/** GitHub's token of a run. For a public repository, npm would also contact Sigstore. */
const idToken = `e30.${btoa('{"repository_visibility":"private"}')}.signature`;
let runner: Runner;

const server = Bun.serve({
  hostname: "127.0.0.1",
  port: 0,
  async fetch(request) {
    const { pathname } = new URL(request.url);
    const authorization = request.headers.get("authorization");
    if (pathname === "/id-token") return Response.json({ value: idToken });
    if (pathname.includes("/oidc/token/exchange/") && authorization === `Bearer ${idToken}`)
      return Response.json({ token: `publish-${basename(pathname)}` });
    const file = join(uploads, basename(pathname));
    if (pathname.startsWith(downloads) || pathname.includes("/-/"))
      return existsSync(file) ? new Response(Bun.file(file)) : new Response(null, { status: 404 });
    const name = pathname.slice(1);
    if (request.method !== "PUT")
      return Response.json(published.get(name) ?? {}, { status: published.has(name) ? 200 : 404 });
    if (authorization !== `Bearer publish-${name}`) return Response.json({}, { status: 404 });
    if (published.has(name)) return Response.json({}, { status: 409 });
    const { _attachments, ...document } = (await request.json()) as {
      versions: Record<string, object>;
      _attachments: Record<string, { data: string }>;
    };
    for (const [each, { data }] of Object.entries(_attachments))
      writeFileSync(join(uploads, each), Uint8Array.fromBase64(data));
    published.set(name, document);
    return Response.json({});
  },
});

/** Writes shell scripts into a new folder, and returns a PATH that starts with it. */
function pathWith(name: string, programs: Readonly<Record<string, string>>): string {
  const folder = join(scratch, name);
  mkdirSync(folder);
  for (const [program, text] of Object.entries(programs))
    writeFileSync(join(folder, program), `#!/bin/bash -e\n${text}\n`, { mode: 0o755 });
  return `${folder}:${process.env["PATH"]}`;
}

beforeAll(async () => {
  for (const tool of ["jq", "zip", "unzip", "gpg"]) needTool(tool, tool);
  mkdirSync(uploads);
  mkdirSync(join(scratch, "gnupg"), { mode: 0o700 });
  writeFileSync(join(scratch, "npmrc"), "");
  const PATH = pathWith("programs", {
    bun: `exec ${process.execPath} "$@"`,
    gh: `for each; do [ ! -f "$each" ] || cp "$each" ${uploads}; done`,
    docker: `echo "$@" > ${uploads}/docker`,
    helm: `[ "$1" = push ] || exec ${needHelm()} "$@"; cp "$2" ${uploads}/chart.tgz`,
    curl: `[ ! -f bundle.zip ] || cp bundle.zip ${uploads}; echo '{"deploymentState":"PUBLISHED"}'`,
  });
  const env = {
    PATH,
    RUNNER_TEMP: scratch,
    GNUPGHOME: join(scratch, "gnupg"),
    GITHUB_SERVER_URL: server.url.origin,
    GITHUB_REF_NAME: `v${version}`,
    GITHUB_REPOSITORY: "Example/pyralog",
    GITHUB_REPOSITORY_OWNER: "Example",
    GITHUB_ACTIONS: "true",
    ACTIONS_ID_TOKEN_REQUEST_TOKEN: "run",
    ACTIONS_ID_TOKEN_REQUEST_URL: `${server.url.origin}/id-token`,
    npm_config_userconfig: join(scratch, "npmrc"),
    npm_config_cache: join(scratch, "npm"),
  };
  const actions = { "pypa/gh-action-pypi-publish": `cp "$INPUT_PACKAGES_DIR"/* ${uploads}` };
  runner = { folder: copyCheckout("publishing"), env, actions };
  await runWorkflowJob(runner, "ci.yml", "build");
}, testMsMax);

afterAll(async () => {
  await server.stop(true);
  await output(["gpgconf", "--kill", "all"], { env: runner.env });
  removeScratchDir(scratch);
});

test(
  "publishing: the executables for macOS and Windows have the right format and signature",
  async () => {
    const names = targets.map(({ name }) => name).filter((name) => !name.startsWith("linux"));
    await output([process.execPath, "test/release/smoke.ts", ...names], { cwd: runner.folder });
  },
  testMsMax,
);

test(
  "publishing: without any secret, a tag publishes the archives, the image and the chart",
  async () => {
    await runWorkflowJob(runner, "release.yml", "publish");
    await output(["sha256sum", "--check", "SHA256SUMS"], { cwd: uploads });
    await runWorkflowJob(runner, "release.yml", "image");
    const image = "ghcr.io/example/pyralog";
    const docker = readFileSync(join(uploads, "docker"), "utf8");
    expect(docker).toContain(`--tag ${image}:${version} --tag ${image}:latest`);
    const values = await output([needHelm(), "show", "values", "chart.tgz"], { cwd: uploads });
    expect(values).toContain(`repository: ${image}\n`);
    const { printed, outputs } = await runWorkflowJob(runner, "release.yml", "registries");
    expect(outputs).toBe("names=[]\n");
    expect(printed).toMatch(
      /Skipped.*npm.*NPM_TRUSTED_PUBLISHING.*PYPI_TOKEN.*MAVEN_CENTRAL_TOKEN/s,
    );
    const formula = readFileSync(join(uploads, "pyralog.rb"), "utf8");
    const urls = formula.matchAll(/url "(.*)"\n +sha256 "(.*)"/g).toArray();
    expect(urls).toHaveLength(4);
    for (const [, url = "", hash = ""] of urls)
      expect(Bun.CryptoHasher.hash("sha256", await (await fetch(url)).bytes(), "hex")).toBe(hash);
  },
  testMsMax,
);

test.each(targets.map(({ name }) => name).filter((name) => !name.startsWith("windows")))(
  "publishing: install.sh installs %s from the release",
  async (name) => {
    const [os, cpu, libc = "glibc"] = name.split("-");
    const system = os === "linux" ? "Linux" : "Darwin";
    const machine = cpu === "x64" ? "x86_64" : cpu;
    const uname = `[ "$1" = -s ] && echo ${system} || echo ${machine}`;
    const prefix = join(scratch, `prefix-${name}`);
    const env = { PATH: pathWith(name, { uname, ldd: `echo ${libc}` }), PYRALOG_PREFIX: prefix };
    const script = `curl -fsSL ${server.url.origin}${downloads}install.sh | sh 2>&1`;
    const text = await output(["sh", "-c", script], { env, codes: [0, 1] });
    const isNative = name === `linux-${process.arch}`;
    expect(text).toContain(isNative ? `pyralog ${version} is in` : "installed but does not run");
    const folder = `pyralog-v${version}-${name}`;
    const compare = `tar xzOf ${folder}.tar.gz ${folder}/pyralog | cmp - ${prefix}/bin/pyralog`;
    await output(["sh", "-c", compare], { cwd: uploads });
  },
  120_000,
);

test(
  "publishing: with their secrets, a tag publishes the packages for every platform",
  async () => {
    const generate = "gpg --batch --passphrase '' --quick-generate-key test@example.com ed25519";
    const exportKey = `${generate} >&2 && gpg --armor --export-secret-keys`;
    const secrets = {
      "vars.NPM_TRUSTED_PUBLISHING": "true",
      "secrets.PYPI_TOKEN": "b",
      "secrets.MAVEN_CENTRAL_TOKEN": "c",
      "secrets.MAVEN_SIGNING_KEY": await output(["sh", "-c", exportKey], { env: runner.env }),
    };
    const { outputs } = await runWorkflowJob(runner, "release.yml", "registries", secrets);
    expect(outputs).toBe('names=["npm","pypi","maven"]\n');
    // Each job would build the same packages again, and only `npm` may use the local registry.
    const npm = `exec ${needTool("npm", "npm")} --registry ${server.url.origin} "$@"`;
    const bun = `[ -d dist/packages ] || exec ${process.execPath} "$@"`;
    for (const [program, text] of Object.entries({ npm, bun }))
      writeFileSync(join(scratch, "programs", program), `#!/bin/sh\n${text}\n`, { mode: 0o755 });
    // The job for npm can be repeated.
    for (const registry of ["npm", "npm", "pypi", "maven"])
      await runWorkflowJob(runner, "release.yml", "packages", {
        ...secrets,
        "matrix.registry": registry,
      });

    const names = [...targets.map(({ name }) => `pyralog-${name}`), "pyralog-client"].sort();
    expect([...published.keys()].slice(0, -1).sort()).toEqual(names);
    expect([...published.keys()].at(-1)).toBe("pyralog");
    for (const [name, { versions }] of published)
      expect(versions[version]).toMatchObject({
        readme: expect.stringContaining(`# ${name}\n`),
        repository: { url: `git+${server.url.origin}/Example/pyralog.git` },
      });
    const wheels = readdirSync(uploads).filter((name) => name.endsWith(".whl"));
    expect(wheels).toHaveLength(targets.length);
    const bundle = await output(["unzip", "-Z1", "bundle.zip"], { cwd: uploads });
    expect(bundle).toContain(`pyralog-${version}.jar.asc`);
    expect(Bun.file(join(uploads, "bundle.zip")).size).toBeLessThan(1_000_000);
  },
  testMsMax,
);

test.each(targets.map(({ name }) => name))(
  "publishing: npm selects the executable for %s",
  async (name) => {
    const [os = "", cpu, libc = "glibc"] = name.split("-");
    const cwd = join(scratch, `project-${name}`);
    await Bun.write(join(cwd, "package.json"), "{}");
    const system = [`--os=${os.replace("windows", "win32")}`, `--cpu=${cpu}`, `--libc=${libc}`];
    const install = ["npm", "install", "--no-audit", ...system, "pyralog", "pyralog-client"];
    await output(["env", ...install], { cwd, env: runner.env });
    const installed = readdirSync(join(cwd, "node_modules")).filter(
      (each) => !each.startsWith("."),
    );
    expect(installed.sort()).toEqual(["pyralog", "pyralog-client", `pyralog-${name}`].sort());
  },
  120_000,
);
