// Applies the rules in tidy/ to the whole repository. Each message says how to fix the violation.
// tidy/rules.test.ts checks that every rule catches a bad sample.

import { expect, setDefaultTimeout, test } from "bun:test";
import { apis } from "../../../src/wire/apis.ts";
import { handlers, ranges } from "../../../src/core/broker/apis.ts";
import { generatedDocuments } from "../../../release/codegen/documents.ts";
import { plantedBugs } from "../../sim/mutants/catalog.ts";
import { scriptedBugs } from "../../sim/mutants/scripted.ts";
import { checkDocument } from "./documents.ts";
import { findCycles, submoduleOf } from "./cycles.ts";
import { checkModule, importedPaths, modules } from "./modules.ts";
import { checkCode, checkFileName, checkWording } from "./text.ts";
import { checkFailureModes } from "./failure_modes.ts";
import { files, typescript } from "./tree.ts";
import { checkVocabulary } from "./vocabulary.ts";

// Parsing every file can exceed the default timeout of `bun test` on a busy machine.
setDefaultTimeout(180_000);

const sources = typescript("src", "proto");
const shipped = new Map(
  sources.filter((path) => !path.endsWith(".test.ts")).map((path) => [path, files.read(path)]),
);
const everything = typescript("src", "proto", "test", "bench", "release");

test("tidy: the module table is in dependency order", () => {
  const order = Object.keys(modules);
  for (const [module, uses] of Object.entries(modules)) {
    for (const used of uses) expect(order.indexOf(used)).toBeLessThan(order.indexOf(module));
  }
});

test("tidy: imports follow the module table and pure modules are pure", () => {
  expect(sources.length).toBeGreaterThan(0);
  expect(sources.flatMap((path) => checkModule(path, files.read(path)))).toEqual([]);
});

test("tidy: casts are justified, assert messages are literal, no test is skipped, files have headers", () => {
  expect(everything.flatMap((path) => checkCode(path, files.read(path)))).toEqual([]);
});

test("tidy: no import cycles between modules or folders of src/server", () => {
  expect(findCycles(shipped, submoduleOf)).toEqual([]);
});

test("tidy: no import cycles between files", () => {
  expect(findCycles(shipped)).toEqual([]);
});

test("tidy: nothing outside bench/ imports it", () => {
  const importers = typescript("src", "test", "release").filter((path) =>
    importedPaths(path, files.read(path)).some((target) => target.startsWith("bench/")),
  );
  expect(importers).toEqual([]);
});

test("tidy: Zig files start with a header comment", () => {
  const zig = files.list.filter((path) => path.startsWith("zig/") && path.endsWith(".zig"));
  expect(zig.filter((path) => !files.read(path).startsWith("//!"))).toEqual([]);
});

/** Generated from gRPC's own definitions, whose comments and license they keep. */
const isForeign = (path: string) => /\/rpc\/(health|reflection)\.gen\.ts$/.test(path);

test("tidy: no unfinished work, machine-specific paths or tracker references", () => {
  const texts = files.list.filter(
    (path) => /\.(tsx?|zig|zon|md|json|toml|java|c|h|sh)$/.test(path) && !isForeign(path),
  );
  const scripts = files.list.filter(
    (path) => path.startsWith(".ci/") || path.startsWith(".githooks/"),
  );
  expect([...texts, ...scripts].flatMap((path) => checkWording(path, files.read(path)))).toEqual(
    [],
  );
});

test("tidy: text, identifiers and file names use standard terms", () => {
  const exempt =
    /^(LICENSE|bun\.lock|release\/packages\.lock|release\/licenses\/|test\/runner\/tidy\/vocabulary\.)|\.(png|zst|bin)$/;
  const texts = files.list.filter((path) => !exempt.test(path) && !isForeign(path));
  expect(texts.flatMap((path) => checkVocabulary(path, files.read(path)))).toEqual([]);
});

test("tidy: file names are descriptive and in snake_case", () => {
  expect(files.list.flatMap((path) => checkFileName(path))).toEqual([]);
});

test("tidy: Markdown has one title and no dead links, and ADRs have all sections", () => {
  const documents = files.list.filter((path) => path.endsWith(".md"));
  expect(documents.flatMap((path) => checkDocument(path, files))).toEqual([]);
});

test("tidy: every test and planted bug that test/failure_modes.md cites exists", () => {
  const named = [...plantedBugs, ...scriptedBugs].map(({ name }) => name);
  expect(checkFailureModes(files, new Set(named))).toEqual([]);
});

test("tidy: every Kafka schema has a handler, a registry entry and an advertised range", () => {
  const tables = files.list.filter((path) => /^proto\/kafka\/[0-9]/.test(path));
  const without = tables.filter(
    (path) => !files.paths.has(path.replace("proto/kafka/", "src/core/broker/api/")),
  );
  expect(without).toEqual([]);
  const registered = handlers.map(({ name }): string => name).sort();
  expect(registered).toEqual(Object.keys(apis).sort());
  expect(registered).toHaveLength(tables.length);
  const advertised = ranges.map(({ apiKey }) => apiKey).sort((a, b) => a - b);
  const keys = Object.values(apis).map(({ key }) => key);
  expect(advertised).toEqual(keys.sort((a, b) => a - b));
  const numbers = tables.map((path) => Number(path.slice("proto/kafka/".length).split("_")[0]));
  expect(numbers.sort((a, b) => a - b)).toEqual(advertised);
});

test("tidy: generated documentation is up to date (bun run docs)", () => {
  for (const [path, render] of generatedDocuments) expect(files.read(path)).toBe(render());
});

test("tidy: no file is too large for git", () => {
  const bytesMax = 262_144;
  expect(files.list.filter((path) => files.bytes(path) > bytesMax)).toEqual([]);
});
