// The OpenAPI document and Swagger UI.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { Ajv2020 } from "ajv/dist/2020.js";
import { get, type HttpServer, send, startHttp } from "./http.ts";

let node: HttpServer;
let base: string;

beforeAll(async () => {
  node = await startHttp();
  base = node.base();
});

afterAll(() => node.server.dispose());

test("http: the document lists each operation once, with its responses", async () => {
  const { body } = await get(`${base}/openapi.json`);
  expect(body.openapi).toBe("3.1.0");
  const produce = body.paths["/v1/topics/{topic}/records"].post;
  expect(Object.keys(produce.requestBody.content)).toContain("application/vnd.pyralog.batch");
  expect(Object.keys(produce.responses)).toEqual(expect.arrayContaining(["200", "207", "415"]));
  const operations = Object.values<Record<string, { operationId: string }>>(body.paths).flatMap(
    (path) => Object.values(path),
  );
  const ids = operations.map(({ operationId }) => operationId);
  expect(new Set(ids).size).toBe(ids.length);
  expect(body.paths["/docs"]).toBeUndefined();
});

test("http: the document lists the media types that routes really use", async () => {
  const { post } = (await get(`${base}/openapi.json`)).body.paths["/v1/topics"];
  expect(Object.keys(post.requestBody.content)).toEqual(["application/json"]);
  expect(Object.keys(post.responses[201].content)).toEqual(["application/json"]);
  expect(Object.keys(post.responses[409].content)).toEqual(["application/problem+json"]);
});

test("http: operations and objects have names, and integers have a width", async () => {
  const { body } = await get(`${base}/openapi.json`);
  const models = new Set(Object.values(body.components.schemas));
  const faults: string[] = [];
  JSON.stringify(body, (key, value) => {
    const isUnnamed = Object.keys(value?.properties ?? {}).length > 0 && !models.has(value);
    const lacksWidth = [value?.type].flat().includes("integer") && value.format === undefined;
    const isFromPath = key === "operationId" && /^(get|put|post|patch|head|delete)V1/.test(value);
    if (isUnnamed || lacksWidth || isFromPath) faults.push(JSON.stringify(value));
    return value;
  });
  expect(faults).toEqual([]);
  expect(body.components.schemas.ConsumerRecord.properties.offset.format).toBe("int64");
});

test("http: no field has the name of a method that Go's generator makes for another field", async () => {
  const { body } = await get(`${base}/openapi.json`);
  const models = Object.entries<{ properties?: object }>(body.components.schemas);
  const clashes = models.flatMap(([model, { properties = {} }]) => {
    const names = Object.keys(properties).map((name) => name.toLowerCase());
    return names
      .filter((name) =>
        ["has", "get", "set", "unset"].some((verb) => names.some((other) => name === verb + other)),
      )
      .map((name) => `${model}.${name}`);
  });
  expect(clashes).toEqual([]);
});

test("http: every integer in a request has a range, because its width is not validated", async () => {
  const { body } = await get(`${base}/openapi.json`);
  const unbounded: string[] = [];
  JSON.stringify(body.paths, (key, value) => {
    if (key === "responses") return undefined;
    if (key === "$ref") return body.components.schemas[value.split("/").at(-1)];
    const isInteger = [value?.type].flat().includes("integer");
    if (isInteger && !value.enum && ![value.minimum, value.maximum].every(Number.isSafeInteger))
      unbounded.push(`${key}: ${JSON.stringify(value)}`);
    return value;
  });
  expect(unbounded).toEqual([]);
});

test("http: an optional field may be null", async () => {
  const post = async (path: string, body: object) =>
    (await send(`${base}/v1/${path}`, "POST", body)).status;
  expect(await post("topics", { name: "t", partitions: 1, config: null })).toBe(201);
  expect(await post("topics", { name: "u", partitons: null })).toBe(422);
  const unset = {
    key: null,
    keyBase64: null,
    value: null,
    valueBase64: null,
    partition: null,
    headers: null,
  };
  const binary = {
    ...unset,
    keyBase64: "aw==",
    valueBase64: "dg==",
    headers: [{ key: "h", name: null }],
  };
  expect(await post("topics/t/records", { ...unset, records: [binary] })).toBe(200);
  expect(await post("topics/t/records", { ...unset, records: null })).toBe(200);
  expect(await post("topics/t/records", { value: 1, records: [binary] })).toBe(422);
  expect(await post("topics/t/records", { records: null })).toBe(422);
  expect((await get(`${base}/v1/topics/t/records`)).body.records).toMatchObject([
    { key: "k", value: "v" },
    { key: null, value: null },
  ]);
});

