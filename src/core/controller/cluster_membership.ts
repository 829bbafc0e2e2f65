// Cluster membership. On every node, schedules heartbeats and feeds the failure detector. On the
// controller, also decides which nodes to fence, which leaderships to move and which members vote.

import { type Command, isLeaving, isOffline } from "../../contracts/host/commands.ts";
import type { MemberId, NodeId } from "../../base/ids.ts";
import {
  diskSlowMs,
  drainCheckIntervalMs,
  missedHeartbeatsMax,
  proposalRetryMs,
  voterReplaceAfterMs,
} from "../../limits/limits.ts";
import { dueInRound } from "../../base/rotation.ts";
import { type ClusterImage, isImpaired, type Node } from "../metadata/metadata.ts";
import type { Configuration, Raft } from "../raft/raft.ts";
import { chooseMembers } from "./voters.ts";
import { DiskMonitor, DiskReport } from "./disk_monitor.ts";
import { FailureDetector, loadingDataAgeMs } from "./failure_detector.ts";
import { HeartbeatRing } from "./heartbeat_ring.ts";
import { IsolationMonitor } from "./isolation_monitor.ts";
import { LeadershipReturn } from "./leadership_return.ts";

/** Heartbeat intervals after which a node is late, and after which all learners are suspected. */
const lateIntervals = 2;
const overdueIntervals = 3;

interface MembershipOptions {
  readonly heartbeatMs: number;
  /** A node that is unreachable for this long is declared lost. */
  readonly rebuildDelayMs: number;
  readonly pauseGraceMs: number;
  pollHost(node: NodeId): boolean;
  dataAgeMs(): number;
  diskWaitMs(): number;
  silentPeerCount(): number;
}

interface NodeReport {
  readonly diskWaitMs: number;
  readonly silentPeerCount: number;
}

/** A control thread with peers ticks at least this often, unless it is kept from running. */
const timelyTickMsMax = 20;

type LivenessCommand = Extract<Command, { kind: "fence" | "unfence" | "declare-lost" }>;

export class Membership {
  readonly ring: HeartbeatRing;
  readonly disks = new DiskMonitor();
  /** The nodes whose latest process has announced a planned shutdown. Unlike `isStopping`, it needs no commit. */
  readonly stopping = new Set<NodeId>();
  readonly #isolation = new IsolationMonitor();
  /** What this node's heartbeats report. Set by `sample`. */
  report: NodeReport = { diskWaitMs: 0, silentPeerCount: 0 };
  /** The nodes whose `isIsolated` is wrong, as of the last `sample`. */
  #isolationChanges: readonly NodeId[] = [];
  readonly #diskReport = new DiskReport();
  /** The part of the journal's wait in which this thread was paused or short of CPU. */
  #cpuWaitMs = 0;
  /** The last time that this node's report needed the voters' attention. */
  #reportedAt = -Infinity;
  #nextHandoverAt = 0;
  readonly #self: NodeId;
  readonly #options: MembershipOptions;
  readonly #detector: FailureDetector;
  readonly #returns = new LeadershipReturn();
  #now = 0;
  #nextHeartbeatAt = 0;
  /** The member IDs of previously connected nodes. */
  readonly #memberIds = new Map<NodeId, MemberId>();
  /** When a command was last proposed for each node. */
  readonly #proposedAt = new Map<NodeId, number>();
  readonly #markedAt = new Map<NodeId, number>();
  /** What the ring was built from. Null after a node has changed. */
  #ringConfiguration: Configuration | null = null;
  /** The nodes that the next tick requests a heartbeat from. */
  readonly #requests = new Set<NodeId>();
  /** The online nodes that were late at the previous tick. */
  readonly #late = new Set<NodeId>();
  #nextRoundAt = 0;
  #round = 0;
  #wasOverdue = false;
  /** The last Raft index in the previous round, and the last one checked for acknowledgments. */
  #previousIndex = 0;
  #checkedIndex = 0;
  #nextVoterCheckAt = 0;
  #nextDrainCheckAt = 0;

