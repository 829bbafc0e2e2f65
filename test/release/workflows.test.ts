// Checks the GitHub Actions workflows as far as that is possible without GitHub.

import { afterAll, expect, test } from "bun:test";
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../package.json" with { type: "json" };
import { targets } from "../../release/archive/targets.ts";
import { output, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { needCondaTool, needTool, root } from "../harness/tools/tools.ts";
import { needLinters } from "./linters.ts";

const folder = scratchDir("workflows");
afterAll(() => removeScratchDir(folder));

const read = (name: string) => readFileSync(join(root, ".github/workflows", name), "utf8");

test("workflows: actionlint and shellcheck accept them, and reject mistakes", async () => {
  const actionlint = needCondaTool("actionlint", "actionlint=1.7.12");
  const shellcheck = join(needLinters(), "bin/shellcheck");
  const lint = (...paths: string[]) =>
    output([actionlint, "-shellcheck", shellcheck, ...paths], { cwd: root, codes: [0, 1] });
  const paths = ["ci", "laptops", "nightly", "release"].map(
    (name) => `.github/workflows/${name}.yml`,
  );
  expect(await lint(...paths)).toBe("");
  const scripts = ["cluster", "images"].map((name) => `test/release/kubernetes/${name}.sh`);
  expect(await output([shellcheck, "release/smoke.sh", ".ci/run", ...scripts], { cwd: root })).toBe(
    "",
  );

  const copy = join(folder, "ci.yml");
  writeFileSync(
    copy,
    read("ci.yml").replace("matrix.runner", "matrix.os").replace('"$TARGET"', "$TARGET"),
  );
  expect(await lint(copy)).toMatch(/property "os" is not defined.*SC2086/s);
}, 600_000);

test("workflows: the Dependabot configuration matches its schema", async () => {
  const check = ["python3", "-m", "check_jsonschema", "--builtin-schema", "vendor.dependabot"];
  const options = { cwd: root, env: { ...process.env, PYTHONPATH: needLinters() } };
  expect(await output([...check, ".github/dependabot.yml"], options)).toContain("ok");
}, 600_000);

test("workflows: every release target has a smoke test", () => {
  for (const { name } of targets) {
    const workflow = read(name.startsWith("linux") ? "ci.yml" : "laptops.yml");
    expect(workflow).toMatch(new RegExp(`target: ${name},|smoke \\(${name}\\)`));
  }
});

test("workflows: a release waits for no job on macOS or Windows", () => {
  for (const name of ["ci.yml", "release.yml"])
    expect(read(name)).not.toMatch(/macos|windows|laptops/i);
});

test("workflows: the README's three commands run on macOS", () => {
  const commands = readFileSync(join(root, "README.md"), "utf8").match(/^npx .*/gm) ?? [];
  expect(commands).toHaveLength(3);
  for (const command of commands) expect(read("laptops.yml")).toContain(command);
});

test("workflows: the tests get the Go that their modules need", () => {
  const module = readFileSync(join(root, "test/compat/clients/go_readers/go.mod"), "utf8");
  const needed = /^go (\d+\.\d+)/m.exec(module)?.[1];
  for (const name of ["ci.yml", "nightly.yml"])
    expect(read(name)).toContain(`go-version: "${needed}"`);
});

test("workflows: a job that installs the packages has the Node and Python that they require", () => {
  const installing = ["laptops.yml", "release.yml"]
    .flatMap((name) => read(name).split(/^ {2}[\w-]+:$/m))
    .filter((job) => /pip install|packages\.long\.test/.test(job));
  expect(installing).toHaveLength(3);
  for (const job of installing) expect(job).toMatch(/node-version: 26.*python-version: "3\.15"/s);
});

test("workflows: a release gets its section of the changelog, and needs the right tag", async () => {
  needTool("jq", "jq");
  const { jobs } = Bun.YAML.parse(read("release.yml")) as {
    jobs: { publish: { steps: { id?: string; run: string }[] } };
  };
  const script = jobs.publish.steps.find(({ id }) => id === "notes")?.run ?? "";
  const runStep = (tag: string) =>
    output(["bash", "-ec", script], {
      cwd: root,
      env: { GITHUB_REF_NAME: tag, GITHUB_REPOSITORY: "owner/name", RUNNER_TEMP: folder },
    });
  expect(await runStep("v0.0.1").catch(String)).toContain("the tag is v0.0.1");
  await runStep(`v${version}`);
  const notes = readFileSync(join(folder, "notes.md"), "utf8");
  expect(notes).toContain(`](/owner/name/blob/v${version}/docs/`);
  expect(notes).not.toMatch(/^##? /m);
});
