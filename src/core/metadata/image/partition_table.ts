// The state of every partition, stored in typed arrays indexed by slot. At 60 bytes and no object
// per partition, 100,000 idle partitions are cheap and one pass can update all of them. Placements
// are stored as numbers; see `Placements`.
//
// The epoch chain of a partition keeps only epochs that contain records:
//
//   sealed, newest last              target                  empty   current
//   (e1, s1) (e2, s2) ... (ek, sk)   (target, targetStart)   ...     epoch
//
// `target` is the epoch with a known start and an unknown end. If it is the current epoch, the
// partition is open. Otherwise the partition is recovering `target`, and the epochs in between are
// empty. Each epoch ends where the next one starts.
//
// Invariants: since <= epoch; target <= epoch; start offsets increase along the chain; a freed slot
// has topic -1, and is reused only after `release`.

import { elementAt, f64At, ensureCapacity, i32At } from "../../../base/arrays.ts";
import { assert } from "../../../base/assert.ts";
import {
  type LeaderEpoch,
  leaderEpoch,
  type NodeId,
  nodeId,
  none,
  type None,
  type Offset,
  offset,
  type PartitionIndex,
  partitionIndex,
  type Slot,
  slot,
} from "../../../base/ids.ts";
import { emptyPrefix, type Prefix } from "../../../contracts/log/prefix.ts";
import {
  chunkIndexAt,
  chunksBelow,
  chunksFrom,
  emptyRemoteLog,
  isManifest,
  type RemoteLog,
} from "../../../contracts/log/remote_log.ts";
import { agesWeightOf, chunksWeightOf } from "../metadata_weights.ts";
import type { EpochRecord } from "../../../contracts/log/epochs.ts";
import type { Placements } from "../placement/placement_table.ts";

export interface EpochStart {
  readonly epoch: LeaderEpoch;
  readonly start: Offset;
}

export interface SealedEpoch extends EpochStart {
  readonly leader: NodeId;
  readonly placement: number;
  readonly lossPossible: boolean;
}

export interface EpochEnd {
  readonly epoch: LeaderEpoch | None;
  /** Exclusive. */
  readonly end: Offset | None;
}

/** The state of one partition, as stored in snapshots. */
export interface PartitionState {
  readonly leader: NodeId;
  readonly epoch: LeaderEpoch;
  readonly since: LeaderEpoch;
  readonly logStart: Offset;
  /** The number of deleted records in the batch that contains the log start offset. */
  readonly intoBatch: number;
  readonly isTransactional: boolean;
  /** Null if the partition was never compacted. */
  readonly prefix: Prefix | null;
  readonly placement: number;
  /** The placement that the next epoch will use. */
  readonly desired: number;
  readonly target: LeaderEpoch;
  readonly targetStart: Offset;
  readonly targetLeader: NodeId;
  readonly targetPlacement: number;
  /** Newest first. */
  readonly sealed: readonly SealedEpoch[];
}

const undefinedEnd: EpochEnd = { epoch: none, end: none };
const initialSlots = 64;
const initialCells = 16;
/** About 8 MB. With more sealed epochs, cells share an entry. */
const cachedRecords = 65_536;

export class PartitionTable {
  #count = 0;
  readonly #released: Slot[] = [];
  #topic = new Int32Array(initialSlots);
  #index = new Int32Array(initialSlots);
  #leader = new Int32Array(initialSlots);
  #epoch = new Int32Array(initialSlots);
  #since = new Int32Array(initialSlots);
  #target = new Int32Array(initialSlots);
  #targetStart = new Float64Array(initialSlots);
  #targetLeader = new Int32Array(initialSlots);
  #targetPlacement = new Int32Array(initialSlots);
  #placement = new Int32Array(initialSlots);
  #desired = new Int32Array(initialSlots);
  #logStart = new Float64Array(initialSlots);
  /** Only for partitions whose log start offset is inside a batch. */
  readonly #intoBatch = new Map<Slot, number>();
  /** Partitions that may contain transactional batches. */
  readonly transactional = new Set<Slot>();
  readonly #prefixes = new Map<Slot, Prefix>();
  /** The `chunksWeightOf` all prefixes. */
  chunksWeight = 0;
  /** The weight of all tombstone ages and size ranges. */
  rangesWeight = 0;
  readonly #remoteLogs = new Map<Slot, RemoteLog>();
  /** The cell of the newest sealed epoch, or -1. */
  #sealed = new Int32Array(initialSlots);

