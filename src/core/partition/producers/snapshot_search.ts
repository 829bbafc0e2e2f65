// Finds the newest valid producer snapshot among a partition's replicas (ADR 14). A snapshot is valid
// only up to the sealed end of its epoch.

import type { NodeId, Offset, Slot } from "../../../base/ids.ts";
import { retryIntervalMs } from "../../../limits/limits.ts";
import { epochsBetween, isCovered, membersOf } from "../coverage.ts";
import { type Evidence, evidenceOf, isAbsenceBelieved } from "../../replication/replication.ts";
import { type Environment, logPartition } from "../environment.ts";
import type { PeerChannel } from "../peers/peer_channel.ts";
import type { MessageOf } from "../peers/peer_messages.ts";
import type { PeerRequest } from "../peers/peer_requests.ts";
import { ProducerTable } from "./producers.ts";

interface Search {
  readonly slot: Slot;
  /** Snapshots above this offset are ignored. */
  readonly limit: Offset;
  /** Whether a response of the node is worth waiting for. */
  readonly canRespond: (env: Environment, node: NodeId) => boolean;
  /** Gets each snapshot that is newer than those before. Its `state` is valid only during the call. */
  onNewer(snapshot: MessageOf<"snapshot-response">, table: ProducerTable): void;
  onEnd(): void;
}

/**
 * Starts a search, which ends with a snapshot at `limit` or with a read quorum. A snapshot is a cache,
 * so an older one will do if no more replicas can respond. The local one is awaited even then, because
 * it counts although every batch may have been trimmed. No callback runs before this returns.
 */
export function searchSnapshot(env: Environment, peers: PeerChannel, search: Search): PeerRequest {
  const { slot, limit } = search;
  const { nodeId } = env.settings;
  const responses = new Map<NodeId, Evidence>();
  let newest = 0;
  const evidenceFrom = (node: NodeId): Evidence => responses.get(node) ?? "none";
  const isPending = (node: NodeId): boolean => !responses.has(node) && search.canRespond(env, node);

  /** Ends the search, or returns the nodes to query. */
  const advance = (): readonly NodeId[] => {
    if (newest > 0 && newest === limit) return end();
    const all = env.image.epochsOf(slot);
    // No header can replace the snapshot that a trim has waited for, so every replica counts.
    const isBelowStart = newest < Math.min(all.logStart, limit);
    const epochs = epochsBetween(all, newest, isBelowStart ? Infinity : limit);
    const members = membersOf(epochs);
    const hasEnough =
      (!isBelowStart &&
        isAbsenceBelieved(
          evidenceFrom,
          (counts) => isCovered(epochs, counts),
          () => members.some(isPending),
        )) ||
      !members.some(isPending);
    if (hasEnough && responses.has(nodeId)) return end();
    return [...new Set([nodeId, ...members])].filter((node) => evidenceFrom(node) === "none");
  };
  const end = (): readonly NodeId[] => {
    request.end();
    search.onEnd();
    return [];
  };
  const offer = (snapshot: MessageOf<"snapshot-response">): void => {
    const { epoch, at, state } = snapshot;
    if (at <= newest || at > Math.min(env.image.epochEnd(slot, epoch, limit).end, limit)) return;
    const table = ProducerTable.fromSnapshot(state, at);
    const because = "unknown format";
    if (table === null)
      return logPartition(env, slot, "warn", "producer-snapshot-unreadable", { because });
    newest = at;
    search.onNewer(snapshot, table);
  };
  const request: PeerRequest = peers.requests.open({
    responses: ["snapshot-response"],
    resendMs: retryIntervalMs,
    send: () => {
      for (const to of advance())
        peers.send(to, { kind: "snapshot-request", slot, request: request.id });
    },
    onResponse: (from, message: MessageOf<"snapshot-response">) => {
      offer(message);
      responses.set(from, evidenceOf(message.isConclusive, message.isProven));
      advance();
    },
  });
  request.send();
  return request;
}
