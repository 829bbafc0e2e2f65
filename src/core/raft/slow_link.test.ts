// Heartbeats wait behind a large message on a slow link. That must not cause a second copy, or an election.

import { expect, test } from "bun:test";
import {
  a,
  b,
  bootstrapped,
  c,
  heartbeatMs,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";

function takeAppendCount(member: OneMember): number {
  return member.takeSent("append").filter(({ to, entries }) => to === b && entries.length > 0)
    .length;
}

/** Returns the round of the heartbeats. */
function heartbeat(member: OneMember): number {
  member.tick(heartbeatMs);
  return member.takeSent("heartbeat").at(-1)?.round ?? NaN;
}

test("raft: a probe is repeated only after the reply to a later heartbeat, or a reconnect", () => {
  const member = new OneMember(bootstrapped([a, b, c])).elect([b, c]);
  member.propose();
  const earlier = heartbeat(member);
  member.sent = [];
  member.reject(b, 1, 2, 1);
  expect(takeAppendCount(member)).toBe(1);
  member.receive("heartbeat-reply", b, 1, { round: earlier });
  expect(takeAppendCount(member)).toBe(0);
  const round = heartbeat(member);
  member.receive("heartbeat-reply", b, 1, { round });
  expect(takeAppendCount(member)).toBe(1);
  member.step({ kind: "member-connected", member: b });
  member.receive("heartbeat-reply", b, 1, { round });
  expect(takeAppendCount(member)).toBe(1);
});

test("raft: entries for a repair are sent again only after the reply to a later heartbeat", () => {
  const member = new OneMember(bootstrapped([a, b, c])).elect([b, c]);
  const request = (): number => {
    member.receive("repair-request", b, 1, { index: 1, entryTerm: 1 });
    return takeAppendCount(member);
  };
  expect([request(), request()]).toEqual([1, 0]);
  member.receive("heartbeat-reply", b, 1, { round: heartbeat(member) });
  expect(request()).toBe(1);
});

test("raft: a transfer that makes progress keeps a leader and its follower", () => {
  const leader = new OneMember(bootstrapped([a, b, c])).elect([b, c]);
  const follower = new OneMember(bootstrapped([a, b, c], { term: 1 }));
  follower.receive("heartbeat", b, 1, { commit: 0, round: 1 });
  const run = (hasProgress: boolean) => {
    for (let ms = 0; ms < 3 * timeoutMs; ms += heartbeatMs)
      for (const member of [leader, follower]) {
        if (hasProgress) member.step({ kind: "member-progress", member: b });
        member.tick(heartbeatMs);
      }
    return [leader.raft.leader, follower.raft.leader];
  };
  expect(run(true)).toEqual([a, b]);
  expect(run(false)).toEqual([null, null]);
});
