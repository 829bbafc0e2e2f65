import { expect, test } from "bun:test";
import { EpochStarts, type EpochStart } from "./epoch_starts.ts";
import {
  epochRecord,
  epochContaining,
  type PartitionEpochs,
  epochAfter,
  listEpochs,
  packEpochs,
  type EpochRecord,
} from "./epochs.ts";

test("epochs: many epochs form few ranges, and each can be looked up", () => {
  // Epoch 2i has the offsets [10i, 10i + 10). Epoch 2000 is unsealed, and 2002 is recovering.
  const records = Array.from({ length: 1001 }, (_, at) => ({
    epoch: 2 * (at + 1),
    leader: 1,
    placement: { table: { id: 1 } },
    lossPossible: at === 500,
    start: at < 1000 ? 10 * (at + 1) : -1,
    end: at < 999 ? 10 * (at + 2) : -1,
  }));
  const partition = packEpochs(records as EpochRecord[]) as PartitionEpochs;
  const found = [0, 2, 3, 2000, 2002, 2004].map((epoch) => epochRecord(partition, epoch)?.start);
  expect(found).toEqual([undefined, 10, undefined, 10_000, -1, undefined] as never);
  const owners = [9, 10, 19, 20, 9999, 20_000].map((at) => epochContaining(partition, at)?.epoch);
  expect(owners).toEqual([undefined, 2, 2, 4, 1998, 2000] as never);
  const next = [0, 2, 3, 1998, 2000].map((epoch) => epochAfter(partition, epoch)?.epoch);
  expect(next).toEqual([2, 4, 4, 2000, undefined] as never);
  expect(partition.ranges.map(({ epoch }) => epoch)).toEqual([
    1000, 1002, 1998, 2000, 2002,
  ] as never);
  expect(listEpochs(partition)).toMatchObject(records);
});

test("epochs: versions of the starts that share an array do not change each other", () => {
  const row = (epoch: number) => ({ epoch, leader: 1, start: 2 ** 32 - 50 + epoch }) as EpochStart;
  let starts = EpochStarts.empty;
  for (let epoch = 1; epoch <= 100; epoch += 1) {
    const next = starts.with(row(epoch));
    const fork = starts.with(row(epoch + 1));
    const last = [next, fork].map((each) => each.withoutFirst(epoch - 1).startAt(0));
    expect(last).toEqual([row(epoch).start, row(epoch + 1).start]);
    expect(starts.countUpTo(epoch)).toBe(epoch - 1);
    starts = next;
  }
});
