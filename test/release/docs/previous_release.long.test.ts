// Runs the examples in the previous release's README and guides with today's archive and packages. Each
// command must succeed. Output that differs from the old page is printed, and fails nothing, because new
// columns and fields are normal.

import { afterAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { version } from "../../../package.json" with { type: "json" };
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { previousRelease } from "../../harness/tools/releases.ts";
import { root, run } from "../../harness/tools/tools.ts";
import { stepsOf } from "./markdown.ts";
import { runPage, unpackRelease } from "./page_run.ts";

/** An edit of an old example, and the words of the changelog that tell users to make it. */
type UpgradeStep = readonly [page: string, before: string, after: string, changelog: string];

const upgradeSteps: readonly UpgradeStep[] = [];

const pageMsMax = 600_000;
const folder = scratchDir("previous-docs");
afterAll(() => removeScratchDir(folder));
const unpacked = unpackRelease(folder);
run(
  ["sh", "-c", `git archive ${previousRelease.commit} README.md docs | tar -x -C "$0"`, folder],
  root,
);

function readPage(page: string): string {
  let text = readFileSync(join(folder, page), "utf8");
  for (const [, before, after] of upgradeSteps.filter(([path]) => path === page))
    text = text.replaceAll(before, () => after);
  return text
    .replaceAll(previousRelease.version, version)
    .replaceAll("../pyralog/docs/", `${folder}/docs/`);
}

const pages = [...new Bun.Glob("docs/**/*.md").scanSync(folder), "README.md"];
for (const page of pages.filter((path) => !/^docs\/(adr|development)\//.test(path)).sort()) {
  const steps = stepsOf(readPage(page));
  if (!steps.some(({ kind }) => kind === "command")) continue;
  const onOtherOutput = (step: { text: string; output: string }, output: string) =>
    console.log(`${page}: ${step.text}\n--- the page shows\n${step.output}\n--- today\n${output}`);
  test(
    `docs: the examples in ${page} of ${previousRelease.version} work`,
    () => runPage(steps, unpacked, onOtherOutput),
    pageMsMax,
  );
}

test("docs: each edit of an old example is an upgrade step in the changelog", () => {
  const changelog = readFileSync(join(root, "CHANGELOG.md"), "utf8");
  for (const [page, before, , words] of upgradeSteps) {
    expect(readFileSync(join(folder, page), "utf8")).toContain(before);
    expect(changelog).toContain(words);
  }
});
