import { expect, test } from "bun:test";
import { StickyPartitioner } from "./partitioner.ts";

test("client: records without a key stay on a partition for a batch's worth of bytes", () => {
  const sticky = new StickyPartitioner();
  const all = [0, 1, 2];
  const first = sticky.pick(all);
  for (let i = 0; i < 20; i += 1) expect(sticky.pick(all)).toBe(first);
  sticky.add((first + 1) % 3, 100, 100, all);
  sticky.add(first, 99, 100, all);
  expect(sticky.pick(all)).toBe(first);
  sticky.add(first, 1, 100, all);
  const second = sticky.pick(all);
  expect(second).not.toBe(first);
  sticky.add(second, 99, 100, all);
  expect(sticky.pick(all)).toBe(second);
  expect(sticky.pick([first])).toBe(first);
});
