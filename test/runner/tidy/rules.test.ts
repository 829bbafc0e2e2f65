// Checks every rule against a sample that violates it and a sample that does not.

import { describe, expect, test } from "bun:test";
import { checkDocument, type Tree } from "./documents.ts";
import { findCycles, submoduleOf } from "./cycles.ts";
import { checkModule } from "./modules.ts";
import { checkFailureModes, failureModesPath } from "./failure_modes.ts";
import { checkCode, codeOf, checkFileName, checkWording } from "./text.ts";

const node = "src/core/node/sample.ts";
const head = "// What it is for.\n";

function dotted(text: string): string {
  return text.replaceAll("·", "");
}

describe("tidy: modules", () => {
  const bad: readonly (readonly [string, string, string])[] = [
    [
      "src/core/raft/a.ts",
      'import { x } from "../cluster/cluster.ts";',
      "raft may not import cluster",
    ],
    ["src/core/queue/a.ts", 'import { x } from "./select/tracked/lanes.ts";', "is private"],
    [
      "src/core/queue/select/tracked/a.ts",
      'import type { X } from "../by_key/b.ts";',
      "is private",
    ],
    ["src/base/a.ts", 'import type { X } from "../raft/raft.ts";', "base may not import raft"],
    ["src/server/a.ts", 'import { x } from "../cli/cli.ts";', "server may not import cli"],
    [
      "src/core/broker/a.ts",
      'export { x } from "../../storage/storage.ts";',
      "may not import storage",
    ],
    [
      "src/core/broker/a.ts",
      'import { x } from "../../../proto/schema.ts";',
      "may not import proto",
    ],
    [
      "src/core/broker/a.ts",
      'import { x } from "../metadata/image/image.ts";',
      "through its entry file",
    ],
    ["src/server/a.ts", 'import "../core/node/control.ts";', "through its entry file"],
    [node, 'const x = import("../../server/a.ts");', "node may not import server"],
    [node, 'import {\n  a,\n  b,\n} from "pino";', "imports package 'pino'"],
    [node, 'import { a } from "node:fs";', "imports package 'node:fs'"],
    ["src/server/a.ts", 'import { dlopen } from "bun:ffi";', "bun:ffi belongs to storage/"],
    ["src/server/a.ts", 'import { a } from "./b";', "with its extension"],
    ["src/api/a.ts", 'import { Rpc } from "./rpc/rpc.ts";', "is loaded on demand"],
    ["src/server/a.ts", 'import type { A } from "../api/api.ts";', "server may not import api"],
    ["src/api/a.ts", 'import { a } from "../console/console.tsx";', "api may not import console"],
    ["src/api/gateway/a.ts", 'import { a } from "../http/b.ts";', "may not import api/http"],
    ["src/api/http/a.ts", 'import { a } from "../../server/host/b.ts";', "not import server/host"],
    ["src/server/config/a.ts", 'import { a } from "../host/b.ts";', "not import server/host"],
    ["src/server/a.ts", 'import { a } from "../../test/b.ts";', "which never ships"],
    ["src/utils/a.ts", "", "unknown module 'utils'"],
    [
      "proto/kafka/a.ts",
      'import { x } from "../../../src/base/ids.ts";',
      "proto may not import base",
    ],
  ];
  for (const [path, text, message] of bad) {
    test(`tidy: ${path} may not contain ${JSON.stringify(text)}`, () => {
      expect(checkModule(path, text).join("\n")).toContain(message);
    });
  }

  const good: readonly (readonly [string, string])[] = [
    ["src/core/broker/a.ts", 'import type { X } from "../../../proto/kafka/00_produce.ts";'],
    ["src/core/coordinator/a.ts", 'import { X } from "../../../proto/records/offsets.ts";'],
    ["src/core/broker/a.ts", 'import { x } from "../metadata/metadata.ts";'],
    ["src/core/broker/a.ts", 'import { x } from "../../wire/writer.ts";'],
    ["src/core/broker/a.test.ts", 'import { test } from "bun:test";\nawait 0;'],
    ["src/core/node/data.ts", 'import { entries } from "../broker/apis.ts";'],
    ["src/storage/a.ts", 'import { dlopen } from "bun:ffi";'],
    ["src/core/queue/select/a.ts", 'import { x } from "./tracked/lanes.ts";'],
    ["src/core/queue/select/tracked/a.ts", 'import { x } from "../selector.ts";'],
    ["src/core/queue/a.ts", 'import { x } from "./select/selector.ts";'],
    ["src/server/a.ts", 'import pino from "pino";'],
    ["src/cli/a.ts", 'import type { Api } from "../api/http/app.ts";'],
    ["src/main.ts", 'const { start } = await import("./server/start.ts");'],
    ["proto/kafka/a.ts", 'import type { Offset } from "../../../src/base/ids.ts";'],
  ];
  for (const [path, text] of good) {
    test(`tidy: ${path} may contain ${JSON.stringify(text)}`, () => {
      expect(checkModule(path, text)).toEqual([]);
    });
  }
});