  constructor(self: NodeId, options: MembershipOptions) {
    this.ring = new HeartbeatRing(self);
    this.#self = self;
    this.#options = options;
    this.#detector = new FailureDetector(
      missedHeartbeatsMax * options.heartbeatMs,
      options.rebuildDelayMs,
      options.pauseGraceMs,
    );
  }

  tick(now: number): void {
    const pausedMs = now - this.#now - this.#options.heartbeatMs;
    if (pausedMs > 0 && this.#now > 0) {
      this.#detector.onLocalPause(pausedMs);
      this.ring.onLocalPause(pausedMs);
    }
    this.#cpuWaitMs += Math.max(0, now - this.#now - timelyTickMsMax);
    this.#now = now;
  }

  sample(image: ClusterImage, journalWaitMs: number): void {
    this.#cpuWaitMs = Math.min(this.#cpuWaitMs, journalWaitMs);
    const waitMs = Math.max(journalWaitMs - this.#cpuWaitMs, this.#options.diskWaitMs());
    const diskWaitMs = this.#diskReport.sample(waitMs, this.#now);
    const silentPeerCount = this.#options.silentPeerCount();
    this.report = { diskWaitMs, silentPeerCount };
    this.onReport(this.#self, this.report);
    this.#isolationChanges = this.#isolation.poll(image, this.#now);
    if (diskWaitMs > 0 || silentPeerCount > 0 || isImpaired(image.nodeOf(this.#self)))
      this.#reportedAt = this.#now;
  }

  onReport(node: NodeId, { diskWaitMs, silentPeerCount }: NodeReport): void {
    this.disks.onReport(node, diskWaitMs);
    this.#isolation.onReport(node, silentPeerCount);
  }

  /** Whether the voters need this node's report, or have yet to learn that it has recovered. */
  get hasReport(): boolean {
    return this.#now - this.#reportedAt < proposalRetryMs;
  }

  /** Returns the changes to `isDiskImpaired` and `isIsolated` that the controller should propose now. */
  pollMarks(image: ClusterImage): readonly Extract<Command, { kind: "mark-node" }>[] {
    const commands = [];
    const diskChanges = [...this.disks.changes(image)];
    for (const node of [...diskChanges, ...this.#isolationChanges]) {
      const record = image.nodeOf(node);
      if (record === undefined || this.#now < (this.#markedAt.get(node) ?? 0) + proposalRetryMs)
        continue;
      this.#markedAt.set(node, this.#now);
      commands.push({
        ...({ kind: "mark-node", node, incarnation: record.incarnation } as const),
        isDiskImpaired: record.isDiskImpaired !== diskChanges.includes(node),
        isIsolated: record.isIsolated !== this.#isolationChanges.includes(node),
      });
    }
    return commands;
  }

  /**
   * Returns the voter that should replace this controller because of its disk, or null. The
   * decision does not use the metadata, which a full journal cannot change. The other voters must
   * be able to elect the successor without this node's vote, which would wait for the disk.
   */
  pollSuccessor(image: ClusterImage, raft: Raft, retryMs: number): MemberId | null {
    if (this.#now < this.#nextHandoverAt || !this.disks.isOutlier(image, this.#self)) return null;
    const { voters } = raft.configuration;
    const healthy = [...image.nodes()]
      .filter(({ node }) => this.#detector.isAlive(node, this.#now))
      .filter(({ node }) => this.disks.waitMsOf(node) < diskSlowMs)
      .map(({ memberId }) => memberId)
      .filter((member) => voters.includes(member));
    if (2 * healthy.length <= voters.length) return null;
    this.#nextHandoverAt = this.#now + retryMs;
    return healthy.reduce((a, b) => (raft.matchOf(b) > raft.matchOf(a) ? b : a));
  }

  onHeartbeat(node: NodeId, dataAgeMs: number): void {
    this.#detector.onHeartbeat(node, dataAgeMs, this.#now);
    this.#late.delete(node);
    this.ring.onHeartbeat(node, this.#now);
    if (this.ring.monitored.includes(node)) this.#detector.trust(node, this.#now);
  }

  /** On the controller: the node has announced that it knows of none. */
  onAnnouncement(node: NodeId): void {
    this.#detector.onAnnouncement(node, this.#now);
  }

  /** A monitor has reported the node. */
  onLateReport(node: NodeId): void {
    if (this.ring.monitored.includes(node)) this.#suspect(node, this.#lateMs);
  }

  get #lateMs(): number {
    return lateIntervals * this.#options.heartbeatMs;
  }

  /** False while this node's data thread is stalled. */
  get isSelfAlive(): boolean {
    return this.#detector.isAlive(this.#self, this.#now);
  }

  /** Whether the node would be fenced for its silence. `raftSilenceMs` is that of its Raft messages. */
  isSilent(node: NodeId, raftSilenceMs: number): boolean {
    if (raftSilenceMs < overdueIntervals * this.#options.heartbeatMs) return false;
    return this.#detector.hasTimedOut(node, this.#now);
  }

  #suspect(node: NodeId, ageMs: number): void {
    if (this.#detector.suspect(node, ageMs, this.#now)) this.#requests.add(node);
  }

  /** Rebuilds the ring if the nodes or the voters have changed. */
  updateRing(image: ClusterImage, configuration: Configuration): void {
    if (this.#ringConfiguration === configuration) return;
    this.#ringConfiguration = configuration;
    this.ring.rebuild(image, configuration, this.#now);
    const monitored = new Set(this.ring.monitored);
    for (const { node } of image.nodes())
      if (!monitored.has(node)) this.#detector.suspect(node, 0, this.#now);
  }

  /** Returns the nodes that this node, as their monitor, should report to the voters now. */
  pollLateReports(): readonly NodeId[] {
    return this.ring.pollLate(this.#now, this.#lateMs);
  }

  /**
   * On a voter, at each tick: returns the nodes to request a heartbeat from now. The requests also
   * give the kernel of a paused node something to acknowledge.
   */
  pollHeartbeatRequests(image: ClusterImage, raft: Raft): readonly NodeId[] {
    const { heartbeatMs } = this.#options;
    const isNewRound = this.#now >= this.#nextRoundAt;
    let isOverdue = false;
    for (const node of this.#detector.untrusted) {
      const state = image.nodeOf(node)?.state;
      if (state === undefined) continue;
      const ageMs = this.#detector.heartbeatAgeMs(node, this.#now);
      isOverdue ||= !isOffline(state) && ageMs >= overdueIntervals * heartbeatMs;
      if (isOffline(state) || ageMs < this.#lateMs) this.#late.delete(node);
      else this.#pollHost(node);
      // A late node may not know yet that it was fenced or promoted and has left the ring.
      if (isNewRound && (ageMs >= this.#lateMs || this.ring.monitored.includes(node)))
        this.#requests.add(node);
    }
    if (isOverdue && !this.#wasOverdue)
      for (const node of this.ring.monitored) this.#suspect(node, 0);
    this.#wasOverdue = isOverdue;
    if (isNewRound) {
      this.#nextRoundAt = this.#now + heartbeatMs;
      if (raft.role === "leader") this.#checkLinks(image, raft);
    }
    const requests = [...this.#requests];
    this.#requests.clear();
    return requests;
  }

  /** The first poll does not count, because it also covers the time before a machine failed. */
  #pollHost(node: NodeId): void {
    if (this.#options.pollHost(node) && this.#late.has(node))
      this.#detector.onHostResponse(node, this.#now);
    this.#late.add(node);
  }

  /**
   * Monitors cannot see a broken link between a learner and the controller. So the controller
   * suspects each learner in turn, and any that has not acknowledged new metadata within a round.
   */
  #checkLinks(image: ClusterImage, raft: Raft): void {
    this.#round += 1;
    for (const node of dueInRound(this.ring.monitored, this.#round)) this.#suspect(node, 0);
    if (this.#checkedIndex !== this.#previousIndex)
      for (const { node, memberId } of image.nodes())
        if (raft.matchOf(memberId) < this.#previousIndex) this.#suspect(node, 0);
    this.#checkedIndex = this.#previousIndex;
    this.#previousIndex = raft.last;
  }

  onProcessStart(node: NodeId): void {
    this.stopping.delete(node);
    this.disks.forget(node);
    this.#isolation.onReport(node, 0);
    this.#detector.onProcessStart(node, this.#now);
  }

  /** Returns the node's member ID if its process is known to have exited, otherwise null. */
  onPeerDown(node: NodeId, member: MemberId | undefined, isRejected: boolean): MemberId | null {
    if (member !== undefined) this.#memberIds.set(node, member);
    if (!isRejected) return null;
    this.#detector.onConnectionRefused(node, this.#now);
    return this.#memberIds.get(node) ?? null;
  }

  onNodeChange(node: NodeId, record: Node | undefined): void {
    this.#ringConfiguration = null;
    this.#returns.onNodeChange(node, record);
    if (record?.isDiskImpaired === true) this.disks.onImpaired(node);
    if (record?.isIsolated === true) this.#isolation.marked.add(node);
    else this.#isolation.marked.delete(node);
    if (record === undefined || isOffline(record.state)) this.#isolation.onReport(node, 0);
    if (record === undefined) this.#detector.forget(node);
    else this.#detector.onStateChange(node, record.state, this.#now);
  }

  /** Returns the `dataAgeMs` to send if a heartbeat is due, otherwise null. */
  pollHeartbeat(isLoadingSnapshot: boolean): number | null {
    if (this.#now < this.#nextHeartbeatAt) return null;
    this.#nextHeartbeatAt = this.#now + this.#options.heartbeatMs;
    const dataAgeMs = this.dataAgeMs(isLoadingSnapshot);
    this.onHeartbeat(this.#self, dataAgeMs);
    return dataAgeMs;
  }

  dataAgeMs(isLoadingSnapshot: boolean): number {
    const ageMs = Math.floor(this.#options.dataAgeMs());
    return isLoadingSnapshot ? Math.max(ageMs, loadingDataAgeMs) : ageMs;
  }

  /** Returns the commands that the controller should propose now. */
  pollCommands(image: ClusterImage): readonly LivenessCommand[] {
    const pollCommands: LivenessCommand[] = [];
    for (const node of this.#detector.untrusted) {
      const record = image.nodeOf(node);
      if (record === undefined) continue;
      const { state, incarnation } = record;
      const kind = this.#detector.nextCommand(node, state, this.#now);
      if (kind === null) continue;
      // A single node is never fenced, because no other node could take over.
      if (kind === "fence" && image.nodeCount === 1) continue;
      // After the restart, the first node to register would get the partitions of all fenced ones.
      if (kind === "fence" && isClusterStopping(image)) continue;
      if (this.#now < (this.#proposedAt.get(node) ?? 0) + proposalRetryMs) continue;
      this.#proposedAt.set(node, this.#now);
      pollCommands.push({ kind, node, incarnation });
    }
    return pollCommands;
  }

  /** Moves leaderships back to stable nodes when they return, and periodically as Kafka does. */
  pollLeaderTransfers(image: ClusterImage): Extract<Command, { kind: "transfer" }> | null {
    if (!image.configs.brokerBoolean("auto.leader.rebalance.enable")) return null;
    const isStable = (node: NodeId): boolean =>
      !this.stopping.has(node) && this.#detector.isStable(node, this.#now);
    const partitions = this.#returns.poll(image, this.#now, isStable);
    return partitions.length === 0 ? null : { kind: "transfer", partitions };
  }

  /** Moves the next portion of leaderships off draining nodes. */
  pollDrains(image: ClusterImage): Extract<Command, { kind: "resigns" }> | null {
    const resigns = this.#returns.pollDrains(image, this.#now);
    return resigns.length === 0 ? null : { kind: "resigns", resigns };
  }

  /** Returns whether the controller should now check that the leaving nodes' replicas are moving. */
  pollDrainCheck(image: ClusterImage): boolean {
    if (this.#now < this.#nextDrainCheckAt) return false;
    this.#nextDrainCheckAt = this.#now + drainCheckIntervalMs;
    return [...image.nodes()].some(({ state }) => isLeaving(state));
  }

  /** Returns log fields that explain why the node is considered failed. */
  describeFailure(node: NodeId): { readonly reason: string; readonly heartbeatAgeMs: number } {
    return {
      reason: this.#detector.failureReason(node, this.#now),
      heartbeatAgeMs: this.#detector.heartbeatAgeMs(node, this.#now),
    };
  }

  /** Returns a new Raft membership, or null if no change is needed. */
  pollVoterChange(
    image: ClusterImage,
    configuration: Configuration,
  ): Pick<Configuration, "voters" | "learners"> | null {
    if (this.#now < this.#nextVoterCheckAt || configuration.outgoing.length > 0) return null;
    this.#nextVoterCheckAt = this.#now + proposalRetryMs;
    const rankOf = ({ node }: Node): number => (node === this.#self ? -1 : node);
    const nodes = [...image.nodes()].sort((a, b) => rankOf(a) - rankOf(b));
    const candidates = nodes.map(
      ({ node, state, rack, machine, isDiskImpaired, memberId: member }) => ({
        machine,
        member,
        rack,
        isAlive:
          this.#detector.isAlive(node, this.#now) && (!isDiskImpaired || node === this.#self),
        isGone:
          state === "lost" ||
          this.#detector.heartbeatAgeMs(node, this.#now) >= voterReplaceAfterMs ||
          (isDiskImpaired &&
            node !== this.#self &&
            this.disks.waitMsOf(node) >= voterReplaceAfterMs),
      }),
    );
    return chooseMembers(configuration, candidates);
  }
}

function isClusterStopping(image: ClusterImage): boolean {
  return [...image.nodes()].every(({ state, isStopping }) => isStopping || isOffline(state));
}
