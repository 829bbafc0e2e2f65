// Checks the Raft safety properties. The checker sees every step, write, message and response,
// draws no random numbers, and throws at the first violation.

import type { MemberId } from "../../../../src/base/ids.ts";
import type {
  Configuration,
  Entry,
  Index,
  Message,
  Raft,
  Term,
} from "../../../../src/core/raft/raft.ts";
import { Violation } from "../../violation.ts";
import type { RaftDisk } from "./store.ts";

/** A canonical form for comparing entries. */
export function textOf(entry: Entry): string {
  switch (entry.kind) {
    case "command":
      return `command ${new TextDecoder().decode(entry.payload)}`;
    case "configuration":
      return JSON.stringify(entry.configuration);
    case "no-op":
    case "corrupt":
      return entry.kind;
  }
}

interface WrittenEntry {
  readonly text: string;
  readonly prevTerm: Term;
}

interface LeaderSeen {
  readonly term: Term;
  readonly last: Index;
  readonly lastTerm: Term;
}

export interface CheckedMember {
  readonly id: MemberId;
  readonly disk: RaftDisk;
  readonly raft: Raft | null;
}

export class RaftChecker {
  readonly #leaders = new Map<Term, MemberId>();
  readonly #seen = new Map<MemberId, LeaderSeen>();
  /** By `index:term`. */
  readonly #written = new Map<string, WrittenEntry>();
  /** By index - 1; `by` = the term in which it was first applied. */
  readonly committed: { readonly term: Term; readonly by: Term; readonly text: string }[] = [];
  readonly #rejected = new Set<string>();
  readonly #members: ReadonlyMap<MemberId, CheckedMember>;

  constructor(members: ReadonlyMap<MemberId, CheckedMember>) {
    this.#members = members;
  }

  /** The newest term that had a leader. */
  get lastLeaderTerm(): Term {
    return Math.max(0, ...this.#leaders.keys());
  }

  get committedIndex(): Index {
    return this.committed.length;
  }

  /** Runs after every step. `commit` and `configuration` are the values before the step. */
  checkStep(member: CheckedMember, commit: Index, configuration: Configuration): void {
    const { raft, id } = member;
    if (raft === null || raft.role !== "leader") {
      this.#seen.delete(id);
      return;
    }
    if (raft.commit > commit) this.#checkQuorum(member, configuration);
    this.#checkElection(id, raft);
    this.#checkAppendOnly(id, raft);
    this.#checkConfiguration(raft);
  }

  /** Election safety, and leader completeness at the election. */
  #checkElection(id: MemberId, raft: Raft): void {
    const other = this.#leaders.get(raft.term);
    if (other === id) return;
    if (other !== undefined)
      throw new Violation(`election safety: ${other} and ${id} lead in term ${raft.term}`);
    this.#leaders.set(raft.term, id);
    const { log } = raft.machine;
    // A leader whose votes arrived late need not have entries that a later term committed.
    const index = this.committed.findLastIndex(({ by }) => by < raft.term) + 1;
    if (index <= log.base) return;
    if (log.termAt(index) !== this.committed[index - 1]?.term)
      throw new Violation(`leader completeness: ${id} leads without entry ${index}`);
  }

