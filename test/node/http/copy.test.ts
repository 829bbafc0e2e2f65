// Copies records between topics by producing the output of the consume route and of `pyralog
// export`.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { kcat } from "../../harness/tools/kcat.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";
import { get, type HttpServer, linesType, send, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
  const config = { "retention.ms": -1, "message.timestamp.after.max.ms": 9_000_000_000_000_000 };
  for (const name of ["first", "second", "third"])
    await send(`${base}/v1/topics`, "POST", { name, partitions: 2, config });
  const sent = await send(`${base}/v1/topics/first/records`, "POST", { records });
  expect(sent.status).toBe(200);
});

afterAll(() => node.server.dispose());

const base64 = (text: string): string => Buffer.from(text).toString("base64");
const values = ["null", " null ", '"quoted"', '"', '{"n": 1.0}', "12345678901234567890", "-", ""];
const records = [
  ...values.map((text, i) => ({
    partition: i % 2,
    keyBase64: base64(text),
    valueBase64: base64(text),
    timestamp: 1_700_000_000_000 + i,
  })),
  { partition: 0, key: "gone", value: null, timestamp: "2026-01-02T03:04:05.678Z" },
  {
    partition: 1,
    valueBase64: "/wA=",
    keyBase64: "/w==",
    timestamp: 1_700_000_000_000_000,
    headers: [
      { key: "a", value: "null" },
      { key: "a", value: null },
      { key: "b", valueBase64: "/w==" },
    ],
  },
];

/** The topic's full contents as seen by a Kafka client. */
async function stored(topic: string): Promise<string> {
  const format = "%p %o %T %K:%k %S:%s %h\n";
  const lines = await kcat(node.server.address, [
    ...["-C", "-t", topic, "-o", "beginning", "-e", "-q", "-f", format],
  ]);
  return lines.toString("latin1").split("\n").sort().join("\n");
}

test("[system] http: consumed NDJSON can be produced to another topic without changing any record", async () => {
  const read = await fetch(`${base}/v1/topics/first/records?valueFormat=text&keyFormat=text`, {
    headers: linesType,
  });
  const reply = await send(
    `${base}/v1/topics/second/records`,
    "POST",
    await read.text(),
    linesType,
  );
  expect(reply.body).not.toContain("problem");
  const before = await stored("first");
  expect(before.trim().split("\n").length).toBe(records.length);
  expect(await stored("second")).toBe(before);
});

test("[system] http: the output of pyralog export is accepted unchanged", async () => {
  const command = [...nodeCommand(), "export", "first", "-b", node.server.address];
  const exported = Bun.spawnSync(command, { stderr: "pipe" });
  expect([exported.exitCode, exported.stdout.length > 0]).toEqual([0, true]);
  const lines = exported.stdout.toString();
  const reply = await send(`${base}/v1/topics/third/records`, "POST", lines, linesType);
  expect(reply.body).not.toContain("problem");
  expect(await stored("third")).toBe(await stored("first"));
});

test("http: the text null is distinct from a tombstone", async () => {
  const shown = await get(`${base}/v1/topics/first/records?partition=0`);
  const [text, , , , tombstone] = shown.body.records;
  expect([text.value, text.key, tombstone.value]).toEqual(["null", "null", null]);
});

test("http: headers that are copied to a record with another value do not change its type", async () => {
  const url = `${base}/v1/topics/derived/records`;
  await send(url, "POST", { value: "17" });
  const [{ headers }] = (await get(`${url}?valueFormat=base64`)).body.records;
  const records = [18, { item: "17" }].map((value) => ({ value, headers }));
  await send(url, "POST", { records });
  await send(url, "POST", { valueBase64: btoa("17"), headers });
  const values = (await get(url)).body.records.map(({ value }: { value: unknown }) => value);
  expect(values).toEqual(["17", 18, { item: "17" }, "17"]);
});
