// Schemas whose references are too large to collect. Finding that out takes milliseconds each time.

import { afterAll, expect, spyOn, test } from "bun:test";
import { frameWithSchemaId } from "../../../src/contracts/log/schema_frame.ts";
import { registryLimits } from "../../../src/registry/contract.ts";
import { SchemaRegistry } from "../../../src/registry/registry.ts";
import type { Session } from "../../../src/api/gateway/session.ts";
import * as loader from "../../../src/api/schemas/loader.ts";
import { decodeFramed, selectSchemas } from "../../../src/api/schemas/serde.ts";
import { MemoryLog, requestOf, run } from "./memory.ts";
import { source } from "./sources.ts";

let turns = 0;
const registry = new SchemaRegistry(new MemoryLog(), run, async () => {
  turns += 1;
  await new Promise(setImmediate);
});
const registryOf = spyOn(loader, "registryOf").mockResolvedValue(registry);
afterAll(() => registryOf.mockRestore());
const session = {
  tryAuthorize: () => true,
  reserve() {},
  gateway: { memoryLimit: 512e6 },
} as unknown as Session;

const proto = (body = "") => source("PROTOBUF", `syntax="proto3";${body}`);
const referencesTo = (subject: string, count: number) =>
  Array(count).fill({ name: subject, subject, version: 1 });
await registry.register(requestOf("leaf", proto()));
await registry.register(requestOf("wide", proto(), { references: referencesTo("leaf", 16_000) }));

/** Imports a version of `subject` for each ID. */
async function importAll(
  subject: string,
  ids: number[],
  references: ReturnType<typeof referencesTo>,
) {
  await registry.setMode(subject, "IMPORT");
  for (const id of ids)
    await registry.register(requestOf(subject, proto(`message A${id}{}`), { id, references }));
  await registry.setMode(subject, null);
}

const oversized = [101, 102, 103, 104, 105];
const tooMany = [...referencesTo("wide", 1), ...referencesTo("leaf", 16_000)];
await importAll("oversized", oversized, tooMany);

test("registry: a schema is rejected if its references fit only before it is normalized", async () => {
  const schema = proto("message A{}");
  const references = [...referencesTo("wide", 1), ...referencesTo("leaf", 14_000)];
  const walk = { size: 0 };
  const padding = { name: "p", subject: "leaf", version: 1 };
  const request = requestOf("s", schema, { references: [...references, padding] });
  registry.store.state.sourceOf(request, walk);
  padding.name += "p".repeat(registryLimits.closureBytesMax - walk.size);
  expect(() => registry.store.state.sourceOf(request)).not.toThrow();
  const outcome = await registry.register({ ...request, normalize: true }).catch(String);
  expect(outcome).toContain("8000000 bytes");
});

test("registry: failed walks count toward the schemas of one task, by their size", async () => {
  expect((await selectSchemas(session, oversized)).collect()).toHaveLength(2);
  await importAll("dangling", [201, 202, 203], referencesTo("absent", 1));
  expect((await selectSchemas(session, [201, 202, 203, 1])).collect()).toHaveLength(4);
});

test("registry: decoding yields after each failed walk", async () => {
  const before = turns;
  const frames = oversized.map((id) => frameWithSchemaId(id, new Uint8Array(1)));
  expect(await decodeFramed(session, frames)).toMatchObject(
    oversized.map((id) => ({ id, error: expect.stringContaining("8000000 bytes") })),
  );
  expect(turns - before).toBe(oversized.length);
});

test("registry: a write walks each unusable version once, and yields after it", async () => {
  const before = turns;
  // The text differs from each version's, and nothing else does.
  const request = requestOf("oversized", proto("message B{}"), { id: 105, references: tooMany });
  await registry.setMode("oversized", "IMPORT", true);
  expect(await registry.register(request).catch(String)).toContain("different schema");
  // One turn is that of the request itself.
  expect(turns - before).toBe(2);
});

test("registry: the JSON of one request is bounded by the memory limit", async () => {
  const items = { type: "enum", name: "E", symbols: ["A".repeat(1000)] };
  const { id } = await registry.register(
    requestOf("enums", source("AVRO", { type: "array", items })),
  );
  // One block of 5,000 items.
  const frame = frameWithSchemaId(id, Uint8Array.of(0x90, 0x4e, ...new Uint8Array(5001)));
  expect(await decodeFramed(session, [frame, frame])).toMatchObject([
    { json: expect.stringContaining("AAA") },
    { error: expect.stringContaining("request fewer, or raise server.memory_limit") },
  ]);
});
