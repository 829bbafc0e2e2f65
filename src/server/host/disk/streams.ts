// Maps partition slots to the store's stream ids and back. All users of a store share one instance.
//
// The store reuses the id of a deleted stream within seconds, and a read can wait in a queue for
// longer. Its result is therefore valid only if the id still belongs to the slot that it was for.

import { assert } from "../../../base/assert.ts";
import type { Slot } from "../../../base/ids.ts";

const none = 0xffffffff;
const initialCapacity = 64;

export class Streams {
  #streams = new Uint32Array(initialCapacity).fill(none);
  /** The reverse mapping, for completions and events. */
  readonly #slots = new Map<number, Slot>();

  bind(slot: Slot, stream: number): void {
    if (slot >= this.#streams.length) {
      let capacity = this.#streams.length;
      while (capacity <= slot) capacity *= 2;
      const larger = new Uint32Array(capacity).fill(none);
      larger.set(this.#streams);
      this.#streams = larger;
    }
    this.#streams[slot] = stream;
    this.#slots.set(stream, slot);
  }

  unbind(slot: Slot): void {
    const stream = this.find(slot);
    if (stream === null) return;
    this.#slots.delete(stream);
    this.#streams[slot] = none;
  }

  /** Returns null if the partition is not open or was deleted. */
  find(slot: Slot): number | null {
    const stream = this.#streams[slot] ?? none;
    return stream === none ? null : stream;
  }

  of(slot: Slot): number {
    const stream = this.#streams[slot] ?? none;
    assert(stream !== none, "the partition was opened in the store");
    return stream;
  }

  slotOf(stream: number): Slot | null {
    return this.#slots.get(stream) ?? null;
  }
}
