// Spreads the heartbeats of a large cluster over all nodes (ADR 55). The online nodes form a ring in
// ID order. A learner sends its heartbeats to two monitors, the next node and the opposite one, and
// a monitor reports late heartbeats to the voters. A report never fences a node: it only makes each
// voter request heartbeats directly. With the default interval of 50 ms:
//
// 1. At 0 ms, node 8 sends its last heartbeat.
// 2. At 100 ms, node 9 reports it. The voters suspect node 8 and send it heartbeat requests.
// 3. At 150 ms, they suspect every learner, since node 8 may have failed with a node it monitors.
// 4. At 250 ms, the controller fences node 8.
//
// Invariant: any set of failed nodes contains a voter or has a monitor outside the set.

import { elementAt } from "../../base/arrays.ts";
import { isOffline } from "../../contracts/host/commands.ts";
import type { NodeId } from "../../base/ids.ts";
import type { ClusterImage } from "../metadata/metadata.ts";
import type { Configuration } from "../raft/raft.ts";

/** In a smaller cluster, almost every node is a voter. */
const ringNodesMin = 6;

export class HeartbeatRing {
  /** If false, every node sends its heartbeats to the voters. */
  isEnabled = false;
  /** The online learners. */
  monitored: readonly NodeId[] = [];
  /** This node's monitors. Empty unless it is in `monitored`. */
  monitors: readonly NodeId[] = [];
  readonly #self: NodeId;
  /** The nodes that this node monitors, with the time of their last heartbeat or report. */
  #checkedAt = new Map<NodeId, number>();

  constructor(self: NodeId) {
    this.#self = self;
  }

  /** Nodes with different metadata may disagree on the ring, which causes only needless reports. */
  rebuild(image: ClusterImage, configuration: Configuration, now: number): void {
    this.isEnabled = image.nodeCount >= ringNodesMin;
    const online = [...image.nodes()].filter(({ state }) => !isOffline(state));
    const ring = this.isEnabled ? online.sort((a, b) => a.node - b.node) : [];
    const distances = [...new Set([1, Math.ceil(ring.length / 2)])];
    const monitored: NodeId[] = [];
    const checkedAt = new Map<NodeId, number>();
    this.monitors = [];
    for (const [index, { node, memberId }] of ring.entries()) {
      if (configuration.voters.some((voter) => voter === memberId)) continue;
      const monitors = distances.map((by) => elementAt(ring, (index + by) % ring.length).node);
      monitored.push(node);
      if (node === this.#self) this.monitors = monitors;
      else if (monitors.includes(this.#self)) checkedAt.set(node, this.#checkedAt.get(node) ?? now);
    }
    this.monitored = monitored;
    this.#checkedAt = checkedAt;
  }

  onHeartbeat(node: NodeId, now: number): void {
    if (this.#checkedAt.has(node)) this.#checkedAt.set(node, now);
  }

  onLocalPause(ms: number): void {
    for (const [node, at] of this.#checkedAt) this.#checkedAt.set(node, at + ms);
  }

  /** Returns the nodes to report: each once per `lateMs` without a heartbeat. */
  pollLate(now: number, lateMs: number): readonly NodeId[] {
    const late: NodeId[] = [];
    for (const [node, at] of this.#checkedAt) {
      if (now - at < lateMs) continue;
      this.#checkedAt.set(node, now);
      late.push(node);
    }
    return late;
  }
}
