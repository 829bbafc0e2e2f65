// Pulls the batches of sealed epochs that this node should store but lacks, whether it was offline,
// lagged, lost data or is the target of a reassignment. It compares its own digest with those of
// other replicas and requests the difference, one window of offsets at a time and under a rate
// limit.
//
// Invariants: only sealed epochs are compared, so a pulled batch is never an orphan; an epoch is
// complete only when the digests cover every committed batch and all pulled batches are durable; a
// node that may have lost data needs a digest from every other member of its copysets.

import { f64At } from "../../base/arrays.ts";
import {
  hasMember,
  isSoleMember,
  memberAt,
  type Placement,
  positionOf,
  rowOf,
  rowsOf,
  samePlacement,
} from "../../base/copyset.ts";
import { epochRecord, type PartitionEpochs } from "../../base/epochs.ts";
import { leaderEpoch, type LeaderEpoch, type NodeId, offset, type Slot } from "../../base/ids.ts";
import type { LogPosition } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";
import { digestStride, type MessageOf } from "./messages.ts";
import type { ReplicationLimits } from "./settings.ts";

/** The repair of one sealed epoch of one partition. */
interface Job {
  readonly slot: Slot;
  readonly epoch: LeaderEpoch;
  /** Where the epoch is stored now. */
  readonly source: Placement;
  /** Where a reassignment moves it, or null. */
  readonly goal: Placement | null;
  /** The window being compared; -1 before the first. */
  from: number;
  to: number;
  readonly lists: Map<NodeId, { readonly limbo: boolean; readonly digest: Float64Array }>;
  /** Nodes sent a digest request since the last retry. */
  readonly questioned: Set<NodeId>;
  /** Base offset of each missing batch -> nodes that have it. */
  readonly wanted: Map<number, NodeId[]>;
  /** Base offsets with a request in flight. */
  readonly asked: Set<number>;
  own: Float64Array | null;
  /** The local digest is uncertain because of corruption. */
  isDoubtful: boolean;
  isCompared: boolean;
  /** Log position after the last pulled batch. */
  logPosition: number;
  turns: number;
}

/** A stalled job moves to the back of the queue after this many retries. */
const turnsAtATime = 4;
/** The longest backoff, in retry intervals. */
const fruitlessMax = 10;

/** The placements for which an epoch has been repaired or queued. */
interface Taken {
  readonly source: Placement;
  readonly goal: Placement;
  /** A job for exactly these placements is queued. */
  isPending: boolean;
}

export class Repair {
  private readonly node: NodeId;
  private readonly limits: ReplicationLimits;
  private readonly member: Member;
  /** The first job is the active one. */
  private jobs: Job[] = [];
  private readonly taken = new Map<Slot, Map<number, Taken>>();
  /** Possibly still open epochs of which this node may have lost batches. */
  private readonly doubts = new Map<Slot, LeaderEpoch>();
  private doubtsToldAt = -Infinity;
  private readonly registered = new Set<NodeId>();
  /** Nodes that missed a request. They are still queried, but not counted on. */
  private readonly silent = new Set<NodeId>();
  private now = 0;
  private progressAt = -Infinity;
  /** Retries since the last successful comparison. */
  private fruitless = 0;
  /** Token bucket for the rate limit, in bytes. */
  private credit = 0;
  private surveying: { readonly request: number; readonly job: Job } | null = null;
  private requests = 0;
  private durable = 0;

  constructor(node: NodeId, limits: ReplicationLimits, member: Member) {
    this.node = node;
    this.limits = limits;
    this.member = member;
  }

  get jobCount(): number {
    return this.jobs.length;
  }

  /** Repair does not wait for an unregistered node. */
  nodeKnown(node: NodeId, isRegistered: boolean): void {
    if (isRegistered) this.registered.add(node);
    else {
      this.registered.delete(node);
      this.silent.delete(node);
    }
  }

  /**
   * Batches of epochs up to `epoch` may be lost, so the next `applyEpochs` queues every epoch
   * again.
   */
  doubted(slot: Slot, epoch: LeaderEpoch): void {
    this.removed(slot);
    this.doubts.set(slot, epoch);
  }

  removed(slot: Slot): void {
    this.doubts.delete(slot);
    // Avoid scanning the queue for a partition that cannot have jobs.
    if (this.taken.delete(slot)) this.jobs = this.jobs.filter((job) => job.slot !== slot);
  }

