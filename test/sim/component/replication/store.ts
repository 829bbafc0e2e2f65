// The contents of one node's disk: replica batches and fences, which are staged, written and synced
// in that order. A crash loses staged data, a power failure loses any subset of unsynced data, and
// a disk replacement loses everything. Fields are `private`, not `#`, so the explorer can clone
// them.

import type { ReplicaBatch, BatchOutcome } from "../../../../src/contracts/log/replica_batch.ts";
import type { Random } from "../../../../src/base/random.ts";
import type { Durability } from "../../../../src/contracts/log/epochs.ts";
import type { Slot, LogPosition } from "../../../../src/base/ids.ts";
import type { StoredStream } from "../../../../src/core/replication/member.ts";
import { digestStride } from "../../../../src/core/replication/messages.ts";

export interface StoredBatch {
  readonly slot: Slot;
  readonly epoch: number;
  readonly highWatermark: number;
  readonly replica: ReplicaBatch;
  readonly logPosition: number;
  isCorrupt: boolean;
  /** The corrupt batch that this one replaces. It reappears if the replacement is lost. */
  readonly first: StoredBatch | null;
}

export interface Fence {
  readonly slot: Slot;
  readonly epoch: number;
  readonly logPosition: number;
}

/** Epochs and offsets are small in a simulation, so one number identifies a batch. */
export function keyOf(epoch: number, base: number): number {
  return epoch * 2 ** 24 + base;
}

export class ModelStore {
  private readonly slots = new Map<Slot, Map<number, StoredBatch>>();
  protected fences: Fence[] = [];
  protected last = 0;
  written = 0;
  durable = 0;
  /** Total bytes of staged batches. */
  bytes = 0;

  get staged(): number {
    return this.last;
  }

  batchesOf(slot: Slot): Map<number, StoredBatch> {
    let batches = this.slots.get(slot);
    if (batches === undefined) {
      batches = new Map();
      this.slots.set(slot, batches);
    }
    return batches;
  }

  find(slot: Slot, epoch: number, base: number): StoredBatch | undefined {
    return this.slots.get(slot)?.get(keyOf(epoch, base));
  }

  /** Looks up by offset alone, as the engine does, so an orphan is visible until it is dropped. */
  findByOffset(slot: Slot, at: number): StoredBatch | undefined {
    let found: StoredBatch | undefined;
    for (const stored of this.batchesOf(slot).values()) {
      const { base, count } = stored.replica;
      if (at < base || at >= base + count) continue;
      if (found === undefined || stored.epoch < found.epoch) found = stored;
    }
    return found;
  }

  /** Reads the batch with this base offset. */
  readBatch(slot: Slot, epoch: number, base: number): BatchOutcome {
    return outcomeOf(this.find(slot, epoch, base));
  }

  /** Always returns a single batch, which is a valid run. */
  readBatches(slot: Slot, at: number, _limit: number): BatchOutcome {
    return outcomeOf(this.findByOffset(slot, at));
  }

  protected put(entry: StoredBatch): void {
    this.batchesOf(entry.slot).set(keyOf(entry.epoch, entry.replica.base), entry);
  }

  append(
    slot: Slot,
    epoch: number,
    highWatermark: number,
    entry: ReplicaBatch,
  ): LogPosition | null {
    const batches = this.batchesOf(slot);
    const existing = batches.get(keyOf(epoch, entry.base));
    if (existing !== undefined && !existing.isCorrupt) return existing.logPosition as LogPosition;
    this.last += 1;
    this.bytes += entry.batch.byteLength;
    const { base, count, checksum, batch } = entry;
    const contents = { base, count, checksum, batch };
    const rest = { logPosition: this.last, isCorrupt: false, first: existing ?? null };
    this.put({ slot, epoch, highWatermark, replica: contents, ...rest });
    return this.last as LogPosition;
  }

  fence(slot: Slot, epoch: number): LogPosition | null {
    this.last += 1;
    this.fences.push({ slot, epoch, logPosition: this.last });
    return this.last as LogPosition;
  }

  drop(slot: Slot, epoch: number, from: number): void {
    const batches = this.batchesOf(slot);
    for (const [key, { epoch: of, replica }] of batches)
      if (of <= epoch && replica.base >= from) batches.delete(key);
  }

  trim(slot: Slot, logStart: number): void {
    const batches = this.batchesOf(slot);
    for (const [key, { replica }] of batches)
      if (replica.base + replica.count <= logStart) batches.delete(key);
  }

