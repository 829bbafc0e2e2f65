import { expect, spyOn, test } from "bun:test";
import type { Acl } from "../../../contracts/access/acls.ts";
import { AclSet } from "./acl_set.ts";

const types = ["Topic", "Group", "TransactionalId"] as const;

test.each([
  [3000, 30, true],
  [3000, 249, false],
])("ACL set: all types share a cache of limited size (%d names of %d)", (count, length, isKept) => {
  const acls = new AclSet();
  const acl = { principal: "User:a", host: "*", operation: "All", permission: "Allow" } as const;
  for (const resourceType of types)
    acls.add({ ...acl, resourceType, resourceName: "t", patternType: "Prefixed" });
  const first = acls.patternsOf("Topic", "t");
  for (const type of types)
    for (let i = 0; i < count; i += 1) acls.patternsOf(type, `t${i}`.padEnd(length, "\u0100"));
  expect(acls.patternsOf("Topic", "t") === first).toBe(isKept);
  expect(acls.patternsOf("Topic", "t")).toEqual(first);
});

function prefixed(resourceName: string): Acl {
  const acl = { host: "*", operation: "All", permission: "Allow", resourceType: "Group" } as const;
  return { ...acl, principal: `User:${resourceName}`, resourceName, patternType: "Prefixed" };
}

test("ACL set: the cache of lookups follows the memory limit", () => {
  const acls = new AclSet(512e6);
  acls.add({ ...prefixed("t"), resourceType: "Topic" });
  const first = acls.patternsOf("Topic", "t");
  const isCachedAfter = (count: number) => {
    for (let i = 0; i < count; i += 1) acls.patternsOf("Topic", `t${i}`);
    return acls.patternsOf("Topic", "t") === first;
  };
  expect([5000, 8000].map(isCachedAfter)).toEqual([true, false]);
});

test("ACL set: a name matches exactly the prefixes that it starts with", () => {
  // All 126 strings of up to six binary digits.
  const names = Array.from({ length: 126 }, (_, i) => (i + 2).toString(2).slice(1));
  for (const step of [2, 3, 5, 200]) {
    const acls = new AclSet();
    for (const name of names) acls.add(prefixed(name));
    const kept = names.filter((_, i) => i % step === 0);
    for (const name of names) if (!kept.includes(name)) acls.delete(prefixed(name));
    for (const name of names) {
      const found = acls.patternsOf("Group", name).flatMap((pattern) => [...pattern.keys()]);
      const expected = kept.filter((prefix) => name.startsWith(prefix));
      expect(found.sort()).toEqual(expected.map((prefix) => `User:${prefix}`));
    }
  }
});

test("ACL set: the lookups for a name do not grow with the lengths of other prefixes", () => {
  const acls = new AclSet();
  for (let length = 10; length < 210; length += 1)
    acls.add(prefixed(`team-${length}`.padEnd(length, "x")));
  const lookups = spyOn(Map.prototype, "get");
  const patterns = acls.patternsOf("Group", "team-100".padEnd(255, "x"));
  const lookupCount = lookups.mock.calls.length;
  lookups.mockRestore();
  expect(patterns).toHaveLength(1);
  expect(lookupCount).toBeLessThan(10);
});
