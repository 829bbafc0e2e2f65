// Keeps the blocks of the striped partitions that this node leads near a size in bytes (ADR 97). A
// block is a range of offsets, so the leader measures its records and proposes a new number of them.
//
// A change costs an epoch. So the size may be off by a factor of four, and a partition whose records
// keep changing waits twice as long after each change.

import { exponentialBackoffMs } from "../../../base/backoff.ts";
import type { Offset, Slot } from "../../../base/ids.ts";
import { blockBytes, blockResizeMsMax, blockResizeMsMin } from "../../../limits/limits.ts";
import type { PartitionName } from "../../../contracts/host/commands.ts";
import { copysetCount } from "../../../contracts/log/copyset.ts";
import type { Environment } from "../environment.ts";
import type { PartitionFeature } from "../features.ts";
import { countUsed } from "../../../contracts/operations/offset_gaps.ts";

/** A sample has at least this many batches, and the bytes of this many blocks. */
const sampleSize = 8;
const shiftMax = 32;
const resizesPerTick = 256;

/** The batches that have committed since offset `from`. */
interface Sample {
  from: Offset;
  bytes: number;
  batches: number;
  resizedAt: number;
  /** The resizes in quick succession. Each one doubles the time until the next. */
  flaps: number;
}

interface Logs {
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): Offset;
}

export class BlockSizes implements PartitionFeature {
  /** Simulations lower it. */
  blockBytes = blockBytes;
  readonly #env: Environment;
  readonly #logs: Logs;
  readonly #samples = new Map<Slot, Sample>();
  readonly #complete = new Set<Slot>();

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  onChange(slot: Slot): void {
    const { image } = this.#env;
    if (!this.#logs.isOpen(slot) || copysetCount(image.placementOf(slot).table) === 1)
      this.#samples.delete(slot);
    else if (!this.#samples.has(slot)) {
      const from = this.#logs.highWatermarkOf(slot);
      this.#samples.set(slot, { from, bytes: 0, batches: 0, resizedAt: -Infinity, flaps: 0 });
    }
  }

  onCommitted(slot: Slot, bytes: number): void {
    const sample = this.#samples.get(slot);
    if (sample === undefined) return;
    sample.bytes += bytes;
    sample.batches += 1;
    if (sample.batches >= sampleSize && sample.bytes >= sampleSize * this.blockBytes)
      this.#complete.add(slot);
  }

  tick(): void {
    if (this.#complete.size === 0) return;
    const { image } = this.#env;
    const partitions: (PartitionName & { shift: number })[] = [];
    for (const slot of this.#complete.values().take(resizesPerTick)) {
      this.#complete.delete(slot);
      const sample = this.#samples.get(slot);
      const topic = image.slotTopic(slot)?.id;
      if (sample === undefined || topic === undefined) continue;
      const shift = this.#takeShift(slot, sample);
      if (shift !== null) partitions.push({ topic, partition: image.slotPartition(slot), shift });
    }
    if (partitions.length > 0) this.#env.propose({ kind: "resize-blocks", partitions }, () => {});
  }

  /** Starts the next sample, and returns the shift to propose, if any. */
  #takeShift(slot: Slot, sample: Sample): number | null {
    const { image, now } = this.#env;
    const end = this.#logs.highWatermarkOf(slot);
    const offsets = countUsed(image.offsetGapsOf(slot), sample.from, end);
    // Batches that span several blocks could skip the same copysets every time.
    const least = Math.min(shiftMax, Math.ceil(Math.log2(offsets / sample.batches)));
    const ideal = Math.round(Math.log2((this.blockBytes * offsets) / sample.bytes));
    const shift = Math.max(least, Math.min(shiftMax, ideal));
    Object.assign(sample, { from: end, bytes: 0, batches: 0 });
    const current = image.placementOf(slot).shift;
    const sinceMs = now - sample.resizedAt;
    const holdMs = exponentialBackoffMs(blockResizeMsMin, sample.flaps, blockResizeMsMax);
    if (offsets === 0 || sinceMs < holdMs) return null;
    if (current >= least && Math.abs(shift - current) < 2) return null;
    sample.flaps = sinceMs > 2 * blockResizeMsMax ? 0 : sample.flaps + 1;
    sample.resizedAt = now;
    return shift;
  }
}
