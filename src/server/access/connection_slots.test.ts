import { expect, test } from "bun:test";
import { createBudgets, planMemory } from "../../contracts/host/memory_plan.ts";
import { ConnectionSlots } from "./connection_slots.ts";

test("connection slots: the backlog of a listener grows with the memory limit", () => {
  const backlogOf = (limit: number): number =>
    new ConnectionSlots(createBudgets({ memory: planMemory(limit) })).backlogCount;
  expect([512e6, 2e9, 64e9].map(backlogOf)).toEqual([512, 3596, 4096]);
});
