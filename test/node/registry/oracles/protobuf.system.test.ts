// Compares descriptors with protoc's, and checks compatibility verdicts with Google's Protobuf runtime.

import { afterAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fromBinary } from "@bufbuild/protobuf";
import { FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import type { Source } from "../../../../src/registry/contract.ts";
import { tasks } from "../../../../src/registry/formats/tasks.ts";
import { removeScratchDir, scratchDir } from "../../../harness/process/child.ts";
import { source } from "../sources.ts";
import { packagedSchemas, pythonPath, runLines } from "../tools.ts";
import { checkRegistration, Differences } from "./generated.ts";
import { protobufPairs } from "./protobuf_pairs.ts";

const scratch = scratchDir("protoc");
afterAll(() => removeScratchDir(scratch));

async function runOracle(commands: readonly (readonly unknown[])[]) {
  const lines = await runLines(
    ["python3", join(import.meta.dir, "protobuf_oracle.py")],
    commands.map((command) => JSON.stringify(command)),
    { PYTHONPATH: pythonPath() },
  );
  return lines.map((line) => JSON.parse(line));
}

async function writeFolder(files: ReadonlyMap<string, string>): Promise<string> {
  const folder = join(scratch, crypto.randomUUID());
  for (const [path, text] of files) await Bun.write(join(folder, path), text);
  return folder;
}

/** Google's well-known types need no reference. */
function sourceOf(
  path: string,
  folders: readonly string[],
  descriptors: Record<string, string>,
): Source {
  const read = (name: string) =>
    readFileSync(
      folders.map((folder) => join(folder, name)).find((each) => Bun.file(each).size > 0) ?? name,
      "utf8",
    );
  const dependencies: Record<string, string> = {};
  const visit = (name: string): void => {
    const file = fromBinary(
      FileDescriptorProtoSchema,
      Uint8Array.fromBase64(descriptors[name] ?? ""),
    );
    for (const each of [...file.dependency, ...file.optionDependency]) {
      if (each in dependencies || each.startsWith("google/protobuf/")) continue;
      visit(each);
      dependencies[each] = read(each);
    }
  };
  visit(path);
  return source("PROTOBUF", read(path), dependencies);
}

/**
 * For each file, protoc's descriptor must equal ours, and must equal what protoc makes of the text that
 * we print for that descriptor. Registering the text must make the descriptor findable.
 */
async function compareWithProtoc(
  folders: readonly string[],
  paths: readonly string[],
  differences: Differences,
) {
  const compile = ["compile", "original", folders, paths];
  const [descriptors] = await runOracle([compile]);
  const printed = new Map<string, string>();
  const ours: string[] = [];
  for (const path of paths) {
    const schema = sourceOf(path, folders, descriptors);
    const descriptor = { ...schema, text: descriptors[path] };
    expect([path, await checkRegistration(schema, [descriptor])]).toEqual([path, null]);
    ours.push(tasks.serialize(schema));
    printed.set(path, tasks.describe(descriptor, false).text);
    differences.count("accepted");
  }
  const [recompiled] = await runOracle([
    ["compile", "printed", [await writeFolder(printed), ...folders], paths],
  ]);
  const [, ...diffs] = await runOracle([
    compile,
    ...paths.flatMap((path, i) =>
      [ours[i], recompiled[path]].map((each) => ["same", "original", path, each]),
    ),
  ]);
  for (const [i, diff] of diffs.entries())
    if (diff !== "")
      differences.add(
        false,
        `${paths[Math.floor(i / 2)]} ${i % 2 === 0 ? "compiled" : "printed"}\n${diff}`,
      );
}

for (const [tag, count] of [
  ["[system]", 100],
  ["[long]", 2000],
] as const)
  test(`${tag} registry: Protobuf agrees with protoc and its runtime on ${count} generated pairs`, async () => {
    const pairs = protobufPairs(count);
    const paths = pairs.map((_, i) => `p${i}.proto`);
    const folderOf = async (side: number) => [
      await writeFolder(new Map(paths.map((path, i) => [path, pairs[i]?.[side] ?? ""]))),
      import.meta.dir,
    ];
    const readers = await folderOf(0);
    const writers = await folderOf(1);
    const differences = new Differences();
    await compareWithProtoc(readers, paths, differences);

    const rules = { "rules.proto": readFileSync(join(import.meta.dir, "rules.proto"), "utf8") };
    const compatible = pairs.flatMap(([reader, writer], i) => {
      const schema = source("PROTOBUF", reader, rules);
      const [first] = tasks.compare(schema, source("PROTOBUF", writer, rules));
      differences.count(first?.rule ?? "compatible");
      return first === undefined ? [{ path: paths[i], schema, writer }] : [];
    });
    const [, , ...results] = await runOracle([
      ["compile", "reader", readers, paths],
      ["compile", "writer", writers, paths],
      ...compatible.map(({ path }) => ["read", "reader", "writer", path]),
    ]);
    for (const [i, { schema, writer }] of compatible.entries()) {
      const { records, lost }: { records: string[]; lost: string[] } = results[i];
      const payloads = records.map((each) => Uint8Array.of(0, ...Uint8Array.fromBase64(each)));
      const errors = tasks.decode(schema, payloads, 1e7).filter(({ kind }) => kind === "error");
      if (lost.length + errors.length > 0)
        differences.add(false, { reader: schema.text, writer, lost, errors });
    }
    differences.expectAllExplained();
    expect(compatible.length).toBeWithin(count / 10, count * 0.8);
  }, 1_800_000);

test("[long] registry: Protobuf agrees with protoc on the files of Envoy and Google", async () => {
  const folder = packagedSchemas();
  const paths = [...new Bun.Glob("**/*.proto").scanSync(folder)].filter((path) =>
    /^(google|xds|udpa|validate|cel|envoy\/(type|config\/(core|route)\/v3))\//.test(path),
  );
  const differences = new Differences();
  await compareWithProtoc([folder], paths, differences);
  differences.expectAllExplained();
  expect(paths.length).toBeGreaterThanOrEqual(150);
}, 1_800_000);
