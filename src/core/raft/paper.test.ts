// The rules of the Raft paper (Ongaro and Ousterhout, 2014) and thesis that can be tested on a
// single member. Test names give the section.

import { describe, expect, test } from "bun:test";
import {
  a,
  b,
  c,
  command,
  d,
  e,
  bootstrapped,
  heartbeatMs,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";

const three = bootstrapped([a, b, c]);

function leader(): OneMember {
  return new OneMember(three).elect([b, c]);
}

describe("raft: elections", () => {
  test("raft: a member remains a follower while it receives heartbeats (5.2)", () => {
    const member = new OneMember(three);
    for (let i = 0; i < 20; i += 1) {
      member.receive("heartbeat", b, 1, { commit: 0, round: i });
      member.tick(timeoutMs - 1);
    }
    expect(member.raft.role).toBe("follower");
    expect(member.takeSent("vote-request")).toEqual([]);
  });

  test("raft: a member increments its term only after winning a PreVote (thesis 9.6)", () => {
    const member = new OneMember(three);
    member.tick(2 * timeoutMs);
    const requests = member.takeSent("vote-request");
    expect(requests.map(({ to, pre, campaign }) => [to, pre, campaign])).toEqual([
      [b, true, 1],
      [c, true, 1],
    ]);
    expect(member.raft.term).toBe(0);
    member.receive("vote-reply", b, 0, { pre: true, campaign: 1, granted: true });
    expect(member.raft.role).toBe("candidate");
    expect(member.raft.term).toBe(1);
  });

  test("raft: a candidate wins with the votes of a majority for the same term (5.2)", () => {
    const member = new OneMember(bootstrapped([a, b, c, d]));
    member.tick(2 * timeoutMs);
    for (const from of [b, c])
      member.receive("vote-reply", from, 0, { pre: true, campaign: 1, granted: true });
    member.receive("vote-reply", b, 1, { pre: false, campaign: 1, granted: true });
    expect(member.raft.role).toBe("candidate");
    member.receive("vote-reply", b, 1, { pre: false, campaign: 1, granted: true });
    expect(member.raft.role).toBe("candidate");
    member.receive("vote-reply", c, 1, { pre: false, campaign: 1, granted: true });
    expect(member.raft.role).toBe("leader");
  });

  test("raft: followers stagger their campaigns after the leader's process exits", () => {
    for (const [self, rank] of [
      [a, 0],
      [c, 1],
    ] as const) {
      const member = new OneMember(three, {}, self);
      member.receive("heartbeat", b, 1, { commit: 0, round: 0 });
      member.step({ kind: "member-failed", member: b });
      member.tick(Math.max(0, rank * heartbeatMs - 1));
      const early = member.takeSent("vote-request").length;
      member.tick(1);
      const late = member.takeSent("vote-request").length;
      expect([early > 0, late > 0]).toEqual([rank === 0, rank === 1]);
    }
  });

  /** `self` has seen the leader b fail. The order of turns is a, c. */
  function survivor(self: typeof a, before?: (member: OneMember) => void): OneMember {
    const member = new OneMember(three, {}, self);
    member.receive("heartbeat", b, 1, { commit: 0, round: 0 });
    before?.(member);
    member.step({ kind: "member-failed", member: b });
    return member;
  }
  const preVote = { pre: true, transfer: false, campaign: 2, lastIndex: 0, lastTerm: 0 };
  const grantsOf = (member: OneMember) => member.takeSent("vote-reply").map((each) => each.granted);

  test("raft: a PreVote that arrives just before the leader's failure is granted after all", () => {
    const voter = survivor(c, (member) => member.receive("vote-request", a, 1, preVote));
    expect(grantsOf(voter)).toEqual([false, true]);
    const candidate = survivor(a);
    for (const granted of [false, true])
      candidate.receive("vote-reply", c, 1, { pre: true, campaign: 2, granted });
    expect(candidate.raft.role).toBe("candidate");
  });

  test("raft: a PreVote that the leader has outlived stays rejected", () => {
    const voter = survivor(c, (member) => {
      member.receive("vote-request", a, 1, preVote);
      member.receive("heartbeat", b, 1, { commit: 0, round: 1 });
    });
    expect(grantsOf(voter)).toEqual([false]);
  });

  test("raft: of two PreVotes that cross, only the first in line becomes an election", () => {
    const roles = [a, c].map((self) => {
      const member = survivor(self);
      const other = self === a ? c : a;
      member.tick(heartbeatMs);
      member.receive("vote-request", other, 1, preVote);
      member.receive("vote-reply", other, 1, { pre: true, campaign: 2, granted: true });
      return member.raft.role;
    });
    expect(roles).toEqual(["candidate", "follower"]);
  });

  test("raft: a voter does not wait for the turn of a candidate that lacks entries", () => {
    const voter = survivor(c, (member) => member.append(b, 1, [0, 0], [command(1, 1)]));
    voter.receive("vote-request", a, 1, preVote);
    expect(voter.takeSent("vote-request")).toHaveLength(2);
  });

  test("raft: a split vote after the leader's failure is repeated within a heartbeat interval", () => {
    const member = survivor(a);
    member.receive("vote-reply", c, 1, { pre: true, campaign: 2, granted: true });
    member.receive("vote-reply", c, 2, { pre: false, campaign: 2, granted: false });
    member.takeSent("vote-request");
    member.tick(heartbeatMs);
    expect(member.takeSent("vote-request")).toMatchObject([{ campaign: 3 }, { campaign: 3 }]);
  });

  test("raft: a campaign after the leader's failure is not repeated while it can still win", () => {
    const member = new OneMember(bootstrapped([a, b, c, d, e]));
    member.receive("heartbeat", b, 1, { commit: 0, round: 0 });
    member.step({ kind: "member-failed", member: b });
    const requestsAfterRejection = (voter: typeof a) => {
      member.receive("vote-reply", voter, 1, { pre: true, campaign: 2, granted: false });
      member.takeSent("vote-request");
      member.tick(heartbeatMs / 2);
      return member.takeSent("vote-request").length;
    };
    expect([c, d].map(requestsAfterRejection)).toEqual([0, 4]);
  });

  test("raft: each server votes for at most one candidate in a term, first come first served (5.2)", () => {
    const member = new OneMember(three);
    const request = { pre: false, transfer: false, campaign: 1, lastIndex: 0, lastTerm: 0 };
    for (const from of [b, c, b]) member.receive("vote-request", from, 1, request);
    expect(member.takeSent("vote-reply").map(({ granted }) => granted)).toEqual([
      true,
      false,
      true,
    ]);
  });

  test("raft: a message addressed to a different member id is ignored", () => {
    const member = new OneMember(three);
    const request = {
      pre: false,
      transfer: false,
      campaign: 1,
      lastIndex: 0,
      lastTerm: 0,
    } as const;
    const message = { kind: "vote-request", from: b, to: d, term: 1, ...request } as const;
    member.step({ kind: "message", message });
    expect([member.raft.term, member.sent]).toEqual([0, []]);
  });

  test("raft: a vote is sent only when durable, and survives a restart (5.1)", () => {
    const member = new OneMember(three);
    member.autoSync = false;
    const request = { pre: false, transfer: false, campaign: 1, lastIndex: 0, lastTerm: 0 };
    member.receive("vote-request", b, 1, request);
    expect(member.takeSent("vote-reply")).toEqual([]);
    member.sync();
    expect(member.takeSent("vote-reply").map(({ granted }) => granted)).toEqual([true]);
    const [write] = member.writes;
    expect([write?.term, write?.vote]).toEqual([1, b]);
    const restarted = new OneMember(bootstrapped([a, b, c], { term: 1, vote: b }));
    restarted.receive("vote-request", c, 1, request);
    expect(restarted.takeSent("vote-reply").map(({ granted }) => granted)).toEqual([false]);
  });

  test("raft: a voter rejects a candidate whose log is less up to date than its own (5.4.1)", () => {
    const entries = [command(1, 1), command(2, 3)];
    const cases = [
      [2, 3, true],
      [3, 3, true],
      [1, 4, true],
      [1, 3, false],
      [9, 2, false],
    ] as const;
    for (const [lastIndex, lastTerm, granted] of cases) {
      const member = new OneMember(bootstrapped([a, b, c], { term: 3, entries }));
      const request = { pre: false, transfer: false, campaign: 5, lastIndex, lastTerm };
      member.receive("vote-request", b, 5, request);
      expect(member.takeSent("vote-reply").map((reply) => reply.granted)).toEqual([granted]);
    }
  });

  test("raft: a member with recent leader contact ignores vote requests (6)", () => {
    const member = new OneMember(three);
    member.receive("heartbeat", b, 1, { commit: 0, round: 1 });
    member.tick(timeoutMs - 1);
    const request = { pre: false, transfer: false, campaign: 7, lastIndex: 9, lastTerm: 6 };
    member.receive("vote-request", c, 7, request);
    expect(member.raft.term).toBe(1);
    expect(member.takeSent("vote-reply")).toEqual([]);
    member.receive("vote-request", c, 7, { ...request, transfer: true });
    expect(member.takeSent("vote-reply").map(({ granted }) => granted)).toEqual([true]);
  });

  test("raft: a leader or candidate that sees a higher term becomes a follower (5.1)", () => {
    const member = leader();
    member.receive("append-reply", b, 9, { accepted: false, index: 1, hintIndex: 0, hintTerm: 0 });
    expect([member.raft.role, member.raft.term]).toEqual(["follower", 9]);
  });

  test("raft: a request from an older term is rejected with the current term (5.1)", () => {
    const member = new OneMember(bootstrapped([a, b, c], { term: 5 }));
    member.append(b, 4, [0, 0], [command(1, 4)]);
    expect(member.takeSent("heartbeat-reply").map(({ term }) => term)).toEqual([5]);
    expect(member.raft.machine.log.last).toBe(0);
  });

  test("raft: PreVote of a voter in an older term counts", () => {
    const member = new OneMember(bootstrapped([a, b, c], { term: 5 }));
    member.tick(2 * timeoutMs);
    member.receive("vote-reply", b, 3, { pre: true, campaign: 6, granted: true });
    expect(member.raft.role).toBe("candidate");
  });

  test("raft: a leader steps down without responses from a majority (thesis 6.2)", () => {
    const member = leader();
    member.tick(timeoutMs);
    expect(member.raft.role).toBe("leader");
    member.tick(timeoutMs);
    expect(member.raft.role).toBe("follower");
  });
});

describe("raft: a single voter", () => {
  test("raft: it becomes leader immediately and remains leader during a disk stall", () => {
    const member = new OneMember(bootstrapped([a]));
    member.tick(1);
    expect(member.raft.role).toBe("leader");
    member.autoSync = false;
    const request = member.propose();
    for (let i = 0; i < 3; i += 1) member.tick(timeoutMs);
    expect([member.raft.role, member.outcomes.has(request)]).toEqual(["leader", false]);
    member.sync();
    expect(member.outcomes.get(request)).toEqual({ kind: "committed", index: 2 });
    expect(member.reads.get(member.read())).toBe(2);
  });
});

test("raft: a joining member without a configuration accepts entries and does not campaign", () => {
  const member = new OneMember(bootstrapped([]));
  for (let i = 0; i < 5; i += 1) member.tick(2 * timeoutMs);
  expect([member.raft.role, member.raft.term, member.sent]).toEqual(["follower", 0, []]);
  member.append(b, 4, [0, 0], [command(1, 4)], 1);
  expect(member.applied.map(({ index }) => index)).toEqual([1]);
});

test("raft: a member that is loading its state campaigns only afterward", () => {
  const member = new OneMember(three);
  member.append(b, 1, [0, 0], [], 0);
  member.step({ kind: "tick", now: 10 * timeoutMs, isLoading: true });
  member.receive("timeout-now", b, 1, {});
  expect(member.takeSent("vote-request")).toEqual([]);
  member.step({ kind: "tick", now: 20 * timeoutMs });
  expect(member.takeSent("vote-request")).toHaveLength(2);
});

describe("raft: replication", () => {
  test("raft: a leader sends heartbeats every interval (5.2)", () => {
    const member = new OneMember(three).elect([b, c]);
    member.tick(heartbeatMs);
    expect(member.takeSent("heartbeat").map(({ to }) => to)).toEqual([b, c]);
  });

  test("raft: an entry commits when it is durable on a majority, counting the leader (5.3)", () => {
    const member = leader();
    member.autoSync = false;
    const request = member.propose();
    member.accept(b, 1, 2);
    expect(member.raft.commit).toBe(1);
    member.sync();
    expect(member.raft.commit).toBe(2);
    expect(member.outcomes.get(request)).toEqual({ kind: "committed", index: 2 });
  });

  test("raft: entries of older terms commit only through an entry of the current term (5.4.2)", () => {
    const entries = [command(1, 1), command(2, 1)];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, entries }));
    member.tick(2 * timeoutMs);
    member.receive("vote-reply", b, 1, { pre: true, campaign: 2, granted: true });
    member.receive("vote-reply", b, 2, { pre: false, campaign: 2, granted: true });
    expect(member.raft.role).toBe("leader");
    member.accept(b, 2, 2);
    expect(member.raft.commit).toBe(0);
    member.accept(b, 2, 3);
    expect(member.raft.commit).toBe(3);
    expect(member.applied.map(({ kind }) => kind)).toEqual(["command", "command", "no-op"]);
  });

  test("raft: an append is rejected unless the log contains its previous entry (5.3)", () => {
    const entries = [command(1, 1), command(2, 2)];
    const member = new OneMember(bootstrapped([a, b, c], { term: 2, entries }));
    member.append(b, 3, [5, 3], [command(6, 3)]);
    member.append(b, 3, [2, 3], [command(3, 3)]);
    const rejections = member.takeSent("append-reply");
    expect(rejections.map((reply) => [reply.accepted, reply.index, reply.hintIndex])).toEqual([
      [false, 5, 2],
      [false, 2, 2],
    ]);
    expect(member.raft.machine.log.last).toBe(2);
  });

  test("raft: a conflicting entry truncates the log, and a delayed append does not (5.3)", () => {
    const entries = [command(1, 1), command(2, 1), command(3, 1)];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, entries }));
    member.append(b, 2, [0, 0], [command(1, 1)]);
    expect(member.raft.machine.log.last).toBe(3);
    member.append(b, 2, [1, 1], [command(2, 2)]);
    expect(member.raft.machine.log.entries.map(({ term }) => term)).toEqual([1, 2]);
    expect(member.writes.at(-1)?.entries.map(({ index }) => index)).toEqual([2]);
  });

  test("raft: a committed entry is never replaced or acknowledged as a different entry", () => {
    const entries = [command(1, 1), command(2, 1)];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, commit: 2, entries }));
    member.append(b, 2, [0, 0], [command(1, 1), command(2, 2), command(3, 2)]);
    expect(member.takeSent("append-reply")).toEqual([]);
    expect(member.raft.machine.log.entries.map(({ term }) => term)).toEqual([1, 1]);
  });

  test("raft: an append is acknowledged when it is durable, and not before", () => {
    const member = new OneMember(three);
    member.receive("heartbeat", b, 1, { commit: 0, round: 1 });
    member.takeSent("heartbeat-reply");
    member.autoSync = false;
    member.append(b, 1, [0, 0], [command(1, 1)]);
    expect(member.sent).toEqual([]);
    member.sync();
    expect(member.takeSent("append-reply").map(({ index }) => index)).toEqual([1]);
  });

  test("raft: a follower does not commit past the entries that an append has matched (5.3)", () => {
    const entries = [command(1, 1), command(2, 1), command(3, 1)];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, entries }));
    member.append(b, 2, [1, 1], [], 3);
    expect(member.raft.commit).toBe(1);
    expect(member.applied.map(({ index }) => index)).toEqual([1]);
  });

  test("raft: a leader skips whole terms to find where the logs match (5.3)", () => {
    const entries = [1, 1, 3, 3, 3].map((term, i) => command(i + 1, term));
    const member = new OneMember(bootstrapped([a, b, c], { term: 3, entries }));
    member.tick(2 * timeoutMs);
    member.receive("vote-reply", b, 3, { pre: true, campaign: 4, granted: true });
    member.receive("vote-reply", b, 4, { pre: false, campaign: 4, granted: true });
    member.sent = [];
    const hint = { accepted: false, index: 5, hintIndex: 4, hintTerm: 2 };
    member.receive("append-reply", c, 4, hint);
    expect(member.takeSent("append").map(({ to, prevIndex }) => [to, prevIndex])).toEqual([[c, 2]]);
  });
});

