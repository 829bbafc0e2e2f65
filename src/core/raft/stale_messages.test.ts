// Messages that arrive late, twice or from the wrong member.

import { expect, test } from "bun:test";
import {
  a,
  b,
  c,
  d,
  bootstrapped,
  command,
  heartbeatMs,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";

const request = { pre: false, transfer: false, lastIndex: 9, lastTerm: 9 };

/** A follower of b in term 2. */
function follower(): OneMember {
  const member = new OneMember(bootstrapped([a, b, c]));
  member.receive("heartbeat", b, 2, { commit: 0, round: 1 });
  member.sent = [];
  return member;
}

test("raft: a candidate of an older term is rejected with the current term (paper, 5.1)", () => {
  const member = follower();
  member.receive("vote-request", c, 1, { ...request, campaign: 1 });
  expect(member.sent).toMatchObject([{ kind: "vote-reply", term: 2, granted: false }]);
});

test("raft: a leader rejects a PreVote from a later term and stays in office (thesis, 9.6)", () => {
  const member = new OneMember(bootstrapped([a, b, c])).elect([b]);
  member.receive("vote-request", c, 9, { ...request, pre: true, campaign: 10 });
  expect(member.sent).toMatchObject([{ kind: "vote-reply", term: 1, granted: false }]);
  expect(member.raft.role).toBe("leader");
});

test("raft: only votes of the current campaign count, and a majority of rejections ends it", () => {
  const member = follower();
  member.tick(2 * timeoutMs);
  member.receive("vote-reply", b, 1, { pre: true, campaign: 2, granted: true });
  expect(member.raft.term).toBe(2);
  member.receive("vote-reply", b, 2, { pre: true, campaign: 3, granted: true });
  for (const [from, role] of [
    [b, "candidate"],
    [c, "follower"],
  ] as const) {
    member.receive("vote-reply", from, 3, { pre: false, campaign: 3, granted: false });
    expect(member.raft.role).toBe(role);
  }
});

test("raft: only the current leader's exit or TimeoutNow starts an early election", () => {
  const member = follower();
  member.step({ kind: "member-failed", member: c });
  member.receive("timeout-now", c, 2, {});
  member.receive("timeout-now", b, 1, {});
  member.tick(heartbeatMs);
  expect([member.raft.leader, member.sent]).toEqual([b, []]);
  member.step({ kind: "member-failed", member: b });
  member.tick(1);
  expect(member.takeSent("vote-request")).toHaveLength(2);
});

test("raft: a second leader in one term is logged and ignored", () => {
  const member = follower();
  member.append(c, 2, [0, 0], [command(1, 2)]);
  expect([member.logged, member.raft.last, member.sent]).toEqual([["raft-two-leaders"], 0, []]);
});

test("raft: replies from an older term or a non-member commit and confirm nothing", () => {
  const member = new OneMember(bootstrapped([a, b, c], { term: 1 })).elect([b, c]);
  member.propose();
  member.read();
  for (const [from, term] of [
    [b, 1],
    [d, 2],
  ] as const) {
    member.accept(from, term, 2);
    member.receive("heartbeat-reply", from, term, { round: 9 });
  }
  expect([member.raft.commit, member.reads.size]).toEqual([1, 0]);
});

test("raft: the rejections that follow a lost append cause one retransmission", () => {
  const member = new OneMember(bootstrapped([a, b, c])).elect([b, c]);
  for (let i = 0; i < 3; i += 1) member.propose();
  member.sent = [];

  for (const index of [2, 3]) member.reject(b, 1, index, 1);
  expect(member.sent).toMatchObject([{ to: b, prevIndex: 1, entries: { length: 3 } }]);
});
