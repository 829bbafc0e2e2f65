// Checks of the documentation that need no running node. test/runner/tidy/tidy.test.ts checks the links.

import { expect, test } from "bun:test";
import { posix } from "node:path";
import type { Command } from "commander";
import { createProgram } from "../../../src/cli/program/program.ts";
import { compileExpression } from "../../../src/api/records/expression.ts";
import { files } from "./tree.ts";
import { guides, isShownOutput, stepsOf } from "../../release/docs/markdown.ts";

test.each(guides)("docs: every code block in %s is executed or exempted", (path) => {
  for (const step of stepsOf(files.read(path)))
    if (step.kind === "tested-by") expect(files.read(step.detail)).toContain(path);
});

test.each([
  ["```python\nprint(1)\n```", "not executed"],
  ["1. Run:\n\n   ```\n   ls\n   ```", "line 3"],
  ["```text\n$ ls\n```", "not executed"],
  ["```console\nls\n```", "not executed"],
  ['```python title="a.py"\nprint(1)\n```', "no later command uses a.py"],
  ["<!-- not-run -->\n```sh\nls\n```", "needs an argument"],
  ["<!-- not-run: reason -->\n```go\n```\n```go\n```", "line 4"],
  ["<!-- chekc: false -->", "unknown directive"],
])("docs: %j is rejected", (markdown, message) => {
  expect(() => stepsOf(markdown)).toThrow(message);
});

test("docs: output may differ only in times, spacing and wildcards", () => {
  const step = { output: "offset 1 in 2.5 ms … done", flags: [] };
  expect(isShownOutput(step, "offset   1 in 1,200 ms\nmore\ndone\n")).toBe(true);
  expect(isShownOutput(step, "offset 1 in 2.5 ms done twice")).toBe(false);
  expect(isShownOutput(step, "offset 2 in 2.5 ms done")).toBe(false);
  expect(isShownOutput({ ...step, flags: ["numbers-vary"] }, "offset 2 in 1 s done")).toBe(true);
});

test("docs: the index links every page", () => {
  const index = "docs/README.md";
  const links = [...files.read(index).matchAll(/\]\(([^)#]+)/g)];
  const linked = new Set([index, ...links.map(([, link = ""]) => posix.join("docs", link))]);
  const pages = files.list.filter((path) => /^docs\/(?!adr\/).*\.md$/.test(path));
  expect(pages.filter((path) => !linked.has(path))).toEqual([]);
});

test("docs: the tutorial shows each source file of its project, as it is", () => {
  const page = files.read("docs/getting_started/tutorial.md");
  const blocks = page.matchAll(/^```\w+ title="(.+?)"\n(.*?)^```/gms);
  const shown = Array.from(blocks, ([, name, text]) => [`docs/tutorial/${name}`, text]);
  const sources = files.list.filter((path) => /^docs\/tutorial\/.*\.(ts|html)$/.test(path));
  expect(sources).not.toBeEmpty();
  expect(Object.fromEntries(shown)).toEqual(
    Object.fromEntries(sources.map((path) => [path, files.read(path)])),
  );
});

/** Whether the subcommands and options exist. Arguments are not checked. */
function isKnownCommand(program: Command, text: string): boolean {
  let command = program;
  const options = [...program.options];
  const words = text.split(" ").slice(1);
  if (words[0]?.startsWith("-")) words.unshift("serve");
  for (const word of words) {
    if (command.commands.length === 0 || !/^[a-z]/.test(word)) break;
    const child = command.commands.find((each) => each.name() === word);
    if (child === undefined) return false;
    command = child;
    options.push(...child.options);
  }
  const known = ["--help", ...options.flatMap(({ long, short }) => [long, short])];
  return words.every((word) => !/^--?[a-z]/.test(word) || known.includes(word));
}

test("docs: the commands and options that the prose names exist", () => {
  const program = createProgram({ version: "" } as never);
  for (const text of ["pyralog topic make", "pyralog health --wait"])
    expect(isKnownCommand(program, text)).toBe(false);
  const unknown = [...guides, "ARCHITECTURE.md", "SECURITY.md"].flatMap((path) =>
    [...files.read(path).matchAll(/`(pyralog [^`\n]+)`/g)]
      .filter(([, text = ""]) => !isKnownCommand(program, text))
      .map(([text]) => `${path}: ${text}`),
  );
  expect(unknown).toEqual([]);
});

test("docs: each expression in the search guide selects one of two records", () => {
  const recordOf = (key: string, value: string, offset: number) => ({
    offset,
    timestamp: Date.parse("2026-01-01"),
    key: Buffer.from(key),
    value: Buffer.from(value),
    headers: [{ key: "source", value: Buffer.from("web") }],
  });
  const records = [
    recordOf("customer-42", '{"id":9007199254740993,"total":101,"error":"late"}', 1000),
    recordOf("customer-7", '{"id":9007199254740992,"total":101}', 999),
  ];
  const filters = stepsOf(files.read("docs/operations/search.md")).flatMap(({ kind, text }) =>
    kind === "tested-by" ? text.trim().split("\n") : [],
  );
  expect(filters).not.toBeEmpty();
  for (const matches of filters.map(compileExpression))
    expect(records.map((record) => matches(2, record, () => null))).toEqual([true, false]);
});
