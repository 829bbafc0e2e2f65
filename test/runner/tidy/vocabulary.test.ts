import { expect, test } from "bun:test";
import { checkVocabulary } from "./vocabulary.ts";

test.each([
  "// A refusal.",
  "new DecodeRefusal()",
  "fn read_sidecar()",
  "SIDECAR_BYTES",
  '"sign-of-life"',
])("tidy: the vocabulary rule rejects %s", (text) => {
  expect(checkVocabulary("a.ts", `\n${text}`)).toEqual([expect.stringContaining("a.ts:2: ")]);
});

test("tidy: the vocabulary rule checks file names and matches only whole words", () => {
  expect(checkVocabulary("src/front_door.ts", "")).toHaveLength(1);
  expect(checkVocabulary("a.ts", "recommended; not found; connection refused")).toEqual([]);
});
