// Asks every node whether it still has records that a pass has removed, and answers for this node (ADR 416).
// Every node counts, because a former replica may not have deleted its files yet.

import { isOffline } from "../../../contracts/host/commands.ts";
import type { NodeId, Slot } from "../../../base/ids.ts";
import { all, type Steps } from "../../../base/steps.ts";
import { hasUnreadableBelow } from "../../../contracts/log/prefix.ts";
import type { ChunkReplicas } from "../compaction/chunk_replicas.ts";
import type { Cleaner } from "../compaction/cleaner.ts";
import { dirtyStartOf } from "../compaction/pass.ts";
import { type Environment, erasureIntervalOf } from "../environment.ts";
import type { MessageHandlers, PartitionFeature } from "../features.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { StreamStates } from "../stream_states.ts";

interface Logs {
  readonly peers: PeerChannel;
  readonly chunks: ChunkReplicas;
  readonly cleaner: Cleaner;
  readonly streams: StreamStates;
  isOpen(slot: Slot): boolean;
  highWatermarkOf(slot: Slot): number;
}

type Response = MessageOf<"erasure-response">;

/** The store sets a deadline once its usage scan has found the deleted batches, which takes seconds. */
const discoveryMsMax = 120_000;

const waits: Record<Exclude<Response["wait"], "nothing">, (node: NodeId) => string> = {
  metadata: (node) => `node ${node} to apply the cleaner's pass`,
  deletion: (node) => `node ${node} to copy the new chunks and delete the old data`,
  segments: (node) =>
    `node ${node} to rewrite its segment files, which needs free space and storage.merge_rate above 0`,
  recovery: (node) =>
    `the deletion of before-recovery-* in the data directory of node ${node}, which has the records from before "pyralog recover"`,
};

export class ReplicaChecks implements PartitionFeature {
  readonly messages: MessageHandlers = {
    "erasure-request": (from, message) => this.#respond(from, message),
  };
  readonly #env: Environment;
  readonly #logs: Logs;

  constructor(env: Environment, logs: Logs) {
    this.#env = env;
    this.#logs = logs;
  }

  /**
   * Confirms that every node has deleted what the passes up to `end` have removed, and that its store has met
   * the deadlines up to `dueAt`. Returns when the stores will have erased those bytes, or what that waits for.
   */
  *confirm(slot: Slot, end: number, dueAt = 0): Steps<number | string> {
    const nodes = [...this.#env.image.nodes()];
    const offline = nodes.find(({ state }) => isOffline(state));
    if (offline !== undefined)
      return `node ${offline.node}, which is offline; start it, or remove it from the cluster and wipe its disk`;
    const results = yield* all(nodes.map(({ node }) => this.#confirmOn(node, slot, end, dueAt)));
    const wait = results.find((each) => typeof each === "string");
    return wait ?? Math.max(...results.filter((each) => typeof each === "number"));
  }

  *#confirmOn(node: NodeId, slot: Slot, end: number, dueAt: number): Steps<number | string> {
    const response = yield* this.#request(node, slot, end, dueAt);
    if (response === null) return `a response from node ${node}`;
    return response.wait === "nothing" ? response.dueAt : waits[response.wait](node);
  }

  /** Returns the partition's high watermark, or null. Its leader compacts it up to `end` without delay. */
  *askLeader(slot: Slot, end: number): Steps<number | null> {
    const response = yield* this.#request(this.#env.image.leaderOf(slot), slot, end, 0);
    return response?.isLeader === 1 ? response.highWatermark : null;
  }

  #request(node: NodeId, slot: Slot, end: number, dueAt: number): Steps<Response | null> {
    const { image } = this.#env;
    const topic = image.slotTopic(slot);
    return this.#logs.peers.requests.call<Response>(node, "erasure-response", (request) => ({
      kind: "erasure-request",
      slot,
      request,
      // Another topic may get the slot before a resend.
      end: image.slotTopic(slot) === topic ? end : 0,
      dueAt,
    }));
  }

  #respond(from: NodeId, { slot, request, end, dueAt }: MessageOf<"erasure-request">): void {
    const { image, ownWall } = this.#env;
    const logs = this.#logs;
    const topic = image.slotTopic(slot);
    if (topic === undefined) return;
    const isLeader = logs.isOpen(slot);
    if (isLeader && topic.delayTarget !== null) logs.cleaner.expedite(slot, end);
    const intervalMs = erasureIntervalOf(this.#env, topic);
    const foundAt = ownWall + Math.min(intervalMs, discoveryMsMax);
    // The store counts whole seconds.
    const periodMs = 1000 * Math.floor(intervalMs / 1000);
    logs.peers.send(from, {
      kind: "erasure-response",
      slot,
      request,
      wait: this.#waitOf(slot, end, dueAt),
      dueAt: (Math.floor(foundAt / periodMs) + 1) * periodMs,
      isLeader: Number(isLeader),
      highWatermark: isLeader ? logs.highWatermarkOf(slot) : 0,
    });
  }

  #waitOf(slot: Slot, end: number, dueAt: number): Response["wait"] {
    const { image, effects, settings, ownWall } = this.#env;
    const { chunks, streams } = this.#logs;
    const isApplied =
      dirtyStartOf(this.#env, slot) >= end &&
      !hasUnreadableBelow(image.prefixOf(slot), image.logStartOf(slot), end);
    if (image.isLoadingSnapshot || !isApplied) return "metadata";
    if (!chunks.isListed || chunks.hasReplaced(slot) || !streams.isTrimmedTo(slot, end))
      return "deletion";
    if (settings.isMergingOff === true) return "segments";
    if (dueAt > 0 && effects.disk.hasDataBeforeRecovery()) return "recovery";
    const isErased = dueAt === 0 || ownWall - effects.disk.erasureOverdueMs() > dueAt;
    return isErased ? "nothing" : "segments";
  }
}
