// Finds the nodes that are cut off from the others on the replication port alone (ADR 66). Each node
// reports in its heartbeats how many online peers do not respond to its pings.
//
//   connected -> isolated   it misses most online nodes, and a node that does not also misses a peer
//   isolated -> connected   it misses fewer than half of them
//
// The second report tells a blocked port from peers that are too busy to respond, and from a network
// in which no node reaches another. Moving leaders would make both of those worse.

import type { NodeId } from "../../base/ids.ts";
import { isolationHoldMs } from "../../limits/limits.ts";
import { isOffline } from "../../contracts/host/commands.ts";
import type { ClusterImage } from "../metadata/metadata.ts";

export class IsolationMonitor {
  /** The last report of each node, unless it is 0. */
  readonly #silentPeers = new Map<NodeId, number>();
  /** The nodes that the metadata marks as isolated. */
  readonly marked = new Set<NodeId>();
  /** Since when the reports have contradicted each node's mark. */
  #wrongSince = new Map<NodeId, number>();

  onReport(node: NodeId, silentPeerCount: number): void {
    if (silentPeerCount > 0) this.#silentPeers.set(node, silentPeerCount);
    else this.#silentPeers.delete(node);
  }

  /** Call on every tick of a voter. Returns the online nodes whose `isIsolated` should be inverted. */
  poll(image: ClusterImage, now: number): readonly NodeId[] {
    if (this.#silentPeers.size + this.marked.size + this.#wrongSince.size === 0) return [];
    const online = [...image.nodes()].filter(({ state }) => !isOffline(state));
    const missedFraction = (node: NodeId) => (this.#silentPeers.get(node) ?? 0) / online.length;
    const isConfirmed = online.some(
      ({ node }) => missedFraction(node) > 0 && missedFraction(node) < 0.5,
    );
    const wrong = online.filter(({ node, isIsolated }) =>
      isIsolated ? missedFraction(node) < 0.5 : missedFraction(node) > 0.5 && isConfirmed,
    );
    this.#wrongSince = new Map(wrong.map(({ node }) => [node, this.#wrongSince.get(node) ?? now]));
    return wrong
      .filter(({ node, isIsolated }) => {
        const holdMs = isIsolated ? isolationHoldMs.end : isolationHoldMs.start;
        return now - (this.#wrongSince.get(node) ?? now) >= holdMs;
      })
      .map(({ node }) => node);
  }
}
