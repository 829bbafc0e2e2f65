// Gives the CLI and HTTP the same files as Windows and spreadsheets save them.

import { afterAll, expect, test } from "bun:test";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { readOffsetsFile } from "../../../src/cli/offsets_file.ts";
import { useNode } from "./node.ts";

const node = useNode();
const directory = mkdtempSync(join(tmpdir(), "pyralog-files-"));
afterAll(() => rmSync(directory, { recursive: true }));

function fileOf(content: string | Uint8Array): string {
  const path = join(directory, "input");
  writeFileSync(path, content);
  return path;
}

const windows = (text: string) => `\ufeff${text.replaceAll("\n", "\r\n")}`;
const encodings: [string, (text: string) => Buffer<ArrayBuffer>][] = [
  ["UTF-8 with a mark", (text) => Buffer.from(windows(text))],
  ["UTF-16", (text) => Buffer.from(windows(text), "utf16le")],
];
const latin1 = (text: string) => Buffer.from(text, "latin1");
const lines = '{"key":"zoë","value":"paid"}\n\n{"key":"bob","value":""}\n';
const list = `{"records":[\n${lines.replace("\n\n", ",\n")}]}\n`;

const upload = async (topic: string, body: Uint8Array, type: string) => {
  const reply = await node().http("POST", `/v1/topics/${topic}/records`, body, {
    "content-type": type,
  });
  return reply.status === 200 ? "" : JSON.stringify(reply.body);
};
const run = async (args: string[], input: Buffer<ArrayBuffer>) => {
  const { code, err } = await node().cli(args, { input: new Blob([input]) });
  return code === 0 ? "" : err;
};

/** Each resolves to the error's text, which is empty after a success. */
const writers: Record<string, (topic: string, save: typeof latin1) => Promise<string>> = {
  produce: (topic, save) => run(["produce", topic, "-K", ":"], save("zoë:paid\n \nbob:\n\n")),
  import: (topic, save) => run(["import", topic], save(lines)),
  "an NDJSON upload": (topic, save) => upload(topic, save(lines), "application/x-ndjson"),
  "a JSON upload": (topic, save) => upload(topic, save(list), "application/json"),
};

async function stored(topic: string): Promise<unknown[]> {
  const { body } = await node().http("GET", `/v1/topics/${topic}/records?from=earliest`);
  return body.records.map(({ key, value }: Record<string, unknown>) => [key, value]);
}

test.each(Object.entries(writers))("defaults: %s reads text as it was saved", async (_, write) => {
  for (const [name, save] of encodings) {
    const topic = await node().newTopic();
    expect(await write(topic, save), name).toBe("");
    expect(await stored(topic), name).toEqual([
      ["zoë", "paid"],
      ["bob", ""],
    ]);
  }
  expect(await write(await node().newTopic(), latin1)).toContain("UTF-8");
});

test.each(["produce", "import", "an NDJSON upload"])(
  "defaults: %s names a layout that it cannot read",
  async (name) => {
    const topic = await node().newTopic();
    const errorOf = (change: (text: string) => string) =>
      writers[name]?.(topic, (text) => Buffer.from(change(text)));
    expect(await errorOf((text) => text.replaceAll("\n", "\r"))).toContain("carriage returns only");
    if (name !== "produce") expect(await errorOf(() => '[{"value":1}]')).toContain("a JSON array");
    expect(await stored(topic)).toEqual([]);
  },
);

test("defaults: a configuration is read as it was saved, or its encoding is named", async () => {
  const show = (bytes: Uint8Array) => node().cli(["config", "show", fileOf(bytes), "--changed"]);
  const toml = '[server]\ndata_dir = "données"\n';
  for (const [, save] of encodings) expect((await show(save(toml))).out).toContain("données");
  expect((await show(latin1(toml))).err).toContain("Save it as UTF-8");
});

test.each([
  "orders,0,7\norders,1,9",
  '\n"orders","0","7"\n\n"orders","1","9"\n,,\n',
  "Topic;Partition;Offset\norders;0;7\norders; 1; 9\n",
  "offset\tnote\ttopic\tpartition\n7\t\torders\t0\n9\tx\torders\t1\n",
])("defaults: a plan of offsets may be a spreadsheet's (%j)", (csv) => {
  for (const [, save] of encodings)
    expect(readOffsetsFile(fileOf(save(csv)))).toEqual([
      { topic: "orders", partition: 0, offset: 7 },
      { topic: "orders", partition: 1, offset: 9 },
    ]);
});

test.each(["orders,0,1,234", "orders;0;1.234", "orders,0,1E+06", "orders,0", 'orders,0,"7'])(
  "defaults: a plan's line %j is rejected",
  (line) => expect(() => readOffsetsFile(fileOf(`orders,1,5\n${line}\n`))).toThrow(/:2:|line \d/),
);
