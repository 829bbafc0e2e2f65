// How WebSockets use the socket table, on a node in this process.

import { expect, mock, test } from "bun:test";
import type { ClientSocket } from "../../src/server/access/socket_table.ts";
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
