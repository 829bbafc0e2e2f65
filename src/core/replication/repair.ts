// Runs the repair tasks of one node. A task pulls the committed batches that its replica lacks,
// whether the node was offline, lagged, lost data or is the target of a reassignment. One window of
// offsets at a time, it compares its own digest with those of its peers and requests the
// difference.
//
// Repair shares the disk with consumers, and a read from a slow disk can take longer than a retry
// timeout. If each retry started another read, abandoned reads would fill the queue, every read
// would time out, and the node would never recover. So the number of reads in flight is fixed, both
// for this node's tasks and for the requests of its peers (repair_source.ts).
//
// A request is neither repeated nor given up while it or its response is in transit (ADR 360).
//
// Invariants: offsets leave a backlog only if the digests list all of them or their holes are lost,
// and every listed batch of this node is staged; only running tasks have a window, and at most
// `repairTasksMax` run; at most `readsInFlightMax` local digests are in flight, and none times out.

import { assert } from "../../base/assert.ts";
import { exponentialBackoffMs } from "../../base/backoff.ts";
import { leaderEpoch, type LogPosition, type NodeId, offset, type Slot } from "../../base/ids.ts";
import { isIdleFor, type PeerWait } from "../../base/link_progress.ts";
import type { NodeState } from "../../contracts/host/commands.ts";
import { replicaNodesOf } from "../../contracts/log/copyset.ts";
import { epochContaining, type PartitionEpochs } from "../../contracts/log/epochs.ts";
import { evidenceOf } from "./absence.ts";
import type { ReplicationEffects } from "./effects.ts";
import type { Member } from "./member.ts";
import { anyEpoch, type MessageOf, noDigest } from "./messages.ts";
import type { Status } from "./repair_backlog.ts";
import { readsInFlightMax, runBytesMax } from "./repair_source.ts";
import { RepairTask, type Work } from "./repair_task.ts";
import { RepairThrottle } from "./repair_throttle.ts";
import { type MissingRun, type RepairWindow, runBatchesMax } from "./repair_window.ts";
import type { Restarts } from "./restarts.ts";
import type { ReplicationLimits } from "./settings.ts";
import { VerifiedOffsets } from "./verified_offsets.ts";

/** In retry intervals: a window's first timeout, and the longest time between two requests. */
const timeoutIntervals = 10;
/** Each doubles the timeouts, which lets a window outwait a peer with a slow disk. */
const failuresMax = 4;
/** A task starts a second request only while the node has fewer than this many in flight. */
const requestsInFlightTarget = 8;
/** More of them would store a partition's batches far out of order. */
const requestsPerTask = 2;
/** In requests. The disk of a run's last source has read ahead, and a switch wastes that. */
const switchCost = 2.5;

export class Repair {
  /** Incoming repair traffic. */
  readonly throttle: RepairThrottle;
  readonly verified = new VerifiedOffsets();
  /** One for each replica whose metadata is applied. */
  readonly tasks = new Map<Slot, RepairTask>();
  /** Requests that were repeated since this process started. */
  retryCount = 0;
  /** Increases whenever the repair of an epoch in limbo advances. */
  limboProgress = 0;
  private readonly node: NodeId;
  private readonly limits: ReplicationLimits;
  private readonly member: Member;
  private readonly offline: ReadonlySet<NodeId>;
  private readonly restarts: Restarts;
  /** The registered nodes, and when each last sent batches. */
  private readonly peers = new Map<NodeId, number>();
  /** Those of them that are both offline and leaving. */
  private readonly lost = new Set<NodeId>();
  /** The tasks that are not idle. */
  private readonly unfinished = new Set<RepairTask>();
  /** Queued tasks that have yet to get a turn. Planned moves have their own queue. */
  private readonly fresh = new Set<RepairTask>();
  private readonly freshMoves = new Set<RepairTask>();
  /** Those that have used one up or have failed, by the work that they would do. */
  private readonly slow: Readonly<Record<Work, Set<RepairTask>>> = {
    own: new Set(),
    rebuild: new Set(),
    move: new Set(),
  };
  /** In order of priority, each with the work that limits it to half of the places. */
  private readonly queues = new Map<Set<RepairTask>, Work | null>([
    [this.fresh, null],
    [this.slow.own, "own"],
    [this.slow.rebuild, "rebuild"],
    [this.freshMoves, null],
    [this.slow.move, "move"],
  ]);
  /** With the start of their turns, oldest first. */
  private readonly running = new Map<RepairTask, number>();
  /** Running tasks whose local read has yet to start, oldest window first. */
  private readonly unread = new Set<RepairTask>();
  /** By request id, which is negative to distinguish it from those of the member. */
  private readonly localReads = new Map<number, { slot: Slot; window: RepairWindow }>();
  private now = 0;
  private sweptAt = -Infinity;
  private durable = 0;

