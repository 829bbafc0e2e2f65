// What a node does for the company that it keeps: it says that it lives, and as the leader of the
// metadata it looks after the others: who is fenced and who is trusted again, who leads, and who votes.

import type { Command } from "../../base/commands.ts";
import type { MemberId, NodeId } from "../../base/ids.ts";
import {
  leadersBackMax,
  leadersBackMs,
  missedBeatsMax,
  proposeAgainMs,
  voterGoneMs,
} from "../../base/limits.ts";
import { type ClusterImage, misled, type Node } from "../metadata/metadata.ts";
import type { Configuration } from "../raft/raft.ts";
import { betterMembers } from "./voters.ts";
import { Watch } from "./failure_detector.ts";

interface Company {
  readonly heartbeatMs: number;
  /** A node that was silent for so long counts as gone for good. */
  readonly rebuildDelayMs: number;
  dataAgeMs(): number;
}

type LifeCommand = Extract<Command, { kind: "fence" | "unfence" | "give-up" }>;

export class Keeper {
  readonly #self: NodeId;
  readonly #seat: Company;
  readonly #watch: Watch;
  #now = 0;
  #beatAt = 0;
  /** Disks of nodes that were connected once. */
  readonly #disks = new Map<NodeId, MemberId>();
  /** When something was proposed for a node last. */
  readonly #proposedAt = new Map<NodeId, number>();
  #membersAt = 0;
  /** Null: this node has not led the metadata yet. */
  #leadersAt: number | null = null;

  constructor(self: NodeId, seat: Company) {
    this.#self = self;
    this.#seat = seat;
    this.#watch = new Watch(missedBeatsMax * seat.heartbeatMs, seat.rebuildDelayMs);
  }

  tick(now: number): void {
    const lateMs = now - this.#now - this.#seat.heartbeatMs;
    if (lateMs > 0 && this.#now > 0) this.#watch.late(lateMs);
    this.#now = now;
  }

  heard(node: NodeId, dataAgeMs: number): void {
    this.#watch.heard(node, dataAgeMs, this.#now);
  }

  /** A process of the node that may not have registered yet. */
  begins(node: NodeId): void {
    this.#watch.begins(node, this.#now);
  }

  /** The disk of a node whose process has ended; null: it may still live. */
  peerDown(node: NodeId, member: MemberId | undefined, isRejected: boolean): MemberId | null {
    if (member !== undefined) this.#disks.set(node, member);
    if (!isRejected) return null;
    this.#watch.refused(node, this.#now);
    return this.#disks.get(node) ?? null;
  }

  changed(node: NodeId, now: Node | undefined): void {
    if (now === undefined) this.#watch.forget(node);
    else this.#watch.changed(node, now.state, this.#now);
  }

  /** How long the data thread has not moved, when it is time to tell the voters. */
  beat(): number | null {
    if (this.#now < this.#beatAt) return null;
    this.#beatAt = this.#now + this.#seat.heartbeatMs;
    const dataAgeMs = Math.floor(this.#seat.dataAgeMs());
    this.heard(this.#self, dataAgeMs);
    return dataAgeMs;
  }

  /** What the leader has to propose now. */
  commands(image: ClusterImage): readonly LifeCommand[] {
    const commands: LifeCommand[] = [];
    for (const { node, state, incarnation } of image.nodes()) {
      const kind = this.#watch.verdict(node, state, this.#now);
      if (kind === null) continue;
      // A single node stays: there is nobody to whom its work could go.
      if (kind === "fence" && image.nodeCount === 1) continue;
      if (this.#now < (this.#proposedAt.get(node) ?? 0) + proposeAgainMs) continue;
      this.#proposedAt.set(node, this.#now);
      commands.push({ kind, node, incarnation });
    }
    return commands;
  }

  /** Whoever was away leads again what it is to lead, or its share, some time after it returned. */
  leadersBack(image: ClusterImage): Extract<Command, { kind: "transfer" }> | null {
    this.#leadersAt ??= this.#now + leadersBackMs;
    if (this.#now < this.#leadersAt) return null;
    this.#leadersAt = this.#now + leadersBackMs;
    const isSteady = (node: NodeId): boolean => this.#watch.isSteady(node, this.#now);
    const partitions = misled(image, leadersBackMax, isSteady);
    return partitions.length === 0 ? null : { kind: "transfer", partitions };
  }

  /** Why it was fenced, for the log. */
  why(node: NodeId): { readonly because: string; readonly silentMs: number } {
    return { because: this.#watch.why(node), silentMs: this.#watch.silentMs(node, this.#now) };
  }

  /** Who should be a member of the Raft, if somebody else than now. */
  members(
    image: ClusterImage,
    configuration: Configuration,
  ): Pick<Configuration, "voters" | "learners"> | null {
    if (this.#now < this.#membersAt || configuration.outgoing.length > 0) return null;
    this.#membersAt = this.#now + proposeAgainMs;
    const nodes = [...image.nodes()].sort((a, b) => a.node - b.node);
    const candidates = nodes.map(({ node, state, memberId: member }) => ({
      member,
      lives: this.#watch.lives(node, this.#now),
      isGone: state === "lost" || this.#watch.silentMs(node, this.#now) >= voterGoneMs,
    }));
    return betterMembers(configuration, candidates);
  }
}
