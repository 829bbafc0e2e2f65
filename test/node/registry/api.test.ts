// The Confluent API, record conversion, topic validation and the CLI, on one node.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { levels, schemaTypes } from "../../../src/registry/contract.ts";
import { frameWithSchemaId } from "../../../src/contracts/log/schema_frame.ts";
import { connectSource, importRegistry } from "../../../src/cli/schema/import.ts";
import { metadata } from "../../harness/kafka/apis.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { cli } from "../../harness/process/cli.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { get, send } from "../http/http.ts";
import { baseOf, bodyOf, call, register } from "./http.ts";
import { debeziumEnvelope, debeziumEvent, record, source } from "./sources.ts";

let server: Server;
let client: Client;

beforeAll(async () => {
  server = await Server.start({ node: { "server.registry_addr": "127.0.0.1:0" } });
  client = new Client({ bootstrap: [server.address] });
});

afterAll(async () => {
  await client.close();
  await server.dispose();
});

const avro = (name: string, fields = {}) => source("AVRO", record(name, fields));
const run = (node: Server, ...args: string[]) =>
  cli([...args, "-b", node.address, "--http", baseOf(node)]);

/** Each step is a route, the expected response or error code, and an optional body. */
async function expectSteps(...steps: (readonly [string, unknown, object?])[]): Promise<void> {
  for (const [route, expected, body] of steps) {
    const response = await call(server, route, body);
    // GUIDs have their own test.
    if (typeof response === "object") delete response.guid;
    expect([route, response.error_code ?? response]).toEqual([route, expected]);
  }
}

test("registry: reads create no topic, and both ports serve the API", async () => {
  await expectSteps(
    ["GET ", {}],
    ["POST /", {}],
    ["GET /subjects", []],
    ["GET /contexts", ["."]],
    ["GET /config", { compatibilityLevel: "BACKWARD" }],
    ["GET /mode", { mode: "READWRITE" }],
    ["GET /schemas/ids/1", 40403],
    ["GET /associations/resources/-/t", 404],
    ["PATCH /config", 405],
  );
  expect((await client.admin.cluster()).topics).toEqual([]);
  expect((await call(server, "GET /subjects", undefined, { accept: "text/html" })).error_code).toBe(
    406,
  );
  const own = /Registry\s+(\S+)/.exec(server.log())?.[1];
  const types = await get(`${own}/schemas/types`);
  expect([types.body, types.headers.get("content-type")]).toEqual([
    schemaTypes,
    "application/vnd.schemaregistry.v1+json",
  ]);
  expect([(await get(`${own}/`)).body, (await get(`${own}/v1/topics`)).body.error_code]).toEqual([
    {},
    404,
  ]);
  expect((await get(`${baseOf(server)}/openapi.json`)).body.paths).toContainKey(
    "/registry/subjects/{subject}/versions",
  );
});

test("registry: a metadata request does not create _schemas with the default configs", async () => {
  const connection = await Connection.open(server.address);
  await metadata(connection, ["_schemas", "automatic"], true);
  connection.close();
  const names = async () => (await client.admin.cluster()).topics.map(({ name }) => name);
  await until("the other topic exists", async () => (await names()).includes("automatic"));
  expect(await names()).toEqual(["automatic"]);
});

