// Compaction and uploads replay the producers of a read in bounded steps.

import { expect, spyOn, test } from "bun:test";
import { offset } from "../../../src/base/ids.ts";
import { run, Signal } from "../../../src/base/steps.ts";
import {
  headersPerStepMax,
  replayRuns,
} from "../../../src/core/partition/producers/header_replay.ts";
import { ProducerTable } from "../../../src/core/partition/producers/producers.ts";
import { Table } from "./compaction_fixture.ts";
import { batchOf, produceBatch } from "./data_requests.ts";
import { Tiered } from "./tiered_fixture.ts";

function firstBatchOf(producerId: number): Uint8Array {
  return batchOf(["v"], { producerId, producerEpoch: 0, baseSequence: 0 });
}

test.each(["pass", "upload"])(
  "producer replay: costly producers take several ticks (%s)",
  (job) => {
    const log = job === "pass" ? new Table() : new Tiered().create();
    const { cluster, leader } = log;
    for (let id = 0; id < 20; id += 1) produceBatch(leader, firstBatchOf(id));
    const original = Object.getOwnPropertyDescriptors(ProducerTable.prototype).movedCount;
    // Each new producer costs as much as several thousand do in a full table.
    Object.defineProperty(ProducerTable.prototype, "movedCount", {
      get(this: ProducerTable) {
        return this.count * 1e9;
      },
    });
    const applied = spyOn(ProducerTable.prototype, "recordBatch");
    const counts = Array.from({ length: 200 }, () => {
      applied.mockClear();
      cluster.tick(10, 10);
      return applied.mock.calls.length;
    });
    applied.mockRestore();
    Object.defineProperty(ProducerTable.prototype, "movedCount", original);
    expect(Math.max(...counts)).toBeWithin(1, 3);
    expect(log instanceof Table ? log.prefix.end : log.offsets[2]).toBe(20);
    expect(produceBatch(leader.powerCut(), firstBatchOf(19))?.baseOffset).toBe(offset(19));
  },
);

test("producer replay: the read buffer may be reused during a wait", () => {
  const length = headersPerStepMax + 10;
  const records = Buffer.concat(Array.from({ length }, (_, id) => firstBatchOf(id)));
  const expected = [new Uint8Array(records)];
  const table = new ProducerTable();
  const ticked = new Signal();
  let result: readonly Uint8Array[] = [];
  run(replayRuns(table, [records], 0, ticked), (runs) => (result = runs));
  expect(table.count).toBeLessThan(length);
  records.fill(1);
  ticked.notify();
  expect([table.count, result]).toEqual([length, expected]);
});