  constructor(
    node: NodeId,
    limits: ReplicationLimits,
    member: Member,
    offline: ReadonlySet<NodeId>,
    restarts: Restarts,
  ) {
    this.node = node;
    this.limits = limits;
    this.member = member;
    this.offline = offline;
    this.restarts = restarts;
    this.throttle = new RepairThrottle(limits.repairBytesPerMs);
  }

  /** The partitions with work left, those of them that lack more than a move, and the offsets. */
  backlog(): Readonly<Record<"partitions" | "ownPartitions" | "offsets", number>> {
    const total = { partitions: 0, ownPartitions: 0, offsets: 0 };
    for (const { slot, own, moving, window } of this.unfinished) {
      if (!this.isPending(slot)) continue;
      total.partitions += 1;
      total.ownPartitions += Number(own.isPending());
      for (const { from, to } of [...own.intervals, ...moving.intervals])
        total.offsets += to - Math.max(from, from === window?.from ? window.cursor : 0);
    }
    return total;
  }

  /** The partitions that lack committed batches which no online node has, and the nodes that may. */
  *awaitedNodes(): Iterable<readonly [Slot, readonly NodeId[]]> {
    for (const { slot, own, moving, epochs } of this.unfinished) {
      const hole = [...own.intervals, ...moving.intervals].find(({ kind }) => kind === "offline");
      const range = hole && epochContaining(epochs, hole.from);
      if (range === undefined) continue;
      const isAwaited = (node: NodeId): boolean =>
        this.offline.has(node) && this.peers.has(node) && range.abandoned?.includes(node) !== true;
      const nodes = replicaNodesOf(range.placement).filter(isAwaited);
      if (nodes.length > 0) yield [slot, nodes];
    }
  }

  isPending(slot: Slot): boolean {
    const task = this.tasks.get(slot);
    return task !== undefined && (task.own.isPending() || task.moving.isPending());
  }

  /** Call when a node changes state, with null if it is unregistered. Repair then stops waiting for it. */
  setNodeState(node: NodeId, state: NodeState | null): void {
    const wasPresent = this.isPresent(node);
    if (state !== null) this.peers.set(node, -Infinity);
    else this.peers.delete(node);
    if (state === "lost" || state === "retired") this.lost.add(node);
    else this.lost.delete(node);
    if (this.isPresent(node) !== wasPresent)
      for (const task of this.tasks.values()) this.classifyMove(task);
    for (const { own, moving, window } of this.unfinished) {
      own.wake();
      moving.wake();
      if (window?.outcome) window.outcome = { ...window.outcome, retryAt: 0 };
    }
  }

  private isPresent(node: NodeId): boolean {
    return this.peers.has(node) && !this.lost.has(node);
  }

  /** The metadata does not record why a reassignment began, so the state of the replicas decides. */
  private classifyMove(task: RepairTask): void {
    const { reassignment, ranges } = task.epochs;
    task.isMovePlanned =
      reassignment !== null &&
      ranges.every(({ placement }) =>
        replicaNodesOf(placement).every((node) => this.isPresent(node)),
      );
  }

