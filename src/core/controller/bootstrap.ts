// How a new disk comes to a cluster. It greets everybody whom the configuration names, until one of
// two things has happened:
//
//   a member invites it        -> it belongs to that cluster: as a founder, if it was counted as one
//   all have met, and are new  -> they found a cluster, each by itself and all the same one
//
// The founders are those who answer at the addresses of the configuration. Each says whom it has
// found there, and founds only when all say the same: nodes with different lists never found two
// clusters. The lowest node ids vote, and the lowest of all gives the cluster its id.

import type { MemberId, NodeId } from "../../base/ids.ts";
import { raftFoundersMax } from "../../base/limits.ts";
import type { Greeting } from "./control_codec.ts";
import type { Origin } from "./journal.ts";
import { founders } from "./raft_values.ts";

export interface Newcomer {
  readonly node: NodeId;
  readonly member: MemberId;
  /** Drawn with the disk: that of the cluster, if this one founds it. */
  readonly clusterId: string;
}

export class Founding {
  readonly #self: Newcomer;
  /** Who answers at the addresses of the configuration, by node id; null until all do. */
  #roll: readonly NodeId[] | null = null;
  readonly #met = new Map<NodeId, { readonly member: MemberId; readonly greeting: Greeting }>();

  constructor(self: Newcomer) {
    this.#self = self;
  }

  listed(nodes: readonly NodeId[]): void {
    this.#roll = [...nodes].sort((a, b) => a - b);
  }

  heard(node: NodeId, member: MemberId, greeting: Greeting): void {
    this.#met.set(node, { member, greeting });
  }

  /** Its disk may be another one when it comes back. */
  lost(node: NodeId): void {
    this.#met.delete(node);
  }

  greeting(): Pick<Greeting, "clusterId" | "seen"> {
    return { clusterId: this.#self.clusterId, seen: this.#seen() };
  }

  /** Disks of everybody on the roll; empty until all of them have greeted. */
  #seen(): readonly MemberId[] {
    const seen: MemberId[] = [];
    for (const node of this.#roll ?? []) {
      const member = node === this.#self.node ? this.#self.member : this.#met.get(node)?.member;
      if (member === undefined) return [];
      seen.push(member);
    }
    return seen;
  }

  /** The cluster that all of them found; null: not yet. */
  founded(): Origin | null {
    const seen = this.#seen();
    const [first] = this.#roll ?? [];
    if (first === undefined || !seen.includes(this.#self.member)) return null;
    const text = seen.join();
    for (const node of this.#roll ?? []) {
      if (node !== this.#self.node && this.#met.get(node)?.greeting.seen.join() !== text)
        return null;
    }
    const clusterId =
      first === this.#self.node ? this.#self.clusterId : this.#met.get(first)?.greeting.clusterId;
    if (clusterId === undefined || clusterId === "") return null;
    return { clusterId, configuration: founders(seen, raftFoundersMax) };
  }
}
