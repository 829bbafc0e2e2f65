// Checks JSON Schema verdicts against the validator of Python's jsonschema package.

import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { tasks } from "../../../../src/registry/formats/tasks.ts";
import { source } from "../sources.ts";
import { packagedJsonSchemas, pythonPath, runLines } from "../tools.ts";
import { checkRegistration, Differences } from "./generated.ts";
import { documentsFor, jsonPairs } from "./json_pairs.ts";

interface Verdict {
  readonly isValid: boolean;
  readonly written: number;
  readonly lost: readonly { readonly isOverlap: boolean }[];
}

async function validate(
  cases: readonly (readonly [reader: string, writer: string, documents: unknown[]])[],
) {
  const lines = await runLines(
    ["python3", join(import.meta.dir, "json_schema_oracle.py")],
    cases.map(([reader, writer, documents]) =>
      JSON.stringify([JSON.parse(reader), JSON.parse(writer), documents]),
    ),
    { PYTHONPATH: pythonPath() },
  );
  return lines.map((line): Verdict => JSON.parse(line));
}

/** Also checks that a new description is compatible in both directions. */
async function register(text: string): Promise<string | null> {
  const schema = source("JSON", text);
  const error = await checkRegistration(schema);
  if (error !== null) return error;
  const described = source("JSON", { ...JSON.parse(text), description: "Changed." });
  expect([...tasks.compare(described, schema), ...tasks.compare(schema, described)]).toEqual([]);
  return null;
}

for (const [tag, count] of [
  ["[system]", 100],
  ["[long]", 2000],
] as const)
  test(`${tag} registry: old documents stay valid after a compatible change (${count} pairs)`, async () => {
    const cases = jsonPairs(count).map(([reader, writer], i) => {
      const isCompatible =
        tasks.compare(source("JSON", reader), source("JSON", writer)).length === 0;
      return [reader, writer, isCompatible ? documentsFor(JSON.parse(writer), i, 60) : []] as const;
    });
    const verdicts = await validate(
      cases.map(([reader, writer, documents]) => [reader, writer, [...documents]]),
    );
    const differences = new Differences();
    let documentCount = 0;
    for (const [i, { isValid, written, lost }] of verdicts.entries()) {
      const [reader = "", writer, documents = []] = cases[i] ?? [];
      expect([isValid, await register(reader)]).toEqual([true, null]);
      differences.count(documents.length > 0 ? "compatible" : "incompatible");
      documentCount += written;
      if (lost.length > 0)
        differences.add(lost.every(({ isOverlap }) => isOverlap) && "oneOf alternatives overlap", {
          reader,
          writer,
          lost,
        });
    }
    differences.counts["documents"] = documentCount;
    differences.expectAllExplained();
    expect(differences.counts["compatible"]).toBeWithin(count / 5, count * 0.8);
    expect(documentCount).toBeGreaterThan(count);
  }, 900_000);

test("[long] registry: real JSON Schemas are accepted, found and compatible with themselves", async () => {
  const paths = ["check_jsonschema/builtin_schemas/*", "sentry_kafka_schemas/schemas"].flatMap(
    (folder) => [
      ...new Bun.Glob(`${folder}/*.json`).scanSync({ cwd: packagedJsonSchemas(), absolute: true }),
    ],
  );
  const texts = paths.map((path) => readFileSync(path, "utf8"));
  const verdicts = await validate(texts.map((text) => [text, "true", []]));
  const differences = new Differences();
  for (const [i, text] of texts.entries()) {
    const error = await register(text);
    differences.count(error === null ? "accepted" : "rejected");
    if ((error === null) !== verdicts[i]?.isValid)
      differences.add(/never fetched|exceeds \d+ bytes/.exec(error ?? "")?.[0], {
        path: paths[i],
        error,
      });
  }
  differences.expectAllExplained();
  expect(differences.counts["accepted"]).toBeGreaterThanOrEqual(55);
}, 900_000);
