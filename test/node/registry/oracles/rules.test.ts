// Compares the verdict of each documented compatibility rule with buf and jsonsubschema.

import { expect, test } from "bun:test";
import { join } from "node:path";
import { removeScratchDir, scratchDir } from "../../../harness/process/child.ts";
import { buf } from "../buf.ts";
import { jsonCases, protobufCases, type RuleCase } from "../rule_cases.ts";
import { pythonPath, runLines } from "../tools.ts";

/** Fails for a difference without an explanation, and for an explanation without a difference. */
function expectExplained(cases: readonly RuleCase<unknown>[], verdicts: readonly string[]): void {
  const unexpected = cases.flatMap(([rule, isCompatible, , , difference], i) =>
    (verdicts[i] === `${isCompatible}`) === (difference === undefined)
      ? []
      : [`${i} ${rule}: ${verdicts[i]}`],
  );
  expect(unexpected).toEqual([]);
}

test("registry: Protobuf verdicts differ from buf breaking only as explained", async () => {
  const folder = scratchDir("buf");
  try {
    for (const [i, [, , before, after]] of protobufCases.entries())
      for (const [side, text] of Object.entries({ before, after }))
        await Bun.write(
          join(folder, side, `${i}.proto`),
          text.replace("package p", `package p${i}`),
        );
    const config = '{"version":"v2","breaking":{"use":["WIRE"]}}';
    buf(folder, "build", "before", "-o", "before.binpb");
    const report = buf(
      join(folder, "after"),
      "breaking",
      "--against",
      "../before.binpb",
      "--config",
      config,
    );
    const broken = new Set(
      report
        .toString()
        .split("\n")
        .map((line) => Number.parseInt(line, 10)),
    );
    expectExplained(
      protobufCases,
      protobufCases.map((_, i) => `${!broken.has(i)}`),
    );
  } finally {
    removeScratchDir(folder);
  }
});

/** jsonsubschema reads only draft 4, which has no false schema and no numeric exclusive bounds. */
function toDraft4(json: string): string {
  return json
    .replace(/"exclusiveM(\w+)":(\d)/g, '"m$1":$2,"exclusiveM$1":true')
    .replace(/("a":|"additionalItems":|,)false/g, '$1{"not":{}}');
}

test("[system] registry: JSON Schema verdicts differ from jsonsubschema only as explained", async () => {
  const script = `import json, sys, jsonsubschema
for line in sys.stdin:
  try: print(json.dumps(bool(jsonsubschema.isSubschema(*json.loads(line)))))
  except AttributeError: print("crash")`;
  const lines = jsonCases.map(([, , before, after]) => toDraft4(JSON.stringify([before, after])));
  expectExplained(
    jsonCases,
    await runLines(["python3", "-c", script], lines, { PYTHONPATH: pythonPath() }),
  );
}, 600_000);
