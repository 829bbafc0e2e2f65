// Protocol-aware recovery of corrupt entries (Alagappan et al., FAST 2018). A member with a corrupt
// entry does not campaign or acknowledge past it, but still counts the entry when it votes.
//
// 1. If there is a leader, it resends the entry or a snapshot.
// 2. Otherwise any member can supply a provably identical entry, or a snapshot that covers it.
// 3. If so many voters lack the entry in a later term that it cannot be on a majority, it was never
//    committed. The log is truncated at that entry.
//
// An entry that is known to be committed is never truncated.

import type { Entry, Index, RepairReply, RepairRequest, Term } from "./contract.ts";
import { unknownTerm } from "./contract.ts";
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

/**
 * Replaces a corrupt entry with the leader's, and returns whether it did. If the local term is
 * lost, `entries` must include the next entry with a known term, so that the rest of the log is
 * verified.
 */
export function repairFromLeader(
  raft: RaftState,
  entry: Entry,
  entries: readonly Entry[],
): boolean {
  const { log } = raft;
  if (entry.index !== log.lastIntact + 1) return false;
  const local = log.termAt(entry.index);
  if (local !== entry.term) {
    if (local !== unknownTerm) return false;
    let proof = entry.index + 1;
    while (log.termAt(proof) === unknownTerm) proof += 1;
    if (proof > log.last) return false;
    if (!entries.some((each) => each.index === proof)) return false;
  }
  replaceEntry(raft, entry);
  return true;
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