  /** Queues every sealed epoch that is placed on this node and has not been compared yet. */
  applied(slot: Slot, epochs: PartitionEpochs): void {
    const taken = this.taken.get(slot) ?? new Map<number, Taken>();
    this.taken.set(slot, taken);
    for (const [epoch, { isPending }] of taken)
      if (!isPending && epochRecord(epochs, epoch) === undefined) taken.delete(epoch);
    for (const { epoch, start, end, placement: source } of epochs.epochs) {
      if (end < 0) continue;
      const goal = epochs.gathering === null ? source : epochs.placement;
      const before = taken.get(epoch);
      if (before !== undefined && isCovered(before, source, goal)) continue;
      if (before?.isPending === true)
        this.jobs = this.jobs.filter((job) => job.slot !== slot || job.epoch !== epoch);
      const hasPeers = !isSoleMember(source.table, this.node);
      const isPending = end > start && hasPeers && (this.isIn(source) || this.isIn(goal));
      taken.set(epoch, { source, goal, isPending });
      if (isPending) this.jobs.push(newJob(slot, epoch, source, goal));
    }
  }

  private isIn({ table }: Placement): boolean {
    return hasMember(table, this.node);
  }

  /** Refills the rate limit and retries requests that got no response. */
  tick(now: number, effects: ReplicationEffects): void {
    const { repairBytesPerMs, askAgainMs } = this.limits;
    const wasSpent = this.credit <= 0;
    const earned = this.credit + (now - this.now) * repairBytesPerMs;
    this.credit = Math.min(earned, askAgainMs * repairBytesPerMs);
    this.now = now;
    if (this.doubts.size > 0 && now - this.doubtsToldAt >= this.limits.gapEpochMsMin)
      this.tellDoubts(effects);
    const job = this.jobs[0];
    if (job === undefined) return;
    // Back off while waiting for an offline node.
    if (now - this.progressAt < askAgainMs * Math.min(1 + this.fruitless, fruitlessMax)) {
      if (wasSpent) this.advance(false, effects);
      return;
    }
    this.progressAt = now;
    if (!job.isCompared) this.fruitless += 1;
    job.turns += 1;
    job.asked.clear();
    for (const node of job.questioned) if (!job.lists.has(node)) this.silent.add(node);
    job.questioned.clear();
    this.surveying = null;
    if (job.turns % turnsAtATime === 0) this.jobs.push(...this.jobs.splice(0, 1));
    this.advance(true, effects);
  }

  /** Only sealed epochs can be compared, so this prompts the leaders of open ones to bump them. */
  private tellDoubts(effects: ReplicationEffects): void {
    this.doubtsToldAt = this.now;
    for (const [slot, epoch] of this.doubts) {
      const epochs = this.member.epochsOf(slot);
      const current = epochs === undefined ? undefined : epochRecord(epochs, epochs.current);
      if (current === undefined || current.epoch > epoch) this.doubts.delete(slot);
      else if (current.state === "open" && this.isIn(current.placement))
        effects.send(current.leader, { kind: "in-limbo", slot, epoch });
    }
  }

  private advance(isTick: boolean, effects: ReplicationEffects): void {
    for (let job = this.jobs[0]; job !== undefined; job = this.jobs[0]) {
      const epochs = this.member.epochsOf(job.slot);
      if (epochs !== undefined && !this.isDone(job, epochs, isTick, effects)) return;
      this.jobs.shift();
      const taken = this.taken.get(job.slot)?.get(job.epoch);
      if (taken !== undefined) taken.isPending = false;
      this.surveying = null;
    }
  }

  private isDone(
    job: Job,
    epochs: PartitionEpochs,
    isTick: boolean,
    effects: ReplicationEffects,
  ): boolean {
    const record = epochRecord(epochs, job.epoch);
    if (record === undefined || record.end <= epochs.logStart) return true;
    const from = Math.max(record.start, epochs.logStart);
    for (;;) {
      if (job.to <= from) this.openWindow(job, from, record.end);
      if (!this.isWindowDone(job, from, isTick, effects)) return false;
      if (job.to === record.end) return job.logPosition <= this.durable;
      this.openWindow(job, job.to, record.end);
    }
  }

  private openWindow(job: Job, from: number, end: number): void {
    job.from = from;
    job.to = Math.min(end, from + this.limits.repairOffsetsMax);
    job.lists.clear();
    job.questioned.clear();
    job.wanted.clear();
    job.asked.clear();
    job.own = null;
    job.isCompared = false;
    if (this.surveying?.job === job) this.surveying = null;
  }

