// The state of every partition, stored in typed arrays indexed by slot. At 60 bytes and no object
// per new partition, 100,000 idle partitions are cheap and one pass can update all of them. Placements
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
import { emptyKeyIndex, type KeyIndex } from "../../../contracts/log/key_index.ts";
import { emptyPrefix, type Prefix } from "../../../contracts/log/prefix.ts";
import {
  chunkIndexAt,
  chunksBelow,
  chunksFrom,
  emptyRemoteLog,
  isManifest,
  type RemoteLog,
} from "../../../contracts/log/remote_log.ts";
import { agesWeightOf, chunksWeightOf, epochsWeightOf, runsWeightOf } from "../metadata_weights.ts";
import { type SealedEpoch, SealedEpochs } from "./sealed_epochs.ts";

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
  readonly #keyIndexes = new Map<Slot, KeyIndex>();
  /** The weight of all chunks and runs. */
  chunksWeight = 0;
  /** The weight of all tombstone ages and size ranges. */
  rangesWeight = 0;
  readonly #remoteLogs = new Map<Slot, RemoteLog>();
  readonly #sealed: SealedEpochs[] = [];
  /** The `epochsWeightOf` all partitions. */
  epochsWeight = 0;

  /** One more than the highest slot, including those of deleted topics. */
  get count(): number {
    return this.#count;
  }

  /** The slots that hold a partition, or are deleted and not yet released. */
  get heldCount(): number {
    return this.#count - this.#released.length;
  }

  /** Memory used by all columns and epoch starts. */
  get bytes(): number {
    const columnBytes = this.#topic.length * (10 * 4 + 3 * 8);
    return this.#sealed.reduce((sum, { starts }) => sum + starts.bytes, columnBytes);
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
    this.#sealed[at] = SealedEpochs.empty;
    return slot(at);
  }

  remove(at: Slot): void {
    assert(this.topicOf(at) >= 0, "a slot is freed once");
    this.#setSealed(at, SealedEpochs.empty);
    this.#intoBatch.delete(at);
    this.chunksWeight -= chunksWeightOf(this.prefixOf(at));
    this.rangesWeight -= agesWeightOf(this.prefixOf(at));
    this.#prefixes.delete(at);
    this.#deleteKeyIndex(at);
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
    const topic = this.#topic[at];
    assert(topic !== undefined && at < this.#count, "the slot was allocated");
    return topic;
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

  /** The slots that the node leads, in ascending order. */
  *slotsLedBy(node: NodeId): Iterable<Slot> {
    const leaders = this.#leader.subarray(0, this.#count);
    for (let at = leaders.indexOf(node); at >= 0; at = leaders.indexOf(node, at + 1))
      yield slot(at);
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
    if (prefix.isRemote) this.#dropTrimmed(at);
  }

  keyIndexOf(at: Slot): KeyIndex {
    return this.#keyIndexes.get(at) ?? emptyKeyIndex;
  }

  /** Leaves out the runs below the log start offset, and those that end above `endMax`. */
  setKeyIndex(at: Slot, { version, runs }: KeyIndex, endMax = Infinity): void {
    this.#deleteKeyIndex(at);
    const index = {
      version,
      runs: runs.filter(({ end }) => end > this.logStartOf(at) && end <= endMax),
    };
    this.chunksWeight += runsWeightOf(index);
    this.#keyIndexes.set(at, index);
  }

  #deleteKeyIndex(at: Slot): void {
    this.chunksWeight -= runsWeightOf(this.keyIndexOf(at));
    this.#keyIndexes.delete(at);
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
    const sealed = this.sealedOf(at);
    const firstChunkEnd = chunks[0]?.end ?? end;
    const kept = sealed.ranges.find((range, index) => {
      const next = sealed.ranges[index + 1]?.placement ?? this.targetPlacementOf(at);
      return range.end >= firstChunkEnd && next !== range.placement;
    });
    this.#setSealed(at, sealed.from(Math.min(end, kept?.end ?? end) - 1));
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
      for (const { placement } of elementAt(this.#sealed, at).ranges) used.add(placement);
    }
    return used;
  }

  /** Whether any epoch has a placement other than the desired one. */
  needsReassignment(at: Slot): boolean {
    const desired = this.#desired[at];
    if (this.#targetPlacement[at] !== desired || this.#placement[at] !== desired) return true;
    return this.sealedOf(at).ranges.some(({ placement }) => placement !== desired);
  }

  /** Whether the current epoch is open and has the desired placement. */
  isOpenAsDesired(at: Slot): boolean {
    return this.isOpen(at) && this.#targetPlacement[at] === this.#desired[at];
  }

  /** Replaces the placements of the sealed epochs: by `moves`, or else all with the desired one. */
  completeReassignment(at: Slot, moves: ReadonlyMap<number, number> | null): void {
    assert(this.isOpenAsDesired(at), "the open epoch has the desired placement");
    const replace = (from: number): number =>
      moves === null ? this.desiredOf(at) : (moves.get(from) ?? from);
    this.#setSealed(at, this.sealedOf(at).withPlacements(replace));
  }

  /** Whether any epoch has one of these placements. The desired placement does not count. */
  hasAnyPlacement(at: Slot, placements: Pick<ReadonlySet<number>, "has">): boolean {
    if (placements.has(i32At(this.#targetPlacement, at))) return true;
    if (placements.has(i32At(this.#placement, at))) return true;
    return this.sealedOf(at).ranges.some(({ placement }) => placements.has(placement));
  }

  /** The most recent placement that `isFormer` selects, or else the desired one. */
  formerOf(at: Slot, isFormer: (placement: number) => boolean): number {
    const target = i32At(this.#targetPlacement, at);
    if (isFormer(target)) return target;
    const former = this.sealedOf(at).ranges.findLast(({ placement }) => isFormer(placement));
    return former?.placement ?? this.desiredOf(at);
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

  /** Seals the target and opens the current epoch at `end`. Requires `#canEndAt`. */
  #open(at: Slot, end: number, lossPossible: boolean): true {
    // At durability "os", a power loss may take records that were already uploaded.
    if (this.#remoteLogs.has(at)) this.#truncateRemoteLog(at, end);
    if (this.#keyIndexes.has(at)) this.setKeyIndex(at, this.keyIndexOf(at), end);
    const start = this.targetStartOf(at);
    if (end > start) {
      const epoch = this.targetOf(at);
      const leader = i32At(this.#targetLeader, at);
      const placement = i32At(this.#targetPlacement, at);
      const sealed = { epoch, start, leader: nodeId(leader), placement, lossPossible };
      this.#setSealed(at, this.sealedOf(at).with(sealed, offset(end)));
      this.#dropTrimmed(at);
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
    if (this.#keyIndexes.has(at)) this.setKeyIndex(at, this.keyIndexOf(at));
    this.#dropTrimmed(at);
    return true;
  }

  #setLogStart(at: Slot, to: number, intoBatch: number): void {
    this.#logStart[at] = to;
    if (intoBatch > 0) this.#intoBatch.set(at, intoBatch);
    else this.#intoBatch.delete(at);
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
    const { starts } = this.sealedOf(at);
    const count = starts.countUpTo(requested);
    const end = count < starts.count ? starts.startAt(count) : this.targetStartOf(at);
    if (count > 0) return { epoch: starts.epochAt(count - 1), end };
    // The epoch is older than all retained ones, so it ended at or before the oldest start.
    const oldest = Math.max(end, f64At(this.#logStart, at));
    return { epoch: leaderEpoch(requested), end: offset(oldest) };
  }

  sealedOf(at: Slot): SealedEpochs {
    return elementAt(this.#sealed, at);
  }

  stateOf(at: Slot): PartitionState {
    return Object.assign(this.unsealedStateOf(at), { sealed: this.sealedOf(at).list().reverse() });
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
    this.#remoteLogs.delete(at);
    this.#deleteKeyIndex(at);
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
    this.#setSealed(at, SealedEpochs.of(of.sealed.toReversed(), of.targetStart));
  }

  #setSealed(at: Slot, sealed: SealedEpochs): void {
    this.epochsWeight += epochsWeightOf(sealed) - epochsWeightOf(this.sealedOf(at));
    this.#sealed[at] = sealed;
  }

  /** Removes the sealed epochs whose offsets are all deleted, or remote except for the last one. */
  #dropTrimmed(at: Slot): void {
    const prefix = this.prefixOf(at);
    const logStart = Math.max(f64At(this.#logStart, at), prefix.isRemote ? prefix.end - 1 : 0);
    const sealed = this.sealedOf(at);
    const retained = sealed.from(logStart);
    if (retained !== sealed) this.#setSealed(at, retained);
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
  }
}
