// What one replica has yet to compare with its peers, and how metadata and the leader change that.
// `Repair` runs the task. src/core/replication/README.md describes the states.
//
// Invariants: every offset below `plannedTo` is committed; each of this node's batches below it is
// stored here or in `own`; each batch that a reassignment adds in a sealed epoch is stored here, or in
// `own` or `moving`; a window lies within one placement range.

import { assert } from "../../base/assert.ts";
import type { NodeId, Slot } from "../../base/ids.ts";
import {
  copysetCount,
  hasMember,
  isReplicaAt,
  type Placement,
  positionOf,
  replicaNodesOf,
  samePlacement,
} from "../../contracts/log/copyset.ts";
import {
  epochAfter,
  epochContaining,
  type EpochRange,
  type EpochRecord,
  type PartitionEpochs,
  reassignedPlacement,
  unsealedEpoch,
} from "../../contracts/log/epochs.ts";
import { due, RepairBacklog } from "./repair_backlog.ts";
import { hasSameBlocks, RepairWindow } from "./repair_window.ts";

/**
 *   idle        the backlogs are empty
 *   queued      an interval can run, and the task waits for its turn
 *   reading     it has a window, and reads the local digest
 *   comparing   it waits for its peers' digests
 *   pulling     it requests the batches that only they list
 *   waiting     what is left waits for a retry, a peer or a sync
 */
type State = "idle" | "queued" | "reading" | "comparing" | "pulling" | "waiting";

/** The `moving` backlog is a rebuild if its reassignment replaces a lost replica, and else a move. */
export type Work = "own" | "rebuild" | "move";

const nextStates: Readonly<Record<State, readonly State[]>> = {
  idle: ["queued"],
  queued: ["reading", "waiting", "idle"],
  reading: ["comparing", "queued"],
  comparing: ["pulling", "queued"],
  pulling: ["queued"],
  waiting: ["queued", "idle"],
};

export class RepairTask {
  readonly slot: Slot;
  state: State = "idle";
  /** Set from `reading` to `pulling`. */
  window: RepairWindow | null = null;
  epochs: PartitionEpochs;
  /** Raised by a seal, `release` and `catch-up-response`. Only a seal that loses records lowers it. */
  plannedTo: number;
  /** Offsets under their present placement. They run first, because the ISR waits for them. */
  readonly own = new RepairBacklog();
  /** Offsets under the placement that a reassignment gives them. */
  readonly moving = new RepairBacklog();
  /** Whether a reassignment runs that replaces no lost replica. `Repair` keeps it current. */
  isMovePlanned = false;
  /** Raised by each window that fails, and lowered by the others. It doubles the timeouts. */
  failures = 0;
  /** The last peer that listed batches and did not send them. */
  failedSource: NodeId | null = null;
  /** When to report that this replica lacks batches. Infinity unless it has found that it does. */
  reportAt = Infinity;
  /** A batch boundary at or below every interval of the unsealed epoch. */
  private boundary = 0;
  private readonly node: NodeId;

  constructor(node: NodeId, slot: Slot, epochs: PartitionEpochs, verifiedTo: number) {
    this.node = node;
    this.slot = slot;
    this.epochs = { ...epochs, reassignment: null };
    this.plannedTo = verifiedTo;
  }

  enter(state: State): void {
    assert(state === this.state || nextStates[this.state].includes(state), "a legal transition");
    this.state = state;
  }

  get unsealed(): EpochRecord {
    const record = unsealedEpoch(this.epochs);
    assert(record !== undefined, "a partition has an unsealed epoch");
    return record;
  }

  /** In the unsealed epoch the store also takes it for a high watermark, so it must not split a batch. */
  get verifiedTo(): number {
    if (this.own.start === Infinity) return this.plannedTo;
    return Math.min(this.own.start, Math.max(this.unsealed.start, this.boundary));
  }

  /** Adds the offsets of the unsealed epoch below `to`, which the leader has committed. */
  planTo(to: number): void {
    if (to <= this.plannedTo) return;
    if ((this.own.intervals.at(-1)?.to ?? 0) <= this.unsealed.start) this.boundary = this.plannedTo;
    this.own.set(Math.max(this.plannedTo, this.epochs.logStart), to, due);
    this.plannedTo = to;
  }

