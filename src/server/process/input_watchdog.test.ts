// The control thread's decisions, for a data thread that does not tick.

import { expect, spyOn, test } from "bun:test";
import { readSync } from "node:fs";
import type { Socket } from "bun";
import { TcpSockets } from "../../storage/storage.ts";
import { SharedListeners } from "../sockets/accept_limit.ts";
import { descriptorOf } from "../sockets/descriptor.ts";
import { InputWatchdog } from "./input_watchdog.ts";

const mebibyte = 1024 * 1024;

test.each([
  [12_000, 1500, 1500],
  [2000, 1100, 1500],
  [12_000, 7500, 1500],
  [1000, 700, 512],
  [1000, 899, 30],
])(
  "input watchdog: with a limit of %d MiB, a turn that reaches %d MiB leaves %d of 1,500 uploads",
  (limit, used, leftCount) => {
    const system = TcpSockets.prototype;
    using _readable = spyOn(system, "readable").mockReturnValue([...Array(1500).keys()]);
    using _unread = spyOn(system, "unreadByteCountOf").mockReturnValue(100_000);
    using _port = spyOn(system, "localPortOf").mockReturnValue(80);
    using _peer = spyOn(system, "peerOf").mockReturnValue({ address: "10.0.0.1", port: 1 });
    using resets = spyOn(system, "resetIf").mockImplementation(() => {});
    using rss = spyOn(process.memoryUsage, "rss").mockReturnValue(300 * mebibyte);
    const listeners = new SharedListeners();
    listeners.set([{ descriptor: 7, port: 80 }]);
    const watchdog = new InputWatchdog(listeners.memory, limit * mebibyte, () => {});
    watchdog.check(0, 0);
    rss.mockReturnValue(used * mebibyte);
    watchdog.check(500, 0);
    expect(1500 - resets.mock.calls.length).toBe(leftCount);
  },
);

const input = new Uint8Array(10_000);

/** Returns a listener with 80 connections that have unread input. */
async function listenWithBacklog() {
  const accepted: Socket[] = [];
  const allAccepted = Promise.withResolvers<void>();
  const open = (socket: Socket): void => {
    if (accepted.push(socket) === 80) allAccepted.resolve();
  };
  const [hostname, socket] = ["127.0.0.1", { data() {} }];
  const listener = Bun.listen({ hostname, port: 0, socket: { ...socket, open } });
  const clients = await Promise.all(
    Array.from({ length: 80 }, () => Bun.connect({ hostname, port: listener.port, socket })),
  );
  await allAccepted.promise;
  return {
    port: listener.port,
    fill: () => clients.map((client) => client.write(input)),
    read(count: number): void {
      for (const each of accepted.splice(0, count)) readSync(descriptorOf(each), input);
    },
    [Symbol.dispose]: () => listener.stop(true),
  };
}

test.each([
  ["reads HTTP input slowly", { http: 4, kafka: 0, isRunning: true }, 44],
  ["reads HTTP input fast", { http: 12, kafka: 0, isRunning: true }, 0],
  ["reads mostly Kafka input", { http: 2, kafka: 12, isRunning: true }, 0],
  ["reads nothing", { http: 0, kafka: 0, isRunning: true }, 0],
  ["gets no CPU time", { http: 4, kafka: 0, isRunning: false }, 0],
])("input watchdog: resets in a long turn that %s", async (_, reads, expected) => {
  using http = await listenWithBacklog();
  using kafka = await listenWithBacklog();
  const shared = new SharedListeners();
  shared.set([{ descriptor: -1, port: http.port }]);
  let resetCount = 0;
  const watchdog = new InputWatchdog(shared.memory, 2 ** 40, (count) => (resetCount += count));
  using usage = spyOn(process, "cpuUsage");
  http.fill();
  kafka.fill();
  watchdog.check(0, 0);
  for (let now = 200; now <= 500; now += 100) {
    usage.mockReturnValue({ user: reads.isRunning ? 1000 * now : 0, system: 0 });
    http.read(reads.http);
    kafka.read(reads.kafka);
    watchdog.check(now, 0);
  }
  expect(resetCount).toBe(expected);
});

test("input watchdog: a turn that outlasts two estimates leaves too few sockets to continue", () => {
  const system = TcpSockets.prototype;
  using _readable = spyOn(system, "readable").mockReturnValue([...Array(1500).keys()]);
  using _unread = spyOn(system, "unreadByteCountOf").mockReturnValue(100_000);
  using _port = spyOn(system, "localPortOf").mockReturnValue(80);
  using _peer = spyOn(system, "peerOf").mockReturnValue({ address: "10.0.0.1", port: 1 });
  using _cookie = spyOn(system, "cookieOf").mockReturnValue(1);
  using resets = spyOn(system, "resetIf").mockImplementation(() => {});
  using read = spyOn(system, "readByteCountOf");
  using usage = spyOn(process, "cpuUsage");
  const listeners = new SharedListeners();
  listeners.set([{ descriptor: 7, port: 80 }]);
  const watchdog = new InputWatchdog(listeners.memory, 2 ** 40, () => {});
  for (let now = 0; now <= 2000 && resets.mock.calls.length === 0; now += 100) {
    usage.mockReturnValue({ user: 1000 * now, system: 0 });
    read.mockReturnValue(1000 * now);
    watchdog.check(now, 0);
  }
  expect(1500 - resets.mock.calls.length).toBe(512);
});
