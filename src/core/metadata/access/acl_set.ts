// The cluster's ACLs, indexed by resource pattern, principal and host, so that the cost of a decision
// does not depend on the ACLs of other resources, principals and hosts.

import { countLeading, elementAt } from "../../../base/arrays.ts";
import type { Acl, AclFilter } from "../../../contracts/access/acls.ts";
import { addressBits, rangeBits } from "../../../contracts/access/ip_bits.ts";
import { topicNameMax } from "../../../limits/limits.ts";
import { copyOf } from "../../../text/abbreviate.ts";
import { entryWeight, textWeightOf } from "../metadata_weights.ts";

/** The ACLs of one resource pattern, by principal and then by `rangeOf`. No level is empty. */
export type PatternAcls = Map<string, Map<string, Set<Acl>>>;

/** The range of the host "*". It is a prefix of every address. */
const anyHost = "";
const onlyAnyHost = [anyHost];
/** Starts the key of a host that is not an address. No address has that prefix. */
const hostNamePrefix = "?";
const parsedAddressesMax = 2500;

/** Any client can fill the `matches` of all types with names of its choice, and no pool counts them. */
const matchesBytesMax = 4 * 1024 * 1024;
/** The memory of one of those entries, without the characters of its name. */
const matchBytes = 300;

class TypeIndex {
  readonly Literal = new Map<string, PatternAcls>();
  readonly Prefixed = new Map<string, PatternAcls>();
  /** The keys of `Prefixed`, sorted. */
  readonly prefixes: string[] = [];
  /** The Allow ACLs by principal. No set is empty. */
  readonly allows = new Map<string, Set<Acl>>();
  /** Results of `patternsOf` since the last change. The keys are copies, because a name can be a slice. */
  readonly matches = new Map<string, readonly PatternAcls[]>();
}

export class AclSet {
  /** The sum of `nameCharsOf`. */
  nameChars = 0;
  /** The sum of `aclWeightOf`. */
  weight = 0;
  readonly #byKey = new Map<string, Acl>();
  readonly #byType = new Map<Acl["resourceType"], TypeIndex>();
  /** What has been added to the `matches` of all types since they were last cleared together. */
  #matchesBytes = 0;
  /** Whether any ACL has had a host other than "*". */
  #hasHosts = false;
  /** The lengths of the ranges that ACLs have had. There are at most 130. */
  readonly #rangeLengths = new Set<number>();
  readonly #addressBits = new Map<string, string | null>();
  /** The last result of `rangesOf`. A request can cause 100,000 decisions. */
  #last: { readonly address: string; readonly ranges: readonly string[] | null } | null = null;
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
    const pattern: PatternAcls = index[acl.patternType].get(acl.resourceName) ?? new Map();
    if (acl.patternType === "Prefixed" && pattern.size === 0)
      index.prefixes.splice(countUpTo(index.prefixes, acl.resourceName), 0, acl.resourceName);
    const byRange = pattern.get(acl.principal) ?? new Map<string, Set<Acl>>();
    const range = rangeOf(acl);
    byRange.set(range, (byRange.get(range) ?? new Set<Acl>()).add(acl));
    pattern.set(acl.principal, byRange);
    if (acl.permission === "Allow")
      index.allows.set(acl.principal, (index.allows.get(acl.principal) ?? new Set<Acl>()).add(acl));
    if (!range.startsWith(hostNamePrefix)) this.#rangeLengths.add(range.length);
    this.#hasHosts ||= range !== anyHost;
    this.#last = null;
    index[acl.patternType].set(acl.resourceName, pattern);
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
    const allows = index?.allows.get(acl.principal);
    allows?.delete(stored);
    if (allows?.size === 0) index?.allows.delete(acl.principal);
    const patterns = index?.[acl.patternType];
    const pattern = patterns?.get(acl.resourceName);
    const byRange = pattern?.get(acl.principal);
    const range = rangeOf(acl);
    const entries = byRange?.get(range);
    entries?.delete(stored);
    if (entries?.size === 0) byRange?.delete(range);
    if (byRange?.size === 0) pattern?.delete(acl.principal);
    if (pattern?.size !== 0) return;
    patterns?.delete(acl.resourceName);
    if (acl.patternType === "Prefixed")
      index?.prefixes.splice(countUpTo(index.prefixes, acl.resourceName) - 1, 1);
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

  /** The Allow ACLs that name exactly this principal. */
  allowsOf(type: Acl["resourceType"], principal: string): Iterable<Acl> {
    return this.#byType.get(type)?.allows.get(principal) ?? [];
  }

  /** The ranges that contain a client's address and may have ACLs. Null if the address is unknown. */
  rangesOf(address: string): readonly string[] | null {
    if (!this.#hasHosts) return onlyAnyHost;
    if (this.#last?.address === address) return this.#last.ranges;
    const parsed = this.#addressBits;
    if (parsed.size > parsedAddressesMax) parsed.clear();
    if (!parsed.has(address)) parsed.set(address, addressBits(address));
    const bits = parsed.get(address) ?? null;
    const ranges =
      bits === null
        ? null
        : [...this.#rangeLengths].filter((n) => n <= bits.length).map((n) => bits.slice(0, n));
    this.#last = { address, ranges };
    return ranges;
  }

  /** The literal, wildcard and prefixed patterns that apply to a resource. */
  patternsOf(type: Acl["resourceType"], name: string): readonly PatternAcls[] {
    const index = this.#byType.get(type);
    if (index === undefined) return [];
    const cached = index.matches.get(name);
    if (cached !== undefined) return cached;
    const patterns = [index.Literal.get(name), index.Literal.get("*")];
    for (const prefix of prefixesOf(name, index.prefixes))
      patterns.push(index.Prefixed.get(prefix));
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

function countUpTo(sorted: readonly string[], last: string, end = sorted.length): number {
  return countLeading(end, (i) => elementAt(sorted, i) <= last);
}

/**
 * The entries that `name` starts with. An entry that sorts between such a prefix and the name has that
 * prefix too, so each search continues with what the name shares with the entry that it has found.
 */
function prefixesOf(name: string, sorted: readonly string[]): string[] {
  const prefixes: string[] = [];
  for (let count = countUpTo(sorted, name); count > 0;) {
    const entry = elementAt(sorted, count - 1);
    let shared = 0;
    while (shared < entry.length && entry.charCodeAt(shared) === name.charCodeAt(shared))
      shared += 1;
    if (shared === entry.length) prefixes.push(entry);
    count = countUpTo(sorted, entry.slice(0, shared), count - 1);
  }
  return prefixes;
}

function rangeOf({ host }: Acl): string {
  return host === "*" ? anyHost : (rangeBits(host) ?? hostNamePrefix + host);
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
