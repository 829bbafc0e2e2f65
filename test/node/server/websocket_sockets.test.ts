// How WebSockets use the socket table, on a node in this process.

import { expect, mock, spyOn, test } from "bun:test";
import type { ClientSocket } from "../../../src/server/runtime/socket_table.ts";
import { Session } from "../../../src/server/gateway/session.ts";
import { Connection } from "../../../src/server/listeners/http/routes/websocket.ts";
import { ownerOf } from "../../../src/limits/memory_plan.ts";
import { until } from "../../harness/until.ts";
import { caller, startGateway } from "./in_process_gateway.ts";

const { gateway, host } = await startGateway();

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

test("websocket: a flood closes its socket only after the produce in flight has its result", async () => {
  const appended = Promise.withResolvers<never>();
  using produce = spyOn(Session.prototype, "produce").mockReturnValue(appended.promise);
  const session = new Session(gateway, caller);
  const connection = new Connection(session);
  const [terminate, close, sendText] = [mock(), mock(), mock(() => 1)];
  connection.onOpen({ terminate, close, sendText, raw: {} });
  const message = Buffer.from('{"op":"produce","id":1,"topic":"narrow","record":{"value":1}}');
  connection.onMessage(message);
  await until("the produce is in flight", () => produce.mock.calls.length > 0);
  for (let i = 0; i < 2000; i += 1) connection.onMessage(message);
  expect(close).not.toHaveBeenCalled();
  appended.resolve({ baseOffset: 7, logAppendTimeMs: -1 } as never);
  await until("the socket closes", () => close.mock.calls.length > 0);
  expect(sendText.mock.calls.join()).toContain('"offset":7');
  expect([terminate.mock.calls.length, produce.mock.calls.length]).toEqual([0, 1]);
  connection.onClose();
  await until("it is released", () => gateway.budgets.requests.used + gateway.readAhead.used === 0);
});

test.each([
  ["keeps its buffer while the node has memory", false, true, 0],
  ["keeps its buffer near the memory limit, if its owner holds little", true, false, 0],
  ["is reset near the memory limit, if its owner has borrowed", true, true, 1],
])("websocket: an idle socket %s", (_, isNearLimit, hasBorrowed, resets) => {
  const entry: Partial<ClientSocket> = { isClosed: false, onScan: null, onEnd: null };
  const session = new Session(gateway, caller);
  session.socket = entry as ClientSocket;
  const connection = new Connection(session);
  const terminate = mock();
  connection.onOpen({ terminate, close() {}, sendText: () => 1, raw: {} });
  const others = gateway.readAhead.hold(ownerOf(caller));
  others.resize(hasBorrowed ? gateway.readAhead.capacity : 0);
  entry.onScan?.(1_000_000);
  using _memory = spyOn(host, "isNearMemoryLimit").mockReturnValue(isNearLimit);
  entry.onScan?.(1_000_000);
  expect(terminate).toHaveBeenCalledTimes(resets);
  others.resize(0);
  connection.onClose();
  entry.onEnd?.();
  expect(gateway.readAhead.used).toBe(0);
});

test("websocket: a socket whose receive buffer has no room is reset", () => {
  const session = new Session(gateway, caller);
  const others = gateway.readAhead.hold(ownerOf(caller));
  others.resize(gateway.readAhead.limit);
  const connection = new Connection(session);
  const [terminate, close] = [mock(() => connection.onClose()), mock(() => connection.onClose())];
  connection.onOpen({ terminate, close, sendText: () => 1, raw: {} });
  connection.onMessage(new Uint8Array(1_000_000));
  others.resize(0);
  expect([terminate.mock.calls.length, close.mock.calls.length]).toEqual([1, 0]);
  expect(gateway.readAhead.used).toBe(0);
});
