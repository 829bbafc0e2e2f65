import { expect, test } from "bun:test";
import { epochRecord, epochContaining, type PartitionEpochs } from "./epochs.ts";

test("epochs: a lookup among many epochs visits few of them", () => {
  // Epoch 2i has the offsets [10i, 10i + 10). Epoch 2000 is unsealed, and 2002 is recovering.
  const records = Array.from({ length: 1001 }, (_, at) => ({
    epoch: 2 * (at + 1),
    start: at < 1000 ? 10 * (at + 1) : -1,
    end: at < 999 ? 10 * (at + 2) : -1,
  }));
  let readCount = 0;
  const epochs = new Proxy(records, {
    get(target, key) {
      readCount += 1;
      return Reflect.get(target, key) as unknown;
    },
  });
  const partition = { epochs } as unknown as PartitionEpochs;
  const found = [0, 2, 3, 2000, 2002, 2004].map((epoch) => epochRecord(partition, epoch)?.start);
  expect(found).toEqual([undefined, 10, undefined, 10_000, -1, undefined] as never);
  const owners = [9, 10, 19, 20, 9999, 20_000].map((at) => epochContaining(partition, at)?.epoch);
  expect(owners).toEqual([undefined, 2, 2, 4, 1998, 2000] as never);
  expect(readCount).toBeLessThan(500);
});
