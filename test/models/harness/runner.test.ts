import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { runSeed } from "./runner.ts";
import { Sequence } from "./sequence.ts";
import type { OpenDifference, Step, Subject } from "./subject.ts";

interface Register {
  value: number;
}

const write = (value: number, stored = value): Step<Register, Register> => ({
  text: `write ${value}`,
  run: async (system) => void (system.value = stored),
  apply: (state) => void (state.value = value),
});

/** A register that stores 0 instead of 3. */
const subject: Subject<Register, Register> = {
  initialState: () => ({ value: 0 }),
  setUp: async () => ({ value: 0 }),
  steps: fc.nat(3).map((value) => write(value, value % 3)),
  stepsMax: 30,
  views: [{ name: "value", read: async ({ value }) => value, expected: ({ value }) => value }],
  openDifferences: [],
};

function sequenceWith(...openDifferences: OpenDifference<Register>[]) {
  return new Sequence(subject, { value: 0 }, { openDifferences, lagMsMax: 0 });
}

test("models: concurrent steps may take effect in either order, and in no other way", async () => {
  const sequence = sequenceWith();
  await sequence.run([write(1), write(2)]);
  await sequence.run([write(1), write(2, 1)]);
  await expect(sequence.run([write(1), write(2, 7)])).rejects.toThrow("3. write 1  ||  write 2");
});

test("models: a step's result is compared", async () => {
  const step = { ...write(1), run: () => Promise.reject(new Error("no disk")) };
  await expect(sequenceWith().run([step])).rejects.toThrow(/result differs.*no disk/s);
});

test("models: an open difference excuses only what it matches, and ends the sequence", async () => {
  const entry: OpenDifference<Register> = {
    name: "three",
    fault: "3 is stored as 0",
    matches: ({ expected, actual }) => expected === 3 && actual === 0,
  };
  const sequence = sequenceWith(entry);
  await sequence.run([write(3, 0)]);
  expect([...sequence.met]).toEqual(["three"]);
  expect(sequence.isEnabled([write(1)])).toBe(false);
  await expect(sequenceWith(entry).run([write(2, 0)])).rejects.toThrow("value differs");
});

test("[system] models: a failure shrinks to its script", async () => {
  const { script, failure } = await runSeed({ ...subject, stepsMax: 6 }, 2, { shrinkMs: 100_000 });
  expect(script.length).toBeGreaterThan(1);
  expect(failure).toBe("  1. write 3\nvalue differs\n  model:   3\n  product: 0");
}, 120_000);
