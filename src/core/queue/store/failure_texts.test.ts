import { expect, test } from "bun:test";
import { FailureTexts } from "./failure_texts.ts";

test("failure texts: many different errors are shortened, then left out, and kept again once there is room", () => {
  const texts = new FailureTexts();
  const errorOf = (i: number) => `${i} `.padEnd(200, "x");
  const kept = Array.from({ length: 10_000 }, (_, i) => texts.hold(errorOf(i)));
  expect([...new Set(kept.map(({ length }) => length))]).toEqual([200, 31, 0]);
  expect(texts.chars).toBeLessThan(1024 * 1024 + 100);
  for (const text of kept) texts.release(text);
  expect([texts.chars, texts.hold(errorOf(9999))]).toEqual([0, errorOf(9999)]);
});
