// Partitions whose sealed epochs are on their way to where the next one is to lie: because a node
// leaves, or because somebody wants them there. All epochs of a partition arrive at once, when every
// node of the new placement has said that it holds its part; until then each lies where it was written.
//
// Invariants: a node counts only in the life in which it has said so, and only for the placement that
// it was asked for; what is open is never placed anew.

import type { Gathering } from "../../../base/epochs.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import type { PartitionTable } from "./partition_table.ts";

const nobody: readonly NodeId[] = [];

export class Gatherings {
  readonly #partitions: PartitionTable;
  readonly #under = new Map<Slot, Gathering>();

  constructor(partitions: PartitionTable) {
    this.#partitions = partitions;
  }

  of(slot: Slot): Gathering | null {
    return this.#under.get(slot) ?? null;
  }

  /** False: it is under way, or everything lies there. */
  begin(slot: Slot, index: number): boolean {
    if (this.#under.has(slot) || !this.#partitions.isScattered(slot)) return false;
    this.#under.set(slot, { since: index, held: nobody });
    return true;
  }

  /** The partition is to lie elsewhere: what was said holds no more. */
  redirect(slot: Slot, index: number): void {
    if (this.#under.has(slot)) this.#under.set(slot, { since: index, held: nobody });
  }

  /** There may be nothing left to gather. */
  check(slot: Slot): void {
    if (this.#under.has(slot) && !this.#partitions.isScattered(slot)) this.#under.delete(slot);
  }

  /**
   * The node holds its part. False, and nothing changes, unless the partition is gathered since this
   * index and its open epoch lies there already: no other epoch can be sealed elsewhere then.
   */
  hold(slot: Slot, since: number, node: NodeId, nodeset: readonly NodeId[]): boolean {
    const gathering = this.#under.get(slot);
    if (gathering?.since !== since || gathering.held.includes(node)) return false;
    if (!nodeset.includes(node) || !this.#partitions.isSettled(slot)) return false;
    const held = [...gathering.held, node];
    if (nodeset.every((each) => held.includes(each))) {
      this.#partitions.gather(slot);
      this.#under.delete(slot);
    } else this.#under.set(slot, { since, held });
    return true;
  }

  /** The node has begun another life, and may hold less. Returns the partitions that it had spoken of. */
  forget(node: NodeId): readonly Slot[] {
    const slots: Slot[] = [];
    for (const [slot, { since, held }] of this.#under) {
      if (!held.includes(node)) continue;
      this.#under.set(slot, { since, held: held.filter((each) => each !== node) });
      slots.push(slot);
    }
    return slots;
  }

  /** As a snapshot says. */
  place(slot: Slot, gathering: Gathering | null): void {
    if (gathering === null) this.#under.delete(slot);
    else this.#under.set(slot, gathering);
  }
}
