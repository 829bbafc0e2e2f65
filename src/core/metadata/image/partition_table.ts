// Where every partition stands, in columns of typed arrays indexed by slot: 60 bytes a partition
// and no object, so that 100,000 idle partitions cost little and one registration moves all of them
// in one pass. Placements are numbers that the image knows the meaning of.
//
// Epochs of a partition. Only those that hold records are kept:
//
//   sealed, newest last            target              void           current
//   (e1, s1) (e2, s2) ... (ek, sk) (target, targetStart)  ...          epoch
//
// `target` is the highest epoch with a known start and an unknown end. Where it is the current
// epoch the partition is open, else it is recovering and the epochs between are void. An epoch ends
// where the next one starts. One that ends where it started leaves the chain when that is decided.
//
// Invariants: since <= epoch; target <= epoch; starts grow along the chain; a free slot has topic
// -1 and is never used again.

import { f64At, grown, i32At } from "../../../base/arrays.ts";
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

/** An epoch that owns offsets from `start` on. */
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

/** State of one partition, as snapshots keep it. */
export interface PartitionPlace {
  readonly leader: NodeId;
  readonly epoch: LeaderEpoch;
  readonly since: LeaderEpoch;
  readonly logStart: Offset;
  /** Records in front of the log start that lie in one batch with it. */
  readonly intoBatch: number;
  readonly placement: number;
  /** What the next epoch is opened with. */
  readonly wanted: number;
  readonly target: LeaderEpoch;
  readonly targetStart: Offset;
  readonly targetLeader: NodeId;
  readonly targetPlacement: number;
  /** Newest first. */
  readonly sealed: readonly SealedEpoch[];
}

const undefinedEnd: EpochEnd = { epoch: none, end: none };
const slotsAtStart = 64;
const cellsAtStart = 16;

export class PartitionTable {
  #count = 0;
  #topic = new Int32Array(slotsAtStart);
  #index = new Int32Array(slotsAtStart);
  #leader = new Int32Array(slotsAtStart);
  #epoch = new Int32Array(slotsAtStart);
  #since = new Int32Array(slotsAtStart);
  #target = new Int32Array(slotsAtStart);
  #targetStart = new Float64Array(slotsAtStart);
  #targetLeader = new Int32Array(slotsAtStart);
  #targetPlacement = new Int32Array(slotsAtStart);
  #placement = new Int32Array(slotsAtStart);
  #wanted = new Int32Array(slotsAtStart);
  #logStart = new Float64Array(slotsAtStart);
  /** Only partitions whose log start lies inside a batch. */
  readonly #intoBatch = new Map<Slot, number>();
  /** Cell of the newest sealed epoch, -1 = none. */
  #sealed = new Int32Array(slotsAtStart);

  // Sealed epochs: cells linked from newest to oldest; free ones are linked from #cellFree.
  #cellEpoch = new Int32Array(cellsAtStart);
  #cellStart = new Float64Array(cellsAtStart);
  #cellLeader = new Int32Array(cellsAtStart);
  #cellPlacement = new Int32Array(cellsAtStart);
  /** 1 = a loss is possible. */
  #cellLoss = new Uint8Array(cellsAtStart);
  #cellOlder = new Int32Array(cellsAtStart);
  #cellCount = 0;
  #cellFree = -1;

  /** Slots given so far, those of deleted topics included. */
  get count(): number {
    return this.#count;
  }

  /** Bytes of all columns. */
  get bytes(): number {
    const perSlot = 11 * 4 + 2 * 8;
    return this.#topic.length * perSlot + this.#cellEpoch.length * (4 * 4 + 8 + 1);
  }

