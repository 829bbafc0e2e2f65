// Removes a member of Pyralog's own client soon after its connection has closed (ADR 342). The kernel
// closes the connections of a process that dies, and a member that is alive connects again at once. A
// frozen or cut-off member closes nothing, and keeps its session timeout.
//
// This is soft state. After a failover, a member has no connection here until its next heartbeat.

import type { Deadlines } from "../../../base/deadlines.ts";
import { memberReconnectMs } from "../../../limits/limits.ts";
import type { ConsumerGroup, ConsumerMember, MemberTimer } from "./consumer_group.ts";

/** The other members heartbeat this often around a removal, so that they learn of it in time. */
const hurriedIntervalMs = 1000;
/** From the close until the removed member's partitions have settled. */
const hurryMs = 2 * memberReconnectMs;

export class MemberConnections {
  readonly #timers: Deadlines<MemberTimer>;
  /** The members whose latest heartbeat came on a connection that is still open, with their groups. */
  readonly #byConnection = new Map<number, Map<ConsumerMember, ConsumerGroup>>();

  constructor(timers: Deadlines<MemberTimer>) {
    this.#timers = timers;
  }

  onHeartbeat(group: ConsumerGroup, member: ConsumerMember, connection: number): void {
    if (member.connection === connection) return;
    this.forget(member);
    member.connection = connection;
    const members = this.#byConnection.get(connection) ?? new Map<ConsumerMember, ConsumerGroup>();
    this.#byConnection.set(connection, members.set(member, group));
  }

  onClosed(connection: number, now: number): void {
    for (const [member, group] of this.#byConnection.get(connection) ?? []) {
      member.connection = null;
      this.#timers.set(member.reconnectTimer, now + memberReconnectMs);
      group.hurriesUntil = now + hurryMs;
    }
    this.#byConnection.delete(connection);
  }

  forget(member: ConsumerMember): void {
    this.#timers.cancel(member.reconnectTimer);
    if (member.connection === null) return;
    const members = this.#byConnection.get(member.connection);
    members?.delete(member);
    if (members?.size === 0) this.#byConnection.delete(member.connection);
    member.connection = null;
  }
}

export function heartbeatIntervalOf(
  group: ConsumerGroup,
  configuredMs: number,
  now: number,
): number {
  return now < group.hurriesUntil ? Math.min(configuredMs, hurriedIntervalMs) : configuredMs;
}
