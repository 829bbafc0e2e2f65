import { expect, test } from "bun:test";
import { Budget } from "../../../base/budget.ts";
import { fitsInString, stringBytesMax } from "../../../base/limits.ts";
import { ShardMemory } from "./shard_memory.ts";

test("coordinator: the owner of an inherited key fits in a protocol string", () => {
  const memory = new ShardMemory(new Budget(1000));
  expect(fitsInString(memory.payerOf("x".repeat(stringBytesMax)))).toBe(true);
});

test("coordinator: one client cannot fill a listing with long keys, however large the pool", () => {
  const pool = new Budget(100_000_000);
  const memory = new ShardMemory(pool, 1_000_000);
  const keys = Array.from({ length: 100 }, (_, i) => i + "漢".repeat(10_000));
  const admitted = keys.filter((key) => {
    const isAdmitted = memory.admit("User:a", key, 21_000, true);
    if (isAdmitted) for (const bytes of [20_000, 1000]) memory.resize(key, bytes);
    return isAdmitted;
  });
  expect(Buffer.byteLength(admitted.join(""))).toBeWithin(500_000, 750_000);
  expect(memory.admit("User:b", "orders", 1000, true)).toBe(true);
  for (const key of admitted) for (const bytes of [-1000, -20_000]) memory.resize(key, bytes);
  expect(pool.used).toBe(0);
});
