// Protects the group from a member whose disk went back in time, as after a restore from a volume
// snapshot (ADR 130). The member cannot tell that from a crash, so it starts as *unverified*, and stays
// so until it has caught up with a leader. A majority with such a member proves too little:
//
// 1. A commits entry 9 with B, while C lags. All three stop, and B gets a disk that ends at entry 7.
// 2. B and C elect one of them, which overwrites entry 9.
//
// So a PreVote that needs an unverified member must be granted by every member, until a timeout. The
// winner then has the newest log and term, and so no forgotten entry or vote matters.

import { type Append, type Entry, type Index, unknownTerm } from "./contract.ts";
import type { Election, RaftState } from "./machine.ts";
import { isVoter, membersOf } from "./quorum.ts";

/** In election timeouts. The member with the newest log campaigns at least twice in this time. */
const unanimityTimeouts = 4;

/** Whether a PreVote that a quorum has granted may become an election. Starts the timeout. */
export function confirmPreVote(raft: RaftState, election: Election): boolean {
  const { votes, unverified, commit, startedAt } = election;
  if (raft.hasQuorum((member) => votes.get(member) === true && !unverified.has(member)))
    return true;
  const { configuration, last } = raft.log;
  const hasCommitted = last >= commit;
  // A learner cannot win instead, so only its committed entries count. A verified candidate has those.
  const isUnanimous = membersOf(configuration).every((member) =>
    isVoter(configuration, member)
      ? votes.get(member) === true
      : votes.has(member) || !raft.isUnverified,
  );
  if (isUnanimous && hasCommitted) return true;
  raft.unanimityDeadline ??= raft.now + unanimityTimeouts * raft.settings.electionTimeoutMs;
  // A campaign that has only just begun has not heard from the others yet.
  if (raft.now < Math.max(raft.unanimityDeadline, startedAt + raft.settings.electionTimeoutMs / 2))
    return false;
  if (hasCommitted) return true;
  raft.unanimityDeadline = null;
  raft.out.log("error", "metadata-rolled-back", {
    reason: `another node has committed metadata entry ${commit}, but a majority of the voters ends at or before entry ${last}`,
    remedy:
      'start all nodes; if their disks were restored, stop them and run "pyralog recover" with each data directory',
  });
  return false;
}

/** Call after an append was accepted up to `matches`. A new leader's commit index may be stale. */
export function verifyIfCaughtUp(raft: RaftState, { commit }: Append, matches: Index): void {
  if (matches >= commit && raft.log.termAt(matches) === raft.term) raft.isUnverified = false;
}

/** Whether this member has committed another entry at the index than one of this term. */
export function contradictsCommitted(
  { commit, log }: RaftState,
  { index, term }: Pick<Entry, "index" | "term">,
): boolean {
  if (index > commit) return false;
  const local = log.termAt(index);
  return local === undefined ? term > log.baseTerm : local !== term && local !== unknownTerm;
}
