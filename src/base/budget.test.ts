import { expect, spyOn, test } from "bun:test";
import { Budget } from "./budget.ts";
import { Random } from "./random.ts";

const isAdmin = (owner: string): boolean => owner === "admin";

function fill(budget: Budget, owner: string): number {
  while (budget.canCharge(owner, 1)) budget.charge(owner, 1);
  return budget.heldBy(owner);
}

test("budget: each owner leaves room for the next, and all leave the reserve", () => {
  const budget = new Budget(1600, isAdmin);
  expect(["a", "b", "c"].map((owner) => fill(budget, owner))).toEqual([1200, 240, 48]);
  for (let i = 0; i < 100; i += 1) fill(budget, `user ${i}`);
  expect(fill(budget, "admin")).toBeGreaterThanOrEqual(100);
  expect(budget.used).toBe(1600);
});

test("budget: an overdraft takes no room from other owners, and gives its owner none", () => {
  const budget = new Budget(1600, isAdmin, { allowsOverdraft: true });
  budget.charge("a", 3000);
  expect(["a", "b", "admin"].map((owner) => budget.roomFor(owner))).toEqual([0, 240, 400]);
  const evicted: string[] = [];
  for (const owner of ["a", "b"]) budget.claim(owner, () => evicted.push(owner)).resize(240);
  expect([evicted, budget.used]).toEqual([["a"], 3240]);
});

test("budget: small and privileged owners get a bounded part of a pool that overdrafts have filled", () => {
  const budget = new Budget(1600, isAdmin, { allowsOverdraft: true });
  for (const owner of ["a", "b"]) budget.charge(owner, 1000);
  const take = (owner: string): number => {
    while (budget.makeRoom(owner, 10)) budget.charge(owner, 10);
    return budget.heldBy(owner);
  };
  const owners = ["a", "c", "d", "e", "f", "g", "h", "i", "admin"];
  expect(owners.map(take)).toEqual([1000, 50, 50, 50, 50, 50, 50, 0, 100]);
});

test("budget: owners that release and charge again converge on equal shares", () => {
  const budget = new Budget(1600);
  fill(budget, "a");
  for (let round = 0; round < 100; round += 1) {
    for (const owner of ["b", "a"]) {
      budget.charge(owner, -Math.floor(budget.heldBy(owner) / 2));
      fill(budget, owner);
    }
  }
  expect(Math.abs(budget.heldBy("a") - budget.heldBy("b"))).toBeLessThan(10);
});

test("budget: an overflow evicts the largest claim of the largest owner, for good", () => {
  const budget = new Budget(100);
  const evicted: string[] = [];
  const claim = (owner: string, amount: number) => {
    const each = budget.claim(owner, () => evicted.push(`${owner} ${amount}`));
    each.resize(amount);
    return each;
  };
  claim("a", 20);
  const largest = claim("a", 30);
  claim("b", 40);
  claim("c", 15);
  largest.resize(5);
  expect(evicted).toEqual(["a 30"]);
  expect(budget.holders().map(({ held }) => held)).toEqual([40, 20, 15]);
  claim("c", 50);
  expect(evicted).toEqual(["a 30", "c 50"]);
});

test("budget: one owner's charge does not evict owners that are within an equal share", () => {
  const budget = new Budget(100);
  budget.charge("hostile", 95);
  const claim = budget.claim("other", () => {});
  claim.resize(50);
  expect(claim.amount).toBe(50);
  claim.resize(51);
  expect(claim.amount).toBe(0);
});

test("budget: a smaller owner makes room, until the shares are equal", () => {
  const budget = new Budget(1600);
  const grow = (owner: string): void => {
    while (budget.makeRoom(owner, 1)) budget.claim(owner, () => {}).resize(1);
  };
  grow("a");
  expect([budget.heldBy("a"), budget.evictions]).toEqual([1200, 0]);
  grow("b");
  expect([budget.heldBy("a"), budget.heldBy("b")]).toEqual([667, 666]);
});

test("budget: a privileged owner keeps its reserve against many smaller owners", () => {
  const budget = new Budget(160, isAdmin);
  budget.claim("admin", () => expect.unreachable()).resize(10);
  for (let i = 0; i < 1000; i += 1) budget.claim(`user ${i}`, () => {}).resize(1);
  expect([budget.used, budget.evictions]).toEqual([160, 850]);
});

test("budget: random claims never exceed the capacity, and leave nothing behind", () => {
  const random = new Random([1, 2, 3, 4], 0);
  const budget = new Budget(1000, isAdmin);
  const claims = Array.from({ length: 500 }, (_, i) => budget.claim(`user ${i % 7}`, () => {}));
  for (let step = 0; step < 5000; step += 1) {
    claims[random.below(claims.length)]?.resize(random.below(2) * random.below(100));
    expect(budget.used).toBe(claims.reduce((sum, { amount }) => sum + amount, 0));
    expect(budget.used).toBeLessThanOrEqual(1000);
  }
  for (const claim of claims) claim.resize(0);
  expect(budget.holders()).toEqual([]);
});

test("budget: evictions take the oldest claims without searching a Set", () => {
  const budget = new Budget(100);
  const evicted: number[] = [];
  const claims = Array.from({ length: 200 }, (_, i) => budget.claim("a", () => evicted.push(i)));
  using searches = spyOn(Set.prototype, "values");
  for (const claim of claims.slice(0, 100)) claim.resize(1);
  for (const i of [0, 50, 99]) claims[i]?.resize(0);
  for (const claim of claims.slice(100)) claim.resize(1);
  expect(searches).not.toHaveBeenCalled();
  expect(evicted).toEqual([...Array(99).keys()].filter((i) => i !== 0 && i !== 50));
});

test.each(["user", "admin"])(
  "budget: the largest share is the room in an idle pool (%s)",
  (owner) => {
    const budget = new Budget(1001, (each) => each === "admin");
    expect(budget.shareMaxOf(owner)).toBe(budget.roomFor(owner));
  },
);

test("budget: a series of evictions does not visit every owner each time", () => {
  const budget = new Budget(1000);
  for (let i = 0; i < 1000; i += 1) budget.claim(`user ${i}`, () => {}).resize(1);
  using scans = spyOn(Map.prototype, Symbol.iterator);
  using rebuilds = spyOn(Map.prototype, "keys");
  for (let i = 0; i < 500; i += 1) budget.claim("flood", () => {}).resize(1);
  const ofAllOwners = (spy: typeof scans | typeof rebuilds) =>
    spy.mock.contexts.filter((map) => map instanceof Map && map.size > 900).length;
  expect(ofAllOwners(scans) + ofAllOwners(rebuilds)).toBeLessThan(5);
  expect(budget.evictions).toBe(500);
});

test("budget: among many owners, the oldest of the largest loses a claim", () => {
  const random = new Random([1, 2, 3, 4], 1);
  const budget = new Budget(Infinity);
  const claims = Array.from({ length: 600 }, (_, i) => claimOf(`user ${i % 200}`));
  function claimOf(owner: string) {
    const evict = () => {
      expect(owner).toBe(expected);
      entry.claim = budget.claim(owner, evict);
    };
    const entry = { claim: budget.claim(owner, evict) };
    return entry;
  }
  let expected = "";
  for (let i = 0; i < 3000; i += 1) {
    claims[random.below(claims.length)]?.claim.resize(random.below(4));
    if (i < 500 || i % 3 !== 0) continue;
    expected = budget.holders()[0]?.owner ?? "";
    budget.evictTo(budget.used - 1);
  }
  expect(budget.evictions).toBeGreaterThan(800);
});
