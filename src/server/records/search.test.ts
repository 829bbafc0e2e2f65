import { expect, test } from "bun:test";
import { createBudgets, planMemory } from "../../limits/memory_plan.ts";
import { Search } from "./search.ts";

test("search: one owner's searches leave room for the search of another", async () => {
  const budgets = createBudgets({ memory: planMemory(512 * 1024 * 1024) });
  const fetched = Promise.withResolvers<object>();
  const start = (owner: string) => {
    const session = {
      owner,
      gateway: { budgets, polls: new Set() },
      hold: (pool: "requests" | "responses", onEvict: () => void) =>
        budgets[pool].claim(owner, onEvict),
      fetch: () => fetched.promise,
    };
    const options = { filter: {}, formats: {}, isolation: undefined, order: "any", limit: 1 };
    const ranges = [{ partition: 0, start: 0, end: 1 }];
    const search = new Search(session as never, {} as never, ranges, options as never);
    return search.run(0, new AbortController().signal).then(
      () => "ok",
      () => "rejected",
    );
  };
  const results = ["a", "a", "a", "a", "b"].map(start);
  fetched.resolve({ responses: [] });
  expect(await Promise.all(results)).toEqual(["ok", "ok", "ok", "rejected", "ok"]);
  expect([budgets.background.used, budgets.responses.used]).toEqual([0, 0]);
});