test("http: the node serves Swagger UI and all its assets", async () => {
  const page = await fetch(`${base}/docs`);
  const html = await page.text();
  expect(page.headers.get("content-security-policy")).toContain("default-src 'none'");
  expect(html).not.toMatch(/https?:/);
  const parts = [...html.matchAll(/(?:src|href)="(\/[^"]+)"/g)].map((match) => match[1] ?? "");
  expect(parts).toEqual(["/docs/ui.css", "/docs/ui.js", "/docs/start.js"]);
  for (const part of parts) {
    const response = await fetch(base + part);
    expect([part, response.status, (await response.text()).length > 100]).toEqual([
      ...[part, 200, true],
    ]);
  }
});

test("http: every example matches its schema", async () => {
  const { body: page } = await get(`${base}/docs/page.json`);
  const ajv = new Ajv2020({ strict: false, validateFormats: false }).addSchema(page, "page");
  const faults: string[] = [];
  let count = 0;
  const visit = (value: ReturnType<typeof JSON.parse>, pointer: string): void => {
    if (typeof value !== "object" || value === null) return;
    const check = (at: string, example: unknown): void => {
      count += 1;
      if (!ajv.validate(`page#${at}`, example)) faults.push(`${at}: ${ajv.errorsText()}`);
    };
    if (value.example !== undefined) check(`${pointer}/schema`, value.example);
    // Those of integers are generated from their minimum.
    if (value.format !== "int32" && value.format !== "int64")
      for (const example of value.examples ?? []) check(pointer, example);
    for (const [key, each] of Object.entries(value))
      visit(each, `${pointer}/${encodeURIComponent(key.replaceAll("/", "~1"))}`);
  };
  visit(page, "");
  expect(faults).toEqual([]);
  expect(count).toBeGreaterThan(100);
});

test("http: times, binary bodies and maps have their formats, and no request has a union", async () => {
  const { body } = await get(`${base}/openapi.json`);
  const faults: string[] = [];
  JSON.stringify(body, (key, value) => {
    const { name = key, schema = value } = value?.in === undefined ? {} : value;
    const isText = [schema?.type].flat().includes("string");
    if (isText && /At$|^timestamp$|Timestamp$/.test(name) && schema.format !== "date-time")
      faults.push(`${name} is no date-time`);
    if (/octet-stream|msgpack|pyralog\.batch/.test(key) && value.schema?.format !== "binary")
      faults.push(`${key} is not binary`);
    const choices = value?.anyOf?.filter(({ type }: { type?: string }) => type !== "null");
    if (choices?.length > 1) faults.push(`${key} is a union`);
    return value;
  });
  expect(faults).toEqual([]);
  const { CreateTopicRequest, AlterQuotasRequest } = body.components.schemas;
  expect(CreateTopicRequest.properties.config.additionalProperties).toBe(true);
  expect(AlterQuotasRequest.properties.values.properties).toBeUndefined();
});

test("http: null in a quota's entity names nothing, and the listing spells the default as *", async () => {
  const alter = async (entity: object) =>
    (await send(`${base}/v1/quotas`, "PATCH", { entity, values: { producer_byte_rate: 1e9 } }))
      .status;
  expect(await alter({ user: null, clientId: "shop", ip: null })).toBe(204);
  expect(await alter({ user: "*" })).toBe(204);
  expect(await alter({ user: null })).toBe(422);
  const { items } = (await get(`${base}/v1/quotas`)).body;
  const entities = items.map(({ entity }: { entity: object }) => JSON.stringify(entity));
  expect(entities.sort()).toEqual(['{"clientId":"shop"}', '{"user":"*"}']);
});
