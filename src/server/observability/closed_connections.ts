// Logs why the node closed or rejected a connection, because its client sees only that it has ended.
// Each reason gets one warning at once, and then at most one per interval, with a count.

import type { Fields, Log } from "./log.ts";

const intervalMs = 10_000;

/** These need no action, and are logged at the debug level. */
const routineReasons = new Set([
  "idle",
  "http stream idle",
  "shutting down",
  "injected failure",
  "socket error: ECONNRESET",
  "socket error: EPIPE",
]);

const checkSecurity = "check that the client's security settings match those of the listener";
const addMemory =
  'see "pyralog health --memory", use smaller batches, or raise server.memory_limit';
const remedies = new Map([
  ["too many connections", "close unused ones, or raise max.connections or max.connections.per.ip"],
  [
    "too many unauthenticated connections",
    "clients can reconnect; if this lasts, block the address, or raise server.memory_limit and the open file limit",
  ],
  ["too many streams", "close unused streams, or raise server.memory_limit"],
  ["connection rate exceeded", "reuse connections, or raise the connection_creation_rate quota"],
  ["producer_byte_rate exceeded", "make the client respect throttling, or raise its quota"],
  ["login memory exhausted", "clients can reconnect; if this lasts, raise server.memory_limit"],
  ["response memory exhausted", addMemory],
  ["request not sent in time", "find out why the client has stopped in the middle of a request"],
  ["response not read in time", "find out why the client has stopped reading"],
  ["request not sent in time", "find out why the client has stopped in the middle of a request"],
  ["request larger than the limit", "send smaller requests, or see the event request-too-large"],
  ["response larger than the limit", "request less at once, or raise server.memory_limit"],
  ["session expired", "log in again, with a user, token or certificate that is still valid"],
  ["authentication failed", "check the client's credentials; the audit log has the user"],
  ["unsupported SASL mechanism", checkSecurity],
  ["SASL handshake timed out", checkSecurity],
  ["login timed out", checkSecurity],
  ["TLS handshake timed out", checkSecurity],
  ["TLS handshake failed", checkSecurity],
  ["TLS handshake on a plaintext listener", checkSecurity],
  ["TLS handshake too large", "use a smaller certificate chain"],
  ["this node is cut off from the cluster", 'check the network, and see "pyralog cluster"'],
]);
const defaultRemedy =
  "check that the client uses this listener's protocol and security settings, and stays within the known limits";

export interface CloseDetails {
  /** The principal or address that the connection was charged to. */
  readonly owner?: string | undefined;
  /** Replaces the usual remedy for the reason. */
  readonly remedy?: string | undefined;
  /** The request that caused it. */
  readonly request?: { api: string; apiVersion: number; clientId: string } | undefined;
}

/** The connections with one reason since its last warning. The fields describe the last of them. */
interface Interval {
  readonly endsAt: number;
  count: number;
  fields: Fields;
}

export class ClosedConnections {
  readonly #log: Log;
  /** By reason. */
  readonly #intervals = new Map<string, Interval>();

  constructor(log: Log) {
    this.#log = log;
  }

  /** `reason` must come from a fixed set. `now` is in monotonic ms. */
  record(now: number, reason: string, peer: string, details: CloseDetails = {}): void {
    if (routineReasons.has(reason)) return this.#log.debug("connection-closed", { reason, peer });
    const { owner = peer, remedy = remedies.get(reason) ?? defaultRemedy } = details;
    const fields = { reason, peer, owner, ...details.request, remedy };
    const interval = this.#intervals.get(reason);
    if (interval === undefined) return this.#warn(now, reason, 1, fields);
    interval.count += 1;
    interval.fields = fields;
  }

  /** Call about once a second. */
  sweep(now: number): void {
    for (const [reason, { endsAt, count, fields }] of this.#intervals) {
      if (now < endsAt) continue;
      if (count === 0) this.#intervals.delete(reason);
      else this.#warn(now, reason, count, fields);
    }
  }

  #warn(now: number, reason: string, count: number, fields: Fields): void {
    this.#log.warn("connection-closed", { count, ...fields });
    this.#intervals.set(reason, { endsAt: now + intervalMs, count: 0, fields });
  }
}
