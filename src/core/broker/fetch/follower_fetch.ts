// Reading from another copy than the leader's (KIP-392): a client in its own rack, or one that computes
// where the records lie. Every node that keeps a part of a partition answers for all of it, below the
// high watermark that it knows; what it does not hold it reads from the others, in its rack first.
//
// That is so in all three strategies. Where copies change along the log the leader would have to ask
// for most of the records as well, and would send them over the racks a second time.
//
// What is committed is right wherever it is read. That nothing more has come is known only while the
// leader is heard, so a reader that has all there is here makes this node ask: a `release` from a node
// that does not lead is a question, and the leader's own is the answer. Nothing follows a silent leader
// for long, and an offset above the high watermark of a follower is never called out of range.

import { type NodeId, none, type None, type Offset, type Slot } from "../../../base/ids.ts";
import { askAgainMs, leaderSilentMsMax, nearReadIdleMs } from "../../../base/limits.ts";
import type { PeerMessage } from "../../replication/replication.ts";
import type { Broker } from "../broker.ts";
import type { Replicas } from "../../partition/partitions.ts";

type Release = Extract<PeerMessage, { kind: "release" }>;

/** A partition that is read here and led elsewhere. */
interface Followed {
  highWatermark: Offset;
  /** Of batches that came since readers were woken. */
  bytes: number;
  readAt: number;
  heardAt: number;
  askedAt: number;
  /** The first question without an answer; -1 = all are answered. */
  silentSince: number;
}

export class NearReads {
  readonly #broker: Broker;
  readonly #replicas: Replicas;
  readonly #followed = new Map<Slot, Followed>();

  constructor(broker: Broker, replicas: Replicas) {
    this.#broker = broker;
    this.#replicas = replicas;
  }

  /**
   * At the leader: the node in this rack that the reader should go to, if the leader stands in another
   * one. `turn` spreads readers over equals.
   */
  nearest(
    slot: Slot,
    rack: string,
    turn: number,
    keepsUp: (node: NodeId) => boolean,
  ): NodeId | None {
    const { image, settings } = this.#broker;
    if (image.nodeOf(settings.nodeId)?.rack === rack) return none;
    const near: NodeId[] = [];
    for (const each of image.placementOf(slot).table.members) {
      const node = image.nodeOf(each as NodeId); // proof: tables name nodes
      if (node?.rack !== rack || node.state !== "active" || node.isLimbo) continue;
      if (!keepsUp(node.node) || near.includes(node.node)) continue;
      near.push(node.node);
    }
    return near[turn % near.length] ?? none;
  }

  /** At a follower: a reader has all that is known to be committed. False: the leader is silent. */
  follow(slot: Slot): boolean {
    const { now } = this.#broker;
    let followed = this.#followed.get(slot);
    if (followed === undefined) {
      const highWatermark = this.#replicas.committedTo(slot);
      const never = Number.NEGATIVE_INFINITY;
      followed = {
        highWatermark,
        bytes: 0,
        readAt: now,
        heardAt: never,
        askedAt: never,
        silentSince: -1,
      };
      this.#followed.set(slot, followed);
    }
    followed.readAt = now;
    this.#ask(slot, followed);
    return followed.silentSince < 0 || now - followed.silentSince < leaderSilentMsMax;
  }

  #ask(slot: Slot, followed: Followed): void {
    const { now, image } = this.#broker;
    if (now - followed.heardAt < askAgainMs || now - followed.askedAt < askAgainMs) return;
    followed.askedAt = now;
    if (followed.silentSince < 0) followed.silentSince = now;
    const [epoch, highWatermark] = [image.epochOf(slot), followed.highWatermark];
    this.#replicas.send(image.leaderOf(slot), { kind: "release", slot, epoch, highWatermark });
  }

  /** True: it was a follower's question, and is answered. */
  answered(from: NodeId, { slot, epoch }: Release): boolean {
    const { partitions, settings } = this.#broker;
    // What a newer epoch says is no question of this one's followers.
    if (from === settings.nodeId || !partitions.isOpen(slot)) return false;
    if (epoch > partitions.epochOf(slot)) return false;
    const highWatermark = partitions.highWatermarkOf(slot);
    this.#replicas.send(from, {
      kind: "release",
      slot,
      epoch: partitions.epochOf(slot),
      highWatermark,
    });
    return true;
  }

  /** The leader has sent a batch of so many bytes, or only how far it has committed. */
  heard(slot: Slot, bytes: number): void {
    const followed = this.#followed.get(slot);
    if (followed === undefined) return;
    followed.heardAt = this.#broker.now;
    followed.silentSince = -1;
    followed.bytes += bytes;
    const highWatermark = this.#replicas.committedTo(slot);
    if (highWatermark <= followed.highWatermark) return;
    followed.highWatermark = highWatermark;
    // Of a partition that is spread over many nodes this one sees its share.
    const arrived = Math.max(1, Math.ceil(followed.bytes / this.#replicas.shareOf(slot)));
    followed.bytes = 0;
    this.#broker.fetches.wake(slot, arrived);
  }

  /** The metadata says something else of the partition: who waits here may have to go elsewhere. */
  changed(slot: Slot): void {
    const { partitions, fetches } = this.#broker;
    if (!this.#followed.has(slot)) return;
    // While this node recovers the partition nobody can say more.
    if (this.#broker.leads(slot) && !partitions.isOpen(slot)) return;
    this.#followed.delete(slot);
    fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  /** This node keeps nothing of it any more. */
  removed(slot: Slot): void {
    if (this.#followed.delete(slot)) this.#broker.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  tick(now: number): void {
    for (const [slot, followed] of this.#followed) {
      if (!this.#broker.fetches.isAwaited(slot)) {
        if (now - followed.readAt >= nearReadIdleMs) this.#followed.delete(slot);
        continue;
      }
      this.#ask(slot, followed);
      const isSilent = followed.silentSince >= 0 && now - followed.silentSince >= leaderSilentMsMax;
      if (isSilent) this.#broker.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
    }
  }
}
