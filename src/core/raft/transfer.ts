// Leadership transfer (Raft thesis, 3.10). The leader rejects proposals, waits for the target to
// catch up, and sends it TimeoutNow. The transfer is abandoned after one election timeout.

import type { MemberId } from "../../base/ids.ts";
import type { LeaderState, RaftState } from "./machine.ts";

export function transfer(raft: RaftState, to: MemberId): void {
  const { leaderState } = raft;
  if (leaderState === null || to === raft.self || leaderState.transfer !== null) return;
  if (!raft.log.configuration.voters.includes(to)) return;
  leaderState.transfer = {
    to,
    deadline: raft.now + raft.settings.electionTimeoutMs,
    isTimeoutNowSent: false,
  };
}

export function advanceTransfer(raft: RaftState, leaderState: LeaderState): void {
  const { transfer: pending } = leaderState;
  if (pending === null) return;
  const { to, deadline, isTimeoutNowSent } = pending;
  if (raft.now >= deadline || !leaderState.progress.has(to)) {
    leaderState.transfer = null;
    return;
  }
  if (isTimeoutNowSent || leaderState.progress.get(to)?.match !== raft.log.last) return;
  sendTimeoutNow(raft, to);
  leaderState.transfer = { to, deadline, isTimeoutNowSent: true };
}

export function sendTimeoutNow(raft: RaftState, to: MemberId): void {
  raft.send({ kind: "timeout-now", ...raft.header(to) });
}

/** The voter with the highest match index. */
export function bestSuccessor(raft: RaftState, leaderState: LeaderState): MemberId | null {
  let found: MemberId | null = null;
  let match = -1;
  for (const voter of raft.log.configuration.voters) {
    const voterMatch = leaderState.progress.get(voter)?.match ?? -1;
    if (voterMatch <= match) continue;
    match = voterMatch;
    found = voter;
  }
  return found;
}
