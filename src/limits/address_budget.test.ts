import { expect, spyOn, test } from "bun:test";
import { AddressBudget } from "./address_budget.ts";

test.each([
  ["10.1.*", (i: number) => `10.1.${i >> 8}.${i & 255}`, "10.2.0.1"],
  ["2001:db8:7:*", (i: number) => `2001:db8:7:${i.toString(16)}::1`, "2001:db8:8::1"],
  ["2001:db8::*", (i: number) => `2001:db8::${i.toString(16)}`, "::1"],
])("address budget: a flood from %s evicts no other network", (network, addressOf, other) => {
  const budget = new AddressBudget(64);
  budget.claim(other, () => {}).resize(2);
  for (let i = 0; i < 1000; i += 1) budget.claim(addressOf(i), () => {}).resize(1);
  expect(budget.holders().slice(0, 2)).toEqual([
    { owner: network, held: 46 },
    { owner: other, held: 2 },
  ]);
  expect(budget.makeRoom(other, 1)).toBe(true);
  expect(budget.makeRoom(addressOf(1000), 1)).toBe(false);
});

test("address budget: a flood from one address evicts none of its neighbors", () => {
  const budget = new AddressBudget(64);
  for (let i = 0; i < 1000; i += 1) budget.claim(`10.1.0.${i < 40 ? i : 0}`, () => {}).resize(1);
  expect(budget.heldBy("10.1.0.1")).toBe(1);
  expect(budget.heldBy("10.1.*")).toBe(24);
});

test("address budget: a claim does not visit the owners of other networks", () => {
  const budget = new AddressBudget(1000);
  using comparisons = spyOn(String.prototype, "startsWith");
  for (let i = 0; i < 200; i += 1) budget.claim(`10.${i}.0.1`, () => {}).resize(1);
  expect(comparisons.mock.calls.length).toBeLessThan(200);
});

test("address budget: an address gets its own share once another of its network has left", () => {
  const budget = new AddressBudget(1000);
  const claims = Array.from({ length: 16 }, (_, i) => budget.claim(`10.1.0.${i}`, () => {}));
  for (const amount of [1, 2]) for (const claim of claims) claim.resize(amount);
  expect(budget.addressGroupOf("10.1.1.1")).toBe("10.1.*");
  claims[0]?.resize(0);
  expect(budget.addressGroupOf("10.1.1.1")).toBe("10.1.1.1");
});

test("address budget: an overflow evicts the oldest claim of the largest owner, for good", () => {
  const budget = new AddressBudget(1000);
  const evicted: string[] = [];
  const claims = ["a1", "b1", "b2", "a2"].map((name) =>
    budget.claim(name.charAt(0), () => evicted.push(name)),
  );
  for (const [i, amount] of [200, 300, 400, 200].entries()) claims[i]?.resize(amount);
  claims[1]?.resize(100);
  expect([evicted, budget.used]).toEqual([["b1"], 800]);
});

test("address budget: a smaller owner makes room, until the owners hold about the same", () => {
  const budget = new AddressBudget(160);
  for (const owner of ["a", "b"])
    while (budget.makeRoom(owner, 1)) budget.claim(owner, () => {}).resize(1);
  expect(Math.abs(budget.heldBy("a") - budget.heldBy("b"))).toBeLessThanOrEqual(1);
});
