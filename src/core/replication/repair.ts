// Pulls the batches of sealed epochs that this node should store but lacks, whether it was offline,
// lagged, lost data or is the target of a reassignment. It compares its own digest with those of
// other replicas and requests the difference (ADR 41).
//
// It starts at the replica's verified offset (verified_offsets.ts). Several urgent queues run side by
// side, for ranges that probably lack batches. A routine queue slowly compares the rest.
// Within a queue, a job that takes long lets the others pass (`endTurn`).
//
// Invariants: only sealed epochs are compared, so a pulled batch is never an orphan; a range is
// complete only when the digests cover every committed batch and all pulled batches are durable; a
// node that may have lost data gives up on an offset only with a digest from every other member of
// its copyset; at most `readsInFlightMax` local digests are in flight, and none times out; the
// windows of all jobs but the active ones and one more take at most `repairWaitingBytesMax`.

import { elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import {
  hasMember,
  hasReplica,
  isSoleMember,
  type Placement,
  samePlacement,
} from "../../contracts/log/copyset.ts";
import {
  epochRecord,
  type Gap,
  type PartitionEpochs,
  reassignedPlacement,
  reassignmentNodes,
  listEpochs,
} from "../../contracts/log/epochs.ts";
import { leaderEpoch, type LeaderEpoch, type NodeId, offset, type Slot } from "../../base/ids.ts";
import type { LogPosition } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";
import { type MessageOf, noDigest } from "./messages.ts";
import {
  addSource,
  closeWindow,
  digestShift,
  findMissing,
  isFullyListed,
  type Job,
  type MissingRange,
  newJob,
  openWindow,
  runBatchesMax,
  windowBytes,
} from "./repair_job.ts";
import { type Coverage, isCovered } from "./repair_coverage.ts";
import { readsInFlightMax, runBytesMax } from "./repair_source.ts";
import { RepairPeers } from "./repair_peers.ts";
import type { ReplicationLimits } from "./settings.ts";
import { Throttle } from "./throttle.ts";
import type { Restarts } from "./restarts.ts";
import { VerifiedOffsets } from "./verified_offsets.ts";

/** A stalled job moves to the back of the queue after this many retries. */
const retriesBeforeYield = 4;
/** The longest backoff, in retry intervals. */
const backoffMax = 10;
/** The index of the routine queue. The urgent ones follow it. */
const routine = 0;
/** A job starts a second request only while the node has fewer than this many in flight. */
const requestsInFlightTarget = 8;
/** A job requests its first ranges at once. More of them would store batches far out of order. */
const requestsPerJob = 2;
/** After a digest, the routine queue rests this many times as long as it took. */
const restRatio = 4;
const restMsMax = 1000;
/** The length of a turn while an interrupted job waits to continue. */
const shortTurnFraction = 1 / 4;

interface Queue {
  readonly index: number;
  /** The first job is the active one. A job whose queue has changed is dropped when it is next. */
  readonly jobs: Job[];
  digestRead: {
    readonly request: number;
    readonly job: Job;
    readonly from: number;
    readonly to: number;
    readonly startedAt: number;
  } | null;
  restUntil: number;
  /** When the active job last made progress or retried. */
  progressAt: number;
  /** The timeout in retry intervals. A retry raises it, and progress lowers it. */
  backoff: number;
  /** The last job that made progress while another waited, and when it must let that one run. */
  turn: { readonly job: Job; readonly endsAt: number } | null;
  /** The long job that gets every second turn. */
  interrupted: Job | null;
}

export class Repair {
  /** Incoming repair traffic. */
  readonly throttle: Throttle;
  readonly verified: VerifiedOffsets;
  /** Requests that were repeated since this process started. */
  retryCount = 0;
  /** Increases whenever the repair of an epoch in limbo advances. */
  limboProgress = 0;
  private readonly node: NodeId;
  private readonly limits: ReplicationLimits;
  private readonly member: Member;
  private readonly offline: ReadonlySet<NodeId>;
  private readonly peers: RepairPeers;
  private readonly queues: readonly Queue[];
  /** The unfinished jobs of each partition that has any. */
  private readonly jobs = new Map<Slot, readonly Job[]>();
  /** Jobs that wait only for a sync. They leave their queue, so that one sync finishes many. */
  private readonly unsynced = new Set<Job>();
  private readonly coverage = new Map<Slot, Map<number, Coverage>>();
  /** Possibly still open epochs of which this node may have lost batches. */
  private readonly suspects = new Map<Slot, LeaderEpoch>();
  private bumpsRequestedAt = -Infinity;
  /** Finished jobs that lacked a peer's digest. They run again when their peers are back. */
  private readonly unconfirmed = new Map<Slot, readonly Job[]>();
  /** The sum of `Job.waitingBytes`. */
  private waitingBytes = 0;
  /** Jobs that found no room for their window, oldest first. The first needs none, so none starves. */
  private readonly overflowed = new Set<Job>();
  private now = 0;
  private lastRequestId = 0;
  private durable = 0;

  constructor(
    node: NodeId,
    limits: ReplicationLimits,
    member: Member,
    offline: ReadonlySet<NodeId>,
    restarts: Restarts,
  ) {
    this.queues = Array.from({ length: 1 + limits.repairUrgentQueues }, (_, at) => newQueue(at));
    this.peers = new RepairPeers(node, member, offline, restarts);
    this.verified = new VerifiedOffsets(member);
    this.offline = offline;
    this.node = node;
    this.limits = limits;
    this.member = member;
    this.throttle = new Throttle(limits.repairBytesPerMs);
  }

  /** Partitions with unfinished jobs of either priority. */
  get pendingCount(): number {
    return this.jobs.size;
  }

  /** The urgent work that is left: partitions, and offsets to compare or pull. */
  backlog(): { readonly partitions: number; readonly offsets: number } {
    const jobs = this.queues
      .slice(1)
      .flatMap((queue) => queue.jobs)
      .filter(isUrgent);
    let offsets = 0;
    for (const { from, end, missing } of jobs) offsets += end - (missing[0]?.base ?? from);
    return { partitions: new Set(jobs.map(({ slot }) => slot)).size, offsets };
  }

  /** Call when a node changes state. Repair does not wait for an unregistered one. */
  setRegistered(node: NodeId, isRegistered: boolean): void {
    if (isRegistered) this.peers.registered.add(node);
    else this.peers.registered.delete(node);
    this.peers.unresponsiveSince.delete(node);
    const isReady = (job: Job): boolean =>
      !this.peers.of(job).some((peer) => this.offline.has(peer));
    for (const slot of this.unconfirmed.keys())
      for (const job of this.takeUnconfirmed(slot, isReady))
        this.add(newJob({ ...job, target: null, from: job.unconfirmedFrom }), routine);
  }

  private takeUnconfirmed(slot: Slot, isTaken: (job: Job) => boolean): readonly Job[] {
    const jobs = this.unconfirmed.get(slot) ?? [];
    const rest = jobs.filter((job) => !isTaken(job));
    if (rest.length === 0) this.unconfirmed.delete(slot);
    else this.unconfirmed.set(slot, rest);
    return jobs.filter(isTaken);
  }

  private unverifiedFrom(slot: Slot): number {
    const jobs = [...this.jobsOf(slot), ...(this.unconfirmed.get(slot) ?? [])];
    return jobs.reduce((from, job) => Math.min(from, job.nextBase, job.unconfirmedFrom), Infinity);
  }

  /**
   * Batches of epochs up to `epoch` may be lost, so the next `applyEpochs` queues every epoch
   * again.
   */
  markSuspect(slot: Slot, epoch: LeaderEpoch): void {
    this.remove(slot);
    this.suspects.set(slot, epoch);
    this.verified.markSuspect(slot, epoch);
  }

  remove(slot: Slot): void {
    this.suspects.delete(slot);
    this.coverage.delete(slot);
    for (const job of this.jobsOf(slot)) this.finish(job);
    this.unconfirmed.delete(slot);
    this.verified.remove(slot);
  }

  /** Queues every sealed epoch that is placed on this node and has not been compared yet. */
  applyEpochs(slot: Slot, epochs: PartitionEpochs): void {
    const isOpening = !this.coverage.has(slot);
    const coverage = this.coverage.get(slot) ?? new Map<number, Coverage>();
    this.coverage.set(slot, coverage);
    const records = listEpochs(epochs);
    const oldest = elementAt(records, 0).epoch;
    for (const epoch of coverage.keys()) if (epoch < oldest) coverage.delete(epoch);
    for (const job of this.jobsOf(slot)) if (job.end <= epochs.logStart) this.finish(job);
    const pendingByEpoch = Map.groupBy(this.jobsOf(slot), ({ epoch }) => epoch);
    const isSuspect = this.suspects.has(slot) || this.member.limboEpochOf(slot) > 0;
    const restored = this.verified.takeRestored(slot, epochs);
    this.verified.markChanged(slot);
    // A reassignment has compared the epoch again, and its former replicas have deleted it.
    this.takeUnconfirmed(slot, ({ epoch, source }) => {
      const record = epochRecord(epochs, epoch);
      return record === undefined || !samePlacement(record.placement, source);
    });
    for (const record of records) {
      const { epoch, start, end, placement: source, abandoned } = record;
      if (end < 0) continue;
      const target = reassignedPlacement(epochs, source) ?? source;
      const before = coverage.get(epoch);
      const abandonedCount = abandoned?.length ?? 0;
      const isSame = before?.source === source && before.target === target;
      if (isSame && before.abandonedCount === abandonedCount) continue;
      const pending = pendingByEpoch.get(epoch) ?? [];
      // A placement that no longer applies is forgotten, because the store may drop its batches.
      coverage.set(epoch, { source, target, abandonedCount });
      const isKnown = before !== undefined && abandonedCount >= before.abandonedCount;
      if (isKnown && isCovered(before, pending.length > 0, source, target, this.node)) continue;
      for (const job of pending) this.finish(job);
      const isMember = this.isMemberOf(source) || this.isMemberOf(target);
      if (!isMember && !hasReplica(source, this.node)) continue;
      const moveTo = samePlacement(source, target) ? null : target;
      const isRoutine = before === undefined && moveTo === null;
      const first = isRoutine
        ? Math.max(restored, this.verified.acknowledgedTo(slot, record))
        : start;
      const from = Math.max(first, epochs.logStart, isMember ? 0 : (source.spares?.from ?? 0));
      if (from >= end || isSoleMember(source.table, this.node)) continue;
      this.add(newJob({ slot, epoch, source, target: moveTo, from, end }), routine);
      if (!isOpening) this.prioritize(slot, Math.max(from, end - this.limits.repairTailOffsets));
    }
    const isTarget = reassignmentNodes(epochs.reassignment, epochs.placement).includes(this.node);
    if (isSuspect || isTarget) this.prioritize(slot, 0);
  }

  /** Makes the partition's queued work from this offset on urgent. */
  prioritize(slot: Slot, from: number): void {
    for (const job of this.jobsOf(slot)) {
      if (isUrgent(job) || job.end <= from) continue;
      if (from > job.to) {
        this.add(newJob({ ...job, from }), this.urgentQueueOf(slot));
        job.end = from;
      } else {
        this.enqueue(job, this.urgentQueueOf(slot));
        this.limitWindow(job);
      }
    }
  }

  /** A partition's jobs share a queue, so that its batches are stored nearly in order. */
  private urgentQueueOf(slot: Slot): number {
    const shortest = this.queues.slice(1).reduce((a, b) => (b.jobs.length < a.jobs.length ? b : a));
    return this.jobsOf(slot).find(isUrgent)?.queue ?? shortest.index;
  }

  private jobsOf(slot: Slot): readonly Job[] {
    return this.jobs.get(slot) ?? [];
  }

  private add(job: Job, queue: number): void {
    this.jobs.set(job.slot, [...this.jobsOf(job.slot), job]);
    this.enqueue(job, queue);
  }

  /** An epoch that a move seals late would otherwise keep its partition waiting for all the others. */
  private enqueue(job: Job, queue: number): void {
    const { jobs } = elementAt(this.queues, queue);
    const previous = this.jobsOf(job.slot).findLast(
      (each) => each.queue === queue && isUrgent(each),
    );
    const at = previous === undefined ? -1 : jobs.lastIndexOf(previous);
    jobs.splice(at < 0 ? jobs.length : at + 1, 0, job);
    job.queue = queue;
  }

  private finish(job: Job): void {
    job.queue = null;
    this.verified.markChanged(job.slot);
    this.overflowed.delete(job);
    this.release(job);
    this.unsynced.delete(job);
    const rest = this.jobsOf(job.slot).filter((each) => each !== job);
    if (rest.length === 0) this.jobs.delete(job.slot);
    else this.jobs.set(job.slot, rest);
  }

  private release(job: Job): void {
    closeWindow(job);
    this.setWaitingBytes(job, 0);
  }

  private setWaitingBytes(job: Job, bytes: number): void {
    this.waitingBytes += bytes - job.waitingBytes;
    job.waitingBytes = bytes;
  }

  /**
   * A waiting job keeps its window if there is room, because it needs that to accept late responses.
   * Without them, a peer that takes longer than one turn to respond could never help.
   */
  private limitWindow(job: Job): void {
    this.setWaitingBytes(job, this.queueOf(job).jobs[0] === job ? 0 : windowBytes(job));
    if (this.waitingBytes <= this.limits.repairWaitingBytesMax) return;
    this.overflowed.add(job);
    if (this.isFirstOverflowed(job)) this.setWaitingBytes(job, 0);
    else this.release(job);
  }

  private isFirstOverflowed(job: Job): boolean {
    return this.overflowed.values().next().value === job;
  }

  /** Moves the active job to the back. If room is short, stalled jobs use it in round robin. */
  private yieldTurn(job: Job, queue: Queue, isBlocked: boolean): void {
    queue.jobs.shift();
    queue.jobs.push(job);
    const isContended = this.overflowed.size > 0 && queue.jobs.length > 1;
    if (job.blockedInputs !== null || (job.isStalled && isContended)) {
      this.release(job);
      if (this.isFirstOverflowed(job)) this.overflowed.delete(job);
    } else {
      job.isStalled = true;
      this.limitWindow(job);
    }
    if (!isBlocked || job.to > job.from) return;
    job.blockedInputs = this.inputsOf(job);
    this.overflowed.delete(job);
  }

  /**
   * Call after the job has made progress. Returns whether it has moved to the back of the queue.
   *
   * If long jobs simply rotated, the partitions of a rebuild would all stay under-replicated until
   * its end. So one of them gets every second turn, and a longer one. A job whose window has no
   * room to wait finishes that window first, because both nodes would have to read it again.
   */
  private endTurn(job: Job, queue: Queue): boolean {
    const { jobs } = queue;
    const { repairTurnMs, repairWaitingBytesMax } = this.limits;
    if (jobs.length < 2 || jobs[0] !== job) return false;
    const interrupted = queue.interrupted?.queue === queue.index ? queue.interrupted : job;
    const turnMs = interrupted === job ? repairTurnMs : repairTurnMs * shortTurnFraction;
    if (queue.turn?.job !== job) queue.turn = { job, endsAt: this.now + turnMs };
    if (this.now < queue.turn.endsAt) return false;
    const bytes = this.waitingBytes - job.waitingBytes + windowBytes(job);
    if (bytes > repairWaitingBytesMax) return false;
    jobs.shift();
    const at = jobs.indexOf(interrupted);
    if (at >= 0) jobs.unshift(...jobs.splice(at, 1));
    jobs.push(job);
    queue.interrupted = at >= 0 ? null : job;
    queue.turn = null;
    this.limitWindow(job);
    return true;
  }

  /**
   * What a comparison depends on, other than the digests. A blocked job does not read its window from
   * disk again until this changes or an offline node responds.
   */
  private inputsOf(job: Job): string {
    const peers = this.peers
      .of(job)
      .map((node) => `${node}:${this.offline.has(node)}:${this.peers.isAwaited(job, node)}`);
    const logStart = this.member.epochsOf(job.slot)?.logStart;
    return [logStart, job.end, this.member.limboEpochOf(job.slot), ...peers].join();
  }

  private isMemberOf({ table }: Placement): boolean {
    return hasMember(table, this.node);
  }

  /** Refills the throttle and retries requests that got no response. */
  tick(now: number, effects: ReplicationEffects): void {
    this.throttle.tick(now - this.now);
    this.now = now;
    if (this.suspects.size > 0 && now - this.bumpsRequestedAt >= this.limits.gapEpochMsMin)
      this.requestBumps(effects);
    for (const queue of this.queues) if (queue.jobs.length > 0) this.tickQueue(queue, effects);
    this.verified.tick(now, (slot) => this.unverifiedFrom(slot), effects);
  }

  private tickQueue(queue: Queue, effects: ReplicationEffects): void {
    this.advance(queue, effects);
    const [job] = queue.jobs;
    if (job === undefined) return;
    if (job.reportAt !== null && this.now >= job.reportAt && job.missing.length > 0) {
      job.reportAt = Infinity;
      effects.reportGap(job.slot, { node: this.node, from: job.from, epoch: 0 });
    }
    const wasBlocked = job.blockedInputs !== null;
    const awaitsPeer = job.isCompared
      ? inFlightOf(job).length > 0
      : job.localDigest !== null || wasBlocked;
    if (!awaitsPeer) queue.progressAt = this.now;
    if (this.now - queue.progressAt < this.limits.retryIntervalMs * queue.backoff) return;
    queue.progressAt = this.now;
    this.retryCount += 1;
    job.retries += 1;
    this.retryRanges(job, effects);
    const { unresponsiveSince } = this.peers;
    for (const node of job.queried)
      if (!job.digests.has(node) && !unresponsiveSince.has(node))
        unresponsiveSince.set(node, this.now);
    job.queried.clear();
    const awaited = job.isCompared
      ? []
      : this.peers
          .of(job)
          .filter((node) => (wasBlocked ? this.offline.has(node) : !job.digests.has(node)));
    // Backing off protects a slow node. Waiting for an offline one would only delay other jobs.
    const isBlocked = awaited.length > 0 && awaited.every((node) => this.offline.has(node));
    queue.backoff = isBlocked ? 1 : Math.min(queue.backoff + 1, backoffMax);
    // The nodes whose digests were compared may have failed since. Others may have the batches too.
    if (job.isCompared && job.retries % retriesBeforeYield === 0)
      this.requestDigests(job, this.peers.of(job), effects);
    if (!job.isCompared)
      this.requestDigests(job, isBlocked ? awaited : this.peers.of(job), effects);
    if (isBlocked || job.retries % retriesBeforeYield === 0) this.yieldTurn(job, queue, isBlocked);
    this.advance(queue, effects);
  }

  /** Only sealed epochs can be compared, so this prompts the leaders of open ones to bump them. */
  private requestBumps(effects: ReplicationEffects): void {
    this.bumpsRequestedAt = this.now;
    for (const [slot, epoch] of this.suspects) {
      const epochs = this.member.epochsOf(slot);
      const current = epochs === undefined ? undefined : epochRecord(epochs, epochs.current);
      if (current === undefined || current.epoch > epoch) this.suspects.delete(slot);
      else if (current.state === "open" && this.isMemberOf(current.placement))
        effects.send(current.leader, { kind: "in-limbo", slot, epoch });
    }
  }

  private advance(queue: Queue, effects: ReplicationEffects): void {
    for (let job = queue.jobs[0]; job !== undefined; job = queue.jobs[0]) {
      if (job.queue === queue.index) {
        if (!this.runJob(job, queue, effects)) return;
        if (job.unconfirmedFrom < Infinity && !this.unsynced.has(job))
          this.unconfirmed.set(job.slot, [...(this.unconfirmed.get(job.slot) ?? []), job]);
        if (job.logPosition > this.durable) this.awaitSync(job);
        else this.finish(job);
      }
      queue.jobs.shift();
    }
  }

  /** Leaves the job with an empty, finished window, in case `prioritize` queues it again. */
  private awaitSync(job: Job): void {
    this.overflowed.delete(job);
    this.release(job);
    job.to = job.end;
    job.localDigest = noDigest;
    job.isCompared = true;
    this.unsynced.add(job);
  }

  /** Returns true once every missing batch is staged. */
  private runJob(job: Job, queue: Queue, effects: ReplicationEffects): boolean {
    const logStart = this.member.epochsOf(job.slot)?.logStart;
    if (logStart === undefined || job.end <= logStart) return true;
    const from = Math.max(job.from, logStart);
    if (job.to <= from) openWindow(job, from, this.limits.repairOffsetsMax);
    while (this.compare(job, queue, effects) && this.pull(job, logStart, effects)) {
      this.countProgress(job);
      if (job.to === job.end) return true;
      this.verified.markChanged(job.slot);
      openWindow(job, job.to, this.limits.repairOffsetsMax);
      if (this.endTurn(job, queue)) break;
    }
    return false;
  }

  /** Returns true once the missing batches of the window are known. */
  private compare(job: Job, queue: Queue, effects: ReplicationEffects): boolean {
    const { slot, epoch, from, to } = job;
    if (job.isCompared) return true;
    if (job.blockedInputs !== null && job.blockedInputs === this.inputsOf(job)) return false;
    job.blockedInputs = null;
    if (job.localDigest === null) {
      if (queue.digestRead !== null || this.now < queue.restUntil) return false;
      if (this.queues.filter((each) => each.digestRead !== null).length >= readsInFlightMax)
        return false;
      // The digest would omit these batches, and they would be pulled again.
      if (this.member.isStoring(slot, epoch)) return false;
      this.lastRequestId -= 1; // Negative, to distinguish it from the member's request ids.
      queue.digestRead = { request: this.lastRequestId, job, from, to, startedAt: this.now };
      effects.readDigest(
        this.lastRequestId,
        slot,
        epoch,
        offset(from),
        offset(to),
        digestShift(job),
      );
      return false;
    }
    const isLimbo = job.isCorrupt || this.member.limboEpochOf(slot) >= epoch;
    if (!isFullyListed(job, job.localDigest)) {
      const peers = this.peers.of(job);
      const pending = peers.filter((node) => !job.digests.has(node));
      // The quorum may include a disk that went back in time, so the other peers can still fill a hole.
      if (
        !this.peers.hasQuorum(job, isLimbo) ||
        pending.some((node) => this.peers.isAwaited(job, node))
      ) {
        if (job.queried.size === 0) this.requestDigests(job, peers, effects);
        return false;
      }
      if (pending.length > 0) job.unconfirmedFrom = Math.min(job.unconfirmedFrom, job.nextBase);
    }
    job.isCompared = true;
    job.missing = findMissing(job, job.localDigest, this.node);
    // The target of a reassignment is not in the ISR yet, and a small gap closes in an instant.
    if (job.missing.length > 0 && job.target === null)
      job.reportAt ??= this.now + this.limits.laggingMs;
    this.onProgress(job);
    return true;
  }

  /** Returns true once no batch of the window is missing. */
  private pull(job: Job, logStart: number, effects: ReplicationEffects): boolean {
    const { missing } = job;
    if ((missing[0]?.base ?? logStart) < logStart) {
      missing.splice(0, missing.findLastIndex(({ end }) => end <= logStart) + 1);
      const [first] = missing;
      if (first !== undefined && first.base < logStart)
        [first.base, first.isRequested] = [logStart, false];
    }
    for (const range of missing.slice(0, requestsPerJob)) {
      if (range.isRequested || !this.throttle.hasCredit) continue;
      const inFlight = this.inFlight();
      if (range !== missing[0] && inFlight.length >= requestsInFlightTarget) break;
      this.requestRange(job, range, this.peers.chooseSource(job, range, inFlight), effects);
    }
    return missing.length === 0;
  }

  private inFlight(): readonly MissingRange[] {
    return this.queues.flatMap(({ jobs }) => inFlightOf(jobs[0]));
  }

  /** A request may only be queued at its source, and another node would read the same bytes again. */
  private retryRanges(job: Job, effects: ReplicationEffects): void {
    for (const range of inFlightOf(job)) {
      const { source } = range;
      assert(source !== null, "a request has a recipient");
      range.isRequested = false;
      if (job.retries % retriesBeforeYield === 0 || this.offline.has(source))
        job.failedSources.add(source);
      else this.requestRange(job, range, source, effects);
    }
  }

  /** Skips nodes that have a request in flight or have already sent a complete digest. */
  private requestDigests(job: Job, nodes: readonly NodeId[], effects: ReplicationEffects): void {
    const { slot, epoch, digests, queried } = job;
    const [from, to] = [offset(job.from), offset(job.to)];
    for (const node of nodes) {
      if (queried.has(node) || digests.get(node)?.limbo === false) continue;
      queried.add(node);
      effects.send(node, {
        kind: "digest-request",
        slot,
        epoch,
        from,
        to,
        shift: digestShift(job),
      });
    }
  }

  private requestRange(
    job: Job,
    range: MissingRange,
    to: NodeId,
    effects: ReplicationEffects,
  ): void {
    // The throttle is charged afterward, so all requests in flight share one burst.
    const credit =
      this.throttle.burstBytes / Math.max(requestsInFlightTarget, this.inFlight().length + 1);
    const countMax = Math.min(runBatchesMax, credit / this.limits.repairBatchCostMin);
    range.source = to;
    range.isRequested = true;
    effects.send(to, {
      kind: "batch-request",
      slot: job.slot,
      epoch: job.epoch,
      base: offset(range.base),
      end: offset(range.end),
      by: leaderEpoch(0),
      bytesMax: Math.ceil(Math.min(credit, countMax * job.batchBytes, runBytesMax)),
    });
  }

  /** Returns false if the request id is not one of repair's. */
  onDigest(
    request: number,
    digest: Float64Array | null,
    isConclusive: boolean,
    effects: ReplicationEffects,
  ): boolean {
    for (const queue of this.queues) {
      if (queue.digestRead?.request !== request) continue;
      const { job, from, to, startedAt } = queue.digestRead;
      queue.digestRead = null;
      if (queue.index === routine)
        queue.restUntil = this.now + Math.min(restRatio * (this.now - startedAt), restMsMax);
      queue.progressAt = this.now;
      if (job.from === from && job.to === to && job.localDigest === null) {
        // After a failed read, every batch of the window counts as possibly lost.
        job.localDigest = digest ?? noDigest;
        job.isCorrupt = !isConclusive;
        job.isCompared =
          isConclusive && job.digests.size === 0 && isFullyListed(job, job.localDigest);
        this.limitWindow(job);
      }
      // The queues take turns at the disk.
      const next = queue.index + 1;
      for (const each of [...this.queues.slice(next), ...this.queues.slice(0, next)])
        this.advance(each, effects);
    }
    return request < 0;
  }

  private onProgress(job: Job): void {
    const queue = this.queueOf(job);
    job.isStalled = false;
    queue.progressAt = this.now;
    queue.backoff = Math.ceil(queue.backoff / 2);
  }

  private countProgress({ slot, epoch }: Job): void {
    if (epoch <= this.member.limboEpochOf(slot)) this.limboProgress += 1;
  }

  private queueOf({ queue }: Job): Queue {
    return elementAt(this.queues, queue ?? routine);
  }

  onDigestResponse(
    from: NodeId,
    message: MessageOf<"digest-response">,
    effects: ReplicationEffects,
  ): void {
    const { slot, epoch, limbo, digest } = message;
    this.peers.unresponsiveSince.delete(from);
    const job = this.jobsOf(slot).find(
      (each) => each.epoch === epoch && each.from === message.from,
    );
    if (job === undefined || this.unsynced.has(job)) return;
    if (this.offline.has(from)) job.blockedInputs = null;
    if (job.to !== message.to) return;
    if (job.isCompared && !job.digests.has(from)) addSource(job, from, digest);
    job.digests.set(from, { limbo, digest });
    this.limitWindow(job);
    this.advance(this.queueOf(job), effects);
  }

  onBatchResponse(
    from: NodeId,
    message: MessageOf<"batch-response">,
    effects: ReplicationEffects,
  ): void {
    const { slot, epoch, base, replica } = message;
    const rangeOf = ({ missing }: Job) =>
      missing.slice(0, requestsPerJob).find((each) => each.base === base);
    const job = this.jobsOf(slot).find(
      (each) => each.epoch === epoch && rangeOf(each) !== undefined,
    );
    const range = job === undefined ? undefined : rangeOf(job);
    if (job === undefined || range === undefined) return;
    if (replica === null) {
      // That node's digest is out of date. The next retry requests a new one.
      job.digests.delete(from);
      job.queried.add(from);
      job.isCompared = false;
      job.missing = [];
      job.failedSources.add(from);
      return;
    }
    // A sealed epoch's end offset is a valid high watermark.
    const known = this.member.epochsOf(slot);
    const end = (known && epochRecord(known, epoch))?.end ?? 0;
    let [count, bytes] = [0, 0];
    for (const batch of effects.splitBatches(replica)) {
      if (batch.base !== range.base || batch.base + batch.count > range.end) break;
      const logPosition = effects.append(slot, epoch, offset(Math.max(end, 0)), batch);
      if (logPosition === null) break;
      this.throttle.take(batch.batch.byteLength, this.limits.repairBatchCostMin);
      // A batch that was already staged returns its earlier position.
      job.logPosition = Math.max(job.logPosition, logPosition);
      range.base += batch.count;
      count += 1;
      bytes += batch.batch.byteLength;
    }
    if (count === 0) return;
    range.isRequested = false;
    if (range.base === range.end) job.missing.splice(job.missing.indexOf(range), 1);
    job.nextBase = job.missing[0]?.base ?? range.end;
    job.batchBytes = bytes / count;
    job.retries = 0;
    this.countProgress(job);
    this.onProgress(job);
    if (job.missing.length > 0) this.endTurn(job, this.queueOf(job));
    this.advance(this.queueOf(job), effects);
  }

  onDiskProgress(durable: LogPosition): void {
    this.durable = durable;
    if (this.unsynced.size === 0) return;
    for (const job of this.unsynced) if (job.logPosition <= durable) this.finish(job);
  }

  isPending(slot: Slot): boolean {
    return this.jobs.has(slot);
  }

  /** Whether every epoch up to `last` has been repaired. */
  isComplete(slot: Slot, last: number, epochs: PartitionEpochs): boolean {
    return this.isSealed(epochs, last) && !this.jobsOf(slot).some((job) => job.epoch <= last);
  }

  /** Whether this node has its batches of all sealed epochs from the start of the gap on. */
  hasClosed(slot: Slot, gap: Gap): boolean {
    const epochs = this.member.epochsOf(slot);
    const last = Math.max(gap.epoch, this.suspects.get(slot) ?? 0);
    if (epochs === undefined || !this.isSealed(epochs, last)) return false;
    return this.jobsOf(slot).every((job) => job.end <= gap.from);
  }

  private isSealed({ unsealed }: PartitionEpochs, last: number): boolean {
    return !unsealed.some(
      ({ epoch, end, placement }) => end < 0 && epoch <= last && this.isMemberOf(placement),
    );
  }
}

function newQueue(index: number): Queue {
  return {
    index,
    jobs: [],
    digestRead: null,
    restUntil: 0,
    progressAt: 0,
    backoff: 1,
    turn: null,
    interrupted: null,
  };
}

function isUrgent({ queue }: Job): boolean {
  return queue !== null && queue !== routine;
}

function inFlightOf(job: Job | undefined): readonly MissingRange[] {
  return job?.missing.slice(0, requestsPerJob).filter(({ isRequested }) => isRequested) ?? [];
}