test("registry: subjects share IDs, and deletion is soft before it is permanent", async () => {
  const first = avro("A", { x: "int" });
  const second = avro("A", { x: "long" });
  const { id } = await register(server, "a", first);
  for (const accept of ["application/vnd.schemaregistry.v1+json", "application/json"]) {
    const { headers } = await get(`${baseOf(server)}/registry/schemas/ids/${id}`, { accept });
    expect(headers.get("content-type")).toBe(accept);
  }
  const view = { subject: "a", version: 1, id, schema: first.text };
  await expectSteps(
    ["POST /subjects/a/versions", { id }, { schema: ` ${first.text}`, references: null, id: -1 }],
    ["POST /subjects/a%2Fb/versions", { id }, bodyOf(first)],
    ["POST /subjects/a", 40403, bodyOf(second)],
    ["POST /subjects/a/versions", { id: id + 1 }, bodyOf(second)],
    ["POST /subjects/a?normalize=False", view, bodyOf(first)],
    ["POST /subjects/:.x:a/versions", 42208, bodyOf(first)],
    [`GET /schemas/ids/${id}/subjects`, ["a", "a/b"]],
    ["GET /subjects?subjectPrefix=:*:&offset=1&limit=1", ["a/b"]],
    ["GET /subjects/a/versions/latest/schema", JSON.parse(second.text)],
    ["GET /subjects/a/versions/3", 40402],
    ["GET /subjects/a/versions/0", 42202],
    ["GET /subjects/b/versions", 40401],
    ["DELETE /subjects/a/versions/1?permanent=true", 40407],
    ["DELETE /subjects/a/versions/1", 1],
    ["DELETE /subjects/a/versions/1", 40406],
    ["GET /subjects/a/versions", [2]],
    ["GET /subjects/a/versions/1?deleted=True", { ...view, deleted: true }],
    ["DELETE /subjects/a?permanent=true", 40405],
    ["DELETE /subjects/a", [2]],
    ["DELETE /subjects/a", 40404],
    ["GET /subjects?deletedOnly=true", ["a"]],
    [`GET /schemas/ids/${id + 1}`, { schema: second.text }],
    ["DELETE /subjects/a?permanent=true", [1, 2]],
    [`GET /schemas/ids/${id + 1}`, 40403],
    [`GET /schemas/ids/${id}/versions`, [{ subject: "a/b", version: 1 }]],
    ["POST /subjects/a/versions", { id: id + 2 }, bodyOf(second)],
  );
});

test("registry: a referenced version cannot be deleted", async () => {
  const outer = bodyOf(avro("Outer", { inner: "Inner" }), {
    references: [{ name: "Inner", subject: "z-inner", version: -1 }],
  });
  await expectSteps(["POST /subjects/outer/versions", 42201, outer]);
  const { id } = await register(server, "z-inner", avro("Inner"));
  await expectSteps(
    ["POST /subjects/outer/versions", { id: id + 1 }, outer],
    ["GET /subjects/z-inner/versions/1/referencedby", [id + 1]],
    ["DELETE /subjects/z-inner", 42206],
    ["DELETE /subjects/outer", [1]],
    ["DELETE /subjects/z-inner", [1]],
    ["DELETE /subjects/z-inner?permanent=true", 42206],
  );
});

test("registry: modes and configuration", async () => {
  const imported = (name: string, id: number, version = 7) => bodyOf(avro(name), { id, version });
  await expectSteps(
    ["GET /config/m", 40408],
    ["GET /mode/m", 40409],
    ["PUT /config/m", 42203, { compatibility: "SIDEWAYS" }],
    ["PUT /config/m", 42203, { alias: "a" }],
    ["PUT /mode/m", 42204, { mode: "OFF" }],
    ["PUT /mode", 42205, { mode: "IMPORT" }],
    ["POST /subjects/m/versions", 42205, imported("M", 500)],
    ["PUT /mode/m", { mode: "IMPORT" }, { mode: "IMPORT" }],
    ["POST /subjects/m/versions", 42205, bodyOf(avro("M"))],
    ["POST /subjects/m/versions", { id: 500 }, imported("M", 500)],
    ["POST /subjects/m/versions", 42205, imported("N", 500, 8)],
    ["POST /subjects/m/versions", 42207, imported("N", 501)],
    ["PUT /mode", { mode: "READONLY_OVERRIDE" }, { mode: "READONLY_OVERRIDE" }],
    ["DELETE /subjects/m", 42205],
    ["POST /subjects/m/versions", { id: 500 }, bodyOf(avro("M"))],
    ["DELETE /mode", { mode: "READONLY_OVERRIDE" }],
    ["DELETE /mode/m", { mode: "IMPORT" }],
    ["PUT /config/n", { normalize: true }, { normalize: true }],
    [
      "POST /subjects/n/versions",
      { id: 501 },
      bodyOf(source("JSON", { type: "null", title: "n" })),
    ],
    [
      "POST /subjects/n/versions",
      { id: 501 },
      bodyOf(source("JSON", { title: "n", type: "null" })),
    ],
  );
});

