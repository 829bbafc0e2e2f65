import { expect, test } from "bun:test";
import { LastErrors, moveErrors } from "./last_errors.ts";

const jobsWith = (count: number, failureOf: (offset: number) => string) =>
  Array.from({ length: count }, (_, offset) => ({ offset, failure: failureOf(offset) }));
const charsOf = (stored: readonly { text: string }[]) =>
  stored.reduce((sum, { text }) => sum + text.length, 0);

test("last errors: a save has equal errors once, and short ones whole", () => {
  const dead = jobsWith(200, (offset) => (offset < 100 ? "down" : `${offset}`.repeat(300)));
  const stored = new LastErrors().toStored(dead);
  expect(stored[0]).toEqual({ text: "down", offsets: dead.slice(0, 100).map((job) => job.offset) });
  expect(stored).toHaveLength(101);
  expect(charsOf(stored)).toBeWithin(31_000, 32 * 1024 + 1);
});

test("last errors: a save stays bounded however many errors differ", () => {
  const errors = new LastErrors();
  for (const { offset, failure } of jobsWith(2500, (n) => `${n}`.repeat(50)))
    errors.set(offset, failure);
  expect(charsOf(errors.toStored([]))).toBeWithin(4000, 4097);
});

test("last errors: they follow their jobs into another log", () => {
  const moved = moveErrors([{ text: "down", offsets: [3, 4] }], (at) => (at === 3 ? -1 : 1));
  expect(moved).toEqual([{ text: "down", offsets: [1] }]);
});
