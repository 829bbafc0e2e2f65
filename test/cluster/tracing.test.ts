// Traces of a three-node cluster. Stopping a node makes it export its queued spans.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { BinaryReader, WireType } from "@bufbuild/protobuf/wire";
import { createClient } from "@connectrpc/connect";
import { createGrpcTransport } from "@connectrpc/connect-node";
import { ErrorCode } from "../../src/base/error_code.ts";
import { partitionIndex } from "../../src/base/ids.ts";
import { Client } from "../../src/client/client.ts";
import { Connection } from "../../src/client/network/connection.ts";
import { PyralogService } from "../../src/api/rpc/pyralog.gen.ts";
import { apis } from "../../src/wire/apis.ts";
import { freePort, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Screen } from "../harness/process/screen.ts";
import { Cluster } from "../harness/servers/cluster.ts";
import { nodeCommand } from "../harness/servers/pyralog.ts";
import { needOtelTui } from "../harness/tools/monitoring.ts";
import { until } from "../harness/until.ts";

const ids = [1, 2, 3];
const clientSpan = "00000000000000c1";
const traceparent = (digit: string, flags = "01") =>
  `00-${digit.repeat(32)}-${clientSpan}-${flags}`;
let cluster: Cluster;

const connect = () => new Client({ bootstrap: [cluster.server(1).address], retryMs: 60_000 });
const stopAll = () =>
  Promise.all(ids.map(async (id) => cluster.server(id).running && cluster.server(id).stop()));
const urlOf = (id: number, path: string) =>
  `${/HTTP\s+(http:\S+)/.exec(cluster.server(id).log())?.[1]}${path}`;

beforeAll(async () => {
  cluster = await Cluster.start(3, {
    node: { "server.http_addr": "127.0.0.1:0", "server.grpc_addr": "127.0.0.1:0" },
  });
  await using client = connect();
  // With a write quorum of three, every span has ended when the producer gets its response.
  await client.admin.createTopic({
    name: "t",
    partitions: 1,
    configs: { "min.insync.replicas": "3" },
  });
});
afterAll(() => cluster?.dispose());

async function restartWith(
  ratio: number,
  endpoint: string,
  protocolOf: (id: number) => string = () => "auto",
  exportTimeoutMs = 30_000,
): Promise<void> {
  await stopAll();
  for (const [id, server] of cluster.servers) {
    const settings = [
      `ENDPOINT=${endpoint}`,
      `SAMPLE_RATIO=${ratio}`,
      `PROTOCOL=${protocolOf(id)}`,
    ];
    const variables = settings.map((each) => `PYRALOG_OBSERVABILITY_TRACING_${each}`);
    server.executable = [
      "/usr/bin/env",
      `OTEL_SERVICE_NAME=node-${id}`,
      `OTEL_EXPORTER_OTLP_TIMEOUT=${exportTimeoutMs}`,
      ...variables,
      ...nodeCommand(),
    ];
    await server.launch();
  }
  await cluster.whenReady();
  await electPreferredLeader();
}

/** Otherwise the controller does it about a second after the restart, possibly during a trace. */
async function electPreferredLeader(): Promise<void> {
  const options = { clientId: "t", connectTimeoutMs: 30_000, requestTimeoutMs: 30_000, tls: false };
  const connection = await Connection.open(cluster.server(1).address, options);
  await until("the preferred replica leads", async () => {
    const { replicaElectionResults } = await connection.request(apis.ElectLeaders, 1, {
      electionType: 0,
      topicPartitions: [{ topic: "t", partitions: [partitionIndex(0)] }],
      timeoutMs: 10_000,
    });
    const code = replicaElectionResults[0]?.partitionResult[0]?.errorCode;
    return code === ErrorCode.ELECTION_NOT_NEEDED;
  }).finally(() => connection.close());
}

/** Sends an untraced record first, which waits for the partition to open on every node. */
async function produce(...contexts: string[]): Promise<void> {
  await using client = connect();
  const producer = client.producer({ compression: "none", lingerMs: 0 });
  for (const value of ["malformed", ...contexts])
    await producer.send({
      topic: "t",
      value: "v",
      headers: Object.entries({ other: "x", traceparent: value }),
    });
}

/** The length-delimited protobuf fields at a path of field numbers. */
function fieldsAt(message: Uint8Array, [number, ...rest]: readonly number[]): Buffer[] {
  if (number === undefined) return [Buffer.from(message)];
  const found: Buffer[] = [];
  for (const reader = new BinaryReader(message); reader.pos < reader.len;) {
    const [field, type] = reader.tag();
    if (field === number && type === WireType.LengthDelimited)
      found.push(...fieldsAt(reader.bytes(), rest));
    else reader.skip(type);
  }
  return found;
}

/** Decodes an ExportTraceServiceRequest. */
function spansOf(request: Uint8Array) {
  return fieldsAt(request, [1, 2, 2]).map((span) => {
    const [trace, id, parent] = [1, 2, 4].map((field) =>
      fieldsAt(span, [field])[0]?.toString("hex"),
    );
    const node = /node-\d/.exec(fieldsAt(request, [1, 1]).join())?.[0];
    return {
      trace,
      id,
      parent,
      node,
      name: [...fieldsAt(span, [5]), ...fieldsAt(span, [15, 2])].join(":"),
    };
  });
}

