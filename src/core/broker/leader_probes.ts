// What clients are told of leaders while a node goes. librdkafka asks for Metadata as soon as it loses a
// leader, often before this node has noticed, and two answers cost it a second each:
//
//   the old leader   it believes that, and asks again a second later. So an answer names only leaders
//                    that have been heard since the question came: it waits for a word of each, or for
//                    the metadata to name others.
//   a list of nodes without the old leader   it gives that one up while the partition moves away from
//                    it, and the partition belongs to nobody until it asks again. So a node stays in
//                    the list for a while after it was fenced.
//
// Who does not answer in time is not waited for until it is heard again.

import type { NodeId, Slot } from "../../base/ids.ts";
import { fencedNodeNamedMs, leaderWordMsMax } from "../../base/limits.ts";

interface Question {
  /** Leaders that the answer would name now, each with a partition that it leads. */
  readonly leaders: () => ReadonlyMap<NodeId, Slot>;
  readonly answer: () => void;
  readonly until: number;
  readonly asked: Set<NodeId>;
  readonly heard: Set<NodeId>;
}

export class LostLeaders {
  readonly #ask: (leader: NodeId, slot: Slot, request: number) => void;
  readonly #questions = new Map<number, Question>();
  #request = 0;
  readonly #silent = new Set<NodeId>();
  /** Fenced nodes, and until when they are named all the same. */
  readonly #namedUntil = new Map<NodeId, number>();

  constructor(ask: (leader: NodeId, slot: Slot, request: number) => void) {
    this.#ask = ask;
  }

  /** Runs `answer` when each leader has been heard since now, or has not for too long. */
  confirm(leaders: Question["leaders"], now: number, answer: () => void): void {
    this.#request += 1;
    const until = now + leaderWordMsMax;
    const question = { leaders, answer, until, asked: new Set<NodeId>(), heard: new Set<NodeId>() };
    this.#questions.set(this.#request, question);
    this.#judge(this.#request, question);
  }

  /** A leader has answered. */
  heard(from: NodeId, request: number): void {
    this.#silent.delete(from);
    const question = this.#questions.get(request);
    if (question === undefined) return;
    question.heard.add(from);
    this.#judge(request, question);
  }

  /** The metadata may name other leaders now. */
  changed(): void {
    for (const [request, question] of this.#questions) this.#judge(request, question);
  }

  /** The record of a node says so now. */
  nodeChanged(node: NodeId, isFenced: boolean, now: number): void {
    if (!isFenced) this.#namedUntil.delete(node);
    else if (!this.#namedUntil.has(node)) this.#namedUntil.set(node, now + fencedNodeNamedMs);
  }

  /** True for a node that was fenced a moment ago. */
  isNamed(node: NodeId, now: number): boolean {
    return now < (this.#namedUntil.get(node) ?? 0);
  }

  tick(now: number): void {
    for (const [request, question] of this.#questions) {
      for (const leader of question.until <= now ? question.leaders().keys() : [])
        if (!question.heard.has(leader)) this.#silent.add(leader);
      // Whoever was not connected a moment ago may be now.
      question.asked.clear();
      this.#judge(request, question);
    }
  }

  #judge(request: number, question: Question): void {
    let isCertain = true;
    for (const [leader, slot] of question.leaders()) {
      if (question.heard.has(leader)) continue;
      if (!question.asked.has(leader)) this.#ask(leader, slot, request);
      question.asked.add(leader);
      if (!this.#silent.has(leader)) isCertain = false;
    }
    if (!isCertain) return;
    this.#questions.delete(request);
    question.answer();
  }
}
