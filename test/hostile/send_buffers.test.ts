// The kernel's send buffers are in no pool, and outlive their descriptors. A client that does not read
// must not be able to fill them with megabytes, on any listener.

import { afterAll, beforeAll, describe, expect, test } from "bun:test";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { buffer } from "node:stream/consumers";
import { connect as connectTls } from "node:tls";
import { TcpSockets } from "../../src/storage/storage.ts";
import { createTopic, fetchPartition, produce } from "../harness/kafka/apis.ts";
import { BodyWriter, Connection } from "../harness/kafka/connection.ts";
import { removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Server } from "../harness/servers/server.ts";
import { createCertificate } from "../harness/tools/certificates.ts";
import { until } from "../harness/until.ts";
import {
  consumeMessage,
  head,
  http2Frame,
  http2Requests,
  kafka,
  largeFetch,
  messageHeader,
  openWebSocket,
  readPath,
  rpc,
  subscription,
} from "./attacks.ts";
import { batchOf, type Listener, partitions, type Target, targetOf } from "./target.ts";

const queuedBytesMax = 128 * 1024;
const batches = 3;
const valueBytes = 900_000;
const system = TcpSockets.open();
const folder = scratchDir("send-buffers");
afterAll(() => removeScratchDir(folder));

const windowBytes = 2 ** 30;
/** Without these frames, flow control would keep the responses in the node. */
const openWindows = Buffer.concat([
  http2Frame(4, 0, 0, new BodyWriter().int16(4).int32(windowBytes).done()),
  http2Frame(8, 0, 0, new BodyWriter().int32(windowBytes).done()),
]);
const invalidLength = Buffer.alloc(4);
/** The kernel's default buffer takes the whole response. */
const fetchOneBatch = kafka(
  1,
  4,
  new BodyWriter()
    .int32(-1)
    .int32(0)
    .int32(0)
    .int32(1)
    .int8(0)
    .int32(1)
    .string("t-reads")
    .int32(1)
    .int32(0)
    .int64(0)
    .int32(1),
);

const sending =
  (...parts: (Uint8Array | string)[]) =>
  (socket: Socket) => {
    for (const part of parts) socket.pause().write(part);
  };

async function subscribe(socket: Socket): Promise<void> {
  await openWebSocket(socket, "guest");
  sending(messageHeader(subscription.length), subscription)(socket);
}

const getPage = { ":method": "GET", ":path": readPath };
const consume = http2Requests(1, rpc("guest", "Consume"), consumeMessage);
/** Each requests a large response, and reads nothing. */
const readers: [name: string, Listener, alpn: string, start: (socket: Socket) => unknown][] = [
  ["Kafka", "kafka", "kafka", sending(largeFetch())],
  ["HTTP/1.1", "http", "http/1.1", sending(head("guest", `GET ${readPath}`))],
  ["HTTP/2", "http", "h2", sending(http2Requests(1, getPage), openWindows)],
  ["WebSocket", "http", "http/1.1", subscribe],
  ["gRPC", "grpc", "h2", sending(consume, openWindows)],
  ["registry", "registry", "http/1.1", sending(head("guest", "GET /schemas/ids/1"))],
];

/** The node's side of a connection, or null if the kernel has dropped it. Source: proc_net(5). */
function watch({ remotePort, localPort }: Socket) {
  const [node, client] = [remotePort, localPort].map((port) => port?.toString(16).padStart(4, "0"));
  const row = new RegExp(
    `:${node} \\w+:${client} (\\w+) (\\w+):\\w+ (\\w+):\\w+ \\w+ +\\d+ +\\d+ (\\d+)`,
    "i",
  );
  return () => {
    const [, status, queued, timer, inode] =
      row.exec(readFileSync("/proc/net/tcp", "latin1")) ?? [];
    if (queued === undefined) return null;
    // Timer 4 probes a closed window, so the client has stopped taking data.
    return {
      bytes: Number.parseInt(queued, 16),
      isEstablished: status === "01",
      isStalled: timer === "04",
      isOrphan: inode === "0",
    };
  };
}

