// The outcomes of proposals, reads and membership changes when leadership moves.

import { expect, test } from "bun:test";
import {
  a,
  b,
  c,
  d,
  bootstrapped,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";

const leader = () => new OneMember(bootstrapped([a, b, c])).elect([b, c]);

test("raft: a follower rejects requests and names the leader (thesis, 6.2)", () => {
  const member = leader();
  member.receive("heartbeat", b, 2, { commit: 0, round: 1 });
  for (const request of [member.propose(), member.change([a, b])])
    expect(member.outcomes.get(request)).toEqual({
      kind: "rejected",
      rejection: "not-leader",
      leader: b,
    });
  expect([member.reads.get(member.read()), member.raft.matchOf(c)]).toEqual(["not-leader", 0]);
});

test("raft: a deposed leader fails its reads, and cannot know the outcome of its writes", () => {
  const member = leader();
  const proposal = member.propose();
  const change = member.change([a, b]);
  const read = member.read();
  member.receive("heartbeat", b, 2, { commit: 0, round: 1 });
  expect([member.rejection(proposal), member.rejection(change), member.reads.get(read)]).toEqual([
    "unknown",
    "unknown",
    "not-leader",
  ]);
});

test("raft: a leader that is deposed before its first commit fails its reads", () => {
  const member = new OneMember(bootstrapped([a, b, c]));
  member.tick(2 * timeoutMs);
  for (const pre of [true, false])
    member.receive("vote-reply", b, member.raft.term, { pre, campaign: 1, granted: true });
  const read = member.read();
  expect(member.reads.size).toBe(0);
  member.receive("heartbeat", b, 2, { commit: 0, round: 1 });
  expect(member.reads.get(read)).toBe("not-leader");
});

test("raft: a change to the current membership succeeds without an entry", () => {
  const member = leader();
  expect([member.outcomes.get(member.change([c, b, a]))?.kind, member.raft.last]).toEqual([
    "committed",
    1,
  ]);
});

test("raft: leadership is transferred to one other voter at a time, which blocks membership changes", () => {
  const member = leader();
  member.change([a, b, c], [d]);
  for (const from of [b, c, d]) member.accept(from, 1, 2);
  for (const to of [a, d, b, c]) member.step({ kind: "transfer", to });
  expect(member.takeSent("timeout-now")).toMatchObject([{ to: b }]);
  expect(member.rejection(member.change([a, b]))).toBe("transfer");
});