  #checkAppendOnly(id: MemberId, raft: Raft): void {
    const { log } = raft.machine;
    const seen = this.#seen.get(id);
    if (seen !== undefined && seen.term === raft.term) {
      const isRetained = seen.last <= log.base || log.termAt(seen.last) === seen.lastTerm;
      if (log.last < seen.last || !isRetained)
        throw new Violation(`leader append-only: ${id} lost entry ${seen.last}`);
    }
    this.#seen.set(id, { term: raft.term, last: log.last, lastTerm: log.lastTerm });
  }

  /** Configuration safety: one change at a time, and a removed member never returns. */
  #checkConfiguration(raft: Raft): void {
    const { configurations, configuration } = raft.machine.log;
    const first = raft.machine.leaderState?.firstIndex ?? 0;
    if (raft.commit < first && raft.machine.log.configurationIndex > first)
      throw new Violation(
        "configuration safety: a change before anything of its term is committed",
      );
    const open = configurations.filter((each) => each.index > raft.commit).length;
    if (open > 1) throw new Violation("configuration safety: two changes are in flight");
    const { voters, outgoing, learners, removed } = configuration;
    if ([...voters, ...outgoing, ...learners].some((member) => removed.includes(member)))
      throw new Violation("configuration safety: a removed member is back");
  }

  /** Log matching: index and term determine an entry and its predecessor. */
  checkWrite(id: MemberId, entry: Entry, prevTerm: Term | undefined): void {
    if (entry.kind === "corrupt") throw new Violation(`${id} writes a corrupt entry`);
    const key = `${entry.index}:${entry.term}`;
    const known = this.#written.get(key);
    const text = textOf(entry);
    if (known === undefined) this.#written.set(key, { text, prevTerm: prevTerm ?? -1 });
    else if (known.text !== text)
      throw new Violation(
        `log matching: entry ${key} is "${text}" at ${id}, "${known.text}" before`,
      );
    else if (
      known.prevTerm >= 0 &&
      prevTerm !== undefined &&
      prevTerm >= 0 &&
      known.prevTerm !== prevTerm
    )
      throw new Violation(`log matching: entry ${key} has a different predecessor at ${id}`);
  }

  /** State machine safety. */
  applied(member: CheckedMember, entry: Entry): void {
    const { id, raft } = member;
    const text = textOf(entry);
    const known = this.committed[entry.index - 1];
    if (known === undefined) {
      if (entry.index !== this.committed.length + 1)
        throw new Violation(
          `${id} applies ${entry.index}, ${this.committed.length + 1} comes next`,
        );
      if (this.#rejected.has(text)) throw new Violation(`"${text}" was rejected and is committed`);
      this.committed.push({ term: entry.term, by: raft?.term ?? 0, text });
    } else if (known.text !== text || known.term !== entry.term) {
      throw new Violation(
        `state machine safety: entry ${entry.index} is "${text}" at ${id}, "${known.text}" before`,
      );
    }
  }

  /** A committed entry is durable on a majority of the configuration before the step. */
  #checkQuorum({ id, raft }: CheckedMember, { voters, outgoing }: Configuration): void {
    const entry = raft?.machine.log.at(raft.commit);
    if (entry === undefined) return;
    if (entry.term !== raft?.term)
      throw new Violation(
        `${id} commits ${entry.index} of term ${entry.term} by counting (figure 8)`,
      );
    for (const deciding of [voters, outgoing]) {
      const holds = deciding.filter((member) => this.#isDurableOn(member, entry)).length;
      if (deciding.length > 0 && holds * 2 <= deciding.length)
        throw new Violation(`${id} commits ${entry.index}, which is durable on ${holds} only`);
    }
  }

  #isDurableOn(member: MemberId, entry: Entry): boolean {
    const disk = this.#members.get(member)?.disk;
    if (disk === undefined) return false;
    if (disk.saved.mark.index >= entry.index) return true;
    const stored = disk.durableImage.at(entry.index);
    return stored !== undefined && (stored.term === entry.term || stored.kind === "corrupt");
  }

  /** A message must not depend on state that a power failure could lose. */
  checkMessage(member: CheckedMember, message: Message): void {
    const { id, disk } = member;
    const image = disk.durableImage;
    if (message.from !== id) throw new Violation(`${id} sent a message as ${message.from}`);
    // These vouch for no entry and no vote.
    const isReceipt = message.kind === "append-reply" && (!message.accepted || message.index === 0);
    if (isReceipt || message.kind === "heartbeat-reply") return;
    if (message.term > image.term)
      throw new Violation(`unsynced: ${id} sent term ${message.term}, durable is ${image.term}`);
    if (message.kind === "vote-reply" && message.granted && !message.pre) {
      if (image.term === message.term && image.vote !== message.to)
        throw new Violation(`unsynced: ${id} grants a vote that is not durable`);
    }
    if (message.kind === "vote-request" && !message.pre) {
      if (image.vote !== id || image.term !== message.term)
        throw new Violation(`unsynced: ${id} requests votes before its own is durable`);
      this.#checkDurable(member, message.lastIndex);
    }
    if (message.kind === "append-reply" && message.accepted)
      this.#checkDurable(member, message.index);
  }

  #checkDurable({ id, disk }: CheckedMember, index: Index): void {
    if (index <= disk.saved.mark.index) return;
    if (disk.durableImage.last < index)
      throw new Violation(
        `unsynced: ${id} claims index ${index}, durable is ${disk.durableImage.last}`,
      );
    if (disk.durableImage.entries.some((entry) => entry.kind === "corrupt" && entry.index <= index))
      throw new Violation(`${id} claims index ${index}, but its log is corrupt`);
  }

  acknowledged(index: Index, text: string): void {
    if (this.committed[index - 1]?.text !== text)
      throw new Violation(`"${text}" was acknowledged at ${index}, where another entry is`);
  }

  rejected(text: string): void {
    if (this.committed.some((each) => each.text === text))
      throw new Violation(`"${text}" is committed and rejected`);
    this.#rejected.add(text);
  }

  /** `committedBefore` is the commit index when the read was requested. */
  read(raft: Raft, committedBefore: Index): void {
    if (raft.applied < committedBefore)
      throw new Violation(
        `stale read: ${raft.applied} is applied, ${committedBefore} was committed before`,
      );
  }
}
