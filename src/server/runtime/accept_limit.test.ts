import { expect, spyOn, test } from "bun:test";
import { closeSync, fstatSync, openSync } from "node:fs";
import { acceptsPerTurnMax } from "../../limits/limits.ts";
import { TcpSockets } from "../../storage/storage.ts";
import {
  AcceptWatchdog,
  countAccept,
  SharedListeners,
  unchangedChecksMax,
} from "./accept_limit.ts";
import { descriptorOf } from "./descriptor.ts";

/** Fills the backlog before the event loop runs, and calls `onAccept` with the count so far. */
function listenWithBacklog(count: number, onAccept: (count: number) => void) {
  let accepted = 0;
  const listener = Bun.listen({
    hostname: "127.0.0.1",
    port: 0,
    socket: {
      open(socket) {
        countAccept(socket.listener);
        onAccept((accepted += 1));
        socket.end();
      },
      data() {},
    },
  });
  const script = `for (let i = 0; i < ${count}; i += 1)
    await Bun.connect({ hostname: "127.0.0.1", port: ${listener.port}, socket: { data() {} } });
    process.exit(0);`;
  Bun.spawnSync([process.execPath, "-e", script]);
  return listener;
}

test("accept limit: connections beyond the limit are accepted in later turns", async () => {
  const { promise, resolve } = Promise.withResolvers<void>();
  const turns = [0];
  using listener = listenWithBacklog(2 * acceptsPerTurnMax + 1, (count) => {
    if (turns.at(-1) === 0) setImmediate(() => turns.push(0));
    turns.push((turns.pop() ?? 0) + 1);
    if (count > 2 * acceptsPerTurnMax) resolve();
  });
  await promise;
  listener.stop(true);
  expect(turns.slice(0, 3)).toEqual([acceptsPerTurnMax, acceptsPerTurnMax, 1]);
});

test("accept limit: a suspended listener can be stopped, and its descriptor reused", async () => {
  const { promise, resolve } = Promise.withResolvers<number[]>();
  const listener = listenWithBacklog(acceptsPerTurnMax + 1, (count) => {
    if (count < acceptsPerTurnMax) return;
    const descriptor = descriptorOf(listener);
    listener.stop(false);
    const files = [openSync(import.meta.path, "r")];
    while ((files.at(-1) ?? 0) < descriptor) files.push(openSync(import.meta.path, "r"));
    expect(files).toContain(descriptor);
    resolve(files);
  });
  const { port } = listener;
  const files = await promise;
  await new Promise(setImmediate);
  expect(files.every((file) => fstatSync(file).isFile())).toBe(true);
  for (const file of files) closeSync(file);
  Bun.listen({ hostname: "127.0.0.1", port, socket: { data() {} } }).stop();
});

test.each([
  ["shrinks", (check: number) => (check < 3 ? 100 : 99), 3],
  ["only grows", (check: number) => check, unchangedChecksMax],
])("accept watchdog: suspends a listener whose backlog %s in a long turn", (_, lengthAt, at) => {
  const listeners = new SharedListeners();
  listeners.set([{ descriptor: 7, port: 1 }]);
  const watchdog = new AcceptWatchdog(listeners.memory);
  let check = 0;
  using _count = spyOn(TcpSockets.prototype, "countWaitingConnections").mockImplementation(() =>
    lengthAt(check),
  );
  using suspend = spyOn(TcpSockets.prototype, "suspendListener").mockReturnValue(() => {});
  for (; check <= 2 * unchangedChecksMax && suspend.mock.calls.length === 0; check += 1)
    watchdog.check(1);
  expect(check - 1).toBe(at);
});
