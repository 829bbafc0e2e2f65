import { expect, test } from "bun:test";
import { setImmediate as endTurn } from "node:timers/promises";
import { GroupStarter, heavyAppendsMin } from "./group_starter.ts";

/** Runs one turn for each count of appends. Returns how many waited in each, and the writes started. */
async function run(counts: readonly number[]) {
  let starts = 0;
  const groups = new GroupStarter({ startWrite: () => void (starts += 1) });
  const waiting: number[] = [];
  for (const count of counts) {
    waiting.push(Array.from({ length: count }, () => groups.onAppend()).filter(Boolean).length);
    await endTurn();
    groups.onPoll();
  }
  return { waiting, starts };
}

test("group starter: a light load never waits for the end of the turn", async () => {
  expect(await run([1, 1, 5, 5, 5, 1])).toEqual({ waiting: [0, 0, 0, 0, 0, 0], starts: 0 });
});

test("group starter: a heavy load starts one write per turn, and a later lone write does not wait", async () => {
  expect(await run([100, 100, 100, 0, 1])).toEqual({
    waiting: [101 - heavyAppendsMin, 100, 100, 0, 0],
    starts: 3,
  });
});
