// A batch that only some leaders have the memory to decode neither stops compaction nor revives a key.

import { expect, test } from "bun:test";
import { Attribute } from "../../../src/contracts/log/batch_summary.ts";
import { ChunkTasks } from "../../../src/server/background/chunks/chunk_tasks.ts";
import { batchesOf } from "../../../src/wire/batch.ts";
import { buildBatch, readBatch, type StoredRecord } from "../../../src/wire/records.ts";
import { SimRandom } from "../random.ts";
import { ScriptedNode, type ScriptedOptions } from "../scripted.ts";
import { settle, slot, Table } from "./compaction_fixture.ts";
import { fetchPartition, produceRequest } from "./data_requests.ts";
import { begin, logOf, slotOf, startCluster, TestProducer } from "./transaction_requests.ts";

const smallBytesMax = 2000;
const oversized = "v".repeat(smallBytesMax);
const smallMap = { "log.cleaner.dedupe.buffer.size": "150" };
const filler = "v".repeat(500);

/** A table on one node, which starts with too little memory for a batch with an `oversized` value. */
function start(kafka: ScriptedOptions["kafka"] = {}) {
  let bytesMax = smallBytesMax;
  const table = new Table({ "delete.retention.ms": "0" }, 1, {
    kafka: { "log.cleaner.io.buffer.size": "1", ...kafka },
    createNode(...args) {
      const node = new ScriptedNode(...args);
      node.chunkTasks = new ChunkTasks(node.machine.drive.chunks, bytesMax);
      node.node.broker.partitions.cleaner.limits.chunkBytes = 400;
      return node;
    },
  });
  const restart = (memory: "small" | "large"): void => {
    bytesMax = memory === "small" ? smallBytesMax : 1e6;
    table.leader.powerCut();
  };
  return { table, restart };
}

function write(table: Table, ...batches: string[]): void {
  for (const batch of batches) table.write(batch);
  settle(table);
}

function errorOf(table: Table) {
  return table.leader.node.broker.partitions.cleaner.describe(slot)?.error;
}

/** What a consumer that reads from the start ends up with. */
function replay(table: Table): Map<string, string> {
  const values = new Map<string, string>();
  for (let next = table.logStart; ;) {
    const batches = batchesOf(fetchPartition(table.leader, next)?.records ?? new Uint8Array(0));
    const records = [...batches].flatMap((batch) => readBatch(batch) as StoredRecord[]);
    if (records.length === 0) return values;
    for (const { key, value, offset } of records) {
      const name = Buffer.from(key ?? []).toString();
      if (value === null) values.delete(name);
      else values.set(name, Buffer.from(value).toString());
      next = offset + 1;
    }
  }
}

test("compaction: keeps an oversized batch and later tombstones, until a leader can decode it", () => {
  const { table, restart } = start();
  write(table, "a=1", "early=1", "early", `a b=1 big=${oversized}`, "b", "c=1", "c=2");
  write(table, "d=1");
  expect(table.read()).toBe("0:a 3:a 4:b 5:big 6:b 8:c 9:d");
  expect([table.stats.failedPasses, table.prefix.unreadableAt]).toEqual([0, 3]);
  expect(errorOf(table)).toMatch(/offset 3 .* server.memory_limit/);
  expect(table.leader.logs).toContainEqual({ level: "error", event: "batch-not-compacted" });
  const { passes } = table.stats;
  table.wait(10_000);
  expect(table.stats.passes).toBe(passes);

  restart("large");
  write(table, "d", "e=1");
  expect(table.read()).toBe("5:big 8:c 11:e");
  expect([errorOf(table), table.prefix.unreadableAt]).toEqual([null, -1]);
});

test("compaction: a batch that an earlier leader could decode holds back only while it cannot be", () => {
  const { table, restart } = start();
  restart("large");
  write(table, `a=1 big=${oversized}`, `b=${filler}`);
  restart("small");
  write(table, "a", "c=1");
  expect(table.read()).toBe("0:a 1:big 2:b 3:a 4:c");
  restart("large");
  write(table, "c", "d=1");
  expect(table.read()).toBe("1:big 2:b 6:d");
});

test("compaction: no tombstone expires before the passes that map the keys again reach it", () => {
  const { table, restart } = start(smallMap);
  write(
    table,
    `a=1 big=${oversized}`,
    ..."bcdefghijklm".split("").map((key) => `${key}=${filler}`),
  );
  write(table, "a");
  restart("large");
  write(table, "b", "z=1");
  table.wait(10_000);
  expect([...replay(table).keys()].join(" ")).toBe("big c d e f g h i j k l m z");
});

