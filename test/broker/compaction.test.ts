// Compaction on in-memory nodes: when a pass runs, and what clients see afterward.

import { describe, expect, spyOn, test } from "bun:test";
import type { FetchResponse } from "../../proto/kafka/01_fetch.ts";
import { elementAt } from "../../src/base/arrays.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { ErrorCode } from "../../src/base/error_code.ts";
import type { Slot } from "../../src/base/ids.ts";
import { batchesOf } from "../../src/wire/batch.ts";
import {
  type BatchOptions,
  buildBatch,
  readBatch,
  type StoredRecord,
} from "../../src/wire/records.ts";
import { ScriptedCluster, ScriptedNode, type ScriptedOptions, startNode } from "../sim/scripted.ts";
import {
  baseOffsets,
  batchOf,
  createTopic,
  fetchPartition,
  fetchRequest,
  listOffset,
  produceBatch,
  trimDue,
} from "./data_requests.ts";
import { commit, committedOffset, shardSlot, startCoordinator } from "./group_requests.ts";

const slot = 0 as Slot;
const fastCleaner = { "log.cleaner.backoff.ms": "100" };
const never = `${2 ** 40}`;
const largeValue = "v".repeat(300_000);

/** A cluster with the compacted topic "t", which by default is cleaned as soon as possible. */
class Table {
  readonly cluster: ScriptedCluster;

  constructor(configs: Record<string, string> = {}, nodes = 1, options: ScriptedOptions = {}) {
    this.cluster = new ScriptedCluster(nodes, {
      ...options,
      kafka: { ...fastCleaner, ...options.kafka },
    });
    const all = {
      "cleanup.policy": "compact",
      "segment.ms": "1",
      "min.cleanable.dirty.ratio": "0",
      ...configs,
    };
    createTopic(
      this.cluster.node(1),
      "t",
      1,
      Object.entries(all).map(([name, value]) => ({ name, value })),
    );
  }

  get leader(): ScriptedNode {
    return this.cluster.node(this.cluster.image.leaderOf(slot));
  }

  get followers(): ScriptedNode[] {
    return [...this.cluster.nodes.values()].filter((node) => node !== this.leader);
  }

  get prefix() {
    return this.cluster.image.prefixOf(slot);
  }

  get stats() {
    return this.leader.node.broker.partitions.cleaner.stats;
  }

  get logStart(): number {
    return this.cluster.image.logStartOf(slot);
  }

  /** Writes "a=1 b" as one batch, in which b is a tombstone. Returns its base offset. */
  write(entries: string, timestamp = this.cluster.wall, options: BatchOptions = {}) {
    const records = entries.split(" ").map((entry) => {
      const [key = null, value = null] = entry.split("=").map((text) => Buffer.from(text));
      return { key, value, timestamp };
    });
    const response = produceBatch(this.leader, buildBatch(records, options));
    expect(response?.errorCode).toBe(ErrorCode.NONE);
    return Number(response?.baseOffset);
  }

  /** Reads the whole log as "offset:key" pairs. */
  read(node = this.leader): string {
    const pairs: string[] = [];
    for (let next = this.logStart; ; ) {
      const response = fetchPartition(node, next, { rackId: "elsewhere" });
      expect(response?.errorCode).toBe(ErrorCode.NONE);
      const batches = [...batchesOf(response?.records ?? new Uint8Array(0))];
      const records = batches.flatMap((batch) => readBatch(batch) as StoredRecord[]);
      if (records.length === 0) return pairs.join(" ");
      for (const record of records) {
        pairs.push(`${record.offset}:${Buffer.from(record.key ?? []).toString()}`);
        next = record.offset + 1;
      }
    }
  }

  /** Returns a follower that has just served the log, and that receives no more metadata. */
  freezeFollowerMetadata(): ScriptedNode {
    const others = this.followers.filter(({ machine }) => machine !== machine.cluster.controller);
    const follower = elementAt(others, 0);
    expect(this.read(follower)).toBe(this.read());
    follower.machine.process?.control.loop.pause();
    return follower;
  }

