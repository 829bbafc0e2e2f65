import { expect, test } from "bun:test";
import { namedElementWeight } from "../../limits/limits.ts";
import { createBudgets, planMemory } from "../../limits/memory_plan.ts";
import { elementsMaxOf } from "./request_elements.ts";

function namesMaxOf(limit: number, topicCount: number, stateBytes = 0): number {
  const budgets = createBudgets({ memory: planMemory(limit) });
  budgets.state.charge("User:a", stateBytes);
  const image = { topicCount, partitionCount: topicCount };
  return elementsMaxOf({ budgets, image: image as never }) / namedElementWeight;
}

test("request elements: an empty node allows a fixed number, and fewer with little memory", () => {
  expect(namesMaxOf(2 ** 33, 0)).toBe(50_000);
  expect(namesMaxOf(2 ** 29, 0)).toBeWithin(15_000, 25_000);
});

test("request elements: a request may name every topic twice, and every group", () => {
  expect(namesMaxOf(2 ** 30, 100_000)).toBeGreaterThan(200_000);
  expect(namesMaxOf(2 ** 30, 0, 200_000 * 512)).toBeGreaterThan(200_000);
});
