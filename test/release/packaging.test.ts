// Lints every packaging file with the tool for its format. Each linter must also reject a copy with
// a typo, which proves that it checks the file.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { output, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { needTool, root, run } from "../harness/tools/tools.ts";
import { needLinters } from "./linters.ts";

const folder = scratchDir("packaging");
const release = join(root, "dist/release");
const platform = `linux-${process.arch}`;
const unpacked = join(folder, `pyralog-v${version}-${platform}`);
const installMsMax = 300_000;
let tools = "";

beforeAll(async () => {
  tools = needLinters();
  const archive = join(release, `pyralog-v${version}-${platform}.tar.gz`);
  run(["tar", "xzf", archive], folder);
}, installMsMax);

afterAll(() => removeScratchDir(folder));

/** Returns a linter's findings, or an empty string if there are none. */
async function runLinter(command: readonly string[]): Promise<string> {
  const child = Bun.spawn([...command], {
    stdout: "pipe",
    stderr: "pipe",
    env: { ...process.env, PYTHONPATH: tools },
  });
  const [out, err, code] = await Promise.all([
    new Response(child.stdout).text(),
    new Response(child.stderr).text(),
    child.exited,
  ]);
  return code === 0 ? err : `exited with ${code}\n${out}${err}`;
}

const sbomValidator = `
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(open(sys.argv[1]).read())
sys.exit(str(error) if error else 0)
`;

interface Case {
  readonly path: string;
  readonly lint: (path: string) => readonly string[];
  /** A word in the file and its misspelling. */
  readonly typo: readonly [string, string];
}

const cases: readonly Case[] = [
  {
    path: join(release, "Dockerfile"),
    lint: (path) => [join(tools, "bin/hadolint"), path],
    typo: ["EXPOSE", "EXPSOE"],
  },
  ...["compose.yaml", "compose-cluster.yaml"].map(
    (file): Case => ({
      path: join(release, file),
      lint: (path) => [
        ...["python3", "-m", "check_jsonschema", "--builtin-schema", "vendor.compose-spec"],
        path,
      ],
      typo: ["environment:", "enviroment:"],
    }),
  ),
  {
    path: join(unpacked, "share/k8s/pyralog.yaml"),
    lint: (path) => ["python3", "-m", "kubernetes_validate", "--strict", path],
    typo: ["podManagementPolicy:", "podManagmentPolicy:"],
  },
  {
    path: join(release, "install.sh"),
    lint: (path) => [join(tools, "bin/shellcheck"), "--shell=sh", path],
    typo: ["prefix=", "perfix="],
  },
  {
    path: join(release, `pyralog-v${version}.cdx.json`),
    lint: (path) => ["python3", "-c", sbomValidator, path],
    typo: ['"bomFormat"', '"bomFromat"'],
  },
  {
    path: join(unpacked, "share/systemd/pyralog.service"),
    lint: (path) => [needTool("systemd-analyze", "systemd"), "verify", "--man=no", path],
    typo: ["ExecReload=", "ExecRelaod="],
  },
  {
    path: join(unpacked, "share/man/man1/pyralog.1"),
    lint: (path) => [needTool("mandoc", "mandoc"), "-T", "lint", "-W", "warning", path],
    typo: [".SH NAME", ".HS NAME"],
  },
  {
    path: join(unpacked, "etc/node.toml"),
    lint: (path) => [join(unpacked, "pyralog"), "config", "check", path],
    typo: ["[server]", "[sever]"],
  },
  ...[1, 2, 3].map(
    (node): Case => ({
      path: join(unpacked, `etc/cluster-3/${node}.toml`),
      lint: (path) => [join(unpacked, "pyralog"), "config", "check", path],
      typo: ["peer_addr =", "pear_addr ="],
    }),
  ),
  {
    path: join(unpacked, "etc/node.schema.json"),
    lint: (path) => ["python3", "-m", "check_jsonschema", "--check-metaschema", path],
    typo: ['"type": "object"', '"type": "objcet"'],
  },
];

