// How WebSockets use the socket table, on a node in this process.

import { expect, mock, test } from "bun:test";
import type { ClientSocket } from "../../src/server/runtime/socket_table.ts";
import { Session } from "../../src/server/gateway/session.ts";
import { Connection } from "../../src/server/listeners/http/routes/websocket.ts";
import { caller, startGateway } from "./in_process_gateway.ts";

const { gateway } = await startGateway();

test("websocket: a socket is closed when another one takes its entry in the socket table", async () => {
  const entry: Partial<ClientSocket> = { isClosed: false, onScan: null, onEnd: null };
  const terminates = [mock(), mock()];
  const connections = terminates.map((terminate) => {
    const session = new Session(gateway, caller);
    session.socket = entry as ClientSocket;
    const connection = new Connection(session);
    connection.onOpen({ terminate, close() {}, sendText: () => 1, raw: {} });
    return connection;
  });
  await new Promise((resolve) => setImmediate(resolve));
  expect(terminates.map((each) => each.mock.calls.length)).toEqual([1, 0]);
  for (const connection of connections) connection.onClose();
});

test("websocket: after many overflows in a long turn, the owner's queues are short", async () => {
  const message = Buffer.from('{"op":"stop","id":1}');
  /** Returns how many messages a new socket takes before it is closed. */
  const flood = (clientAddress: string): number => {
    const connection = new Connection(new Session(gateway, { ...caller, clientAddress }));
    const terminate = mock(() => connection.onClose());
    connection.onOpen({ terminate, close() {}, sendText: () => 1, raw: {} });
    let count = 0;
    for (; terminate.mock.calls.length === 0; count += 1) connection.onMessage(message);
    return count;
  };
  const { endOfTurn } = gateway;
  Bun.sleepSync(110);
  const counts = Array.from({ length: 17 }, () => flood("127.0.0.2"));
  expect(counts[15]).toBeGreaterThan(1000);
  expect(counts[16]).toBeLessThan(100);
  expect(flood("127.0.0.3")).toBeGreaterThan(1000);
  await endOfTurn;
  await new Promise((resolve) => setImmediate(resolve));
  expect(flood("127.0.0.2")).toBeGreaterThan(1000);
});
