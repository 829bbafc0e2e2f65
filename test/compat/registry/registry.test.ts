// The registry on three nodes: Confluent's clients and real schemas.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { join } from "node:path";
import { Client } from "../../../src/client/client.ts";
import { Cluster } from "../../harness/servers/cluster.ts";
import { confluentPackage } from "../../harness/tools/confluent.ts";
import { needTool } from "../../harness/tools/tools.ts";
import { get, send } from "../../node/http/http.ts";
import { buf, compileWithBuf } from "../../node/registry/buf.ts";
import { baseOf, call, register } from "../../node/registry/http.ts";
import { source } from "../../node/registry/sources.ts";
import { javaScriptClient, pythonPath, realProtos, runLines } from "../../node/registry/tools.ts";

let cluster: Cluster;
let client: Client;
const node = (i: number) => cluster.server(1 + (i % 3));

beforeAll(async () => {
  cluster = await Cluster.start(3, { node: { "server.http_addr": "127.0.0.1:0" } });
  client = new Client({ bootstrap: [0, 1, 2].map((i) => node(i).address), retryMs: 60_000 });
}, 120_000);

afterAll(async () => {
  await client.close();
  await cluster.dispose();
});

const configs = { "confluent.value.schema.validation": "true" };

test("registry: Confluent's Python and JavaScript clients evolve all formats with references", async () => {
  const formats = ["avro", "json", "protobuf"];
  for (const name of formats) await client.admin.createTopic({ name, partitions: 1, configs });
  const folder = import.meta.dir;
  const descriptors = [1, 2, 3].map((version) =>
    buf(
      folder,
      "build",
      "--as-file-descriptor-set",
      "--exclude-source-info",
      "--path",
      `order_v${version}.proto`,
      "-o",
      "-",
    ).toBase64(),
  );
  const schemas = await Bun.file(join(folder, "schemas.json")).json();
  const input = (count: number) => [
    JSON.stringify({
      ...schemas,
      descriptors,
      count,
      bootstrap: node(0).address,
      urls: [0, 1, 2].map((i) => `${baseOf(node(i))}/registry`),
    }),
  ];
  const orders = [{ customer: { name: "Ada" } }, { customer: { name: "Ada" }, note: "gift" }];
  // Each client reads all earlier records too: Python's, then our encoder's, then JavaScript's.
  const expected = (count: number) =>
    formats.flatMap((format) => [
      `${format} 409`,
      ...Array.from({ length: count }, (_, i) => `${format} Ada ${orders[i % 2]?.note ?? "-"}`),
    ]);

  expect(
    await runLines(["python3", join(folder, "client.py")], input(2), { PYTHONPATH: pythonPath() }),
  ).toEqual(expected(2));
  for (const format of formats) {
    const url = `${baseOf(node(1))}/v1/topics/${format}/records?valueSubject=${format}-value`;
    expect((await send(url, "POST", { records: orders.map((value) => ({ value })) })).status).toBe(
      200,
    );
  }
  const { home, libraryPath } = confluentPackage();
  const command = [needTool("node", "nodejs"), join(folder, "client.ts"), home, javaScriptClient()];
  expect(await runLines(command, input(6), { LD_LIBRARY_PATH: libraryPath })).toEqual(expected(6));
  for (const format of formats) {
    const { body } = await get(`${baseOf(node(2))}/v1/topics/${format}/records?valueFormat=schema`);
    expect(body.records).toMatchObject(
      [...orders, ...orders, ...orders].map((value) => ({ value })),
    );
    expect(await call(node(0), `GET /subjects/${format}-value/versions`)).toEqual([1, 2]);
  }
}, 1_200_000);

test("[long] registry: Google's and OpenTelemetry's protos round-trip as text and as descriptors", async () => {
  const { files, expectSameDescriptor } = compileWithBuf(realProtos());
  expect(files.length).toBeGreaterThan(20);
  for (const file of files) {
    const text = await Bun.file(join(realProtos(), file.name)).text();
    const references = file.dependency.map((name) => ({ name, subject: name, version: 1 }));
    const add = (subject: string, schema: string) =>
      register(node(0), subject, source("PROTOBUF", schema), { references });
    const read = async (id: number, query = "") =>
      (await call(node(0), `GET /schemas/ids/${id}${query}`)).schema;
    const added = await add(file.name, text);
    expect(added).toContainAllKeys(["id", "guid"]);
    expect(await read(added.id)).toBe(text);
    const descriptor = await read(added.id, "?format=serialized");
    expectSameDescriptor(descriptor, file);
    expect(await add(file.name, descriptor)).toEqual(added);
    expectSameDescriptor(
      await read((await add(`printed/${file.name}`, descriptor)).id, "?format=serialized"),
      file,
    );
  }
  const json =
    '{"resource_spans":[{"scope_spans":[{"spans":[{"kind":"SPAN_KIND_SERVER","start_time_unix_nano":"1767225600123456789","attributes":[{"key":"k","value":{"int_value":"-1"}}]}]}]}]}';
  const { values } = (
    await send(`${baseOf(node(0))}/v1/schemas/encode`, "POST", {
      subject: "opentelemetry/proto/trace/v1/trace.proto",
      values: [json],
    })
  ).body;
  expect(
    (await send(`${baseOf(node(1))}/v1/schemas/decode`, "POST", { values })).body.values,
  ).toMatchObject([{ json }]);
}, 600_000);
