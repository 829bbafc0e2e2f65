// Gets requests off a node that has stopped responding, long before they time out. While a
// response is overdue, the client requests the leaders and coordinators from another node. If the
// cluster has replaced the node, the client closes the connection, and each request is retried as after
// any disconnect. A node that keeps its roles is only slow, and nothing is sent to it twice.
//
// A node that loses power closes no connections, so without these checks a request would wait for
// its timeout. A shorter timeout would resend requests to nodes that are only slow. The timeout
// still applies if the cluster has no controller, or if only this client is cut off from the node.

import { activeNow } from "./clock.ts";
import type { Connection } from "./connection.ts";

/**
 * Why a connection goes to its node. "node" is for requests to any node, or to one chosen by ID. "locks"
 * is for a queue worker, whose connection stays while its node is alive: closing it because one partition
 * has moved would release the running jobs of the others.
 */
export type Role = "leader" | "coordinator" | "node" | "locks";

export interface FailoverHost {
  connections(): Iterable<{ readonly connection: Connection; readonly role: Role }>;
  /** The advertised addresses, or the bootstrap addresses before the first Metadata response. */
  addresses(): readonly string[];
  /**
   * Requests from the node at `address` what has become of the roles of `suspects`, and calls
   * `recordLoss` for each change. Returns the addresses of the live nodes, or null without a controller.
   */
  lookUpRoles(address: string, suspects: ReadonlySet<string>): Promise<readonly string[] | null>;
}

/** The time between two checks is a quarter of the wait so far, within these bounds. */
const intervalMsMin = 400;
const intervalMsMax = 2000;

export class Failover {
  readonly #host: FailoverHost;
  /** By role and address: when the client last saw such a role move away. Monotonic ms. */
  readonly #lostAt = new Map<string, number>();
  /** When the client last saw any node leave the cluster's list. */
  #nodeLeftAt = -Infinity;
  /** The addresses with a check in flight. That node may have failed too, so the next check skips it. */
  readonly #checking = new Set<string>();
  #checkedAt = -Infinity;
  #checkCount = 0;

  constructor(host: FailoverHost) {
    this.#host = host;
  }

  recordLoss(role: Role, address: string): void {
    if (role === "node") this.#nodeLeftAt = activeNow();
    else this.#lostAt.set(`${role} ${address}`, activeNow());
  }

  /** Call it repeatedly while `overdue` is overdue. */
  check(overdue: Connection): void {
    const now = activeNow();
    const intervalMs = Math.max(intervalMsMin, (now - overdue.waitingSince) / 4);
    if (now - this.#checkedAt < Math.min(intervalMs, intervalMsMax)) return;
    const suspects = new Set(this.#overdue().map(({ connection }) => connection.address));
    const others = this.#host
      .addresses()
      .filter((address) => address !== overdue.address && !this.#checking.has(address));
    const responsive = others.filter((address) => !suspects.has(address));
    // The surviving nodes may be late too, because they are waiting for the failed one.
    const candidates = responsive.length > 0 ? responsive : others;
    const address = candidates[this.#checkCount % candidates.length];
    if (address === undefined) return;
    this.#checkedAt = now;
    this.#checkCount += 1;
    this.#checking.add(address);
    this.#host
      .lookUpRoles(address, suspects)
      .finally(() => this.#checking.delete(address))
      .then(
        (live) => live !== null && this.#closeReplaced(live),
        // The next check tries another node, and the overdue request still has its own timeout.
        () => {},
      );
  }

  #overdue() {
    return [...this.#host.connections()].filter(({ connection }) => connection.isOverdue);
  }

  #closeReplaced(live: readonly string[]): void {
    for (const { connection, role } of this.#overdue()) {
      const { address, waitingSince, receivedAt } = connection;
      if (live.includes(address)) {
        const lostAt = this.#lostAt.get(`${role} ${address}`) ?? -Infinity;
        if (lostAt >= waitingSince) connection.abandon();
        continue;
      }
      // A bootstrap address can be an alias of a live node, unless it has never responded.
      if (role === "node" && receivedAt > this.#nodeLeftAt) continue;
      for (const each of this.#host.connections())
        if (each.connection.address === address) each.connection.abandon();
    }
  }
}
