// Producers cannot make a compaction pass take unbounded memory.

import { expect, spyOn, test } from "bun:test";
import { localEndOf } from "../../src/contracts/log/prefix.ts";
import { buildBatch } from "../../src/wire/records.ts";
import { slot, Table } from "./compaction_fixture.ts";
import { produceBatch } from "./data_requests.ts";
import { Tiered } from "./tiered_fixture.ts";
import { slotOf, startCluster, TestProducer } from "./transaction_requests.ts";

const smallMap = { kafka: { "log.cleaner.dedupe.buffer.size": "600" } };
const keys = Array.from({ length: 1500 }, (_, i) => `${i}`);

test.each([false, true])(
  "compaction: a batch with more keys than the map takes several passes (restarts: %p)",
  (restarts) => {
    const table = new Table({ "delete.retention.ms": "0" }, 3, smallMap);
    table.write("1499=old kept=1");
    table.wait();
    table.write([...keys.map((key) => `${key}=1`), ...keys, "0=2"].join(" "));
    const starts = new Set<number>();
    for (let i = 0; i < 100; i += 1) {
      table.wait(100);
      const { dirtyStart } = table.prefix;
      if (restarts && dirtyStart > 2 && !starts.has(dirtyStart)) table.leader.powerCut();
      if (dirtyStart > 2) starts.add(dirtyStart);
    }
    expect([...starts]).toEqual([2 + 1024, 2 + 2048]);
    for (const node of table.cluster.nodes.values()) expect(table.read(node)).toBe("1:kept 3002:0");
  },
);

test("compaction: such a batch is also compacted if it is only in the bucket", () => {
  const log = new Tiered({}, 1, smallMap).create({ "retention.ms": "-1" });
  const record = { key: Buffer.from("a"), value: Buffer.from("1"), timestamp: 0 };
  for (let i = 0; i < 2; i += 1) produceBatch(log.leader, buildBatch(Array(1500).fill(record)));
  log.offload(3000).configure({ "cleanup.policy": "compact" });
  const prefix = log.wait(5000).cluster.image.prefixOf(slot);
  expect([localEndOf(prefix), prefix.dirtyStart, prefix.chunks.length]).toEqual([3000, -1, 1]);
  expect(prefix.chunks[0]?.bytes).toBeLessThan(300);
});

test.each([
  [1, 24_000 - 256],
  [50, 28 * 24_000 - 50 * 256],
])("compaction: %d aborted transactions leave a key map of %d bytes", (count, expected) => {
  const cluster = startCluster(1, { "log.cleaner.backoff.ms": "100" });
  const node = cluster.node(1);
  node.node.broker.budgets.cleaner.capacity = 1_024_000;
  const producer = new TestProducer(cluster, 2);
  for (let i = 0; i < count; i += 1)
    expect([producer.produce(), producer.end("abort")]).toEqual([0, 0]);
  const tasks = spyOn(node.node.broker.partitions.cleaner.chunks.io, "run");
  const operations = [
    { name: "cleanup.policy", operation: "set", value: "compact" },
    { name: "segment.ms", operation: "set", value: "1" },
  ] as const;
  const changes = [{ resource: "topic", name: "t", replace: false, operations }] as const;
  cluster.commit({ kind: "alter-configs", changes, validateOnly: false });
  cluster.tick(1000, 100);
  const begun = tasks.mock.calls.find(([task]) => task.kind === "begin-pass");
  expect(begun).toMatchObject([{ mapBytesMax: expected }]);
  expect(cluster.image.prefixOf(slotOf(cluster, "t")).end).toBe(2 * count);
});
