import { heapSize } from "bun:jsc";
import { expect, mock, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { partitionIndex } from "../../../base/ids.ts";
import { type Transaction, transactionBytes } from "./records.ts";
import { type Operation, TransactionShard } from "./shard.ts";

test("transactions: a rejected partition costs no visit to the others, and an added one its size", () => {
  const admit = mock((_owner: string, _id: string, _bytes: number) => false);
  const memory = { admit, resize() {} } as never;
  const shard = new TransactionShard({ expirationMs: 1, memory, writeMarkers() {} });
  const partition = partitionIndex(1);
  const partitions = new Map(
    Array.from({ length: 100 }, (_, i) => [`t${i}`, new Set([partition])]),
  );
  const producer = { transactionalId: "id", producerId: 1, producerEpoch: 0 } as never;
  const ongoing = { state: "Ongoing", partitions, startedAt: 0, timeoutMs: 1 } as const;
  const value = { ...(producer as Transaction), ...ongoing };
  const operation = { records: [], events: [], wall: 0, now: 0 } as unknown as Operation;
  shard.apply({ id: "id", value });
  shard.finishLoading(operation);
  const added = ["t0", "new", "new"].flatMap((topic) =>
    [1, 2].map((index) => ({ topic, partition: partitionIndex(index) })),
  );

  using visits = spyOn(partitions, Symbol.iterator);
  expect(shard.addPartitions(operation, producer, added)).toBe(ErrorCode.COORDINATOR_NOT_AVAILABLE);
  expect(visits).not.toHaveBeenCalled();

  admit.mockReturnValue(true);
  const next = shard.addPartitions(operation, producer, added) as Transaction;
  expect(admit.mock.lastCall?.[2]).toBe(
    transactionBytes("id", next) - transactionBytes("id", value),
  );
});

test("transactions: an ongoing or prepared transaction keeps no second copy of its id", () => {
  const [count, idChars] = [200, 32_000];
  const kept: string[] = [];
  const keep = (id: string) => void kept.push(id);
  const memory = { admit: () => true, resize: keep, writerOf: () => "" } as never;
  const shard = new TransactionShard({ expirationMs: 1, memory, writeMarkers: keep });
  const heapAfter = (run: (operation: Operation, producer: never) => void): number => {
    for (let i = 0; i < count; i += 1) {
      const transactionalId = Buffer.alloc(idChars, `${i}.`).toString();
      const operation = { records: [], afterCommit: [], wall: 0, now: 0 } as unknown as Operation;
      run(operation, { transactionalId, producerId: 1, producerEpoch: 0 } as never);
      for (const record of operation.records) shard.apply(record);
      for (const then of operation.afterCommit) then();
    }
    Bun.gc(true);
    return heapSize();
  };
  const added = [{ topic: "t", partition: partitionIndex(0) }];
  const idle = heapAfter((...args) => shard.initProducer(...args, 1000, 1 as never));
  const ongoing = heapAfter((...args) => shard.addPartitions(...args, added));
  const prepared = heapAfter((...args) => shard.end(...args, true));
  expect(Math.max(ongoing, prepared) - idle).toBeLessThan((count * idChars) / 4);
  expect(kept).toHaveLength(4 * count);
});
