// The certificates of unfinished mutual TLS handshakes are limited on the Kafka listener.

import { afterAll, beforeAll, expect, test } from "bun:test";
import { once } from "node:events";
import { connect, createServer } from "node:net";
import { connect as connectTls } from "node:tls";
import { apis } from "../../../src/wire/apis.ts";
import { freePorts, removeScratchDir, scratchDir } from "../../harness/process/child.ts";
import { Pki } from "../../harness/servers/pki.ts";
import { until } from "../../harness/until.ts";
import { type HttpServer, startHttp } from "../http/http.ts";
import { stallHandshakes } from "./stalled_handshake.ts";

const folder = scratchDir("stalled-handshake");
let pki: Pki;
let node: HttpServer;

beforeAll(async () => {
  pki = await Pki.create(folder);
  node = await startHttp({
    node: {
      "server.memory_limit": "512MiB",
      "security.tls.cert": pki.path("node.crt"),
      "security.tls.key": pki.path("node.key"),
      "security.tls.client_ca": pki.path("ca.crt"),
    },
  });
});

afterAll(async () => {
  await node.server.dispose();
  removeScratchDir(folder);
});

const credentials = () => ({ ca: pki.ca, cert: pki.read("node.crt"), key: pki.read("node.key") });

/** The client has the same address as the stalled ones. */
async function rejectionCount(reason: string): Promise<number> {
  const metrics = await (await fetch(`${node.base()}/metrics`, { tls: credentials() })).text();
  return Number(new RegExp(`"TLS handshake ${reason}"\\} (\\d+)`).exec(metrics)?.[1] ?? 0);
}

/** Sends an ApiVersions request of 50 KB in the same write as the end of the handshake. */
async function sendLargeFirstRequest(): Promise<"response" | "closed"> {
  const host = "127.0.0.1";
  const relay = createServer((client) => {
    const upstream = connect(node.server.port, host).on("error", () => client.destroy());
    upstream.pipe(client).on("error", () => {});
    client.once("data", (hello) => {
      upstream.write(hello);
      const chunks: Buffer[] = [];
      client.on("data", (chunk: Buffer) => {
        const flight = Buffer.concat([...chunks, chunk]);
        if (flight.length > 50_000) upstream.write(flight);
        else chunks.push(chunk);
      });
    });
  });
  const [port = 0] = freePorts(1);
  await once(relay.listen(port, host), "listening");
  const request = Buffer.alloc(50_000);
  request.writeInt32BE(request.length - 4);
  request.writeInt16BE(apis.ApiVersions.key, 4);
  const socket = connectTls({ host, port, ...credentials() }, () => socket.write(request));
  const outcome = await new Promise<"response" | "closed">((resolve) => {
    socket.on("data", () => resolve("response")).on("close", () => resolve("closed"));
    socket.on("error", () => {});
  });
  socket.destroy();
  relay.close();
  return outcome;
}

test("hostile: a connection that is reset before it is accepted is ignored", async () => {
  process.kill(node.server.pid, "SIGSTOP");
  const socket = connect(node.server.port, "127.0.0.1");
  await once(socket, "connect");
  await once(socket.resetAndDestroy(), "close");
  process.kill(node.server.pid, "SIGCONT");
  expect(await sendLargeFirstRequest()).toBe("response");
});

test("hostile: Kafka closes a large handshake, but accepts a large first request", async () => {
  const sockets = await stallHandshakes(node.server.port, 5, 20);
  await until("they are closed", async () => (await rejectionCount("too large")) === 5);
  for (const socket of sockets) socket.destroy();
  expect(await sendLargeFirstRequest()).toBe("response");
});
