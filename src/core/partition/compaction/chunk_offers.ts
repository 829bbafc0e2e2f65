// Offers the new chunks of one step to their replicas, which pull them (chunk_replicas.ts), and
// collects the acknowledgments that the controller requires.

import type { NodeId, Slot } from "../../../base/ids.ts";
import { isIdleFor, type PeerWait } from "../../../base/link_progress.ts";
import { retryIntervalMs } from "../../../limits/limits.ts";
import { Signal, type Steps } from "../../../base/steps.ts";
import type { ChunkAck } from "../../../contracts/host/commands.ts";
import {
  type PlacedFile,
  compareIds,
  isReplicated,
  replicasOf,
} from "../../../contracts/log/prefix.ts";
import { type Environment, isOnline, isResponsive } from "../environment.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";

interface OfferHost {
  readonly env: Environment;
  readonly peers: PeerChannel;
  readonly limits: { readonly replicaTimeoutMs: number };
}

export class ChunkOffers<File extends PlacedFile> {
  /** Emptied by `replicate`. */
  readonly chunks: File[] = [];
  readonly #host: OfferHost;
  readonly #slot: Slot;
  readonly #acks = new Map<NodeId, ChunkAck>();
  readonly #offeredAt = new Map<NodeId, number>();
  /** Follows the last offer to each replica, which waits behind the pages that the replica pulls. */
  readonly #waits = new Map<NodeId, PeerWait | null>();
  /** The highest file position that each replica has requested of each chunk. */
  readonly #pulledTo = new Map<string, number>();
  /** Replicas that have let a step time out. Later steps wait only for a quorum. */
  readonly #stalled = new Set<NodeId>();
  readonly #changed = new Signal();
  /** When a replica last requested or acknowledged data. */
  #progressAt = 0;
  /**
   * The longest that one offer has been in transit since then. Every offer takes a round trip, so a sum
   * would grow as fast as the time, and the step would never time out.
   */
  #delayMs = 0;

  constructor(host: OfferHost, slot: Slot) {
    this.#host = host;
    this.#slot = slot;
  }

  tick(): void {
    this.#changed.notify();
  }

  onMessage(node: NodeId, message: MessageOf<"chunk-request" | "chunk-stored">): void {
    if (!this.chunks.some((chunk) => compareIds(chunk, message.chunk) === 0)) return;
    if (message.kind === "chunk-request") return this.#onRequest(node, message);
    const { incarnation, chunk } = message;
    const previous = this.#acks.get(node);
    const sequences = previous?.incarnation === incarnation ? previous.sequences : [];
    if (sequences.includes(chunk.sequence)) return;
    this.#acks.set(node, { node, incarnation, sequences: [...sequences, chunk.sequence] });
    this.#recordProgress();
    this.#offeredAt.delete(node);
    this.#waits.delete(node);
    this.#stalled.delete(node);
    this.#changed.notify();
  }

  /** A replica with a full disk starts over again and again, which is not progress. */
  #onRequest(node: NodeId, { chunk, query }: MessageOf<"chunk-request">): void {
    const key = `${node}/${chunk.sequence}`;
    if (query.kind !== "file" || query.from <= (this.#pulledTo.get(key) ?? -1)) return;
    this.#pulledTo.set(key, query.from);
    this.#recordProgress();
  }

  /**
   * Waits for every responsive replica while they make progress, and then settles for a quorum.
   * Returns the acknowledgments, or an error message.
   */
  *replicate(): Steps<readonly ChunkAck[] | string> {
    const { env, peers, limits } = this.#host;
    const slot = this.#slot;
    this.#recordProgress();
    for (;;) {
      const epochs = env.image.epochsOf(slot);
      const chunks = this.chunks.filter(({ end }) => end > env.image.logStartOf(slot));
      const nextOffers = new Map<NodeId, PlacedFile>();
      for (const chunk of chunks.toReversed())
        for (const node of replicasOf(epochs, chunk))
          if (isOnline(env, node) && !this.#isStored(node, chunk)) nextOffers.set(node, chunk);
      for (const node of nextOffers.keys())
        this.#delayMs = Math.max(this.#delayMs, this.#waits.get(node)?.delayMs() ?? 0);
      const idleMs = env.now - this.#progressAt - this.#delayMs;
      const isOver = nextOffers.size === 0 || idleMs >= limits.replicaTimeoutMs;
      if (isOver) for (const node of nextOffers.keys()) this.#stalled.add(node);
      const isAwaited = (node: NodeId): boolean =>
        isResponsive(env, node) && !this.#stalled.has(node);
      const hasQuorum = (chunk: PlacedFile): boolean =>
        isReplicated(epochs, chunk, (node) => this.#isStored(node, chunk));
      if (!nextOffers.keys().some(isAwaited) && chunks.every(hasQuorum)) return this.#takeAcks();
      if (isOver)
        return 'too few replicas stored the new chunks; check "pyralog cluster" and free disk space';
      for (const [node, chunk] of nextOffers) {
        if (env.now - (this.#offeredAt.get(node) ?? -Infinity) < retryIntervalMs) continue;
        if (!isIdleFor(this.#waits.get(node), retryIntervalMs)) continue;
        this.#offeredAt.set(node, env.now);
        peers.send(node, { kind: "chunk-offer", slot, chunk, bytes: chunk.bytes });
        this.#waits.set(node, peers.watch(node));
      }
      yield* this.#changed.wait();
    }
  }

  #recordProgress(): void {
    this.#progressAt = this.#host.env.now;
    this.#delayMs = 0;
  }

  #takeAcks(): readonly ChunkAck[] {
    const acks = [...this.#acks.values()];
    this.chunks.length = 0;
    for (const map of [this.#acks, this.#offeredAt, this.#waits, this.#pulledTo]) map.clear();
    return acks;
  }

  #isStored(node: NodeId, { sequence }: PlacedFile): boolean {
    const ack = this.#acks.get(node);
    if (ack?.sequences.includes(sequence) !== true) return false;
    return ack.incarnation === this.#host.env.image.nodeOf(node)?.incarnation;
  }
}