  private isWindowDone(
    job: Job,
    logStart: number,
    isTick: boolean,
    effects: ReplicationEffects,
  ): boolean {
    const { slot, epoch, from, to } = job;
    if (job.own === null) {
      if (this.surveying !== null) return false;
      this.requests -= 1; // Negative, to distinguish it from the member's request ids.
      this.surveying = { request: this.requests, job };
      effects.survey(this.requests, slot, epoch, offset(from), offset(to));
      this.askForLists(job, isTick ? this.holdersOf(job) : this.enoughOf(job), effects);
      return false;
    }
    if (!job.isCompared) {
      const isLimbo = job.isDoubtful || this.member.inLimbo(slot) >= epoch;
      if (isTick || isLimbo) this.askForLists(job, this.holdersOf(job), effects);
      this.compare(job, job.own, isLimbo);
    }
    if (!job.isCompared) return false;
    for (const [base, holders] of job.wanted) {
      if (job.asked.size >= this.limits.repairsInFlightMax || this.credit <= 0) break;
      if (base < logStart) job.wanted.delete(base);
      else if (!job.asked.has(base)) this.askForCopy(job, base, holders, effects);
    }
    return job.wanted.size === 0;
  }

  /** Skips nodes that have a request in flight or have already sent a complete digest. */
  private askForLists(job: Job, nodes: readonly NodeId[], effects: ReplicationEffects): void {
    const { slot, epoch, lists, questioned } = job;
    const [from, to] = [offset(job.from), offset(job.to)];
    for (const node of nodes) {
      if (questioned.has(node) || lists.get(node)?.limbo === false) continue;
      questioned.add(node);
      effects.send(node, { kind: "list", slot, epoch, from, to });
    }
  }

  private askForCopy(
    job: Job,
    base: number,
    holders: readonly NodeId[],
    effects: ReplicationEffects,
  ): void {
    const to = holders[(job.turns + job.asked.size) % holders.length];
    if (to === undefined) return;
    job.asked.add(base);
    const question = { kind: "copy-out", slot: job.slot, epoch: job.epoch } as const;
    effects.send(to, { ...question, base: offset(base), by: leaderEpoch(0) });
  }

  /** Returns false if the request id is not one of repair's. */
  surveyed(
    request: number,
    digest: Float64Array,
    isCertain: boolean,
    effects: ReplicationEffects,
  ): boolean {
    if (request >= 0) return false;
    if (this.surveying?.request !== request) return true;
    this.surveying.job.own = digest;
    this.surveying.job.isDoubtful = !isCertain;
    this.surveying = null;
    this.goOn(effects);
    return true;
  }

  /** Records progress, which postpones the next retry. */
  private goOn(effects: ReplicationEffects): void {
    this.progressAt = this.now;
    this.advance(false, effects);
  }

  private jobOf(slot: Slot, epoch: number): Job | undefined {
    return this.jobs.find((one) => one.slot === slot && one.epoch === epoch);
  }

  listed(from: NodeId, message: MessageOf<"listed">, effects: ReplicationEffects): void {
    const { slot, epoch, limbo, digest } = message;
    this.silent.delete(from);
    const job = this.jobOf(slot, epoch);
    if (job?.from !== message.from || job.to !== message.to) return;
    job.lists.set(from, { limbo, digest });
    if (limbo) this.askForLists(job, this.holdersOf(job), effects);
    this.advance(false, effects);
  }

  copied(from: NodeId, message: MessageOf<"copied">, effects: ReplicationEffects): void {
    const { slot, epoch, base, copy } = message;
    const job = this.jobOf(slot, epoch);
    if (job === undefined || !job.wanted.has(base)) return;
    if (copy === null) {
      // That node's digest is out of date, so request a new one.
      job.lists.delete(from);
      job.isCompared = false;
      job.wanted.clear();
      job.asked.clear();
      return;
    }
    // A sealed epoch's end offset is a valid high watermark.
    const end = this.member.epochsOf(slot)?.epochs.find((one) => one.epoch === epoch)?.end ?? 0;
    const logPosition = effects.append(slot, epoch, offset(Math.max(end, 0)), copy);
    if (logPosition === null) return;
    this.credit -= copy.batch.byteLength;
    // A batch that was already staged returns its earlier position.
    job.logPosition = Math.max(job.logPosition, logPosition);
    job.wanted.delete(base);
    job.asked.delete(base);
    this.goOn(effects);
  }

  appended(durable: LogPosition, effects: ReplicationEffects): void {
    this.durable = durable;
    const job = this.jobs[0];
    if (job !== undefined && job.wanted.size === 0 && job.isCompared) this.advance(false, effects);
  }

  /** Partitions with queued jobs. */
  busy(): ReadonlySet<Slot> {
    return new Set(this.jobs.map(({ slot }) => slot));
  }

  /** Whether every epoch up to `last` has been repaired. */
  isWhole(slot: Slot, last: number, epochs: PartitionEpochs): boolean {
    const isOpen = epochs.epochs.some(
      ({ epoch, end, placement }) => end < 0 && epoch <= last && this.isIn(placement),
    );
    return !isOpen && !this.jobs.some((job) => job.slot === slot && job.epoch <= last);
  }

