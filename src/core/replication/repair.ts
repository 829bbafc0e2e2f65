// Pulls the batches of sealed epochs that this node should store but lacks, whether it was offline,
// lagged, lost data or is the target of a reassignment. It compares its own digest with those of
// other replicas and requests the difference (ADR 41).
//
// Two queues run side by side. The urgent one has ranges in which batches are expected to be missing.
// The routine one slowly verifies all others, so that a large log does not delay the urgent work.
// Within a queue, a job that takes long lets the others pass (`endTurn`).
//
// Invariants: only sealed epochs are compared, so a pulled batch is never an orphan; a range is
// complete only when the digests cover every committed batch and all pulled batches are durable; a
// node that may have lost data gives up on an offset only with a digest from every other member of
// its copyset; each queue has at most one local disk read in flight, which never times out; the
// windows of all jobs but the two active ones and one more take at most `repairWaitingBytesMax`.

import { elementAt } from "../../base/arrays.ts";
import {
  hasMember,
  hasReplica,
  isSoleMember,
  memberAt,
  type Placement,
  positionOf,
  copysetCount,
  samePlacement,
} from "../../contracts/log/copyset.ts";
import {
  epochRecord,
  type Gap,
  type PartitionEpochs,
  reassignedPlacement,
  reassignmentNodes,
} from "../../contracts/log/epochs.ts";
import { leaderEpoch, type LeaderEpoch, type NodeId, offset, type Slot } from "../../base/ids.ts";
import type { LogPosition } from "../../base/ids.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";
import { type MessageOf, noDigest } from "./messages.ts";
import {
  addSource,
  closeWindow,
  findMissing,
  isFullyListed,
  type Job,
  type MissingBatch,
  newJob,
  openWindow,
  windowBytes,
} from "./repair_job.ts";
import type { ReplicationLimits } from "./settings.ts";
import { Throttle } from "./throttle.ts";
import type { Restarts } from "./restarts.ts";

/** A stalled job moves to the back of the queue after this many retries. */
const retriesBeforeYield = 4;
/** The longest backoff, in retry intervals. */
const backoffMax = 10;
/** Batches per request. They are appended in one step. */
const runBatchesMax = 512;
/** A digest reads all batches of its window, so the queue then rests this many times as long. */
const restRatio = { urgent: 1, routine: 4 } as const;
const restMsMax = 1000;
/** The length of a turn while an interrupted job waits to continue. */
const shortTurnFraction = 1 / 4;

interface Queue {
  readonly priority: keyof typeof restRatio;
  /** The first job is the active one. A job whose priority has changed is dropped when it is next. */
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

/** The placements for which an epoch has been repaired or queued. */
interface Coverage {
  readonly source: Placement;
  readonly target: Placement;
  /** When an abandoned node returns, it may have batches that repair had given up on. */
  readonly abandonedCount: number;
}

export class Repair {
  /** Incoming repair traffic. */
  readonly throttle: Throttle;
  /** Requests that were repeated since this process started. */
  retryCount = 0;
  /** Increases whenever the repair of an epoch in limbo advances. */
  limboProgress = 0;
  private readonly node: NodeId;
  private readonly limits: ReplicationLimits;
  private readonly member: Member;
  private readonly offline: ReadonlySet<NodeId>;
  private readonly restarts: Restarts;
  private readonly urgent = newQueue("urgent");
  private readonly routine = newQueue("routine");
  /** The unfinished jobs of each partition that has any. */
  private readonly jobs = new Map<Slot, readonly Job[]>();
  /** Jobs that wait only for a sync. They leave their queue, so that one sync finishes many. */
  private readonly unsynced = new Set<Job>();
  private readonly coverage = new Map<Slot, Map<number, Coverage>>();
  /** Possibly still open epochs of which this node may have lost batches. */
  private readonly suspects = new Map<Slot, LeaderEpoch>();
  private bumpsRequestedAt = -Infinity;
  private readonly registered = new Set<NodeId>();
  /** Nodes that missed a request. They are still queried, but not counted on. */
  private readonly unresponsive = new Set<NodeId>();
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
    this.restarts = restarts;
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
    const jobs = this.urgent.jobs.filter(({ priority }) => priority === "urgent");
    let offsets = 0;
    for (const { from, end, missing } of jobs)
      offsets += end - (missing.keys().next().value ?? from);
    return { partitions: new Set(jobs.map(({ slot }) => slot)).size, offsets };
  }

