import { heapStats } from "bun:jsc";
import { expect, spyOn, test } from "bun:test";
import embedded from "#native" with { type: "file" };
import { partitionIndex } from "../../base/ids.ts";
import { createBudgets } from "../../limits/memory_plan.ts";
import { library } from "../../storage/storage.ts";
import { BatchBuilder } from "../../wire/records.ts";
import { ProduceResults, RecordBatcher } from "./record_batcher.ts";
import { Session } from "./session.ts";

library(embedded);

function liveBytes(): number {
  Bun.gc(true);
  return heapStats().extraMemorySize;
}

test("gateway: a batch that waits for its append holds one copy of its records", async () => {
  const pending: unknown[] = [];
  const router = {
    produce: (_: unknown, request: unknown) => new Promise((done) => pending.push(request, done)),
  };
  const gateway = {
    budgets: createBudgets({}),
    quotas: { throttleMs: () => 0 },
    nextRoundRobin: () => 0,
    admit(_: string, _bytes: number, run: (router: unknown) => unknown) {
      return run(router);
    },
  };
  const session = new Session(gateway as never, { principal: "User:a", clientAddress: "" });
  const batcher = new RecordBatcher(session, { slots: [0], maxMessageBytes: 1e6 } as never, -1);
  const record = { key: null, value: new Uint8Array(270_000), timestamp: 0 };
  const before = liveBytes();
  for (let i = 0; i < 100; i += 1) {
    const results = new ProduceResults();
    batcher.add(record, partitionIndex(0), results, []);
    batcher.flush(results, []);
  }
  await new Promise(setImmediate);
  expect((liveBytes() - before) / (100 * record.value.length)).toBeLessThan(1.3);
  expect(pending).toHaveLength(200);
});

test("gateway: a large record leaves no copy for the collector", () => {
  const session = {
    gateway: { nextRoundRobin: () => 0 },
    produce: () => new Promise(() => {}),
  };
  const batcher = new RecordBatcher(
    session as never,
    { slots: [0], maxMessageBytes: 1e7 } as never,
    -1,
  );
  using finish = spyOn(BatchBuilder.prototype, "finish");
  const results = new ProduceResults();
  batcher.add(
    { key: null, value: new Uint8Array(8e6), timestamp: 0 },
    partitionIndex(0),
    results,
    [],
  );
  batcher.flush(results, []);
  expect(finish.mock.results[0]?.value).toHaveLength(0);
  expect(finish.mock.contexts[0]).toHaveProperty("bytes.length", 0);
});
