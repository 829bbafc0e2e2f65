// Copies ACLs and client quotas. The destination has entries of its own, such as the mirror's ACLs, so
// an entry is removed only if a mirror has seen it in the source.

import { storeAcls, storeQuotas } from "../admin/admin.ts";
import { isQuotaKey, type QuotaEntity } from "../contracts/access/quotas.ts";
import type { Acl } from "../contracts/access/acls.ts";
import { plural } from "../text/plural.ts";
import type { Cluster, Clusters } from "./cluster.ts";
import { findOwnership } from "./ownership.ts";
import type { Log } from "./partition_copy.ts";
import { digestOf, type SeenEntries } from "./seen_entries.ts";

/** A kind of entry. Entries with the same key replace each other. */
interface Kind<T> {
  readonly noun: string;
  list(cluster: Cluster): Promise<readonly T[]>;
  keyOf(entry: T): string;
  /** Whether removing the entry takes access away. */
  isGrant(entry: T): boolean;
  add(cluster: Cluster, entries: readonly T[]): Promise<unknown>;
  remove(cluster: Cluster, entries: readonly T[]): Promise<unknown>;
}

const entriesPerRequest = 1000;

export const acls: Kind<Acl> = {
  noun: "ACL",
  list: ({ admin }) => admin.acls.list(),
  keyOf: (acl) => JSON.stringify(acl),
  isGrant: ({ permission }) => permission === "Allow",
  add: ({ network }, entries) => network.atController((node) => storeAcls(node, entries)),
  remove: ({ admin }, entries) => admin.acls.delete(entries, { force: true }),
};

export const quotas: Kind<{ entity: QuotaEntity; key: string; value: number }> = {
  noun: "quota",
  list: async ({ admin }) =>
    (await admin.quotas.list()).flatMap(({ entity, values }) =>
      Object.entries(values).flatMap(([key, value]) =>
        isQuotaKey(key) ? [{ entity, key, value }] : [],
      ),
    ),
  keyOf: ({ entity, key }) => JSON.stringify([Object.entries(entity).sort(), key]),
  isGrant: () => false,
  async add({ network }, entries) {
    for (const { entity, key, value } of entries)
      await network.atController((node) => storeQuotas(node, entity, { [key]: value }));
  },
  async remove({ network }, entries) {
    for (const { entity, key } of entries)
      await network.atController((node) => storeQuotas(node, entity, { [key]: null }));
  },
};

/** `users` are the principals that the destination's ACLs allow to use a promoted topic. */
async function findMovedUsers(clusters: Clusters, current: readonly Acl[]) {
  const promotions = (await findOwnership(clusters)).promoted;
  const names = [...promotions.keys()];
  const coversPromoted = ({ resourceType, resourceName, patternType }: Acl) =>
    resourceType === "Topic" &&
    (patternType === "Prefixed"
      ? names.some((name) => name.startsWith(resourceName))
      : promotions.has(resourceName) || (resourceName === "*" && names.length > 0));
  const grants = current.filter((acl) => acls.isGrant(acl) && coversPromoted(acl));
  const users = new Set(grants.map(({ principal }) => principal));
  const hasMoved = (user: string) =>
    user === "User:*" ? users.size > 0 : users.has(user) || users.has("User:*");
  return { names, users, coversPromoted, hasMoved };
}

/** Returns a test for the quotas that can apply to a client of a promoted topic. */
export async function findMovedQuotas(clusters: Clusters) {
  // Without ACLs to tell them apart, any user may have moved, which is the safe assumption.
  const current = await acls.list(clusters.destination).catch(() => []);
  const { names, users, hasMoved } = await findMovedUsers(clusters, current);
  return ({ entity: { user } }: { entity: QuotaEntity }) =>
    names.length > 0 && (!user || users.size === 0 || hasMoved(`User:${user}`));
}

/**
 * Returns a test for the ACLs in which the source no longer has a say: those that cover a promoted
 * topic, and those that its users have on groups, transactional IDs and the cluster.
 */
export async function findMovedAcls(clusters: Clusters, current: readonly Acl[]) {
  const { coversPromoted, hasMoved } = await findMovedUsers(clusters, current);
  return (acl: Acl) =>
    acl.resourceType === "Topic" ? coversPromoted(acl) : hasMoved(acl.principal);
}

/** Returns a function that copies the entries once, except those that `findMoved` selects. */
export function entryCopier<T>(
  kind: Kind<T>,
  { source, destination }: Clusters,
  log: Log,
  findMoved?: (clusters: Clusters, current: readonly T[]) => Promise<(entry: T) => boolean>,
  memory?: SeenEntries,
): () => Promise<void> {
  /** The digests of the keys that the source has had, until a copy has removed them. */
  let seen: ReadonlySet<string> | undefined;
  let isFirst = true;
  let ignored = new Set<string>();
  const read = async (cluster: Cluster) =>
    new Map((await kind.list(cluster)).map((entry) => [kind.keyOf(entry), entry]));
  return async () => {
    const before = seen ?? (await memory?.load());
    const wanted = await read(source);
    const current = await read(destination);
    // This comes last, so that it knows every promotion that preceded a change.
    const isMoved =
      (await findMoved?.({ source, destination }, [...current.values()])) ?? (() => false);
    const logged = ignored;
    ignored = new Set();
    const isCopied = ([key, entry]: [string, T]): boolean => {
      if (!isMoved(entry)) return true;
      ignored.add(key);
      if (!logged.has(key))
        log(`not copying a change that affects a promoted topic or its users: ${key}`);
      return false;
    };
    const added = [...wanted]
      .filter(([key, entry]) => !Bun.deepEquals(entry, current.get(key)))
      .filter(isCopied);
    const extra = [...current].filter(([key]) => !wanted.has(key));
    const removed = extra.filter(([key]) => before?.has(digestOf(key))).filter(isCopied);
    seen = new Set([...wanted.keys(), ...removed.map(([key]) => key)].map(digestOf));
    // This comes first, so that the destination never has a copied entry that is not on the list.
    await memory?.save(seen);
    const apply = async (entries: [string, T][], action: "add" | "remove", verb: string) => {
      // A Deny is added before the Allows, and removed after them. They never share a request, because
      // its entries succeed or fail independently.
      for (const isGrant of action === "add" ? [false, true] : [true, false]) {
        const all = entries
          .map(([, entry]) => entry)
          .filter((each) => kind.isGrant(each) === isGrant);
        for (let from = 0; from < all.length; from += entriesPerRequest)
          await kind[action](destination, all.slice(from, from + entriesPerRequest));
      }
      if (entries.length > 0) log(`${verb} ${plural(entries.length, kind.noun)}`);
    };
    await apply(added, "add", "copied").catch(async (error: unknown) => {
      // An entry that the destination rejects must not keep revoked access alive.
      await apply(
        removed.filter(([, entry]) => kind.isGrant(entry)),
        "remove",
        "removed",
      );
      throw error;
    });
    await apply(removed, "remove", "removed");
    const keptCount = extra.length - removed.length;
    if (isFirst && keptCount > 0)
      log(`keeping ${plural(keptCount, kind.noun)} that only the destination has`);
    isFirst = false;
  };
}
