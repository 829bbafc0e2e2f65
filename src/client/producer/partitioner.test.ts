import { expect, test } from "bun:test";
import { StickyPartitioner } from "./partitioner.ts";

test.each([
  [1_000_000, 16],
  [4096, 4],
])("client: records without a key visit each partition (batches of %d bytes)", (bytes, run) => {
  const sticky = new StickyPartitioner(bytes);
  const pickRun = () => new Set(Array.from({ length: run }, () => sticky.pick([0, 2, 5], 1024)));
  expect([...pickRun(), ...pickRun(), ...pickRun()].sort()).toEqual([0, 2, 5]);
});