  /** A new partition: epoch 1 is open and starts at 0. */
  add(topic: number, index: number, leader: NodeId, placement: number): Slot {
    const at = this.#count;
    if (at === this.#topic.length) this.#grow();
    this.#count += 1;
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
    this.#wanted[at] = placement;
    this.#logStart[at] = 0;
    this.#intoBatch.delete(slot(at));
    this.#sealed[at] = -1;
    return slot(at);
  }

  remove(at: Slot): void {
    assert(this.topicOf(at) >= 0, "a slot is freed once");
    this.#releaseFrom(i32At(this.#sealed, at));
    this.#sealed[at] = -1;
    this.#topic[at] = -1;
    this.#leader[at] = -1;
  }

  /** Number of the topic within its image; -1 = the slot is free. */
  topicOf(at: Slot): number {
    assert(at < this.#count, "slot was given");
    return i32At(this.#topic, at);
  }

  indexOf(at: Slot): PartitionIndex {
    assert(at < this.#count, "slot was given");
    return partitionIndex(i32At(this.#index, at));
  }

  leaderOf(at: Slot): NodeId {
    return nodeId(i32At(this.#leader, at));
  }

  /** -1 = the slot is free. */
  leaderAt(at: Slot): number {
    return i32At(this.#leader, at);
  }

  epochOf(at: Slot): LeaderEpoch {
    return leaderEpoch(i32At(this.#epoch, at));
  }

  sinceOf(at: Slot): LeaderEpoch {
    return leaderEpoch(i32At(this.#since, at));
  }

  logStartOf(at: Slot): Offset {
    return offset(f64At(this.#logStart, at));
  }
  /** Where the batch begins that holds the log start. */
  copiesStartOf(at: Slot): Offset {
    return offset(f64At(this.#logStart, at) - (this.#intoBatch.get(at) ?? 0));
  }

  isOpen(at: Slot): boolean {
    return this.#target[at] === this.#epoch[at];
  }

  /** The epoch without an end: the current one when it is open. */
  targetOf(at: Slot): LeaderEpoch {
    return leaderEpoch(i32At(this.#target, at));
  }

  /** First offset of the epoch that is open, or of the one whose end is to be found. */
  targetStartOf(at: Slot): Offset {
    return offset(f64At(this.#targetStart, at));
  }

  /** Number of the placement that the current epoch is opened with. */
  placementOf(at: Slot): number {
    return i32At(this.#placement, at);
  }

  /** Number of the placement that the next epoch is opened with. */
  wantedOf(at: Slot): number {
    return i32At(this.#wanted, at);
  }

  /** Numbers of all placements that partitions name. */
  placementsUsed(): ReadonlySet<number> {
    const used = new Set<number>();
    for (let at = 0; at < this.#count; at += 1) {
      if (i32At(this.#topic, at) < 0) continue;
      used.add(i32At(this.#placement, at));
      used.add(i32At(this.#wanted, at));
      used.add(i32At(this.#targetPlacement, at));
      for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell))
        used.add(i32At(this.#cellPlacement, cell));
    }
    return used;
  }

  /** An epoch that owns offsets lies elsewhere than the next one is to. */
  isScattered(at: Slot): boolean {
    const wanted = this.#wanted[at];
    if (this.#targetPlacement[at] !== wanted || this.#placement[at] !== wanted) return true;
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell))
      if (this.#cellPlacement[cell] !== wanted) return true;
    return false;
  }

  /** Its epoch is open, and lies where the next one is to. */
  isSettled(at: Slot): boolean {
    return this.isOpen(at) && this.#targetPlacement[at] === this.#wanted[at];
  }

  /** Sealed epochs lie from now on where the open one does. */
  gather(at: Slot): void {
    assert(this.isSettled(at), "epochs are gathered where an open one lies");
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell))
      this.#cellPlacement[cell] = i32At(this.#wanted, at);
  }

  /** An epoch has one of these placements; what is wanted of the next one does not count. */
  isPlacedBy(at: Slot, placements: ReadonlySet<number>): boolean {
    if (placements.has(i32At(this.#targetPlacement, at))) return true;
    if (placements.has(i32At(this.#placement, at))) return true;
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell))
      if (placements.has(i32At(this.#cellPlacement, cell))) return true;
    return false;
  }

  /** Where the partition lay before it was to lie where it is to now. */
  formerOf(at: Slot): number {
    const wanted = i32At(this.#wanted, at);
    const target = i32At(this.#targetPlacement, at);
    if (target !== wanted) return target;
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell)) {
      const placement = i32At(this.#cellPlacement, cell);
      if (placement !== wanted) return placement;
    }
    return wanted;
  }

  want(at: Slot, placement: number): void {
    this.#wanted[at] = placement;
  }

  /** Assign: the next epoch is `leader`'s, in recovery, placed as the partition is to be. */
  assign(at: Slot, leader: NodeId): void {
    const next = leaderEpoch(i32At(this.#epoch, at) + 1);
    this.#epoch[at] = next;
    this.#since[at] = next;
    this.#leader[at] = leader;
    this.#placement[at] = i32At(this.#wanted, at);
  }

  /**
   * CommitSeal: `by` is the current epoch and opens where `target` ends. False, and nothing changes,
   * unless `by` is current and recovering, `target` has no end, and `end` lies at or above its start
   * and the log start.
   */
  seal(at: Slot, target: number, by: number, end: number, lossPossible: boolean): boolean {
    if (by !== this.#epoch[at] || target !== this.#target[at] || this.isOpen(at)) return false;
    return this.#open(at, end, lossPossible);
  }

  /** SoftBump: the leader of the open epoch `from` goes on in the next one. Guarded as a seal is. */
  bump(at: Slot, from: number, end: number): boolean {
    if (from !== this.#epoch[at] || !this.isOpen(at) || !this.#mayEnd(at, end)) return false;
    this.#epoch[at] = leaderEpoch(from + 1);
    this.#placement[at] = i32At(this.#wanted, at);
    return this.#open(at, end, false);
  }

  #mayEnd(at: Slot, end: number): boolean {
    return end >= f64At(this.#targetStart, at) && end >= f64At(this.#logStart, at);
  }

  /** The target ends, and the current epoch opens, at `end`. */
  #open(at: Slot, end: number, lossPossible: boolean): boolean {
    if (!this.#mayEnd(at, end)) return false;
    if (end > f64At(this.#targetStart, at)) {
      const { epoch, start } = this.#startOf(at);
      const [leader, placement] = [i32At(this.#targetLeader, at), i32At(this.#targetPlacement, at)];
      const sealed = { epoch, start, leader: nodeId(leader), placement, lossPossible };
      this.#sealed[at] = this.#take(sealed, i32At(this.#sealed, at));
      this.#dropTrimmed(at, end);
    }
    this.#target[at] = i32At(this.#epoch, at);
    this.#targetStart[at] = end;
    this.#targetLeader[at] = i32At(this.#leader, at);
    this.#targetPlacement[at] = i32At(this.#placement, at);
    return true;
  }

  /** Trim points only rise. False when this one is not above the last. */
  trim(at: Slot, to: number, intoBatch = 0): boolean {
    if (to <= f64At(this.#logStart, at)) return false;
    this.#start(at, to, intoBatch);
    this.#dropTrimmed(at, f64At(this.#targetStart, at));
    return true;
  }

  #start(at: Slot, to: number, intoBatch: number): void {
    this.#logStart[at] = to;
    if (intoBatch > 0) this.#intoBatch.set(at, intoBatch);
    else this.#intoBatch.delete(at);
  }

  /** Epochs that own offsets at or above the log start, oldest first; the last has no known end. */
  chainOf(at: Slot): EpochStart[] {
    const chain = [this.#startOf(at)];
    for (const { epoch, start } of this.#sealedOf(at)) chain.push({ epoch, start });
    return chain.reverse();
  }

  /**
   * Which epoch ends where, for a reader that knows `asked` (KIP-101, KIP-320): the highest epoch
   * that is not above it and where the next one starts. `logEnd` is the end of the open epoch.
   * Unknown (-1, -1) for an epoch above the current one.
   */
  epochEnd(at: Slot, asked: number, logEnd: Offset): EpochEnd {
    const current = i32At(this.#epoch, at);
    if (asked < 0 || asked > current) return undefinedEnd;
    const target = i32At(this.#target, at);
    if (asked >= target) return { epoch: leaderEpoch(target), end: logEnd };
    let end = f64At(this.#targetStart, at);
    for (let cell = i32At(this.#sealed, at); cell >= 0; cell = i32At(this.#cellOlder, cell)) {
      const epoch = i32At(this.#cellEpoch, cell);
      if (epoch <= asked) return { epoch: leaderEpoch(epoch), end: offset(end) };
      end = f64At(this.#cellStart, cell);
    }
    // Older than all that is left: its records ended at or below the oldest start.
    const oldest = Math.max(end, f64At(this.#logStart, at));
    return { epoch: leaderEpoch(asked), end: offset(oldest) };
  }

  placeOf(at: Slot): PartitionPlace {
    return {
      leader: this.leaderOf(at),
      epoch: this.epochOf(at),
      since: this.sinceOf(at),
      logStart: this.logStartOf(at),
      intoBatch: this.#intoBatch.get(at) ?? 0,
      placement: this.placementOf(at),
      wanted: this.wantedOf(at),
      target: this.targetOf(at),
      targetStart: this.targetStartOf(at),
      targetLeader: nodeId(i32At(this.#targetLeader, at)),
      targetPlacement: i32At(this.#targetPlacement, at),
      sealed: this.#sealedOf(at),
    };
  }

  /** Takes the state of a snapshot over a new partition. */
  place(at: Slot, of: PartitionPlace): void {
    this.#releaseFrom(i32At(this.#sealed, at));
    this.#leader[at] = of.leader;
    this.#epoch[at] = of.epoch;
    this.#since[at] = of.since;
    this.#start(at, of.logStart, of.intoBatch);
    this.#placement[at] = of.placement;
    this.#wanted[at] = of.wanted;
    this.#target[at] = of.target;
    this.#targetStart[at] = of.targetStart;
    this.#targetLeader[at] = of.targetLeader;
    this.#targetPlacement[at] = of.targetPlacement;
    let newest = -1;
    for (let i = of.sealed.length - 1; i >= 0; i -= 1) {
      const sealed = of.sealed[i];
      if (sealed !== undefined) newest = this.#take(sealed, newest);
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

  /** Takes sealed epochs out of the chain that end at or below the log start. */
  #dropTrimmed(at: Slot, endOfNewest: number): void {
    const logStart = f64At(this.#logStart, at);
    let end = endOfNewest;
    let newer = -1;
    let cell = i32At(this.#sealed, at);
    while (cell >= 0 && end > logStart) {
      end = f64At(this.#cellStart, cell);
      newer = cell;
      cell = i32At(this.#cellOlder, cell);
    }
    if (cell < 0) return;
    // Everything older ends lower still.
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

  #take(sealed: SealedEpoch, older: number): number {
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
    this.#topic = grown(this.#topic, capacity);
    this.#index = grown(this.#index, capacity);
    this.#leader = grown(this.#leader, capacity);
    this.#epoch = grown(this.#epoch, capacity);
    this.#since = grown(this.#since, capacity);
    this.#target = grown(this.#target, capacity);
    this.#targetStart = grown(this.#targetStart, capacity);
    this.#targetLeader = grown(this.#targetLeader, capacity);
    this.#targetPlacement = grown(this.#targetPlacement, capacity);
    this.#placement = grown(this.#placement, capacity);
    this.#wanted = grown(this.#wanted, capacity);
    this.#logStart = grown(this.#logStart, capacity);
    this.#sealed = grown(this.#sealed, capacity);
  }

  #growCells(): void {
    const capacity = this.#cellEpoch.length * 2;
    this.#cellEpoch = grown(this.#cellEpoch, capacity);
    this.#cellStart = grown(this.#cellStart, capacity);
    this.#cellLeader = grown(this.#cellLeader, capacity);
    this.#cellPlacement = grown(this.#cellPlacement, capacity);
    this.#cellLoss = grown(this.#cellLoss, capacity);
    this.#cellOlder = grown(this.#cellOlder, capacity);
  }
}