  /** Repair does not wait for an unregistered node. */
  setRegistered(node: NodeId, isRegistered: boolean): void {
    if (isRegistered) this.registered.add(node);
    else {
      this.registered.delete(node);
      this.unresponsive.delete(node);
    }
  }

  /**
   * Batches of epochs up to `epoch` may be lost, so the next `applyEpochs` queues every epoch
   * again.
   */
  markSuspect(slot: Slot, epoch: LeaderEpoch): void {
    this.remove(slot);
    this.suspects.set(slot, epoch);
  }

  remove(slot: Slot): void {
    this.suspects.delete(slot);
    this.coverage.delete(slot);
    for (const job of this.jobsOf(slot)) this.finish(job);
  }

  /** Queues every sealed epoch that is placed on this node and has not been compared yet. */
  applyEpochs(slot: Slot, epochs: PartitionEpochs): void {
    const isOpening = !this.coverage.has(slot);
    const coverage = this.coverage.get(slot) ?? new Map<number, Coverage>();
    this.coverage.set(slot, coverage);
    for (const epoch of coverage.keys())
      if (epochRecord(epochs, epoch) === undefined) coverage.delete(epoch);
    for (const job of this.jobsOf(slot)) if (job.end <= epochs.logStart) this.finish(job);
    const pendingByEpoch = Map.groupBy(this.jobsOf(slot), ({ epoch }) => epoch);
    const isSuspect = this.suspects.has(slot) || this.member.limboEpochOf(slot) > 0;
    for (const { epoch, start, end, placement: source, abandoned } of epochs.epochs) {
      if (end < 0) continue;
      const target = reassignedPlacement(epochs, source) ?? source;
      const before = coverage.get(epoch);
      const pending = pendingByEpoch.get(epoch) ?? [];
      const abandonedCount = abandoned?.length ?? 0;
      // A placement that no longer applies is forgotten, because the store may drop its batches.
      coverage.set(epoch, { source, target, abandonedCount });
      const isKnown = before !== undefined && abandonedCount >= before.abandonedCount;
      if (isKnown && isCovered(before, pending.length > 0, source, target, this.node)) continue;
      for (const job of pending) this.finish(job);
      const isMember = this.isMemberOf(source) || this.isMemberOf(target);
      if (!isMember && !hasReplica(source, this.node)) continue;
      const from = Math.max(start, epochs.logStart, isMember ? 0 : (source.spares?.from ?? 0));
      if (from >= end || isSoleMember(source.table, this.node)) continue;
      const moveTo = samePlacement(source, target) ? null : target;
      this.add(newJob({ slot, epoch, source, target: moveTo, from, end }), this.routine);
      if (!isOpening) this.prioritize(slot, Math.max(from, end - this.limits.repairTailOffsets));
    }
    const isTarget = reassignmentNodes(epochs.reassignment, epochs.placement).includes(this.node);
    if (isSuspect || isTarget) this.prioritize(slot, 0);
  }

  /** Makes the partition's queued work from this offset on urgent. */
  prioritize(slot: Slot, from: number): void {
    for (const job of this.jobsOf(slot)) {
      if (job.priority === "urgent" || job.end <= from) continue;
      if (from > job.to) {
        this.add(newJob({ ...job, from }), this.urgent);
        job.end = from;
      } else {
        enqueue(job, this.urgent);
        this.limitWindow(job);
      }
    }
  }

  private jobsOf(slot: Slot): readonly Job[] {
    return this.jobs.get(slot) ?? [];
  }

  private add(job: Job, queue: Queue): void {
    this.jobs.set(job.slot, [...this.jobsOf(job.slot), job]);
    enqueue(job, queue);
  }

  private finish(job: Job): void {
    job.priority = null;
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
    const interrupted = queue.interrupted?.priority === queue.priority ? queue.interrupted : job;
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
    const peers = this.peersOf(job).map(
      (node) => `${node}:${this.offline.has(node)}:${this.restarts.isAwaited(node)}`,
    );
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
    this.tickQueue(this.urgent, effects);
    this.tickQueue(this.routine, effects);
  }

