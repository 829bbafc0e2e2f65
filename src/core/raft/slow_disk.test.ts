// A follower with a slow journal keeps receiving entries, but they count only once synced.

import { expect, test } from "bun:test";
import { raftJournalSlowMs } from "../../limits/limits.ts";
import {
  a,
  b,
  bootstrapped,
  c,
  command,
  OneMember,
} from "../../../test/sim/component/raft/one_member.ts";
import type { RaftLimits } from "./raft.ts";

const entryBytes = 64;

/** Member b has received entries 2 and 3, but has not synced them. */
function leaderWithReceipt(limits: Partial<RaftLimits>): OneMember {
  const member = new OneMember(bootstrapped([a, b, c]), limits).elect([b, c]);
  for (let i = 0; i < 2; i += 1) member.propose();
  expect(appendsToB(member)).toEqual([1, 2]);
  sendReceipt(member, 3);
  return member;
}

function sendReceipt(member: OneMember, hintIndex: number): void {
  member.receive("append-reply", b, 1, { accepted: true, index: 0, hintIndex, hintTerm: 0 });
}

/** The `prevIndex` of each append with entries since the last call. */
function appendsToB(member: OneMember): number[] {
  const appends = member.takeSent("append").filter(({ to }) => to === b);
  return appends.filter(({ entries }) => entries.length > 0).map(({ prevIndex }) => prevIndex);
}

test("raft: a follower with a slow journal sends a receipt, and acknowledges after the sync", () => {
  const member = new OneMember(bootstrapped([a, b, c], { term: 1 }));
  member.autoSync = false;
  member.append(b, 1, [0, 0], [command(1, 1)]);
  expect(member.sent).toEqual([]);
  member.step({ kind: "tick", now: raftJournalSlowMs });
  member.append(b, 1, [1, 1], [command(2, 1)]);
  expect(member.takeSent("append-reply")).toMatchObject([{ index: 0, hintIndex: 2 }]);
  member.sync();
  expect(member.takeSent("append-reply").at(-1)).toMatchObject({ accepted: true, index: 2 });
});

test("raft: a receipt makes room for another append, but commits nothing", () => {
  const member = leaderWithReceipt({ inflightMax: 2 });
  for (let i = 0; i < 2; i += 1) member.propose();
  expect([appendsToB(member), member.raft.commit]).toEqual([[3], 1]);
  member.accept(b, 1, 3);
  expect(member.raft.commit).toBe(3);
});

test("raft: received bytes stay in the window until they are synced", () => {
  const member = leaderWithReceipt({ inflightBytesMax: 2 * entryBytes });
  member.propose();
  expect(appendsToB(member)).toEqual([]);
  member.accept(b, 1, 3);
  expect(appendsToB(member)).toEqual([3]);
});

test("raft: a receipt ends a probe, and received entries are not sent again", () => {
  const member = leaderWithReceipt({});
  member.propose();
  member.reject(b, 1, 4, 3);
  sendReceipt(member, 4);
  member.sent = [];
  for (let i = 0; i < 2; i += 1) member.propose();
  expect(appendsToB(member)).toEqual([4, 5]);
});