test("compaction: tombstones expire again once the oversized batches are trimmed", () => {
  const { table } = start();
  write(table, `x=${oversized}`, "a", `b=1 y=${oversized}`, "b", "c=1");
  table.configure("cleanup.policy", "compact,delete");
  const trim = (offset: number): void => {
    const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset }] }];
    begin(table.leader, "DeleteRecords", 1, { topics, timeoutMs: 1000 })();
  };
  trim(1);
  write(table, "c=2");
  expect([table.read(), table.prefix.unreadableAt]).toEqual(["2:b 3:y 4:b 6:c", 2]);
  trim(4);
  write(table, "c=3");
  expect([table.read(), errorOf(table)]).toEqual(["7:c", null]);
});

test("compaction: a step that has skipped the keys of an oversized batch records it", () => {
  const { table, restart } = start({ "log.cleaner.io.max.bytes.per.second": "5000" });
  const keys = "abcdefghijkl".split("");
  restart("large");
  write(table, ...keys.map((key) => `${key}=${filler} kept-${key}=1`));
  // Each leader is interrupted: the first before it has cleaned "c", the second before the batch.
  const batch = table.write(`c big=${oversized}`);
  table.write(
    keys
      .filter((key) => key !== "c")
      .map((key) => `${key}=2`)
      .join(" "),
  );
  const tickUntil = (isDone: () => boolean): void => {
    for (let ticks = 0; !isDone(); ticks += 1) {
      expect(ticks).toBeLessThan(2000);
      table.cluster.tick(20, 20);
    }
  };
  tickUntil(() => table.prefix.end > batch);
  expect(table.prefix.cleanedTo).toBeLessThan(5);
  restart("small");
  const { cleanedTo } = table.prefix;
  tickUntil(() => table.prefix.cleanedTo > cleanedTo);
  expect(table.prefix.cleanedTo).toBeWithin(6, batch + 1);
  restart("large");
  write(table, "z=1");
  table.wait(20_000);
  expect(table.read()).not.toMatch(/:c\b/);
});

test("compaction: an aborted oversized batch is removed, and a committed one keeps later markers", () => {
  const cluster = startCluster(1, { "log.cleaner.backoff.ms": "100" });
  const node = cluster.node(1);
  node.chunkTasks = new ChunkTasks(node.machine.drive.chunks, smallBytesMax);
  const producer = new TestProducer(cluster, 2);
  for (const outcome of ["abort", "commit", "abort"] as const) {
    const record = {
      key: Buffer.from("k"),
      value: Buffer.from(oversized),
      timestamp: cluster.wall,
    };
    const options = { ...producer.identity, baseSequence: 0, attributes: Attribute.transactional };
    const request = {
      ...produceRequest(buildBatch([record], options), producer.identity),
      timeoutMs: 30_000,
    };
    expect(begin(node, "Produce", 12, request)().topics[0]?.partitions[0]?.errorCode).toBe(0);
    expect(producer.end(outcome)).toBe(0);
  }
  const configs = { "cleanup.policy": "compact", "segment.ms": "1", "delete.retention.ms": "0" };
  const operations = Object.entries(configs).map(
    ([name, value]) => ({ name, operation: "set", value }) as const,
  );
  const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
  cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  cluster.tick(5000, 100);
  expect(cluster.image.prefixOf(slotOf(cluster, "t"))).toMatchObject({ end: 6, unreadableAt: 2 });
  expect(logOf(cluster)).toBe("data commit abort");
});

test.each([1, 2, 3, 4])(
  "compaction: the table is intact under leaders with more and less memory (seed %d)",
  (seed) => {
    const random = new SimRandom(seed);
    const { table, restart } = start({
      "log.cleaner.io.max.bytes.per.second": "30000",
      ...(seed > 2 ? smallMap : {}),
    });
    const model = new Map<string, string>();
    for (let round = 0; round < 60; round += 1) {
      const entries = Array.from({ length: 1 + random.below(3) }, () => {
        const key = `k${random.below(16)}`;
        const kind = random.below(10);
        const value = `${round}${kind === 9 ? oversized : filler}`;
        if (kind < 4) model.delete(key);
        else model.set(key, value);
        return kind < 4 ? key : `${key}=${value}`;
      });
      table.write(entries.join(" "));
      table.cluster.tick(50 * (1 + random.below(30)), 50);
      expect(replay(table)).toEqual(model);
      if (random.below(3) === 0) restart(random.below(2) === 0 ? "small" : "large");
    }
    restart("large");
    write(table, "last=1");
    table.wait(10_000);
    expect(replay(table)).toEqual(model.set("last", "1"));
    expect(table.read().split(" ")).toHaveLength(model.size);
  },
);
