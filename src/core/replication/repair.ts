// Pulls what this node should have of sealed epochs and has not: what was written while it was away or
// behind, what recovery left on W members, what a disk lost, and what is gathered here from other
// nodes. One mechanism for all of them. A node compares its own list with those of the nodes that have
// the epoch, and asks for the difference: window after window, so that memory is bounded, and so many
// bytes at a time, so that clients do not notice.
//
// Invariants: only epochs whose end is known are compared, so nothing pulled can be an orphan; a part
// is whole only when so many were heard that no committed batch can be missing, and every copy pulled
// is durable; a node that may have lost copies has to hear every other member of its rows.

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
import type { Ticket } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";
import { digestStride, type MessageOf } from "./messages.ts";
import type { ReplicationLimits } from "./settings.ts";

/** One sealed epoch of one partition that is compared. */
interface Job {
  readonly slot: Slot;
  readonly epoch: LeaderEpoch;
  /** Where its copies lie. */
  readonly source: Placement;
  /** Where they are gathered; null: they stay. */
  readonly goal: Placement | null;
  /** The window that is compared; -1 = none was yet. */
  from: number;
  to: number;
  readonly lists: Map<NodeId, { readonly limbo: boolean; readonly digest: Float64Array }>;
  /** Who was asked for its list since the last tick that asked again. */
  readonly questioned: Set<NodeId>;
  /** Base offset -> who has it; neither pulled nor given up. */
  readonly wanted: Map<number, NodeId[]>;
  /** Bases of those that are asked for. */
  readonly asked: Set<number>;
  own: Float64Array | null;
  /** A copy of its own may be lost: it is damaged. */
  isDoubtful: boolean;
  isCompared: boolean;
  /** Ticket behind the last copy that was pulled. */
  ticket: number;
  /** Times it was asked for again. */
  turns: number;
}

/** An epoch that cannot go on lets the next one try after so many turns. */
const turnsAtATime = 4;
/** From then on it is asked again at the same pace. */
const fruitlessMax = 10;

/** What an epoch was compared for, or waits to be. */
interface Taken {
  readonly source: Placement;
  readonly goal: Placement;
  /** There is a job, which knows these two and no others. */
  isPending: boolean;
}

export class Repair {
  private readonly node: NodeId;
  private readonly limits: ReplicationLimits;
  private readonly member: Member;
  /** The first one is under way. */
  private jobs: Job[] = [];
  private readonly taken = new Map<Slot, Map<number, Taken>>();
  /** Epochs that may still be open, and copies of them are lost or may be. */
  private readonly doubts = new Map<Slot, LeaderEpoch>();
  private doubtsToldAt = -Infinity;
  /** Nodes that may answer one day. */
  private readonly registered = new Set<NodeId>();
  /** Those of them that left a question unanswered: they are asked, and others beside them. */
  private readonly silent = new Set<NodeId>();
  private now = 0;
  private progressAt = -Infinity;
  /** Times that something was asked again since the last epoch that could be compared. */
  private fruitless = 0;
  /** Bytes that may be asked for. */
  private credit = 0;
  private surveying: { readonly request: number; readonly job: Job } | null = null;
  private requests = 0;
  private durable = 0;

  constructor(node: NodeId, limits: ReplicationLimits, member: Member) {
    this.node = node;
    this.limits = limits;
    this.member = member;
  }

  /** Epochs that are compared or wait for it. */
  get jobCount(): number {
    return this.jobs.length;
  }

  /** Nobody waits for a node that the cluster has forgotten. */
  nodeKnown(node: NodeId, isRegistered: boolean): void {
    if (isRegistered) this.registered.add(node);
    else {
      this.registered.delete(node);
      this.silent.delete(node);
    }
  }

  /** Copies of epochs up to this one are lost, or may be: all that `applied` names is compared anew. */
  doubted(slot: Slot, epoch: LeaderEpoch): void {
    this.removed(slot);
    this.doubts.set(slot, epoch);
  }

  /** The store keeps nothing of the partition any more. */
  removed(slot: Slot): void {
    this.doubts.delete(slot);
    // Whoever was never looked at has no jobs, and looking through them costs.
    if (this.taken.delete(slot)) this.jobs = this.jobs.filter((job) => job.slot !== slot);
  }

  /** Queues every sealed epoch of which this node should have a part that was not compared yet. */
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

  /** What was asked and not answered is asked again. */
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
    // Who waits for a node that is away asks less and less often.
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

  /** Only what has ended can be compared: the leaders of open epochs are asked to end them. */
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
      if (job.to === record.end) return job.ticket <= this.durable;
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
      this.requests -= 1; // negative: the other requests of this node are positive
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

  /** Nobody is asked twice before the next tick, and nobody who has said all that it had. */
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

  /** True: the request was one of the repair. */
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

  /** Somebody has answered: nothing is asked again for a while. */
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
      // Its list was true once: it is asked for a new one.
      job.lists.delete(from);
      job.isCompared = false;
      job.wanted.clear();
      job.asked.clear();
      return;
    }
    // The end is decided, so it is a genuine high watermark.
    const end = this.member.epochsOf(slot)?.epochs.find((one) => one.epoch === epoch)?.end ?? 0;
    const ticket = effects.append(slot, epoch, offset(Math.max(end, 0)), copy);
    if (ticket === null) return;
    this.credit -= copy.batch.byteLength;
    // One that is on its way to the disk already has the ticket of the first.
    job.ticket = Math.max(job.ticket, ticket);
    job.wanted.delete(base);
    job.asked.delete(base);
    this.goOn(effects);
  }

  appended(durable: Ticket, effects: ReplicationEffects): void {
    this.durable = durable;
    const job = this.jobs[0];
    if (job !== undefined && job.wanted.size === 0 && job.isCompared) this.advance(false, effects);
  }

  /** Partitions with epochs that are compared or wait for it. */
  busy(): ReadonlySet<Slot> {
    return new Set(this.jobs.map(({ slot }) => slot));
  }

  /** True when no epoch of the partition up to `last` is left to compare. */
  isWhole(slot: Slot, last: number, epochs: PartitionEpochs): boolean {
    const isOpen = epochs.epochs.some(
      ({ epoch, end, placement }) => end < 0 && epoch <= last && this.isIn(placement),
    );
    return !isOpen && !this.jobs.some((job) => job.slot === slot && job.epoch <= last);
  }

  /** Nodes that may have copies which this one lacks. */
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

  /** So few that every row is heard once they have answered, and those that may be back. */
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
        // Not everybody starts with the same one.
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
   * A batch that was committed has W copies in its row. Who lacks one that it should have shares the row
   * with W others that had it; who was not in the row has to hear one more; who may have lost its own
   * copy has to hear all. Those who may have lost theirs count where everybody was heard: more than
   * all of them have is nowhere to be had.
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

/** Old parts count only when they were compared to the end. */
function isCovered({ isPending, ...of }: Taken, source: Placement, goal: Placement): boolean {
  if (isPending) return samePlacement(of.source, source) && samePlacement(of.goal, goal);
  const isTaken = (one: Placement): boolean =>
    samePlacement(of.source, one) || samePlacement(of.goal, one);
  return isTaken(source) && isTaken(goal);
}

/** Members of a row, other than this node, whose lists name every committed batch that it may lack. */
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
    ticket: 0,
    turns: 0,
  };
}
