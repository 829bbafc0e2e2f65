// How a compaction pass commits in steps, and continues after an interruption.

import { describe, expect, test } from "bun:test";
import type { Slot } from "../../../src/base/ids.ts";
import { buildBatch } from "../../../src/wire/records.ts";
import { startNode } from "../scripted.ts";
import { batchOf, createTopic, produceBatch } from "./data_requests.ts";
import {
  slot,
  fastCleaner,
  never,
  largeValue,
  Table,
  filesOf,
  mediumValue,
  settle,
  steppedTable,
  tableKeys,
} from "./compaction_fixture.ts";

function keysOf(log: string): string[] {
  return log
    .split(" ")
    .map((pair) => pair.replace(/^\d+:/, ""))
    .sort();
}

/** Ticks until the prefix has been committed again. */
function awaitStep(table: Table): void {
  const { version } = table.prefix;
  for (let ticks = 0; table.prefix.version === version; ticks += 1) {
    expect(ticks).toBeLessThan(500);
    table.cluster.tick(20, 20);
  }
}

describe("compaction: steps", () => {
  const allKeys = tableKeys.flatMap((key) => [key, `kept-${key}`]).sort();

  test("a pass keeps the chunks that lose no record, and drops one that loses all", () => {
    const table = steppedTable();
    const before = table.prefix.chunks;
    table.write("c=2 f=2 kept-f=2");
    settle(table);
    const replaced = before.flatMap((chunk, i) =>
      table.prefix.chunks.some(({ sequence }) => sequence === chunk.sequence) ? [] : [tableKeys[i]],
    );
    expect(replaced).toEqual(["c", "f"]);
    expect(table.prefix.chunks).toHaveLength(before.length);
    expect(keysOf(table.read())).toEqual(allKeys);
  });

  test("an expired tombstone costs only its own chunk, and does not compact the tail", () => {
    const table = steppedTable({ "delete.retention.ms": "20000" });
    table.write("a x=1");
    settle(table);
    table.configure("min.cleanable.dirty.ratio", "0.5");
    table.write("b=2");
    const before = { ...table.stats };
    table.wait(20_000);
    expect(table.read()).toEndWith("23:kept-l 25:x 26:b");
    expect(table.stats.passes).toBe(before.passes + 1);
    expect(table.stats.readBytes - before.readBytes).toBeLessThan(1000);
  });

  test("a pass that changes every chunk needs space for one step, on every replica", () => {
    const table = steppedTable({}, 3);
    const sizes = () =>
      [...table.cluster.nodes.values()].map((node) => Buffer.concat(filesOf(node)).length);
    const [size = 0] = sizes();
    let peak = 0;
    table.write(tableKeys.map((key) => `${key}=2`).join(" "));
    for (const { passes } = table.stats; table.stats.passes === passes; table.cluster.tick(20, 20))
      peak = Math.max(peak, ...sizes());
    expect(peak - size).toBeWithin(1, 45_000);
  });

  test("a pass that is interrupted after any step continues there, and brings no key back", () => {
    for (let steps = 1; steps <= 2; steps += 1) {
      const table = steppedTable();
      table.write(
        `a ${tableKeys
          .slice(1)
          .map((key) => `${key}=2`)
          .join(" ")}`,
      );
      for (let step = 0; step < steps; step += 1) awaitStep(table);
      const { cleanedTo, dirtyStart } = table.prefix;
      expect([dirtyStart, cleanedTo > 0]).toEqual([24, true]);
      expect(table.leader.node.broker.partitions.cleaner.describe(slot)?.firstDirtyOffset).toBe(24);
      table.write("kept-a z=1");
      table.leader.powerCut();
      while (table.prefix.dirtyStart >= 0) awaitStep(table);
      // Each remaining chunk is read to its first change, and then rewritten.
      expect(table.stats.readBytes).toBeLessThan(21_000 * (24 - cleanedTo) + 2000);
      settle(table);
      expect(keysOf(table.read())).toEqual([...allKeys.filter((key) => !key.endsWith("a")), "z"]);
    }
  });

  test("a restart during a pass does not postpone max.compaction.lag.ms for the rest of its range", () => {
    const table = steppedTable();
    table.configure("segment.ms", never);
    table.configure("max.compaction.lag.ms", "20000");
    for (const key of tableKeys) table.write(`new-${key}=${mediumValue}`);
    table.write("last=secret last=2");
    table.wait(19_900);
    awaitStep(table);
    expect(table.prefix.end).toBeLessThan(36);
    table.leader.powerCut();
    table.wait(8000);
    expect(table.read()).toEndWith("35:new-l 37:last");
  });

  test('at durability "os", the prefix of every step is a complete table', () => {
    const table = new Table({ "pyralog.durability": "os" }, 1, {
      kafka: { "log.cleaner.io.buffer.size": "1", "log.cleaner.io.max.bytes.per.second": "200000" },
    });
    table.leader.node.broker.partitions.cleaner.limits.chunkBytes = 10_000;
    table.write("x=1");
    for (const key of tableKeys) table.write(`${key}=${mediumValue}`);
    table.write("x=2");
    awaitStep(table);
    expect([table.prefix.end < 13, table.read()]).toEqual([true, expect.stringMatching(/^0:x /)]);
    settle(table);
    expect(keysOf(table.read())).toEqual([...tableKeys, "x"]);
  });

  test("a pass waits for disk space without starting over", () => {
    const table = new Table();
    const { chunks } = table.leader.machine.drive;
    chunks.isFull = true;
    table.write("a=1 a=2");
    table.wait(30_000);
    chunks.isFull = false;
    table.wait();
    expect([table.read(), table.stats.failedPasses]).toEqual(["1:a", 0]);
  });

  test("small passes leave few chunks, and copy each byte a few times", () => {
    const table = new Table();
    const value = "v".repeat(200_000);
    for (let key = 0; key < 40; key += 1) {
      table.write(`${key}=${value}`);
      table.wait(300);
    }
    expect(table.prefix.chunks.length).toBeLessThanOrEqual(4);
    expect(table.stats.writtenBytes).toBeLessThan(7 * 40 * value.length);
  });

  test("a long pass delays neither the retention nor the compaction of another topic", () => {
    const kafka = { "log.cleaner.io.max.bytes.per.second": "300000" };
    const table = new Table({ "cleanup.policy": "compact,delete" }, 1, { kafka });
    const configs = { "cleanup.policy": "compact", "segment.ms": "1" };
    createTopic(
      table.leader,
      "big",
      1,
      Object.entries(configs).map(([name, value]) => ({ name, value })),
    );
    for (let key = 0; key < 20; key += 1) {
      const records = [
        { key: Buffer.from(`${key}`), value: Buffer.from(largeValue), timestamp: 1 },
      ];
      produceBatch(table.leader, buildBatch(records), { name: "big" });
    }
    table.wait(1000);
    table.write("a=1 a=2");
    table.wait(8000);
    expect(table.read()).toBe("1:a");
    table.configure("retention.ms", "1");
    table.wait();
    expect(table.logStart).toBe(2);
    expect(table.leader.node.broker.partitions.cleaner.isCleaning(1 as Slot)).toBe(true);
  });

  test.each([0, 1, 2])(
    "log.cleaner.threads=%d limits the passes with a large key map",
    (threads) => {
      const node = startNode({
        ...fastCleaner,
        "log.cleaner.threads": `${threads}`,
        "log.cleaner.dedupe.buffer.size": "600",
        "log.cleaner.io.max.bytes.per.second": "1",
      });
      const { cleaner } = node.node.broker.partitions;
      cleaner.limits.chunkBytes = -1;
      const configs = { "cleanup.policy": "compact", "segment.ms": "1" };
      createTopic(
        node,
        "t",
        3,
        Object.entries(configs).map(([name, value]) => ({ name, value })),
      );
      for (const index of [0, 1, 2]) produceBatch(node, batchOf(["1", "2"]), { index });
      node.cluster.tick(500, 100);
      expect([0, 1, 2].filter((each) => cleaner.isCleaning(each as Slot))).toHaveLength(threads);
    },
  );

  test("a backlog is compacted after its topic is converted, although it starts with a small record", () => {
    const table = new Table({
      "cleanup.policy": "delete",
      "segment.ms": never,
      "segment.bytes": "1048576",
    });
    table.write(Array(1000).fill("a=1").join(" "));
    for (let i = 0; i < 4; i += 1) table.write(`a=${largeValue}`);
    table.configure("cleanup.policy", "compact");
    table.wait();
    expect(table.read()).toBe("1003:a");
  });

  test("records that retention deletes from a chunk leave its file within max.compaction.lag.ms", () => {
    const table = new Table({
      "cleanup.policy": "compact,delete",
      "max.compaction.lag.ms": "20000",
    });
    table.write("a=secret", 1);
    table.write("b=1");
    table.configure("retention.ms", "-1");
    table.wait();
    table.configure("retention.ms", "3600000");
    const isStored = () => Buffer.concat(filesOf(table.leader)).includes("secret");
    table.wait(200);
    expect([table.read(), isStored()]).toEqual(["1:b", true]);
    table.wait(20_500);
    expect([table.read(), isStored()]).toEqual(["1:b", false]);
  });
});