describe.each(["plaintext", "[system] TLS"])("send buffers (%s)", (security) => {
  let ca: string | undefined;
  let server: Server;
  let target: Target;

  beforeAll(async () => {
    const tls = security === "plaintext" ? null : createCertificate(folder, "node");
    if (tls !== null) ca = readFileSync(tls.cert, "utf8");
    server = await Server.start({
      kafka: { "num.partitions": partitions },
      node: {
        "server.memory_limit": "768MiB",
        "server.grpc_addr": "127.0.0.1:0",
        "server.registry_addr": "127.0.0.1:0",
        "replication.durability": "os",
        ...(tls && { "security.tls.cert": tls.cert, "security.tls.key": tls.key }),
      },
    });
    target = targetOf(server);
    const connection = await Connection.open(server.address, ca);
    await createTopic(connection, "t-reads");
    for (let i = 0; i < batches; i += 1)
      await produce(connection, "t-reads", 0, batchOf(valueBytes));
    connection.close();
    const schema = JSON.stringify({ description: "x".repeat(valueBytes) });
    const url = `${ca ? "https" : "http"}://127.0.0.1:${target.registry}/subjects/s/versions`;
    const response = await fetch(url, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body: JSON.stringify({ schemaType: "JSON", schema }),
      ...(ca && { tls: { ca } }),
    });
    expect(await response.json()).toMatchObject({ id: 1 });
  });

  afterAll(() => server.dispose());

  async function stall(listener: Listener, alpn: string, start: (socket: Socket) => unknown) {
    const address = { host: "127.0.0.1", port: target[listener] };
    const socket = ca ? connectTls({ ...address, ca, ALPNProtocols: [alpn] }) : connect(address);
    await once(socket, ca ? "secureConnect" : "connect");
    // A receive buffer that grows could take a whole response.
    const { fd } = (socket as Socket & { _handle: { fd: number } })._handle;
    expect(system?.localPortOf(fd)).toBe(socket.localPort);
    system?.setReceiveBuffer(fd, 64 * 1024);
    // The node resets connections.
    socket.on("error", () => {});
    const state = watch(socket);
    await start(socket);
    await until("the client's window is closed", () => state()?.isStalled === true);
    return { socket, state, [Symbol.dispose]: () => void socket.destroy() };
  }

  test.each(readers)(
    "a client's FIN leaves little in the kernel (%s)",
    async (_, listener, alpn, start) => {
      using client = await stall(listener, alpn, start);
      client.socket.end();
      await until("the FIN has arrived", () => client.state()?.isEstablished !== true);
      await until("little is queued", () => (client.state()?.bytes ?? 0) < queuedBytesMax);
    },
  );

  test.each(readers)(
    "a client with many connections leaves little unsent (%s)",
    async (_, listener, alpn, start) => {
      const idle = await Promise.all(
        Array.from({ length: 40 }, () => Connection.open(server.address, ca)),
      );
      for (const connection of idle) await fetchPartition(connection, "t-reads", 0, batches);
      using client = await stall(listener, alpn, start);
      expect(client.state()?.bytes).toBeLessThan(queuedBytesMax);
      for (const connection of idle) connection.close();
    },
  );

  test("a response with Connection: close arrives whole after a pause", async () => {
    const request = head("guest", "GET /schemas/ids/1", "connection: close");
    using client = await stall("registry", "http/1.1", sending(request));
    const response = await buffer(client.socket);
    expect(response.length).toBeGreaterThan(valueBytes);
    expect(response.toString()).toEndWith("\r\n0\r\n\r\n");
  });

  // The second stops the node.
  test.each(["a protocol error", "a shutdown"])(
    "a Kafka response arrives whole after %s",
    async (cause) => {
      using client = await stall("kafka", "kafka", sending(fetchOneBatch));
      if (cause === "a shutdown") await server.stop();
      else client.socket.write(invalidLength);
      await until(
        "the node has closed the connection",
        () => client.state()?.isEstablished !== true,
      );
      // While it runs, the node must be able to reset the connection.
      expect(client.state()?.isOrphan).toBe(!server.running);
      const response = await buffer(client.socket);
      expect(response.length).toBeGreaterThan(valueBytes);
      expect(response.readInt32BE(0)).toBe(response.length - 4);
    },
  );
});
