// Clients resolve `localhost` to 127.0.0.1 or to ::1. These tests need a machine that has both.

import { expect, test } from "bun:test";
import { once } from "node:events";
import { connect } from "node:net";
import { formatAddress } from "../../../src/base/address.ts";
import { freePort, freePorts } from "../../harness/process/child.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";

test.each(["127.0.0.1", "localhost"])(
  "server: every client listener on %s has both loopback addresses",
  async (host) => {
    const [http = 0, grpc = 0, metrics = 0] = freePorts(3);
    const node = {
      "server.http_addr": `${host}:${http}`,
      "server.grpc_addr": `${host}:${grpc}`,
      "observability.metrics_port": `${metrics}`,
    };
    const server = await Server.start({ node });
    try {
      for (const address of ["127.0.0.1", "[::1]"]) {
        expect((await fetch(`http://${address}:${http}/v1/topics`)).status).toBe(200);
        expect((await fetch(`http://${address}:${metrics}/metrics`)).status).toBe(200);
        for (const port of [server.port, grpc]) {
          const socket = connect(port, address.replace(/[[\]]/g, ""));
          await once(socket, "connect");
          socket.destroy();
        }
      }
    } finally {
      await server.dispose();
    }
  },
);

test("server: a request has the client's address on either loopback address", async () => {
  const port = freePort();
  const node = { "server.http_addr": `127.0.0.1:${port}` };
  const server = await Server.start({ node });
  try {
    for (const [name, address] of Object.entries({ four: "127.0.0.1", six: "::1" })) {
      const url = `http://${formatAddress({ host: address, port })}/v1/topics`;
      const headers = { "content-type": "application/json" };
      await fetch(url, { method: "POST", headers, body: JSON.stringify({ name }) });
      await until("it is audited", () => server.log().includes(`"clientAddress":"${address}"`));
    }
  } finally {
    await server.dispose();
  }
});

test("server: a node does not start if another program has its port on ::1", async () => {
  const port = freePort();
  using _ = Bun.listen({ hostname: "::1", port, socket: { data() {} } });
  const error = await rejectionOf(
    Server.start({ node: { "server.http_addr": `127.0.0.1:${port}` } }),
  );
  expect(String(error)).toContain(`cannot listen on [::1]:${port}: another process uses the port`);
});
