// Where a replica's first gap can be, so that repair compares nothing before it (ADR 132).
//
// In a sealed epoch, repair advances the verified offset. In the open one the leader does, because a
// replica of a striped partition cannot tell which batches it was sent. The store keeps the offset with
// the batches, so a restored disk has the offset of its time.
//
// Invariant: a replica stores each of its committed batches that starts below its verified offset.

import type { LeaderEpoch, Slot } from "../../base/ids.ts";
import type { CopysetList, Placement } from "../../contracts/log/copyset.ts";
import {
  type EpochRecord,
  type PartitionEpochs,
  unsealedEpoch,
  type VerifiedOffset,
  type EpochRange,
  epochContaining,
} from "../../contracts/log/epochs.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";

const saveIntervalMs = 1000;
const savesPerTick = 256;

/** This node stores its batches of the epoch below `to`. */
interface Acknowledged {
  readonly record: EpochRecord;
  readonly to: number;
}

export class VerifiedOffsets {
  private readonly member: Member;
  /** What the store had when the partition opened, until its metadata is applied. */
  private readonly restored = new Map<Slot, VerifiedOffset>();
  private readonly acknowledged = new Map<Slot, Acknowledged>();
  /** This node may have lost what it has acknowledged in epochs up to this one. */
  private readonly suspectEpochs = new Map<Slot, LeaderEpoch>();
  private readonly changed = new Set<Slot>();
  /** What is left of the current round of saves. */
  private saving: Slot[] = [];
  private saveAt = 0;

  constructor(member: Member) {
    this.member = member;
  }

  restore(slot: Slot, verified: VerifiedOffset): void {
    if (verified.offset > 0) this.restored.set(slot, verified);
  }

  /** Returns the stored offset once, or 0 if it was verified under other placements. */
  takeRestored(slot: Slot, epochs: PartitionEpochs): number {
    const stored = this.restored.get(slot);
    this.restored.delete(slot);
    if (stored === undefined || stored.hash !== placementsHash(epochs, stored.offset)) return 0;
    this.acknowledge(slot, unsealedEpoch(epochs)?.epoch ?? 0, stored.offset);
    return stored.offset;
  }

  /** This node stores all its batches of the unsealed epoch below `to`. */
  acknowledge(slot: Slot, epoch: number, to: number): void {
    const epochs = this.member.epochsOf(slot);
    const record = epochs === undefined ? undefined : unsealedEpoch(epochs);
    if (record?.epoch !== epoch || epoch <= (this.suspectEpochs.get(slot) ?? 0)) return;
    if (to <= this.acknowledgedTo(slot, record)) return;
    this.acknowledged.set(slot, { record, to });
    this.markChanged(slot);
  }

  /** Returns the epoch's start if nothing is known. */
  acknowledgedTo(slot: Slot, { epoch, start, placement }: EpochRecord): number {
    const known = this.acknowledged.get(slot);
    if (known?.record.epoch !== epoch) return start;
    // A metadata snapshot can seal and move an epoch at once.
    if (layoutHash(known.record.placement) !== layoutHash(placement)) return start;
    return Math.min(known.to, placement.spares?.from ?? Infinity);
  }

  markSuspect(slot: Slot, epoch: LeaderEpoch): void {
    this.suspectEpochs.set(slot, epoch);
  }

  markChanged(slot: Slot): void {
    this.changed.add(slot);
  }

  remove(slot: Slot): void {
    for (const each of [this.restored, this.acknowledged, this.suspectEpochs, this.changed])
      each.delete(slot);
  }

  /** `unverifiedFrom` returns the lowest offset that repair has yet to verify, or Infinity. */
  tick(now: number, unverifiedFrom: (slot: Slot) => number, effects: ReplicationEffects): void {
    if (this.saving.length === 0) {
      if (now < this.saveAt || this.changed.size === 0) return;
      this.saveAt = now + saveIntervalMs;
      this.saving = [...this.changed];
      this.changed.clear();
    }
    for (const slot of this.saving.splice(-savesPerTick)) {
      const epochs = this.member.epochsOf(slot);
      const record = epochs === undefined ? undefined : unsealedEpoch(epochs);
      if (epochs === undefined || record === undefined) continue;
      const offset = Math.min(unverifiedFrom(slot), this.acknowledgedTo(slot, record));
      effects.setVerified(slot, record.epoch, { offset, hash: placementsHash(epochs, offset) });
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
