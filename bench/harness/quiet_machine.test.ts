import { describe, expect, test } from "bun:test";
import { contentionBetween } from "./quiet_machine.ts";
import {
  descriptorCount,
  parseMachineTimes,
  parsePressureTotal,
  treeCpuSeconds,
  treeOf,
  treeRssBytes,
} from "../../test/harness/process/proc.ts";

describe("gate", () => {
  test("gate: the foreign share is other processes' CPU time over elapsed time", () => {
    const start = { wallSeconds: 10, busySeconds: 100, stealSeconds: 1, ownSeconds: 50 };
    const end = { wallSeconds: 12, busySeconds: 103, stealSeconds: 1.5, ownSeconds: 52 };
    expect(contentionBetween(start, end)).toEqual({ foreign: 0.5, steal: 0.25 });
  });

  test("gate: clock tick rounding never yields a negative share", () => {
    const start = { wallSeconds: 0, busySeconds: 0, stealSeconds: 0, ownSeconds: 0 };
    const end = { wallSeconds: 1, busySeconds: 0.99, stealSeconds: 0, ownSeconds: 1 };
    expect(contentionBetween(start, end).foreign).toBe(0);
  });
});

describe("proc", () => {
  test("proc: busy time excludes idle and iowait, and counts guest time once", () => {
    const text = "cpu  100 20 30 4000 500 6 7 80 90 10\ncpu0 1 2 3 4\n";
    expect(parseMachineTimes(text)).toEqual({ busySeconds: 1.63, stealSeconds: 0.8 });
  });

  test("proc: pressure is the total of `some`", () => {
    const text =
      "some avg10=1.16 avg60=0.72 avg300=0.45 total=4672173\n" +
      "full avg10=0.00 avg60=0.00 avg300=0.00 total=17\n";
    expect(parsePressureTotal(text)).toBe(4_672_173);
    expect(() => parsePressureTotal("")).toThrow("total");
  });

  test("proc: a tree's CPU time includes running and exited children", async () => {
    const spin = (seconds: number) =>
      `let end = ${seconds} * 1e6; while (process.cpuUsage().user < end);`;
    const before = treeCpuSeconds(process.pid);
    const child = Bun.spawn([process.execPath, "-e", spin(0.2)]);
    expect(treeOf(process.pid)).toContain(child.pid);
    expect(treeRssBytes(child.pid)).toBeGreaterThan(0);
    expect(descriptorCount(child.pid)).toBeGreaterThan(0);
    await child.exited;
    expect(treeCpuSeconds(process.pid) - before).toBeGreaterThanOrEqual(0.19);
    expect(treeOf(process.pid)).not.toContain(child.pid);
  });

  test("proc: an exited process reports no CPU, memory or descriptors", async () => {
    const child = Bun.spawn(["true"]);
    await child.exited;
    expect(treeCpuSeconds(child.pid)).toBe(0);
    expect(treeRssBytes(child.pid)).toBe(0);
    expect(descriptorCount(child.pid)).toBe(0);
  });
});
