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
  copysetIndex,
  copysetCount,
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
  readonly target: Placement | null;
  /** The window being compared; -1 before the first. */
  from: number;
  to: number;
  readonly digests: Map<NodeId, { readonly limbo: boolean; readonly digest: Float64Array }>;
  /** Nodes sent a digest request since the last retry. */
  readonly queried: Set<NodeId>;
  /** Base offset of each missing batch -> nodes that have it. */
  readonly missing: Map<number, NodeId[]>;
  /** Base offsets with a request in flight. */
  readonly requested: Set<number>;
  localDigest: Float64Array | null;
  /** The local digest is uncertain because of corruption. */
  isCorrupt: boolean;
  isCompared: boolean;
  /** Log position after the last pulled batch. */
  logPosition: number;
  retries: number;
}

/** A stalled job moves to the back of the queue after this many retries. */
const retriesBeforeYield = 4;
/** The longest backoff, in retry intervals. */
const backoffMax = 10;

/** The placements for which an epoch has been repaired or queued. */
interface Coverage {
  readonly source: Placement;
  readonly target: Placement;
  /** A job for exactly these placements is queued. */
  isPending: boolean;
}

export class Repair {
  private readonly node: NodeId;
  private readonly limits: ReplicationLimits;
  private readonly member: Member;
  /** The first job is the active one. */
  private jobs: Job[] = [];
  private readonly coverage = new Map<Slot, Map<number, Coverage>>();
  /** Possibly still open epochs of which this node may have lost batches. */
  private readonly suspects = new Map<Slot, LeaderEpoch>();
  private bumpsRequestedAt = -Infinity;
  private readonly registered = new Set<NodeId>();
  /** Nodes that missed a request. They are still queried, but not counted on. */
  private readonly unresponsive = new Set<NodeId>();
  private now = 0;
  private progressAt = -Infinity;
  /** Retries since the last successful comparison. */
  private backoff = 0;
  /** Token bucket for the rate limit, in bytes. */
  private credit = 0;
  private digestRead: { readonly request: number; readonly job: Job } | null = null;
  private lastRequestId = 0;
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
    // Avoid scanning the queue for a partition that cannot have jobs.
    if (this.coverage.delete(slot)) this.jobs = this.jobs.filter((job) => job.slot !== slot);
  }

  /** Queues every sealed epoch that is placed on this node and has not been compared yet. */
  applyEpochs(slot: Slot, epochs: PartitionEpochs): void {
    const coverage = this.coverage.get(slot) ?? new Map<number, Coverage>();
    this.coverage.set(slot, coverage);
    for (const [epoch, { isPending }] of coverage)
      if (!isPending && epochRecord(epochs, epoch) === undefined) coverage.delete(epoch);
    for (const { epoch, start, end, placement: source } of epochs.epochs) {
      if (end < 0) continue;
      const target = epochs.reassignment === null ? source : epochs.placement;
      const before = coverage.get(epoch);
      if (before !== undefined && isCovered(before, source, target)) continue;
      if (before?.isPending === true)
        this.jobs = this.jobs.filter((job) => job.slot !== slot || job.epoch !== epoch);
      const hasPeers = !isSoleMember(source.table, this.node);
      const isPending =
        end > start && hasPeers && (this.isMemberOf(source) || this.isMemberOf(target));
      coverage.set(epoch, { source, target, isPending });
      if (isPending) this.jobs.push(newJob(slot, epoch, source, target));
    }
  }

  private isMemberOf({ table }: Placement): boolean {
    return hasMember(table, this.node);
  }

  /** Refills the rate limit and retries requests that got no response. */
  tick(now: number, effects: ReplicationEffects): void {
    const { repairBytesPerMs, retryIntervalMs } = this.limits;
    const wasSpent = this.credit <= 0;
    const accrued = this.credit + (now - this.now) * repairBytesPerMs;
    this.credit = Math.min(accrued, retryIntervalMs * repairBytesPerMs);
    this.now = now;
    if (this.suspects.size > 0 && now - this.bumpsRequestedAt >= this.limits.gapEpochMsMin)
      this.requestBumps(effects);
    const job = this.jobs[0];
    if (job === undefined) return;
    // Back off while waiting for an offline node.
    if (now - this.progressAt < retryIntervalMs * Math.min(1 + this.backoff, backoffMax)) {
      if (wasSpent) this.advance(false, effects);
      return;
    }
    this.progressAt = now;
    if (!job.isCompared) this.backoff += 1;
    job.retries += 1;
    job.requested.clear();
    for (const node of job.queried) if (!job.digests.has(node)) this.unresponsive.add(node);
    job.queried.clear();
    this.digestRead = null;
    if (job.retries % retriesBeforeYield === 0) this.jobs.push(...this.jobs.splice(0, 1));
    this.advance(true, effects);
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

  private advance(isTick: boolean, effects: ReplicationEffects): void {
    for (let job = this.jobs[0]; job !== undefined; job = this.jobs[0]) {
      const epochs = this.member.epochsOf(job.slot);
      if (epochs !== undefined && !this.runJob(job, epochs, isTick, effects)) return;
      this.jobs.shift();
      const coverage = this.coverage.get(job.slot)?.get(job.epoch);
      if (coverage !== undefined) coverage.isPending = false;
      this.digestRead = null;
    }
  }

  private runJob(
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
      if (!this.runWindow(job, from, isTick, effects)) return false;
      if (job.to === record.end) return job.logPosition <= this.durable;
      this.openWindow(job, job.to, record.end);
    }
  }

  private openWindow(job: Job, from: number, end: number): void {
    job.from = from;
    job.to = Math.min(end, from + this.limits.repairOffsetsMax);
    job.digests.clear();
    job.queried.clear();
    job.missing.clear();
    job.requested.clear();
    job.localDigest = null;
    job.isCompared = false;
    if (this.digestRead?.job === job) this.digestRead = null;
  }

  private runWindow(
    job: Job,
    logStart: number,
    isTick: boolean,
    effects: ReplicationEffects,
  ): boolean {
    const { slot, epoch, from, to } = job;
    if (job.localDigest === null) {
      if (this.digestRead !== null) return false;
      this.lastRequestId -= 1; // Negative, to distinguish it from the member's request ids.
      this.digestRead = { request: this.lastRequestId, job };
      effects.readDigest(this.lastRequestId, slot, epoch, offset(from), offset(to));
      this.requestDigests(job, isTick ? this.peersOf(job) : this.quorumOf(job), effects);
      return false;
    }
    if (!job.isCompared) {
      const isLimbo = job.isCorrupt || this.member.limboEpochOf(slot) >= epoch;
      if (isTick || isLimbo) this.requestDigests(job, this.peersOf(job), effects);
      this.compare(job, job.localDigest, isLimbo);
    }
    if (!job.isCompared) return false;
    for (const [base, sources] of job.missing) {
      if (job.requested.size >= this.limits.repairsInFlightMax || this.credit <= 0) break;
      if (base < logStart) job.missing.delete(base);
      else if (!job.requested.has(base)) this.requestBatch(job, base, sources, effects);
    }
    return job.missing.size === 0;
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

  private requestBatch(
    job: Job,
    base: number,
    sources: readonly NodeId[],
    effects: ReplicationEffects,
  ): void {
    const to = sources[(job.retries + job.requested.size) % sources.length];
    if (to === undefined) return;
    job.requested.add(base);
    const request = { kind: "batch-request", slot: job.slot, epoch: job.epoch } as const;
    effects.send(to, { ...request, base: offset(base), by: leaderEpoch(0) });
  }

  /** Returns false if the request id is not one of repair's. */
  onDigest(
    request: number,
    digest: Float64Array,
    isConclusive: boolean,
    effects: ReplicationEffects,
  ): boolean {
    if (request >= 0) return false;
    if (this.digestRead?.request !== request) return true;
    this.digestRead.job.localDigest = digest;
    this.digestRead.job.isCorrupt = !isConclusive;
    this.digestRead = null;
    this.onProgress(effects);
    return true;
  }

  /** Records progress, which postpones the next retry. */
  private onProgress(effects: ReplicationEffects): void {
    this.progressAt = this.now;
    this.advance(false, effects);
  }

  private jobOf(slot: Slot, epoch: number): Job | undefined {
    return this.jobs.find((each) => each.slot === slot && each.epoch === epoch);
  }

  onDigestResponse(
    from: NodeId,
    message: MessageOf<"digest-response">,
    effects: ReplicationEffects,
  ): void {
    const { slot, epoch, limbo, digest } = message;
    this.unresponsive.delete(from);
    const job = this.jobOf(slot, epoch);
    if (job?.from !== message.from || job.to !== message.to) return;
    job.digests.set(from, { limbo, digest });
    if (limbo) this.requestDigests(job, this.peersOf(job), effects);
    this.advance(false, effects);
  }

  onBatchResponse(
    from: NodeId,
    message: MessageOf<"batch-response">,
    effects: ReplicationEffects,
  ): void {
    const { slot, epoch, base, replica } = message;
    const job = this.jobOf(slot, epoch);
    if (job === undefined || !job.missing.has(base)) return;
    if (replica === null) {
      // That node's digest is out of date, so request a new one.
      job.digests.delete(from);
      job.isCompared = false;
      job.missing.clear();
      job.requested.clear();
      return;
    }
    // A sealed epoch's end offset is a valid high watermark.
    const end = this.member.epochsOf(slot)?.epochs.find((each) => each.epoch === epoch)?.end ?? 0;
    const logPosition = effects.append(slot, epoch, offset(Math.max(end, 0)), replica);
    if (logPosition === null) return;
    this.credit -= replica.batch.byteLength;
    // A batch that was already staged returns its earlier position.
    job.logPosition = Math.max(job.logPosition, logPosition);
    job.missing.delete(base);
    job.requested.delete(base);
    this.onProgress(effects);
  }

  onDiskProgress(durable: LogPosition, effects: ReplicationEffects): void {
    this.durable = durable;
    const job = this.jobs[0];
    if (job !== undefined && job.missing.size === 0 && job.isCompared) this.advance(false, effects);
  }

  /** Partitions with queued jobs. */
  pendingSlots(): ReadonlySet<Slot> {
    return new Set(this.jobs.map(({ slot }) => slot));
  }

  /** Whether every epoch up to `last` has been repaired. */
  isComplete(slot: Slot, last: number, epochs: PartitionEpochs): boolean {
    const isOpen = epochs.epochs.some(
      ({ epoch, end, placement }) => end < 0 && epoch <= last && this.isMemberOf(placement),
    );
    return !isOpen && !this.jobs.some((job) => job.slot === slot && job.epoch <= last);
  }

  /** Nodes that may have batches that this node lacks. */
  private peersOf({ source, target }: Job): readonly NodeId[] {
    const { table } = source;
    const nodes = new Set<NodeId>();
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      if (target === null && positionOf(table, copyset, this.node) < 0) continue;
      for (let position = 0; position < table.width; position += 1)
        nodes.add(memberAt(table, copyset, position));
    }
    nodes.delete(this.node);
    return [...nodes].filter((node) => this.registered.has(node));
  }

  /**
   * A small set of nodes that forms a quorum in every copyset, plus unresponsive ones that may be
   * back.
   */
  private quorumOf(job: Job): readonly NodeId[] {
    const { table, writeQuorum } = job.source;
    const { width } = table;
    const nodes = new Set<NodeId>();
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      const isMember = positionOf(table, copyset, this.node) >= 0;
      if (!isMember && job.target === null) continue;
      let missing = responsesNeeded(isMember, width, writeQuorum);
      const candidates: NodeId[] = [];
      for (let step = 0; step < width; step += 1) {
        // Each node starts at a different member, to spread the load.
        const node = memberAt(table, copyset, (copyset + this.node + step) % width);
        if (node === this.node || this.unresponsive.has(node)) continue;
        if (nodes.has(node) || !this.registered.has(node)) missing -= 1;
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
   * responded.
   */
  private hasQuorum({ source, target, digests }: Job, isLimbo: boolean): boolean {
    const { table, writeQuorum } = source;
    const { width } = table;
    for (let copyset = 0; copyset < copysetCount(table); copyset += 1) {
      const isMember = positionOf(table, copyset, this.node) >= 0;
      if (!isMember && target === null) continue;
      let responded = 0;
      let trusted = 0;
      for (let position = 0; position < width; position += 1) {
        const node = memberAt(table, copyset, position);
        if (node === this.node) continue;
        const response = digests.get(node);
        const isGone = !this.registered.has(node);
        if (isGone || response !== undefined) responded += 1;
        if (isGone || response?.limbo === false) trusted += 1;
      }
      const peerCount = isMember ? width - 1 : width;
      const needed = responsesNeeded(isMember, width, writeQuorum);
      if (responded < peerCount && (trusted < needed || (isLimbo && isMember))) return false;
    }
    return true;
  }

  private compare(job: Job, localDigest: Float64Array, isLimbo: boolean): void {
    if (!this.hasQuorum(job, isLimbo)) return;
    job.isCompared = true;
    this.backoff = 0;
    const { source, target } = job;
    const isPlacedHere = (placement: Placement | null, base: number): boolean =>
      placement !== null &&
      positionOf(placement.table, copysetIndex(placement, base), this.node) >= 0;
    const stored = new Set<number>();
    for (let at = 0; at < localDigest.length; at += digestStride)
      stored.add(f64At(localDigest, at));
    for (const [node, { digest }] of job.digests)
      for (let at = 0; at < digest.length; at += digestStride) {
        const base = f64At(digest, at);
        if (base < job.from || stored.has(base)) continue;
        if (positionOf(source.table, copysetIndex(source, base), node) < 0) continue;
        if (!isPlacedHere(source, base) && !isPlacedHere(target, base)) continue;
        const sources = job.missing.get(base);
        if (sources === undefined) job.missing.set(base, [node]);
        else if (!sources.includes(node)) sources.push(node);
      }
  }
}

/** A pending job covers only its exact placements; a finished one covers either in any role. */
function isCovered(
  { isPending, ...covered }: Coverage,
  source: Placement,
  target: Placement,
): boolean {
  if (isPending)
    return samePlacement(covered.source, source) && samePlacement(covered.target, target);
  const wasCompared = (each: Placement): boolean =>
    samePlacement(covered.source, each) || samePlacement(covered.target, each);
  return wasCompared(source) && wasCompared(target);
}

/** How many other members' digests are sure to list every committed batch that this node lacks. */
function responsesNeeded(isMember: boolean, width: number, writeQuorum: number): number {
  return isMember ? Math.max(1, width - writeQuorum) : width - writeQuorum + 1;
}

function newJob(slot: Slot, epoch: LeaderEpoch, source: Placement, target: Placement): Job {
  return {
    slot,
    epoch,
    source,
    target: samePlacement(source, target) ? null : target,
    from: -1,
    to: -1,
    digests: new Map(),
    queried: new Set(),
    missing: new Map(),
    requested: new Set(),
    localDigest: null,
    isCorrupt: false,
    isCompared: false,
    logPosition: 0,
    retries: 0,
  };
}
