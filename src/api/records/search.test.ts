import { expect, test } from "bun:test";
import { createBudgets, planMemory } from "../../limits/memory_plan.ts";
import { Search } from "./search.ts";

test("search: searches wait for memory, and leave room for the search of another owner", async () => {
  const budgets = createBudgets({ memory: planMemory(512 * 1024 * 1024) });
  const fetched = Promise.withResolvers<object>();
  const start = (owner: string) => {
    const session = {
      owner,
      gateway: { budgets, polls: new Set(), hasKeyRuns: () => false },
      authorize() {},
      adopt: () => () => {},
      fetch: () => fetched.promise,
    };
    const options = { filter: {}, formats: {}, isolation: undefined, order: "any", limit: 1 };
    const ranges = [{ partition: 0, start: 0, end: 1 }];
    const topic = { offsetGapsOf: () => [], truncations: [] };
    const search = new Search(session as never, topic as never, ranges, options as never);
    return search.run(0, new AbortController().signal).then(
      () => "ok",
      (error) => String(error),
    );
  };
  const results = [...new Array<string>(100).fill("a"), "b"].map(start);
  expect(budgets.background.waitingCount).toBeGreaterThan(0);
  expect(budgets.background.heldBy("b")).toBeGreaterThan(0);
  budgets.background.onRoom = () => queueMicrotask(() => budgets.background.grantWaiting());
  fetched.resolve({ responses: [], keyStarts: [] });
  expect(new Set(await Promise.all(results))).toEqual(new Set(["ok"]));
  expect([budgets.background.used, budgets.responses.used]).toEqual([0, 0]);
});
