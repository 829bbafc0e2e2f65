import { expect, test } from "bun:test";
import { toRegisteredPosition } from "./ids.ts";

test("ids: registered positions are safe integers in log order, and small ones are unchanged", () => {
  const knee = 2 ** 53 - 2 ** 46;
  const positions = [0, 4104, knee, knee + 4096, 2 ** 53, 2 ** 53 + 4096, 2 ** 57, 2 ** 57 + 4096];
  const registered = positions.map(toRegisteredPosition);
  expect(registered.slice(0, 3)).toEqual([0, 4104, knee]);
  expect([...new Set(registered)].sort((a, b) => a - b)).toEqual(registered);
  expect(toRegisteredPosition(2 ** 58 - 2 ** 39)).toBeLessThan(2 ** 53);
});
