// Keeps Metadata responses useful during a failover (ADR 22). librdkafka requests Metadata as soon
// as it loses a leader, often before this node has noticed. A response that names the failed leader
// costs it a second, so a response waits until each leader that it names has responded to a ping or
// has been replaced.
//
// A leader that times out is not waited for again until it responds.

import type { NodeId, Slot } from "../../base/ids.ts";
import { leaderPingMsMax } from "../../base/limits.ts";

interface Probe {
  /** The leaders that the response would name now, each with one of its partitions. */
  readonly leaders: () => ReadonlyMap<NodeId, Slot>;
  readonly respond: () => void;
  readonly deadline: number;
  readonly pinged: Set<NodeId>;
  readonly responded: Set<NodeId>;
}

export class LeaderProbes {
  readonly #ping: (leader: NodeId, slot: Slot, request: number) => void;
  readonly #probes = new Map<number, Probe>();
  #request = 0;
  readonly #unreachable = new Set<NodeId>();

  constructor(ping: (leader: NodeId, slot: Slot, request: number) => void) {
    this.#ping = ping;
  }

  /** Calls `respond` once every leader has responded to a new ping or timed out. */
  confirm(leaders: Probe["leaders"], now: number, respond: () => void): void {
    this.#request += 1;
    const deadline = now + leaderPingMsMax;
    const probe = {
      leaders,
      respond,
      deadline,
      pinged: new Set<NodeId>(),
      responded: new Set<NodeId>(),
    };
    this.#probes.set(this.#request, probe);
    this.#advance(this.#request, probe);
  }

  onPong(from: NodeId, request: number): void {
    this.#unreachable.delete(from);
    const probe = this.#probes.get(request);
    if (probe === undefined) return;
    probe.responded.add(from);
    this.#advance(request, probe);
  }

  onMetadataChange(): void {
    for (const [request, probe] of this.#probes) this.#advance(request, probe);
  }

  tick(now: number): void {
    for (const [request, probe] of this.#probes) {
      for (const leader of probe.deadline <= now ? probe.leaders().keys() : [])
        if (!probe.responded.has(leader)) this.#unreachable.add(leader);
      // Ping again: the connection may have come up since.
      probe.pinged.clear();
      this.#advance(request, probe);
    }
  }

  #advance(request: number, probe: Probe): void {
    let isConfirmed = true;
    for (const [leader, slot] of probe.leaders()) {
      if (probe.responded.has(leader)) continue;
      if (!probe.pinged.has(leader)) this.#ping(leader, slot, request);
      probe.pinged.add(leader);
      if (!this.#unreachable.has(leader)) isConfirmed = false;
    }
    if (!isConfirmed) return;
    this.#probes.delete(request);
    probe.respond();
  }
}
