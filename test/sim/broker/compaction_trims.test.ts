// DeleteRecords moves the log start offset while a compaction pass or a read waits.

import { expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../src/base/error_code.ts";
import { offset } from "../../../src/base/ids.ts";
import type { ScriptedCluster } from "../scripted.ts";
import { fastCleaner, settle, Table, forbidLoans } from "./compaction_fixture.ts";
import { batchOf, fetchPartition, produceBatch } from "./data_requests.ts";
import { begin, slotOf, startCluster, TestProducer } from "./transaction_requests.ts";

function configure(cluster: ScriptedCluster, configs: Record<string, string>): void {
  const operations = Object.entries(configs).map(
    ([name, value]) => ({ name, operation: "set", value }) as const,
  );
  const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
  cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
}

function trim(cluster: ScriptedCluster, partitionIndex: number, to: number): void {
  const topics = [{ name: "t", partitions: [{ partitionIndex, offset: to }] }];
  const response = begin(cluster.node(1), "DeleteRecords", 1, { topics, timeoutMs: 1000 })();
  expect(response.topics[0]?.partitions[0]?.lowWatermark).toBe(offset(to));
}

function tickUntil(cluster: ScriptedCluster, isDone: () => boolean): void {
  for (let ticks = 0; !isDone(); ticks += 1) {
    expect(ticks).toBeLessThan(2000);
    cluster.tick(50, 50);
  }
}

const compacted = { "cleanup.policy": "compact,delete", "segment.ms": "1" };
const batchByBatch = { ...fastCleaner, "log.cleaner.io.buffer.size": "1" };

test("compaction: a marker that is trimmed during the throttle's wait leaves no open transaction", () => {
  const cluster = startCluster(1, {
    ...batchByBatch,
    "log.cleaner.io.max.bytes.per.second": "100",
  });
  const slot = slotOf(cluster, "t");
  const producer = new TestProducer(cluster, 2);
  expect([producer.produce(), producer.end("commit")]).toEqual([0, 0]);
  cluster.tick(500, 50);
  expect(produceBatch(cluster.node(1), batchOf(["v"]))?.baseOffset).toBe(offset(2));
  const { chunks } = cluster.node(1).node.broker.partitions.cleaner;
  const run = spyOn(chunks.io, "run");
  configure(cluster, compacted);
  // The pass has replayed the transaction's batch, and its marker is next.
  tickUntil(cluster, () => run.mock.calls.some(([task]) => task.kind === "filter"));
  trim(cluster, 0, 2);
  tickUntil(cluster, () => cluster.image.prefixOf(slot).end === 3);

  const restarted = cluster.node(1).powerCut();
  cluster.tick(2000, 50);
  expect(produceBatch(restarted, batchOf(["v"]))?.baseOffset).toBe(offset(3));
  expect(restarted.node.broker.partitions.transactions.lastStableOf(slot)).toBe(4);
});

test("compaction: a trim does not fail a pass that waits for memory", () => {
  const cluster = startCluster(1, {
    ...batchByBatch,
    "log.cleaner.threads": "2",
    "log.cleaner.io.max.bytes.per.second": "5000000",
  });
  const node = cluster.node(1);
  const { budgets, partitions } = node.node.broker;
  budgets.background.capacity = 100_000;
  forbidLoans(budgets.background);
  configure(cluster, { "max.message.bytes": "8000000" });
  const large = batchOf(["v".repeat(5e6)]);
  for (const index of [0, 1])
    for (const batch of [large, batchOf(["v"])])
      expect(produceBatch(node, batch, { index })?.errorCode).toBe(0);
  configure(cluster, compacted);
  const slots = [0, 1].map((index) => slotOf(cluster, "t", index));
  tickUntil(cluster, () => slots.every((slot) => partitions.cleaner.isCleaning(slot)));
  cluster.tick(100, 50);
  for (const index of [0, 1]) trim(cluster, index, 1);
  tickUntil(cluster, () => slots.every((slot) => cluster.image.prefixOf(slot).end === 2));
  expect(partitions.cleaner.stats.failedPasses).toBe(0);
});

/** The key "a" is deleted, and its tombstone has expired. */
function tableWithReplacedLog(): Table {
  const configs = { "cleanup.policy": "compact,delete", "delete.retention.ms": "0" };
  const table = new Table(configs, 1, { kafka: { "log.cleaner.io.buffer.size": "1000" } });
  const { chunks } = table.leader.node.broker.partitions.cleaner;
  // Like a replica that still lacks a chunk, the leader keeps the log that the prefix has replaced.
  spyOn(chunks, "canDropReplaced").mockReturnValue(false);
  for (const batch of ["x=1", "a=1", `b=${"v".repeat(2000)}`, "a", "b=2"]) table.write(batch);
  settle(table);
  expect(table.read()).toBe("0:x 4:b");
  return table;
}

test("compaction: a fetch that a trim has overtaken returns nothing from the replaced log", () => {
  const table = tableWithReplacedLog();
  trim(table.cluster, 0, 1);
  const { reads } = table.leader.node.broker.partitions;
  const read = reads.read.bind(reads);
  // As if the fetch had been validated at offset 0 before the trim.
  spyOn(reads, "read").mockImplementationOnce((parts, ...rest) =>
    read(
      parts.map((part) => ({ ...part, offset: offset(0) })),
      ...rest,
    ),
  );
  expect(fetchPartition(table.leader, 1)?.errorCode).toBe(ErrorCode.OFFSET_OUT_OF_RANGE);
});

test("compaction: a trim during the read of a pass does not bring a deleted key back", () => {
  const table = tableWithReplacedLog();
  const { reads, ticked } = table.leader.node.broker.partitions.cleaner;
  const readOne = reads.readOne.bind(reads);
  let isWaiting = false;
  spyOn(reads, "readOne").mockImplementation(function* (part) {
    for (; part.offset === 0 && table.logStart === 0; yield* ticked.wait()) isWaiting = true;
    return yield* readOne(part);
  });
  table.write("c=1");
  tickUntil(table.cluster, () => isWaiting);
  trim(table.cluster, 0, 1);
  settle(table);
  expect(table.read()).toBe("4:b 5:c");
});
