// Schemas and records that try to run code, fetch URLs, or exhaust time and memory.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { create, toBinary } from "@bufbuild/protobuf";
import { BinaryReader } from "@bufbuild/protobuf/wire";
import { FieldDescriptorProto_Type, FileDescriptorProtoSchema } from "@bufbuild/protobuf/wkt";
import { Client } from "../../../src/client/client.ts";
import type { Source } from "../../../src/registry/contract.ts";
import { SchemaWorker } from "../../../src/api/schemas/schema_worker.ts";
import { frameWithSchemaId } from "../../../src/contracts/log/schema_frame.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { send } from "../http/http.ts";
import { baseOf, register } from "./http.ts";
import { run } from "./memory.ts";
import { record, source } from "./sources.ts";

let server: Server;
let requestCount = 0;
const trap = Bun.serve({
  hostname: "127.0.0.1",
  port: 0,
  fetch: () => new Response(`${(requestCount += 1)}`),
});
const url = trap.url.href;
const code = `a"]);fetch('${url}');//\${fetch('${url}')}`;

beforeAll(async () => {
  server = await Server.start();
});

afterAll(async () => {
  await Promise.all([server.dispose(), trap.stop()]);
});

const nest = (open: string, core: string, close: string, depth: number) =>
  open.repeat(depth) + core + close.repeat(depth);
const many = (count: number, value: (i: number) => unknown) =>
  Object.fromEntries(Array.from({ length: count }, (_, i) => [`p${i}`, value(i)]));
const proto = (body: string) => source("PROTOBUF", `syntax = "proto3"; ${body}`);
/** Validation visits 2^60 subschemas. Each one that fails adds an error. */
const exponential = source("JSON", {
  $ref: "#/$defs/p60",
  $defs: many(61, (i) =>
    i === 0 ? { type: "string" } : { allOf: [0, 1].map(() => ({ $ref: `#/$defs/p${i - 1}` })) },
  ),
});

async function encode(schema: Source, json: string) {
  const subject = crypto.randomUUID();
  expect(await register(server, subject, schema)).toContainKey("id");
  return send(`${baseOf(server)}/v1/schemas/encode`, "POST", { subject, values: [json] });
}

const rejected: [string, Source][] = [
  ["invalid name", source("AVRO", record(code, {}))],
  ["invalid field name", source("AVRO", record("R", { [code]: "int" }))],
  ["__proto__", source("AVRO", record("R", { ["__proto__"]: "int" }))],
  ["invalid default", source("AVRO", record("R", { a: "int" }, { a: code }))],
  ["undefined type", source("AVRO", '"constructor"')],
  ["deeper", source("AVRO", nest('{"type":"array","items":', '"int"', "}", 20_000))],
  ["deeper", source("JSON", nest('{"items":', "{}", "}", 1000))],
  ["deeper", source("JSON", { $ref: "#" })],
  ["10000 fields", source("JSON", { properties: many(20_000, () => ({ type: "string" })) })],
  ["never fetched", source("JSON", { $ref: url })],
  ["never fetched", source("JSON", { $id: url, items: { $ref: "file:///etc/passwd" } })],
  // GHSA-2g4f-4pwh-qvx6: a pattern taken from the data.
  ["must be string", source("JSON", { pattern: { $data: "1/a" } })],
  ["must be number", source("JSON", { maximum: { $data: "1/a" } })],
  ["exceeds", source("JSON", { title: "x".repeat(1_000_000) })],
  ["depth", proto(nest("message M {", "", "}", 50))],
  ["deeper", proto(`option (a) = ${nest("{ a ", "", "}", 20_000)};`)],
  ["deeper", proto(`option (a)${".a".repeat(20_000)} = 1;`)],
  ["deeper", source("AVRO", record("R", { a: "R" }, { a: {} }))],
  ["no end", proto("/* ".repeat(300_000))],
  ["references", proto(`import "${url}a.proto";`)],
  // CVE-2026-44291 needs a polluted prototype.
  ["__proto__", proto("message M { int32 __proto__ = 1; }")],
  ...[0, 19_000, 2 ** 29].map((n): [string, Source] => [
    "has the number",
    proto(`message M { int32 a = ${n}; }`),
  ]),
  ["Invalid schema", source("PROTOBUF", "abcd")],
];