test.each([...schemaTypes])(
  "registry: each level checks its versions and directions (%s)",
  async (type) => {
    // A schema can read another if it has all of the other's letters.
    const schemaOf = (letters: string, doc = "") => {
      const symbols = letters.split("");
      const texts = {
        AVRO: { type: "enum", name: "E", doc, symbols },
        JSON: { enum: symbols, title: doc },
        PROTOBUF: `option go_package = "${doc}"; ${symbols.map((each) => `message ${each} {}`).join("")}`,
      };
      return source(type, texts[type]);
    };
    const setLevel = (compatibility: string) =>
      call(server, `PUT /config/${type}`, { compatibility });
    await setLevel("NONE");
    for (const letters of ["AB", "AC"]) await register(server, type, schemaOf(letters));
    const accepted: Record<string, string> = {};
    for (const level of levels) {
      await setLevel(level);
      const passing = [];
      for (const letters of ["A", "C", "AC", "ACD", "ABC", "D"])
        if (
          (
            await call(
              server,
              `POST /compatibility/subjects/${type}/versions`,
              bodyOf(schemaOf(letters, "new")),
            )
          ).is_compatible
        )
          passing.push(letters);
      accepted[level] = passing.join();
    }
    expect(accepted).toEqual({
      NONE: "A,C,AC,ACD,ABC,D",
      BACKWARD: "AC,ACD,ABC",
      BACKWARD_TRANSITIVE: "ABC",
      FORWARD: "A,C,AC",
      FORWARD_TRANSITIVE: "A",
      FULL: "AC",
      FULL_TRANSITIVE: "",
    });
    expect(await register(server, type, schemaOf("AC", "new"))).toEqual({
      error_code: 409,
      message: expect.stringContaining("version 1 writes"),
    });
  },
);

test("registry: a Debezium envelope round-trips through HTTP and the CLI with exact longs", async () => {
  await client.admin.createTopic({ name: "cdc", partitions: 1 });
  const { id } = await register(server, "cdc-value", source("AVRO", debeziumEnvelope));
  await register(server, "cdc-key", source("AVRO", '"string"'));
  expect(await call(server, `GET /schemas/ids/${id}/schema`)).toEqual(debeziumEnvelope);
  const url = `${baseOf(server)}/v1/topics/cdc/records`;
  const encoding = `${url}?valueSubject=cdc-value&keySubject=cdc-key`;
  expect((await send(encoding, "POST", `{"key":"k","value":${debeziumEvent}}`)).status).toBe(200);
  expect((await send(encoding, "POST", { value: {} })).body.detail).toContain(
    "Envelope.source is missing",
  );
  expect((await run(server, "produce", "cdc", debeziumEvent, "--schema", "cdc-value:1")).code).toBe(
    0,
  );
  await send(url, "POST", { records: [{ value: "plain" }, { valueBase64: "AAAAf38=" }] });

  const text = await (await fetch(`${url}?valueFormat=schema&keyFormat=schema`)).text();
  expect(text.split(`"value":${debeziumEvent},"valueSchemaId":${id}`)).toHaveLength(3);
  expect(JSON.parse(text).records).toMatchObject([
    { key: "k" },
    { key: null },
    { value: "plain" },
    { valueSchemaError: "schema 32639 not found" },
  ]);
  expect((await run(server, "consume", "cdc", "--decode", "--raw", "-n", "3")).out).toBe(
    `${debeziumEvent}\n${debeziumEvent}\nplain\n`,
  );
});

test("registry: a write with a pinned version outlasts a compatible rename", async () => {
  const user = (field: object) =>
    source("AVRO", { type: "record", name: "User", fields: [{ type: "string", ...field }] });
  const { id } = await register(server, "users-value", user({ name: "mail" }));
  await register(server, "users-value", user({ name: "email", aliases: ["mail"], default: "" }));
  await client.admin.createTopic({ name: "users", partitions: 1 });
  const url = `${baseOf(server)}/v1/topics/users/records`;
  const record = { value: { mail: "a" } };
  const jsonType = { "content-type": "application/json" };
  const write = async (query: string, body: unknown = record, headers = jsonType) =>
    (await send(`${url}?${query}`, "POST", body, headers)).body;
  const pinned = "valueSubject=users-value&valueSchemaVersion=1";
  expect(await write(pinned)).toMatchObject({ offsets: [{ offset: 0 }] });
  const lines = { "content-type": "application/x-ndjson", accept: "application/json" };
  expect(await write(pinned, JSON.stringify(record), lines)).toMatchObject({ failed: 0 });
  const stored = { ...record, valueSchemaId: id };
  expect((await get(`${url}?from=earliest&valueFormat=schema`)).body.records).toMatchObject([
    stored,
    stored,
  ]);

  expect((await write("valueSubject=users-value")).detail).toMatch(
    /not match version 2 .*mail.*matches version 1.*add valueSchemaVersion=1/,
  );
  expect((await write("valueSubject=users-value", { value: 1 })).detail).toContain("Correct it");
  expect((await write("valueSubject=users-value&valueSchemaVersion=2")).detail).toContain(
    "Correct it",
  );
  expect((await write("valueSubject=users-value&valueSchemaVersion=3")).detail).toContain(
    "Version 3",
  );
  expect((await write("keySchemaVersion=1")).detail).toContain("needs keySubject");
  const { err } = await run(server, "produce", "users", '{"mail":"a"}', "--schema", "users-value");
  expect(err).toContain("users-value:1");
});

