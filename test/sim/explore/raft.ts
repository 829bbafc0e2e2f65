// Exhaustive state exploration of election and log replication on three production Raft members.
//
//   bun test/sim/explore/raft.ts [--timeouts N] [--proposals N] [--crashes N]
//
// Without options, it explores each of `defaultBounds`. A member's step depends only on its state and
// input, and is memoized.

import { parseArgs } from "node:util";
import { elementAt } from "../../../src/base/arrays.ts";
import type { Entry, Message } from "../../../src/core/raft/raft.ts";
import { fail } from "../violation.ts";
import { firstText, ids, type NodeInput, type NodeView, stepOf, viewOf } from "./raft_node.ts";
import { Interner, search, type SearchState } from "./search.ts";

/** For all members together. */
type Bounds = Readonly<Record<"timeouts" | "proposals" | "crashes", number>>;

export const defaultBounds: readonly Bounds[] = [
  { timeouts: 1, proposals: 1, crashes: 1 },
  { timeouts: 2, proposals: 1, crashes: 0 },
];

/** Members and the history are interned. */
interface State extends SearchState {
  readonly members: readonly number[];
  readonly history: number;
  readonly left: Bounds;
  readonly parent: State | null;
  /** The member and the input that led here. */
  readonly index: number;
  readonly input: NodeInput | null;
}

interface Member extends NodeView {
  readonly text: string;
  /** The messages that it will always ignore, among the first `checkedCount`. */
  obsolete: bigint;
  checkedCount: number;
  /** With a slow disk, and with one that syncs at once. */
  readonly steps: readonly [Map<NodeInput, Step>, Map<NodeInput, Step>];
}

interface Step {
  readonly member: number;
  readonly sent: bigint;
  readonly applied: readonly Entry[];
}

/** The terms that had a leader, and each committed entry with the term that committed it. */
interface History {
  readonly terms: readonly number[];
  readonly committed: readonly { readonly entry: Entry; readonly by: number }[];
}

type Delivery = Extract<NodeInput, { kind: "deliver" }>;

const sync = { kind: "sync" } as const;
const timeout = { kind: "timeout" } as const;
const crash = { kind: "crash" } as const;

export class Explorer {
  readonly #bounds: Bounds;
  readonly #proposals: readonly NodeInput[];
  readonly #members = new Interner<Member>();
  readonly #deliveries = new Interner<Delivery>();
  readonly #histories = new Interner<History>();

