// Holds back the outcome of a topic change until the other nodes have applied it. A client behind a load
// balancer can then use any node for its next request, and that request has to check nothing.
//
// DescribeQuorum serves as the barrier: a node responds to it only after it has applied all metadata that
// was committed before the request arrived. The changes that wait for a node share one such request.

import type { NodeId } from "../../base/ids.ts";
import { isOffline, type Outcome } from "../../contracts/host/commands.ts";
import { internalCaller } from "../../contracts/host/node_contract.ts";
import type { ClusterImage } from "../../core/metadata/metadata.ts";
import type { ForwardedRequests } from "./forwarded_requests.ts";

/** Keeps the delay that a paused node causes below a second. */
const waitMsMax = 900;

const topicChanges: ReadonlySet<Outcome["kind"]> = new Set([
  "create-topics",
  "delete-topics",
  "create-partitions",
  "alter-configs",
]);

interface Peer {
  /** Those that need the next request, because the one in flight may have left before their change. */
  waiters: (() => void)[];
  isInFlight: boolean;
  /** A node that has missed the deadline is not waited for again until it has responded. */
  isLate: boolean;
}

export class TopicChanges {
  readonly #image: Pick<ClusterImage, "nodes" | "settings">;
  readonly #requests: Pick<ForwardedRequests, "send">;
  readonly #peers = new Map<NodeId, Peer>();

  constructor(
    image: Pick<ClusterImage, "nodes" | "settings">,
    requests: Pick<ForwardedRequests, "send">,
  ) {
    this.#image = image;
    this.#requests = requests;
  }

  /** Resolves when every online node has applied the change, or has failed to. Null if none must. */
  awaitPeers({ kind }: Pick<Outcome, "kind">): Promise<void> | null {
    if (!topicChanges.has(kind)) return null;
    const { promise, resolve } = Promise.withResolvers<void>();
    const pending = new Set<Peer>();
    for (const { node, state } of this.#image.nodes()) {
      if (node === this.#image.settings.nodeId || isOffline(state)) continue;
      const peer = this.#peers.get(node) ?? { waiters: [], isInFlight: false, isLate: false };
      this.#peers.set(node, peer);
      if (!peer.isLate) {
        pending.add(peer);
        peer.waiters.push(() => pending.delete(peer) && pending.size === 0 && resolve());
      }
      if (!peer.isInFlight) void this.#confirm(node, peer);
    }
    if (pending.size === 0) return null;
    const timer = setTimeout(() => {
      for (const peer of pending) peer.isLate = true;
      resolve();
    }, waitMsMax);
    return promise.finally(() => clearTimeout(timer));
  }

  async #confirm(node: NodeId, peer: Peer): Promise<void> {
    peer.isInFlight = true;
    do {
      const waiters = peer.waiters.splice(0);
      const request = {
        api: "DescribeQuorum",
        body: { topics: [] },
        caller: internalCaller,
      } as const;
      if ((await this.#requests.send(node, request)).kind === "response") peer.isLate = false;
      for (const wake of waiters) wake();
    } while (peer.waiters.length > 0);
    peer.isInFlight = false;
  }
}
