import { expect, test } from "bun:test";
import { isLevel, runRounds, type Side, warmUpJit } from "./rounds.ts";

test("rounds: sides alternate, and each is prepared before it is measured", async () => {
  const calls: string[] = [];
  const side = (name: string): Side => ({
    name,
    prepare: async (round) => void calls.push(`prepare ${name}${round}`),
    async measure(round) {
      calls.push(`measure ${name}${round}`);
      return { round };
    },
  });
  const runs = await runRounds([side("A"), side("B")], { pairs: 3, gateTries: 0 });
  const order = ["A0", "B0", "B1", "A1", "A2", "B2"];
  expect(calls).toEqual(order.flatMap((name) => [`prepare ${name}`, `measure ${name}`]));
  expect(runs.get("B")).toMatchObject([0, 1, 2].map((round) => ({ figures: { round } })));
});

test.each([
  ["after two warm runs in a row", 1000, 5],
  ["at the time limit", 0, 1],
])("rounds: the warm-up ends %s", async (_, warmUpSeconds, expected) => {
  const shares = [0, 0.01, 0.5, 0.02, 0.01, 0.5];
  let runs = 0;
  const measure = async () => ({ jit_share: shares[runs++] ?? 0 });
  await warmUpJit([{ name: "A", measure }], { warmUpSeconds }, 1000);
  expect(runs).toBe(expected);
});

test.each([
  [[100, 100, 100, 100, 100], false],
  [[200, 300, 400, 500, 500, 500], false],
  [[200, 500, 500, 500, 510, 490], true],
  // One slow run does not end the warm-up.
  [[300, 350, 400, 450, 500, 200], false],
])("rounds: the rates %j are level: %p", (rates, expected) => {
  expect(isLevel(rates)).toBe(expected);
});
