// Cluster bootstrap. A node with an empty data directory sends greetings to all of
// `cluster.bootstrap_servers` until one of two things happens:
//
// - A member of an existing cluster invites it, and it joins that cluster.
// - All bootstrap servers are new and have seen each other. Each then derives the same initial
//   configuration independently.
//
// Every greeting lists the members that its sender has seen, and a node bootstraps only when all
// lists are equal. Nodes with different server lists therefore never form two clusters. The lowest
// node IDs are the first voters, until the controller knows the racks (voters.ts). The lowest one
// supplies the cluster ID.

import type { MemberId, NodeId } from "../../base/ids.ts";
import { raftInitialVotersMax } from "../../limits/limits.ts";
import type { Greeting } from "./control_codec.ts";
import type { Origin } from "./journal.ts";
import { initialConfiguration } from "./raft_values.ts";

export interface NewNode {
  readonly node: NodeId;
  readonly member: MemberId;
  /** Generated with the data directory. Becomes the cluster ID if this node has the lowest ID. */
  readonly clusterId: string;
}

export class Bootstrap {
  readonly #self: NewNode;
  /** The sorted node IDs of the bootstrap servers. Null until all of them are connected. */
  #servers: readonly NodeId[] | null = null;
  readonly #greetings = new Map<
    NodeId,
    { readonly member: MemberId; readonly greeting: Greeting }
  >();

  constructor(self: NewNode) {
    this.#self = self;
  }

  setServers(nodes: readonly NodeId[]): void {
    this.#servers = [...nodes].sort((a, b) => a - b);
  }

  onGreeting(node: NodeId, member: MemberId, greeting: Greeting): void {
    this.#greetings.set(node, { member, greeting });
  }

  /** Forgets the greeting, because the node may return with a different data directory. */
  onDisconnect(node: NodeId): void {
    this.#greetings.delete(node);
  }

  greeting(): Pick<Greeting, "clusterId" | "seen"> {
    return { clusterId: this.#self.clusterId, seen: this.#seen() };
  }

  /** The member IDs of all bootstrap servers. Empty until all of them have sent a greeting. */
  #seen(): readonly MemberId[] {
    const seen: MemberId[] = [];
    for (const node of this.#servers ?? []) {
      const member =
        node === this.#self.node ? this.#self.member : this.#greetings.get(node)?.member;
      if (member === undefined) return [];
      seen.push(member);
    }
    return seen;
  }

  /** Returns the cluster ID and initial membership once all servers agree, otherwise null. */
  agreedOrigin(): Origin | null {
    const seen = this.#seen();
    const [first] = this.#servers ?? [];
    if (first === undefined || !seen.includes(this.#self.member)) return null;
    const text = seen.join();
    for (const node of this.#servers ?? []) {
      if (node !== this.#self.node && this.#greetings.get(node)?.greeting.seen.join() !== text)
        return null;
    }
    const clusterId =
      first === this.#self.node
        ? this.#self.clusterId
        : this.#greetings.get(first)?.greeting.clusterId;
    if (clusterId === undefined || clusterId === "") return null;
    return { clusterId, configuration: initialConfiguration(seen, raftInitialVotersMax) };
  }
}
