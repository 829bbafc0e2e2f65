import { expect, test } from "bun:test";
import { Ticker, tickMs } from "./ticker.ts";

/** Creates a ticker that records the scheduled interval of each tick. */
function recordingTicker(busy: () => boolean) {
  const intervals: number[] = [];
  let isDone: () => boolean = () => false;
  let done: () => void = () => {};
  const ticker = new Ticker((_now, intervalMs) => {
    intervals.push(intervalMs);
    if (isDone()) done();
  }, busy);
  const until = (condition: () => boolean): Promise<void> =>
    new Promise((resolve) => {
      isDone = condition;
      done = resolve;
    });
  return { ticker, intervals, until };
}

test("server: an idle ticker slows down, and new work triggers an immediate tick", async () => {
  const { ticker, intervals, until } = recordingTicker(() => false);
  ticker.start();
  expect(intervals).toEqual([tickMs]);
  await until(() => intervals.at(-1) === 100);
  expect(intervals.slice(1)).toEqual([...[10, 20, 40, 80].flatMap((ms) => Array(7).fill(ms)), 100]);
  const before = intervals.length;
  ticker.touch();
  expect(intervals).toHaveLength(before + 1);
  await until(() => intervals.length === before + 2);
  expect(intervals.slice(before)).toEqual([100, tickMs]);
  ticker.stop();
});

test("server: background work keeps or restores the fast tick rate", async () => {
  let busy = true;
  const { ticker, intervals, until } = recordingTicker(() => busy);
  ticker.start();
  await until(() => intervals.length > 20);
  expect(new Set(intervals)).toEqual(new Set([tickMs]));
  busy = false;
  await until(() => (intervals.at(-1) ?? 0) > tickMs);
  busy = true;
  await until(() => intervals.at(-1) === tickMs);
  ticker.stop();
});
