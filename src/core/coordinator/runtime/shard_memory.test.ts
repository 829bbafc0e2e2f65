import { expect, test } from "bun:test";
import { Budget } from "../../../limits/budget.ts";
import { nodeOwner } from "../../../limits/memory_plan.ts";
import { ShardMemory } from "./shard_memory.ts";

test("coordinator: a loaded key belongs to the node until a client changes it", () => {
  const pool = new Budget(1000);
  const memory = new ShardMemory(pool);
  memory.resize("g", 10);
  expect(pool.heldBy(nodeOwner)).toBe(10);
  memory.admit("User:a", "g", 100, false);
  memory.resize("g", 100);
  memory.admit("User:b", "other", 0, false);
  for (const bytes of [-100, 100]) memory.resize("g", bytes);
  expect(pool.heldBy("User:a")).toBe(110);
  memory.resize("g", -110);
  expect([pool.used, memory.ownerOf("g")]).toEqual([0, nodeOwner]);
});
