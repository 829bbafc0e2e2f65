// Reassignments in progress: partitions whose sealed epochs are being copied to the desired
// placement, because a node is leaving or an operator requested it. All epochs of a partition
// switch at once, when every node of the new placement has reported that it caught up.
//
// Invariants: a report counts only for the incarnation that sent it and the placement that it was
// about; the placement of an open epoch never changes.

import type { Reassignment } from "../../../contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import type { PartitionTable } from "./partition_table.ts";

const noNodes: readonly NodeId[] = [];

export class Reassignments {
  readonly #partitions: PartitionTable;
  readonly #inProgress = new Map<Slot, Reassignment>();

  constructor(partitions: PartitionTable) {
    this.#partitions = partitions;
  }

  get count(): number {
    return this.#inProgress.size;
  }

  of(slot: Slot): Reassignment | null {
    return this.#inProgress.get(slot) ?? null;
  }

  /** Returns false if a reassignment is already in progress or none is needed. */
  begin(slot: Slot, index: number): boolean {
    if (this.#inProgress.has(slot) || !this.#partitions.needsReassignment(slot)) return false;
    this.#inProgress.set(slot, { since: index, caughtUp: noNodes });
    return true;
  }

  /** Discards the reports after the desired placement changed. */
  restart(slot: Slot, index: number): void {
    if (this.#inProgress.has(slot)) this.#inProgress.set(slot, { since: index, caughtUp: noNodes });
  }

  /** Ends the reassignment if no epoch is left to move. */
  endIfUnneeded(slot: Slot): void {
    if (this.#inProgress.has(slot) && !this.#partitions.needsReassignment(slot))
      this.#inProgress.delete(slot);
  }

  /**
   * Records that a node caught up. Returns false and changes nothing unless the reassignment began
   * at `since` and the open epoch already has the desired placement. That ensures that no further
   * epoch can be sealed on the old nodes.
   */
  markCaughtUp(slot: Slot, since: number, node: NodeId, nodeset: readonly NodeId[]): boolean {
    const reassignment = this.#inProgress.get(slot);
    if (reassignment?.since !== since || reassignment.caughtUp.includes(node)) return false;
    if (!nodeset.includes(node) || !this.#partitions.isOpenAsDesired(slot)) return false;
    const caughtUp = [...reassignment.caughtUp, node];
    if (nodeset.every((each) => caughtUp.includes(each))) {
      this.#partitions.completeReassignment(slot);
      this.#inProgress.delete(slot);
    } else this.#inProgress.set(slot, { since, caughtUp });
    return true;
  }

  /**
   * Discards the reports of a restarted node, which may have lost data. Returns their partitions.
   */
  discardReports(node: NodeId): readonly Slot[] {
    const slots: Slot[] = [];
    for (const [slot, { since, caughtUp }] of this.#inProgress) {
      if (!caughtUp.includes(node)) continue;
      this.#inProgress.set(slot, { since, caughtUp: caughtUp.filter((each) => each !== node) });
      slots.push(slot);
    }
    return slots;
  }

  /** Sets the state from a snapshot. */
  restore(slot: Slot, reassignment: Reassignment | null): void {
    if (reassignment === null) this.#inProgress.delete(slot);
    else this.#inProgress.set(slot, reassignment);
  }
}
