// Commands on their way: those that wait for the leader of the metadata, those that it was asked, and
// those that this node, as the leader, has planned and not answered yet.
//
// Invariants: a command is planned at most once for each time that it was proposed; an outcome comes
// when everything that it rests on is applied here; whoever cannot know what became of his command is
// told so, with a retriable code.

import { assert } from "../../base/assert.ts";
import type { Command, Outcome } from "../../base/commands.ts";
import { ErrorCode } from "../../base/error_code.ts";
import type { NodeId } from "../../base/ids.ts";
import { proposalsMax, proposalWaitMs } from "../../base/limits.ts";
import type { Index, Term } from "../raft/raft.ts";

/** Who wants to know. `node` null: this one. */
export interface Asker {
  readonly node: NodeId | null;
  readonly life: number;
  readonly request: number;
}

/** `request` of what the leader proposes by itself: nobody waits for it. */
export const ownRequest = -1;

export interface Proposal extends Asker {
  readonly command: Command;
  readonly deadline: number;
}

/** Planned: the outcome holds when the entry at `index` is applied, if that is of this term. */
interface Planned {
  readonly asker: Asker;
  readonly outcome: Outcome;
  readonly index: Index;
  readonly term: Term;
}

/** Asked of another node. With an outcome: answered, and not applied here yet. */
interface Asked {
  readonly proposal: Proposal;
  readonly leader: NodeId;
  answer: { readonly outcome: Outcome; readonly index: Index } | null;
}

/** Null: ask the leader, which this node is not. */
export type Tell = (asker: Asker, outcome: Outcome | null, index: Index) => void;

export class Proposals {
  readonly waiting: Proposal[] = [];
  #planned: Planned[] = [];
  readonly #asked = new Map<number, Asked>();
  readonly #tell: Tell;

  constructor(tell: Tell) {
    this.#tell = tell;
  }

  get idle(): boolean {
    return this.waiting.length === 0 && this.#planned.length === 0 && this.#asked.size === 0;
  }

  /** Nothing that was planned waits for its entry. */
  get settled(): boolean {
    return this.#planned.length === 0;
  }

  add(asker: Asker, command: Command, now: number): void {
    if (this.waiting.length + this.#asked.size >= proposalsMax)
      return this.#tell(asker, late("too many proposals wait"), 0);
    this.waiting.push({ ...asker, command, deadline: now + proposalWaitMs });
  }

  expire(now: number): void {
    let expired = 0;
    while ((this.waiting[expired]?.deadline ?? Number.POSITIVE_INFINITY) <= now) expired += 1;
    for (const proposal of this.waiting.splice(0, expired))
      this.#tell(proposal, late("the metadata log takes nothing"), 0);
    for (const [request, { proposal }] of this.#asked) {
      if (proposal.deadline > now) continue;
      this.#asked.delete(request);
      this.#tell(proposal, late(unknown), 0);
    }
  }

  planned(asker: Asker, outcome: Outcome, index: Index, term: Term, applied: Index): void {
    if (index <= applied) return this.#tell(asker, outcome, index);
    this.#planned.push({ asker, outcome, index, term });
  }

  /** The entry at `index` is applied here. */
  applied(index: Index, term: Term): void {
    let count = 0;
    for (const each of this.#planned) {
      if (each.index > index) break;
      count += 1;
      assert(each.index === index, "every entry is applied");
      this.#tell(each.asker, each.term === term ? each.outcome : late(unknown), index);
    }
    if (count > 0) this.#planned.splice(0, count);
    for (const [request, { proposal, answer }] of this.#asked) {
      if (answer === null || answer.index > index) continue;
      this.#asked.delete(request);
      this.#tell(proposal, answer.outcome, index);
    }
  }

  /** This node does not lead any more: what it has planned may be committed by the next, or not. */
  abandon(): void {
    const planned = this.#planned;
    this.#planned = [];
    for (const { asker } of planned) this.#tell(asker, late(unknown), 0);
  }

  /** Hands what waits to the leader; what others have asked goes back to them. */
  ask(leader: NodeId | null, say: (proposal: Proposal) => boolean): void {
    const kept: Proposal[] = [];
    for (const proposal of this.waiting.splice(0)) {
      // The next leader finds out by itself.
      if (proposal.request === ownRequest) continue;
      if (proposal.node !== null) this.#tell(proposal, null, 0);
      else if (leader !== null && say(proposal))
        this.#asked.set(proposal.request, { proposal, leader, answer: null });
      else kept.push(proposal);
    }
    this.waiting.push(...kept);
  }

  /** `outcome` null: it was not the leader, and did nothing. */
  answered(request: number, outcome: Outcome | null, index: Index, applied: Index): void {
    const asked = this.#asked.get(request);
    if (asked === undefined || asked.answer !== null) return;
    if (outcome !== null && index > applied) {
      asked.answer = { outcome, index };
      return;
    }
    this.#asked.delete(request);
    if (outcome === null) this.waiting.push(asked.proposal);
    else this.#tell(asked.proposal, outcome, index);
  }

  /** The connection to a node is gone, and with it perhaps what it was asked. */
  lost(node: NodeId): void {
    for (const [request, { proposal, leader, answer }] of this.#asked) {
      if (leader !== node || answer !== null) continue;
      this.#asked.delete(request);
      this.#tell(proposal, late(unknown), 0);
    }
  }
}

const unknown = "the leader of the metadata changed; the command may have been carried out";

/** Retriable. */
export function late(message: string): Outcome {
  return { kind: "refused", verdict: { code: ErrorCode.REQUEST_TIMED_OUT, message } };
}
