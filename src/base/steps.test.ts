import { expect, test } from "bun:test";
import { run, Signal, type Steps, waitFor } from "./steps.ts";

test("steps: waits that end at once do not grow the stack", () => {
  const signal = new Signal();
  function* count(): Steps<number> {
    let sum = 0;
    yield* signal.wait();
    for (let i = 0; i < 200_000; i += 1) sum += yield* waitFor<number>((done) => done(1));
    return sum;
  }
  const results: number[] = [];
  run(count(), (sum) => results.push(sum));
  expect(results).toEqual([]);
  signal.notify();
  expect(results).toEqual([200_000]);
});
