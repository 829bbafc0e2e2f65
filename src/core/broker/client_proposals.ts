// Proposes the metadata changes that clients request. A proposal keeps its request even after a
// disconnect, so its owner is charged one slot and the request's memory until the outcome arrives.

import { Budget } from "../../base/budget.ts";
import { ErrorCode } from "../../base/error_code.ts";
import { auditBacklogBytesMax, proposalsMax, requestElementBytes } from "../../base/limits.ts";
import type { Command, Outcome, OutcomeOf } from "../../contracts/host/commands.ts";
import { ownerOf } from "../../contracts/host/memory_plan.ts";
import type { Call } from "../../contracts/host/node_contract.ts";
import type { Environment } from "../partition/partition.ts";

const throttled: Outcome = {
  kind: "rejected",
  result: {
    code: ErrorCode.THROTTLING_QUOTA_EXCEEDED,
    message: "this user has too many pending metadata changes; retry when they have completed",
  },
};

export class ClientProposals {
  readonly #env: Environment;
  readonly #slots: Budget;
  /** The size of the pending requests, whose changes the audit log will have to record. */
  readonly #pending = new Budget(Infinity);

  constructor(env: Environment) {
    this.#env = env;
    this.#slots = new Budget(0, env.budgets.requests.isPrivileged);
  }

  /** Over the owner's share, `done` runs at once with THROTTLING_QUOTA_EXCEEDED. */
  propose<C extends Command>(call: Call, command: C, done: (outcome: OutcomeOf<C>) => void): void {
    const { budgets, image } = this.#env;
    const slots = this.#slots;
    // The controller has one queue for all nodes. One part of it stays free for their own commands.
    slots.capacity = proposalsMax / ([...image.nodes()].length + 1);
    const owner = ownerOf(call);
    const bytes = bytesOf([call.clientId, call.request], new Set());
    // The request alone may fill its owner's share, and must still be able to complete.
    const fits = slots.heldBy(owner) === 0 || budgets.requests.canCharge(owner, bytes);
    const backlog = this.#pending.heldBy(owner) + this.#env.effects.auditBacklogOf(call);
    if (!fits || backlog > auditBacklogBytesMax || !slots.canCharge(owner, 1))
      return done(throttled as OutcomeOf<C>); // proof: any command can be rejected
    slots.charge(owner, 1);
    this.#pending.charge(owner, bytes);
    budgets.requests.charge(owner, bytes);
    this.#env.propose(command, (outcome) => {
      slots.charge(owner, -1);
      this.#pending.charge(owner, -bytes);
      budgets.requests.charge(owner, -bytes);
      done(outcome);
    });
  }
}

/** Estimates the memory of a decoded value. A view keeps its whole buffer alive. */
function bytesOf(value: unknown, buffers: Set<ArrayBufferLike>): number {
  if (typeof value === "string") return value.length;
  if (typeof value !== "object" || value === null) return 8;
  if (value instanceof Uint8Array) {
    if (buffers.has(value.buffer)) return 0;
    buffers.add(value.buffer);
    return value.buffer.byteLength;
  }
  let bytes = Array.isArray(value) ? 8 * value.length : requestElementBytes;
  for (const field of Object.values(value)) bytes += bytesOf(field, buffers);
  return bytes;
}
