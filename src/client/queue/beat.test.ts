import { expect, spyOn, test } from "bun:test";
import { msUntilBeat } from "./beat.ts";

test("beat: waits that start at different times end together, and none exceeds the interval", () => {
  using now = spyOn(performance, "now");
  const ends = [5000, 5001.5, 9999.9].map((at) => {
    now.mockReturnValue(at);
    return Math.floor(at) + msUntilBeat(5000);
  });
  expect(ends).toEqual([10_000, 10_000, 10_000]);
});