test("tracing: produce, fetch and admin requests continue the client's trace, through any node", async () => {
  const spans: ReturnType<typeof spansOf> = [];
  const receive = async (request: Request) => {
    spans.push(...spansOf(await request.bytes()));
    return new Response();
  };
  using collector = Bun.serve({
    hostname: "127.0.0.1",
    port: 0,
    routes: { "/v1/traces": receive },
  });
  await restartWith(0, collector.url.href);
  await produce(traceparent("a"), traceparent("b", "00"));
  const call = async (id: number, digit: string, path: string, body?: object) => {
    const headers = { traceparent: traceparent(digit), "content-type": "application/json" };
    await (
      await fetch(urlOf(id, path), {
        headers,
        ...(body && { method: "POST", body: JSON.stringify(body) }),
      })
    ).text();
  };
  for (const id of ids) await call(id, `${id}`, "/v1/topics/t/records", { value: "v" });
  await call(1, "c", "/v1/topics/t/records");
  await call(1, "d", "/v1/topics", { name: "t" });
  const baseUrl = `http://${/gRPC\s+(\S+:\d+)/.exec(cluster.server(2).log())?.[1]}`;
  await createClient(PyralogService, createGrpcTransport({ baseUrl })).produce(
    { topic: "t", records: [{ value: Uint8Array.of(1) }] },
    { headers: { traceparent: traceparent("e") } },
  );

  const spansIn = (digit: string) => spans.filter(({ trace }) => trace === digit.repeat(32));
  // A resent batch is staged again, which repeats a span.
  const tree = (digit: string, id: string | undefined = clientSpan): string =>
    spansIn(digit)
      .filter(({ parent }) => parent === id)
      .map((span) => `${span.name}(${tree(digit, span.id)})`)
      .sort()
      .join(" ")
      .replace(/(fsync\(\) )+(?=fsync)/g, "");
  await until(
    "all spans have arrived",
    () =>
      ["a", "e", "1", "2", "3"].every((digit) => spansIn(digit).length >= 6) &&
      tree("c").includes("Fetch") &&
      tree("d") !== "",
  );
  await stopAll();
  for (const digit of ["a", "e", "1", "2", "3"]) {
    expect(tree(digit)).toBe("Produce(fsync() replicate(fsync()) replicate(fsync()))");
    expect(new Set(spansIn(digit).map(({ node }) => node)).size).toBe(3);
  }
  expect(tree("d")).toBe("CreateTopics:TOPIC_ALREADY_EXISTS()");
  expect(new Set(spans.map(({ trace }) => trace?.[0]))).toEqual(new Set("a123cde"));
});

test("[long] tracing: a collector that hangs and then dies does not affect clients", async () => {
  using collector = Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } });
  const protocolOf = (id: number) => (id === 1 ? "http/protobuf" : "grpc");
  await restartWith(1, `http://127.0.0.1:${collector.port}`, protocolOf, 3000);
  const records = Array<string>(150).fill("");
  await produce(...records);
  await until("every node reports the failure", () =>
    ids.every((id) => cluster.server(id).log().includes("trace-export-failed")),
  );
  collector.stop(true);
  await produce(...records);
  expect(
    (await cluster.metrics(1)).get('pyralog_trace_spans_total{result="failed"}'),
  ).toBeGreaterThan(0);
  await stopAll();
});

test.each([
  ["[long]", "grpc"],
  ["[long]", "http"],
] as const)(
  "%s tracing: a real receiver shows one produce as one trace over three nodes (%s)",
  async (_, transport) => {
    // Port 4317 selects gRPC. A loopback address of our own keeps it free.
    const host = `127.43.${(process.pid >> 8) & 255}.${process.pid & 255}`;
    const ports = { grpc: transport === "grpc" ? 4317 : freePort(), http: freePort() };
    const folder = scratchDir("otel");
    const command = [
      needOtelTui(),
      "--host",
      host,
      "--grpc",
      `${ports.grpc}`,
      "--http",
      `${ports.http}`,
      "--disable-internal-metrics",
    ];
    const screen = Screen.open({ folder, command, columns: 200, rows: 50 });
    try {
      await screen.waitFor("Traces");
      await restartWith(0, `http://${host}:${ports[transport]}`);
      await produce(traceparent("a"));
      for (const id of ids)
        await until(`the receiver accepts the spans of node ${id}`, async () =>
          Boolean((await cluster.metrics(id)).get('pyralog_trace_spans_total{result="exported"}')),
        );
      // A node can export a trace in two batches, and an open timeline does not show later spans.
      await stopAll();
      await until("the viewer lists every node", () => {
        // A key forces a redraw. The viewer can miss spans that arrive while it is drawing.
        screen.key("Down");
        const text = screen.text();
        return ids.every((id) => text.includes(`node-${id}`));
      });
      screen.key("Enter");
      const timeline = await screen.waitFor(/Timeline[^]*replicate[^]*replicate/);
      expect(timeline).toMatch(/Produce[^]*(fsync[^]*){3}/);
    } finally {
      screen.key("C-c"); // The viewer ignores SIGHUP.
      screen.close();
      removeScratchDir(folder);
    }
  },
);
