import { expect, test } from "bun:test";
import { Budget } from "../../limits/budget.ts";
import { FetchMemory } from "./fetch_memory.ts";
import { busy } from "./problems.ts";

function pollOf(budget: Budget, owner: string): FetchMemory {
  return new FetchMemory(
    budget,
    owner,
    budget.claim(owner, () => {}),
  );
}

test("fetch memory: of many polls that wake together, only those that fit keep their records", () => {
  const budget = new Budget(32_000_000);
  const polls = Array.from({ length: 1000 }, () => pollOf(budget, "a"));
  expect(polls.filter((poll) => poll.admit(1_000_000)).length).toBe(4);
  expect(pollOf(budget, "b").admit(1_000_000)).toBe(true);
  expect(budget.evictions).toBe(0);
});

test("fetch memory: a refused poll reserves its room before it fetches again", async () => {
  const budget = new Budget(32_000_000);
  const [first, second, third] = [pollOf(budget, "a"), pollOf(budget, "a"), pollOf(budget, "a")];
  expect([first.admit(20_000_000), second.admit(20_000_000)]).toEqual([true, false]);
  const hasRoom = second.waitForRoom();
  first.close();
  expect(await hasRoom).toBe(true);
  expect([third.admit(20_000_000), second.admit(20_000_000)]).toEqual([false, true]);
  second.close();
  expect([second.admit(1), budget.used]).toEqual([false, 0]);
});

test("fetch memory: a page that decompresses beyond the pool is dropped, not rendered", () => {
  const budget = new Budget(32_000_000);
  const poll: FetchMemory = new FetchMemory(
    budget,
    "a",
    budget.claim("a", () => poll.close()),
  );
  expect(poll.admit(18_000)).toBe(true);
  expect(() => poll.holdPage({ size: 18_000_000, count: 1 })).toThrow(busy().message);
  expect(budget.used).toBe(0);
  expect(() => poll.holdPage({ size: 1000, count: 1 })).not.toThrow();
});
