import { expect, test } from "bun:test";
import type { Acl } from "../contracts/access/acls.ts";
import { acls, entryCopier } from "./access.ts";
import type { Clusters } from "./cluster.ts";

function aclOf(principal: string, permission: Acl["permission"] = "Allow"): Acl {
  const resource = { resourceType: "Topic", resourceName: "t", patternType: "Literal" } as const;
  return { ...resource, principal, host: "*", operation: "Read", permission };
}

test("mirror: an ACL that the destination rejects does not delay a revocation", async () => {
  const revoked = aclOf("User:a");
  const denied = aclOf("User:b", "Deny");
  const rejected = aclOf("User:c");
  const source = new Set([revoked, denied, rejected]);
  const destination = new Set<Acl>();
  const setOf = (cluster: unknown) => cluster as Set<Acl>;
  const kind: typeof acls = {
    ...acls,
    list: async (cluster) => [...setOf(cluster)],
    async add(cluster, entries) {
      for (const entry of entries) {
        if (entry === rejected) throw new Error("rejected");
        setOf(cluster).add(entry);
      }
    },
    remove: async (cluster, entries) => entries.map((entry) => setOf(cluster).delete(entry)),
  };
  const copy = entryCopier(kind, { source, destination } as unknown as Clusters, () => {});
  expect(await copy().catch(String)).toBe("Error: rejected");
  source.delete(revoked);
  source.delete(denied);
  expect(await copy().catch(String)).toBe("Error: rejected");
  // The rejected entry may be what replaces it.
  expect([...destination]).toEqual([denied]);
  source.delete(rejected);
  await copy();
  expect(destination.size).toBe(0);
});

test("mirror: an Allow is never in the destination without the Deny that limits it", async () => {
  const allows = Array.from({ length: 1000 }, (_, i) => aclOf(`User:${i}`));
  const deny = aclOf("User:0", "Deny");
  const destination = new Set<Acl>();
  const source = [...allows, deny];
  const change =
    (apply: (entry: Acl) => unknown) => async (_: unknown, entries: readonly Acl[]) => {
      entries.forEach(apply);
      expect(destination.size === 0 || destination.has(deny)).toBe(true);
    };
  const kind: typeof acls = {
    ...acls,
    list: async (cluster) => [...(cluster as unknown as Acl[])],
    add: change((entry) => destination.add(entry)),
    remove: change((entry) => destination.delete(entry)),
  };
  const copy = entryCopier(kind, { source, destination } as unknown as Clusters, () => {});
  await copy();
  source.length = 0;
  await copy();
  expect(destination.size).toBe(0);
});

test.each([
  ["add", "Deny"],
  ["remove", "Allow"],
] as const)(
  "mirror: failing to %s one %s leaves no Allow without its Deny",
  async (action, failing) => {
    const deny = aclOf("User:a", "Deny");
    const source = [aclOf("User:*"), deny];
    const destination = new Set<Acl>();
    const kind: typeof acls = {
      ...acls,
      list: async (cluster) => [...(cluster as unknown as Acl[])],
      add: async (_, entries) => entries.map((entry) => destination.add(entry)),
      remove: async (_, entries) => entries.map((entry) => destination.delete(entry)),
    };
    const apply = kind[action].bind(kind);
    // The entries of a request succeed or fail independently.
    kind[action] = async (cluster, entries) => {
      const accepted = entries.filter(({ permission }) => permission !== failing);
      await apply(cluster, accepted);
      if (accepted.length < entries.length) throw new Error("rejected");
    };
    const copy = entryCopier(kind, { source, destination } as unknown as Clusters, () => {});
    if (action === "remove") {
      await copy();
      source.length = 0;
    }
    expect(await copy().catch(String)).toBe("Error: rejected");
    expect(destination.size === 0 || destination.has(deny)).toBe(true);
  },
);