  /** Adds what has been sealed or placed here since the last call, and drops what has left the log. */
  applyEpochs(epochs: PartitionEpochs): void {
    const before = this.epochs;
    const end = epochAfter(epochs, this.unsealed.epoch)?.start ?? Infinity;
    this.epochs = epochs;
    this.plannedTo = Math.min(this.plannedTo, end);
    this.own.set(this.plannedTo, Infinity, null);
    let at = 0;
    for (const range of epochs.ranges) {
      if (range.end < 0) break;
      for (let from: number = range.start; from < range.end;) {
        while (endOf(before.ranges[at]) <= from) at += 1;
        const old = from < this.plannedTo ? before.ranges[at] : undefined;
        const to = old === undefined ? range.end : Math.min(range.end, endOf(old), this.plannedTo);
        this.replan(from, to, range, old, old === undefined ? null : targetOf(before, old));
        from = to;
      }
    }
    this.plannedTo = Math.max(this.plannedTo, this.unsealed.start);
    this.trim(epochs.logStart);
    if (this.window !== null && !this.isCurrent(this.window)) this.dropWindow();
  }

  /** A hole defers its whole window, so the rest of that window runs again if the hole may be gone. */
  private trim(logStart: number): void {
    for (const backlog of [this.own, this.moving]) {
      if (backlog.start < logStart) backlog.wake();
      backlog.set(0, logStart, null);
    }
    const { window } = this;
    if (window?.outcome && window.from < logStart)
      window.outcome = { ...window.outcome, retryAt: 0 };
  }

  /** `old` is the range that [from, to) was planned under, if any, and `oldTarget` where that moved. */
  private replan(
    from: number,
    to: number,
    range: EpochRange,
    old: EpochRange | undefined,
    oldTarget: Placement | null,
  ): void {
    const { placement } = range;
    const target = targetOf(this.epochs, range);
    if (old !== undefined && isSameRange(old, range) && isSameTarget(oldTarget, target)) return;
    // An abandoned node that returns may have batches that repair had given up on.
    const isKnown = old !== undefined && abandonedCount(old) <= abandonedCount(range);
    const copied = oldTarget === null || this.moving.isPending(from, to) ? [] : [oldTarget];
    const gainedFrom = (wanted: Placement, stored: readonly Placement[]): number =>
      Math.max(
        from,
        firstOffsetOn(wanted, this.node),
        ...stored.map((each) => firstGainedOffset(each, wanted, this.node)),
      );
    if (old !== undefined) this.own.wake();
    if (!hasPeers(placement, this.node)) this.own.set(from, to, null);
    else this.own.set(gainedFrom(placement, isKnown ? [old.placement, ...copied] : []), to, due);
    this.moving.set(from, to, null);
    if (target !== null && replicaNodesOf(placement).some((node) => node !== this.node))
      this.moving.set(gainedFrom(target, isKnown ? [placement, ...copied] : [placement]), to, due);
  }

  /** Whether the metadata that the window was opened under still holds. */
  private isCurrent({ cursor, to, limit, epoch, range, target }: RepairWindow): boolean {
    if (cursor < this.epochs.logStart || epochContaining(this.epochs, to - 1)?.epoch !== epoch)
      return false;
    const latest = this.rangeAt(to - 1);
    if (
      latest.start > cursor ||
      endOf(latest) < limit ||
      this.plannedTo < limit ||
      !isSameRange(range, latest)
    )
      return false;
    return target === null || isSameTarget(target, targetOf(this.epochs, latest));
  }

  private rangeAt(offset: number): EpochRange {
    const range = this.epochs.ranges.find((each) => offset < endOf(each));
    assert(range !== undefined && range.start <= offset, "a retained offset has a range");
    return range;
  }

  /** Null if no interval can run. */
  nextBacklog(now: number): "own" | "moving" | null {
    if (this.own.next(now) !== undefined) return "own";
    return this.moving.next(now) === undefined ? null : "moving";
  }

