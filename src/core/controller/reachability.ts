// Which nodes this node can still reach once it has lost the controller, whose failure detector no
// longer updates the metadata (ADR 68). This needs no messages of its own: every node without a
// controller keeps greeting its peers. A peer that does not has failed, is cut off from this node, or
// still has a controller and therefore newer metadata.

import type { NodeId } from "../../base/ids.ts";
import { announceIntervalMs, leaderlessTimeoutsMax } from "../../limits/limits.ts";
import type { ControllerState } from "../../contracts/host/node_contract.ts";
import type { ClusterImage } from "../metadata/metadata.ts";
import { type Configuration, isQuorum } from "../raft/raft.ts";

const connected: ControllerState = { hasController: true, stopped: [], unreachable: [] };

export class Reachability {
  readonly #self: NodeId;
  readonly #electionTimeoutMs: number;
  #now = 0;
  #controller: NodeId | null = null;
  /** The first tick without a controller. Null while there is one. */
  #lostAt: number | null = null;
  readonly #greetedAt = new Map<NodeId, number>();
  /** Peers that refuse connections. */
  readonly refused = new Set<NodeId>();
  /** Peers whose process has restarted. It can vote, but serves nothing until it has registered. */
  readonly unregistered = new Set<NodeId>();
  #reported = connected;

  constructor(self: NodeId, electionTimeoutMs: number) {
    this.#self = self;
    this.#electionTimeoutMs = electionTimeoutMs;
  }

  tick(now: number, controller: NodeId | null): void {
    this.#now = now;
    this.#controller = controller;
    this.#lostAt = controller === null ? (this.#lostAt ?? now) : null;
  }

  onGreeting(from: NodeId): void {
    this.#greetedAt.set(from, this.#now);
  }

  /** Returns the state if it has changed since the last call. */
  poll(image: ClusterImage, configuration: Configuration): ControllerState | null {
    const state = this.#hasController(image, configuration) ? connected : this.#describe(image);
    if (state === this.#reported || JSON.stringify(state) === JSON.stringify(this.#reported))
      return null;
    this.#reported = state;
    return state;
  }

  /** True during an election, unless too few voters are left for it or it takes too long. */
  #hasController(image: ClusterImage, configuration: Configuration): boolean {
    if (this.#lostAt === null) {
      if (this.#controller !== this.#self || this.refused.size === 0) return true;
    } else if (this.#now - this.#lostAt >= leaderlessTimeoutsMax * this.#electionTimeoutMs)
      return false;
    const missing = new Set<string>();
    for (const { node, memberId } of image.nodes())
      if (this.refused.has(node) || this.#isSilent(node)) missing.add(memberId);
    return missing.size === 0 || isQuorum(configuration, (member) => !missing.has(member));
  }

  /** A peer can lose the controller up to two election timeouts later than this node. */
  #isSilent(node: NodeId): boolean {
    if (this.#lostAt === null || node === this.#self) return false;
    const since = Math.max(this.#lostAt, this.#greetedAt.get(node) ?? 0);
    return this.#now - since >= 2 * (this.#electionTimeoutMs + announceIntervalMs);
  }

  #describe(image: ClusterImage): ControllerState {
    const stopped: NodeId[] = [];
    const unreachable: NodeId[] = [];
    for (const { node } of image.nodes()) {
      if (this.refused.has(node)) stopped.push(node);
      else if (this.#isSilent(node)) unreachable.push(node);
      else if (this.unregistered.has(node)) stopped.push(node);
    }
    return { hasController: false, stopped, unreachable };
  }
}