  /** Forgets what was verified, so that the next `applyEpochs` plans the whole partition. */
  remove(slot: Slot): void {
    const task = this.tasks.get(slot);
    this.verified.remove(slot);
    this.tasks.delete(slot);
    if (task === undefined) return;
    for (const each of [this.unfinished, this.running, this.unread, ...this.queues.keys()])
      each.delete(task);
  }

  applyEpochs(slot: Slot, epochs: PartitionEpochs): void {
    const task =
      this.tasks.get(slot) ??
      new RepairTask(this.node, slot, epochs, this.verified.takeRestored(slot, epochs));
    this.tasks.set(slot, task);
    task.applyEpochs(epochs);
    this.classifyMove(task);
    this.verified.markChanged(slot);
    const hasWork = task.own.start < Infinity || task.moving.start < Infinity;
    if (hasWork || task.state !== "idle") this.schedule(task, false);
  }

  /** Derives the state of a task that is not running from its backlogs. Call after they change. */
  schedule(task: RepairTask, isSlow: boolean): void {
    const backlogs = [task.own, task.moving];
    for (const each of backlogs) if (each.unsyncedTo <= this.durable) each.unsyncedTo = 0;
    if (!task.own.isPending()) task.reportAt = Infinity;
    if (this.running.has(task)) return;
    assert(task.window === null, "only a running task has a window");
    const next = task.nextWork(this.now);
    const fresh = next === "move" ? this.freshMoves : this.fresh;
    for (const queue of this.queues.keys())
      if (next === null || (queue !== fresh && queue !== this.slow[next])) queue.delete(task);
    if (next !== null) {
      if (!fresh.has(task) && !this.slow[next].has(task))
        (isSlow ? this.slow[next] : fresh).add(task);
      this.unfinished.add(task);
      return task.enter("queued");
    }
    if (backlogs.some(({ start, unsyncedTo }) => start < Infinity || unsyncedTo > 0))
      return task.enter("waiting");
    this.unfinished.delete(task);
    [task.failures, task.failedSource] = [0, null];
    task.enter("idle");
  }

  onDiskProgress(durable: LogPosition): void {
    this.durable = durable;
  }

  tick(now: number, effects: ReplicationEffects): void {
    this.throttle.tick(now - this.now);
    this.now = now;
    this.verified.tick(now, this.tasks, this.limits, effects);
    if (this.unfinished.size === 0) return;
    if (now - this.sweptAt >= this.limits.retryIntervalMs) this.sweep(effects);
    for (const task of this.running.keys()) this.retry(task, effects);
    this.advanceAll(effects);
  }

  /** Ends the waits for retries and syncs, and reports the gaps that did not close in an instant. */
  private sweep(effects: ReplicationEffects): void {
    const { now, node } = this;
    this.sweptAt = now;
    for (const task of this.unfinished) {
      if (!this.fresh.has(task)) this.schedule(task, task.failures > 0);
      if (now < task.reportAt || task.own.start === Infinity) continue;
      task.reportAt = now + this.limits.laggingMs;
      if (!effects.isGapRecorded(task.slot, node))
        effects.reportGap(task.slot, { node, from: task.own.start, epoch: 0 }, "incomplete");
    }
  }

  /**
   * Slow tasks of each work get half of the places, and the oldest keep theirs until they finish. So a
   * gap passes a rebuild, whose partitions still finish one after another instead of all at its end.
   */
  private advanceAll(effects: ReplicationEffects): void {
    const { running } = this;
    for (const task of running.keys()) this.advance(task, effects);
    for (const [queue, work] of this.queues) {
      for (const task of queue) {
        if (running.size >= this.limits.repairTasksMax || (work && this.hasHalf(work))) {
          this.limits.portions?.onLimit?.("repairTasks");
          break;
        }
        queue.delete(task);
        running.set(task, this.now);
        this.advance(task, effects);
      }
    }
    for (const task of this.unread) this.readLocal(task, effects);
  }