describe("tidy: purity", () => {
  const bad = [
    "export const now = () => Date.now();",
    "export async function f() {}",
    "export const f = () => new Promise(() => {});",
    "export const r = Math.random();",
    "setTimeout(() => {}, 1);",
    "export const t = `${performance.now()}`;",
    'export const e = process.env["X"];',
    'export const f = new Function("return 1");',
    "console.log(1);",
  ];
  for (const text of bad) {
    test(`tidy: a pure module may not contain ${text}`, () => {
      expect(checkModule(node, text).join("\n")).toContain("in a pure module");
    });
  }

  test("tidy: purity ignores comments, types, strings, properties and impure modules", () => {
    const text =
      '// Date\nexport type A = Promise<Date>;\nexport const s = "process";\nx.fetch();\n';
    expect(checkModule(node, text)).toEqual([]);
    expect(checkModule("src/server/a.ts", "await fetch(Date.now());")).toEqual([]);
    expect(checkModule("src/wire/a.ts", 'export const f = new Function("return 1");')).toEqual([]);
  });
});

describe("tidy: code", () => {
  const bad: readonly (readonly [string, string])[] = [
    ["const x = y as Offset;", "without '// proof:'"],
    ["const x = <T>(y: T) => y as unknown as\n  Offset;", "without '// proof:'"],
    ['const x = y as "a" | "b";', "without '// proof:'"],
    ["const x = `${y as string}`;", "without '// proof:'"],
    ["const [a, b] = [f([1]), 2];", "one variable at a time"],
    ["let [a, b]: [number, number] = [1, 2];", "one variable at a time"],
    ["const x = { ...{ a, b }, c };", "without a spread"],
    ["assert(x > 0, `x is ${x}`);", "a template in assert"],
    ["assert(\n  f(x),\n  `x`,\n);", "a template in assert"],
    [dotted('test.sk·ip("a", () => {});'), "must not be skipped"],
    [dotted('describe.on·ly("a", () => {});'), "must not be skipped"],
    [dotted('test.to·do("a");'), "must not be skipped"],
    [dotted('test.sk·ipIf(root)("a", () => {});'), "must not be skipped"],
    [dotted('x·it("a", () => {});'), "must not be skipped"],
  ];
  for (const [text, message] of bad) {
    test(`tidy: code may not contain ${JSON.stringify(text)}`, () => {
      expect(checkCode("src/server/a.ts", head + text).join("\n")).toContain(message);
    });
  }

  const good = [
    "const x = y as const;",
    "const [a, b] = [1, 2].map(f);",
    "const [first] = [...set];",
    "const x = { ...(isSet && { a }) };",
    "const x = y as Offset; // proof: checked above",
    "// proof: checked above\nconst x = y as Offset;",
    'import { a as b } from "./b.ts";',
    'import * as all from "./b.ts";',
    "export { a as b };",
    "const x = int64.as<Offset>();",
    'const x = "y as Offset";',
    "const x = `y as Offset`;",
    "const x = /y as Offset/;",
    "const x = { y: 1 } satisfies Z;",
    'assert(x > 0, "x is positive");\nconst y = `z`;',
    'test("a.skip", () => {});',
  ];
  for (const text of good) {
    test(`tidy: code may contain ${JSON.stringify(text)}`, () => {
      expect(checkCode("src/server/a.ts", head + text)).toEqual([]);
    });
  }

  test("tidy: every file except a test starts with a header comment", () => {
    expect(checkCode("src/server/a.ts", "const x = 1;").join()).toContain("start the file");
    expect(checkCode("src/server/a.test.ts", "const x = 1;")).toEqual([]);
  });

  test("tidy: tests and designated files may cast without a proof comment", () => {
    const text = `${head}const x = y as Offset;`;
    const free = ["src/base/ids.ts", "proto/schema.ts", "src/wire/a.ts", "src/storage/a.ts"];
    for (const path of [...free, "test/node/kafka/a.ts", "src/server/a.test.ts"]) {
      expect(checkCode(path, text)).toEqual([]);
    }
  });
});

test("tidy: codeOf blanks comments, strings, templates and regular expressions", () => {
  const text = [
    "a; // b",
    'c("d\\"e"); /* f',
    "g */ h;",
    "`i${j(`k${l}`, { m: 1 })}n`; o;",
    "p = q / r / s;",
    "t(/[/]u'/, v); w = 'x'; y;",
  ].join("\n");
  const code = codeOf(text);
  expect(code.split("\n")).toHaveLength(6);
  expect(code.replace(/[^a-z]/g, "")).toBe("achjlmopqrstvwy");
});

