// What requests to the schema registry hold, and when they are authorized, on a node in this process.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { gatewayElementBytes } from "../../../src/limits/limits.ts";
import { frameWithSchemaId } from "../../../src/contracts/log/schema_frame.ts";
import { RegistryState } from "../../../src/registry/state.ts";
import { Page } from "../../../src/record_codec/record_codec.ts";
import { Session } from "../../../src/api/gateway/session.ts";
import { WorkerPool } from "../../../src/server/process/worker_pool.ts";
import { renderPage } from "../../../src/api/records/record_workers.ts";
import { findReadable } from "../../../src/api/schemas/access.ts";
import { registryOf } from "../../../src/api/schemas/loader.ts";
import { Dispatcher } from "../../../src/server/requests/dispatcher.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { caller, recordOf, startGateway } from "./in_process_gateway.ts";

const { requests, responses, gateway, handle, post, writer } = await startGateway();

test("http: a serialized schema is charged in full", async () => {
  const fields = Array.from({ length: 3000 }, (_, i) => `int32 field_number_${i} = ${i + 1};`);
  const schema = `syntax = "proto3"; message M { ${fields.join("\n")} }`;
  await post("/registry/subjects/s/versions", { schema, schemaType: "PROTOBUF" });
  const reader = (await handle("/registry/schemas/ids/1?format=serialized")).body?.getReader();
  await reader?.read();
  expect(responses.used).toBeGreaterThan(100_000);
  await reader?.cancel();
});

test("http: a large schema is charged once while any response holds it", async () => {
  const size = 900_000;
  const metadata = { properties: { p: "x".repeat(size) } };
  const registered = await post("/registry/subjects/large/versions", { schema: '"int"', metadata });
  const { id } = (await registered.json()) as { id: number };
  const readers = [];
  for (let i = 0; i < 5; i += 1) {
    const reader = (await handle(`/registry/schemas/ids/${id}`)).body?.getReader();
    await reader?.read();
    readers.push(reader);
  }
  expect(await (await handle(`/registry/schemas/ids/${id}`)).json()).toMatchObject({ metadata });
  for (const query of ["", "?permanent=true"])
    expect((await handle(`/registry/subjects/large${query}`, { method: "DELETE" })).ok).toBe(true);
  for (const reader of readers) {
    expect(responses.used).toBeWithin(size, 1.5 * size);
    await reader?.cancel();
  }
  expect(responses.used).toBe(0);
});

test("registry: a repeated lookup by ID does not visit another user's subjects", () => {
  const state = new RegistryState();
  const register = (subject: string, isPresent = true) => {
    const key = { subject, version: 1 };
    const fields = { id: 1, schemaType: "AVRO", schema: '"int"', references: [], deleted: false };
    state.apply({
      kind: "schema",
      ...key,
      value: isPresent ? { ...key, ...fields } : null,
    } as never);
  };
  for (let i = 0; i < 1000; i += 1) register(`other-${i}`);
  for (const subject of ["own-1", "own-2", "own-3"]) register(subject);
  const session = new Session(gateway, caller);
  const allowed = new Set<unknown>(["own-1", "own-2", "own-3"]);
  const checks = spyOn(session, "isAllowed").mockImplementation((_operation, _type, name) =>
    allowed.has(name),
  );
  const find = () => findReadable(session, state, 1)?.subject;
  expect(find()).toBe("own-1");
  checks.mockClear();
  expect(find()).toBe("own-1");
  expect(checks).toHaveBeenCalledTimes(1);
  allowed.delete("own-1");
  expect(find()).toBe("own-2");
  register("own-2", false);
  expect(find()).toBe("own-3");
  session.release();
});

test("registry: a request whose ACL is removed during a task fails", async () => {
  const session = new Session(gateway, caller);
  session.authorize("Describe", "Subject", "s-value");
  const registry = await registryOf(session);
  const running = registry.run("digest", { schemaType: "JSON", text: "{}", dependencies: [] });
  session.isAllowed = () => false;
  gateway.authorizer.version += 1;
  expect(await rejectionOf(running)).toMatchObject({ slug: "forbidden" });
  session.release();
});