  /** Null if no interval can run. */
  nextWork(now: number): Work | null {
    const backlog = this.nextBacklog(now);
    if (backlog !== "moving") return backlog;
    return this.isMovePlanned ? "move" : "rebuild";
  }

  /** Whether the window copies batches for a planned move. */
  get isMoving(): boolean {
    return this.isMovePlanned && this.window !== null && this.window.target !== null;
  }

  /** Whether only a planned move gives the batch at this offset to the node. */
  isMovingTo(node: NodeId, base: number): boolean {
    if (!this.isMovePlanned) return false;
    const range = this.epochs.ranges.find((each) => base < endOf(each));
    return range !== undefined && !isReplicaAt(range.placement, base, node);
  }

  /** Requires a `nextBacklog`. */
  openWindow(now: number, offsetsMax: number): void {
    const backlog = this[this.nextBacklog(now) ?? "own"];
    const interval = backlog.next(now);
    assert(interval !== undefined && interval.to <= this.plannedTo, "committed offsets can run");
    const { from } = interval;
    const range = this.rangeAt(from);
    const limit = Math.min(interval.to, endOf(range));
    const first = epochContaining(this.epochs, from);
    // The batches of a digest's entry must all have the same replicas.
    const sparesFrom = range.placement.spares?.from ?? 0;
    const to = Math.min(limit, from + offsetsMax, sparesFrom > from ? sparesFrom : Infinity);
    const epoch = epochContaining(this.epochs, to - 1)?.epoch;
    assert(first !== undefined && epoch !== undefined, "a retained offset has an epoch");
    const target = backlog === this.own ? null : targetOf(this.epochs, range);
    assert(backlog === this.own || target !== null, "moving offsets have a target");
    const bounds = { from, to, limit, firstEpoch: first.epoch, epoch, range, target };
    this.window = new RepairWindow(this.node, bounds, now);
    this.enter("reading");
  }

  backlogOf({ target }: RepairWindow): RepairBacklog {
    return target === null ? this.own : this.moving;
  }

  dropWindow(): void {
    this.window = null;
    this.enter("queued");
  }
}

/** Whether the node stores batches under this placement, and another node stores them too. */
export function hasPeers(placement: Placement, node: NodeId): boolean {
  const isReplicated = placement.table.width > 1 || placement.spares !== undefined;
  return isReplicated && firstOffsetOn(placement, node) < Infinity;
}

function endOf(range: { readonly end: number } | undefined): number {
  return range === undefined || range.end < 0 ? Infinity : range.end;
}

function abandonedCount({ abandoned }: EpochRange): number {
  return abandoned?.length ?? 0;
}

function isSameRange(a: EpochRange, b: EpochRange): boolean {
  return samePlacement(a.placement, b.placement) && abandonedCount(a) === abandonedCount(b);
}

function isSameTarget(a: Placement | null, b: Placement | null): boolean {
  return a === null || b === null ? a === b : samePlacement(a, b);
}

/** Null unless a reassignment moves the range. The unsealed epoch moves only after its seal. */
function targetOf(epochs: PartitionEpochs, { placement, end }: EpochRange): Placement | null {
  const target = end < 0 ? null : reassignedPlacement(epochs, placement);
  return target === null || samePlacement(placement, target) ? null : target;
}

function firstOffsetOn({ table, spares }: Placement, node: NodeId): number {
  if (hasMember(table, node)) return 0;
  return spares?.nodes.includes(node) === true ? spares.from : Infinity;
}

/**
 * The offset from which a node that has its batches under `before` must compare again for `after`. A
 * drain changes few members of a striped table, and the others must not read their whole log for it.
 */
function firstGainedOffset(before: Placement, after: Placement, node: NodeId): number {
  if (samePlacement(before, after)) return Infinity;
  // With fewer replicas, each must verify its own before the others are freed.
  if (after.table.width < before.table.width || !hasSameBlocks(before, after)) return 0;
  for (let copyset = 0; copyset < copysetCount(after.table); copyset += 1)
    if (positionOf(after.table, copyset, node) >= 0 && positionOf(before.table, copyset, node) < 0)
      return 0;
  return after.spares?.nodes.includes(node) === true ? after.spares.from : Infinity;
}
