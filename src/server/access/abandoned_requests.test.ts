import { expect, test } from "bun:test";
import { Budget } from "../../limits/budget.ts";
import { AbandonedRequests } from "./abandoned_requests.ts";

test("abandoned requests: stay charged until the response or the deadline", () => {
  const pool = new Budget(100_000);
  const abandoned = new AbandonedRequests(pool);
  abandoned.hold(1, "flood", 20_000, 0);
  abandoned.hold(2, "flood", 20_000, 10_000);
  expect([pool.used, abandoned.isFull("flood", 20_000), abandoned.isFull("other", 20_000)]).toEqual(
    [40_000, true, false],
  );
  abandoned.sweep(30_000);
  expect([pool.used, abandoned.isFull("flood", 20_000)]).toEqual([20_000, false]);
  for (const connection of [1, 2, 3]) abandoned.release(connection);
  expect(pool.used).toBe(0);
});

test("abandoned requests: small ones have shares of their own", () => {
  const pool = new Budget(1_000_000);
  const abandoned = new AbandonedRequests(pool);
  abandoned.hold(0, "other", 500_000, 0);
  for (let i = 1; i <= 300; i += 1) abandoned.hold(i, "flood", 10, 0);
  abandoned.hold(301, "other", 10, 0);
  const isFull = () => ["flood", "other"].map((owner) => abandoned.isFull(owner, 10));
  expect([pool.used, ...isFull()]).toEqual([500_000, true, false]);
  abandoned.sweep(30_000);
  expect([pool.used, ...isFull()]).toEqual([0, false, false]);
});