describe("raft: reads, transfer, members", () => {
  test("raft: a read waits for a round of heartbeats that began after it (thesis 6.4)", () => {
    const member = leader();
    const request = member.read();
    const [heartbeat] = member.takeSent("heartbeat");
    expect(member.reads.has(request)).toBe(false);
    member.receive("heartbeat-reply", b, 1, { round: (heartbeat?.round ?? 0) - 1 });
    expect(member.reads.has(request)).toBe(false);
    member.tick(heartbeatMs);
    member.receive("heartbeat-reply", b, 1, {
      round: member.takeSent("heartbeat").at(-1)?.round ?? 0,
    });
    expect(member.reads.get(request)).toBe(1);
  });

  test("raft: a read waits until an entry of the leader's term is committed (thesis 6.4)", () => {
    const member = new OneMember(three);
    member.tick(2 * timeoutMs);
    member.receive("vote-reply", b, 0, { pre: true, campaign: 1, granted: true });
    member.receive("vote-reply", b, 1, { pre: false, campaign: 1, granted: true });
    const request = member.read();
    member.receive("heartbeat-reply", b, 1, { round: 1 });
    expect(member.reads.has(request)).toBe(false);
    member.accept(b, 1, 1);
    member.receive("heartbeat-reply", b, 1, { round: 2 });
    expect(member.reads.get(request)).toBe(1);
  });

  test("raft: a leader transfers to a caught-up voter, and resumes after a timeout (thesis 3.10)", () => {
    const member = leader();
    member.step({ kind: "transfer", to: b });
    expect(member.takeSent("timeout-now").map(({ to }) => to)).toEqual([b]);
    expect(member.rejection(member.propose())).toBe("transfer");
    for (const from of [b, c]) member.receive("heartbeat-reply", from, 1, { round: 1 });
    member.tick(timeoutMs);
    expect(member.rejection(member.propose())).toBe(null);
  });

  test("raft: TimeoutNow starts an election without a PreVote", () => {
    const member = new OneMember(three);
    member.receive("heartbeat", b, 1, { commit: 0, round: 1 });
    member.receive("timeout-now", b, 1, {});
    expect(member.takeSent("vote-request").map(({ pre, transfer }) => [pre, transfer])).toEqual([
      [false, true],
      [false, true],
    ]);
  });

  test("raft: a voter change needs both majorities, then removes the old voters (6)", () => {
    const member = leader();
    member.change([a, b, c], [d]);
    member.accept(b, 1, 2);
    expect(member.rejection(member.change([a, d]))).toBe("member-behind");
    member.accept(d, 1, 2);
    const request = member.change([a, d]);
    expect(member.raft.configuration.outgoing).toEqual([a, b, c]);
    member.accept(d, 1, 3);
    expect(member.raft.commit).toBe(2);
    member.accept(b, 1, 3);
    expect(member.raft.commit).toBe(3);
    expect(member.raft.configuration).toEqual({
      voters: [a, d],
      outgoing: [],
      learners: [],
      removed: [b, c],
    });
    member.accept(d, 1, 4);
    expect(member.outcomes.get(request)).toEqual({ kind: "committed", index: 4 });
    expect(member.rejection(member.change([a, d], [b]))).toBe("member-removed");
  });

  test("raft: one change at a time, and none before the leader has committed in its term", () => {
    const member = leader();
    member.change([a, b, c], [d]);
    expect(member.rejection(member.change([a, b]))).toBe("change-in-flight");
    const newLeader = new OneMember(three);
    newLeader.tick(2 * timeoutMs);
    newLeader.receive("vote-reply", b, 0, { pre: true, campaign: 1, granted: true });
    newLeader.receive("vote-reply", b, 1, { pre: false, campaign: 1, granted: true });
    expect(newLeader.raft.role).toBe("leader");
    expect(newLeader.rejection(newLeader.change([a, b]))).toBe("change-in-flight");
  });

  test("raft: a removed leader steps down when its removal commits (6)", () => {
    const member = leader();
    member.change([b, c]);
    for (const index of [2, 3]) for (const from of [b, c]) member.accept(from, 1, index);
    expect(member.raft.role).toBe("follower");
    expect(member.takeSent("timeout-now")).toHaveLength(1);
    member.tick(2 * timeoutMs);
    expect(member.takeSent("vote-request")).toEqual([]);
  });

  test("raft: a member campaigns until its removal commits, without its own vote (thesis 4.2.2)", () => {
    const configuration = { voters: [b, c], outgoing: [], learners: [], removed: [a] };
    const entries = [{ kind: "configuration", index: 1, term: 1, configuration } as const];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, entries }));
    member.tick(2 * timeoutMs);
    expect(member.takeSent("vote-request").map(({ to }) => to)).toContain(b);
    member.receive("vote-reply", b, 1, { pre: true, campaign: 2, granted: true });
    expect(member.raft.role).toBe("follower");
    member.receive("vote-reply", c, 1, { pre: true, campaign: 2, granted: true });
    expect(member.raft.role).toBe("candidate");
  });

  test("raft: a truncated configuration is reverted (6)", () => {
    const configuration = { voters: [a, b], outgoing: [], learners: [], removed: [c] };
    const entries = [{ kind: "configuration", index: 1, term: 1, configuration } as const];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, entries }));
    expect(member.raft.configuration.voters).toEqual([a, b]);
    member.append(b, 2, [0, 0], [command(1, 2)]);
    expect(member.raft.configuration.voters).toEqual([a, b, c]);
  });
});
