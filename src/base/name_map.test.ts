import { expect, test } from "bun:test";
import { hashedNamesMax, NameMap } from "./name_map.ts";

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
