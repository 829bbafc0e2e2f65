// A Map for names that clients choose and that accumulate across requests. JavaScriptCore's string
// hash has no secret, so a client can put any number of names into one bucket of a plain Map.

/** Names that are hashed. Further ones are found by binary search. */
export const hashedNamesMax = 256;
const runLengthMax = 512;

/** Stands for a name as a key of the underlying Map, which hashes it by its address. */
class Alias {
  readonly name: string;

  constructor(name: string) {
    this.name = name;
  }
}

/** Iterates in insertion order, like a Map. Do not pass it to structuredClone or postMessage. */
export class NameMap<K, V> extends Map<K, V> {
  /** Sorted by name, and split into nonempty runs so that an insertion moves few aliases. */
  #runs: Alias[][] | null = null;
  /** The last search. A handler may look up one long name for each element of a request. */
  #last: { readonly name: string; readonly run: number; readonly at: number } | null = null;

  constructor(entries: Iterable<readonly [K, V]> = []) {
    super();
    for (const [key, value] of entries) this.set(key, value);
  }

  override get(key: K): V | undefined {
    return super.get(this.#storedKey(key));
  }

  override has(key: K): boolean {
    return super.has(this.#storedKey(key));
  }

  override set(key: K, value: V): this {
    const stored = this.#storedKey(key);
    if (typeof stored !== "string" || this.size < hashedNamesMax || super.has(stored))
      return super.set(stored, value);
    const alias = new Alias(stored);
    const { run, at } = this.#search(stored);
    const runs = (this.#runs ??= []);
    const aliases = (runs[run] ??= []);
    aliases.splice(at, 0, alias);
    if (aliases.length > runLengthMax) runs.splice(run + 1, 0, aliases.splice(runLengthMax / 2));
    this.#last = null;
    return super.set(alias as K, value); // proof: nameOf converts it back
  }

  override delete(key: K): boolean {
    const stored = this.#storedKey(key);
    if (stored instanceof Alias) {
      const { run, at } = this.#search(stored.name);
      this.#runs?.[run]?.splice(at, 1);
      if (this.#runs?.[run]?.length === 0) this.#runs.splice(run, 1);
      this.#last = null;
    }
    return super.delete(stored);
  }

  override clear(): void {
    this.#runs = null;
    this.#last = null;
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
    if (this.#runs === null || typeof key !== "string" || super.has(key)) return key;
    const { run, at } = this.#search(key);
    const alias = this.#runs[run]?.[at];
    return alias?.name === key ? (alias as K) : key; // proof: nameOf converts it back
  }

  /** Returns where the name is, or where it would be inserted. */
  #search(name: string): { readonly run: number; readonly at: number } {
    if (this.#last?.name === name) return this.#last;
    const runs = this.#runs ?? [];
    const run = countLeading(runs.length - 1, (i) => (runs[i]?.at(-1)?.name ?? name) < name);
    const aliases = runs[run] ?? [];
    const at = countLeading(aliases.length, (i) => (aliases[i]?.name ?? name) < name);
    this.#last = { name, run, at };
    return this.#last;
  }
}

function nameOf<K>(stored: K): K {
  return stored instanceof Alias ? (stored.name as K) : stored; // proof: it replaced this key
}

/** `isBefore` must hold for a prefix of the indexes below `length`. Returns the prefix's length. */
function countLeading(length: number, isBefore: (index: number) => boolean): number {
  let low = 0;
  for (let high = length; low < high; ) {
    const middle = (low + high) >>> 1;
    if (isBefore(middle)) low = middle + 1;
    else high = middle;
  }
  return low;
}