  /** Fetches offset 0, and lets the node's wait for the controller time out. */
  awaitFetchError(node: ScriptedNode): number | undefined {
    const call = node.send("Fetch", 12, fetchRequest(0, { rackId: "elsewhere" }));
    this.wait(2000);
    return node.responseTo<FetchResponse>(call)?.responses[0]?.partitions[0]?.errorCode;
  }

  wait(ms = 500): void {
    this.cluster.tick(ms, Math.max(100, ms / 100));
  }

  configure(name: string, value: string): void {
    const operations = [{ name, operation: "set", value }] as const;
    const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
    this.cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  }
}

function filesOf(node: ScriptedNode): Uint8Array[] {
  return [...node.machine.drive.chunks.files.values()];
}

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

/** A table whose chunks hold one batch, and whose passes take a tick for each read. */
function steppedTable(configs: Record<string, string> = {}, nodes = 1): Table {
  const table = new Table({ "delete.retention.ms": "0", ...configs }, nodes, {
    kafka: { "log.cleaner.io.buffer.size": "1", "log.cleaner.io.max.bytes.per.second": "200000" },
    createNode(...args) {
      const node = new ScriptedNode(...args);
      node.node.broker.partitions.cleaner.limits.chunkBytes = 10_000;
      return node;
    },
  });
  for (const key of tableKeys) table.write(`${key}=${mediumValue} kept-${key}=${mediumValue}`);
  settle(table);
  return table;
}

const tableKeys = "abcdefghijkl".split("");
const mediumValue = "v".repeat(10_000);

function settle(table: Table): void {
  const { partitions } = table.leader.node.broker;
  const isDone = (): boolean =>
    table.prefix.end === partitions.highWatermarkOf(slot) && table.prefix.dirtyStart < 0;
  for (let ticks = 0; !isDone(); ticks += 1) {
    expect(ticks).toBeLessThan(500);
    table.wait(100);
  }
  table.wait(2000);
}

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

describe("compaction: clients", () => {
  test("a fetch in a gap gets the next batch, and the last record stays until another follows", () => {
    const table = new Table({ "delete.retention.ms": "0" });
    for (const entries of ["a=1", "a=2 b=1", "b"]) table.write(entries);
    table.wait();
    const fetchAll = () =>
      [0, 1, 2, 3].map((from) => baseOffsets(fetchPartition(table.leader, from)?.records));
    expect([table.read(), table.logStart]).toEqual(["1:a 3:b", 0]);
    expect(fetchAll()).toEqual([[1, 3], [1, 3], [3], [3]]);
    const { passes } = table.stats;
    table.wait();
    expect(table.stats.passes).toBe(passes);
    table.configure("segment.ms", never);
    table.write("c=1");
    table.wait();
    expect(fetchAll()).toEqual([[1], [1], [4], [4]]);
  });

  test("a tombstone before the last record expires on an idle partition", () => {
    const table = new Table({ "delete.retention.ms": "0" });
    table.write("a=1 b=1 a b");
    table.wait();
    expect(table.read()).toBe("3:b");
  });

  test("ListOffsets finds only surviving records, in chunks and in the tail", () => {
    const table = new Table({}, 1, { kafka: { "log.cleaner.io.buffer.size": "1" } });
    table.leader.node.broker.partitions.cleaner.limits.chunkBytes = 1;
    for (const [key, time] of [
      ["a", 90],
      ["b", 20],
      ["c", 50],
      ["a", 30],
    ] as const)
      table.write(`${key}=1`, time);
    table.wait();
    expect(table.prefix.chunks).toHaveLength(3);
    const lookUp = () =>
      [0, 21, 51, -3].map((time) => Number(listOffset(table.leader, time)?.offset));
    table.write("d=1", 50);
    expect(lookUp()).toEqual([1, 2, -1, 2]);
    table.write("e=1", 60);
    expect(lookUp()).toEqual([1, 2, 5, 5]);
  });

  test("a retry gets its original offset after its batch was compacted away", () => {
    const table = new Table();
    const send = () => table.write("a=1", 1, { producerId: 7, producerEpoch: 0, baseSequence: 0 });
    send();
    for (const entries of ["a=2", "a=3"]) {
      table.write(entries);
      table.wait();
      table.leader.powerCut();
    }
    expect([send(), table.read()]).toEqual([0, "2:a"]);
  });

  test("a restart after a pass does not revive a producer that had expired before it", () => {
    const kafka = { "producer.id.expiration.ms": "5000" };
    const table = new Table({ "segment.ms": "10000" }, 1, { kafka });
    const send = () => table.write("a=1", 1, { producerId: 7, producerEpoch: 0, baseSequence: 0 });
    send();
    table.wait(8000);
    table.write("b=1");
    table.wait(3000);
    expect(table.prefix.end).toBe(2);
    table.leader.powerCut();
    expect(send()).toBe(2);
  });

  test("committed offsets survive the compaction of __consumer_offsets", () => {
    const node = startCoordinator({ ...fastCleaner, "log.roll.ms": "1" });
    for (let i = 1; i <= 50; i += 1) commit(node, 9, i);
    node.cluster.tick(500);
    expect(node.store.bytesOf(shardSlot(node))).toBe(0);
    expect(node.node.broker.partitions.chunks.bytesOf(shardSlot(node))).toBeLessThan(400);
    expect(committedOffset(node.powerCut())).toBe(50);
  });
});

