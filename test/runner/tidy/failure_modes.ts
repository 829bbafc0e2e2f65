// Checks that every row of test/failure_modes.md cites a planted bug or a test, and that it exists.

import { posix } from "node:path";
import type { Tree } from "./documents.ts";

export const failureModesPath = "test/failure_modes.md";

/** Matches a table row (failure, rule, evidence), but not the header row. */
const row = /^\| (.+) \| .+ \| (.+) \|$(?!\n\|:)/gm;
const bugNamed = /`([^`]+)`/g;
/** A link followed by a quoted test name. */
const testNamed = /\]\(([^)]+)\) "([^"]+)"/g;

/** Whether the text occurs in the file outside of comments. */
function occursInCode(text: string, message: string): boolean {
  return text.split("\n").some((line) => line.includes(message) && !/^\s*\/\//.test(line));
}

export function checkFailureModes(tree: Tree, bugs: ReadonlySet<string>): readonly string[] {
  const violations: string[] = [];
  for (const [, failure = "", proof = ""] of tree.read(failureModesPath).matchAll(row)) {
    const names = [...proof.matchAll(bugNamed)].map(([, name = ""]) => name);
    const tests = [...proof.matchAll(testNamed)];
    if (names.length + tests.length === 0)
      violations.push(`${failure} Neither a bug nor a test covers it`);
    for (const name of names)
      if (!bugs.has(name)) violations.push(`${failure} No bug is named ${name}`);
    for (const [, link = "", message = ""] of tests) {
      const path = posix.join(posix.dirname(failureModesPath), link);
      if (!tree.paths.has(path) || !occursInCode(tree.read(path), message))
        violations.push(`${failure} ${path} has no test "${message}"`);
    }
  }
  return violations;
}
