import { expect, test } from "bun:test";
import {
  a,
  b,
  bootstrapped,
  c,
  command,
  d,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";
import { emptyConfiguration } from "./raft.ts";

const stored = bootstrapped([a, b, c], {
  term: 1,
  commit: 1,
  entries: [command(1, 1), command(2, 1)],
});
const grant = { pre: true, campaign: 2, granted: true };

function campaigning(isUnverified: boolean, learners: (typeof a)[] = []): OneMember {
  const configuration = { ...stored.snapshot.configuration, learners };
  const member = new OneMember({
    ...stored,
    snapshot: { ...stored.snapshot, configuration },
    isUnverified,
  });
  member.tick(2 * timeoutMs);
  return member;
}

/** Repeats `respond` every tenth of a timeout. Returns the time until the election starts. */
function timeToElection(member: OneMember, respond: () => void): number {
  for (let ms = 0; ms < 10 * timeoutMs; ms += timeoutMs / 10) {
    respond();
    if (member.raft.role === "candidate") return ms;
    member.tick(timeoutMs / 10);
  }
  return Infinity;
}

test.each(["candidate", "voter"])(
  "raft: a PreVote that needs a restarted %s waits for the other voter",
  (restarted) => {
    const member = campaigning(restarted === "candidate");
    member.receive("vote-reply", b, 1, { ...grant, isUnverified: restarted === "voter" });
    expect(member.raft.role).toBe("follower");
    member.takeSent("vote-request");
    member.step({ kind: "member-connected", member: c });
    expect(member.takeSent("vote-request")).toMatchObject([{ to: c, pre: true }]);
    member.receive("vote-reply", c, 1, { ...grant, isUnverified: true });
    expect(member.raft.role).toBe("candidate");
  },
);

test("raft: restarted members elect a leader without an unreachable voter after a timeout", () => {
  const member = campaigning(true);
  const ms = timeToElection(member, () => member.receive("vote-reply", b, 1, grant));
  expect(ms).toBeWithin(4 * timeoutMs, 5 * timeoutMs);
});

test("raft: voters that lack a learner's committed entries elect no leader", () => {
  const member = campaigning(true, [d]);
  expect(member.takeSent("vote-request").map(({ to }) => to)).toEqual([b, c, d]);
  const ms = timeToElection(member, () => {
    for (const voter of [b, c])
      member.receive("vote-reply", voter, 1, { ...grant, isUnverified: true });
    member.receive("vote-reply", d, 1, { ...grant, granted: false, commit: 3 });
  });
  expect(ms).toBe(Infinity);
  expect(member.logged).toContain("metadata-rolled-back");
});

test("raft: a restarted member commits nothing that only its previous process has compared", () => {
  const member = new OneMember({ ...stored, isUnverified: true });
  member.receive("heartbeat", b, 2, { commit: 3, round: 1 });
  expect([member.raft.commit, member.raft.hasLostEntries]).toEqual([1, true]);
  expect(member.takeSent("append-reply")).toMatchObject([
    { accepted: false, index: 3, hintIndex: 2 },
  ]);
  const request = { pre: true, transfer: false, campaign: 3, lastIndex: 0, lastTerm: 0 };
  member.receive("vote-request", c, 2, request);
  member.append(b, 2, [1, 1], [command(2, 2), command(3, 2)], 3);
  member.receive("vote-request", c, 2, request);
  expect(
    member.takeSent("vote-reply").map(({ isUnverified, commit }) => [isUnverified, commit]),
  ).toEqual([
    [true, 1],
    [undefined, 3],
  ]);
});

test("raft: the leader resends the entries that a follower has lost", () => {
  const leader = new OneMember(stored).elect([b, c]);
  leader.reject(b, 2, 3, 1);
  expect(leader.raft.matchOf(b)).toBe(0);
  expect(leader.takeSent("append")).toMatchObject([
    { to: b, prevIndex: 1, entries: [{ index: 2 }, { index: 3 }] },
  ]);
});

test("raft: a member notices a leader that contradicts a committed entry", () => {
  const member = new OneMember(stored);
  member.append(b, 2, [1, 1], [command(2, 2)]);
  expect(member.raft.hasDiverged).toBe(false);
  member.sent = [];
  member.append(c, 3, [0, 0], [command(1, 3)]);
  expect(member.raft.hasDiverged).toBe(true);
  expect(member.sent).toEqual([]);
});

test("raft: a member does not install a snapshot that contradicts a committed entry", () => {
  const member = new OneMember(stored);
  member.append(b, 2, [1, 1], [command(2, 2)]);
  const snapshot = { index: 1, term: 3, configuration: emptyConfiguration, bytes: 1 };
  member.receive("snapshot-chunk", c, 3, { snapshot, position: 0, chunk: new Uint8Array(1) });
  expect([member.raft.hasDiverged, member.receivedChunks]).toEqual([true, []]);
});
