import { expect, test } from "bun:test";
import { run } from "../../base/steps.ts";
import { createSemaphore, reserveInSteps } from "./reservations.ts";

test("semaphore: a release resumes a long queue in round robin, without recursion", () => {
  const semaphore = createSemaphore(1);
  const first = semaphore.reserve("a", 1, () => {});
  const order: string[] = [];
  function* work(owner: string) {
    const reservation = yield* reserveInSteps(semaphore, owner, 1);
    order.push(owner);
    reservation.release();
  }
  for (const owner of [...new Array<string>(20_000).fill("a"), "b"]) run(work(owner), () => {});
  first.release();
  expect([order.indexOf("b"), order.length, semaphore.used]).toEqual([1, 20_001, 0]);
});
