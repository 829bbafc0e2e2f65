// Tracks which Raft state is durable. The term, vote and entries that a step changes become one
// write at the end of the step. A message is held until the state it depends on is durable.
//
// If a member with a stalled disk waited for its journal in everything, it would never learn that
// it was deposed, and would name stale leaders to clients. So once its oldest write has waited for
// `raftJournalSlowMs`, a member bypasses the journal in three ways:
//
// - It applies committed entries that it has only in memory. They are durable on a majority.
// - It sends heartbeat replies and rejections at once. They vouch for no entry and no vote.
// - It follows each held acknowledgment with a receipt, which says how much of the log it has in
//   memory. A receipt lets the leader keep sending, but never counts toward a commit.
//
// Votes and acknowledgments always wait for the sync.
//
// Invariants: `stable` never exceeds the durable log, held messages have the current term, and
// every unsynced write is in `pending`.

import { assert } from "../../base/assert.ts";
import type { LogPosition } from "../../base/ids.ts";
import type { Entry, Index, Message, RaftEffects, Term, Write } from "./contract.ts";

interface Pending {
  readonly position: number;
  /** The highest index in this write that has not been replaced since, or 0. */
  lastIndex: Index;
  readonly since: number;
}

/** A message, and the highest index that it claims is durable, or 0. */
interface Outgoing {
  readonly message: Message;
  readonly lastIndex: Index;
}

interface HeldMessage {
  readonly message: Message;
  readonly position: number;
}

export class Journal {
  /** The last durable log index. */
  stable: Index;
  pending: Pending[] = [];
  held: HeldMessage[] = [];
  /** Position of the last write that changed the term or vote. */
  statePosition = 0;
  durable = 0;
  /** Whether the current step changed the term or vote. */
  stateChanged = false;
  /** First index that has to be written; 0 = none. */
  unwritten: Index = 0;
  reset: Write["reset"] = null;
  repaired: Entry[] = [];
  /** The index that becomes stable once the repaired entries are durable. */
  repairedLastIndex: Index = 0;
  outgoing: Outgoing[] = [];

  constructor(stable: Index) {
    this.stable = stable;
  }

  /** Entries from `index` on are new, or replace older ones. */
  markChanged(index: Index): void {
    if (this.unwritten === 0 || index < this.unwritten) this.unwritten = index;
    this.stable = Math.min(this.stable, index - 1);
    for (const each of this.pending) each.lastIndex = Math.min(each.lastIndex, index - 1);
  }

  /** Queues a repaired entry for writing. The log is unstable from that entry until the sync. */
  markRepaired(entry: Entry): void {
    this.repaired.push(entry);
    for (const lastIndex of [this.stable, ...this.pending.map((each) => each.lastIndex)])
      this.repairedLastIndex = Math.max(this.repairedLastIndex, lastIndex);
    this.stable = Math.min(this.stable, entry.index - 1);
    for (const each of this.pending) each.lastIndex = Math.min(each.lastIndex, entry.index - 1);
  }

  /** Records that the log now starts after the durable snapshot at `index`. */
  markReset(index: Index, term: Term): void {
    this.reset = { index, term };
    this.unwritten = 0;
    this.repaired = [];
    this.repairedLastIndex = 0;
    this.stable = index;
    for (const each of this.pending) each.lastIndex = Math.min(each.lastIndex, index);
  }

  /** True if the current term and vote are durable. */
  get isStateDurable(): boolean {
    return !this.stateChanged && this.statePosition <= this.durable;
  }

  /** A durable snapshot holds everything up to `index`. */
  markSnapshotted(index: Index): void {
    this.stable = Math.max(this.stable, index);
  }

  enqueue(message: Message, lastIndex: Index): void {
    this.outgoing.push({ message, lastIndex });
  }

  /** Writes the step's changes, then sends or holds its messages. */
  flush(
    state: Pick<Write, "term" | "vote" | "commit">,
    entries: readonly Entry[],
    now: number,
    heldMax: number,
    effects: RaftEffects,
  ): void {
    this.#write(state, entries, now, effects);
    for (const { message, lastIndex } of this.outgoing) {
      assert(message.term === state.term, "a message carries the term of its sender");
      const position = Math.max(this.statePosition, this.#positionOf(lastIndex));
      if (position <= this.durable) effects.send(message);
      else this.held.push({ message, position });
    }
    this.outgoing.length = 0;
    if (this.held.length > heldMax) this.held.splice(0, this.held.length - heldMax);
  }

  #write(
    state: Pick<Write, "term" | "vote" | "commit">,
    entries: readonly Entry[],
    now: number,
    effects: RaftEffects,
  ): void {
    const { stateChanged, reset, repaired } = this;
    if (!stateChanged && reset === null && entries.length === 0 && repaired.length === 0) return;
    const { term, vote, commit } = state;
    const position = effects.persist({ term, vote, commit, reset, entries, repaired });
    assert(position > (this.pending.at(-1)?.position ?? this.durable), "write positions increase");
    if (stateChanged) this.statePosition = position;
    const lastIndex = entries.at(-1)?.index ?? this.repairedLastIndex;
    this.pending.push({ position, lastIndex, since: now });
    this.stateChanged = false;
    this.unwritten = 0;
    this.reset = null;
    this.repaired = [];
    this.repairedLastIndex = 0;
  }

  /** The position of the write that makes the log durable up to `lastIndex`. */
  #positionOf(lastIndex: Index): number {
    if (lastIndex <= this.stable) return 0;
    const covering = this.pending.find((each) => each.lastIndex >= lastIndex);
    assert(covering !== undefined, "an acknowledged entry has been written");
    return covering.position;
  }

  onPersisted(position: LogPosition, effects: RaftEffects): void {
    if (position <= this.durable) return;
    this.durable = position;
    let count = 0;
    for (const each of this.pending) {
      if (each.position > position) break;
      this.stable = Math.max(this.stable, each.lastIndex);
      count += 1;
    }
    this.pending.splice(0, count);
    const previous = this.held;
    this.held = previous.filter((each) => each.position > position);
    for (const each of previous) if (each.position <= position) effects.send(each.message);
  }

  /** Discards unsent messages when the term changes. */
  dropMessages(): void {
    this.held = [];
    this.outgoing = [];
  }

  /** How long the oldest write has been waiting. */
  stalledMs(now: number): number {
    const oldest = this.pending[0];
    return oldest === undefined ? 0 : now - oldest.since;
  }
}