  private tickQueue(queue: Queue, effects: ReplicationEffects): void {
    this.advance(queue, effects);
    const [job] = queue.jobs;
    if (job === undefined) return;
    if (job.reportAt !== null && this.now >= job.reportAt && job.missing.size > 0) {
      job.reportAt = Infinity;
      effects.reportGap(job.slot, { node: this.node, from: job.from, epoch: 0 });
    }
    const wasBlocked = job.blockedInputs !== null;
    const awaitsPeer = job.isCompared ? job.requested >= 0 : job.localDigest !== null || wasBlocked;
    if (!awaitsPeer) queue.progressAt = this.now;
    if (this.now - queue.progressAt < this.limits.retryIntervalMs * queue.backoff) return;
    queue.progressAt = this.now;
    this.retryCount += 1;
    job.retries += 1;
    job.requested = -1;
    for (const node of job.queried) if (!job.digests.has(node)) this.unresponsive.add(node);
    job.queried.clear();
    const awaited = job.isCompared
      ? []
      : this.peersOf(job).filter((node) =>
          wasBlocked ? this.offline.has(node) : !job.digests.has(node),
        );
    // Backing off protects a slow node. Waiting for an offline one would only delay other jobs.
    const isBlocked = awaited.length > 0 && awaited.every((node) => this.offline.has(node));
    queue.backoff = isBlocked ? 1 : Math.min(queue.backoff + 1, backoffMax);
    // The nodes whose digests were compared may have failed since. Others may have the batches too.
    if (job.isCompared && job.retries % retriesBeforeYield === 0)
      this.requestDigests(job, this.peersOf(job), effects);
    if (!job.isCompared) this.requestDigests(job, isBlocked ? awaited : this.peersOf(job), effects);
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
      if (job.priority === queue.priority) {
        if (!this.runJob(job, queue, effects)) return;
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
      // The digest would omit these batches, and they would be pulled again.
      if (this.member.isStoring(slot, epoch)) return false;
      this.lastRequestId -= 1; // Negative, to distinguish it from the member's request ids.
      queue.digestRead = { request: this.lastRequestId, job, from, to, startedAt: this.now };
      effects.readDigest(this.lastRequestId, slot, epoch, offset(from), offset(to));
      return false;
    }
    const isLimbo = job.isCorrupt || this.member.limboEpochOf(slot) >= epoch;
    if (!this.hasQuorum(job, isLimbo) && !isFullyListed(job, job.localDigest)) {
      if (job.queried.size === 0)
        this.requestDigests(
          job,
          isLimbo ? this.peersOf(job) : this.chooseDigestSources(job),
          effects,
        );
      return false;
    }
    // The quorum may include a disk that went back in time, so the other peers can still fill a hole.
    const awaited = this.peersOf(job).filter(
      (node) => !job.digests.has(node) && this.restarts.isAwaited(node),
    );
    if (awaited.length > 0 && !isFullyListed(job, job.localDigest)) {
      this.requestDigests(job, awaited, effects);
      return false;
    }
    job.isCompared = true;
    job.missing = findMissing(job, job.localDigest, this.node);
    // The target of a reassignment is not in the ISR yet, and a small gap closes in an instant.
    if (job.missing.size > 0 && job.target === null)
      job.reportAt ??= this.now + this.limits.laggingMs;
    this.onProgress(job);
    return true;
  }

  /** Returns true once no batch of the window is missing. */
  private pull(job: Job, logStart: number, effects: ReplicationEffects): boolean {
    for (const [base, batch] of job.missing) {
      if (base >= logStart) {
        if (job.requested < 0 && this.throttle.hasCredit)
          this.requestRun(job, base, batch, effects);
        return false;
      }
      job.missing.delete(base);
    }
    job.requested = -1;
    return true;
  }

  /** Skips nodes that have a request in flight or have already sent a complete digest. */
  private requestDigests(job: Job, nodes: readonly NodeId[], effects: ReplicationEffects): void {
    const { slot, epoch, digests, queried } = job;
    const [from, to] = [offset(job.from), offset(job.to)];
    for (const node of nodes) {
      if (queried.has(node) || digests.get(node)?.limbo === false) continue;
      queried.add(node);
      effects.send(node, { kind: "digest-request", slot, epoch, from, to });
    }
  }

  /** Requests `first` and the missing batches that directly follow it. */
  private requestRun(
    job: Job,
    base: number,
    first: MissingBatch,
    effects: ReplicationEffects,
  ): void {
    let { end } = first;
    const countMax = Math.min(
      runBatchesMax,
      this.throttle.burstBytes / this.limits.repairBatchCostMin,
    );
    for (let count = 1; count < countMax; count += 1) {
      const next = job.missing.get(end);
      if (next === undefined) break;
      end = next.end;
    }
    job.requested = base;
    effects.send(elementAt(first.sources, job.retries % first.sources.length), {
      kind: "batch-request",
      slot: job.slot,
      epoch: job.epoch,
      base: offset(base),
      end: offset(end),
      by: leaderEpoch(0),
    });
  }