  /** Nodes that may have batches that this node lacks. */
  private holdersOf({ source, goal }: Job): readonly NodeId[] {
    const { table } = source;
    const found = new Set<NodeId>();
    for (let row = 0; row < rowsOf(table); row += 1) {
      if (goal === null && positionOf(table, row, this.node) < 0) continue;
      for (let position = 0; position < table.width; position += 1)
        found.add(memberAt(table, row, position));
    }
    found.delete(this.node);
    return [...found].filter((node) => this.registered.has(node));
  }

  /**
   * A small set of nodes that forms a quorum in every copyset, plus unresponsive ones that may be
   * back.
   */
  private enoughOf(job: Job): readonly NodeId[] {
    const { table, writeQuorum } = job.source;
    const { width } = table;
    const found = new Set<NodeId>();
    for (let row = 0; row < rowsOf(table); row += 1) {
      const isMember = positionOf(table, row, this.node) >= 0;
      if (!isMember && job.goal === null) continue;
      let missing = heardMin(isMember, width, writeQuorum);
      const unasked: NodeId[] = [];
      for (let turn = 0; turn < width; turn += 1) {
        // Each node starts at a different member, to spread the load.
        const node = memberAt(table, row, (row + this.node + turn) % width);
        if (node === this.node || this.silent.has(node)) continue;
        if (found.has(node) || !this.registered.has(node)) missing -= 1;
        else unasked.push(node);
      }
      for (const node of unasked.slice(0, Math.max(0, missing))) found.add(node);
    }
    return [...found, ...this.holdersOf(job).filter((node) => this.silent.has(node))];
  }

  /**
   * Whether the digests cover every committed batch, given that each is on W members of its
   * copyset. A member that never had the batch needs width - W digests, a non-member one more, and
   * a member that may have lost it needs all. Uncertain digests suffice only once every member has
   * responded.
   */
  private isHeard({ source, goal, lists }: Job, isLimbo: boolean): boolean {
    const { table, writeQuorum } = source;
    const { width } = table;
    for (let row = 0; row < rowsOf(table); row += 1) {
      const isMember = positionOf(table, row, this.node) >= 0;
      if (!isMember && goal === null) continue;
      let heard = 0;
      let trusted = 0;
      for (let position = 0; position < width; position += 1) {
        const node = memberAt(table, row, position);
        if (node === this.node) continue;
        const list = lists.get(node);
        const isGone = !this.registered.has(node);
        if (isGone || list !== undefined) heard += 1;
        if (isGone || list?.limbo === false) trusted += 1;
      }
      const others = isMember ? width - 1 : width;
      const needed = heardMin(isMember, width, writeQuorum);
      if (heard < others && (trusted < needed || (isLimbo && isMember))) return false;
    }
    return true;
  }

  private compare(job: Job, own: Float64Array, isLimbo: boolean): void {
    if (!this.isHeard(job, isLimbo)) return;
    job.isCompared = true;
    this.fruitless = 0;
    const { source, goal } = job;
    const isMine = (placement: Placement | null, base: number): boolean =>
      placement !== null && positionOf(placement.table, rowOf(placement, base), this.node) >= 0;
    const mine = new Set<number>();
    for (let at = 0; at < own.length; at += digestStride) mine.add(f64At(own, at));
    for (const [node, { digest }] of job.lists)
      for (let at = 0; at < digest.length; at += digestStride) {
        const base = f64At(digest, at);
        if (base < job.from || mine.has(base)) continue;
        if (positionOf(source.table, rowOf(source, base), node) < 0) continue;
        if (!isMine(source, base) && !isMine(goal, base)) continue;
        const holders = job.wanted.get(base);
        if (holders === undefined) job.wanted.set(base, [node]);
        else if (!holders.includes(node)) holders.push(node);
      }
  }
}

/** A pending job covers only its exact placements; a finished one covers either in any role. */
function isCovered({ isPending, ...of }: Taken, source: Placement, goal: Placement): boolean {
  if (isPending) return samePlacement(of.source, source) && samePlacement(of.goal, goal);
  const isTaken = (one: Placement): boolean =>
    samePlacement(of.source, one) || samePlacement(of.goal, one);
  return isTaken(source) && isTaken(goal);
}

/** How many other members' digests are sure to list every committed batch that this node lacks. */
function heardMin(isMember: boolean, width: number, writeQuorum: number): number {
  return isMember ? Math.max(1, width - writeQuorum) : width - writeQuorum + 1;
}

function newJob(slot: Slot, epoch: LeaderEpoch, source: Placement, goal: Placement): Job {
  return {
    slot,
    epoch,
    source,
    goal: samePlacement(source, goal) ? null : goal,
    from: -1,
    to: -1,
    lists: new Map(),
    questioned: new Set(),
    wanted: new Map(),
    asked: new Set(),
    own: null,
    isDoubtful: false,
    isCompared: false,
    logPosition: 0,
    turns: 0,
  };
}
