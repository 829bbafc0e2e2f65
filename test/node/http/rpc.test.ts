// Tests the RPC service with third-party clients: grpcio for gRPC, connect-node for Connect and
// gRPC-Web, and curl.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { mkdirSync, readFileSync } from "node:fs";
import { connect } from "node:http2";
import { join } from "node:path";
import { Code, ConnectError, createClient } from "@connectrpc/connect";
import { createConnectTransport, createGrpcWebTransport } from "@connectrpc/connect-node";
import { output, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { needTool, root, run } from "../../harness/tools/tools.ts";
import { ProblemSchema, PyralogService } from "../../../src/api/rpc/pyralog.gen.ts";
import { pythonPath as pythonPackagesPath } from "../registry/tools.ts";
import { createCertificate } from "../../harness/tools/certificates.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { until } from "../../harness/until.ts";
import { curl, type HttpServer, jsonType, send, startHttp } from "./http.ts";

const folder = scratchDir("rpc");
let node: HttpServer;

beforeAll(async () => {
  node = await startHttp({
    node: { "server.grpc_addr": "127.0.0.1:0" },
    kafka: { "auto.create.topics.enable": false },
  });
  for (const name of ["grpc", "connect", "grpc-web"])
    await send(`${node.base()}/v1/topics`, "POST", { name, partitions: 2 });
});

afterAll(async () => {
  await node.server.dispose();
  removeScratchDir(folder);
});

/** A PYTHONPATH with grpcio and the stubs generated from our .proto file. */
function pythonPath(): string {
  const python = needTool("python3", "python3-pip");
  const packages = pythonPackagesPath();
  const stubs = join(folder, "stubs");
  mkdirSync(stubs, { recursive: true });
  const outputs = [`--python_out=${stubs}`, `--grpc_python_out=${stubs}`];
  const file = "proto/pyralog/v1/pyralog.proto";
  const environment = ["env", `PYTHONPATH=${packages}`];
  run([...environment, python, "-m", "grpc_tools.protoc", "-Iproto", ...outputs, file], root);
  return `${packages}:${stubs}`;
}

async function runGrpcClient(address: string, more: readonly string[] = []): Promise<unknown> {
  const client = join(root, "test/node/http/grpc_client.py");
  const env = { PYTHONPATH: pythonPath() };
  const text = await output(["python3", client, address, "grpc", ...more], { env });
  return Object.assign(
    {},
    ...text
      .trimEnd()
      .split("\n")
      .map((line) => JSON.parse(line)),
  );
}

const grpcAddress = ({ server }: HttpServer) => /gRPC\s+(\S+:\d+)/.exec(server.log())?.[1] ?? "";

test("[long] http: grpcio produces, streams records and receives error statuses", async () => {
  expect(await runGrpcClient(grpcAddress(node))).toEqual({
    partitions: [1, 1],
    offsets: [0, 1, 2, 3],
    position: expect.stringMatching(/^0:0@/),
    read: [
      [0, "v0", true],
      [1, "v1", true],
      [2, "v2", true],
      [3, "", false],
    ],
    header: "ff",
    late: [true, expect.stringMatching(/^0:5@/)],
    "in order": true,
    once: true,
    "unknown topic": ["NOT_FOUND", expect.stringContaining('topic "nowhere" does not exist.')],
    "unknown partition": ["NOT_FOUND", expect.stringContaining("has no partition 99.")],
    nothing: ["INVALID_ARGUMENT", "the request has no records. Send at least one."],
    "too many": ["RESOURCE_EXHAUSTED", expect.stringContaining("more than 10000 records.")],
    "too large": ["RESOURCE_EXHAUSTED", expect.stringContaining("more than 4194304 bytes")],
    "large record": ["RESOURCE_EXHAUSTED", expect.stringContaining("max.message.bytes")],
  });
  const pair = createCertificate(folder, "node");
  const settings = { "security.tls.cert": pair.cert, "security.tls.key": pair.key };
  const secure = await startHttp({ node: { "server.grpc_addr": "127.0.0.1:0", ...settings } });
  try {
    const tls = { ca: readFileSync(pair.cert, "utf8") };
    const topic = { name: "grpc", partitions: 2 };
    await send(`${secure.base()}/v1/topics`, "POST", topic, jsonType, tls);
    expect(await runGrpcClient(grpcAddress(secure), [pair.cert])).toMatchObject({
      "in order": true,
    });
    // Completed calls must not delay shutdown.
    await secure.server.stop();
  } finally {
    await secure.server.dispose();
  }
});

const transports = {
  connect: (baseUrl: string) => createConnectTransport({ baseUrl, httpVersion: "1.1" }),
  "grpc-web": (baseUrl: string) => createGrpcWebTransport({ baseUrl, httpVersion: "2" }),
};

for (const [topic, transport] of Object.entries(transports)) {
  test(`http: the HTTP port serves ${topic}`, async () => {
    const client = createClient(PyralogService, transport(node.base()));
    const stream = client.consume({ topic })[Symbol.asyncIterator]();
    expect((await stream.next()).value).toMatchObject({
      records: [],
      next: expect.stringMatching(/^0:0,1:0@/),
    });
    const first = stream.next();
    const { stored } = await client.produce({
      topic,
      records: [{ key: Buffer.from("k"), value: Buffer.from("v"), headers: [{ key: "h" }] }],
    });
    expect(stored).toMatchObject([{ offset: 0n }]);
    const [record] = (await first).value?.records ?? [];
    expect(Buffer.from(record?.value ?? []).toString()).toBe("v");
    expect(record).toMatchObject({ offset: 0n, headers: [{ key: "h" }] });
    await stream.return?.();

    const error = await rejectionOf(client.produce({ topic: "nowhere", records: [{}] }));
    if (!(error instanceof ConnectError)) throw error;
    expect(error.code).toBe(Code.NotFound);
    expect(error.findDetails(ProblemSchema)).toMatchObject([
      { type: "https://pyralog.dev/problems/unknown-topic", kafkaCode: 3, retryable: false },
    ]);
  });
}

test("[system] http: curl calls a method with JSON, and plain gRPC is pointed to its own port", async () => {
  const call = (method: string, body: string, media = "application/json") => {
    const url = `${node.base()}/pyralog.v1.PyralogService/${method}`;
    return curl(["-H", `content-type: ${media}`, "-d", body, url]);
  };
  const produced = await call(
    "Produce",
    '{"topic":"connect","partition":1,"records":[{"value":"aGk="}]}',
  );
  expect(produced[1]).toBe("200");
  expect(JSON.parse(produced[0] ?? "").stored).toMatchObject([{ partition: 1 }]);
  const deep = `${"[".repeat(33)}${"]".repeat(33)}`;
  for (const [body, message] of [
    ['{"topic":"connect","records":[', "cannot decode"],
    [`{"topic":"connect","records":${deep}}`, "nested too deep"],
    ['{"topic":"connect","recrods":[]}', "recrods"],
  ] as const) {
    const [text = "", status] = await call("Produce", body);
    expect([status, JSON.parse(text).code]).toEqual(["400", "invalid_argument"]);
    expect(text).toContain(message);
  }
  const [tooLong] = await call("Consume", "x".repeat(20_000), "application/connect+json");
  expect(tooLong).toContain("more than 16384 bytes");
  const [text = "", status] = await call("Produce", "", "application/grpc");
  expect([status, text.includes("server.grpc_addr")]).toEqual(["415", true]);
  expect((await call("Delete", "{}"))[1]).toBe("404");
});

test("grpc: an invalid authority closes the connection", async () => {
  const session = connect(`http://${grpcAddress(node)}`).on("error", () => {});
  const stream = session.request({
    ":method": "POST",
    ":path": "/pyralog.v1.PyralogService/GetMetadata",
    ":authority": "a:b",
    "content-type": "application/grpc",
  });
  stream.on("error", () => {}).resume();
  stream.end(new Uint8Array(5));
  await until("the connection is closed", () => session.destroyed);
});

test("grpc: the headers of a pending call are charged", async () => {
  const session = connect(`http://${grpcAddress(node)}`).on("error", () => {});
  const headers = {
    ":method": "POST",
    ":path": "/pyralog.v1.PyralogService/GetMetadata",
    "content-type": "application/grpc",
    "x-padding": "x".repeat(50_000),
  };
  for (let i = 0; i < 10; i += 1) session.request(headers).on("error", () => {});
  await until("the headers are charged", async () => {
    const { pools } = (await send(`${node.base()}/v1/cluster/health`, "GET")).body.nodes[0];
    return pools.find(({ name }: { name: string }) => name === "requests").used > 1_500_000;
  }).finally(() => session.destroy());
});
