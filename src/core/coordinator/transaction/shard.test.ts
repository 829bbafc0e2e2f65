import { expect, mock, spyOn, test } from "bun:test";
import { ErrorCode } from "../../../base/error_code.ts";
import { partitionIndex } from "../../../base/ids.ts";
import { transactionBytesMax } from "../../../limits/limits.ts";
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
  const operation = { records: [], events: [], wall: 0, time: 0, now: 0 } as unknown as Operation;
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

test("transactions: the rejection of a transaction that is too large is logged once per second", () => {
  const memory = { admit: () => true, resize() {} } as never;
  const shard = new TransactionShard({ expirationMs: 1, memory, writeMarkers() {} });
  const producer = { transactionalId: "id", producerId: 1, producerEpoch: 0 } as never;
  const value: Transaction = {
    ...(producer as Transaction),
    state: "Empty",
    partitions: new Map(),
  };
  shard.apply({ id: "id", value });
  const added = [{ topic: "t".repeat(transactionBytesMax), partition: partitionIndex(0) }];
  const eventCounts = [0, 999, 1000].map((now) => {
    const operation = { records: [], events: [], wall: 0, now } as unknown as Operation;
    expect(shard.addPartitions(operation, producer, added)).toBe(ErrorCode.POLICY_VIOLATION);
    return operation.events.length;
  });
  expect(eventCounts).toEqual([1, 0, 1]);
});
