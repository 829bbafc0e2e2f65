import { expect, spyOn, test } from "bun:test";
import { TransactionIndex } from "./transaction_index.ts";

test("transaction index: ending many transactions in order seldom searches for the oldest", () => {
  const index = new TransactionIndex();
  const count = 2000;
  for (let id = 0; id < count; id += 1) index.recordBatch(id, id, 0);
  const searches = [spyOn(index.open, "values"), spyOn(index.open, "entries")];
  for (let id = 0; id < count; id += 1) {
    expect(index.lastStable(Infinity)).toBe(id);
    index.recordMarker({ producerId: id, isCommit: true } as never, count + 2 * id);
    index.recordBatch(id, count + 2 * id + 1, 0);
  }
  expect(index.lastStable(Infinity)).toBe(count + 1);
  expect(searches.flatMap(({ mock }) => mock.calls).length).toBeLessThan(count / 100);
});
