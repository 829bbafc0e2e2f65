// Protocol-aware recovery of corrupt entries (Alagappan et al., FAST 2018). A member with a corrupt
// entry does not campaign or acknowledge past it, but still counts the entry when it votes.
//
// 1. If there is a leader, it resends the entry or a snapshot.
// 2. Otherwise any member can supply a provably identical entry, or a snapshot that covers it.
// 3. If so many voters lack the entry in a later term that it cannot be on a majority, it was never
//    committed. The log is truncated at that entry.
//
// An entry that is known to be committed is never truncated.

import { elementAt } from "../../base/arrays.ts";
import { assert } from "../../base/assert.ts";
import type { Entry, Index, RepairReply, RepairRequest, Term } from "./contract.ts";
import { unknownTerm } from "./contract.ts";
import { nextWithTerm } from "./log.ts";
import type { RaftState } from "./machine.ts";
import { isQuorum, membersOf } from "./quorum.ts";
import { sendChunkAt } from "./snapshots.ts";

export function repairTick(raft: RaftState): void {
  const [index] = raft.log.corrupt;
  if (index === undefined || raft.now < raft.repairAt) return;
  raft.repairAt = raft.now + raft.settings.heartbeatMs;
  const entryTerm = raft.log.termAt(index) ?? unknownTerm;
  const targets = raft.leader === null ? membersOf(raft.log.configuration) : [raft.leader];
  for (const to of targets) {
    if (to === raft.self) continue;
    raft.send({ kind: "repair-request", ...raft.header(to), index, entryTerm });
  }
}

/** Replaces a corrupt entry with the leader's, one of `entries`, and returns whether it did. */
export function repairFromLeader(
  raft: RaftState,
  entry: Entry,
  entries: readonly Entry[],
): boolean {
  assert(entry.index === raft.log.lastIntact + 1, "entries are repaired in order");
  const term = raft.log.termAt(entry.index);
  const canReplace =
    term === unknownTerm ? canReplaceLostTerm(raft, entry.index, entries) : term === entry.term;
  if (canReplace) replaceEntry(raft, entry);
  return canReplace;
}

/**
 * The leader's entry may differ from an uncommitted local one, and the rest of the log would then not
 * follow from it. The same append must therefore confirm or truncate the next entry with a known term.
 */
function canReplaceLostTerm(
  { log, commit }: RaftState,
  index: Index,
  entries: readonly Entry[],
): boolean {
  if (index <= commit) return true;
  const next = nextWithTerm(log.entries, index);
  const last = elementAt(entries, entries.length - 1);
  return next === undefined || last.index >= next.index || last.term > next.term;
}

function replaceEntry(raft: RaftState, entry: Entry): void {
  raft.log.repair(entry);
  raft.journal.markRepaired(entry);
  raft.syncProgress();
}

/** Handles a repair request on a non-leader. */
export function onRepairRequest(raft: RaftState, request: RepairRequest): void {
  const { from, index, entryTerm } = request;
  const { log } = raft;
  const local = log.at(index);
  const isTermKnown = entryTerm !== unknownTerm;
  const head = { kind: "repair-reply", ...raft.header(from), index, entryTerm } as const;
  if (local !== undefined && (!isTermKnown || local.term === entryTerm)) {
    if (local.kind === "corrupt") return;
    const prevTerm = Math.max(0, log.termAt(index - 1) ?? 0);
    const nextTerm = Math.max(0, log.termAt(index + 1) ?? 0);
    const committed = index <= raft.commit;
    return raft.send({ ...head, entry: local, prevTerm, nextTerm, committed }, index);
  }
  if (index <= log.base) return sendChunkAt(raft, from, 0);
  if (raft.hasRecentLeader || local?.term === unknownTerm) return;
  raft.send({ ...head, entry: null, prevTerm: 0, nextTerm: 0, committed: false });
}

export function onRepairReply(raft: RaftState, reply: RepairReply): void {
  const { log } = raft;
  const { index, entryTerm, entry, from } = reply;
  if (log.corrupt[0] !== index || log.termAt(index) !== entryTerm) return;
  if (entry !== null) {
    if (entry.index !== index || entry.kind === "corrupt" || !isSame(raft, entry, reply)) return;
    if (index === log.base + 1 && index > raft.commit && reply.prevTerm !== log.baseTerm) {
      // A snapshot replaced the predecessor. An entry that followed a different one cannot commit.
      if (reply.prevTerm > 0) truncate(raft, index);
      return;
    }
    replaceEntry(raft, entry);
    return raft.applyCommitted();
  }
  if (raft.lackingIndex !== index) raft.lacking.clear();
  raft.lackingIndex = index;
  raft.lacking.set(from, reply.term);
  if (index > raft.commit && !raft.hasRecentLeader)
    truncateIfUncommitted(raft, index, entryTerm === unknownTerm ? raft.termAtStart : entryTerm);
}

/**
 * The received entry equals the corrupt one if the terms match, if both are committed, or if the
 * next entries match (log matching). An uncommitted last entry may also be replaced by a different,
 * committed entry with the same predecessor.
 */
function isSame({ log, commit }: RaftState, entry: Entry, reply: RepairReply): boolean {
  const { index, entryTerm, prevTerm, nextTerm, committed } = reply;
  if (entryTerm !== unknownTerm) return entry.term === entryTerm;
  if (committed && index <= commit) return true;
  if (committed && index === log.last) return prevTerm === log.termAt(index - 1);
  return nextTerm > 0 && nextTerm === log.termAt(index + 1);
}

/**
 * Uses the voters at the time the entry was appended, because a later configuration can commit only
 * after a majority of those has the log up to the change. `bound` is the entry's highest possible
 * term.
 */
function truncateIfUncommitted(raft: RaftState, index: Index, bound: Term): void {
  const { lacking, log } = raft;
  const voters = { ...log.configurationAt(index - 1), outgoing: [] };
  // A joining member may not know the voters yet.
  if (voters.voters.length === 0) return;
  if (!isQuorum(voters, (member) => (lacking.get(member) ?? 0) <= bound))
    return truncate(raft, index);
  // The entry could still be in flight in that term, so repeat the request in a higher term.
  if (raft.term <= bound && !isQuorum(voters, (member) => !lacking.has(member)))
    raft.becomeFollower(bound + 1, null);
}

function truncate(raft: RaftState, index: Index): void {
  raft.out.log("warn", "raft-corrupt-tail-truncated", { index });
  raft.log.truncateFrom(index);
  raft.journal.markChanged(index);
}
