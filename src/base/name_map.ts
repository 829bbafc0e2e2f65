// A Map and a Set for keys that clients choose: names, IDs and other numbers. JavaScriptCore's hash
// functions have no secret, so a client can put any number of keys into one bucket of a plain Map.
// Both iterate in insertion order. Do not pass them to structuredClone, postMessage, msgpackr or
// Bun.deepEquals, which read the underlying collection.

import { countLeading, elementAt } from "./arrays.ts";
import { partitionsMax } from "./limits.ts";

/** Names that are hashed. Further ones are found by binary search. */
export const hashedNamesMax = 256;
/** Longer names are never hashed, because a lookup would compare all of those that collide in full. */
export const hashedCharsMax = 256;
const runLengthMax = 512;

type Name = string | number | bigint;

/** Objects are hashed by address, and too few valid partition numbers share a hash. */
function isName(key: unknown): key is Name {
  if (typeof key !== "number") return typeof key === "string" || typeof key === "bigint";
  return key < 0 || key >= partitionsMax || key % 1 > 0;
}

function isLong(name: Name): boolean {
  return typeof name === "string" && name.length > hashedCharsMax;
}

function mayHash(name: Name, size: number): boolean {
  return size < hashedNamesMax && !isLong(name);
}

/** Stands for a name as a key of the underlying collection, which hashes it by its address. */
class Alias {
  readonly name: Name;

  constructor(name: Name) {
    this.name = name;
  }
}

/** Where a name is or would be inserted, and its alias if it has one. */
interface Search {
  name: Name;
  readonly run: number;
  readonly at: number;
  readonly alias: Alias | null;
}

let tableCount = 0;
/**
 * By table, its last search for a long name, which a handler may repeat for each element of a request.
 * Only a few tables are remembered, because no budget is charged for a name that is not stored.
 */
const longSearches = new Map<number, Search>();
const longSearchesMax = 8;
/** Of a name that is not long. An insertion usually follows. */
let lastMiss: { readonly tableId: number; readonly search: Search } | null = null;

class Aliases {
  readonly #id = ++tableCount;
  /** Sorted by name, and split into nonempty runs so that an insertion moves few aliases. */
  #runs: Alias[][] = [];
  /** Of a name that is not long. */
  #lastHit: Search | null = null;

