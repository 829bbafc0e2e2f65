// Compares parsing, equality, compatibility and encoding with Apache Avro's Java library.

import { expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { tasks } from "../../../../src/registry/formats/tasks.ts";
import { needJava, needTool, shortRunJavaFlags } from "../../../harness/tools/tools.ts";
import { source } from "../sources.ts";
import { javaLibs, packagedSchemas, runLines } from "../tools.ts";
import { avroPairs, respell, withForwardReference } from "./avro_pairs.ts";
import { checkRegistration, Differences } from "./generated.ts";

/** References, followed by the schema. */
type Texts = readonly string[];

interface Verdict {
  readonly error?: string;
  readonly text: string;
  readonly isEqual?: boolean;
  readonly verdict: string;
  readonly records: readonly string[];
  readonly readError?: string;
  readonly isInDefault?: boolean;
}

function sourceOf(texts: Texts) {
  const references = texts.slice(0, -1).map((text, i) => [`reference${i}`, text]);
  return source("AVRO", texts.at(-1), Object.fromEntries(references));
}

/** The registry validates a reference when it is registered. */
function findReferenceDefect(texts: Texts): string | null {
  const all = texts.slice(0, -1).map((_, i) => sourceOf(texts.slice(0, i + 1)));
  return (
    all
      .map((each) => (tasks.digest(each) === null ? "invalid" : tasks.describe(each, false).defect))
      .find(Boolean) ?? null
  );
}

function checkRecords(writer: Texts, records: readonly string[], differences: Differences): void {
  // Java's generator fills a decimal with random bytes, which exceed its precision or are malformed.
  const schema = sourceOf(writer.map((text) => text.replaceAll(/"(big-)?decimal"/g, '"opaque"')));
  for (const base64 of records) {
    const [json] = tasks.decode(schema, [Uint8Array.fromBase64(base64)], 1e7);
    const bytes = json?.kind === "ok" ? tasks.encode(schema, [json.value], null) : undefined;
    const [again] = bytes?.failure === null ? tasks.decode(schema, [bytes.bytes], 1e7) : [];
    if (
      again?.kind === "ok" &&
      json?.kind === "ok" &&
      Bun.deepEquals(JSON.parse(again.value), JSON.parse(json.value))
    )
      differences.count("records");
    else
      differences.add(
        json?.kind === "error" && json.message.includes("nested deeper") && "the depth limit",
        { writer, base64, json, bytes },
      );
  }
}

/** The changes that Java's compatibility checker accepts, but its reader does not. */
function explainReadError({ readError = "", isInDefault }: Verdict): string | undefined {
  if (isInDefault) return "Java cannot apply a default that it accepted";
  if (readError.includes("Collection claims")) return "Java sizes an array by the reader's type";
  // The union has a branch with the same name in another namespace.
  const isMoved = /Found \w+\.(\w+), expecting union\[(\w+, )*\1\b/.test(readError);
  return isMoved ? "Java selects a union branch by its full name" : undefined;
}

async function compareWithJava(cases: readonly (readonly [reader: Texts, writer: Texts])[]) {
  needTool("javac", "openjdk-25-jdk-headless");
  const java = [needJava(), ...shortRunJavaFlags, "-Xss512k"];
  const lines = await runLines(
    [...java, "-cp", `${javaLibs()}/*`, join(import.meta.dir, "AvroOracle.java")],
    cases.map((pair) => JSON.stringify(pair)),
  );
  const differences = new Differences();
  for (const [i, [reader, writer]] of cases.entries()) {
    const java: Verdict = JSON.parse(lines[i] ?? "");
    const readerSchema = sourceOf(reader);
    const writerSchema = sourceOf(writer);
    // A generated class holds the text that Java prints.
    const generated = java.error === undefined ? [source("AVRO", java.text)] : [];
    const error = findReferenceDefect(reader) ?? (await checkRegistration(readerSchema, generated));
    differences.count(error === null ? "accepted" : "rejected");
    if ((error === null) !== (java.error === undefined))
      differences.add(false, { reader, error, java: java.error });
    if (error !== null || java.isEqual === undefined) continue;

    const isEqual = tasks.digest(readerSchema)?.resolved === tasks.digest(writerSchema)?.resolved;
    if (isEqual) differences.count("equal");
    if (isEqual !== java.isEqual) differences.add(false, { reader, writer, isEqual });
    const rules = tasks.compare(readerSchema, writerSchema).map(({ rule }) => rule);
    differences.count(rules[0] ?? "compatible");
    if (java.verdict !== (rules.length === 0 ? "COMPATIBLE" : "INCOMPATIBLE"))
      differences.add(
        java.verdict.includes("matches multiple fields") && "Java throws for an ambiguous alias",
        { reader, writer, rules, java: java.verdict },
      );
    if (rules.length === 0 && java.readError !== undefined)
      differences.add(explainReadError(java), {
        reader,
        writer,
        readError: java.readError,
      });
    if (writer[0] !== '"bytes"') checkRecords(writer, java.records, differences);
  }
  differences.expectAllExplained();
  return differences.counts;
}

for (const [tag, count] of [
  ["[system]", 100],
  ["[long]", 2000],
] as const)
  test(`${tag} registry: Avro agrees with Java on ${count} generated pairs and spellings`, async () => {
    const pairs = avroPairs(count);
    const counts = await compareWithJava([
      ...pairs.map(([reader, writer]) => [[reader], [writer]] as const),
      ...pairs.slice(-count).map(([text], i) => {
        const spelling = i % 10 === 1 ? [withForwardReference(text)] : respell(text, i);
        return [spelling, [text]] as const;
      }),
    ]);
    for (const outcome of ["rejected", "equal", "compatible", "TYPE_MISMATCH", "records"])
      expect([outcome, (counts[outcome] ?? 0) > count / 20]).toEqual([outcome, true]);
  }, 900_000);

test("[long] registry: Avro agrees with Java on the schemas in Avro's jars", async () => {
  const paths = [...new Bun.Glob("**/*.avsc").scanSync({ cwd: packagedSchemas(), absolute: true })];
  const texts = paths.map((path) => [readFileSync(path, "utf8")]);
  const counts = await compareWithJava(texts.map((each) => [each, each]));
  expect(counts["accepted"]).toBeGreaterThanOrEqual(15);
}, 900_000);
