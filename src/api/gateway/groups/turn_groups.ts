// Groups the calls of one turn of the event loop that can share a request to the broker (ADR 310).

import { elementAt } from "../../../base/arrays.ts";
import type { Gateway } from "../gateway.ts";
import { Session } from "../session.ts";

export interface Member {
  readonly session: Session;
  /** Equal for the calls whose requests can be merged, provided that their callers are alike. */
  readonly key: string;
}

/** Each member handles the whole response, so this bounds the work of one. */
const membersMax = 64;

export class TurnGroups<M extends Member> {
  readonly #pending = new Map<Gateway, M[]>();
  readonly #send: (members: readonly M[]) => Promise<void>;

  /** `send` gets the members in arrival order, and must not reject. */
  constructor(send: (members: readonly M[]) => Promise<void>) {
    this.#send = send;
  }

  add(member: M): void {
    const { gateway } = member.session;
    const pending = this.#pending.getOrInsertComputed(gateway, () => []);
    if (pending.push(member) === 1)
      void gateway.endOfTurn.then(() => this.#flush(gateway, pending));
  }

  #flush(gateway: Gateway, pending: readonly M[]): void {
    this.#pending.delete(gateway);
    if (pending.length === 1) return void this.#send(pending);
    for (const members of Map.groupBy(pending, groupOf).values())
      this.sendInGroups(members, membersMax);
  }

  /** Sends members of one group now, `size` of them in each request. */
  sendInGroups(members: readonly M[], size: number): void {
    for (let i = 0; i < members.length; i += size) void this.#send(members.slice(i, i + size));
  }
}

/** Equal for the members that the core authorizes, charges and traces alike. */
function groupOf({ session: { gateway, caller, owner }, key }: Member): string {
  const { principal, clientAddress, traceparent } = caller;
  const hosts = gateway.authorizer.acls.rangesOf(clientAddress)?.join() ?? clientAddress;
  return `${hosts} ${principal.length} ${principal} ${owner.length} ${owner} ${key.length} ${key} ${traceparent}`;
}

/**
 * Returns a session for the members' common request, which does not end with any one of theirs. It is
 * logged in while `some` or `every` member is.
 */
export function commonSession(members: readonly Member[], rule: "some" | "every"): Session {
  const first = elementAt(members, 0).session;
  if (members.length === 1) return first;
  const { gateway, caller, identity, owner } = first;
  const isValid = (): boolean => members[rule](({ session }) => session.identity.isValid());
  const common = new Session(gateway, caller, { ...identity, isValid }, owner);
  common.caller = { ...caller, identity: common.identity };
  common.release();
  return common;
}
