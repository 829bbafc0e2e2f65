import { expect, test } from "bun:test";
import { Prefetch } from "./prefetch.ts";

function after(concurrency: number, handlerMs: number, fetchMs: number, pollMs = 0): Prefetch {
  const prefetch = new Prefetch(concurrency);
  prefetch.onHandled(handlerMs);
  for (let i = 0; i < 30; i += 1) prefetch.onFetched(fetchMs, pollMs, i * fetchMs);
  return prefetch;
}

test.each([
  [1, 10, 2, 10],
  [1, 200, 2, 0],
  [1, 10, 200, 40],
  [1, 200, 200, 2],
  [100, 200, 200, 200],
  [1, 1500, 200, 1],
  [1, 60_000, 200, 0],
  [100, 1, 200, 500],
])(
  "prefetch: with %d slots, handlers of %d ms and fetches of %d ms, it is %d jobs",
  (concurrency, handlerMs, fetchMs, count) => {
    expect(after(concurrency, handlerMs, fetchMs).count).toBe(count);
  },
);

test.each([
  ["distant", 200, Infinity, 4000],
  ["distant and short of CPU", 200, 2, 1600],
  ["near", 20, Infinity, 500],
])(
  "prefetch: it grows beyond 500 jobs with a worker's real rate (%s)",
  (_, fetchMs, jobsPerMs, count) => {
    const prefetch = new Prefetch(100);
    for (let i = 1; i <= 200; i += 1) {
      const jobCount = Math.min((100 + prefetch.count) / 2, fetchMs * Math.min(10, jobsPerMs));
      for (let job = 0; job < jobCount; job += 1) prefetch.onHandled(10);
      prefetch.onFetched(fetchMs, 0, i * fetchMs);
    }
    expect(prefetch.count).toBeWithin(count, count + 2);
  },
);

test("prefetch: the wait of a long poll is no distance", () => {
  expect(after(1, 200, 25_000, 25_000).count).toBe(0);
});

test("prefetch: a distant worker keeps a job for as long as it has planned to", () => {
  expect(after(1, 1500, 2).waitMsMax).toBe(1000);
  expect(after(1, 1500, 200).waitMsMax).toBeGreaterThan(2500);
});

test("prefetch: it is none until a handler has ended, and after a job has waited for too long", () => {
  const prefetch = after(1, 10, 200);
  prefetch.onLate();
  expect([new Prefetch(10).count, prefetch.count]).toEqual([0, 0]);
});
