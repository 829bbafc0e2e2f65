// A client that refills a listener's backlog faster than the node accepts from it (ADR 79).

import { afterAll, beforeAll, expect, test } from "bun:test";
import { readFileSync } from "node:fs";
import { setPriority } from "node:os";
import { join } from "node:path";
import { createTopic, produce } from "../harness/kafka/apis.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { freePortRange } from "../harness/process/child.ts";
import { Server } from "../harness/servers/server.ts";
import { batchOf, targetOf } from "./target.ts";

const cpu = /Cpus_allowed_list:\s+(\d+)/.exec(readFileSync("/proc/self/status", "latin1"))?.[1];
const peerPort = freePortRange(2);
let server: Server;
let connection: Connection;

beforeAll(async () => {
  server = await Server.start({
    node: {
      "server.http_addr": "127.0.0.1:0",
      "server.grpc_addr": "127.0.0.1:0",
      "server.registry_addr": "127.0.0.1:0",
      "server.peer_addr": `127.0.0.1:${peerPort}`,
      "observability.metrics_port": 0,
    },
  });
  connection = await Connection.open(server.address);
  await createTopic(connection, "t");
  // The data thread shares one core with the flood, and gets the smaller part of it.
  await Bun.$`taskset -pc ${cpu} ${server.pid}`.quiet();
  setPriority(server.pid, 10);
});

afterAll(async () => {
  connection.close();
  await server.dispose();
});

for (const listener of ["kafka", "http", "grpc", "registry", "metrics", "replication"] as const)
  test(`[system] isolation: a flood of ${listener} connections does not hold the data thread`, async () => {
    const port = { ...targetOf(server), replication: peerPort + 1 }[listener];
    const script = join(import.meta.dir, "connection_flood.ts");
    const flood = Bun.spawn(["taskset", "-c", `${cpu}`, process.execPath, script, `${port}`]);
    try {
      expect((await flood.stdout.getReader().read()).done).toBe(false);
      for (let i = 0; i < 3; i += 1)
        expect((await produce(connection, "t", 0, batchOf(100))).error).toBe(0);
    } finally {
      flood.kill();
      await flood.exited;
    }
  });
