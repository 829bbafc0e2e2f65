// One first-in, first-out queue per owner. The owners are served in round robin, so an item waits for one item of
// each other owner, however many they have queued.

import { assert } from "../base/assert.ts";

/** A linked list, because finding the first element of a Set takes linear time after deletions. */
interface Line<Owner, T> {
  readonly owner: Owner;
  size: number;
  first: Entry<Owner, T> | null;
  last: Entry<Owner, T> | null;
}

interface Entry<Owner, T> {
  readonly item: T;
  readonly line: Line<Owner, T>;
  previous: Entry<Owner, T> | null;
  next: Entry<Owner, T> | null;
}

export class FairQueue<Owner, T extends object> {
  /** In the order in which they are served. No line is empty. */
  readonly #lines = new Map<Owner, Line<Owner, T>>();
  readonly #entries = new Map<T, Entry<Owner, T>>();

  get size(): number {
    return this.#entries.size;
  }

  sizeOf(owner: Owner): number {
    return this.#lines.get(owner)?.size ?? 0;
  }

  firstOf(owner: Owner): T | undefined {
    return this.#lines.get(owner)?.first?.item;
  }

  /** The next item. */
  get first(): T | undefined {
    return this.size === 0 ? undefined : this.#lines.values().next().value?.first?.item;
  }

  /** Yields each owner's first item, in round robin. After a `take`, that owner's next item follows too. */
  *heads(): Generator<readonly [Owner, T]> {
    for (const { owner, first } of this.#lines.values()) if (first) yield [owner, first.item];
  }

  add(owner: Owner, item: T): void {
    assert(!this.#entries.has(item), "an item is queued once");
    const line = this.#lines.get(owner) ?? { owner, size: 0, first: null, last: null };
    this.#lines.set(owner, line);
    const entry = { item, line, previous: line.last, next: null };
    if (line.last === null) line.first = entry;
    else line.last.next = entry;
    line.last = entry;
    line.size += 1;
    this.#entries.set(item, entry);
  }

  /** Removes the item if it is queued, and moves its owner to the back. */
  take(item: T): void {
    const line = this.#entries.get(item)?.line;
    this.cancel(item);
    if (line !== undefined) this.moveToBack(line.owner);
  }

  /** Lets every other owner go first. */
  moveToBack(owner: Owner): void {
    const line = this.#lines.get(owner);
    if (line !== undefined && this.#lines.delete(owner)) this.#lines.set(owner, line);
  }

  /** Removes the item if it is queued. Its owner keeps its place. */
  cancel(item: T): void {
    const entry = this.#entries.get(item);
    if (entry === undefined) return;
    this.#entries.delete(item);
    const { line, previous, next } = entry;
    if (previous === null) line.first = next;
    else previous.next = next;
    if (next === null) line.last = previous;
    else next.previous = previous;
    line.size -= 1;
    if (line.size === 0) this.#lines.delete(line.owner);
  }

  clear(): void {
    this.#lines.clear();
    this.#entries.clear();
  }
}
