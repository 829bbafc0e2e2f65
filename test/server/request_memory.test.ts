// Clients that stop in the middle of large requests exhaust the node's request memory.

import { expect, test } from "bun:test";
import { connect, type Socket } from "node:net";
import { requestBytesMax, requestMemoryBytesMax } from "../../src/base/limits.ts";
import { apiVersions, createTopic, produce } from "../harness/kafka/apis.ts";
import { encodeBatch } from "../harness/kafka/batch.ts";
import { Connection } from "../harness/kafka/connection.ts";
import { get, startHttp } from "../http/http.ts";

test("server: exhausted request memory is freed by a disconnect, or by closing a stalled client", async () => {
  const { server, base } = await startHttp();
  const partial = Buffer.alloc(requestBytesMax);
  partial.writeInt32BE(requestBytesMax);
  const stalled: Socket[] = [];
  const stall = () =>
    new Promise((resolve) => {
      const socket = connect(Number(server.address.split(":")[1]), "127.0.0.1");
      stalled.push(socket.on("error", resolve).resume());
      socket.write(partial, resolve);
    });
  try {
    const connection = await Connection.open(server.address);
    await createTopic(connection, "t");
    const batch = encodeBatch([{ timestamp: 0, key: null, value: Buffer.alloc(1_000_000) }]);
    while (stalled.length * requestBytesMax <= requestMemoryBytesMax) await stall();
    expect((await apiVersions(connection)).size).toBeGreaterThan(0);
    const paused = produce(connection, "t", 0, batch);
    expect(await Promise.race([paused, Bun.sleep(300)])).toBeUndefined();
    stalled.pop()?.destroy();
    expect((await paused).error).toBe(0);
    expect(stalled.filter(({ closed }) => closed)).toEqual([]);

    await stall();
    await new Promise((resolve) => stalled[0]?.once("close", resolve));
    expect((await get(`${base()}/metrics`)).body).toContain("request memory exhausted");
    expect((await produce(connection, "t", 0, batch)).error).toBe(0);
    expect(stalled.filter(({ closed }) => closed).length).toBe(1);
    connection.close();
  } finally {
    for (const socket of stalled) socket.destroy();
    await server.dispose();
  }
}, 120_000);
