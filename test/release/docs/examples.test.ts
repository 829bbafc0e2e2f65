// Runs the examples of the README and of every guide with the release archive.

import { afterAll, expect, test } from "bun:test";
import { removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { files } from "../../runner/tidy/tree.ts";
import { guides, stepsOf } from "./markdown.ts";
import { runPage, unpackRelease } from "./page_run.ts";

const pageMsMax = 600_000;
/** These pages download or compile a program on a fresh machine, or start several nodes. */
const longPages = [
  "docs/getting_started/tutorial.md",
  ...["java", "go", "rpc", "python", "schema_registry"].map((name) => `docs/clients/${name}.md`),
  ...["consumer_groups", "copyset_strategies"].map((name) => `docs/concepts/${name}.md`),
  ...[
    "backup",
    "console",
    "disaster_recovery",
    "metrics",
    "rebalancing",
    "restore_topic",
    "standby",
  ].map((name) => `docs/operations/${name}.md`),
];
const folder = scratchDir("docs-archive");
const unpacked = unpackRelease(folder);
afterAll(() => removeScratchDir(folder));

for (const path of guides) {
  const steps = stepsOf(files.read(path));
  const tier = longPages.includes(path) ? "[long] " : "";
  if (steps.some(({ kind }) => kind === "command"))
    test(`${tier}docs: the examples in ${path} work`, () => runPage(steps, unpacked), pageMsMax);
}

test.each([
  ["a failure in a pipe", "```sh\npyralog topik | cat\n```", "exited with 2"],
  ["a failure in a list", "```sh\nfalse && true\n```", "exited with 1"],
  ["different output", "```console\n$ echo 1\n2\n```", "printed:\n1"],
  ["an invalid config", "```toml\n[server]\nnode = 1\n```", "server.node"],
  ["an HTTP error", "<!-- setup: start_node -->\n```sh\ncurl localhost:8080/v0\n```", "404"],
])("docs: a page fails with %s", async (_, markdown, message) => {
  expect(await runPage(stepsOf(markdown), unpacked).catch(String)).toContain(message);
});
