// A new leader knows the producers whose batches were deleted (ADR 14).

import { describe, expect, spyOn, test } from "bun:test";
import { ErrorCode } from "../../src/base/error_code.ts";
import { slot } from "../../src/base/ids.ts";
import { copysetStrategies } from "../../src/contracts/log/copyset.ts";
import { HeaderReplay } from "../../src/core/partition/producers/header_replay.ts";
import { ProducerTable } from "../../src/core/partition/producers/producers.ts";
import { producerSnapshotDelayMs, trimSnapshotWaitMsMax } from "../../src/limits/limits.ts";
import type { ScriptedNode } from "../sim/scripted.ts";
import { batchOf, expire, produceBatch, withTopic } from "./data_requests.ts";
import { OperatedCluster } from "./operations_fixture.ts";

const gap = -ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER;

/** Returns the offset or the negated error code of each batch. */
function produce(node: ScriptedNode, ...sequences: number[]): number[] {
  return sequences.map((baseSequence) => {
    const batch = batchOf(["a"], { producerId: 7, producerEpoch: 0, baseSequence });
    const result = produceBatch(node, batch);
    return result?.errorCode === 0 ? result.baseOffset : -Number(result?.errorCode);
  });
}

const trims = {
  DeleteRecords(node: ScriptedNode, offset: number): void {
    const topics = [{ name: "t", partitions: [{ partitionIndex: 0, offset }] }];
    node.request("DeleteRecords", 1, { topics, timeoutMs: 1000 });
  },
  retention(node: ScriptedNode, offset: number): void {
    expire(node, slot(0), offset);
    node.runUntilIdle();
  },
};

/** A snapshot has the first of three batches. */
function withOldSnapshot(): ScriptedNode {
  const node = withTopic();
  produce(node, 0);
  node.tick(producerSnapshotDelayMs);
  produce(node, 1, 2);
  return node;
}

describe.each(Object.entries(trims))("producer state after %s", (_, trim) => {
  test.each([...copysetStrategies])("survives a failover (%s)", (strategy) => {
    const cluster = new OperatedCluster(5, { strategy });
    cluster.createTopic("t", 1);
    cluster.runUntilIdle();
    produce(cluster.leader(), 0, 1, 2);
    trim(cluster.leader(), 3);
    const { id } = cluster.leader().machine;
    cluster.kill(id);
    cluster.fence(id);
    cluster.tick(500, 50);
    expect<number>(cluster.image.logStartOf(slot(0))).toBe(3);
    expect(produce(cluster.leader(), 2, 4, 3)).toEqual([2, gap, 3]);
  });

  test("survives a power cut, also if it was not loaded before", () => {
    const node = withOldSnapshot().powerCut();
    produceBatch(node, batchOf(["plain"]));
    trim(node, 3);
    for (let i = 0; i < 3; i += 1) node.tick(10);
    expect<number>(node.image.logStartOf(slot(0))).toBe(3);
    expect(produce(node.powerCut(), 2, 4, 3)).toEqual([2, gap, 4]);
  });

  test("on a full disk allows one gap, also after further snapshots", () => {
    let node = withOldSnapshot();
    node.post({ kind: "disk-state", isWritable: false });
    node.runUntilIdle();
    trim(node, 3);
    expect<number>(node.image.logStartOf(slot(0))).toBe(3);
    node = node.powerCut();
    expect(produce(node, 0)).toEqual([0]);
    node.tick(producerSnapshotDelayMs);
    node.store.syncAll();
    expect(produce(node.powerCut(), 3, 5, 4)).toEqual([3, gap, 4]);
  });

  test("delays the trim for a limited time", () => {
    const node = withOldSnapshot();
    spyOn(node, "appendProducerSnapshot").mockReturnValue(false);
    trim(node, 3);
    const starts = [trimSnapshotWaitMsMax - 1, 1].map((ms): number => {
      node.tick(ms);
      return node.image.logStartOf(slot(0));
    });
    expect(starts).toEqual([0, 3]);
  });
});

test("producer state: a chunk's state gets the deleted batches from the snapshot", () => {
  const [snapshot, chunk] = [new ProducerTable(), new ProducerTable()];
  snapshot.recordBatch(7, 0, 0, 1, 0, 0, 0);
  snapshot.recordBatch(8, 0, 0, 1, 1, 0, 0);
  chunk.recordBatch(7, 0, 1, 1, 2, 0, 0);
  const { table, skippedTo } = new HeaderReplay(snapshot, 2).continueFrom(chunk, 3, 2);
  const kindsOf = (id: number) => [0, 1, 2].map((each) => table.validate(id, 0, each, 1).kind);
  expect([skippedTo, kindsOf(7), kindsOf(8)]).toEqual([
    0,
    ["duplicate", "duplicate", "append"],
    ["duplicate", "append", "out-of-order"],
  ]);
});

test("producer state: a marker after skipped offsets makes the next transaction start at 0", () => {
  const table = new ProducerTable();
  const marker = { producerId: 7, producerEpoch: 1, coordinatorEpoch: 0, isCommit: true };
  table.recordMarker(marker, 0, 150, 150);
  table.markSkipped(5, 100);
  expect(table.validate(7, 1, 3, 1, true).kind).toBe("append");
  table.recordMarker({ ...marker, producerEpoch: 2 }, 5, 200, 200);
  const loaded = ProducerTable.fromSnapshot(table.snapshot(true), 6);
  expect(loaded?.validate(7, 2, 1, 1, true).kind).toBe("out-of-order");
});

test("producer state: a snapshot for an older version enforces no sequence from before skipped offsets", () => {
  const table = new ProducerTable();
  table.recordBatch(7, 0, 0, 1, 0, 0, 0);
  table.recordBatch(8, 0, 0, 1, 5, 0, 0);
  table.markSkipped(5, 0);
  const loaded = ProducerTable.fromSnapshot(table.snapshot(), 6);
  expect([7, 8].map((id) => loaded?.validate(id, 0, 3, 1).kind)).toEqual([
    "append",
    "out-of-order",
  ]);
});
