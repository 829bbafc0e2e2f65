import { expect, test } from "bun:test";
import { Budget } from "../../limits/budget.ts";
import { FetchMemory } from "./fetch_memory.ts";

const pollOf = (budget: Budget, owner: string) => new FetchMemory(budget, owner);

test("fetch memory: of many polls that wake together, only those that fit keep their records", () => {
  const budget = new Budget(32_000_000);
  const polls = Array.from({ length: 1000 }, () => pollOf(budget, "a"));
  expect(polls.filter((poll) => poll.admit(1_000_000)).length).toBe(4);
  expect(pollOf(budget, "b").admit(1_000_000)).toBe(true);
});

test("fetch memory: a poll whose records were dropped reserves its room before it fetches again", async () => {
  const budget = new Budget(32_000_000);
  const first = pollOf(budget, "a");
  const second = pollOf(budget, "a");
  const third = pollOf(budget, "a");
  expect([first.admit(20_000_000), second.admit(20_000_000)]).toEqual([true, false]);
  const hasRoom = second.waitForRoom(new AbortController().signal);
  first.close();
  expect(await hasRoom).toBe(true);
  expect([third.admit(20_000_000), second.admit(20_000_000)]).toEqual([false, true]);
  second.close();
  expect([second.admit(1), budget.used]).toEqual([false, 0]);
});
