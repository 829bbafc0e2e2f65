// The certificates of unfinished mutual TLS handshakes count against the logins pool.

import { afterAll, beforeAll, test } from "bun:test";
import { parseAddress } from "../../src/base/address.ts";
import { freePorts, removeScratchDir, scratchDir } from "../harness/process/child.ts";
import { Pki } from "../harness/servers/pki.ts";
import { until } from "../harness/until.ts";
import { type HttpServer, startHttp } from "../http/http.ts";
import { stallHandshakes } from "./stalled_handshake.ts";

const folder = scratchDir("stalled-handshake");
const [grpc = 0] = freePorts(1);
let pki: Pki;
let node: HttpServer;

beforeAll(async () => {
  pki = await Pki.create(folder);
  node = await startHttp({
    node: {
      "server.memory_limit": "512MiB",
      "server.grpc_addr": `127.0.0.1:${grpc}`,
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

/** The client has the same address as the stalled ones. */
async function evictionCount(): Promise<number> {
  const tls = { ca: pki.ca, cert: pki.read("node.crt"), key: pki.read("node.key") };
  const metrics = await (await fetch(`${node.base()}/metrics`, { tls })).text();
  return Number(/"TLS handshake memory exhausted"\} (\d+)/.exec(metrics)?.[1] ?? 0);
}

test.each([
  ["Kafka", () => parseAddress(node.server.address).port],
  ["HTTP", () => Number(new URL(node.base()).port)],
  ["gRPC", () => grpc],
])("[system] hostile: %s closes stalled handshakes with large certificates", async (_, portOf) => {
  const before = await evictionCount();
  // The pool has room for two.
  const sockets = await stallHandshakes(portOf(), 6);
  await until("they are evicted", async () => (await evictionCount()) >= before + 4);
  await until("they are closed", () => sockets.filter((each) => each.destroyed).length >= 4);
  for (const socket of sockets) socket.destroy();
});
