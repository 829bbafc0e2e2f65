// Fetching from followers (KIP-392). Every node that stores part of a partition serves all of it, up to
// the high watermark that it knows, and reads what it lacks from other replicas.
//
// A follower can claim "no new records" only while it is in contact with the leader. So while a
// consumer is caught up, the follower probes the leader with a `release` message, and the leader
// responds with its own. If the leader stays unreachable, the consumer gets an error and moves on.
// The partitions of one leader are probed in round robin, and all at once if a probe gets no response or the
// leader's connection closes.
// A probe also requests the next high watermark, which otherwise goes only to the batch's copyset.

import { copysetAt, storedFraction } from "../../../contracts/log/copyset.ts";
import {
  type LeaderEpoch,
  type NodeId,
  none,
  type None,
  type Offset,
  type Slot,
  offset,
} from "../../../base/ids.ts";
import {
  retryIntervalMs,
  leaderContactTimeoutMs,
  followerFetchIdleMs,
} from "../../../limits/limits.ts";
import { isIdleFor, type PeerWait } from "../../../base/link_progress.ts";
import { rotationRoundsMax } from "../../../base/rotation.ts";
import { ReplicaStates } from "../../metadata/metadata.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { Environment } from "../environment.ts";
import type { InputHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";

/** Long-polling fetches and fetch sessions. */
export interface FetchWaiters {
  hasWaiters(slot: Slot): boolean;
  /** Reports newly committed bytes. `Number.MAX_SAFE_INTEGER` makes every waiting fetch run again. */
  wake(slot: Slot, bytes: number): void;
}

interface PartitionView {
  isLeader(slot: Slot): boolean;
  isOpen(slot: Slot): boolean;
  isLagging(slot: Slot, node: NodeId): boolean;
  epochOf(slot: Slot): LeaderEpoch;
  highWatermarkOf(slot: Slot): Offset;
}

/** A partition that consumers read here while another node leads it. */
interface Followed {
  readonly leader: NodeId;
  highWatermark: Offset;
  /** Bytes received since fetches were last woken. */
  bytes: number;
  readAt: number;
  nextProbeAt: number;
  /** The next caught-up consumer cannot wait for the partition's turn. */
  needsProbe: boolean;
  /** When the oldest outstanding probe times out; infinite if there is none. */
  deadline: number;
  /** Follows that probe. The time that it spends in transit moves the deadline. */
  wait: PeerWait | null;
}

const release = { kind: "release", storedTo: offset(0), incarnation: 0 } as const;

export class FollowerFetch implements PartitionFeature {
  readonly inputs: InputHandlers = {
    // Any high watermark may have been lost. The probes are repeated until the leader has reconnected.
    "peer-closed": ({ from }) => {
      for (const [slot, followed] of this.#byLeader.get(from) ?? []) {
        followed.nextProbeAt = this.#env.now;
        followed.wait = null;
        this.#moveToBack(slot, followed);
      }
    },
  };
  readonly #env: Environment;
  readonly #peers: PeerChannel;
  readonly #partitions: PartitionView;
  readonly #listener: { readonly fetches: FetchWaiters };
  readonly #followed = new Map<Slot, Followed>();
  /** The same partitions by leader, in the order of their next turn. */
  readonly #byLeader = new Map<NodeId, Map<Slot, Followed>>();
  /** Those with an outstanding probe. */
  readonly #probing = new Map<Slot, Followed>();
  #nextRoundAt = 0;

  constructor(
    env: Environment,
    peers: PeerChannel,
    partitions: PartitionView,
    listener: { readonly fetches: FetchWaiters },
  ) {
    this.#env = env;
    this.#peers = peers;
    this.#partitions = partitions;
    this.#listener = listener;
  }

  /**
   * On the leader: the preferred read replica for a consumer in `rack`, or -1 for the leader itself.
   * `seed` spreads consumers over equally good replicas.
   */
  preferredReplica(slot: Slot, rack: string, seed: number): NodeId | None {
    const candidates = this.nearerReplicas(slot, rack).filter(
      (id) => !this.#partitions.isLagging(slot, id),
    );
    return candidates[seed % candidates.length] ?? none;
  }

  /** The in-sync replicas in `rack`, unless this node is in that rack. Depends only on metadata. */
  nearerReplicas(slot: Slot, rack: string): NodeId[] {
    const { image, settings } = this.#env;
    if (image.nodeOf(settings.nodeId)?.rack === rack) return [];
    // The Java client ignores a node that Metadata does not list as a replica.
    return new ReplicaStates(image).of(slot).isrNodes.filter((id) => {
      const node = image.nodeOf(id);
      return (
        node?.rack === rack && node.state === "active" && !node.isDiskImpaired && !node.isIsolated
      );
    });
  }

  /** On a follower: registers a caught-up consumer. Returns false if the leader is unreachable. */
  follow(slot: Slot): boolean {
    const { now } = this.#env;
    let followed = this.#followed.get(slot);
    if (followed === undefined) {
      const highWatermark = this.#partitions.highWatermarkOf(slot);
      const leader = this.#env.image.leaderOf(slot);
      followed = {
        leader,
        highWatermark,
        bytes: 0,
        readAt: now,
        nextProbeAt: now,
        needsProbe: true,
        deadline: Infinity,
        wait: null,
      };
      this.#followed.set(slot, followed);
      const queue = this.#byLeader.get(leader) ?? new Map<Slot, Followed>();
      this.#byLeader.set(leader, queue.set(slot, followed));
    }
    if (followed.needsProbe) {
      followed.needsProbe = false;
      followed.nextProbeAt = now;
      this.#probe(slot, followed);
    }
    followed.readAt = now;
    return !hasTimedOut(followed, now);
  }

  #probe(slot: Slot, followed: Followed): void {
    const { now, image } = this.#env;
    if (!isProbeDue(followed, now)) return;
    followed.nextProbeAt = now + retryIntervalMs;
    followed.deadline = Math.min(followed.deadline, now + leaderContactTimeoutMs);
    this.#probing.set(slot, followed);
    // A leader that is still recovering would adopt a high watermark as one of its new epoch, although
    // an unclean election may end the old epoch below it.
    const epoch = image.epochOf(slot);
    const highWatermark = offset(0);
    this.#peers.send(image.leaderOf(slot), { ...release, slot, epoch, highWatermark });
    followed.wait ??= this.#peers.watch(image.leaderOf(slot));
  }

  /** Returns false if the message is not a probe from one of this node's followers. */
  respondToProbe(from: NodeId, message: MessageOf<"release">): boolean {
    const { slot } = message;
    if (from === this.#env.settings.nodeId || !this.#partitions.isOpen(slot)) return false;
    const epoch = this.#partitions.epochOf(slot);
    if (message.epoch > epoch) return false;
    const highWatermark = this.#partitions.highWatermarkOf(slot);
    this.#peers.send(from, { ...release, slot, epoch, highWatermark });
    return true;
  }

  /** The leader sent a batch of `bytes`, or only its high watermark (0 bytes). */
  onLeaderMessage(slot: Slot, bytes: number): void {
    const followed = this.#followed.get(slot);
    if (followed === undefined) return;
    followed.nextProbeAt = this.#env.now + retryIntervalMs;
    followed.deadline = Infinity;
    followed.wait = null;
    this.#probing.delete(slot);
    followed.bytes += bytes;
    this.wakeIfAdvanced(slot);
  }

  /** Call after each message that can raise a follower's high watermark. */
  wakeIfAdvanced(slot: Slot): void {
    const followed = this.#followed.get(slot);
    if (followed === undefined) return;
    const { image, settings } = this.#env;
    const highWatermark = this.#partitions.highWatermarkOf(slot);
    if (highWatermark <= followed.highWatermark) return;
    followed.highWatermark = highWatermark;
    const placement = image.placementOf(slot);
    followed.needsProbe ||= !copysetAt(placement, highWatermark).includes(settings.nodeId);
    // This node receives only its share of a striped partition.
    const estimate = Math.ceil(followed.bytes / storedFraction(placement.table));
    followed.bytes = 0;
    // A marker makes more bytes readable than its own.
    this.#listener.fetches.wake(
      slot,
      image.isTransactional(slot) ? Number.MAX_SAFE_INTEGER : Math.max(1, estimate),
    );
  }

  /** Waiting consumers may need another node, unless this one is about to open the partition. */
  onChange(slot: Slot): void {
    if (this.#partitions.isLeader(slot) && !this.#partitions.isOpen(slot)) return;
    this.onRemoved(slot);
  }

  onRemoved(slot: Slot): void {
    const followed = this.#followed.get(slot);
    if (followed === undefined) return;
    this.#followed.delete(slot);
    this.#probing.delete(slot);
    this.#byLeader.get(followed.leader)?.delete(slot);
    this.#listener.fetches.wake(slot, Number.MAX_SAFE_INTEGER);
  }

  tick(): void {
    const { now } = this.#env;
    if (this.#followed.size === 0 || now < this.#nextRoundAt) return;
    this.#nextRoundAt = now + retryIntervalMs;
    const { fetches } = this.#listener;
    const unresponsive = new Set<NodeId>();
    for (const [slot, followed] of this.#probing) {
      if (isProbeDue(followed, now)) unresponsive.add(followed.leader);
      if (hasTimedOut(followed, now)) fetches.wake(slot, Number.MAX_SAFE_INTEGER);
    }
    for (const [leader, queue] of this.#byLeader) {
      const count = unresponsive.has(leader)
        ? queue.size
        : Math.ceil(queue.size / rotationRoundsMax);
      for (const [slot, followed] of queue.entries().take(count).toArray()) {
        queue.delete(slot);
        queue.set(slot, followed);
        this.#moveToBack(slot, followed);
      }
    }
  }

  #moveToBack(slot: Slot, followed: Followed): void {
    const { fetches } = this.#listener;
    if (fetches.hasWaiters(slot)) return this.#probe(slot, followed);
    if (this.#env.now - followed.readAt >= followerFetchIdleMs) return this.onRemoved(slot);
    // Probing stops, so a session that resumes has to call `follow` again.
    this.#probing.delete(slot);
    followed.needsProbe = true;
    fetches.wake(slot, 0);
  }
}

function isProbeDue({ nextProbeAt, wait }: Followed, now: number): boolean {
  return isIdleFor(wait, retryIntervalMs) && now >= nextProbeAt;
}

function hasTimedOut({ deadline, wait }: Followed, now: number): boolean {
  return now >= deadline + (wait?.delayMs() ?? 0);
}
