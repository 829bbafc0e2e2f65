// Linearizable reads with ReadIndex (Raft thesis, 6.4). The leader notes its commit index, confirms
// its leadership with a heartbeat round, and waits until that index is applied.
//
// Reads also wait for an entry of the current term to commit, because until then the leader's
// commit index may be stale.

import type { LeaderState, RaftState } from "./machine.ts";

export function read(raft: RaftState, request: number): void {
  const { leaderState } = raft;
  if (leaderState === null) return raft.rejectRead(request, "not-leader");
  if (leaderState.reads.length + leaderState.earlyReads.length >= raft.settings.limits.readsMax)
    return raft.rejectRead(request, "busy");
  leaderState.earlyReads.push(request);
}

/** Completes confirmed reads. Returns true if a new heartbeat round should start. */
export function advanceReads(raft: RaftState, leaderState: LeaderState): boolean {
  if (leaderState.earlyReads.length > 0 && raft.commit >= leaderState.firstIndex) {
    for (const request of leaderState.earlyReads)
      leaderState.reads.push({ request, index: raft.commit, round: leaderState.round + 1 });
    leaderState.earlyReads = [];
  }
  const isRoundComplete = isConfirmed(raft, leaderState, leaderState.round);
  const needsRound = leaderState.reads.some((each) => each.round > leaderState.round);
  completeReads(raft, leaderState);
  return needsRound && isRoundComplete;
}

function isConfirmed(raft: RaftState, leaderState: LeaderState, round: number): boolean {
  return raft.hasQuorum(
    (member) => member === raft.self || (leaderState.progress.get(member)?.round ?? 0) >= round,
  );
}

function completeReads(raft: RaftState, leaderState: LeaderState): void {
  let count = 0;
  for (const each of leaderState.reads) {
    if (each.round > leaderState.round || each.index > raft.applied) break;
    if (!isConfirmed(raft, leaderState, each.round)) break;
    raft.out.readable(each.request, each.index);
    count += 1;
  }
  leaderState.reads.splice(0, count);
}
