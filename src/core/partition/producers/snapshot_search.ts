// Finds the newest valid producer snapshot among a partition's replicas (ADR 14). A snapshot is valid
// only up to the sealed end of its epoch.

import type { NodeId, Offset, Slot } from "../../../base/ids.ts";
import { peerRequestMsMax, retryIntervalMs } from "../../../limits/limits.ts";
import { epochsBetween, hasMoved, isCovered, membersOf } from "../coverage.ts";
import { type Evidence, evidenceOf, isAbsenceBelieved } from "../../replication/replication.ts";
import { type Environment, isOnline, logPartition } from "../environment.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { PeerRequest } from "../peers/peer_requests.ts";
import type { Snapshot } from "./producer_state_source.ts";
import { ProducerTable } from "./producers.ts";

interface Search {
  readonly slot: Slot;
  /** Only snapshots above `from` and up to `limit` count. */
  readonly from: number;
  readonly limit: Offset;
  /** Whether a response of the node is worth waiting for. */
  readonly canRespond: (env: Environment, node: NodeId) => boolean;
  /** Gets each snapshot that is newer than those before. Its `state` is valid only during the call. */
  onNewer(snapshot: MessageOf<"snapshot-response">, table: ProducerTable): void;
  onEnd(): void;
}

export type RunningSearch = Pick<PeerRequest, "end">;

/** Returns null unless the snapshot is valid, above `from` and at most at `limit`. */
export function decodeSnapshot(
  env: Environment,
  slot: Slot,
  { epoch, at, state }: Snapshot,
  from: number,
  limit: Offset,
): ProducerTable | null {
  if (at <= from || at > Math.min(env.image.epochEnd(slot, epoch, limit).end, limit)) return null;
  const table = ProducerTable.fromSnapshot(state, at);
  const because = "unknown format";
  if (table === null) logPartition(env, slot, "warn", "producer-snapshot-unreadable", { because });
  return table;
}

/**
 * Starts a search, which ends with a snapshot at `limit` or with a read quorum. A snapshot is a cache,
 * so an older one will do if no more replicas can respond. The local one is awaited even then, because
 * it counts although every batch may have been trimmed. No callback runs before this returns.
 */
export function searchSnapshot(
  env: Environment,
  peers: PeerChannel,
  search: Search,
): RunningSearch {
  const { slot, limit } = search;
  const { nodeId } = env.settings;
  const responses = new Map<NodeId, Evidence>();
  const sentAt = new Map<NodeId, number>();
  let newest = search.from;
  /** The placements under which the responses were requested. */
  let all = env.image.epochsOf(slot);
  const evidenceFrom = (node: NodeId): Evidence => responses.get(node) ?? "none";
  const isPending = (node: NodeId): boolean => !responses.has(node) && search.canRespond(env, node);
  let impairedDeadline = env.now + peerRequestMsMax;

  /** Ends the search, or returns the nodes to query. */
  const advance = (): readonly NodeId[] => {
    if (newest > 0 && newest === limit) return end();
    const before = all;
    all = env.image.epochsOf(slot);
    if (hasMoved(before, all)) return restart();
    // No header can replace the snapshot that a trim has waited for, so every replica counts. That
    // includes the replicas of the prefix: if the tail is empty after a move, only they have it.
    const isBelowStart = newest < Math.min(all.logStart, limit);
    const epochs = isBelowStart
      ? epochsBetween({ ...all, logStart: env.image.logStartOf(slot) }, 0, Infinity)
      : epochsBetween(all, newest, limit);
    const members = membersOf(epochs);
    const hasEnough =
      (!isBelowStart &&
        isAbsenceBelieved(
          evidenceFrom,
          (counts) => isCovered(epochs, counts),
          () => members.some(isPending),
        )) ||
      !members.some(isPending);
    const online = members.filter((node) => isOnline(env, node));
    // Without a read quorum, an impaired replica may have the only snapshot of the deleted batches.
    // The wait is limited, because a node with a stalled disk is never fenced.
    const isImpairedAwaited =
      isBelowStart &&
      env.now < impairedDeadline &&
      online.some((node) => !responses.has(node)) &&
      !isCovered(epochs, (node) => evidenceFrom(node) !== "none");
    if (hasEnough && !isImpairedAwaited && responses.has(nodeId)) return end();
    return [...new Set([nodeId, ...online])].filter((node) => evidenceFrom(node) === "none");
  };
  /**
   * A new replica may have pulled the snapshot since its response, from a node that no longer counts.
   * The new request ID also keeps out such a response that is still in flight.
   */
  const restart = (): readonly NodeId[] => {
    impairedDeadline = env.now + peerRequestMsMax;
    request.end();
    responses.clear();
    sentAt.clear();
    request = peers.requests.open(plan);
    request.send();
    return [];
  };
  const end = (): readonly NodeId[] => {
    request.end();
    search.onEnd();
    return [];
  };
  const offer = (snapshot: MessageOf<"snapshot-response">): void => {
    const table = decodeSnapshot(env, slot, snapshot, newest, limit);
    if (table === null) return;
    newest = snapshot.at;
    search.onNewer(snapshot, table);
  };
  const plan = {
    responses: ["snapshot-response"] as const,
    resendMs: retryIntervalMs,
    send: () => {
      for (const to of advance()) {
        if (!peers.requests.isOverdue(to, "snapshot-response", sentAt.get(to) ?? -Infinity))
          continue;
        sentAt.set(to, env.now);
        peers.send(to, { kind: "snapshot-request", slot, request: request.id });
        request.watch(to);
      }
    },
    onResponse: (from: NodeId, message: MessageOf<"snapshot-response">) => {
      offer(message);
      responses.set(from, evidenceOf(message.isConclusive, message.isProven));
      advance();
    },
  };
  let request: PeerRequest = peers.requests.open(plan);
  request.send();
  return { end: () => request.end() };
}
