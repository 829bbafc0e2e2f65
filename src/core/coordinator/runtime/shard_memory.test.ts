import { expect, test } from "bun:test";
import { Budget } from "../../../base/budget.ts";
import { fitsInString, stringBytesMax } from "../../../base/limits.ts";
import { ShardMemory } from "./shard_memory.ts";

test("coordinator: the owner of an inherited key fits in a protocol string", () => {
  const memory = new ShardMemory(new Budget(1000));
  expect(fitsInString(memory.payerOf("x".repeat(stringBytesMax)))).toBe(true);
});