  constructor(bounds: Bounds) {
    this.#bounds = bounds;
    this.#proposals = Array.from({ length: bounds.proposals }, (_, payload) => ({
      kind: "propose",
      payload,
    }));
  }

  /** `leaders` and `committed` are the most elections won and entries committed in one history. */
  run() {
    const members = ids.map((id) => this.#intern(firstText(id)));
    const history = this.#histories.idOf("", () => ({ terms: [], committed: [] }));
    const first = {
      members,
      history,
      left: this.#bounds,
      sent: 0n,
      parent: null,
      index: 0,
      input: null,
    };
    const counts = search<State>(first, { keyOf, traceOf, expand: (state) => this.#expand(state) });
    const { values } = this.#histories;
    const leaders = Math.max(...values.map(({ terms }) => terms.length));
    const committed = Math.max(...values.map((each) => each.committed.length));
    return { ...counts, nodeStates: this.#members.values.length, leaders, committed };
  }

  #intern(text: string): number {
    return this.#members.idOf(text, () => ({
      ...viewOf(text),
      text,
      steps: [new Map(), new Map()],
      obsolete: 0n,
      checkedCount: 0,
    }));
  }

  #expand(state: State): State[] {
    const { left } = state;
    const members = state.members.map((id) => this.#members.at(id));
    checkLogs(elementAt(members, state.index), members);
    const next: State[] = [];
    const add = (index: number, input: NodeInput, budget = left): void => {
      const after = this.#after(state, index, input, budget);
      if (after !== null) next.push(after);
    };
    for (const each of this.#deliveries.listOf(state.sent)) {
      add(ids.indexOf(each.message.to), each);
      // A step that only sends messages disables nothing, so it can go first.
      if (next.at(-1)?.members === state.members) return next.slice(-1);
    }
    // The members are interchangeable in the first state.
    for (const [index, member] of members
      .slice(0, state.parent === null ? 1 : undefined)
      .entries()) {
      if (member.unsynced) add(index, sync);
      if (!member.isLeader && left.timeouts > 0)
        add(index, timeout, { ...left, timeouts: left.timeouts - 1 });
      if (member.isLeader && left.proposals > 0)
        add(index, elementAt(this.#proposals, left.proposals - 1), {
          ...left,
          proposals: left.proposals - 1,
        });
      if (left.crashes > 0) add(index, crash, { ...left, crashes: left.crashes - 1 });
    }
    return next;
  }

  /** Returns null if the input has no effect. */
  #after(state: State, index: number, input: NodeInput, left: Bounds): State | null {
    const id = elementAt(state.members, index);
    const before = this.#members.at(id);
    const step = this.#stepOf(before, input, left.crashes === 0);
    const all = step.sent === 0n ? state.sent : state.sent | step.sent;
    if (step.member === id && all === state.sent) return null;
    const members = step.member === id ? state.members : state.members.with(index, step.member);
    const sent = this.#withoutObsolete(all, members);
    if (step.member === id && sent === state.sent) return null;
    const history = this.#updateHistory(state.history, before, step);
    return { members, history, left, sent, parent: state, index, input };
  }

  #stepOf(member: Member, input: NodeInput, autoSync: boolean): Step {
    const steps = member.steps[autoSync ? 1 : 0];
    let step = steps.get(input);
    if (step === undefined) {
      const { node, sent, applied } = stepOf(member.text, input, autoSync);
      const bits = this.#deliveries.bitsOf(sent.map((message) => ({ kind: "deliver", message })));
      steps.set(input, (step = { member: this.#intern(node), sent: bits, applied }));
    }
    return step;
  }

  #withoutObsolete(sent: bigint, members: readonly number[]): bigint {
    const { values } = this.#deliveries;
    return members.reduce((bits, id, index) => {
      const member = this.#members.at(id);
      for (; member.checkedCount < values.length; member.checkedCount += 1) {
        const { message } = elementAt(values, member.checkedCount);
        if (message.to === ids[index] && isObsolete(message, member.durableTerm))
          member.obsolete |= 1n << BigInt(member.checkedCount);
      }
      return member.obsolete === 0n ? bits : bits ^ (bits & member.obsolete);
    }, sent);
  }

  /** Checks election safety, leader completeness and state machine safety. */
  #updateHistory(id: number, before: NodeView, { member, applied }: Step): number {
    const { isLeader, term, log } = this.#members.at(member);
    const isElected = isLeader && !(before.isLeader && before.term === term);
    if (!isElected && applied.length === 0) return id;
    const known = this.#histories.at(id);
    let { terms, committed } = known;
    if (isElected) {
      if (terms.includes(term)) fail(`election safety: two leaders in term ${term}`);
      terms = [...terms, term].sort((a, b) => a - b);
      for (const { entry, by } of committed)
        if (by < term && log[entry.index - 1] !== entry.term)
          fail(`leader completeness: entry ${entry.index} is missing`);
    }
    for (const entry of applied) {
      const existing = committed[entry.index - 1];
      if (existing === undefined) committed = [...committed, { entry, by: term }];
      else if (!Bun.deepEquals(existing.entry, entry))
        fail(`state machine safety: entry ${entry.index}`);
    }
    if (!isElected && committed === known.committed) return id;
    return this.#histories.idOf(JSON.stringify([terms, committed]), () => ({ terms, committed }));
  }
}

/** Whether the receiver's durable term guarantees that it will ignore the message. */
function isObsolete(message: Message, durableTerm: number): boolean {
  if (message.term >= durableTerm) return false;
  return message.kind !== "vote-request" && (message.kind !== "vote-reply" || !message.pre);
}

/** Checks log matching, and that committed entries are durable on a majority. */
function checkLogs({ isLeader, term, commit, log }: NodeView, members: readonly NodeView[]): void {
  if (isLeader && commit > 0) {
    const { length } = members.filter(({ durable }) => durable[commit - 1] === log[commit - 1]);
    // Followers may have moved on to a newer leader, whose log must then contain the entry.
    const isInNewer = members.some(
      (each) => each.term > term && each.log[commit - 1] === log[commit - 1],
    );
    if (length * 2 <= members.length && !isInNewer)
      fail(`entry ${commit} is committed and durable on ${length}`);
  }
  for (const other of members) {
    const last = log.findLastIndex((each, at) => each === other.log[at]);
    for (let at = 0; at < last; at += 1)
      if (log[at] !== other.log[at]) fail(`log matching: entry ${at + 1}`);
  }
}

function keyOf({ members, history, left }: State): string {
  return `${members.join()} ${history} ${left.timeouts} ${left.proposals} ${left.crashes}`;
}

function traceOf({ parent, index, input }: State): string {
  if (parent === null) return "";
  const argument = input?.kind === "deliver" ? JSON.stringify(input.message) : "";
  return `${traceOf(parent)}\n  ${ids[index]} ${input?.kind} ${argument}`;
}

if (import.meta.main) {
  const count = { type: "string", default: "0" } as const;
  const { values } = parseArgs({ options: { timeouts: count, proposals: count, crashes: count } });
  const given = {
    timeouts: Number(values.timeouts),
    proposals: Number(values.proposals),
    crashes: Number(values.crashes),
  };
  for (const bounds of process.argv.length > 2 ? [given] : defaultBounds) {
    const began = process.cpuUsage();
    const explored = new Explorer(bounds).run();
    const cpuSeconds = Math.round(process.cpuUsage(began).user / 1e6);
    console.log(JSON.stringify({ ...bounds, ...explored, cpuSeconds }));
  }
}
