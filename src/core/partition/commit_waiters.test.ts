import { expect, test } from "bun:test";
import { type Offset, offset, slot } from "../../base/ids.ts";
import { CommitWaiters } from "./commit_waiters.ts";

test("commit waiters: run once, by offset and then in arrival order", () => {
  const waiters = new CommitWaiters();
  const events: string[] = [];
  for (const [i, end] of [5, 3, 9, 5, 3].entries())
    waiters.add(offset(end), {
      committed: () => void events.push(`committed ${i}`),
      failed: () => void events.push(`failed ${i}`),
    });
  waiters.commit(offset(5));
  waiters.fail(slot(0));
  expect(events).toEqual([...[1, 4, 0, 3].map((i) => `committed ${i}`), "failed 2"]);
});

test("commit waiters: a new waiter is not compared with each earlier one", () => {
  const waiters = new CommitWaiters();
  let comparisons = 0;
  for (const value of [2, 1]) {
    const end = { valueOf: () => (++comparisons, value) } as unknown as Offset;
    for (let i = 0; i < 1000; i += 1) waiters.add(end, { committed() {}, failed() {} });
  }
  expect(comparisons).toBeLessThan(10 * 2000);
});