  private hasHalf(work: Work): boolean {
    const tasks = [...this.running.keys()].filter((task) => task.nextWork(this.now) === work);
    return tasks.length >= this.limits.repairTasksMax / 2;
  }

  private isWaiting(work: Work): boolean {
    return this.slow[work].size > 0 && !this.hasHalf(work);
  }

  /** A planned move gives its place to any repair at once, because its throttle may stall it for long. */
  private isPreempted(task: RepairTask): boolean {
    if (this.running.size < this.limits.repairTasksMax || task.nextWork(this.now) !== "move")
      return false;
    return this.fresh.size > 0 || this.isWaiting("own") || this.isWaiting("rebuild");
  }

  private isTurnOver(task: RepairTask): boolean {
    const { repairTurnMs, repairTasksMax } = this.limits;
    const startedAt = this.running.get(task);
    assert(startedAt !== undefined, "only a running task has a turn");
    if (this.isPreempted(task)) return true;
    const isContended =
      this.fresh.size > 0 ||
      this.isWaiting("own") ||
      (this.freshMoves.size > 0 && task.nextWork(this.now) === "move");
    if (!isContended || this.now - startedAt < repairTurnMs) return false;
    return task.failures > 0 || [...this.running.keys()].indexOf(task) >= repairTasksMax / 2;
  }

  /** Takes a running task as far as it can go without a response. */
  private advance(task: RepairTask, effects: ReplicationEffects): void {
    if (task.window === null) {
      this.unread.delete(task);
      if (task.nextBacklog(this.now) === null || this.isTurnOver(task)) {
        this.running.delete(task);
        return this.schedule(task, true);
      }
      task.openWindow(this.now, this.limits.repairOffsetsMax);
      this.unread.add(task);
    }
    const { window } = task;
    assert(window !== null, "a running task has a window");
    if (task.state !== "pulling") return;
    if (window.missing.length > 0) {
      const yields = task.isMoving && (this.hasNewGap(task, window) || this.isPreempted(task));
      if (!yields) return this.pull(task, window, effects);
    } else if (window.outcome === null) task.failures = Math.max(0, task.failures - 1);
    this.closeWindow(task, window);
    this.advance(task, effects);
  }

  private hasNewGap(task: RepairTask, window: RepairWindow): boolean {
    return window.target !== null && task.own.next(this.now)?.kind === "due";
  }

  private readLocal(task: RepairTask, effects: ReplicationEffects): void {
    const { slot, window } = task;
    assert(window !== null && task.state === "reading", "a window is read once");
    if (this.localReads.size >= readsInFlightMax) return;
    const { from, to, firstEpoch, epoch, shift } = window;
    // The digest would omit these batches, and they would be pulled again.
    if (this.member.isStoring(slot, from, to)) return;
    const request = Math.min(0, ...this.localReads.keys()) - 1;
    this.localReads.set(request, { slot, window });
    this.unread.delete(task);
    const only = firstEpoch === epoch ? epoch : anyEpoch;
    effects.readDigest(request, slot, only, offset(from), offset(to), shift);
  }

  /** Returns false if the request id is not one of repair's. After a failed read, `digest` is null. */
  onDigest(
    request: number,
    digest: Float64Array | null,
    isConclusive: boolean,
    effects: ReplicationEffects,
  ): boolean {
    const read = this.localReads.get(request);
    if (read === undefined) return false;
    this.localReads.delete(request);
    const { slot, window } = read;
    const task = this.tasks.get(slot);
    if (task?.window === window) {
      const isIntact = isConclusive && this.member.limboEpochOf(slot) < window.firstEpoch;
      // The local disk is the one in question, so it never counts as proven.
      window.addDigest(this.node, digest ?? noDigest, evidenceOf(isIntact, false));
      window.progressAt = this.now;
      task.enter("comparing");
      this.compare(task, window);
      if (task.state === "comparing") this.resend(task, window, effects);
    }
    this.advanceAll(effects);
    return true;
  }