test("registry: each transport applies a schema parameter or rejects it", async () => {
  const url = `${baseOf(server)}/v1/topics/cdc/records`;
  const rejections = [
    await send(`${url}?valueSubject=cdc-value`, "POST", '{"value":1}', {
      "content-type": "text/plain",
    }),
    await get(`${url}?valueFormat=schema`, { accept: "application/msgpack" }),
    await get(`${url}?valueFormat=schema`, { accept: "application/octet-stream" }),
  ];
  for (const { body } of rejections)
    expect(body).toMatchObject({ status: 422, detail: expect.stringContaining("not apply to") });

  const events = await fetch(`${url}?from=earliest&valueFormat=schema`, {
    headers: { accept: "text/event-stream" },
  });
  let text = "";
  for await (const chunk of events.body ?? [])
    if ((text += Buffer.from(chunk).toString()).includes("id: 0:4")) break;
  expect(text).toContain(`"value":${debeziumEvent}`);
});

test("registry: a cached decoding error ends when the schema arrives", async () => {
  const { id } = await register(server, "early", avro("Early"));
  const topic = `${baseOf(server)}/v1/topics/cdc`;
  const valueBase64 = frameWithSchemaId(id + 1, new Uint8Array(0)).toBase64();
  const { offsets } = (await send(`${topic}/records`, "POST", { valueBase64 })).body;
  const url = `${topic}/partitions/0/records/${offsets[0].offset}?valueFormat=schema`;
  const cached = { "if-none-match": (await get(url)).headers.get("etag") ?? "" };
  expect((await get(url, cached)).status).toBe(304);
  await register(server, "late", avro("Late"));
  expect((await get(url, cached)).body.value).toEqual({});
});

test.each(["none", "zstd"] as const)(
  "registry: a validating topic rejects other schema IDs (%s)",
  async (compression) => {
    const topic = `checked-${compression}`;
    const part = compression === "none" ? "value" : "key";
    await client.admin.createTopic({
      name: topic,
      partitions: 1,
      configs: { [`confluent.${part}.schema.validation`]: "true" },
    });
    const { id } = await register(server, `${topic}-${part}`, avro("Checked"));
    const other = await register(server, "other", avro("Other"));
    const produce = async (bytes: Uint8Array | null) => {
      const producer = client.producer({ compression });
      const result = await producer.send({ topic, key: "k", value: "v", [part]: bytes }).then(
        () => "ok",
        (error) => error.codeName,
      );
      await producer.close();
      return result;
    };
    const framed = (schemaId: number) => frameWithSchemaId(schemaId, new Uint8Array(900_000));
    for (const bytes of [framed(id), null]) expect(await produce(bytes)).toBe("ok");
    for (const bytes of [framed(other.id), framed(2 ** 31), new Uint8Array(4)])
      expect(await produce(bytes)).toBe("INVALID_RECORD");
    await call(server, `DELETE /subjects/${topic}-${part}`);
    expect(await produce(framed(id))).toBe("INVALID_RECORD");
  },
);

test("registry: a delayed record needs the schemas of the topic that it waits for", async () => {
  const configs = {
    "confluent.key.schema.validation": "true",
    "confluent.value.schema.validation": "true",
  };
  await client.admin.createTopic({ name: "later", partitions: 1, configs });
  const framed = async (subject: string) =>
    frameWithSchemaId(
      (await register(server, subject, avro(subject.replace("-", "_")))).id,
      Uint8Array.of(0),
    );
  const key = await framed("later-key");
  const value = await framed("later-value");
  const topic = client.topic("later", { format: "bytes" });
  const send = (record: { key: Uint8Array; value: Uint8Array }) =>
    topic
      .send(record.value, { id: "a", key: record.key, delayMs: 60_000 })
      .then(() => "ok", String);
  expect(await send({ key: value, value })).toContain("subject later-key");
  expect(await send({ key, value: key })).toContain("subject later-value");
  expect(await send({ key, value })).toBe("ok");
  expect(await topic.cancel({ id: "a" })).toBe(true);
});

