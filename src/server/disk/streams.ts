// Which stream of the store a partition is, by its slot, and back. Everything that works on the data
// thread's store shares one of these.

import { assert } from "../../base/assert.ts";
import type { Slot } from "../../base/ids.ts";

const none = 0xffffffff;
const slotsAtStart = 64;

export class Streams {
  #streams = new Uint32Array(slotsAtStart).fill(none);
  /** For what the store reports on its own. */
  readonly #slots = new Map<number, Slot>();

  bind(slot: Slot, stream: number): void {
    if (slot >= this.#streams.length) {
      let capacity = this.#streams.length;
      while (capacity <= slot) capacity *= 2;
      const wider = new Uint32Array(capacity).fill(none);
      wider.set(this.#streams);
      this.#streams = wider;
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

  /** Null: the partition is not open in the store, or is deleted. */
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
