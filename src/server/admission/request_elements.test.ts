import { expect, test } from "bun:test";
import { createBudgets, largestRequestOf, planMemory } from "../../limits/memory_plan.ts";
import { DataNode } from "../../core/node/node.ts";
import { apis } from "../../wire/apis.ts";
import { elementsMaxOf } from "./request_elements.ts";

function limitOf(
  api: keyof typeof apis,
  limit: number,
  topicCount: number,
  partitionCount: number,
  frameBytes = 0,
) {
  const access = new DataNode({ nodeId: 1, kafka: new Map(), seed: [1, 2, 3, 4] } as never).broker
    .access;
  const budgets = createBudgets({ memory: planMemory(limit) });
  return elementsMaxOf(
    { access, budgets, image: { topicCount, partitionCount } } as never,
    apis[api].key,
    frameBytes,
  );
}

test("request elements: the limit follows the cluster's size and the memory limit", () => {
  expect(limitOf("Fetch", 2 ** 33, 0, 0)).toBe(100_000);
  expect(limitOf("Fetch", 2 ** 33, 100_000, 100_000)).toBeGreaterThan(1_200_000);
  expect(limitOf("CreateTopics", 2 ** 33, 100_000, 100_000)).toBe(100_000);
  expect(limitOf("Fetch", 2 ** 30, 10_000, 100_000)).toBeGreaterThan(150_000);
  expect(limitOf("Fetch", 2 ** 29, 10_000, 100_000)).toBeLessThan(100_000);
});

test("request elements: a Produce request has fewer, above all if its bytes fill the pool", () => {
  expect(limitOf("Produce", 2 ** 33, 0, 0)).toBe(20_000);
  const bytes = largestRequestOf(planMemory(2 ** 29));
  expect(limitOf("Produce", 2 ** 29, 1, 20_000, bytes)).toBeWithin(37_000, 38_000);
});
