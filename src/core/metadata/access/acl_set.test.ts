import { expect, test } from "bun:test";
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

test("acls: the cache of lookups follows the memory limit", () => {
  const acls = new AclSet(512e6);
  acls.add({
    resourceType: "Topic",
    resourceName: "t",
    patternType: "Prefixed",
    principal: "User:a",
    host: "*",
    operation: "Read",
    permission: "Allow",
  });
  const first = acls.patternsOf("Topic", "t");
  const isCachedAfter = (count: number) => {
    for (let i = 0; i < count; i += 1) acls.patternsOf("Topic", `t${i}`);
    return acls.patternsOf("Topic", "t") === first;
  };
  expect([5000, 8000].map(isCachedAfter)).toEqual([true, false]);
});
