// What clients see of a compacted topic, and how retention applies to it.

import { describe, expect, test } from "bun:test";
import { offset } from "../../../src/base/ids.ts";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { baseOffsets, fetchPartition, listOffset, expire } from "./data_requests.ts";
import { commit, committedOffset, shardSlot, startCoordinator } from "./group_requests.ts";
import { slot, fastCleaner, never, largeValue, Table, filesOf } from "./compaction_fixture.ts";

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

  test("the copy of a dead job leaves its original, and a newer value removes both", () => {
    const table = new Table();
    table.write("a=1 b=1");
    table.write("a=1", table.cluster.wall, { attributes: Attribute.redriven });
    table.write("b=2");
    table.wait();
    expect(table.read()).toBe("0:a 2:a 3:b");
    table.write("a=2");
    table.wait();
    expect(table.read()).toBe("3:b 4:a");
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
  const eager = { kafka: { "log.retention.check.interval.ms": "500" } };

  for (const policy of ["compact,delete", "delete"])
    test(`retention.ms deletes old batches of a chunk, but not the gap after them (${policy})`, () => {
      const table = new Table({ "retention.ms": "5000" }, 1, eager);
      table.write("a=1");
      table.wait(6000);
      for (const entries of ["b=1", "b=2"]) table.write(entries);
      table.wait();
      expect(table.read()).toBe("0:a 2:b");
      table.configure("cleanup.policy", policy);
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
    const table = new Table(
      {
        "cleanup.policy": policy,
        "segment.ms": place === "chunk" ? "1" : never,
      },
      1,
      eager,
    );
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
      starts.add(table.logStart);
    }
    expect(starts.size - 1).toBe(steps);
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
    expire(table.leader, slot, 1);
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

test("compaction: a lookup of the highest timestamp finds a record if a pass has overtaken it", () => {
  const table = new Table();
  table.write("a=1");
  table.wait();
  table.write("b=1");
  table.wait();
  table.write("a=2");
  table.wait();
  const { timeLookups } = table.leader.node.broker.partitions;
  const find = timeLookups.find.bind(timeLookups);
  // The high watermark was 1 when the lookup began, and that record has since been replaced.
  timeLookups.find = (of, by, value, from, _limit, owner, done) =>
    find(of, by, value, from, offset(1), owner, done);
  expect(listOffset(table.leader, -3)?.offset).toBeGreaterThan(0);
});