describe("compaction: retention", () => {
  for (const policy of ["compact,delete", "delete"])
    test(`retention.ms deletes old batches of a chunk, but not the gap after them (${policy})`, () => {
      const table = new Table({ "retention.ms": "5000" });
      table.write("a=1");
      table.wait(6000);
      for (const entries of ["b=1", "b=2"]) table.write(entries);
      table.wait();
      expect(table.read()).toBe("0:a 2:b");
      table.configure("cleanup.policy", policy);
      // The store's retention scan does not know about the chunks.
      table.leader.post(trimDue(slot, 3));
      table.wait();
      expect([table.read(), table.logStart]).toEqual(["2:b", 1]);
      table.wait(5000);
      expect([table.logStart, filesOf(table.leader)]).toEqual([3, []]);
    });

  test.each([
    ["compact,delete", "tail", 2],
    ["compact,delete", "chunk", 2],
    ["delete", "tail", 20],
  ] as const)("the log start offset advances in steps (%s, in the %s)", (policy, place, steps) => {
    const table = new Table({
      "cleanup.policy": policy,
      "segment.ms": place === "chunk" ? "1" : never,
    });
    const startedAt = 1000 * Math.ceil(table.cluster.wall / 1000);
    for (let second = 0; second < 100; second += 1)
      table.write(`${second}=1`, startedAt + 1000 * second);
    table.wait();
    table.configure("min.cleanable.dirty.ratio", "1");
    table.configure("segment.ms", "20000");
    table.configure("retention.ms", "20000");
    const starts = new Set([0]);
    table.wait(startedAt + 20_500 - table.cluster.wall);
    for (let second = 1; second <= 40; second += 1) {
      table.wait(1000);
      table.leader.post(trimDue(slot, second + 1, 100, startedAt + 1000 * table.logStart));
      table.leader.runUntilIdle();
      starts.add(table.logStart);
    }
    expect(starts.size - 1).toBe(steps);
  });

  test("a step of retention.bytes is a tenth of it", () => {
    const table = new Table({ "cleanup.policy": "delete", "retention.bytes": "1000" });
    for (const key of "abc") table.write(`${key}=1`);
    const starts = [99, 100].map((bytes) => {
      table.leader.post(trimDue(slot, 1, bytes, table.cluster.wall));
      table.wait();
      return table.logStart;
    });
    expect(starts).toEqual([0, 1]);
  });

  test("retention.bytes deletes whole chunks, and keeps at least that much", () => {
    const table = new Table({
      "cleanup.policy": "compact,delete",
      "segment.bytes": "1048576",
      "retention.bytes": "1000000",
    });
    for (const key of "abcdefghi") table.write(`${key}=${largeValue}`);
    table.wait();
    expect(table.read()).toBe("4:e 5:f 6:g 7:h 8:i");
  });

  for (const event of ["a restart", "a partial pass"])
    test(`retention.bytes does not act on an overestimate of the tail after ${event}`, () => {
      const table = new Table({ "cleanup.policy": "compact,delete" });
      table.write("a=1");
      table.wait();
      if (event === "a restart") table.configure("segment.ms", never);
      else table.configure("min.compaction.lag.ms", "60000");
      table.write(`b=${largeValue}`, 1);
      table.write(Array(100).fill("c=1").join(" "));
      if (event === "a restart") table.leader.powerCut();
      table.wait();
      table.configure("retention.bytes", event === "a restart" ? "400000" : "200000");
      table.wait();
      expect(table.logStart).toBe(0);
      const { end } = table.prefix;
      table.write(`d=${largeValue}`);
      table.wait();
      expect(table.logStart).toBe(end);
    });

  test("retention does not interrupt a long pass", () => {
    const kafka = { "log.cleaner.io.max.bytes.per.second": "1000000" };
    const table = new Table({ "cleanup.policy": "compact,delete" }, 1, { kafka });
    for (const key of "abccc") table.write(`${key}=${largeValue}`);
    table.wait(1000);
    table.leader.post(trimDue(slot, 1));
    table.wait(2500);
    expect(table.leader.node.broker.partitions.cleaner.stats.failedPasses).toBe(0);
    expect(table.read()).toBe("1:b 4:c");
  });

  test("deleting the topic deletes its chunks, also on a node that was offline", () => {
    const table = new Table({}, 3);
    const { cluster } = table;
    table.write("a=1");
    table.wait();
    expect([...cluster.nodes.values()].flatMap(filesOf)).toHaveLength(3);
    cluster.kill(3);
    cluster.commit({
      kind: "delete-topics",
      topics: [...cluster.image.topics()].map(({ id }) => id),
    });
    cluster.restart(3);
    table.wait();
    expect([...cluster.nodes.values()].flatMap(filesOf)).toEqual([]);
  });
});

