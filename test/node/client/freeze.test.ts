// A process that is frozen, as a serverless function is between two calls.

import { afterAll, beforeAll, expect, spyOn, test } from "bun:test";
import { Socket } from "node:net";
import { Client } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { Server } from "../../harness/servers/server.ts";

let server: Server;
beforeAll(async () => {
  server = await Server.start();
});
afterAll(() => server.dispose());

test("freeze: the time does not count against a record that was waiting, or the next one", async () => {
  await using client = new Client({ bootstrap: [server.address] });
  await client.producer().send({ topic: "t", value: "creates the topic" });
  const producer = client.producer({ deliveryTimeoutMs: 4000 });
  await producer.send({ topic: "t", value: "warm" });
  const unawaited = producer.send({ topic: "t", value: "before" });
  Bun.sleepSync(4100);
  const sent = await Promise.all([unawaited, producer.send({ topic: "t", value: "after" })]);
  expect(sent.map(({ offset }) => offset)).toEqual([2, 3]);
}, 30_000);

test.each([0, 1600])(
  "freeze: connections that were dropped silently cost one timeout in all (frozen for %d ms)",
  async (frozenMs) => {
    await using client = new Client({ bootstrap: [server.address], requestTimeoutMs: 2000 });
    using writes = spyOn(Socket.prototype, "write");
    const topic = client.topic(`dropped-${frozenMs}`);
    await topic.send(1);
    // What the client writes to these sockets now goes nowhere, and nothing tells it so.
    for (const socket of new Set(writes.mock.contexts as Socket[]))
      Object.assign(socket, { write: (_: unknown, done: () => void) => done() });
    Bun.sleepSync(frozenMs);
    using requests = spyOn(Connection.prototype, "request");
    expect((await topic.send(2)).offset).toBe(1);
    await client.admin.cluster([]);
    const results = await Promise.allSettled(requests.mock.results.map(({ value }) => value));
    expect(results.filter(({ status }) => status === "rejected")).toHaveLength(1);
    expect(requests.mock.calls.filter((call) => (call[3] ?? 2000) > 2000)).toEqual([]);
  },
  30_000,
);
