// The control thread's decisions, for a data thread that does not tick.

import { expect, spyOn, test } from "bun:test";
import { readSync } from "node:fs";
import type { Socket } from "bun";
import { TcpSockets } from "../../storage/storage.ts";
import { SharedListeners } from "../runtime/accept_limit.ts";
import { descriptorOf } from "../runtime/descriptor.ts";
import { type InputHost, InputWatchdog } from "./input_watchdog.ts";

const mebibyte = 1024 * 1024;

function watchdogOn(port: number, host: Partial<InputHost>): InputWatchdog {
  const listeners = new SharedListeners();
  listeners.set([{ descriptor: -1, port }]);
  const defaults = { limit: 2 ** 40, cpuMs: () => 0, stalledMs: () => 0, onReset() {} };
  return new InputWatchdog({
    listeners: listeners.memory,
    otherListeners: [],
    ...defaults,
    ...host,
  });
}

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
    const watchdog = watchdogOn(80, { limit: limit * mebibyte });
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
  let [resetCount, cpuMs] = [0, 0];
  const onReset = (count: number) => (resetCount += count);
  const watchdog = watchdogOn(http.port, { cpuMs: () => cpuMs, onReset });
  using _rss = spyOn(process.memoryUsage, "rss").mockReturnValue(300 * mebibyte);
  http.fill();
  kafka.fill();
  watchdog.check(0, 0);
  for (let now = 200; now <= 500; now += 100) {
    if (reads.isRunning) cpuMs = now;
    http.read(reads.http);
    kafka.read(reads.kafka);
    watchdog.check(now, 0);
  }
  expect(resetCount).toBe(expected);
});

test("input watchdog: a reset spares the socket that has taken over a descriptor", () => {
  const system = TcpSockets.open();
  using resets = spyOn(TcpSockets.prototype, "reset").mockImplementation(() => {});
  const listen = () => Bun.listen({ hostname: "127.0.0.1", port: 0, socket: { data() {} } });
  const first = listen();
  const descriptor = descriptorOf(first);
  const cookie = system?.cookieOf(descriptor) ?? 0;
  system?.resetIf(descriptor, cookie);
  first.stop(true);
  using second = listen();
  system?.resetIf(descriptorOf(second), cookie);
  expect(resets).toHaveBeenCalledTimes(1);
});

interface Turn {
  /** The sockets that Bun reads in 100 ms, of 1,500 that always have `bytes` of input. */
  readonly readCount: number;
  readonly bytes: number;
  /** The part of the input that stays in memory. */
  readonly kept: number;
  readonly host?: Partial<InputHost>;
}

/** Returns the time of the first resets in a turn of 4 s, and how many connections they leave. */
function firstResetOf({ readCount, bytes, kept, host }: Turn) {
  const system = TcpSockets.prototype;
  let now = 0;
  const totalReads = () => (readCount * now) / 100;
  using _readable = spyOn(system, "readable").mockReturnValue([...Array(1500).keys()]);
  using _unread = spyOn(system, "unreadByteCountOf").mockReturnValue(bytes);
  using _port = spyOn(system, "localPortOf").mockReturnValue(80);
  using _local = spyOn(system, "localAddressOf").mockReturnValue("10.0.0.9");
  using _peer = spyOn(system, "peerOf").mockReturnValue({ address: "10.0.0.1", port: 1 });
  using _cookie = spyOn(system, "cookieOf").mockImplementation((descriptor) => descriptor + 1);
  using resets = spyOn(system, "resetIf").mockImplementation(() => {});
  using _read = spyOn(system, "readByteCountOf").mockImplementation(
    (descriptor) => bytes * Math.ceil((totalReads() - descriptor) / 1500),
  );
  using _rss = spyOn(process.memoryUsage, "rss").mockImplementation(
    () => 300 * mebibyte + kept * bytes * totalReads(),
  );
  const watchdog = watchdogOn(80, { cpuMs: () => now, ...host });
  for (; now <= 4000; now += 100) {
    watchdog.check(now, 0);
    if (resets.mock.calls.length > 0) return [now, 1500 - resets.mock.calls.length];
  }
  return null;
}

const otherListeners = [{ host: "10.0.0.9", port: 80 }];
const uploads = { readCount: 80, bytes: 250_000, kept: 1 };

test.each([
  ["uploads that stay in memory", uploads, [2500, 400]],
  ["input that is discarded", { ...uploads, kept: 0 }, [500, 400]],
  ["input that is slow to parse", { ...uploads, readCount: 10 }, [600, 50]],
  ["input that starts no request", { ...uploads, host: { stalledMs: (now) => now } }, [800, 400]],
  ["sockets that are refilled", { readCount: 1500, bytes: 100_000, kept: 0 }, [1100, 512]],
  ["refills of 7,000 bytes", { readCount: 1500, bytes: 7000, kept: 0 }, [1200, 512]],
  ["refills of 100 bytes", { readCount: 1500, bytes: 100, kept: 0 }, [1500, 512]],
  ["small requests once", { readCount: 30, bytes: 3000, kept: 0 }, null],
  ["Kafka input on the same port", { ...uploads, host: { otherListeners } }, null],
] satisfies [string, Turn, unknown][])(
  "input watchdog: the first resets in a turn that reads %s",
  (_, turn, expected) => expect(firstResetOf(turn)).toEqual(expected),
);