describe("compaction: faults", () => {
  for (const strategy of copysetStrategies)
    test(`a replica that missed a tombstone does not bring the key back (${strategy})`, () => {
      const table = new Table({ "delete.retention.ms": "0" }, 4, { strategy });
      table.write("a=1 b=1");
      table.wait();
      const { id } = elementAt(
        table.followers.filter((node) => filesOf(node).length > 0),
        0,
      ).machine;
      table.cluster.kill(id);
      table.cluster.fence(id);
      table.write("a b=2");
      table.wait(3000);
      expect([table.read(), table.read(table.cluster.restart(id))]).toEqual(["3:b", "3:b"]);
    });

  test("a replica with stale metadata stops serving a key before its tombstone expires", () => {
    const table = new Table({ "delete.retention.ms": "0" }, 3);
    table.write("a=1 b=1");
    table.wait();
    const stale = table.freezeFollowerMetadata();
    table.write("a b=2");
    table.wait(3000);
    expect(table.read()).toBe("3:b");
    expect(table.awaitFetchError(stale)).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  });

  test("a replica with stale metadata does not report a compacted offset as out of range", () => {
    const table = new Table({ "min.compaction.lag.ms": "1000" }, 3);
    table.write("a=1 a=2");
    table.wait();
    const stale = table.freezeFollowerMetadata();
    stale.store.lose(slot, 2);
    table.wait(3000);
    expect(table.read()).toBe("1:a");
    expect(table.awaitFetchError(stale)).toBe(ErrorCode.KAFKA_STORAGE_ERROR);
  });

  test("a corrupt chunk is read from another replica and replaced", () => {
    const table = new Table({}, 3);
    table.write("a=1 a=2");
    table.wait();
    const intact = structuredClone(filesOf(table.leader));
    const corrupt = (node: ScriptedNode) => elementAt(filesOf(node), 0).fill(7, 30, 40);
    corrupt(table.leader);
    expect(table.read()).toBe("1:a");
    table.wait();
    expect(filesOf(table.leader)).toEqual(intact);

    // Only the scrubber reads this one.
    const follower = elementAt(table.followers, 0);
    corrupt(follower);
    table.wait(70_000);
    expect(filesOf(follower)).toEqual(intact);

    for (const node of table.cluster.nodes.values()) corrupt(node);
    expect(fetchPartition(table.leader, 0)?.errorCode).toBe(ErrorCode.CORRUPT_MESSAGE);
    table.write("b=1");
    table.wait();
    expect(table.prefix.end).toBe(2);
  });

  test("the scrubber begins with another file after a restart", () => {
    const table = steppedTable();
    const firstFiles = new Set<unknown>();
    for (let i = 0; i < 5; i += 1) {
      const node = table.cluster.restart(table.leader.settings.nodeId);
      const tasks = spyOn(node.node.broker.partitions.chunks.io, "run");
      table.wait(61_000);
      const first = tasks.mock.calls.map(([task]) => task).find(({ kind }) => kind === "verify");
      expect(first).toBeDefined();
      firstFiles.add(JSON.stringify(first));
    }
    expect(firstFiles.size).toBeGreaterThan(1);
  });

  test.each(["before", "after"])(
    "a failed read that a pull overtakes does not discard the new file (started %s the loss was known)",
    (start) => {
      const table = new Table({}, 3);
      table.write("a=1 a=2");
      table.wait();
      const { leader } = table;
      leader.machine.drive.chunks.files.clear();
      if (start === "after") table.read();
      leader.heldReads = [];
      fetchPartition(leader, 0);
      const lateFailure = elementAt(leader.heldReads, 0)();
      leader.heldReads = null;
      expect(filesOf(leader)).toHaveLength(0);
      table.read();
      table.wait();
      expect(filesOf(leader)).toHaveLength(1);
      leader.step(lateFailure);
      expect(leader.logs.filter(({ event }) => event === "chunk-unreadable")).toHaveLength(1);
    },
  );

  test("a replica keeps replaced data until it has the new chunk, unless it cannot write that", () => {
    const table = new Table({}, 3);
    const follower = elementAt(table.followers, 0);
    const { id, drive } = follower.machine;
    const stored = () => ({
      chunks: filesOf(follower).length,
      batches: follower.store.streamOf(slot).batches.length,
    });
    table.write("a=1");
    table.wait();
    // The second round shows that a successful write restores the protection.
    for (const round of [1, 2]) {
      table.write("a=2");
      for (const peer of table.cluster.nodes.keys()) table.cluster.partition(id, peer);
      table.wait(15_000);
      expect([table.prefix.end, stored()]).toEqual([round + 1, { chunks: 1, batches: 1 }]);

      drive.chunks.isFull = true;
      table.cluster.heal();
      table.wait(15_000);
      expect(stored()).toEqual({ chunks: 0, batches: 0 });
      expect(table.cluster.image.gaps.find(slot, id)).toBeDefined();
      expect(table.read(follower)).toBe(`${round}:a`);

      drive.chunks.isFull = false;
      table.wait(5000);
      expect(filesOf(follower)).toEqual(filesOf(table.leader));
      expect(table.cluster.image.gaps.find(slot, id)).toBeUndefined();
    }
  });

  test("passes that fail on full replicas are reported, and leave no files behind", () => {
    const table = new Table({}, 3);
    const { cleaner } = table.leader.node.broker.partitions;
    for (const { machine } of table.followers) machine.drive.chunks.isFull = true;
    table.write("a=1 a=2");
    table.wait(40_000);
    expect(cleaner.stats.failedPasses).toBe(3);
    expect(cleaner.describe(slot)?.error).toContain("too few replicas");
    expect([table.read(), filesOf(table.leader).length]).toEqual(["0:a 1:a", 1]);
    elementAt(table.followers, 0).machine.drive.chunks.isFull = false;
    table.wait(15_000);
    expect([table.read(), cleaner.backlog()]).toEqual([
      "1:a",
      { dirtyBytes: 0, uncleanablePartitions: 0 },
    ]);
  });
});
