import { expect, test } from "bun:test";
import { MemoryWatch } from "./memory_watch.ts";

/** Sizes are in units of `unitBytes`, and the limit is 1,000 of them. */
function watchOf(unitBytes: number) {
  const state = { rss: 0, blocks: 1, garbage: 0, freedPerSleep: 0, sleptMs: 0, now: 0 };
  const remedies: string[] = [];
  const watch = new MemoryWatch(
    1000 * unitBytes,
    {
      collect(isFull) {
        remedies.push(`${isFull ? "full" : "young"} at ${state.rss}`);
        state.rss -= state.garbage;
      },
      sleep(ms) {
        state.sleptMs += ms;
        state.rss -= state.freedPerSleep;
      },
      shed: (keptFraction) => remedies.push(`shed to ${keptFraction}`),
    },
    () => state.rss * unitBytes,
    () => state.blocks * unitBytes,
  );
  /** Returns the remedies for these samples. */
  const sample = (sizes: readonly number[], stepMs = 1000): string[] => {
    for (state.rss of sizes) watch.tick((state.now += stepMs));
    return remedies.splice(0);
  };
  return { state, sample };
}

test("memory watch: each remedy needs both a high RSS and growth since the last one", () => {
  const { state, sample } = watchOf(10e6);
  expect(sample([100, 590, 610, 620, 640, 670, 670, 300, 610, 810])).toEqual([
    "young at 610",
    "young at 670",
    "young at 610",
    "full at 810",
  ]);
  state.garbage = 60;
  expect(sample([900, 930, 980])).toEqual([
    "full at 900",
    "full at 930",
    "shed to 0.5",
    "full at 980",
    "shed to 0.125",
  ]);
  expect(state.sleptMs).toBe(0);
});

test.each([
  [512e3, ["full at 680"]],
  [10e6, []],
])("memory watch: a growing heap is collected early only at a low limit (%d)", (unit, expected) => {
  const { state, sample } = watchOf(unit);
  expect(sample([650, 675])).toEqual(["young at 650"]);
  state.blocks += 25;
  expect(sample([680])).toEqual(expected);
});

test("memory watch: close to the limit, the thread pauses until memory is free, but not always", () => {
  const { state, sample } = watchOf(512e3);
  state.freedPerSleep = 5;
  sample([845]);
  expect([state.sleptMs, state.rss]).toEqual([15, 830]);
  Object.assign(state, { freedPerSleep: 0, sleptMs: 0 });
  const sizes = Array.from({ length: 60 }, (_, i) => (i % 2 === 0 ? 840 : 865));
  expect(sample(sizes, 100).filter((remedy) => remedy === "full at 865")).toHaveLength(30);
  expect(state.sleptMs).toBe(6000 / 5);
});