test("registry: a schema ID or GUID in a header is validated and decoded", async () => {
  const configs = { "confluent.value.schema.validation": "true" };
  await client.admin.createTopic({ name: "headers", partitions: 1, configs });
  const schema = source("PROTOBUF", "message A {} message B { optional int32 n = 1; }");
  const { id, guid } = await register(server, "headers-value", schema);
  const key = await register(server, "headers-key", source("AVRO", '"string"'));
  expect(await call(server, `GET /schemas/ids/${id}?format=serialized`)).toMatchObject({ guid });
  expect(await call(server, `GET /schemas/guids/${guid.toUpperCase()}`)).toEqual({
    guid,
    ...bodyOf(schema),
  });
  await expectSteps([`GET /schemas/guids/${crypto.randomUUID()}`, 40403]);

  // The header also holds the index of message B.
  const byGuid = (text: string, indexes = "0202") =>
    Uint8Array.fromHex(`01${text.replaceAll("-", "")}${indexes}`);
  const produce = async (...values: Uint8Array[][]) => {
    const producer = client.producer();
    const sent = values.map((each) =>
      producer.send({
        topic: "headers",
        key: "\x02k",
        value: Uint8Array.of(8, 7),
        headers: [
          ["other", "x"],
          ["__key_schema_id", byGuid(key.guid, "")],
          ...each.map((value) => ["__value_schema_id", value] as const),
        ],
      }),
    );
    const result = await Promise.all(sent).then(
      () => "ok",
      (error) => error.codeName,
    );
    await producer.close();
    return result;
  };
  const good = byGuid(guid);
  const foreign = byGuid(key.guid);
  expect(await produce([good], [good], [frameWithSchemaId(id, Uint8Array.of(2, 2))])).toBe("ok");
  for (const headers of [[], [foreign], [good, foreign], [foreign, good], [good.subarray(0, 16)]])
    expect(await produce(headers)).toBe("INVALID_RECORD");

  const url = `${baseOf(server)}/v1/topics/headers/records`;
  const read = async () => (await get(`${url}?keyFormat=schema&valueFormat=schema`)).body.records;
  const [{ headers }] = await read();
  await send(`${url}?valueSubject=headers-value`, "POST", { value: {}, headers });
  const decoded = { key: "k", keySchemaId: key.id, value: { n: 7 }, valueSchemaId: id };
  expect(await read()).toMatchObject([
    decoded,
    decoded,
    decoded,
    { key: null, valueSchemaId: id, headers: headers.slice(0, 2) },
  ]);
  expect((await run(server, "consume", "headers", "--decode", "--raw", "-n", "4")).out).toBe(
    `${'{"n":7}\n'.repeat(3)}{}\n`,
  );
  const unknown = crypto.randomUUID();
  const { body } = await send(`${baseOf(server)}/v1/schemas/decode`, "POST", {
    values: [byGuid(unknown).toBase64()],
  });
  expect(body.values).toEqual([{ error: `schema ${unknown} not found` }]);
});

test("registry: the latest version with given metadata properties", async () => {
  for (const [i, major] of ["1", "1", "2,b"].entries())
    await register(server, "contract", avro("Contract"), {
      metadata: { properties: { major, minor: i } },
    });
  await call(server, "DELETE /subjects/contract/versions/2");
  const versions = [];
  for (const query of [
    "value=1",
    "value=1&deleted=true",
    "value=2%2Cb",
    "value=1&key=minor&value=0&deleted=true",
    "value=3",
  ]) {
    const response = await call(server, `GET /subjects/contract/metadata?key=major&${query}`);
    versions.push(response.version ?? response.error_code);
  }
  expect(versions).toEqual([1, 2, 3, 1, 40403]);
});

