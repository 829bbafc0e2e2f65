import { expect, test } from "bun:test";
import { GroupTracker } from "./group_tracker.ts";

/** Samples one partition every 5 s, and describes it at the last sample. */
function track(
  seconds: number,
  at: (seconds: number) => {
    offset: number;
    end: number | undefined;
    epoch?: number;
    memberCount?: number;
  },
) {
  const tracker = new GroupTracker();
  for (let s = 0; s <= seconds; s += 5) {
    const { epoch = 1, memberCount = 1, ...offsets } = at(s);
    const sample = { topic: "t", partition: 0, ...offsets };
    tracker.add({ epoch, memberCount, committedAt: offsets.offset, offsets: [sample] }, 1000 * s);
  }
  const { partitions, ...group } = tracker.describe(1000 * seconds, at(seconds).epoch ?? 1);
  return { ...group, ...partitions[0] };
}

test("server: a group that keeps up has a short delay, and its history is bounded", () => {
  const progress = track(3600, (s) => ({ offset: 100 * s, end: 100 * s + 300 }));
  expect(progress).toMatchObject({ stalledMs: 0, delayMs: 5000, commitIntervalMs: 5000 });
  expect([progress.produceRate, progress.consumeRate]).toEqual([
    expect.closeTo(100),
    expect.closeTo(100),
  ]);
  expect([progress.history.length, progress.history[0]]).toEqual([
    121,
    { ageMs: 600_000, lag: 300 },
  ]);
});

test("server: the delay of a slow group grows, although it keeps committing", () => {
  const { stalledMs, delayMs } = track(600, (s) => ({ offset: 50 * s, end: 100 * s }));
  expect(stalledMs).toBe(0);
  expect(delayMs).toBeGreaterThan(100_000);
});

test("server: a stall starts with unread records, and excludes outages and the time before a rebalance", () => {
  const idle = (s: number) => ({ offset: 10, end: s < 100 ? 10 : 20 });
  expect(track(200, idle)).toMatchObject({ stalledMs: 100_000, delayMs: 100_000 });
  expect(track(200, (s) => ({ ...idle(s), epoch: s < 180 ? 1 : 2 }))).toMatchObject({
    stalledMs: 20_000,
    delayMs: 100_000,
    rebalanceAgesMs: [20_000],
  });
  const outage = track(200, (s) => (s === 150 ? { offset: 10, end: undefined } : idle(s)));
  expect([outage.stalledMs, outage.history.length]).toEqual([95_000, 40]);
});

test("server: the commit interval is learned, but not from a single long stall", () => {
  const every = (interval: number) => (s: number) => ({ offset: s - (s % interval), end: s + 1 });
  expect(track(500, every(120)).commitIntervalMs).toBe(120_000);
  const stalledOnce = (s: number) => every(s < 100 || s >= 400 ? 5 : 1000)(s);
  expect(track(400, stalledOnce).commitIntervalMs).toBe(5000);
});

test("server: repeated commits without members are a standalone consumer, and one is a reset", () => {
  const commits = (count: number) => (s: number) => ({
    offset: Math.min(s, 5 * count),
    end: 100,
    memberCount: 0,
  });
  expect([1, 2].map((count) => track(30, commits(count)).isStandalone)).toEqual([false, true]);
});
