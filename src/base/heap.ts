// A binary min-heap. An owner that changes or removes elements in the middle tracks their indexes with
// `onPlace`.

import { elementAt } from "./arrays.ts";

export interface HeapOrder<T> {
  readonly isBefore: (a: T, b: T) => boolean;
  /** Called whenever an element is written to an index. */
  readonly onPlace?: (element: T, index: number) => void;
}

/**
 * Puts `element` in order among the first `size` elements of `heap`, in which the index `from` is free.
 * A heap of numbers calls this directly, to keep them in a typed array.
 */
export function sift<T>(
  heap: { [index: number]: T; readonly length: number },
  size: number,
  element: T,
  from: number,
  { isBefore, onPlace }: HeapOrder<T>,
): void {
  let at = from;
  for (;;) {
    let next = (at - 1) >> 1;
    if (at === 0 || at > from || !isBefore(element, elementAt(heap, next))) {
      next = 2 * at + 1;
      if (at < from || next >= size) break;
      if (next + 1 < size && isBefore(elementAt(heap, next + 1), elementAt(heap, next))) next += 1;
      if (!isBefore(elementAt(heap, next), element)) break;
    }
    const moved = elementAt(heap, next);
    heap[at] = moved;
    onPlace?.(moved, at);
    at = next;
  }
  heap[at] = element;
  onPlace?.(element, at);
}

export class Heap<T> {
  #elements: T[] = [];
  readonly #order: HeapOrder<T>;

  constructor(order: HeapOrder<T>) {
    this.#order = order;
  }

  get size(): number {
    return this.#elements.length;
  }

  get first(): T | undefined {
    return this.#elements[0];
  }

  add(element: T): void {
    const size = this.#elements.push(element);
    sift(this.#elements, size, element, size - 1, this.#order);
  }

  /** Restores the order after the element at `index` has changed. */
  update(index: number): void {
    sift(this.#elements, this.size, elementAt(this.#elements, index), index, this.#order);
  }

  /** The first element has index 0. */
  removeAt(index: number): void {
    const last = this.#elements.pop();
    if (last !== undefined && index < this.size)
      sift(this.#elements, this.size, last, index, this.#order);
  }

  /** Replaces all elements, without calls of `onPlace`. It keeps the array, because a sorted one is a heap. */
  reset(sorted: T[] = []): void {
    this.#elements = sorted;
  }
}
