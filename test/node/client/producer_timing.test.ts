// When the producer sends a record that must not linger.

import { afterAll, expect, spyOn, test } from "bun:test";
import { setImmediate as endTurn } from "node:timers/promises";
import { Client } from "../../../src/client/client.ts";
import { Connection } from "../../../src/client/network/connection.ts";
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
