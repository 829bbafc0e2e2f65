import { expect, test } from "bun:test";
import type { SocketStatistics } from "../../storage/storage.ts";
import { Congestion } from "./congestion.ts";

const calm: SocketStatistics = {
  roundTripMs: 2,
  roundTripDeviationMs: 1,
  roundTripMsMin: 2,
  ackedBytes: 100_000,
  sentSegments: 100,
  retransmittedSegments: 0,
  overtakingSegments: 0,
  unsentBytes: 0,
  unackedBytes: 0,
  busyMs: 0,
};

test.each<[string, Partial<SocketStatistics>, boolean]>([
  ["a queue", { roundTripMs: 90 }, true],
  ["a queue that has just filled", { roundTripMs: 24, roundTripDeviationMs: 38 }, true],
  ["heavy losses", { retransmittedSegments: 15 }, true],
  ["delayed acknowledgments", { roundTripMs: 42 }, false],
  [
    "a distance with 1% loss",
    { roundTripMs: 70, roundTripMsMin: 65, retransmittedSegments: 1 },
    false,
  ],
  ["one loss in a few segments", { sentSegments: 5, retransmittedSegments: 1 }, false],
])("congestion: whether a path is full (%s)", (_, change, isFull) => {
  expect(new Congestion().observe({ ...calm, ...change }, 0)).toBe(isFull);
});

test("congestion: the retransmissions on a blocked path do not make it full", () => {
  const congestion = new Congestion();
  congestion.observe(calm, 0);
  const blocked = { ...calm, sentSegments: 200, retransmittedSegments: 50 };
  expect(congestion.observe(blocked, 1000)).toBe(false);
});

test("congestion: a path stays full for ten seconds after its last delivery", () => {
  const congestion = new Congestion();
  const queued = { ...calm, roundTripMs: 90 };
  expect([0, 9999, 10_000].map((now) => congestion.observe(queued, now))).toEqual([
    true,
    true,
    false,
  ]);
});