  // Sealed epochs: cells linked from newest to oldest; free ones are linked from #cellFree.
  #cellEpoch = new Int32Array(initialCells);
  #cellStart = new Float64Array(initialCells);
  #cellLeader = new Int32Array(initialCells);
  #cellPlacement = new Int32Array(initialCells);
  /** 1 if `lossPossible`. */
  #cellLoss = new Uint8Array(initialCells);
  #cellOlder = new Int32Array(initialCells);
  #cellCount = 0;
  #cellFree = -1;
  /** By cell. A failover lists a partition's epochs a dozen times, and an old partition has hundreds. */
  readonly #records = new Map<number, EpochRecord>();

  /** One more than the highest slot, including those of deleted topics. */
  get count(): number {
    return this.#count;
  }

  /** The slots that hold a partition, or are deleted and not yet released. */
  get heldCount(): number {
    return this.#count - this.#released.length;
  }

  /** Memory used by all columns. */
  get bytes(): number {
    const perSlot = 11 * 4 + 2 * 8;
    return this.#topic.length * perSlot + this.#cellEpoch.length * (4 * 4 + 8 + 1);
  }

  /** Adds a partition with epoch 1 open at offset 0. */
  add(topic: number, index: number, leader: NodeId, placement: number): Slot {
    const at = this.#released.pop() ?? this.#count++;
    if (at === this.#topic.length) this.#grow();
    this.#topic[at] = topic;
    this.#index[at] = index;
    this.#leader[at] = leader;
    this.#epoch[at] = 1;
    this.#since[at] = 1;
    this.#target[at] = 1;
    this.#targetStart[at] = 0;
    this.#targetLeader[at] = leader;
    this.#targetPlacement[at] = placement;
    this.#placement[at] = placement;
    this.#desired[at] = placement;
    this.#logStart[at] = 0;
    this.#sealed[at] = -1;
    return slot(at);
  }

  remove(at: Slot): void {
    assert(this.topicOf(at) >= 0, "a slot is freed once");
    this.#releaseFrom(i32At(this.#sealed, at));
    this.#sealed[at] = -1;
    this.#intoBatch.delete(at);
    this.chunksWeight -= chunksWeightOf(this.prefixOf(at));
    this.rangesWeight -= agesWeightOf(this.prefixOf(at));
    this.#prefixes.delete(at);
    this.#remoteLogs.delete(at);
    this.transactional.delete(at);
    this.#topic[at] = -1;
    this.#leader[at] = -1;
  }

  release(at: Slot): void {
    assert(this.topicOf(at) < 0, "only the slot of a deleted partition is reused");
    this.#released.push(at);
  }

  /** Returns `Topic.number`, or -1 if the slot was freed. */
  topicOf(at: Slot): number {
    assert(at < this.#count, "the slot was allocated");
    return i32At(this.#topic, at);
  }

  indexOf(at: Slot): PartitionIndex {
    assert(at < this.#count, "the slot was allocated");
    return partitionIndex(i32At(this.#index, at));
  }

  leaderOf(at: Slot): NodeId {
    return nodeId(i32At(this.#leader, at));
  }

  /** Like `leaderOf`, but returns -1 for a freed slot. */
  leaderAt(at: Slot): number {
    return i32At(this.#leader, at);
  }

  epochOf(at: Slot): LeaderEpoch {
    return leaderEpoch(i32At(this.#epoch, at));
  }

  leaderSinceOf(at: Slot): LeaderEpoch {
    return leaderEpoch(i32At(this.#since, at));
  }

  logStartOf(at: Slot): Offset {
    return offset(f64At(this.#logStart, at));
  }
  /** The base offset of the oldest batch that is neither deleted nor compacted. */
  tailStartOf(at: Slot): Offset {
    const firstBatch = f64At(this.#logStart, at) - (this.#intoBatch.get(at) ?? 0);
    return offset(Math.max(firstBatch, this.prefixOf(at).end));
  }

  prefixOf(at: Slot): Prefix {
    return this.#prefixes.get(at) ?? emptyPrefix;
  }

  /** Leaves out whatever is below the log start offset. */
  setPrefix(at: Slot, prefix: Prefix): void {
    assert(prefix.end >= this.prefixOf(at).end, "the end of the prefix never decreases");
    const isRetained = ({ end }: { end: number }): boolean => end > this.logStartOf(at);
    const chunks = prefix.chunks.filter(isRetained);
    const retained = { ...prefix, chunks, tombstones: prefix.tombstones.filter(isRetained) };
    this.chunksWeight += chunksWeightOf(retained) - chunksWeightOf(this.prefixOf(at));
    this.rangesWeight += agesWeightOf(retained) - agesWeightOf(this.prefixOf(at));
    this.#prefixes.set(at, retained);
    if (prefix.isRemote) this.#dropTrimmed(at, f64At(this.#targetStart, at));
  }

  remoteLogOf(at: Slot): RemoteLog {
    return this.#remoteLogs.get(at) ?? emptyRemoteLog;
  }

  /** Leaves out the chunks below the log start offset. */
  setRemoteLog(at: Slot, log: RemoteLog): void {
    this.#remoteLogs.set(at, { ...log, chunks: chunksFrom(log.chunks, this.logStartOf(at)) });
  }

  /** Removes the chunks that end above `end`. */
  #truncateRemoteLog(at: Slot, end: number): void {
    const log = this.remoteLogOf(at);
    const index = chunkIndexAt(log.chunks, end);
    const first = log.chunks[index];
    if (first === undefined) return;
    if (!isManifest(first))
      return this.setRemoteLog(at, { ...log, chunks: log.chunks.slice(0, index) });
    // The chunk boundaries in a manifest are unknown here, so its local records are uploaded again.
    const prefix = this.prefixOf(at);
    const to = Math.max(log.chunks[index - 1]?.end ?? 0, prefix.isRemote ? prefix.end : 0);
    const compactedTo = to < log.compactedTo ? 0 : log.compactedTo;
    this.setRemoteLog(at, { ...log, compactedTo, chunks: chunksBelow(log.chunks, to) });
  }

  /**
   * Removes the oldest epochs of a compacted partition. Offsets without an epoch take the placement of
   * the oldest remaining one, so an epoch stays if one of its chunks would otherwise have to move.
   */
  foldEpochs(at: Slot): void {
    const { end, chunks } = this.prefixOf(at);
    const target = { start: this.targetStartOf(at), placement: this.targetPlacementOf(at) };
    const chain = [target, ...this.#sealedOf(at)].reverse();
    const firstChunkEnd = chunks[0]?.end ?? end;
    let oldest = elementAt(chain, 0);
    for (const next of chain.slice(1)) {
      if (next.start >= end) break;
      if (next.start >= firstChunkEnd && next.placement !== oldest.placement) break;
      oldest = next;
    }
    this.#dropEpochs(at, target.start, oldest.start);
  }

  isOpen(at: Slot): boolean {
    return this.#target[at] === this.#epoch[at];
  }

  /** The unsealed epoch: the current one or the one that an epoch recovery is sealing. */
  targetOf(at: Slot): LeaderEpoch {
    return leaderEpoch(i32At(this.#target, at));
  }

  targetStartOf(at: Slot): Offset {
    return offset(f64At(this.#targetStart, at));
  }

  /** The placement number of the current epoch. */
  placementOf(at: Slot): number {
    return i32At(this.#placement, at);
  }

  /** The placement number of the unsealed epoch. */
  targetPlacementOf(at: Slot): number {
    return i32At(this.#targetPlacement, at);
  }

  /** The placement number that the next epoch will use. */
  desiredOf(at: Slot): number {
    return i32At(this.#desired, at);
  }

  /** The placement numbers that any partition references. */
  placementsUsed(): Set<number> {
    const used = new Set<number>();
    for (let at = 0; at < this.#count; at += 1) {
      if (i32At(this.#topic, at) < 0) continue;
      used.add(i32At(this.#placement, at));
      used.add(i32At(this.#desired, at));
      used.add(i32At(this.#targetPlacement, at));
      for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell))
        used.add(i32At(this.#cellPlacement, cell));
    }
    return used;
  }

  /** Whether any epoch has a placement other than the desired one. */
  needsReassignment(at: Slot): boolean {
    const desired = this.#desired[at];
    if (this.#targetPlacement[at] !== desired || this.#placement[at] !== desired) return true;
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell))
      if (this.#cellPlacement[cell] !== desired) return true;
    return false;
  }

  /** Whether the current epoch is open and has the desired placement. */
  isOpenAsDesired(at: Slot): boolean {
    return this.isOpen(at) && this.#targetPlacement[at] === this.#desired[at];
  }

  /** Replaces the placements of the sealed epochs: by `moves`, or else all with the desired one. */
  completeReassignment(at: Slot, moves: ReadonlyMap<number, number> | null): void {
    assert(this.isOpenAsDesired(at), "the open epoch has the desired placement");
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell)) {
      const from = i32At(this.#cellPlacement, cell);
      this.#cellPlacement[cell] = moves === null ? this.desiredOf(at) : (moves.get(from) ?? from);
    }
  }

  /** Whether any epoch has one of these placements. The desired placement does not count. */
  hasAnyPlacement(at: Slot, placements: Pick<ReadonlySet<number>, "has">): boolean {
    if (placements.has(i32At(this.#targetPlacement, at))) return true;
    if (placements.has(i32At(this.#placement, at))) return true;
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell))
      if (placements.has(i32At(this.#cellPlacement, cell))) return true;
    return false;
  }

  /** The most recent placement that `isFormer` selects, or else the desired one. */
  formerOf(at: Slot, isFormer: (placement: number) => boolean): number {
    const target = i32At(this.#targetPlacement, at);
    if (isFormer(target)) return target;
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell)) {
      const placement = i32At(this.#cellPlacement, cell);
      if (isFormer(placement)) return placement;
    }
    return i32At(this.#desired, at);
  }

  setDesired(at: Slot, placement: number): void {
    this.#desired[at] = placement;
  }

  /** Starts a new, recovering epoch under `leader` with the desired placement. */
  assign(at: Slot, leader: NodeId): void {
    const next = leaderEpoch(i32At(this.#epoch, at) + 1);
    this.#epoch[at] = next;
    this.#since[at] = next;
    this.#leader[at] = leader;
    this.#placement[at] = i32At(this.#desired, at);
  }

  /**
   * Ends `target` and opens `current` at `end`. Returns false and changes nothing unless `current`
   * is the recovering epoch, `target` is unsealed, and `end` is at or after both its start and the
   * log start offset. `placement` replaces that of `target`.
   */
  seal(
    at: Slot,
    target: number,
    current: number,
    end: number,
    lossPossible: boolean,
    placement = this.targetPlacementOf(at),
  ): boolean {
    if (current !== this.#epoch[at] || target !== this.#target[at] || this.isOpen(at)) return false;
    if (!this.#canEndAt(at, end)) return false;
    this.#targetPlacement[at] = placement;
    return this.#open(at, end, lossPossible);
  }

  /** Moves the log start offset back to the start of its batch, if `end` is between the two. */
  lowerLogStart(at: Slot, end: number): void {
    if (end >= this.tailStartOf(at) && end < this.logStartOf(at)) this.#setLogStart(at, end, 0);
  }

  /** Ends the open epoch `from` at `end` and opens the next one under the same leader. */
  bump(at: Slot, from: number, end: number): boolean {
    if (from !== this.#epoch[at] || !this.isOpen(at) || !this.#canEndAt(at, end)) return false;
    this.#epoch[at] = leaderEpoch(from + 1);
    this.#placement[at] = i32At(this.#desired, at);
    return this.#open(at, end, false);
  }

  #canEndAt(at: Slot, end: number): boolean {
    if (end < this.prefixOf(at).end) return false;
    return end >= f64At(this.#targetStart, at) && end >= f64At(this.#logStart, at);
  }

  /** Seals the target and opens the current epoch at `end`. */
  #open(at: Slot, end: number, lossPossible: boolean): boolean {
    if (!this.#canEndAt(at, end)) return false;
    // At durability "os", a power loss may take records that were already uploaded.
    this.#truncateRemoteLog(at, end);
    if (end > f64At(this.#targetStart, at)) {
      const { epoch, start } = this.#startOf(at);
      const [leader, placement] = [i32At(this.#targetLeader, at), i32At(this.#targetPlacement, at)];
      const sealed = { epoch, start, leader: nodeId(leader), placement, lossPossible };
      this.#sealed[at] = this.#allocateCell(sealed, i32At(this.#sealed, at));
      this.#dropTrimmed(at, end);
    }
    this.#target[at] = i32At(this.#epoch, at);
    this.#targetStart[at] = end;
    this.#targetLeader[at] = i32At(this.#leader, at);
    this.#targetPlacement[at] = i32At(this.#placement, at);
    return true;
  }

  /** Raises the log start offset. Returns false if `to` is not higher than the current one. */
  trim(at: Slot, to: number, intoBatch = 0): boolean {
    if (to <= f64At(this.#logStart, at)) return false;
    this.#setLogStart(at, to, intoBatch);
    if (this.#prefixes.has(at)) this.setPrefix(at, this.prefixOf(at));
    if (this.#remoteLogs.has(at)) this.setRemoteLog(at, this.remoteLogOf(at));
    this.#dropTrimmed(at, f64At(this.#targetStart, at));
    return true;
  }

  #setLogStart(at: Slot, to: number, intoBatch: number): void {
    this.#logStart[at] = to;
    if (intoBatch > 0) this.#intoBatch.set(at, intoBatch);
    else this.#intoBatch.delete(at);
  }

  /** The epochs that contain retained offsets, oldest first. The last one is unsealed. */
  chainOf(at: Slot): EpochStart[] {
    const chain = [this.#startOf(at)];
    for (const { epoch, start } of this.#sealedOf(at)) chain.push({ epoch, start });
    return chain.reverse();
  }

  /**
   * Returns the highest epoch at or below `requested` and its end offset (KIP-101, KIP-320), or
   * (-1, -1) for an epoch above the current one. `logEnd` is the end of the open epoch.
   */
  epochEnd(at: Slot, requested: number, logEnd: Offset): EpochEnd {
    const current = i32At(this.#epoch, at);
    if (requested < 0 || requested > current) return undefinedEnd;
    const target = i32At(this.#target, at);
    if (requested >= target) return { epoch: leaderEpoch(target), end: logEnd };
    let end = f64At(this.#targetStart, at);
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell)) {
      const epoch = i32At(this.#cellEpoch, cell);
      if (epoch <= requested) return { epoch: leaderEpoch(epoch), end: offset(end) };
      end = f64At(this.#cellStart, cell);
    }
    // The epoch is older than all retained ones, so it ended at or before the oldest start.
    const oldest = Math.max(end, f64At(this.#logStart, at));
    return { epoch: leaderEpoch(requested), end: offset(oldest) };
  }

  /** The sealed epochs, oldest first. A cached record is compared in full, so no change can outdate it. */
  sealedRecordsOf(at: Slot, placements: Placements): EpochRecord[] {
    const records: EpochRecord[] = [];
    let end = this.targetStartOf(at);
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell)) {
      const epoch = leaderEpoch(i32At(this.#cellEpoch, cell));
      const start = offset(f64At(this.#cellStart, cell));
      const leader = nodeId(i32At(this.#cellLeader, cell));
      const placement = placements.at(i32At(this.#cellPlacement, cell));
      const lossPossible = this.#cellLoss[cell] === 1;
      let record = this.#records.get(cell % cachedRecords);
      if (
        record?.epoch !== epoch ||
        record.start !== start ||
        record.end !== end ||
        record.leader !== leader ||
        record.placement !== placement ||
        record.lossPossible !== lossPossible
      ) {
        const state = "sealed";
        record = {
          epoch,
          leader,
          leaderIncarnation: 0,
          placement,
          end,
          lossPossible,
          state,
          start,
        };
        this.#records.set(cell % cachedRecords, record);
      }
      records.push(record);
      end = start;
    }
    return records.reverse();
  }

  stateOf(at: Slot): PartitionState {
    return Object.assign(this.unsealedStateOf(at), { sealed: this.#sealedOf(at) });
  }

  unsealedStateOf(at: Slot): Omit<PartitionState, "sealed"> {
    return {
      leader: this.leaderOf(at),
      epoch: this.epochOf(at),
      since: this.leaderSinceOf(at),
      logStart: this.logStartOf(at),
      intoBatch: this.#intoBatch.get(at) ?? 0,
      isTransactional: this.transactional.has(at),
      prefix: this.#prefixes.get(at) ?? null,
      placement: this.placementOf(at),
      desired: this.desiredOf(at),
      target: this.targetOf(at),
      targetStart: this.targetStartOf(at),
      targetLeader: nodeId(i32At(this.#targetLeader, at)),
      targetPlacement: i32At(this.#targetPlacement, at),
    };
  }

  /** Replaces the state of a partition with one from a snapshot. */
  restore(at: Slot, of: PartitionState): void {
    this.#releaseFrom(i32At(this.#sealed, at));
    this.#sealed[at] = -1;
    this.#remoteLogs.delete(at);
    this.#leader[at] = of.leader;
    this.#epoch[at] = of.epoch;
    this.#since[at] = of.since;
    this.#setLogStart(at, of.logStart, of.intoBatch);
    if (of.prefix !== null) this.setPrefix(at, of.prefix);
    if (of.isTransactional) this.transactional.add(at);
    this.#placement[at] = of.placement;
    this.#desired[at] = of.desired;
    this.#target[at] = of.target;
    this.#targetStart[at] = of.targetStart;
    this.#targetLeader[at] = of.targetLeader;
    this.#targetPlacement[at] = of.targetPlacement;
    let newest = -1;
    for (let i = of.sealed.length - 1; i >= 0; i -= 1) {
      const sealed = of.sealed[i];
      if (sealed !== undefined) newest = this.#allocateCell(sealed, newest);
    }
    this.#sealed[at] = newest;
  }

  #startOf(at: Slot): EpochStart {
    return { epoch: this.targetOf(at), start: this.targetStartOf(at) };
  }

  #sealedOf(at: Slot): SealedEpoch[] {
    const sealed: SealedEpoch[] = [];
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell)) {
      sealed.push({
        epoch: leaderEpoch(i32At(this.#cellEpoch, cell)),
        start: offset(f64At(this.#cellStart, cell)),
        leader: nodeId(i32At(this.#cellLeader, cell)),
        placement: i32At(this.#cellPlacement, cell),
        lossPossible: this.#cellLoss[cell] === 1,
      });
    }
    return sealed;
  }

  /** Removes the sealed epochs whose offsets are all deleted, or remote except for the last one. */
  #dropTrimmed(at: Slot, endOfNewest: number): void {
    const prefix = this.prefixOf(at);
    const logStart = Math.max(f64At(this.#logStart, at), prefix.isRemote ? prefix.end - 1 : 0);
    this.#dropEpochs(at, endOfNewest, logStart);
  }

  /** Removes the sealed epochs that end at or below `below`. */
  #dropEpochs(at: Slot, endOfNewest: number, below: number): void {
    let end = endOfNewest;
    let newer = -1;
    let cell = i32At(this.#sealed, at);
    while (cell >= 0 && end > below) {
      end = f64At(this.#cellStart, cell);
      newer = cell;
      cell = i32At(this.#cellOlder, cell);
    }
    if (cell < 0) return;
    // All older epochs end even earlier.
    if (newer >= 0) this.#cellOlder[newer] = -1;
    else this.#sealed[at] = -1;
    this.#releaseFrom(cell);
  }

  #releaseFrom(newest: number): void {
    let cell = newest;
    while (cell >= 0) {
      const older = i32At(this.#cellOlder, cell);
      this.#cellOlder[cell] = this.#cellFree;
      this.#cellFree = cell;
      cell = older;
    }
  }

  #allocateCell(sealed: SealedEpoch, older: number): number {
    let cell = this.#cellFree;
    if (cell >= 0) {
      this.#cellFree = i32At(this.#cellOlder, cell);
    } else {
      cell = this.#cellCount;
      if (cell === this.#cellEpoch.length) this.#growCells();
      this.#cellCount += 1;
    }
    this.#cellEpoch[cell] = sealed.epoch;
    this.#cellStart[cell] = sealed.start;
    this.#cellLeader[cell] = sealed.leader;
    this.#cellPlacement[cell] = sealed.placement;
    this.#cellLoss[cell] = sealed.lossPossible ? 1 : 0;
    this.#cellOlder[cell] = older;
    return cell;
  }

  #grow(): void {
    const capacity = this.#topic.length * 2;
    this.#topic = ensureCapacity(this.#topic, capacity);
    this.#index = ensureCapacity(this.#index, capacity);
    this.#leader = ensureCapacity(this.#leader, capacity);
    this.#epoch = ensureCapacity(this.#epoch, capacity);
    this.#since = ensureCapacity(this.#since, capacity);
    this.#target = ensureCapacity(this.#target, capacity);
    this.#targetStart = ensureCapacity(this.#targetStart, capacity);
    this.#targetLeader = ensureCapacity(this.#targetLeader, capacity);
    this.#targetPlacement = ensureCapacity(this.#targetPlacement, capacity);
    this.#placement = ensureCapacity(this.#placement, capacity);
    this.#desired = ensureCapacity(this.#desired, capacity);
    this.#logStart = ensureCapacity(this.#logStart, capacity);
    this.#sealed = ensureCapacity(this.#sealed, capacity);
  }

  #growCells(): void {
    const capacity = this.#cellEpoch.length * 2;
    this.#cellEpoch = ensureCapacity(this.#cellEpoch, capacity);
    this.#cellStart = ensureCapacity(this.#cellStart, capacity);
    this.#cellLeader = ensureCapacity(this.#cellLeader, capacity);
    this.#cellPlacement = ensureCapacity(this.#cellPlacement, capacity);
    this.#cellLoss = ensureCapacity(this.#cellLoss, capacity);
    this.#cellOlder = ensureCapacity(this.#cellOlder, capacity);
  }
}
