// When the producer sends a record, and in how large a batch.

import { afterAll, expect, spyOn, test } from "bun:test";
import { setImmediate as endTurn } from "node:timers/promises";
import { Client } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
import { Network } from "../../../src/client/network/network.ts";
import { apis } from "../../../src/wire/apis.ts";
import { Server } from "../../harness/servers/server.ts";

const server = await Server.start();
const client = new Client({ bootstrap: [server.address] });
const topic = client.topic("timing");
await topic.send("connects");
const requests = spyOn(Connection.prototype, "request");
const produceCount = () => requests.mock.calls.filter(([api]) => api === apis.Produce).length;

afterAll(async () => {
  requests.mockRestore();
  await client.close();
  await server.dispose();
});

test("producer: the sends of one turn leave together at its end, without a timer", async () => {
  for (let round = 0; round < 20; round += 1) {
    await endTurn();
    requests.mockClear();
    const sends = [topic.send(1), topic.send(2)];
    await Promise.resolve();
    await endTurn();
    expect(produceCount()).toBe(1);
    await Promise.all(sends);
  }
});

test("producer: a busy sender does not send a request in every turn", async () => {
  requests.mockClear();
  const sends = [];
  const startMs = performance.now();
  // The frozen node acknowledges nothing, so only the timer can send.
  process.kill(server.pid, "SIGSTOP");
  for (let turn = 0; turn < 4; turn += 1) {
    sends.push(topic.send(turn));
    await endTurn();
  }
  const count = produceCount();
  const elapsedMs = performance.now() - startMs;
  process.kill(server.pid, "SIGCONT");
  await Promise.all(sends);
  expect(count).toBeWithin(1, 2 + Math.ceil(elapsedMs));
});

/** Starts `send` while the node is frozen. Returns the Produce requests that have left meanwhile. */
async function sendWhileFrozen(ms: number, send: () => Promise<unknown>): Promise<number> {
  requests.mockClear();
  process.kill(server.pid, "SIGSTOP");
  const sent = send();
  await Bun.sleep(ms);
  const count = produceCount();
  process.kill(server.pid, "SIGCONT");
  await sent;
  return count;
}

test("producer: a slow write does not make a queue's batches larger", async () => {
  const queue = client.queue("near", { format: "bytes" });
  await queue.declare({ partitions: 1 });
  const send = () => queue.send(Buffer.alloc(1000));
  for (let i = 0; i < 10; i += 1) await send();
  await sendWhileFrozen(800, send);
  await Promise.all(Array.from({ length: 500 }, send));
  let bytesMax = 0;
  for await (const { bytes } of client.consumer([{ topic: "near" }], { untilEnd: true }))
    bytesMax = Math.max(bytesMax, bytes);
  expect(bytesMax).toBeWithin(30_000, 300_000);
}, 20_000);

test.each([
  ["all", 1],
  ["leader", 0],
] as const)(
  "producer: only a write with sequences leaves before a new connection has responded (%s)",
  async (acks, count) => {
    await using fresh = new Client({ bootstrap: [server.address] });
    const producer = fresh.producer({ acks });
    const send = () => producer.send({ topic: "timing", value: Buffer.alloc(1) });
    // Freezes the node between the lookups and the connection for the write.
    const frozen = Promise.withResolvers<number>();
    const opens = spyOn(Network.prototype, "node").mockImplementation(function (
      this: Network,
      ...args
    ) {
      opens.mockRestore();
      frozen.resolve(sendWhileFrozen(300, async () => {}));
      return this.node(...args);
    });
    await send();
    expect(await frozen.promise).toBe(count);
  },
  20_000,
);
