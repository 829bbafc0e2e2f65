import { expect, test } from "bun:test";
import { Budget } from "./budget.ts";
import { createBudgets, planMemory } from "./memory_plan.ts";

function fill(budget: Budget, owner: string): number {
  const room = budget.roomFor(owner);
  budget.charge(owner, room);
  return room;
}

test("budget: each owner leaves room for the next, and all leave some for privileged owners", () => {
  const budget = new Budget(1600, (owner) => owner === "admin");
  expect(["a", "b", "c"].map((owner) => fill(budget, owner))).toEqual([1200, 240, 48]);
  for (let i = 0; i < 100; i += 1) fill(budget, `owner-${i}`);
  expect(budget.roomFor("admin")).toBeGreaterThanOrEqual(100);
});

test("budget: owners that release and charge again converge on equal amounts", () => {
  const budget = new Budget(16_000);
  fill(budget, "a");
  for (let i = 0; i < 200; i += 1)
    for (const owner of ["a", "b"]) {
      budget.charge(owner, -Math.floor(budget.heldBy(owner) / 10));
      fill(budget, owner);
    }
  expect(Math.abs(budget.heldBy("a") - budget.heldBy("b"))).toBeLessThan(100);
});

test("budget: reservations wait in order for each owner, and do not delay other owners", () => {
  const budget = new Budget(1600);
  const granted: string[] = [];
  let signals = 0;
  budget.onRoom = () => (signals += 1);
  const reserve = (name: string, amount: number) =>
    budget.reserve(name.charAt(0), amount, () => granted.push(name));
  const a1 = reserve("a1", 1000);
  const a2 = reserve("a2", 500);
  const a3 = reserve("a3", 1);
  const a4 = reserve("a4", 1);
  const b1 = reserve("b1", 200);
  expect([a1, a2, a3, b1].map((each) => each.isGranted)).toEqual([true, false, false, true]);
  a3.release();
  signals = 0;
  a1.release();
  expect([signals, granted]).toEqual([1, []]);
  budget.grantWaiting();
  expect(granted).toEqual(["a2", "a4"]);
  for (const each of [a1, a2, a3, a4, b1]) each.release();
  expect([budget.used, budget.waitingCount, budget.holders()]).toEqual([0, 0, []]);
});

test("budget: an owner whose waiting work fills the pool still gets one reservation at a time", () => {
  const budget = new Budget(1600);
  budget.charge("a", 5000);
  const first = budget.reserve("a", 800, () => {});
  const second = budget.reserve("a", 800, () => {});
  const other = budget.reserve("b", 800, () => {});
  const tooMuch = budget.reserve("c", 1, () => {});
  expect([first, second, other, tooMuch].map((each) => each.isGranted)).toEqual([
    true,
    false,
    true,
    false,
  ]);
  first.release();
  budget.grantWaiting();
  expect(second.isGranted).toBe(true);
});

test("budget: one owner's small reservations do not starve another's large one", () => {
  const budget = new Budget(1600);
  for (let i = 0; i < 100; i += 1) budget.reserve("a", 100, () => {});
  const large = ["b", "c"].map((owner) => budget.reserve(owner, 800, () => {}));
  expect(large.map(({ isGranted }) => isGranted)).toEqual([true, false]);
});

test("pools: state lends half of what it does not use, and never takes another pool's size", () => {
  const { state, requests, responses } = createBudgets({
    memory: planMemory(2 ** 30),
    authorization: { superUsers: ["admin"] },
  });
  const loan = Math.floor(state.capacity / 2);
  expect(fill(requests, "admin")).toBe(requests.capacity + loan);
  expect(responses.roomFor("admin")).toBe(responses.capacity);
  expect(fill(state, "admin")).toBe(state.capacity - loan);
  requests.charge("admin", -requests.used);
  fill(state, "admin");
  expect([state.used, requests.roomFor("admin")]).toEqual([state.capacity, requests.capacity]);
});

test("budget: parked reservations stay charged, hold up no others, and are bounded", () => {
  const budget = new Budget(1600);
  budget.charge("a", 5000);
  const first = budget.reserve("a", 800, () => {});
  const second = budget.reserve("a", 800, () => {});
  expect([first.park(), budget.used]).toEqual([true, 5800]);
  budget.grantWaiting();
  expect([second.isGranted, second.park()]).toEqual([true, false]);
  first.release();
  expect([second.park(), budget.used]).toEqual([true, 5800]);
});

test("budget: an owner can reserve an eighth of a pool that is full of other charges", () => {
  const budget = new Budget(1600);
  budget.charge("b", 5000);
  const granted = [100, 100, 1].map((amount) => budget.reserve("a", amount, () => {}).isGranted);
  expect(granted).toEqual([true, true, false]);
});

test("pools: a burst of requests leaves room for new connections and new state", () => {
  const { state, requests, connections } = createBudgets({ memory: planMemory(512e6) });
  const room = connections.roomFor("b");
  requests.charge("a", 2 * requests.limit);
  expect([connections.roomFor("b"), state.limit]).toEqual([room, state.capacity / 2]);
});
