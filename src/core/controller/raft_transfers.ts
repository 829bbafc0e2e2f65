// Keeps a large append or snapshot chunk on a slow link from looking like a silent member (ADR 360). The
// leader's heartbeats wait behind it in the same connection. Without this, the follower would campaign,
// the leader would lose its quorum, and its successor would have to send the same entries again.

import type { MemberId, NodeId } from "../../base/ids.ts";
import { type LinkMeter, LinkProgress, type PeerWait } from "../../base/link_progress.ts";

export class RaftTransfers {
  readonly #meter: () => LinkMeter;
  readonly #links: LinkProgress;
  /** On the leader: follows the first heartbeat to each member since that member's last Raft message. */
  readonly #waits = new Map<MemberId, PeerWait>();
  /** On a follower: the bytes from the leader at the last tick. Null if a frame has ended since. */
  #incoming: { readonly node: NodeId; readonly bytes: number } | null = null;
  #now = 0;

  constructor(meter: () => LinkMeter) {
    this.#meter = meter;
    // A follower sends nothing large, and its node's heartbeats say nothing about its Raft member.
    const outgoing: LinkMeter = {
      sentBytes: (node) => meter().sentBytes(node),
      receivedBytes: () => 0,
      deliveryTo: (node) => meter().deliveryTo(node),
    };
    this.#links = new LinkProgress(() => outgoing, null);
  }

  /** Follows a command that was just sent to the controller, until its kernel has the command. */
  watch(node: NodeId): PeerWait {
    return this.#links.start(node);
  }

  /** Call on the leader, right after each heartbeat. */
  onSent(member: MemberId, node: NodeId): void {
    if (!this.#waits.has(member)) this.#waits.set(member, this.#links.start(node));
  }

  onRaftMessage(member: MemberId): void {
    this.#waits.delete(member);
  }

  onFrame(from: NodeId): void {
    if (this.#incoming?.node === from) this.#incoming = null;
  }

  /** Call at each tick of the leader. Returns the voters whose heartbeats wait behind moving bytes. */
  pollFollowers(now: number, voters: readonly MemberId[]): readonly MemberId[] {
    this.#links.advance(now - this.#now);
    this.#now = now;
    for (const member of this.#waits.keys())
      if (!voters.includes(member)) this.#waits.delete(member);
    return voters.filter((member) => {
      const wait = this.#waits.get(member);
      return wait !== undefined && wait.delayMs() > 0 && wait.idleMs() === 0;
    });
  }

  /**
   * Call at each tick of a follower. Returns whether an unfinished frame from the leader has grown. Whole
   * frames do not count, because a node that has stopped leading still sends some.
   */
  pollLeader(now: number, leader: NodeId | null): boolean {
    this.pollFollowers(now, []);
    const before = this.#incoming;
    if (leader === null) return false;
    this.#incoming = { node: leader, bytes: this.#meter().receivedBytes(leader) };
    return before?.node === leader && this.#incoming.bytes > before.bytes;
  }
}