test.each(rejected)("registry: a hostile schema gets a 422 (%s, %#)", async (reason, schema) => {
  expect(await register(server, "hostile", schema)).toEqual({
    error_code: reason === "exceeds" ? 42209 : 42201,
    message: expect.stringContaining(reason),
  });
});

test("registry: code in names is inert, and patterns match correctly without backtracking", async () => {
  const named = source("JSON", {
    $schema: url,
    properties: { [code]: { const: code }, ...many(2000, () => ({ type: "string" })) },
  });
  expect((await encode(named, JSON.stringify({ [code]: code }))).status).toBe(200);
  const letters = "a".repeat(1000);
  expect(
    (await encode(source("JSON", { pattern: "^(a|a)*$" }), `"${letters}!"`)).body.detail,
  ).toContain("must match pattern");
  expect(
    (await encode(source("JSON", { pattern: "^(?:(?:a|a)*!|a*\\?)$" }), `"${letters}?"`)).status,
  ).toBe(200);
});

// A serialized descriptor can carry names that the text parser would reject.
test.each([
  ["CVE-2026-41242, a type name", `M(){};fetch('${url}');function N`, "a", ""],
  ["CVE-2026-44294, a field name", "M", `\n${code}`, ""],
  ["CVE-2026-44293, a bytes default", "M", "a", JSON.stringify(code).slice(1, -1)],
])("registry: code in a descriptor does not run (%s)", async (_, typeName, name, defaultValue) => {
  const field = [{ name, number: 1, type: FieldDescriptorProto_Type.BYTES, defaultValue }];
  const file = create(FileDescriptorProtoSchema, {
    name: "a.proto",
    messageType: [{ name: typeName, field }],
  });
  const schema = source("PROTOBUF", toBinary(FileDescriptorProtoSchema, file).toBase64());
  if (defaultValue === "")
    expect(await register(server, "hostile", schema)).toMatchObject({ error_code: 42201 });
  else expect((await encode(schema, "{}")).status).toBe(200);
});

test("registry: a small record cannot decode to a huge or deep value", async () => {
  const bombs = [
    [
      source("AVRO", { type: "array", items: "null" }),
      Uint8Array.of(0x80, 0x80, 0x80, 0x10, 0),
      "1000000 values",
    ],
    [
      source("AVRO", record("L", { next: ["null", "L"] })),
      new Uint8Array(200_000).fill(2),
      "deeper",
    ],
    [proto("message M { M m = 1; }"), new Uint8Array(200_000).fill(0x13, 1), "depth"],
  ] as const;
  for (const [schema, payload, reason] of bombs) {
    const { id } = await register(server, crypto.randomUUID(), schema);
    const { body } = await send(`${baseOf(server)}/v1/schemas/decode`, "POST", {
      values: [frameWithSchemaId(id, payload).toBase64()],
    });
    expect(body.values).toEqual([{ id, error: expect.stringContaining(reason) }]);
  }
});

test("registry: Kafka clients are served while a task runs into its time limit", async () => {
  const client = new Client({ bootstrap: [server.address] });
  await client.admin.createTopic({ name: "t", partitions: 1 });
  const producer = client.producer({ lingerMs: 0 });
  await register(server, "slow", exponential);
  const slow = send(`${baseOf(server)}/v1/schemas/encode`, "POST", {
    subject: "slow",
    values: ['""'],
  });
  const latencies: number[] = [];
  while ((await Promise.race([slow, Bun.sleep(20)])) === undefined) {
    const start = performance.now();
    await producer.send({ topic: "t", value: "v" });
    latencies.push(performance.now() - start);
  }
  await client.close();
  console.log(`${latencies.length} produces, slowest ${Math.max(...latencies).toFixed(0)} ms`);
  expect(latencies.length).toBeGreaterThan(2);
  expect((await slow).body).toMatchObject({
    status: 422,
    detail: expect.stringContaining("more than 5000 ms"),
  });
  expect((await encode(source("AVRO", '"int"'), "1")).status).toBe(200);
});