  onDigestResponse(
    from: NodeId,
    message: MessageOf<"digest-response">,
    effects: ReplicationEffects,
  ): void {
    const task = this.tasks.get(message.slot);
    const window = task?.window;
    if (task === undefined || window?.epoch !== message.epoch) return;
    if (window.from !== message.from || window.to !== message.to) return;
    if (message.placementHash !== window.placementHash) return;
    window.addDigest(from, message.digest, evidenceOf(!message.limbo, message.isProven));
    window.waits.delete(from);
    if (message.hasReadError) window.unreadable.add(from);
    else window.unreadable.delete(from);
    if (task.state === "comparing") this.compare(task, window);
    this.advanceAll(effects);
  }

  /** Those of `nodes` that owe a digest. None is expected from a removed or abandoned node. */
  private pendingOf(
    { digests, unreadable, range }: RepairWindow,
    nodes: readonly NodeId[],
  ): NodeId[] {
    return [...new Set(nodes)].filter(
      (node) =>
        (!digests.has(node) || unreadable.has(node)) &&
        this.peers.has(node) &&
        range.abandoned?.includes(node) !== true,
    );
  }

  /** While a peer is silent, the rest of a striped nodeset can show that a hole is in other blocks. */
  private recipientsOf({ failures }: RepairTask, window: RepairWindow): readonly NodeId[] {
    const pending = this.pendingOf(window, window.copysets().flat());
    if (failures === 0 && pending.every((node) => this.restarts.isResponsive(node))) return pending;
    return this.pendingOf(window, replicaNodesOf(window.range.placement));
  }

  /** Starts pulling, unless another digest is worth the wait. */
  private compare(task: RepairTask, window: RepairWindow): void {
    if (!window.isFullyListed(task.failedSource) && !this.areHolesLost(window)) {
      const canRespond = this.recipientsOf(task, window).some((node) => !this.offline.has(node));
      if (canRespond && !this.isOverdue(task, window.progressAt, [...window.waits.values()]))
        return;
      if (!window.isFullyListed(null))
        window.outcome = canRespond
          ? { kind: "blocked", retryAt: this.backOff(task) }
          : { kind: "offline", retryAt: Infinity };
    }
    window.findMissing();
    window.progressAt = this.now;
    task.enter("pulling");
    // The target of a reassignment is not in the ISR yet.
    if (window.target === null && (window.missing.length > 0 || window.outcome !== null))
      task.reportAt = Math.min(task.reportAt, this.now + this.limits.laggingMs);
  }

  /**
   * Whether no peer can have a batch that the digests lack. Its offsets are committed, so it was on W
   * nodes of its copyset, and a proven one lacks it only if it has given it up before (ADR 323). If this
   * node is known to have lost batches, every peer has to respond.
   */
  private areHolesLost(window: RepairWindow): boolean {
    const evidenceFrom = (node: NodeId) => window.digests.get(node)?.evidence ?? "none";
    return window.copysets().every((copyset) => {
      if (this.pendingOf(window, copyset).length === 0) return true;
      if (copyset.includes(this.node) && evidenceFrom(this.node) === "none") return false;
      const uncertain = copyset.filter((node) => evidenceFrom(node) !== "proven");
      return uncertain.length < window.range.placement.writeQuorum;
    });
  }

  private pull(task: RepairTask, window: RepairWindow, effects: ReplicationEffects): void {
    for (const run of window.missing.slice(0, requestsPerTask)) {
      if (run.isRequested || !this.throttle.of(task.isMoving).hasCredit) continue;
      // The requests of a move may only be waiting for their source's throttle.
      const inFlight = [...this.running.keys()].flatMap((each) =>
        each.isMoving && !task.isMoving ? [] : inFlightOf(each.window),
      );
      if (run !== window.missing[0] && inFlight.length >= requestsInFlightTarget) break;
      if (inFlightOf(window).length > 0 && this.isTurnOver(task)) break;
      const costOf = (node: NodeId): number => {
        if (this.offline.has(node)) return Infinity;
        if (node === task.failedSource) return Number.MAX_VALUE;
        const load = inFlight.filter(({ source }) => source === node).length;
        return node === run.source ? load - switchCost : load;
      };
      run.source = run.sources.reduce((best, node) => (costOf(node) < costOf(best) ? node : best));
      run.isRequested = true;
      window.progressAt = this.now;
      this.requestRun(task, window, run, effects);
    }
  }

