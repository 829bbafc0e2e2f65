import { expect, test } from "bun:test";
import { Budget } from "../../base/budget.ts";
import { AbandonedRequests } from "./abandoned_requests.ts";

test("abandoned requests: stay charged until the response or the deadline", () => {
  const pool = new Budget(1000);
  const abandoned = new AbandonedRequests(pool);
  abandoned.hold(1, "flood", 200, 0);
  abandoned.hold(2, "flood", 200, 10_000);
  expect([pool.used, abandoned.isFull("flood"), abandoned.isFull("other")]).toEqual([
    400,
    true,
    false,
  ]);
  abandoned.sweep(30_000);
  expect([pool.used, abandoned.isFull("flood")]).toEqual([200, false]);
  for (const connection of [1, 2, 3]) abandoned.release(connection);
  expect(pool.used).toBe(0);
});
