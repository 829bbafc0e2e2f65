// Keeps Metadata responses useful during a failover (ADR 22). librdkafka requests Metadata as soon
// as it loses a leader, often before this node has noticed. Two kinds of response cost it a second
// each:
//
// 1. One that names the failed leader. So a response waits until each leader that it names has
//    responded to a ping or has been replaced.
// 2. One that omits the failed leader from the broker list, which leaves the partition unassigned
//    in the client. So a fenced node stays listed for a while.
//
// A leader that times out is not waited for again until it responds.

import type { NodeId, Slot } from "../../base/ids.ts";
import { fencedNodeAdvertiseMs, leaderPingMsMax } from "../../base/limits.ts";

interface Question {
  /** The leaders that the response would name now, each with one of its partitions. */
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
  /** When each fenced node leaves the broker list. */
  readonly #namedUntil = new Map<NodeId, number>();

  constructor(ask: (leader: NodeId, slot: Slot, request: number) => void) {
    this.#ask = ask;
  }

  /** Calls `respond` once every leader has responded to a new ping or timed out. */
  confirm(leaders: Question["leaders"], now: number, answer: () => void): void {
    this.#request += 1;
    const until = now + leaderPingMsMax;
    const question = { leaders, answer, until, asked: new Set<NodeId>(), heard: new Set<NodeId>() };
    this.#questions.set(this.#request, question);
    this.#judge(this.#request, question);
  }

  heard(from: NodeId, request: number): void {
    this.#silent.delete(from);
    const question = this.#questions.get(request);
    if (question === undefined) return;
    question.heard.add(from);
    this.#judge(request, question);
  }

  changed(): void {
    for (const [request, question] of this.#questions) this.#judge(request, question);
  }

  nodeChanged(node: NodeId, isFenced: boolean, now: number): void {
    if (!isFenced) this.#namedUntil.delete(node);
    else if (!this.#namedUntil.has(node)) this.#namedUntil.set(node, now + fencedNodeAdvertiseMs);
  }

  /** Whether the node was fenced recently enough to stay in the broker list. */
  isNamed(node: NodeId, now: number): boolean {
    return now < (this.#namedUntil.get(node) ?? 0);
  }

  tick(now: number): void {
    for (const [request, question] of this.#questions) {
      for (const leader of question.until <= now ? question.leaders().keys() : [])
        if (!question.heard.has(leader)) this.#silent.add(leader);
      // Ping again: the connection may have come up since.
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
