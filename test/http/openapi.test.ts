// The OpenAPI document and Swagger UI.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { get, type HttpServer, startHttp } from "./http.ts";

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