/** Copies the file to another folder, keeping its name because linters depend on it. */
function copy(path: string, as: string, change: (text: string) => string): string {
  const target = join(folder, as, basename(path));
  mkdirSync(dirname(target), { recursive: true });
  // systemd looks for the executable; it is not installed here.
  const text = readFileSync(path, "utf8").replace(
    "/usr/local/bin/pyralog",
    join(unpacked, "pyralog"),
  );
  writeFileSync(target, change(text));
  return target;
}

const good = /^$|is valid\n$/;

for (const { path, lint, typo } of cases) {
  test(
    `[long] release: ${basename(path)} passes its linter, and a typo does not`,
    async () => {
      expect(await runLinter(lint(copy(path, "good", (text) => text)))).toMatch(good);
      const [right, wrong] = typo;
      expect(readFileSync(path, "utf8")).toContain(right);
      const bad = copy(path, "bad", (text) => text.replace(right, wrong));
      expect(await runLinter(lint(bad))).not.toMatch(good);
    },
    installMsMax,
  );
}

test("release: the SBOM and NOTICE list the executable's components", () => {
  const sbom: {
    readonly components: readonly { readonly name: string; readonly version: string }[];
  } = JSON.parse(readFileSync(join(release, `pyralog-v${version}.cdx.json`), "utf8"));
  const notice = readFileSync(join(unpacked, "NOTICE"), "utf8");
  const names = sbom.components.map(({ name }) => name);
  // The server, a worker and the console are bundled separately, and the fonts are not code.
  const bundled = ["elysia", "@aws-sdk/client-s3", "ajv", "preact", "swagger-ui-dist"];
  const fonts = ["@fontsource-variable/inter", "@fontsource/jetbrains-mono"];
  expect(names).toEqual(expect.arrayContaining(["bun", "zig", ...bundled, ...fonts]));
  expect(names).not.toContain("kafkajs");
  for (const { name, version: componentVersion } of sbom.components)
    expect(notice).toContain(`${name} ${componentVersion} (`);
});

test("release: the archive's documentation has no dead links", () => {
  const documents = [...new Bun.Glob("**/*.md").scanSync(unpacked)];
  expect(documents).toContain("README.md");
  const dead = documents.flatMap((document) => {
    // Code can look like a link, such as a generic function in Go.
    const text = readFileSync(join(unpacked, document), "utf8").replace(/^```[^]*?^```/gm, "");
    return [...text.matchAll(/\]\(([^)#]+)[^)]*\)/g)]
      .map(([, link = ""]) => link)
      .filter((link) => !/^[a-z]+:/.test(link))
      .filter((link) => !existsSync(join(unpacked, dirname(document), link)))
      .map((link) => `${document}: ${link}`);
  });
  expect(dead).toEqual([]);
});

test("[long] release: the Homebrew formula installs on every platform, and fails with a typo", async () => {
  const text = readFileSync(join(root, "release/packaging/pyralog.rb"), "utf8");
  const formula = join(folder, "pyralog.rb");
  const ruby = [needTool("ruby", "ruby"), join(import.meta.dir, "formula.rb"), formula];
  const values = text
    .replaceAll("{{version}}", version)
    .replace(/\{\{sha256:([^}]*)\}\}/g, "hash of $1")
    .replace(/\{\{[^}]*\}\}/g, "https://localhost");
  for (const system of ["linux", "darwin"]) {
    for (const cpu of ["x64", "arm64"]) {
      writeFileSync(formula, values);
      const prefix = join(folder, "cellar", system, cpu);
      const printed = await output([...ruby, system, cpu, unpacked, prefix]);
      expect(printed).toBe(
        `https://localhost/pyralog-v${version}-${system}-${cpu}.tar.gz\nhash of ${system}-${cpu}\n`,
      );
      expect(existsSync(join(prefix, "etc/pyralog/node.toml"))).toBe(true);
      writeFileSync(formula, values.replaceAll("sha256 ", "sha265 "));
      expect(await runLinter([...ruby, system, cpu, unpacked, prefix])).toContain("sha265");
    }
  }
}, 60_000);
