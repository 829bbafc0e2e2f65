import { expect, spyOn, test } from "bun:test";
import { shareLocksMax } from "../../../../limits/limits.ts";
import { RecordState } from "../../../../contracts/log/share.ts";
import { buildBatch } from "../../../../wire/records.ts";
import { Delivery } from "../selector.ts";
import { OffsetSelector } from "./offset_selector.ts";
import { acquireRead } from "./acquisition.ts";

const rules = {
  lockMs: 100,
  deliveryLimit: 5,
  locksMax: 2000,
  backoffMs: 0,
  backoffMsMax: 0,
  deadLetterTopic: "",
  isDeclared: false,
};

/** Every second one of the first `count` records has been put back. Returns the acquired ranges. */
function acquire(count: number, from: number) {
  const runs = Array.from({ length: count }, (_, i) => ({
    length: 1,
    state: i % 2 === 0 ? RecordState.available : RecordState.finished,
    count: 0,
  }));
  const state = new OffsetSelector(
    { startOffset: 0, runs, deadCount: 0, deletedCount: 0 },
    rules,
    0,
  );
  const records = buildBatch([{ key: null, value: null, timestamp: 0 }]);
  new DataView(records.buffer, records.byteOffset).setBigInt64(0, BigInt(from));
  const read = { records, from, to: Infinity, aborted: [], isForOthers: () => false };
  return acquireRead(state, read, new Delivery("a", 1, true), rules, 0)?.ranges ?? [];
}

test("acquisition: a fragmented partition delivers its lowest available records first", () => {
  expect(acquire(100, 100)).toHaveLength(1);
  expect(acquire(shareLocksMax, shareLocksMax)).toEqual([]);
  expect(acquire(shareLocksMax, 0)).toHaveLength(1);
});

test("acquisition: a run of aborted batches is finished in one change", () => {
  const state = new OffsetSelector(
    { startOffset: 0, runs: [], deadCount: 0, deletedCount: 0 },
    rules,
    0,
  );
  const batches = Array.from({ length: 100 }, (_, at) => {
    const producer = { producerId: 7, producerEpoch: 0, baseSequence: 0, attributes: 16 };
    const batch = buildBatch([{ key: null, value: null, timestamp: 0 }], at === 50 ? {} : producer);
    new DataView(batch.buffer, batch.byteOffset).setBigInt64(0, BigInt(at));
    return batch;
  });
  const aborted = [{ producerId: 7, firstOffset: 0, lastOffset: 100 }];
  const read = {
    records: Buffer.concat(batches),
    from: 0,
    to: Infinity,
    aborted,
    isForOthers: () => false,
  };
  const skips = spyOn(state, "skip");
  const ranges = acquireRead(state, read, new Delivery("a", 9, true), rules, 0)?.ranges;
  expect(ranges).toEqual([
    {
      firstOffset: 50,
      lastOffset: 50,
      deliveryCount: 1,
      wasAbandoned: false,
      isProvisional: false,
    },
  ]);
  expect(skips.mock.calls).toEqual([
    [0, 50],
    [51, 100],
  ]);
});

test("acquisition: repeated releases halve the batch, not what remains of it", () => {
  const limited = { ...rules, deliveryLimit: 7 };
  const state = new OffsetSelector(
    { startOffset: 0, runs: [], deadCount: 0, deletedCount: 0 },
    limited,
    0,
  );
  const records = buildBatch(
    Array.from({ length: 16 }, () => ({ key: null, value: null, timestamp: 0 })),
  );
  const counts = [];
  while (state.startOffset < 16) {
    const read = {
      records,
      from: state.startOffset,
      to: Infinity,
      aborted: [],
      isForOthers: () => false,
    };
    const delivery = new Delivery("a", 16, false);
    acquireRead(state, read, delivery, limited, 0);
    counts.push(delivery.count);
    state.releaseAll(new Set("a"), limited, 0);
  }
  const half = [8, 4, 1, 1, 1, 1, 4, 1, 1, 1, 1];
  expect(counts).toEqual([16, 16, 16, 16, ...half, ...half]);
});
