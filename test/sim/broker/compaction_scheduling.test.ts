// When a compaction pass runs, and when tombstones expire.

import { describe, expect, test } from "bun:test";
import { slot, never, largeValue, Table } from "./compaction_fixture.ts";

describe("compaction: scheduling", () => {
  for (const name of ["segment.ms", "max.compaction.lag.ms", "min.compaction.lag.ms"])
    test(`nothing is cleaned before ${name}, and a restart does not reset it`, () => {
      const table = new Table({
        "segment.ms": name.startsWith("max") ? never : "1",
        [name]: "5000",
      });
      table.write("a=1 a=2");
      table.wait(3000);
      table.leader.powerCut();
      table.wait(1800);
      expect(table.read()).toBe("0:a 1:a");
      table.wait();
      expect(table.read()).toBe("1:a");
    });

  test("old timestamps do not roll the active part, but segment.bytes does", () => {
    const table = new Table({ "segment.ms": "60000", "segment.bytes": "1048576" });
    for (let i = 0; i < 3; i += 1) table.write(`a=${largeValue}`, 1);
    table.wait();
    expect(table.read()).toBe("0:a 1:a 2:a");
    table.write(`a=${largeValue}`, 1);
    table.wait();
    table.write("a=1");
    table.wait();
    expect(table.read()).toBe("3:a 4:a");
  });

  test("a pass waits for the dirty ratio or the maximum lag", () => {
    const table = new Table({
      "min.cleanable.dirty.ratio": "0.4",
      "max.compaction.lag.ms": "5000",
    });
    const logs = [`a=${largeValue} b=1`, "b=2", `a=${largeValue}`, "b=3"].map((entries) => {
      table.write(entries);
      table.wait();
      return table.read();
    });
    expect(logs).toEqual(["0:a 1:b", "0:a 1:b 2:b", "2:b 3:a", "2:b 3:a 4:b"]);
    table.wait(5000);
    expect(table.read()).toBe("3:a 4:b");
  });

  test.each([
    ["0", 5000],
    ["1", 0],
  ])("with %s threads, the delay beyond max.compaction.lag.ms is %d ms", (threads, delayMs) => {
    const kafka = { "log.cleaner.threads": threads };
    const table = new Table({ "max.compaction.lag.ms": "5000" }, 1, { kafka });
    table.write("a=1 a=2");
    table.wait(10_000);
    expect(table.leader.node.broker.partitions.cleaner.delayMs).toBeWithin(delayMs, delayMs + 500);
  });

  test("log.cleaner.io.max.bytes.per.second slows a pass down", () => {
    const table = new Table({}, 1, { kafka: { "log.cleaner.io.max.bytes.per.second": "100000" } });
    table.write(`a=${largeValue} a=1`);
    table.wait(2500);
    expect(table.leader.node.broker.partitions.cleaner.describe(slot)?.progress).toBe(0.5);
    table.wait(1000);
    expect(table.read()).toBe("1:a");
  });

  test("tombstones expire even if the node restarts more often than delete.retention.ms", () => {
    const hourMs = 3_600_000;
    const table = new Table({ "delete.retention.ms": `${2.8 * hourMs}` });
    table.write("a=1 a b=1");
    for (let i = 0; i < 2; i += 1) {
      table.wait(1.3 * hourMs);
      table.leader.powerCut();
    }
    expect(table.read()).toBe("1:a 2:b");
    table.wait(hourMs);
    expect(table.read()).toBe("2:b");
  });

  test("a jump of the wall clock does not expire tombstones", () => {
    const hourMs = 3_600_000;
    const table = new Table({ "delete.retention.ms": `${hourMs}` });
    table.write("a=1 a b=1");
    table.wait();
    const step = table.leader.step.bind(table.leader);
    table.leader.step = (input) =>
      step(input.kind === "tick" ? { ...input, wall: input.wall + 2 * hourMs } : input);
    table.wait();
    expect(table.read()).toBe("1:a 2:b");
    table.wait(1.1 * hourMs);
    expect(table.read()).toBe("2:b");
  });
});