  /** Returns false if the request id is not one of repair's. */
  onDigest(
    request: number,
    digest: Float64Array | null,
    isConclusive: boolean,
    effects: ReplicationEffects,
  ): boolean {
    for (const queue of [this.urgent, this.routine]) {
      if (queue.digestRead?.request !== request) continue;
      const { job, from, to, startedAt } = queue.digestRead;
      queue.digestRead = null;
      queue.restUntil =
        this.now + Math.min(restRatio[queue.priority] * (this.now - startedAt), restMsMax);
      queue.progressAt = this.now;
      if (job.from === from && job.to === to && job.localDigest === null) {
        // After a failed read, every batch of the window counts as possibly lost.
        job.localDigest = digest ?? noDigest;
        job.isCorrupt = !isConclusive;
        job.isCompared =
          isConclusive && job.digests.size === 0 && isFullyListed(job, job.localDigest);
        this.limitWindow(job);
      }
      this.advance(queue, effects);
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

  private queueOf({ priority }: Job): Queue {
    return priority === "urgent" ? this.urgent : this.routine;
  }

  onDigestResponse(
    from: NodeId,
    message: MessageOf<"digest-response">,
    effects: ReplicationEffects,
  ): void {
    const { slot, epoch, limbo, digest } = message;
    this.unresponsive.delete(from);
    const job = this.jobsOf(slot).find(
      (each) => each.epoch === epoch && each.from === message.from,
    );
    if (job === undefined || this.unsynced.has(job)) return;
    if (this.offline.has(from)) job.blockedInputs = null;
    if (job.to !== message.to) return;
    if (job.isCompared && !job.digests.has(from)) addSource(job, from, digest);
    job.digests.set(from, { limbo, digest });
    if (limbo && !job.isCompared) this.requestDigests(job, this.peersOf(job), effects);
    this.limitWindow(job);
    this.advance(this.queueOf(job), effects);
  }

  onBatchResponse(
    from: NodeId,
    message: MessageOf<"batch-response">,
    effects: ReplicationEffects,
  ): void {
    const { slot, epoch, base, replica } = message;
    const job = this.jobsOf(slot).find((each) => each.epoch === epoch && each.missing.has(base));
    if (job === undefined) return;
    if (replica === null) {
      // That node's digest is out of date. The next retry requests a new one.
      job.digests.delete(from);
      job.queried.add(from);
      job.isCompared = false;
      job.missing.clear();
      job.requested = -1;
      return;
    }
    // A sealed epoch's end offset is a valid high watermark.
    const end = this.member.epochsOf(slot)?.epochs.find((each) => each.epoch === epoch)?.end ?? 0;
    for (const batch of effects.splitBatches(replica)) {
      if (job.missing.get(batch.base)?.checksum !== batch.checksum) break;
      const logPosition = effects.append(slot, epoch, offset(Math.max(end, 0)), batch);
      if (logPosition === null) break;
      this.throttle.take(batch.batch.byteLength, this.limits.repairBatchCostMin);
      // A batch that was already staged returns its earlier position.
      job.logPosition = Math.max(job.logPosition, logPosition);
      job.missing.delete(batch.base);
    }
    if (job.missing.has(base)) return;
    job.requested = -1;
    this.countProgress(job);
    this.onProgress(job);
    if (job.missing.size > 0) this.endTurn(job, this.queueOf(job));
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

  private isSealed({ epochs }: PartitionEpochs, last: number): boolean {
    return !epochs.some(
      ({ epoch, end, placement }) => end < 0 && epoch <= last && this.isMemberOf(placement),
    );
  }

  /** The copysets whose batches this node needs, each with the epoch's spares. */
  private copysetsOf({ source, target }: Job): readonly (readonly NodeId[])[] {
    const { table, spares } = source;
    const copysets: NodeId[][] = [];
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      const nodes = Array.from({ length: table.width }, (_, at) => memberAt(table, copyset, at));
      for (const node of spares?.nodes ?? []) if (!nodes.includes(node)) nodes.push(node);
      const isReceiver =
        target !== null &&
        (!hasSameBlocks(source, target) || positionOf(target.table, copyset, this.node) >= 0);
      if (isReceiver || nodes.includes(this.node)) copysets.push(nodes);
    }
    return copysets;
  }

  /** Nodes that may have batches that this node lacks. */
  private peersOf(job: Job): readonly NodeId[] {
    const nodes = new Set(this.copysetsOf(job).flat());
    nodes.delete(this.node);
    return [...nodes].filter((node) => !this.isGone(job, node));
  }

  /** Whether the node was removed, or abandoned by an unclean election. */
  private isGone({ slot, epoch }: Job, node: NodeId): boolean {
    const epochs = this.member.epochsOf(slot);
    const abandoned = epochs === undefined ? undefined : epochRecord(epochs, epoch)?.abandoned;
    return !this.registered.has(node) || abandoned?.includes(node) === true;
  }

  /**
   * A small set of nodes that forms a quorum in every copyset, plus unresponsive ones that may be
   * back.
   */
  private chooseDigestSources(job: Job): readonly NodeId[] {
    const nodes = new Set<NodeId>();
    for (const [index, copyset] of this.copysetsOf(job).entries()) {
      const width = copyset.length;
      let missing = responsesNeeded(copyset.includes(this.node), width, job.source.writeQuorum);
      const candidates: NodeId[] = [];
      for (let step = 0; step < width; step += 1) {
        // Each node starts at a different member, to spread the load.
        const node = elementAt(copyset, (index + this.node + step) % width);
        if (node === this.node || this.unresponsive.has(node) || this.isGone(job, node)) continue;
        if (nodes.has(node)) missing -= 1;
        else candidates.push(node);
      }
      for (const node of candidates.slice(0, Math.max(0, missing))) nodes.add(node);
    }
    return [...nodes, ...this.peersOf(job).filter((node) => this.unresponsive.has(node))];
  }

  /**
   * Whether the digests cover every committed batch, given that each is on W members of its
   * copyset. A member that never had the batch needs width - W digests, a non-member one more, and
   * a member that may have lost it needs all. Uncertain digests suffice only once every member has
   * responded. A removed member is not awaited, but is no evidence either: it may have been one of
   * the W.
   */
  private hasQuorum(job: Job, isLimbo: boolean): boolean {
    const { source, digests } = job;
    for (const copyset of this.copysetsOf(job)) {
      const width = copyset.length;
      const isMember = copyset.includes(this.node);
      let responded = 0;
      let trusted = 0;
      for (const node of copyset) {
        if (node === this.node) continue;
        const response = digests.get(node);
        const isGone = this.isGone(job, node);
        if (isGone || response !== undefined) responded += 1;
        if (response?.limbo === false) trusted += 1;
      }
      const peerCount = isMember ? width - 1 : width;
      const needed = responsesNeeded(isMember, width, source.writeQuorum);
      if (responded < peerCount && (trusted < needed || (isLimbo && isMember))) return false;
    }
    return true;
  }
}

/** A pending job covers only its exact placements; a finished one covers either in any role. */
function isCovered(
  covered: Coverage,
  isPending: boolean,
  source: Placement,
  target: Placement,
  node: NodeId,
): boolean {
  if (isPending)
    return samePlacement(covered.source, source) && samePlacement(covered.target, target);
  const wasCompared = (each: Placement): boolean =>
    addsNoBatches(covered.source, each, node) || addsNoBatches(covered.target, each, node);
  return wasCompared(source) && wasCompared(target);
}

/**
 * Whether the node stores under `after` only batches that it stores under `before`. A drain changes few
 * members of a striped table, and the others must not read their whole log again for it.
 */
function addsNoBatches(before: Placement, after: Placement, node: NodeId): boolean {
  if (samePlacement(before, after)) return true;
  // With fewer replicas, each must verify its own before the others are freed.
  if (after.table.width < before.table.width) return false;
  if (!hasSameBlocks(before, after) || after.spares !== undefined) return false;
  for (let copyset = 0; copyset < copysetCount(after.table); copyset += 1)
    if (positionOf(after.table, copyset, node) >= 0 && positionOf(before.table, copyset, node) < 0)
      return false;
  return true;
}

/** Whether both placements are striped, and give each offset the same copyset index. */
function hasSameBlocks(a: Placement, b: Placement): boolean {
  const count = copysetCount(a.table);
  return count > 1 && count === copysetCount(b.table) && a.shift === b.shift && a.salt === b.salt;
}

/** How many other members' digests are sure to list every committed batch that this node lacks. */
function responsesNeeded(isMember: boolean, width: number, writeQuorum: number): number {
  return isMember ? Math.max(1, width - writeQuorum) : width - writeQuorum + 1;
}

function newQueue(priority: Queue["priority"]): Queue {
  return {
    priority,
    jobs: [],
    digestRead: null,
    restUntil: 0,
    progressAt: 0,
    backoff: 1,
    turn: null,
    interrupted: null,
  };
}

function enqueue(job: Job, queue: Queue): void {
  job.priority = queue.priority;
  queue.jobs.push(job);
}
