// The control thread's decisions, for a data thread that does not tick while its memory grows.

import { expect, spyOn, test } from "bun:test";
import { TcpSockets } from "../../storage/storage.ts";
import { SharedListeners } from "../sockets/accept_limit.ts";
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
