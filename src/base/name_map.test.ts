import { expect, spyOn, test } from "bun:test";
import * as arrays from "./arrays.ts";
import { hashedCharsMax, hashedNamesMax, NameMap, NameSet } from "./name_map.ts";

test("name map: behaves like a Map, and hashes only a bounded number of names", () => {
  const map = new NameMap<string | null, number>();
  const model = new Map<string | null, number>();
  let random = 1;
  let differences = 0;
  for (let step = 0; step < 60_000; step += 1) {
    random = (random * 48_271) % 2_147_483_647;
    const key = random % 3001 === 0 ? null : `name-${random % 3001}`;
    if (map.get(key) !== model.get(key) || map.has(key) !== model.has(key)) differences += 1;
    // The second third of the steps empties the map.
    if (step % 4 === 0 || Math.floor(step / 20_000) === 1) {
      if (map.delete(key) !== model.delete(key)) differences += 1;
    } else for (const each of [map, model]) each.set(key, step);
  }
  expect(differences).toBe(0);
  expect([...map]).toEqual([...model]);
  expect([...new Map(map).keys()]).toEqual([...model.keys()]);
  expect([...new NameMap(map).keys()]).toEqual([...model.keys()]);
  const hashed = Map.prototype.keys.call(map).filter((key) => typeof key === "string");
  expect(map.size).toBeGreaterThan(4 * hashedNamesMax);
  expect(hashed.toArray().length).toBeLessThanOrEqual(hashedNamesMax);
  map.clear();
  expect([map.size, map.has("name-1")]).toEqual([0, false]);
});

test("name map: no long name is hashed, however few there are", () => {
  const names = ["a", "b"].map((last) => "x".repeat(hashedCharsMax) + last);
  const [map, set] = [new NameMap(names.map((name, i) => [name, i])), new NameSet(names)];
  expect(names.flatMap((name) => [map.get(name), set.has(name)])).toEqual([0, true, 1, true]);
  const stored = [...Map.prototype.keys.call(map), ...Set.prototype.keys.call(set)];
  expect(stored.filter((key) => typeof key === "string")).toEqual([]);
});

const mixedKeys = Array.from({ length: 3000 }, (_, i) => (i * 1237) % 3000).flatMap((i) => [
  ...[`${-i}`, -i, i, i + 0.5, 2 ** 40 + i, BigInt(-i), Number.NaN],
]);

test("name set: behaves like a Set for all kinds of keys, and hashes few that can collide", () => {
  const [set, model] = [new NameSet(mixedKeys), new Set(mixedKeys)];
  const removed = mixedKeys.filter((_, i) => i % 3 === 0);
  expect(removed.map((key) => set.delete(key))).toEqual(removed.map((key) => model.delete(key)));
  for (const each of [set, model]) for (const key of removed.slice(0, 3000)) each.add(key);
  expect(mixedKeys.map((key) => set.has(key))).toEqual(mixedKeys.map((key) => model.has(key)));
  for (const copy of [[...set], Array.from(set), [...new Set(set)], [...new Set().union(set)]])
    expect(copy).toEqual([...model]);
  expect([...set.entries()]).toEqual([...model.entries()]);
  const isPartition = (key: unknown) => Number.isInteger(key) && Number(key) >>> 0 === key;
  const hashed = Set.prototype.keys.call(set).filter((key) => typeof key !== "object");
  expect(hashed.filter((key) => !isPartition(key)).toArray().length).toBeLessThanOrEqual(
    hashedNamesMax,
  );
});

test.each([
  "union",
  "intersection",
  "difference",
  "symmetricDifference",
  "isSubsetOf",
  "isSupersetOf",
  "isDisjointFrom",
] as const)("name set: %s has the result and order of a Set's", (method) => {
  const lists = [mixedKeys.slice(0, 900), mixedKeys.slice(400, 800).reverse(), ["other"]];
  const resultsOf = (Left: typeof NameSet | typeof Set, Right: typeof Left) =>
    lists.flatMap((a) =>
      lists.map((b) => {
        const result = new Left<unknown>(a)[method](new Right<unknown>(b));
        return typeof result === "boolean" ? result : [...result];
      }),
    );
  expect(resultsOf(NameSet, NameSet)).toEqual(resultsOf(Set, Set));
  expect(resultsOf(Set, NameSet)).toEqual(resultsOf(Set, Set));
});

test("name map: groups like Map.groupBy", () => {
  const keyOf = (key: unknown, index: number) => (index % 2 === 0 ? key : String(key));
  expect([...NameMap.groupBy(mixedKeys, keyOf)]).toEqual([...Map.groupBy(mixedKeys, keyOf)]);
});

const heapBytes = (): number => {
  Bun.gc(true);
  return process.memoryUsage().heapUsed;
};

test("name map: maps do not keep the names that they do not contain", () => {
  const maps = Array.from(
    { length: 1000 },
    () => new NameMap([["a".repeat(hashedCharsMax + 1), 1]]),
  );
  const before = heapBytes();
  for (const map of maps) expect(map.has(Buffer.alloc(64_000, "b").toString())).toBe(false);
  expect(heapBytes() - before).toBeLessThan((maps.length * 64_000) / 4);
});

test("name map: a loop that looks up one long name searches each table once", () => {
  const long = (suffix: string): string => "a".repeat(hashedCharsMax) + suffix;
  const maps = ["1", "2", "3"].map((suffix) => new NameMap([[long(suffix), suffix]]));
  const shortNames = new NameSet<string>([long("")]);
  const lookUp = () => maps.map((map) => map.get(long("3")));
  lookUp();
  using search = spyOn(arrays, "countLeading");
  for (let i = 0; i <= hashedNamesMax; i += 1) shortNames.add(`${i}`);
  expect(search).toHaveBeenCalled();
  search.mockClear();
  expect(lookUp()).toEqual([undefined, undefined, "3"]);
  expect(search).not.toHaveBeenCalled();
  maps[0]?.set(long("3"), "new");
  maps[2]?.delete(long("3"));
  expect(lookUp()).toEqual(["new", undefined, undefined]);
});

test("name map: memory shrinks when all but a few scattered names are deleted", () => {
  const names = Array.from({ length: 256_000 }, (_, i) => i - 256_000);
  const before = heapBytes();
  const set = new NameSet(names);
  for (const name of names) if (name % 256 !== 0) set.delete(name);
  expect((heapBytes() - before) / set.size).toBeLessThan(2000);
  expect(names.filter((name) => set.has(name))).toHaveLength(1000);
});
