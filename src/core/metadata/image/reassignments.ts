// Reassignments in progress: partitions whose sealed epochs are being copied, because a node is
// leaving or an operator requested it. They move to the desired placement, or each to a placement of
// its own if the partition is striped (ADR 97). All epochs of a partition switch at once, when every
// node of the new placements has reported that it caught up.
//
// Invariants: a report counts only for the incarnation that sent it and the placements that it was
// about; the placement of an open epoch never changes; the desired placement is the source of no move.

import { nodesetOf } from "../../../contracts/log/copyset.ts";
import {
  type PlacementMove,
  type Reassignment,
  reassignmentNodes,
} from "../../../contracts/log/epochs.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import type { Placements } from "../placement/placement_table.ts";
import type { PartitionTable } from "./partition_table.ts";

const noNodes: readonly NodeId[] = [];

/** The `moves` of a reassignment, by placement number. Null if all epochs get the desired placement. */
export type Moves = ReadonlyMap<number, number> | null;

export class Reassignments {
  readonly #partitions: PartitionTable;
  readonly #placements: Placements;
  readonly #inProgress = new Map<Slot, Reassignment>();
  readonly #moves = new Map<Slot, NonNullable<Moves>>();

  constructor(partitions: PartitionTable, placements: Placements) {
    this.#partitions = partitions;
    this.#placements = placements;
  }

  get count(): number {
    return this.#inProgress.size;
  }

  of(slot: Slot): Reassignment | null {
    return this.#inProgress.get(slot) ?? null;
  }

  movesOf(slot: Slot): Moves {
    return this.#moves.get(slot) ?? null;
  }

  /** The placement numbers that any move refers to. */
  *placementsUsed(): Iterable<number> {
    for (const moves of this.#moves.values()) for (const move of moves) yield* move;
  }

  /**
   * Begins, replaces or ends the partition's reassignment, and returns whether that changed anything.
   * The reports stay valid if the targets are the same.
   */
  update(slot: Slot, index: number, moves: Moves, hasNewDesired: boolean): boolean {
    const wasInProgress = this.#inProgress.has(slot);
    const before = this.movesOf(slot);
    const isSame =
      moves === null || before === null
        ? moves === before && !hasNewDesired
        : moves.size === before.size &&
          moves.entries().every(([from, to]) => before.get(from) === to);
    if (wasInProgress && isSame) return false;
    this.restore(slot, { since: index, caughtUp: noNodes }, moves);
    this.endIfUnneeded(slot);
    return wasInProgress || this.#inProgress.has(slot);
  }

  /** Ends the reassignment if no epoch is left to move. */
  endIfUnneeded(slot: Slot): void {
    if (!this.#inProgress.has(slot)) return;
    const moves = this.movesOf(slot);
    const isNeeded =
      moves === null
        ? this.#partitions.needsReassignment(slot)
        : this.#partitions.hasAnyPlacement(slot, moves);
    if (!isNeeded) this.restore(slot, null);
  }

  /** Forgets the moves of epochs that are gone. Their nodes may have left, and would never report. */
  pruneMoves(slot: Slot): void {
    const before = this.movesOf(slot);
    const progress = this.of(slot);
    if (before === null || progress === null) return;
    const moves = new Map(
      before.entries().filter(([from]) => this.#partitions.hasAnyPlacement(slot, new Set([from]))),
    );
    if (moves.size === before.size) return;
    const { since, caughtUp } = progress;
    const isAwaited = (to: number): boolean =>
      nodesetOf(this.#placements.at(to).table).some((node) => !caughtUp.includes(node));
    // Only a report completes a reassignment.
    const reports = moves.values().some(isAwaited) ? caughtUp : noNodes;
    this.restore(slot, { since, caughtUp: reports }, moves);
  }

  /**
   * Records that a node caught up. Returns false and changes nothing unless the reassignment began
   * at `since` and the open epoch already has the desired placement. That ensures that no further
   * epoch can be sealed on the old nodes.
   */
  markCaughtUp(slot: Slot, since: number, node: NodeId): boolean {
    const reassignment = this.#inProgress.get(slot);
    if (reassignment?.since !== since || reassignment.caughtUp.includes(node)) return false;
    const desired = this.#placements.at(this.#partitions.desiredOf(slot));
    const nodeset = reassignmentNodes(reassignment, desired);
    if (!nodeset.includes(node) || !this.#partitions.isOpenAsDesired(slot)) return false;
    const caughtUp = [...reassignment.caughtUp, node];
    if (nodeset.every((each) => caughtUp.includes(each))) {
      this.#partitions.completeReassignment(slot, this.movesOf(slot));
      this.restore(slot, null);
    } else this.#inProgress.set(slot, { ...reassignment, caughtUp });
    return true;
  }

  /**
   * Discards the reports of a restarted node, which may have lost data. Returns their partitions.
   */
  discardReports(node: NodeId): readonly Slot[] {
    const slots: Slot[] = [];
    for (const [slot, reassignment] of this.#inProgress) {
      if (!reassignment.caughtUp.includes(node)) continue;
      const caughtUp = reassignment.caughtUp.filter((each) => each !== node);
      this.#inProgress.set(slot, { ...reassignment, caughtUp });
      slots.push(slot);
    }
    return slots;
  }

  /** Sets the state, for example from a snapshot. */
  restore(slot: Slot, progress: Omit<Reassignment, "moves"> | null, moves: Moves = null): void {
    this.#moves.delete(slot);
    if (progress === null) return void this.#inProgress.delete(slot);
    if (moves === null) return void this.#inProgress.set(slot, progress);
    const pairs = Array.from(
      moves,
      ([from, to]): PlacementMove => ({
        from: this.#placements.at(from),
        to: this.#placements.at(to),
      }),
    );
    this.#moves.set(slot, moves);
    this.#inProgress.set(slot, { ...progress, moves: pairs });
  }
}
