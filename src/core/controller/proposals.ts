// Tracks commands in flight: queued, forwarded to the controller, or planned by this node and
// awaiting commit.
//
// Invariants: a proposal is planned at most once; its outcome is delivered only after the metadata
// that it depends on is applied locally; an unknown outcome is reported as a retriable error.

import { assert } from "../../base/assert.ts";
import type { Command, Outcome } from "../../contracts/host/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { NodeId } from "../../base/ids.ts";
import type { PeerWait } from "../../base/link_progress.ts";
import { proposalsMax, proposalWaitMs } from "../../limits/limits.ts";
import type { Index, Term } from "../raft/raft.ts";

/** Identifies the recipient of an outcome. A null `node` is this node. */
export interface Proposer {
  readonly node: NodeId | null;
  readonly bootId: number;
  readonly request: number;
  /** Logs a command of the controller itself. A controller that is cut off commits nothing. */
  readonly onCommitted?: () => void;
}

/** The `request` of a command that the controller proposes itself. Its outcome is dropped. */
export const internalRequest = -1;

export interface Proposal extends Proposer {
  readonly command: Command;
  readonly deadline: number;
  /** The size of its entry when it was last planned. */
  entryBytes?: number;
}

/** The outcome is valid if the entry that is applied at `index` has this term. */
interface Planned {
  readonly proposer: Proposer;
  readonly outcome: Outcome;
  readonly index: Index;
  readonly term: Term;
}

/** A response is held until its entry has been applied locally. */
interface Forwarded {
  readonly proposal: Proposal;
  readonly leader: NodeId;
  deadline: number;
  /** Follows the command to the current controller, and postpones `deadline` (ADR 360). */
  wait: PeerWait | null;
  response: { readonly outcome: Outcome; readonly index: Index } | null;
}

/** A former controller that is reachable returns a proposal at once. One that is cut off never does. */
const formerControllerWaitMs = 250;

/** A null outcome means that this node is not the controller. */
export type Respond = (proposer: Proposer, outcome: Outcome | null, index: Index) => void;

export class Proposals {
  readonly waiting: Proposal[] = [];
  #planned: Planned[] = [];
  readonly #forwarded = new Map<number, Forwarded>();
  /** The nodes that have sent no frame since their connection to this node closed. */
  readonly #reconnecting = new Set<NodeId>();
  readonly #respond: Respond;

  constructor(respond: Respond) {
    this.#respond = respond;
  }

  get isIdle(): boolean {
    return this.waiting.length === 0 && this.#planned.length === 0 && this.#forwarded.size === 0;
  }

  add(proposer: Proposer, command: Command, now: number): void {
    if (this.waiting.length + this.#forwarded.size >= proposalsMax)
      return this.#respond(
        proposer,
        timedOut("too many metadata changes are pending; retry later"),
        0,
      );
    this.waiting.push({ ...proposer, command, deadline: now + proposalWaitMs });
  }

