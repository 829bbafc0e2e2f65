// Decides where each epoch of a striped partition goes in a reassignment (ADR 97). The record that
// starts it names only partitions or nodes, so every image derives the moves from its own state.

import type { NodeId, Slot } from "../../../base/ids.ts";
import { isLeaving } from "../../../contracts/host/commands.ts";
import { type CopysetTable, nodesetOf, type Placement } from "../../../contracts/log/copyset.ts";
import { placementOf } from "../placement/placement_table.ts";
import { type RefitRules, refitTable } from "../placement/refit.ts";
import type { MetadataView } from "./metadata_view.ts";

/** Caches its results, so it is valid while one record is applied. */
export class EpochMoves {
  readonly #image: MetadataView;
  readonly #leaving: readonly NodeId[];
  readonly #tables = new Map<string, CopysetTable>();

  /** `leaving` adds the nodes whose new state follows later in the same log entry. */
  constructor(image: MetadataView, leaving: readonly NodeId[] = []) {
    this.#image = image;
    this.#leaving = leaving;
  }

  /** Returns the new placement of each epoch that needs one, by its current placement. */
  of(slot: Slot, leader: NodeId): ReadonlyMap<Placement, Placement> {
    const image = this.#image;
    const [desired, ...sources] = image.placementsOf(slot);
    const moves = new Map<Placement, Placement>();
    if (desired === undefined || sources.length === 0) return moves;
    const abandoned = image.uncleanElectionOf(slot)?.abandoned ?? [];
    const rules = this.#rulesFor(desired.table, leader, abandoned);
    const { writeQuorum } = desired;
    for (const source of sources) {
      // Keeping a target that is still valid keeps the batches that were copied for it.
      const earlier = image.reassignmentOf(slot)?.moves?.find(({ from }) => from === source)?.to;
      const key = `${source.table.id} ${desired.table.id} ${leader} ${abandoned.join()}`;
      const table = this.#tables.get(key) ?? refitTable(source.table, rules);
      this.#tables.set(key, table);
      const canSparesStay = source.spares?.nodes.every((node) => rules.canStay(node)) ?? true;
      if (table === source.table && canSparesStay && source.writeQuorum >= writeQuorum) continue;
      const next =
        earlier !== undefined && isValid(earlier.table, source.table, rules)
          ? earlier.table
          : table;
      moves.set(source, placementOf(next, source.salt, source.shift, writeQuorum));
    }
    return moves;
  }

  #rulesFor(desired: CopysetTable, leader: NodeId, abandoned: readonly NodeId[]): RefitRules {
    const image = this.#image;
    const nodeset = nodesetOf(desired);
    const canStay = (node: NodeId): boolean => {
      if (nodeset.includes(node)) return true;
      if (this.#leaving.includes(node) || abandoned.includes(node)) return false;
      return (
        !isLeaving(image.nodeOf(node)?.state ?? "lost") && desired.pinned?.includes(node) !== false
      );
    };
    // A coordinator stores none of its own epoch, so it is likely to have the most space.
    const isReceiver = canStay(leader) && image.nodeOf(leader)?.isCoordinatorOnly === false;
    return {
      width: desired.width,
      receivers: isReceiver ? [...new Set([...nodeset, leader])] : nodeset,
      locationOf: (node) => image.nodeOf(node) ?? { rack: null, machine: node },
      canStay,
      fullnessOf: (node) => image.nodeOf(node)?.fullness ?? 0,
    };
  }
}

function isValid(target: CopysetTable, source: CopysetTable, rules: RefitRules): boolean {
  const staying = nodesetOf(source).filter((node) => rules.canStay(node));
  const isAllowed = (node: NodeId) => staying.includes(node) || rules.receivers.includes(node);
  return target.width === rules.width && nodesetOf(target).every(isAllowed);
}
