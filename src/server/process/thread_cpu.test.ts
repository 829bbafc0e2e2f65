import { expect, test } from "bun:test";
import { openMainThreadClock } from "./thread_cpu.ts";

test("thread CPU: the clock agrees with the main thread's own", () => {
  const clock = openMainThreadClock();
  const { user, system } = process.threadCpuUsage();
  expect(Math.abs(clock() - (user + system) / 1000)).toBeLessThan(50);
});
