// Keeps Metadata responses useful during a failover. librdkafka requests Metadata as soon as it
// loses a leader, often before this node has noticed. A response that names the failed leader costs
// it a second, so a response waits until each leader that it names has responded to a ping or has
// been replaced.
//
// Every leader gets a ping, even if this node's connection to it is still open, because a dying
// process closes its client sockets first. Responding with LEADER_NOT_AVAILABLE instead of waiting
// would make the client wait 100 ms.
//
// A leader that times out is not waited for again until it responds. A ping that waits behind a transfer
// does not time out (ADR 360). The transfer shows that the leader is running, so it replaces the pong.

import type { NodeId, Slot } from "../../base/ids.ts";
import { leaderPingMsMax } from "../../limits/limits.ts";
import type {
  Environment,
  MessageHandlers,
  PartitionFeature,
  PeerChannel,
} from "../partition/partition.ts";

type Peers = Pick<PeerChannel, "send" | "requests">;
/** What a pong reports about this node. */
type Report = () => { readonly deletedStreamCount: number; readonly unreachable: Float64Array };

/** Longer than a round trip, and than it takes to fence a leader that has stopped. */
const transferMsMin = 500;

export class LeaderProbes implements PartitionFeature {
  readonly messages: MessageHandlers = {
    ping: (from, ping) => {
      const wall = Math.floor(this.#env.ownWall);
      this.#peers.send(from, { ...ping, kind: "pong", ...this.#report(), wall });
    },
    pong: (from) => void this.#unreachable.delete(from),
  };
  readonly #env: Pick<Environment, "now" | "ownWall">;
  readonly #peers: Peers;
  readonly #report: Report;
  /** One function for each waiting response, which checks its leaders again. */
  readonly #waiting = new Set<() => void>();
  /** The functions that end the waits of each connection. */
  readonly #byConnection = new Map<number, Set<() => void>>();
  readonly #unreachable = new Set<NodeId>();

  constructor(env: Pick<Environment, "now" | "ownWall">, peers: Peers, report: Report) {
    this.#env = env;
    this.#peers = peers;
    this.#report = report;
  }

  /**
   * Calls `respond` once every leader has responded to a new ping or timed out. `leaders` returns those
   * that the response would name now, each with one of its partitions. A disconnect ends the wait.
   */
  confirm(connection: number, leaders: () => ReadonlyMap<NodeId, Slot>, respond: () => void): void {
    const pinged = new Set<NodeId>();
    const responded = new Set<NodeId>();
    const advance = (): void => {
      const isOverdue = this.#env.now - request.startedAt >= leaderPingMsMax;
      let isConfirmed = true;
      for (const [leader, slot] of leaders()) {
        if (request.delayMs(leader) >= transferMsMin) responded.add(leader);
        if (responded.has(leader)) continue;
        if (!pinged.has(leader)) {
          this.#peers.send(leader, { kind: "ping", slot, request: request.id });
          request.watch(leader);
        }
        pinged.add(leader);
        if (isOverdue) this.#unreachable.add(leader);
        if (!this.#unreachable.has(leader)) isConfirmed = false;
      }
      if (!isConfirmed) return;
      end();
      respond();
    };
    const ends = this.#byConnection.get(connection) ?? new Set();
    const end = (): void => {
      request.end();
      this.#waiting.delete(advance);
      if (ends.delete(end) && ends.size === 0) this.#byConnection.delete(connection);
    };
    this.#byConnection.set(connection, ends.add(end));
    const request = this.#peers.requests.open({
      responses: ["pong"],
      // A connection may have come up since the last tick.
      resendMs: 0,
      send: () => {
        // More pings would only wait behind the same bytes.
        if (request.delayMs() === 0) pinged.clear();
        advance();
      },
      onResponse: (from) => {
        responded.add(from);
        advance();
      },
    });
    this.#waiting.add(advance);
    request.send();
  }

  onConnectionClosed(connection: number): void {
    for (const end of this.#byConnection.get(connection) ?? []) end();
  }

  onMetadataChange(): void {
    for (const advance of this.#waiting) advance();
  }
}