  /**
   * `controller` is the current one, as far as this node knows. A starved node cannot apply the entry
   * that a response waits for, so it lets the client retry on another node.
   */
  expire(now: number, controller: NodeId | null, isStarved: boolean): void {
    let expired = 0;
    while ((this.waiting[expired]?.deadline ?? Number.POSITIVE_INFINITY) <= now) expired += 1;
    for (const proposal of this.waiting.splice(0, expired))
      this.#respond(
        proposal,
        timedOut(
          "timed out waiting for the controller; check that a majority of voters is running and has disk space",
        ),
        0,
      );
    for (const [request, forwarded] of this.#forwarded) {
      if (controller !== null && controller !== forwarded.leader && forwarded.response === null) {
        forwarded.deadline = Math.min(forwarded.deadline, now + formerControllerWaitMs);
        forwarded.wait = null;
      }
      const isBlocked = isStarved && forwarded.response !== null;
      if (forwarded.deadline + (forwarded.wait?.delayMs() ?? 0) > now && !isBlocked) continue;
      this.#forwarded.delete(request);
      this.#respond(forwarded.proposal, timedOut(isBlocked ? stalledDisk : unknownOutcome), 0);
    }
  }

  /** A large frame from the controller has been arriving for `ms`. A response or its entry may be behind it. */
  postpone(controller: NodeId, ms: number): void {
    for (const forwarded of this.#forwarded.values())
      if (forwarded.leader === controller) forwarded.deadline += ms;
  }

  addPlanned(proposer: Proposer, outcome: Outcome, index: Index, term: Term, applied: Index): void {
    if (index <= applied) return this.#respond(proposer, outcome, index);
    this.#planned.push({ proposer, outcome, index, term });
  }

  /** Delivers the outcomes that were waiting for the entry at `index`. */
  onApplied(index: Index, term: Term): void {
    let count = 0;
    for (const each of this.#planned) {
      if (each.index > index) break;
      count += 1;
      assert(each.index === index, "every entry is applied");
      this.#respond(
        each.proposer,
        each.term === term ? each.outcome : timedOut(unknownOutcome),
        index,
      );
    }
    if (count > 0) this.#planned.splice(0, count);
    for (const [request, { proposal, response }] of this.#forwarded) {
      if (response === null || response.index > index) continue;
      this.#forwarded.delete(request);
      this.#respond(proposal, response.outcome, index);
    }
  }

  /** Called on losing leadership. The next controller may or may not commit the planned entries. */
  abandon(): void {
    const planned = this.#planned;
    this.#planned = [];
    for (const { proposer } of planned) this.#respond(proposer, timedOut(unknownOutcome), 0);
  }

  /** Forwards local proposals to the controller, and returns other nodes' proposals to them. */
  forward(leader: NodeId | null, send: (to: NodeId, proposal: Proposal) => PeerWait | null): void {
    const unsent: Proposal[] = [];
    for (const proposal of this.waiting.splice(0)) {
      // The next controller makes its own decisions.
      if (proposal.request === internalRequest) continue;
      if (proposal.node !== null) this.#respond(proposal, null, 0);
      else if (leader !== null)
        this.#forwarded.set(proposal.request, {
          proposal,
          leader,
          deadline: proposal.deadline,
          wait: send(leader, proposal),
          response: null,
        });
      else unsent.push(proposal);
    }
    this.waiting.push(...unsent);
  }

  /**
   * A null outcome means that the recipient was not the controller, so the proposal is requeued.
   */
  onResponse(request: number, outcome: Outcome | null, index: Index, applied: Index): void {
    const forwarded = this.#forwarded.get(request);
    if (forwarded === undefined || forwarded.response !== null) return;
    if (outcome !== null && index > applied) {
      forwarded.response = { outcome, index };
      return;
    }
    this.#forwarded.delete(request);
    if (outcome === null) this.waiting.push(forwarded.proposal);
    else this.#respond(forwarded.proposal, outcome, index);
  }

  onInboundClosed(node: NodeId): void {
    this.#reconnecting.add(node);
    this.onDisconnect(node);
  }

  /** Call after handling a frame. Its sender has dropped its responses while it was reconnecting. */
  onFrame(from: NodeId): void {
    if (this.#reconnecting.delete(from)) this.onDisconnect(from);
  }

  /** Fails the proposals that were forwarded to a disconnected node and have no response. */
  onDisconnect(node: NodeId): void {
    for (const [request, { proposal, leader, response }] of this.#forwarded) {
      if (leader !== node || response !== null) continue;
      this.#forwarded.delete(request);
      this.#respond(proposal, timedOut(unknownOutcome), 0);
    }
  }
}

const unknownOutcome =
  "the controller changed or did not respond; the command may have been applied";
const stalledDisk =
  "the controller has processed the command, but this node's disk does not respond; retry on another node";

export function timedOut(message: string): Outcome {
  return { kind: "rejected", result: { code: ErrorCode.REQUEST_TIMED_OUT, message } };
}

export const internalProposer: Proposer = { node: null, bootId: 0, request: internalRequest };

export const duplicateNode: Outcome = {
  kind: "register",
  result: {
    code: ErrorCode.DUPLICATE_BROKER_REGISTRATION,
    message: "another node with this server.node_id is running; node IDs must be unique",
  },
};

export const unknownCommand: Outcome = {
  kind: "rejected",
  result: {
    code: ErrorCode.UNSUPPORTED_VERSION,
    message: "the controller runs a version that does not support this command",
  },
};
