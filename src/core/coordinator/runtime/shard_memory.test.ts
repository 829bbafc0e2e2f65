import { expect, test } from "bun:test";
import { Budget } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { ShardMemory } from "./shard_memory.ts";

test("coordinator: an inherited key that shrinks and grows again stays charged to its writer", () => {
  const pool = new Budget(1000);
  const memory = new ShardMemory(pool);
  memory.resize("g", 10);
  memory.admit("User:a", "g", 100, false);
  memory.resize("g", 100);
  memory.admit("User:b", "other", 0, false);
  for (const bytes of [-100, 100]) memory.resize("g", bytes);
  expect(pool.heldBy("User:a")).toBe(100);
  memory.resize("g", -110);
  expect([pool.used, memory.ownerOf("g")]).toEqual([0, nodeOwner]);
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
