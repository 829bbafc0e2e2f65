// Where a replica's first gap can be, so that repair compares nothing before it. The indexes of a
// terabyte are too large to compare at each start or failover. The gaps in the metadata cannot
// replace that comparison: a leader can fail before it reports a gap, and a restored disk reopens
// closed ones (ADR 130).
//
// Repair advances the verified offset, and so does the leader, because a replica of a striped partition
// cannot tell which batches it was sent. The store keeps the offset with the batches, so a restored
// disk has the offset of its time.
//
// Invariant: a replica stores each of its committed batches that starts below its verified offset.

import type { Slot } from "../../base/ids.ts";
import { type HasPortions, portionOf } from "../../limits/portions.ts";
import type { CopysetList, Placement } from "../../contracts/log/copyset.ts";
import {
  type PartitionEpochs,
  type VerifiedOffset,
  type EpochRange,
  epochContaining,
} from "../../contracts/log/epochs.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { RepairTask } from "./repair_task.ts";

const saveIntervalMs = 1000;

export class VerifiedOffsets {
  /** What the store had when the partition opened, until its metadata is applied. */
  private readonly restored = new Map<Slot, VerifiedOffset>();
  private readonly changed = new Set<Slot>();
  /** What is left of the current round of saves. */
  private saving: Slot[] = [];
  private saveAt = 0;

  restore(slot: Slot, verified: VerifiedOffset): void {
    if (verified.offset > 0) this.restored.set(slot, verified);
  }

  /** Returns the stored offset once, or 0 if it was verified under other placements. */
  takeRestored(slot: Slot, epochs: PartitionEpochs): number {
    const stored = this.restored.get(slot);
    this.restored.delete(slot);
    const isValid = stored !== undefined && stored.hash === placementsHash(epochs, stored.offset);
    return isValid ? stored.offset : 0;
  }

  markChanged(slot: Slot): void {
    this.changed.add(slot);
  }

  remove(slot: Slot): void {
    this.restored.delete(slot);
  }

  tick(
    now: number,
    tasks: ReadonlyMap<Slot, RepairTask>,
    limits: HasPortions,
    effects: ReplicationEffects,
  ): void {
    if (this.saving.length === 0) {
      if (now < this.saveAt || this.changed.size === 0) return;
      this.saveAt = now + saveIntervalMs;
      this.saving = [...this.changed];
      this.changed.clear();
    }
    const countMax = portionOf(limits, "verifiedOffsetsPerTick", this.saving.length);
    for (const slot of this.saving.splice(-countMax)) {
      const task = tasks.get(slot);
      if (task === undefined) continue;
      const { epochs, unsealed, verifiedTo: offset } = task;
      effects.setVerified(slot, unsealed.epoch, { offset, hash: placementsHash(epochs, offset) });
    }
  }
}

/**
 * Hashes what decides which batches below `to` a node must store. It changes with a reassignment or an
 * unclean election, and with a trim only if that removes the last epoch of a placement. It is stored
 * on disk, so a release that changes it makes every node compare its partitions once.
 */
export function placementsHash(epochs: PartitionEpochs, to: number): number {
  let hash = mix(0, to);
  let previous: EpochRange | undefined;
  for (const range of epochs.ranges) {
    const { start, end, placement, abandoned = [] } = range;
    if (start < 0 || start >= to) break;
    const { spares } = placement;
    if (previous === undefined) hash = mix(hash, layoutHash(placement));
    else if (
      previous.placement !== placement &&
      layoutHash(previous.placement) !== layoutHash(placement)
    )
      hash = mix(mix(hash, start), layoutHash(placement));
    previous = range;
    const nodes =
      spares !== undefined && spares.from < to ? [...spares.nodes, ...abandoned] : abandoned;
    if (nodes.length === 0) continue;
    // The stored value includes these nodes once for each epoch.
    const countBelow = (at: number): number => epochs.sealed.countStartedBy(at - 1);
    const count = end < 0 ? 1 : countBelow(Math.min(end, to)) - countBelow(start);
    for (let index = 0; index < count; index += 1) hash = nodes.reduce(mix, hash);
  }
  return mix(hash, epochContaining(epochs, to - 1)?.epoch ?? 0);
}

const tableHashes = new WeakMap<CopysetList, number>();

function layoutHash({ table, salt, shift }: Placement): number {
  let hash = tableHashes.get(table);
  if (hash === undefined) tableHashes.set(table, (hash = table.members.reduce(mix, table.width)));
  return mix(mix(hash, salt), shift);
}

/** Uses the low 32 bits of `value`. */
function mix(hash: number, value: number): number {
  const product = Math.imul((hash + 0x9e3779b9) ^ (value % 2 ** 32), 0x85ebca6b);
  return (product ^ (product >>> 15)) >>> 0;
}