describe("tidy: wording", () => {
  const bad = [
    ...[
      "// TO·DO: later",
      "// FIX·ME",
      "it is a place·holder",
      "good for n·ow",
      "not imple·mented",
    ],
    ...["see /wo·rk/main", "cd /tm·p/x", "in ../sha·red/design", "https://registry.npm·js.org/bun"],
    ...[
      "as iss·ue #12 says",
      "as iss·ue 3 says",
      "since sess·ion 4",
      "// @ts-ig·nore",
      "// oxlint-dis·able",
    ],
  ];
  for (const text of bad) {
    test(`tidy: text may not contain ${text}`, () => {
      expect(checkWording("docs/a.md", dotted(text))).toHaveLength(1);
    });
  }

  test("tidy: similar but harmless text is allowed", () => {
    const text = "the method works, src/work/x, tests/root/y, an issue, a session, todos\n";
    expect(checkWording("docs/a.md", text)).toEqual([]);
  });
});

test("tidy: file names must be descriptive", () => {
  expect(checkFileName("src/server/utils.ts").join()).toContain("is too vague");
  expect(checkFileName("src/server/frameCutter.ts").join()).toContain("snake_case");
  expect(checkFileName("src/core/broker/api/00_produce.ts")).toEqual([]);
  expect(checkFileName("src/storage/abi.gen.ts")).toEqual([]);
  expect(checkFileName("test/fuzz/frame_cutter.test.ts")).toEqual([]);
});

test("tidy: import cycles are found between files and between server folders", () => {
  const sources = new Map([
    ["src/server/a/one.ts", 'import { x } from "../b/two.ts";'],
    ["src/server/b/two.ts", ""],
  ]);
  expect(findCycles(sources, submoduleOf)).toEqual([]);
  sources.set("src/server/b/three.ts", 'import type { X } from "../a/one.ts";');
  expect(findCycles(sources, submoduleOf)).toHaveLength(1);
  expect(findCycles(sources)).toEqual([]);
  sources.set("src/server/b/two.ts", 'await import("./three.ts");');
  expect(findCycles(sources)).toHaveLength(1);
});

test("tidy: each failure mode must cite an existing planted bug or test", () => {
  const check = (proof: string): string => {
    const texts: Readonly<Record<string, string>> = {
      [failureModesPath]: `# Failure modes\n\n| failure | rule | held by |\n|:--|:--|:--|\n| It. | No. | ${proof} |\n`,
      "test/a.test.ts": '// a: comment\ntest("a: sentence (1 seed)", () => {});\n',
    };
    const tree: Tree = { paths: new Set(Object.keys(texts)), read: (path) => texts[path] ?? "" };
    return checkFailureModes(tree, new Set(["planted"])).join();
  };
  expect(check('`planted`; [a](a.test.ts) "a: sentence"')).toBe("");
  expect(check("nothing")).toContain("Neither a bug nor a test");
  expect(check("`seeded`")).toContain("No bug is named seeded");
  expect(check('[a](a.test.ts) "a: comment"')).toContain('no test "a: comment"');
  expect(check('[b](b.test.ts) "a: sentence"')).toContain("test/b.test.ts has no test");
});

describe("tidy: documents", () => {
  function check(path: string, texts: Readonly<Record<string, string>>): string {
    const tree: Tree = {
      paths: new Set(Object.keys(texts)),
      read: (each) => texts[each] ?? "",
    };
    return checkDocument(path, tree).join("\n");
  }
  const adr = "# 1. A\n\n## Status\n\n## Context\n\n## Decision\n\n## Consequences\n";

  test("tidy: a document has one title, ignoring code blocks", () => {
    expect(check("a.md", { "a.md": "# A\n\n# B\n" })).toContain("2 titles");
    expect(check("a.md", { "a.md": "text\n" })).toContain("0 titles");
    expect(check("a.md", { "a.md": "# A\n```sh\n# a comment\n```\n" })).toBe("");
  });

  test("tidy: links must resolve to a file, folder or heading", () => {
    expect(check("a.md", { "a.md": "# A\n[b](b.md)\n" })).toContain("dead link 'b.md'");
    expect(check("d/a.md", { "d/a.md": "# A\n[b](../b.md)\n" })).toContain("dead link");
    expect(check("a.md", { "a.md": "# A\n[b](#what)\n" })).toContain("names no heading");
    const texts = {
      "d/a.md": "# A\n[b](../b.md#the-end) [c](c/) [d](https://example.net) [e](#a)\n",
      "b.md": "# B\n## The end\n",
      "d/c/x.ts": "",
    };
    expect(check("d/a.md", texts)).toBe("");
  });

  test("tidy: an ADR needs its sections, a numbered name and a link from the index", () => {
    const map = "# Map\n[1](0001-a.md)\n";
    const path = "docs/adr/0001-a.md";
    expect(check(path, { [path]: adr, "docs/adr/README.md": map })).toBe("");
    expect(check(path, { [path]: adr, "docs/adr/README.md": "# Map\n" })).toContain("link the ADR");
    const cut = adr.replace("## Decision\n", "");
    expect(check(path, { [path]: cut, "docs/adr/README.md": map })).toContain("'## Decision'");
    expect(check("docs/adr/a.md", { "docs/adr/a.md": adr })).toContain("name the ADR");
  });
});
