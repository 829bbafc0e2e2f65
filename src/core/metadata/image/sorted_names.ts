// The keys of a map in order. After a change, only the changed keys are sorted and merged in.

import { countLeading, elementAt } from "../../../base/arrays.ts";

export class SortedNames {
  /** Increases with each change. */
  version = 0;
  readonly #map: ReadonlyMap<string, unknown>;
  #sorted: readonly string[] = [];
  /** The keys added or removed since `#sorted` was built. Null if all keys must be sorted. */
  #changed: Map<string, true> | null = null;

  constructor(map: ReadonlyMap<string, unknown>) {
    this.#map = map;
  }

  onChange(name: string): void {
    this.version += 1;
    this.#changed?.set(name, true);
    if ((this.#changed?.size ?? 0) > this.#sorted.length) this.#changed = null;
  }

  all(): readonly string[] {
    if (this.#changed?.size === 0) return this.#sorted;
    this.#sorted =
      this.#changed === null
        ? [...this.#map.keys()].sort()
        : this.#merge([...this.#changed.keys()].sort());
    this.#changed = new Map();
    return this.#sorted;
  }

  from(first: string, count: number): readonly string[] {
    const start = countBelow(this.all(), first);
    return this.#sorted.slice(start, start + count);
  }

  #merge(changed: readonly string[]): readonly string[] {
    const merged: string[] = [];
    let at = 0;
    const copyUpTo = (end: number): void => {
      for (; at < end; at += 1) merged.push(elementAt(this.#sorted, at));
    };
    for (const name of changed) {
      copyUpTo(countBelow(this.#sorted, name));
      if (this.#sorted[at] === name) at += 1;
      if (this.#map.has(name)) merged.push(name);
    }
    copyUpTo(this.#sorted.length);
    return merged;
  }
}

function countBelow(sorted: readonly string[], name: string): number {
  return countLeading(sorted.length, (at) => elementAt(sorted, at) < name);
}