test("registry: the schema commands", async () => {
  const schema = (...args: string[]) => run(server, "schema", ...args);
  const file = join(import.meta.dir, "protos/modern.proto");
  const created = JSON.parse((await schema("create", "cli", file, "-o", "json")).out);
  expect((await schema("get", "--id", `${created.id}`)).out).toBe(await Bun.file(file).text());
  expect((await schema("list")).out).toMatch(new RegExp(`cli +1 +${created.id} +PROTOBUF`));
  const shop = join(import.meta.dir, "../../compat/registry");
  await schema("create", "customer", `${shop}/customer.proto`);
  const reference = ["--reference", "customer.proto=customer"];
  expect((await schema("create", "order", `${shop}/order_v1.proto`, ...reference)).code).toBe(0);
  expect((await schema("level", "cli", "--set", "full")).out).toContain("FULL");
  expect(await schema("check", "cli", file.replace("modern", "legacy"))).toMatchObject({
    code: 4,
    out: expect.stringContaining("PACKAGE_CHANGED"),
  });
  expect((await schema("delete", "cli", "latest", "--permanent", "-y")).code).toBe(0);
  expect(await schema("get", "cli")).toMatchObject({
    code: 3,
    err: expect.stringContaining("Subject 'cli' not found"),
  });
});

test("registry: an import copies all of the above, and can be repeated", async () => {
  const copy = await Server.start();
  try {
    await call(server, "PUT /config/late", { compatibility: "NONE" });
    for (const mode of ["READWRITE", "READONLY"]) {
      await call(copy, "PUT /mode", { mode });
      expect(await run(copy, "schema", "import", `${baseOf(server)}/registry`)).toMatchObject({
        code: 0,
        err: expect.stringContaining('"late" has level NONE'),
      });
      expect(await call(copy, "GET /mode")).toEqual({ mode });
      for (const route of ["GET /schemas?deleted=true", "GET /config/JSON"])
        expect(await call(copy, route)).toEqual(await call(server, route));
    }
  } finally {
    await copy.dispose();
  }
});

test("registry: an import continues after a subject that fails, and restores the mode", async () => {
  const [from, to] = await Promise.all([Server.start(), Server.start()]);
  const writer = new Client({ bootstrap: [from.address] });
  const purge = async (at: Server) => {
    for (const query of ["", "?permanent=true"]) await call(at, `DELETE /subjects/a${query}`);
  };
  try {
    const url = `${baseOf(from)}/registry`;
    const target = { http: baseOf(to) };
    await register(from, "a", avro("Old"));
    const first = await importRegistry(target, connectSource(url));
    await purge(from);
    await register(from, "a", avro("New"));
    const references = [{ name: "New", subject: "a", version: 1 }];
    await register(from, "b", avro("Referrer"), { references });
    await register(from, "c", avro("Other"));
    // The registry rejects this name, but a stored subject may have it.
    await writer.producer().send({
      topic: "_schemas",
      key: '{"keytype":"SCHEMA","subject":"..","version":1,"magic":1}',
      value: '{"subject":"..","version":1,"id":9000,"schema":"\\"int\\"","deleted":false}',
    });
    const second = await importRegistry(target, connectSource(url), first);
    expect([...second.failures.keys()]).toEqual(["..", "a", "b"]);
    expect(await call(to, "GET /subjects")).toEqual(["a", "c"]);
    expect(await run(to, "schema", "import", url)).toMatchObject({
      code: 4,
      err: expect.stringContaining("cannot import 3 subjects"),
    });
    expect(await call(to, "GET /mode")).toEqual({ mode: "READWRITE" });
    await purge(to);
    expect([...(await importRegistry(target, connectSource(url), second)).failures.keys()]).toEqual(
      [".."],
    );
    expect(await call(to, "GET /subjects")).toEqual(["a", "b", "c"]);
  } finally {
    await writer.close();
    await Promise.all([from.dispose(), to.dispose()]);
  }
});

test("registry: reads records that Confluent wrote, and skips malformed ones", async () => {
  const producer = client.producer();
  const key = '{"keytype":"SCHEMA","subject":"copied","version":3,"magic":1}';
  const value = '{"subject":"copied","version":3,"id":9000,"schema":"\\"int\\"","deleted":false}';
  for (const each of [
    { key: "{", value },
    { key, value: "[]" },
    { key, value },
  ])
    await producer.send({ topic: "_schemas", ...each });
  await producer.close();
  await expectSteps(
    ["POST /subjects/copied/versions", { id: 9001 }, { schema: '"long"' }],
    ["DELETE /subjects/copied/versions/3", 3],
  );
  const { records } = (
    await get(
      `${baseOf(server)}/v1/topics/_schemas/records?from=-2&keyFormat=text&valueFormat=text`,
    )
  ).body;
  expect(records[0]).toMatchObject({ key, value: value.replace("false", "true") });
  expect((await get(`${baseOf(server)}/metrics`)).body).toContain(
    "pyralog_registry_skipped_records_total 2",
  );
});
