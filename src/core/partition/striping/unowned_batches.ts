// Tells the store which batches of sealed epochs belong on other nodes, so that segment merges can
// leave them out (ADR 97). A node has such batches after a reassignment took blocks from it, or was
// canceled after it had copied some.
//
// A node gains blocks only through a reassignment, for which it reports that it has their batches. So
// the store has no rules while one is in progress.
//
// A node with older metadata may still count on the batches:
//
// 1. Leader 1 has yet to apply the record that moves a block from nodes 2 and 3 to nodes 4 and 5.
// 2. Nodes 2 and 3 apply it, and drop the block.
// 3. They report that they lack its batches, and the leader takes that for a read quorum.
//
// So such a response carries `ownedSince`, and the leader ignores it until it has applied that index.

import type { NodeId, Slot } from "../../../base/ids.ts";
import { portionOf } from "../../../limits/portions.ts";
import type { UnownedRule } from "../../../contracts/host/node_contract.ts";
import { copysetCount, positionOf } from "../../../contracts/log/copyset.ts";
import type { EpochRange } from "../../../contracts/log/epochs.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";

interface Logs {
  isStored(slot: Slot): boolean;
  isLocal(slot: Slot): boolean;
}

export class UnownedBatches implements PartitionFeature {
  readonly #env: Environment;
  readonly #logs: Logs;
  /** Only partitions whose stream is open. */
  readonly #ownedSince = new Map<Slot, number>();
  /** The store has the rules of the epochs that end at or below this offset. */
  readonly #disownedTo = new Map<Slot, number>();
  /** Partitions that changed during a snapshot. */
  readonly #deferred = new Set<Slot>();

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /** This node has dropped no batch that the metadata at this or a later index places on it. */
  ownedSince(slot: Slot): number {
    return this.#ownedSince.get(slot) ?? 0;
  }

  onChange(slot: Slot): void {
    const { image, effects } = this.#env;
    if (!this.#logs.isStored(slot)) return;
    // An earlier process, or an earlier replica on this node, may have dropped batches.
    if (!this.#ownedSince.has(slot)) this.#ownedSince.set(slot, image.index);
    // A snapshot can skip a whole reassignment, and lists those in progress after the partitions.
    const isUnsettled = image.isLoadingSnapshot || image.reassignmentOf(slot) !== null;
    if (isUnsettled && (this.#disownedTo.get(slot) ?? 0) > 0) {
      effects.disk.ownAll(slot);
      this.#disownedTo.delete(slot);
    }
    if (image.isLoadingSnapshot && !this.#logs.isLocal(slot)) this.#deferred.add(slot);
    else if (!isUnsettled) this.#disown(slot);
  }

  tick(): void {
    if (this.#deferred.size === 0 || this.#env.image.isLoadingSnapshot) return;
    const countMax = portionOf(this.#env.settings, "unownedVisitsPerTick", this.#deferred.size);
    for (const slot of this.#deferred.values().take(countMax)) {
      this.#deferred.delete(slot);
      this.onChange(slot);
    }
  }

  onRemoved(slot: Slot): void {
    this.#ownedSince.delete(slot);
    this.#disownedTo.delete(slot);
    this.#deferred.delete(slot);
  }

  #disown(slot: Slot): void {
    const { image, settings, effects } = this.#env;
    const from = this.#disownedTo.get(slot) ?? 0;
    const to = image.targetStartOf(slot);
    if (from === to || this.#logs.isLocal(slot)) return;
    this.#disownedTo.set(slot, to);
    for (const range of image.epochsOf(slot).ranges) {
      const rule = range.end > from ? ruleOf(range, from, settings.nodeId) : null;
      if (rule === null) continue;
      this.#ownedSince.set(slot, image.index);
      effects.disk.disown(slot, rule);
    }
  }
}

/** Null if the node is a replica of every batch of the sealed range from offset `from` on. */
function ruleOf(range: EpochRange, from: number, node: NodeId): UnownedRule | null {
  const { table, salt, shift, spares } = range.placement;
  if (copysetCount(table) === 1 && positionOf(table, 0, node) >= 0) return null;
  const start = Math.max(range.start, from);
  const end = spares?.nodes.includes(node) === true ? Math.min(range.end, spares.from) : range.end;
  const isForeign = Uint8Array.from({ length: copysetCount(table) }, (_, copyset) =>
    Number(positionOf(table, copyset, node) < 0),
  );
  return start < end && isForeign.includes(1) ? { start, end, salt, shift, isForeign } : null;
}