test("registry: a waiting task is charged for the dependencies of its schema", async () => {
  // Its own owner, because the requests of earlier tests can still end.
  const session = new Session(gateway, { ...caller, clientAddress: "192.0.2.1" });
  session.release();
  const registry = await registryOf(session);
  const dependencies = new Array(500).fill({ name: "d", text: "{}" });
  const running = registry.run("digest", { schemaType: "JSON", text: "{}", dependencies });
  expect(requests.heldBy(session.owner)).toBeGreaterThan(50_000);
  await running;
  expect(requests.heldBy(session.owner)).toBe(0);
});

const records = new Array(10).fill({ value: 1, headers: new Array(1000).fill({ key: "" }) });
const values = new Array(2500).fill(frameWithSchemaId(1, Uint8Array.of(0)).toBase64());

test.each([
  ["headers", "/v1/topics/narrow/records?valueSubject=s", { records }],
  ["payloads", "/v1/schemas/decode", { values }],
])("registry: a waiting request is charged for what it has parsed (%s)", async (_, path, body) => {
  let chargedBytes = 0;
  using _run = spyOn(WorkerPool.prototype, "run").mockImplementation(() => {
    chargedBytes = requests.used;
    return Promise.resolve({ kind: "error", message: "" });
  });
  await (await post(path, body)).text();
  expect(chargedBytes).toBeGreaterThan(10_000 * gatewayElementBytes);
});

test("gateway: the schemas of a page are collected only when its task starts", async () => {
  const registered = await post("/registry/subjects/lazy/versions", { schema: '"int"' });
  const { id } = (await registered.json()) as { id: number };
  const page = new Page();
  const batch = buildBatch([{ ...recordOf(0), value: frameWithSchemaId(id, Uint8Array.of(2)) }]);
  page.add(0, { batch, count: 1, headerCount: 0 });
  using sourceOf = spyOn(RegistryState.prototype, "sourceOf");
  const renderings = Array.from({ length: 50 }, () =>
    renderPage(writer, page, { kind: "lines" }, { valueFormat: "schema" }),
  );
  await Promise.race(renderings);
  expect(sourceOf.mock.calls.length).toBeWithin(1, 20);
  for (const line of await Promise.all(renderings))
    expect(Buffer.from(line).toString()).toContain('"value":1');
});

test("registry: 200 clients of one user register at once", async () => {
  const responses = Array.from({ length: 200 }, (_, i) =>
    post(`/registry/subjects/fleet-${i}/versions`, {
      schema: JSON.stringify({ type: "fixed", name: "F", size: i + 1 }),
    }),
  );
  const statuses = (await Promise.all(responses)).map(({ status }) => status);
  expect(new Set(statuses)).toEqual(new Set([200]));
});

test("registry: a write is rejected while the audit log is behind on its user", async () => {
  const register = () => post("/registry/subjects/audited/versions", { schema: '"int"' });
  const backlog = spyOn(gateway.audit, "backlogOf").mockReturnValue(Infinity);
  const rejected = await register();
  backlog.mockRestore();
  expect([rejected.status, await rejected.text()]).toEqual([503, expect.stringContaining("audit")]);
  expect((await handle("/registry/subjects/audited/versions")).status).toBe(404);
  expect((await register()).status).toBe(200);
});

// This stops the gateway, so it must be the last test.
test("registry: a write whose append is pending when the node stops is audited", async () => {
  using audit = spyOn(gateway.audit, "recordChange");
  const realSubmit = Reflect.get(Dispatcher.prototype, "submit");
  using submit = spyOn(Dispatcher.prototype, "submit");
  let isPending = false;
  submit.mockImplementation(function (this: unknown, request) {
    isPending ||= request.api === "Produce";
    return (isPending ? new Promise(() => {}) : realSubmit.call(this, request)) as never;
  });
  void post("/registry/subjects/pending/versions", { schema: '"int"' });
  await until("the append", () => isPending);
  gateway.stop();
  expect(
    audit.mock.calls.filter(([, api]) => api !== "CreateTopics").map((args) => args[3]),
  ).toEqual([{ errorCode: ErrorCode.REQUEST_TIMED_OUT }]);
});
