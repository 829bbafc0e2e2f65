// The cluster's ACLs, indexed by resource pattern and then by principal, so that the cost of a
// decision does not depend on the ACLs of other resources and principals.

import { NameMap } from "../../../base/name_map.ts";
import type { Acl, AclFilter } from "../../../contracts/access/acls.ts";
import { topicNameMax } from "../../../base/limits.ts";
import { copyOf } from "../../../text/abbreviate.ts";
import { entryWeight, textWeightOf } from "../metadata_weights.ts";

/** The ACLs of one resource pattern, by principal. Never empty. */
export type PatternAcls = Map<string, Set<Acl>>;

/** Any client can fill the `matches` of all types with names of its choice, and no pool counts them. */
const matchesBytesMax = 4 * 1024 * 1024;
/** The memory of one of those entries, without the characters of its name. */
const matchBytes = 300;

class TypeIndex {
  readonly Literal = new NameMap<string, PatternAcls>();
  readonly Prefixed = new NameMap<string, PatternAcls>();
  /** The distinct lengths of the prefixes. Null after an ACL is added. */
  prefixLengths: readonly number[] | null = null;
  /** Results of `patternsOf` since the last change. The keys are copies, because a name can be a slice. */
  readonly matches = new NameMap<string, readonly PatternAcls[]>();
}

export class AclSet {
  /** The sum of `nameCharsOf`. */
  nameChars = 0;
  /** The sum of `aclWeightOf`. */
  weight = 0;
  readonly #byKey = new NameMap<string, Acl>();
  readonly #byType = new Map<Acl["resourceType"], TypeIndex>();
  /** What has been added to the `matches` of all types since they were last cleared together. */
  #matchesBytes = 0;
  readonly #matchesBytesMax: number;

  constructor(memoryLimit = Infinity) {
    this.#matchesBytesMax = Math.min(matchesBytesMax, memoryLimit / 256);
  }

  get size(): number {
    return this.#byKey.size;
  }

  /** In creation order. */
  values(): MapIterator<Acl> {
    return this.#byKey.values();
  }

  has(acl: Acl): boolean {
    return this.#byKey.has(keyOf(acl));
  }

  add(acl: Acl): void {
    if (this.has(acl)) return;
    this.#byKey.set(keyOf(acl), acl);
    this.nameChars += nameCharsOf(acl);
    this.weight += aclWeightOf(acl);
    const index = this.#byType.get(acl.resourceType) ?? new TypeIndex();
    const pattern: PatternAcls = index[acl.patternType].get(acl.resourceName) ?? new NameMap();
    pattern.set(acl.principal, (pattern.get(acl.principal) ?? new Set<Acl>()).add(acl));
    index[acl.patternType].set(acl.resourceName, pattern);
    index.prefixLengths = null;
    index.matches.clear();
    this.#byType.set(acl.resourceType, index);
  }

  delete(acl: Acl): void {
    const stored = this.#byKey.get(keyOf(acl));
    if (stored === undefined) return;
    this.#byKey.delete(keyOf(acl));
    this.nameChars -= nameCharsOf(acl);
    this.weight -= aclWeightOf(acl);
    const index = this.#byType.get(acl.resourceType);
    index?.matches.clear();
    const patterns = index?.[acl.patternType];
    const pattern = patterns?.get(acl.resourceName);
    const entries = pattern?.get(acl.principal);
    entries?.delete(stored);
    if (entries?.size === 0) pattern?.delete(acl.principal);
    if (pattern?.size === 0) patterns?.delete(acl.resourceName);
  }

  /** Takes constant time for an exact filter, and scans all ACLs otherwise. */
  find(filter: AclFilter): Acl[] {
    if (!isExact(filter))
      return this.values()
        .filter((acl) => isMatch(filter, acl))
        .toArray();
    const acl = this.#byKey.get(keyOf(filter));
    return acl === undefined ? [] : [acl];
  }

  /** The literal, wildcard and prefixed patterns that apply to a resource. */
  patternsOf(type: Acl["resourceType"], name: string): readonly PatternAcls[] {
    const index = this.#byType.get(type);
    if (index === undefined) return [];
    const cached = index.matches.get(name);
    if (cached !== undefined) return cached;
    index.prefixLengths ??= [...new Set(index.Prefixed.keys().map(({ length }) => length))];
    const patterns = [index.Literal.get(name), index.Literal.get("*")];
    for (const length of index.prefixLengths)
      if (length <= name.length) patterns.push(index.Prefixed.get(name.slice(0, length)));
    const matches = patterns.filter((pattern) => pattern !== undefined);
    if (name.length > topicNameMax) return matches;
    if (this.#matchesBytes >= this.#matchesBytesMax) {
      for (const each of this.#byType.values()) each.matches.clear();
      this.#matchesBytes = 0;
    }
    this.#matchesBytes += matchBytes + 2 * name.length;
    index.matches.set(copyOf(name), matches);
    return matches;
  }
}

export function nameCharsOf({ resourceName, principal, host }: Acl): number {
  return resourceName.length + principal.length + host.length;
}

/** Measures the key, in which an escaped character takes up to six. */
export function aclWeightOf(acl: Acl): number {
  return entryWeight + textWeightOf(keyOf(acl));
}

export function isExact(filter: AclFilter): boolean {
  return filter.patternType !== "Match" && !Object.values(filter).includes(null);
}

const plainFields = ["resourceType", "principal", "host", "operation", "permission"] as const;

function keyOf(acl: AclFilter): string {
  return JSON.stringify([
    acl.patternType,
    acl.resourceName,
    ...plainFields.map((field) => acl[field]),
  ]);
}

function isMatch(filter: AclFilter, acl: Acl): boolean {
  return (
    isPatternMatch(filter, acl) &&
    plainFields.every((field) => filter[field] === null || filter[field] === acl[field])
  );
}

function isPatternMatch({ patternType, resourceName: name }: AclFilter, acl: Acl): boolean {
  const isSameName = name === null || name === acl.resourceName;
  if (patternType !== "Match")
    return isSameName && (patternType === null || patternType === acl.patternType);
  if (name === null || isSameName) return true;
  return acl.patternType === "Literal"
    ? acl.resourceName === "*"
    : name.startsWith(acl.resourceName);
}
