import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { Backoffs } from "./backoffs.ts";

const steps = fc.array(
  fc.oneof(
    { weight: 3, arbitrary: fc.tuple(fc.constant("add"), fc.nat(2000), fc.nat(300), fc.nat(90)) },
    fc.tuple(fc.constantFrom("wait", "take", "take", "trim", "end", "reload"), fc.nat(200)),
  ),
  { maxLength: 40, size: "max" },
);

test("backoffs: agree with a map of due times, also after a load of the saved pages", async () => {
  const property = fc.property(steps, (all) => {
    let backoffs = Backoffs.load([], 0, 0, 0, 0);
    let now = 0;
    const model = new Map<number, number>();
    const stored = new Map<number, Uint8Array>();
    const offsets = () => [...model.keys()].sort((a, b) => a - b);
    const expectTaken = (taken: readonly { offset: number }[], expected: number[]) => {
      expect(taken.map(({ offset }) => offset)).toEqual(expected);
      for (const offset of expected) model.delete(offset);
    };
    const base = 2 ** 40;
    for (const [kind, value, length = 0, delayMs = 0] of all) {
      if (kind === "add")
        for (let offset = base + value; offset < base + value + 2 * length; offset += 2) {
          expect(backoffs.hasAny(offset, offset + 1)).toBe(model.has(offset));
          if (model.has(offset)) continue;
          model.set(offset, now + 1 + delayMs + (offset % 7));
          const dueAt = model.get(offset) as number;
          backoffs.add({ offset, count: 25, wasAbandoned: true, dueAt, key: [] });
        }
      else if (kind === "wait") backoffs.advance((now += value % 50));
      else if (kind === "take") {
        const due = offsets().filter((offset) => (model.get(offset) as number) <= now);
        expectTaken(backoffs.takeDue(value), due.slice(0, value));
      } else if (kind === "trim") {
        const end = base + 5 * value;
        expectTaken(
          backoffs.takeBelow(end),
          offsets().filter((offset) => offset < end),
        );
      } else if (kind === "end") {
        expect(backoffs.endAll(now)).toBe([...model.values()].filter((at) => at > now).length);
        for (const offset of offsets()) model.set(offset, now);
      } else {
        const pages = Array.from(stored, ([id, bytes]) => ({ id, bytes }));
        const end = base + 2400 - 5 * value;
        backoffs = Backoffs.load(pages, 0, end, now, 1e12 + now);
        for (const offset of offsets()) if (offset >= end) model.delete(offset);
      }
      for (const { id, bytes } of backoffs.takeChanges(now, 1e12 + now))
        if (bytes.byteLength === 0) stored.delete(id);
        else stored.set(id, bytes);
      const timesOf = (pairs: number[][]) =>
        pairs.map(([at, due = 0]) => `${at}@${Math.max(now, due)}`).join();
      expect(timesOf([...backoffs].map(({ offset, dueAt }) => [offset, dueAt]))).toBe(
        timesOf(offsets().map((offset) => [offset, model.get(offset) as number])),
      );
      expect([backoffs.size, backoffs.firstOffset]).toEqual([model.size, offsets()[0] ?? Infinity]);
      const ahead = [...model.values()].filter((at) => at > now);
      expect(backoffs.nextDeadline).toBeLessThanOrEqual(Math.min(...ahead));
      expect(backoffs.nextDeadline).toBeGreaterThan(now);
      expect(stored.size).toBeLessThanOrEqual(2 + model.size / 32);
    }
  });
  await fc.assert(property, { seed: 235, numRuns: 20 });
});

test("backoffs: a page that was saved in the future keeps its remaining time", () => {
  const backoffs = new Backoffs();
  backoffs.add({ offset: 0, count: 1, wasAbandoned: false, dueAt: 60_000, key: [] });
  const pages = backoffs.takeChanges(0, 365 * 86_400_000);
  expect(Backoffs.load(pages, 0, 1, 0, 0).nextDeadline).toBe(60_000);
});
