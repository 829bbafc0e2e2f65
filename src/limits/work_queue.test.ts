import { expect, test } from "bun:test";
import { type Job, WorkQueue, workPerTick } from "./work_queue.ts";

function* endless(): Job {
  for (;;) yield 1000;
}

test("work queue: tasks beyond the allowance wait, in round robin, until their scope is canceled", () => {
  const work = new WorkQueue();
  const order: string[] = [];
  for (const scope of [1, 2, 3, 4])
    work.run("a", scope, workPerTick, () => order.push(`a${scope}`));
  work.run("b", 5, workPerTick, () => order.push("b"));
  work.run("b", 5, 1, () => order.push("small"));
  work.cancel(3);
  expect(order).toEqual(["a1", "small"]);
  work.tick();
  expect(order).toHaveLength(3);
  for (let i = 0; i < 2; i += 1) work.tick();
  expect([order, work.isBusy]).toEqual([["a1", "small", "a2", "b", "a4"], false]);
});

test("work queue: endless jobs delay neither another owner's job nor their owner's tasks", () => {
  const work = new WorkQueue();
  const done: string[] = [];
  function* short(): Job {
    yield 1000;
    done.push("job");
  }
  for (let i = 0; i < 100; i += 1) work.runJob("a", 1, endless());
  work.deferJob("b", 2, short());
  work.defer("a", 1, 1000, () => done.push("task"));
  work.tick();
  expect([done, work.hasJobs("a"), work.hasJobs("b")]).toEqual([["job", "task"], true, false]);
  work.cancel(1);
  expect(work.isBusy).toBe(false);
});

test("work queue: deferred work can be canceled, also by itself", () => {
  const work = new WorkQueue();
  let count = 0;
  function* job(): Job {
    for (;;) {
      count += 1;
      cancel();
      yield 1;
    }
  }
  const cancel = work.deferJob("a", 1, job());
  work.defer("a", 1, 1, () => (count += 10))();
  work.tick();
  expect([count, work.isBusy]).toEqual([1, false]);
});
