// The gaps that new leaders have yet to report for offline replicas. A new leader reports them only after
// its failover, and may fail before that. So every image notes the seals as it applies them, and the
// controller records the gaps that remain before it unfences their node (ADR 150).
//
// Only planning reads this state, and snapshots omit it.

import type { NodeId, Slot } from "../../../base/ids.ts";
import { hasMember } from "../../../contracts/log/copyset.ts";
import { epochAfter, type Gap } from "../../../contracts/log/epochs.ts";
import type { MetadataView } from "./metadata_view.ts";

export class UnreportedGaps {
  /** For each offline node, and each partition that was sealed meanwhile: the first unreported epoch. */
  readonly #byNode = new Map<NodeId, Map<Slot, number>>();

  *of(image: MetadataView, node: NodeId): Generator<readonly [Slot, Gap]> {
    for (const [slot, first] of this.#byNode.get(node) ?? []) {
      if (first >= image.targetOf(slot)) continue;
      const epochs = image.epochsOf(slot);
      const last = epochs.ranges.findLast(
        ({ epoch, end, placement }) =>
          end >= 0 && epoch >= first && hasMember(placement.table, node),
      );
      const from = epochAfter(epochs, first - 1)?.start;
      if (last !== undefined && from !== undefined) yield [slot, { node, from, epoch: last.epoch }];
    }
  }

  /** A node that registers again needs no gaps, because it is unproven. */
  setOffline(node: NodeId, isOffline: boolean): void {
    if (!isOffline) this.#byNode.delete(node);
    else if (!this.#byNode.has(node)) this.#byNode.set(node, new Map());
  }

  /** Clients wait for a seal, so `of` finds out whether the node is a replica at all. */
  onSeal(slot: Slot, epoch: number): void {
    for (const firsts of this.#byNode.values())
      firsts.set(slot, Math.min(epoch, firsts.get(slot) ?? epoch));
  }

  onReport(slot: Slot, { node, epoch }: Gap): void {
    const firsts = this.#byNode.get(node);
    if (epoch >= (firsts?.get(slot) ?? Infinity)) firsts?.set(slot, epoch + 1);
  }

  clear(slot: Slot): void {
    for (const firsts of this.#byNode.values()) firsts.delete(slot);
  }
}