  private requestRun(
    { slot, epochs, isMoving }: RepairTask,
    window: RepairWindow,
    run: MissingRun,
    effects: ReplicationEffects,
  ): void {
    // The throttle is charged afterward, so all requests in flight share one burst.
    const { burstBytes } = this.throttle.of(isMoving);
    const credit = burstBytes / Math.max(requestsInFlightTarget, this.running.size);
    const countMax = Math.min(runBatchesMax, credit / this.limits.repairBatchCostMin);
    const bytesMax = Math.ceil(Math.min(credit, countMax * window.batchBytes, runBytesMax));
    const base = offset(run.base);
    const end = offset(run.end);
    const by = leaderEpoch(0);
    const epoch = epochContaining(epochs, end - 1)?.epoch;
    assert(run.source !== null && epoch !== undefined, "a request has a recipient and an epoch");
    window.sentAt = this.now;
    effects.send(run.source, { kind: "batch-request", slot, epoch, base, end, by, bytesMax });
    run.wait = effects.watch(run.source, run.wait);
  }

  onBatchResponse(
    from: NodeId,
    { slot, epoch, base, replica }: MessageOf<"batch-response">,
    effects: ReplicationEffects,
  ): void {
    const task = this.tasks.get(slot);
    const window = task?.window;
    const run = window?.missing.slice(0, requestsPerTask).find((each) => each.base === base);
    if (task === undefined || !window || run === undefined) return;
    if (epoch !== epochContaining(task.epochs, run.end - 1)?.epoch) return;
    if (replica === null) return this.failWindow(task, window, from);
    const backlog = task.backlogOf(window);
    let count = 0;
    let bytes = 0;
    for (const batch of effects.splitBatches(slot, replica)) {
      if (batch.base !== run.base || batch.base + batch.count > run.end) break;
      const logPosition = this.member.storeCommitted(slot, batch, effects);
      if (logPosition === null) break;
      this.throttle.of(task.isMoving).take(batch.batch.byteLength, this.limits.repairBatchCostMin);
      // A batch that was already staged returns its earlier position.
      backlog.unsyncedTo = Math.max(backlog.unsyncedTo, logPosition);
      run.base += batch.count;
      count += 1;
      bytes += batch.batch.byteLength;
    }
    if (count === 0) return;
    run.isRequested = false;
    run.wait = null;
    if (run.base === run.end) window.missing.splice(window.missing.indexOf(run), 1);
    window.batchBytes = bytes / count;
    if (this.peers.has(from)) this.peers.set(from, this.now);
    this.countProgress(task, window);
    // A closed window would discard the response to its other request.
    const canEndTurn = inFlightOf(window).every(({ wait }) => this.isIdle(wait));
    if (this.hasNewGap(task, window) || (canEndTurn && this.isTurnOver(task)))
      this.closeWindow(task, window);
    this.advanceAll(effects);
  }

