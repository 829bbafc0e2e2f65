// Cluster membership. On every node, schedules heartbeats and feeds the failure detector. On the
// controller, also decides which nodes to fence, which leaderships to move and which members vote.

import type { Command } from "../../base/commands.ts";
import type { MemberId, NodeId } from "../../base/ids.ts";
import {
  leaderRebalancePartitionsMax,
  leaderRebalanceIntervalMs,
  missedHeartbeatsMax,
  proposalRetryMs,
  voterReplaceAfterMs,
} from "../../base/limits.ts";
import { type ClusterImage, findLeaderTransfers, type Node } from "../metadata/metadata.ts";
import type { Configuration } from "../raft/raft.ts";
import { chooseMembers } from "./voters.ts";
import { FailureDetector } from "./failure_detector.ts";

interface MembershipOptions {
  readonly heartbeatMs: number;
  /** A node that is unreachable for this long is declared lost. */
  readonly rebuildDelayMs: number;
  dataAgeMs(): number;
}

type LivenessCommand = Extract<Command, { kind: "fence" | "unfence" | "declare-lost" }>;

export class Membership {
  readonly #self: NodeId;
  readonly #options: MembershipOptions;
  readonly #detector: FailureDetector;
  #now = 0;
  #nextHeartbeatAt = 0;
  /** The member IDs of previously connected nodes. */
  readonly #memberIds = new Map<NodeId, MemberId>();
  /** When a command was last proposed for each node. */
  readonly #proposedAt = new Map<NodeId, number>();
  #nextVoterCheckAt = 0;
  /** Null until this node first becomes the controller. */
  #nextLeaderCheckAt: number | null = null;

  constructor(self: NodeId, options: MembershipOptions) {
    this.#self = self;
    this.#options = options;
    this.#detector = new FailureDetector(
      missedHeartbeatsMax * options.heartbeatMs,
      options.rebuildDelayMs,
    );
  }

  tick(now: number): void {
    const pausedMs = now - this.#now - this.#options.heartbeatMs;
    if (pausedMs > 0 && this.#now > 0) this.#detector.onLocalPause(pausedMs);
    this.#now = now;
  }

  onHeartbeat(node: NodeId, dataAgeMs: number): void {
    this.#detector.onHeartbeat(node, dataAgeMs, this.#now);
  }

  onProcessStart(node: NodeId): void {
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
    if (record === undefined) this.#detector.forget(node);
    else this.#detector.onStateChange(node, record.state, this.#now);
  }

  /** Returns the `dataAgeMs` to send if a heartbeat is due, otherwise null. */
  pollHeartbeat(): number | null {
    if (this.#now < this.#nextHeartbeatAt) return null;
    this.#nextHeartbeatAt = this.#now + this.#options.heartbeatMs;
    const dataAgeMs = Math.floor(this.#options.dataAgeMs());
    this.onHeartbeat(this.#self, dataAgeMs);
    return dataAgeMs;
  }

  /** Returns the commands that the controller should propose now. */
  pollCommands(image: ClusterImage): readonly LivenessCommand[] {
    const pollCommands: LivenessCommand[] = [];
    for (const { node, state, incarnation } of image.nodes()) {
      const kind = this.#detector.nextCommand(node, state, this.#now);
      if (kind === null) continue;
      // A single node is never fenced, because no other node could take over.
      if (kind === "fence" && image.nodeCount === 1) continue;
      if (this.#now < (this.#proposedAt.get(node) ?? 0) + proposalRetryMs) continue;
      this.#proposedAt.set(node, this.#now);
      pollCommands.push({ kind, node, incarnation });
    }
    return pollCommands;
  }

  /** Periodically moves leaderships back to stable nodes, like Kafka's auto leader rebalance. */
  pollLeaderTransfers(image: ClusterImage): Extract<Command, { kind: "transfer" }> | null {
    this.#nextLeaderCheckAt ??= this.#now + leaderRebalanceIntervalMs;
    if (this.#now < this.#nextLeaderCheckAt) return null;
    this.#nextLeaderCheckAt = this.#now + leaderRebalanceIntervalMs;
    if (!image.configs.brokerBoolean("auto.leader.rebalance.enable")) return null;
    const isStable = (node: NodeId): boolean => this.#detector.isStable(node, this.#now);
    const partitions = findLeaderTransfers(image, leaderRebalancePartitionsMax, isStable);
    return partitions.length === 0 ? null : { kind: "transfer", partitions };
  }

  /** Returns log fields that explain why the node is considered failed. */
  describeFailure(node: NodeId): { readonly reason: string; readonly heartbeatAgeMs: number } {
    return {
      reason: this.#detector.failureReason(node),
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
    const nodes = [...image.nodes()].sort((a, b) => a.node - b.node);
    const candidates = nodes.map(({ node, state, memberId: member }) => ({
      member,
      isAlive: this.#detector.isAlive(node, this.#now),
      isGone:
        state === "lost" || this.#detector.heartbeatAgeMs(node, this.#now) >= voterReplaceAfterMs,
    }));
    return chooseMembers(configuration, candidates);
  }
}