test("registry: the worker has a memory limit", async () => {
  const worker = new SchemaWorker({ growthBytesMax: 16e6, taskMsMax: 60_000 });
  const failure = await worker.runnerFor("a")("encode", exponential, ["1"], null).catch(String);
  expect(failure).toContain("bytes of memory");
});

test("registry: a task gets less memory when the node is close to its limit", async () => {
  const worker = new SchemaWorker({ growthBytesMax: 64e6, memoryLimit: 1, taskMsMax: 60_000 });
  const failure = await worker.runnerFor("a")("encode", exponential, ["1"], null).catch(String);
  expect(failure).toContain("more than 8388608 bytes of memory");
});

test("registry: an owner's tasks in different pools share the free memory", async () => {
  const growthBytesMax = 100e6;
  Bun.gc(true);
  const limits = {
    growthBytesMax,
    memoryLimit: (process.memoryUsage.rss() + 200e6) / 0.9,
    taskMsMax: 60_000,
  };
  const workers = [new SchemaWorker(limits), new SchemaWorker(limits)];
  const failure = await Promise.race(
    workers.map((each) => each.runnerFor("a")("encode", exponential, ["1"], null)),
  ).catch(String);
  for (const each of workers) each.stop();
  expect(Number(/more than (\d+) bytes/.exec(JSON.stringify(failure))?.[1])).toBeLessThan(
    growthBytesMax,
  );
});

test("registry: a task does not fail for memory that the data thread took meanwhile", async () => {
  const worker = new SchemaWorker({ growthBytesMax: 64e6, taskMsMax: 60_000 });
  const encode = () => worker.runnerFor("a")("encode", source("AVRO", '"int"'), ["1"], null);
  await encode();
  await new Promise(setImmediate);
  const running = encode();
  const flood = Buffer.alloc(128e6, 1);
  Bun.sleepSync(100);
  await running;
  expect([worker.terminations, flood.at(-1)]).toEqual([0, 1]);
  worker.stop();
});

test("registry: a task is stopped at its memory limit while the data thread is busy", async () => {
  const worker = new SchemaWorker({ growthBytesMax: 16e6, taskMsMax: 60_000 });
  const encode = (schema: Source) => worker.runnerFor("a")("encode", schema, ["1"], null);
  await encode(source("JSON", { type: "integer" }));
  await new Promise(setImmediate);
  const before = process.memoryUsage.rss();
  // The task has no end, because the memory that earlier tests still free could hide a bounded growth.
  const failure = encode(exponential).catch(String);
  // The event loop does not run meanwhile.
  for (let i = 0; i < 100; i += 1) {
    Bun.sleepSync(20);
    expect(process.memoryUsage.rss() - before).toBeLessThan(200e6);
  }
  expect(await failure).toContain("bytes of memory");
}, 60_000);

test("registry: termination interrupts the decoding of Protobuf in optimized code", async () => {
  using tag = spyOn(BinaryReader.prototype, "tag");
  const schema = proto("message M { int32 n = 1; }");
  await run("decode", schema, [Buffer.from(`00${"0801".repeat(5000)}`, "hex")], 100);
  expect(tag.mock.calls.length).toBeGreaterThanOrEqual(5000);

  const shared = new Int32Array(new SharedArrayBuffer(8));
  const worker = new Worker(new URL("./termination_worker.ts", import.meta.url).href);
  worker.postMessage(shared);
  // A request that arrives before the worker waits would stop it even without the check.
  await until("the worker waits", () => Atomics.load(shared, 1) === -1);
  const closed = new Promise((resolve) => worker.addEventListener("close", resolve));
  worker.terminate();
  Atomics.store(shared, 0, 1);
  await closed;
  expect(Atomics.load(shared, 1)).toBeLessThan(500);
}, 60_000);

test("registry: none of the schemas above ran code or caused a request", () => {
  expect([requestCount, server.running]).toEqual([0, true]);
});