  /** Returns the key itself if it has no alias. */
  find<K>(key: K & Name): K {
    return (this.#search(key).alias as K | null) ?? key; // proof: nameOf converts it back
  }

  add<K>(key: K & Name): K {
    const alias = new Alias(key);
    const { run, at } = this.#search(key);
    const aliases = (this.#runs[run] ??= []);
    aliases.splice(at, 0, alias);
    if (aliases.length > runLengthMax)
      this.#runs.splice(run + 1, 0, aliases.splice(runLengthMax / 2));
    this.#forgetSearches();
    return alias as K; // proof: nameOf converts it back
  }

  delete({ name }: Alias): void {
    const { run, at } = this.#search(name);
    this.#runs[run] = removeAt(elementAt(this.#runs, run), at);
    if (this.#runs[run].length === 0) this.#runs = removeAt(this.#runs, run);
    this.#forgetSearches();
  }

  #search(name: Name): Search {
    if (lastMiss?.tableId === this.#id && lastMiss.search.name === name) return lastMiss.search;
    const last = isLong(name) ? longSearches.get(this.#id) : this.#lastHit;
    if (last?.name === name) {
      // The same string compares by address, but an equal one by all its characters.
      last.name = name;
      return last;
    }
    const runs = this.#runs;
    const run = countLeading(runs.length - 1, (i) => isBefore(runs[i]?.at(-1)?.name ?? name, name));
    const aliases = runs[run] ?? [];
    const at = countLeading(aliases.length, (i) => isBefore(aliases[i]?.name ?? name, name));
    const next = aliases[at];
    const search = { name, run, at, alias: next?.name === name ? next : null };
    if (isLong(name)) {
      longSearches.delete(this.#id);
      if (longSearches.size === longSearchesMax)
        longSearches.delete(longSearches.keys().next().value ?? 0);
      longSearches.set(this.#id, search);
    } else if (search.alias === null) lastMiss = { tableId: this.#id, search };
    else this.#lastHit = search;
    return search;
  }

  #forgetSearches(): void {
    this.#lastHit = lastMiss = null;
    longSearches.delete(this.#id);
  }
}

export class NameMap<K, V> extends Map<K, V> {
  #aliases: Aliases | null = null;

  constructor(entries?: Iterable<readonly [K, V]>) {
    super();
    if (entries !== undefined) for (const [key, value] of entries) this.set(key, value);
  }

  static override groupBy<K, T>(
    values: Iterable<T>,
    keyOf: (value: T, index: number) => K,
  ): Map<K, T[]> {
    const groups = new NameMap<K, T[]>();
    let index = 0;
    for (const value of values) {
      const key = keyOf(value, index++);
      const group = groups.get(key);
      if (group === undefined) groups.set(key, [value]);
      else group.push(value);
    }
    return groups;
  }

  /** Returns an equal key. A long one is the map's own string, which takes no memory to keep. */
  intern(key: K): K {
    return nameOf(this.#storedKey(key));
  }

  override get(key: K): V | undefined {
    return super.get(this.#storedKey(key));
  }

  override has(key: K): boolean {
    return super.has(this.#storedKey(key));
  }

  override set(key: K, value: V): this {
    const stored = this.#storedKey(key);
    if (!isName(stored) || mayHash(stored, this.size) || super.has(stored))
      return super.set(stored, value);
    return super.set((this.#aliases ??= new Aliases()).add<K>(stored), value);
  }

  override delete(key: K): boolean {
    const stored = this.#storedKey(key);
    if (stored instanceof Alias) this.#aliases?.delete(stored);
    return super.delete(stored);
  }

  override clear(): void {
    this.#aliases = null;
    super.clear();
  }

  override *keys(): MapIterator<K> {
    for (const key of super.keys()) yield nameOf(key);
  }

  override *entries(): MapIterator<[K, V]> {
    for (const [key, value] of super.entries()) yield [nameOf(key), value];
  }

  override [Symbol.iterator](): MapIterator<[K, V]> {
    return this.entries();
  }

  override forEach(visit: (value: V, key: K, map: Map<K, V>) => void): void {
    for (const [key, value] of this) visit(value, key, this);
  }

  #storedKey(key: K): K {
    if (this.#aliases === null || !isName(key) || super.has(key)) return key;
    return this.#aliases.find<K>(key);
  }
}

export class NameSet<K> extends Set<K> {
  #aliases: Aliases | null = null;

  constructor(keys?: Iterable<K> | null) {
    super();
    if (keys !== undefined && keys !== null) for (const key of keys) this.add(key);
  }

  override has(key: K): boolean {
    return super.has(this.#storedKey(key));
  }

  override add(key: K): this {
    const stored = this.#storedKey(key);
    if (!isName(stored) || mayHash(stored, this.size) || super.has(stored))
      return super.add(stored);
    return super.add((this.#aliases ??= new Aliases()).add<K>(stored));
  }

  override delete(key: K): boolean {
    const stored = this.#storedKey(key);
    if (stored instanceof Alias) this.#aliases?.delete(stored);
    return super.delete(stored);
  }

  override clear(): void {
    this.#aliases = null;
    super.clear();
  }

  override *keys(): SetIterator<K> {
    for (const key of super.keys()) yield nameOf(key);
  }

  override values(): SetIterator<K> {
    return this.keys();
  }

  override *entries(): SetIterator<[K, K]> {
    for (const key of this) yield [key, key];
  }

  override [Symbol.iterator](): SetIterator<K> {
    return this.keys();
  }

  override forEach(visit: (value: K, key: K, set: Set<K>) => void): void {
    for (const key of this) visit(key, key, this);
  }

  // The inherited set operations would read the aliases, and return plain sets.

  override union<U>(other: ReadonlySetLike<U>): Set<K | U> {
    return new NameSet([...this, ...Iterator.from(other.keys())]);
  }

  /** Keeps the order of the smaller set, like a plain Set. */
  override intersection<U>(other: ReadonlySetLike<U>): Set<K & U> {
    const [smaller, larger]: [ReadonlySetLike<unknown>, ReadonlySetLike<unknown>] =
      this.size <= other.size ? [this, other] : [other, this];
    return new NameSet(
      Iterator.from(smaller.keys()).filter((key): key is K & U => larger.has(key)),
    );
  }

  override difference(other: ReadonlySetLike<unknown>): Set<K> {
    return new NameSet(this.keys().filter((key) => !other.has(key)));
  }

  override symmetricDifference<U>(other: ReadonlySetLike<U>): Set<K | U> {
    return this.union(other).difference(this.intersection(other));
  }

  override isSubsetOf(other: ReadonlySetLike<unknown>): boolean {
    return this.intersection(other).size === this.size;
  }

  override isSupersetOf(other: ReadonlySetLike<unknown>): boolean {
    return this.intersection(other).size === other.size;
  }

  override isDisjointFrom(other: ReadonlySetLike<unknown>): boolean {
    return this.intersection(other).size === 0;
  }

  #storedKey(key: K): K {
    if (this.#aliases === null || !isName(key) || super.has(key)) return key;
    return this.#aliases.find<K>(key);
  }
}

/** `splice` keeps an array's capacity, so this returns a copy whenever the length has halved. */
function removeAt<T>(array: T[], index: number): T[] {
  array.splice(index, 1);
  return (array.length & (array.length - 1)) === 0 ? array.slice() : array;
}

function nameOf<K>(stored: K): K {
  return stored instanceof Alias ? (stored.name as K) : stored; // proof: it replaced this key
}

function isBefore(a: Name, b: Name): boolean {
  return typeof a === typeof b ? a < b : typeof a < typeof b;
}