  /** Repeats the requests of a running task, less often the longer they take, or gives up on them. */
  private retry(task: RepairTask, effects: ReplicationEffects): void {
    const { window } = task;
    if (window === null || task.state === "reading") return;
    const { retryIntervalMs } = this.limits;
    const waits =
      task.state === "comparing"
        ? [...window.waits.values()]
        : inFlightOf(window).map(({ wait }) => wait);
    // Reads every wait, so that each notices its progress.
    const idleCount = waits.filter((wait) => this.isIdle(wait)).length;
    if (idleCount === 0 && waits.length > 0) return;
    const backoffMs = Math.min(
      window.sentAt - window.progressAt,
      timeoutIntervals * retryIntervalMs,
    );
    if (this.now - window.sentAt < Math.max(retryIntervalMs, backoffMs / 2)) return;
    for (const { source, wait } of inFlightOf(window)) {
      assert(source !== null, "a request has a recipient");
      // The request may only be queued at a busy source, and another would read the same bytes again.
      const since = Math.max(window.progressAt, this.peers.get(source) ?? 0);
      if (this.offline.has(source) || this.isOverdue(task, since, [wait]))
        return this.failWindow(task, window, source);
    }
    if (task.state === "comparing") this.compare(task, window);
    if (task.state === "comparing" || inFlightOf(window).length > 0) this.retryCount += 1;
    this.resend(task, window, effects);
  }

  private resend(task: RepairTask, window: RepairWindow, effects: ReplicationEffects): void {
    const { epoch, shift, placementHash } = window;
    const from = offset(window.from);
    const to = offset(window.to);
    const request = { slot: task.slot, epoch, from, to, shift, placementHash };
    window.sentAt = this.now;
    for (const run of inFlightOf(window))
      if (this.isIdle(run.wait)) this.requestRun(task, window, run, effects);
    for (const node of task.state === "comparing" ? this.recipientsOf(task, window) : []) {
      const previous = window.waits.get(node) ?? null;
      if (!this.isIdle(previous)) continue;
      effects.send(node, { kind: "digest-request", ...request });
      const wait = effects.watch(node, previous);
      if (wait !== null) window.waits.set(node, wait);
    }
  }

  private isIdle(wait: PeerWait | null): boolean {
    return isIdleFor(wait, this.limits.retryIntervalMs);
  }

  private isOverdue(
    { failures }: RepairTask,
    since: number,
    waits: readonly (PeerWait | null)[],
  ): boolean {
    const delayMs = Math.max(0, ...waits.map((wait) => wait?.delayMs() ?? 0));
    const timeoutMs = timeoutIntervals * this.backoffMs(failures);
    return this.now - since - delayMs >= timeoutMs;
  }

  /** `failuresMax` bounds it. */
  private backoffMs(failures: number): number {
    return exponentialBackoffMs(this.limits.retryIntervalMs, failures, Infinity);
  }

  /** Counts a failure, and returns when to try again. */
  private backOff(task: RepairTask): number {
    const retryAt = this.now + this.backoffMs(task.failures);
    task.failures = Math.min(task.failures + 1, failuresMax);
    return retryAt;
  }

  private failWindow(task: RepairTask, window: RepairWindow, source: NodeId): void {
    const status: Status = { kind: "blocked", retryAt: this.backOff(task) };
    task.failedSource = source;
    task.backlogOf(window).set(window.cursor, window.end, status);
    this.closeWindow(task, window);
  }

  /** Settles the offsets below the first batch that is still missing. */
  private closeWindow(task: RepairTask, window: RepairWindow): void {
    assert(task.state === "pulling", "only compared offsets are settled");
    const { from, missing, outcome, digests } = window;
    // If no peer has responded, the following windows would fare no better.
    const end = outcome !== null && digests.size === 1 ? window.limit : window.end;
    assert(end <= task.plannedTo, "a window has only committed offsets");
    const start = Math.max(from, task.epochs.logStart);
    task.backlogOf(window).set(start, missing[0]?.base ?? end, outcome);
    if (outcome === null && missing.length === 0) this.countProgress(task, window);
    this.verified.markChanged(task.slot);
    task.dropWindow();
  }

  private countProgress({ slot }: RepairTask, { firstEpoch }: RepairWindow): void {
    if (firstEpoch <= this.member.limboEpochOf(slot)) this.limboProgress += 1;
  }
}

function inFlightOf(window: RepairWindow | null): readonly MissingRun[] {
  return window?.missing.slice(0, requestsPerTask).filter(({ isRequested }) => isRequested) ?? [];
}