  /** Deletes the partition. Returns false if there is no space to log the deletion. */
  remove(slot: Slot): boolean {
    this.slots.delete(slot);
    this.fences = this.fences.filter((fence) => fence.slot !== slot);
    return true;
  }

  /** Makes the batch unreadable. Returns false if this batch cannot be corrupted. */
  corrupt(entry: StoredBatch): boolean {
    entry.isCorrupt = true;
    return true;
  }

  /**
   * Ordered by base offset. `isConclusive` is false while the epoch has an unrepaired corrupt batch.
   */
  readDigest(
    slot: Slot,
    epoch: number,
    from: number,
    to: number,
    level: Durability,
  ): { readonly digest: Float64Array; readonly isConclusive: boolean } {
    const limit = level === "os" ? this.written : this.durable;
    const found: StoredBatch[] = [];
    let isConclusive = true;
    for (const entry of this.batchesOf(slot).values()) {
      if (epoch !== 0 && entry.epoch !== epoch) continue;
      const isStored = entry.logPosition <= limit;
      if (entry.isCorrupt || (entry.first !== null && !isStored)) isConclusive = false;
      else if (entry.replica.base >= from && entry.replica.base < to && isStored) found.push(entry);
    }
    return { digest: digestOf(found), isConclusive };
  }

  write(): void {
    this.written = this.last;
  }

  /** `upTo` is the written position at the start of the sync. */
  sync(upTo: number): void {
    this.durable = Math.max(this.durable, upTo);
  }

  /** Each unsynced write survives with probability `survives` per mille. `lose` gets the rest. */
  cutPower(random: Random, survives: number, lose: (entry: StoredBatch) => void): void {
    const isRetained = (logPosition: number): boolean =>
      logPosition <= this.durable || (logPosition <= this.written && random.below(1000) < survives);
    this.keep(isRetained, lose);
  }

  /** The page cache outlives the process. */
  crash(): void {
    this.keep(
      (logPosition) => logPosition <= this.written,
      () => {},
    );
  }

  /** A power failure that loses every unsynced write. */
  crashToDurable(): void {
    this.keep(
      (logPosition) => logPosition <= this.durable,
      () => {},
    );
  }

  lose(lose: (entry: StoredBatch) => void): void {
    this.keep(() => false, lose);
  }

  protected keep(
    isRetained: (logPosition: number) => boolean,
    lose: (entry: StoredBatch) => void,
  ): void {
    for (const batches of this.slots.values())
      for (const [key, entry] of batches) {
        if (isRetained(entry.logPosition)) continue;
        lose(entry);
        // Losing a repair exposes the corrupt batch again.
        if (entry.first !== null && isRetained(entry.first.logPosition))
          batches.set(key, entry.first);
        else batches.delete(key);
      }
    this.fences = this.fences.filter(({ logPosition }) => isRetained(logPosition));
  }

  /** Startup recovery: syncs everything on disk before reporting it. */
  recover(): readonly StoredStream[] {
    this.written = this.last;
    this.durable = this.last;
    const streams = new Map<Slot, Record<Exclude<keyof StoredStream, "slot">, number>>();
    const of = (slot: Slot) => {
      const stream = streams.get(slot) ?? { fence: 0, epoch: 0, highWatermark: 0, end: 0 };
      streams.set(slot, stream);
      return stream;
    };
    for (const { slot, epoch } of this.fences) of(slot).fence = Math.max(of(slot).fence, epoch);
    for (const batches of this.slots.values())
      for (const { slot, epoch, highWatermark, replica, isCorrupt } of batches.values()) {
        const stream = of(slot);
        stream.epoch = Math.max(stream.epoch, epoch);
        stream.highWatermark = Math.max(stream.highWatermark, highWatermark);
        stream.end = Math.max(stream.end, isCorrupt ? Infinity : replica.base + replica.count);
      }
    return [...streams].map(([slot, stream]) => ({ slot, ...stream }));
  }
}

export function digestOf(found: StoredBatch[]): Float64Array {
  found.sort((a, b) => a.replica.base - b.replica.base);
  const digest = new Float64Array(found.length * digestStride);
  let at = 0;
  for (const { replica } of found) {
    digest[at] = replica.base;
    digest[at + 1] = replica.count;
    digest[at + 2] = replica.checksum;
    at += digestStride;
  }
  return digest;
}

function outcomeOf(found: StoredBatch | undefined): BatchOutcome {
  if (found === undefined) return { kind: "absent" };
  return found.isCorrupt ? { kind: "corrupt" } : { kind: "ok", replica: found.replica };
}
