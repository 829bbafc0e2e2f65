// Finds the online nodes that do not respond on the replication port (ADR 66). Heartbeats use the
// other port, so the failure detector cannot see that. Each round pings the next peer, and those
// that have not responded yet. A new miss makes it ping all peers.
//
// It also counts the rounds in which the control thread has had no connection to a peer. A pong lists
// the peers that its sender misses on either port, so every node knows all missing links (ADR 320).
//
// A pong also has its sender's clock. While the cluster's time is uncertain, the peers whose clocks are
// unknown are pinged between the rounds.
//
// Counting rounds instead of time leaves out the pauses of this thread. A peer is not silent while its
// ping or pong waits behind bytes that are moving (ADR 360).

import { elementAt } from "../../../base/arrays.ts";
import { type NodeId, nodeId, slot as slotOf } from "../../../base/ids.ts";
import { isIdleFor, type PeerWait } from "../../../base/link_progress.ts";
import { peerProbeIntervalMs, peerProbeMissesMax } from "../../../limits/limits.ts";
import { isOffline } from "../../../contracts/host/commands.ts";
import type { QuorumState } from "../../../contracts/host/node_contract.ts";
import type {
  Environment,
  MessageHandlers,
  PartitionFeature,
  Partitions,
  PeerChannel,
} from "../../partition/partition.ts";

const clockProbeIntervalMs = 50;
/** The rounds decide on an idle link. This is a little less, because it is measured on another clock. */
const silenceMs = (peerProbeMissesMax - 1) * peerProbeIntervalMs;

export class PeerProbes implements PartitionFeature {
  /** `LeaderProbes` responds to pings. A late pong counts too, because a busy link is not blocked. */
  readonly messages: MessageHandlers = {
    pong: (from, { deletedStreamCount, unreachable }) => {
      if (unreachable.length === 0) this.#reports.delete(from);
      else this.#reports.set(from, Array.from(unreachable, nodeId));
      this.#misses.delete(from);
      this.#waits.delete(from);
      if (deletedStreamCount === 0) this.#deletedStreamCounts.delete(from);
      else this.#deletedStreamCounts.set(from, deletedStreamCount);
    },
  };
  /** The number of online peers that have missed `peerProbeMissesMax` rounds in a row. */
  silentPeerCount = 0;
  readonly #env: Environment;
  readonly #peers: Pick<PeerChannel, "send" | "watch">;
  readonly #clock: Partitions["clock"];
  /** The missed rounds of each peer that owes a pong. */
  readonly #misses = new Map<NodeId, number>();
  /** Follows the first ping that each of them has missed. */
  readonly #waits = new Map<NodeId, PeerWait | null>();
  /** From the last pong of each peer. */
  readonly #deletedStreamCounts = new Map<NodeId, number>();
  readonly #reports = new Map<NodeId, readonly NodeId[]>();
  /** For each peer without a control connection: the rounds for which it has been online. */
  #controlMisses = new Map<NodeId, number>();
  #round = 0;
  #nextRoundAt = 0;
  #nextClockProbeAt = 0;

  constructor(env: Environment, { peers, clock }: Pick<Partitions, "peers" | "clock">) {
    this.#env = env;
    this.#clock = clock;
    this.#peers = peers;
  }

  /** The most deleted streams that the store of an online peer still has to track. */
  get deletedStreamCountMax(): number {
    let countMax = 0;
    for (const [node, count] of this.#deletedStreamCounts)
      if (this.#isOnline(node)) countMax = Math.max(countMax, count);
    return countMax;
  }

  #isOnline(node: NodeId): boolean {
    return !isOffline(this.#env.image.nodeOf(node)?.state ?? "lost");
  }

  onQuorumChange({ disconnected }: QuorumState): void {
    this.#controlMisses = new Map(
      disconnected.map((node) => [node, this.#controlMisses.get(node) ?? 0]),
    );
  }

  /** The online peers that have missed `peerProbeMissesMax` rounds on either port, by ID. */
  unreachable(): readonly NodeId[] {
    const nodes = [...this.#misses, ...this.#controlMisses].flatMap(([node, misses]) =>
      misses >= peerProbeMissesMax && this.#isOnline(node) ? node : [],
    );
    return [...new Set(nodes)].sort((a, b) => a - b);
  }

  isReachable(node: NodeId): boolean {
    return this.#isOnline(node) && !this.unreachable().includes(node);
  }

  /** The pairs of online nodes of which the first cannot reach the second, as of its last pong. */
  missingLinks(): readonly (readonly [NodeId, NodeId])[] {
    return [[this.#env.settings.nodeId, this.unreachable()] as const, ...this.#reports]
      .flatMap(([from, peers]) => peers.map((to) => [from, to] as const))
      .filter((ends) => ends.every((node) => this.#isOnline(node)));
  }

  #probeClocks(): void {
    const { image, now, settings } = this.#env;
    this.#nextClockProbeAt = now + clockProbeIntervalMs;
    const [topic] = image.topics();
    const slot = topic?.slotOf(0);
    if (slot === undefined) return;
    for (const { node } of image.nodes())
      if (node !== settings.nodeId && this.#isOnline(node) && !this.#clock.hasReadingOf(node))
        this.#peers.send(node, { kind: "ping", slot, request: 0 });
  }

  tick(): void {
    const { image, now, settings } = this.#env;
    if (this.#clock.isUncertain && now >= this.#nextClockProbeAt) this.#probeClocks();
    for (const [node, wait] of this.#waits)
      if (!this.#misses.has(node)) this.#waits.delete(node);
      else if (isIdleFor(wait, silenceMs)) this.#waits.set(node, null);
    if (now < this.#nextRoundAt) return;
    this.#nextRoundAt = now + peerProbeIntervalMs;
    this.#round += 1;
    for (const [node, misses] of this.#controlMisses)
      this.#controlMisses.set(node, this.#isOnline(node) ? misses + 1 : 0);
    for (const node of this.#reports.keys())
      if (!this.#isOnline(node) || (this.#misses.get(node) ?? 0) >= peerProbeMissesMax)
        this.#reports.delete(node);
    // Every peer message names a partition. Any one will do.
    const [topic] = image.topics();
    const online = [...image.nodes()].filter(({ state }) => !isOffline(state));
    const peers = online.map(({ node }) => node).filter((node) => node !== settings.nodeId);
    const slot = topic?.slots[0];
    if (slot === undefined || peers.length === 0) {
      this.#misses.clear();
      this.#reports.clear();
      this.silentPeerCount = 0;
      return;
    }
    for (const [node, misses] of this.#misses)
      if (!peers.includes(node)) this.#misses.delete(node);
      else if (misses + 1 < peerProbeMissesMax || isIdleFor(this.#waits.get(node), silenceMs))
        this.#misses.set(node, misses + 1);
    const counts = [...this.#misses.values()];
    this.silentPeerCount = counts.filter((misses) => misses >= peerProbeMissesMax).length;
    const next = elementAt(peers, (settings.nodeId + this.#round) % peers.length);
    for (const node of counts.includes(1) ? peers : [next])
      if (!this.#misses.has(node)) this.#misses.set(node, 0);
    for (const node of this.#misses.keys()) {
      this.#peers.send(node, { kind: "ping", slot: slotOf(slot), request: 0 });
      if (!this.#waits.has(node)) this.#waits.set(node, this.#peers.watch(node));
    }
  }
}
