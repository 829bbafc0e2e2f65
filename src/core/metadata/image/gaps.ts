// The replicas that are out of sync. Storing these instead of the ISR means that a healthy or
// idle partition takes no memory and no records, even when a node restarts.

import { mergeGaps, type RecordedGap } from "../../../contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";

const noGaps: readonly RecordedGap[] = [];

export class Gaps {
  readonly #bySlot = new Map<Slot, readonly RecordedGap[]>();

  of(slot: Slot): readonly RecordedGap[] {
    return this.#bySlot.get(slot) ?? noGaps;
  }

  find(slot: Slot, node: NodeId): RecordedGap | undefined {
    return this.of(slot).find((gap) => gap.node === node);
  }

  /** The partitions that have a gap on any node. */
  slots(): MapIterator<Slot> {
    return this.#bySlot.keys();
  }

  add(slot: Slot, gap: RecordedGap): void {
    const merged = { ...mergeGaps(gap, this.find(slot, gap.node)), version: gap.version };
    this.remove(slot, gap.node);
    this.#bySlot.set(slot, [...this.of(slot), merged]);
  }

  remove(slot: Slot, node: NodeId): void {
    const rest = this.of(slot).filter((gap) => gap.node !== node);
    if (rest.length === 0) this.clear(slot);
    else this.#bySlot.set(slot, rest);
  }

  clear(slot: Slot): void {
    this.#bySlot.delete(slot);
  }
}
