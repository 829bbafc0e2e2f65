// Connections that take every descriptor of a node, such as bursts over HTTP (ADR 79).

import { expect, test } from "bun:test";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { connect, type Socket } from "node:net";
import { toCommandError } from "../../../src/cli/error_advice.ts";
import { Connection as ClientConnection } from "../../../src/client/network/connection.ts";
import { createTopic, produce } from "../../harness/kafka/apis.ts";
import { encodeBatch } from "../../harness/kafka/batch.ts";
import { Connection } from "../../harness/kafka/connection.ts";
import { rejectionOf } from "../../harness/rejection.ts";
import { nodeCommand } from "../../harness/servers/pyralog.ts";
import { admin, saslSettings } from "../../harness/servers/secured.ts";
import { Server } from "../../harness/servers/server.ts";
import { until } from "../../harness/until.ts";
import { batchOf, targetOf } from "./target.ts";

const descriptorsMax = 300;
/**
 * Connections per listener. Each count exceeds the node's free descriptors, and the larger one also Bun's
 * backlog of 512. Together they fit in this process under `ulimit -n 1024`.
 */
const largeBurst = 600;
const smallBurst = descriptorsMax;

/** The connections that wait for `accept`. Source: `rx_queue` of a listening socket in proc_net(5). */
function backlogOf(port: number): number {
  const address = `0100007F:${port.toString(16).toUpperCase().padStart(4, "0")}`;
  const listener = new RegExp(`${address} \\S+ 0A \\w+:(\\w+)`);
  return Number.parseInt(listener.exec(readFileSync("/proc/net/tcp", "latin1"))?.[1] ?? "", 16);
}

/** Opens the connections while the node is stopped, so that it accepts them in one turn. */
async function duringBurst<T>(
  server: Server,
  busiest: "http" | "registry",
  send: () => Promise<T>,
): Promise<T> {
  const bursts = (["http", "registry"] as const).map((listener) => ({
    port: targetOf(server)[listener],
    count: listener === busiest ? largeBurst : smallBurst,
  }));
  const sockets: Socket[] = [];
  process.kill(server.pid, "SIGSTOP");
  try {
    await until("the node is stopped", () =>
      readFileSync(`/proc/${server.pid}/stat`, "latin1").includes(") T "),
    );
    for (const { port, count } of bursts)
      for (let i = 0; i < count; i += 1)
        sockets.push(
          connect({ port, host: "127.0.0.1", localAddress: "127.0.0.2" }).on("error", () => {}),
        );
    await Promise.all(sockets.map((socket) => once(socket, "connect")));
    // In the SYN queue, idle connections would force SYN cookies on other clients.
    for (const { port, count } of bursts) expect(backlogOf(port)).toBeGreaterThanOrEqual(count);
    const result = send();
    process.kill(server.pid, "SIGCONT");
    return await result;
  } finally {
    if (server.running) process.kill(server.pid, "SIGCONT");
    for (const socket of sockets) socket.destroy();
  }
}

test("isolation: a burst of HTTP connections fails no worker, segment or topic [Linux: /proc]", async () => {
  const server = await Server.create({
    node: {
      "server.http_addr": "127.0.0.1:0",
      "server.registry_addr": "127.0.0.1:0",
      "server.memory_limit": "512MB",
      "replication.durability": "os",
      "storage.segment_max_size": 16 * 1024 * 1024,
    },
  });
  const limit = `ulimit -n ${descriptorsMax}; exec "$@"`;
  server.executable = ["sh", "-c", limit, "sh", ...nodeCommand()];
  try {
    await server.start();
    const connection = await Connection.open(server.address);
    expect((await createTopic(connection, "a")).error).toBe(0);
    // Validating it starts the first batch worker.
    const record = { key: null, value: Buffer.alloc(6_000_000), timestamp: Date.now() };
    const compressed = encodeBatch([record], { codec: "gzip" });
    expect(
      (await duringBurst(server, "http", () => produce(connection, "a", 0, compressed))).error,
    ).toBe(0);
    const batch = batchOf(900_000);
    const results = await duringBurst(server, "registry", () =>
      Promise.all([
        createTopic(connection, "b"),
        ...Array.from({ length: 20 }, () => produce(connection, "a", 0, batch)),
      ]),
    );
    expect(results.filter(({ error }) => error !== 0)).toEqual([]);
    connection.close();
    expect((await fetch(`http://127.0.0.1:${targetOf(server).http}/v1/topics/b`)).status).toBe(200);
    expect(server.log()).not.toContain('"level":"error"');
  } finally {
    await server.dispose();
  }
}, 60_000);

test("isolation: the client and the log explain a connection over its owner's allowance [Linux: /proc]", async () => {
  const server = await Server.create({ node: saslSettings });
  const limit = `ulimit -n ${descriptorsMax}; exec "$@"`;
  server.executable = ["sh", "-c", limit, "sh", ...nodeCommand()];
  const sasl = { mechanism: "SCRAM-SHA-256", ...admin } as const;
  const timeouts = { connectTimeoutMs: 30_000, requestTimeoutMs: 30_000 };
  const options = { clientId: "t", tls: false, sasl, ...timeouts };
  const connections: ClientConnection[] = [];
  const exhaust = async (): Promise<void> => {
    while (connections.length < descriptorsMax) {
      const connection = await ClientConnection.open(server.address, options);
      connections.push(connection);
      await connection.call("DescribeHealth", { includeCluster: false });
    }
  };
  try {
    await server.start();
    expect(toCommandError(await rejectionOf(exhaust()))).toMatchObject({
      message: expect.stringContaining("may have too many"),
      next: expect.stringContaining("connection-closed"),
    });
    await until("the rejection is logged", () =>
      /"warn".*of User:admin.*open file limit.*connection-closed/.test(server.log()),
    );
  } finally {
    for (const connection of connections) connection.close();
    await server.dispose();
  }
}, 60_000);
