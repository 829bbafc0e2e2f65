// One test for each Raft limit.

import { expect, test } from "bun:test";
import { memberId } from "../../base/ids.ts";
import {
  a,
  b,
  c,
  command,
  d,
  e,
  bootstrapped,
  OneMember,
} from "../../../test/sim/component/raft/one_member.ts";
import type { RaftLimits } from "./raft.ts";

const entryBytes = 64;

function leader(limits: Partial<RaftLimits>): OneMember {
  return new OneMember(bootstrapped([a, b, c]), limits).elect([b, c]);
}

test("raft: pending proposals are limited (requestsMax)", () => {
  const member = leader({ requestsMax: 2 });
  const requests = [member.propose(), member.propose(), member.propose()];
  expect(requests.map((request) => member.rejection(request))).toEqual([null, null, "busy"]);
  expect(member.rejection(member.change([a, b]))).toBe("busy");
});

test("raft: uncommitted bytes are limited, but one entry always fits (uncommittedBytesMax)", () => {
  const member = leader({ uncommittedBytesMax: 100 });
  const large = member.propose(1000);
  expect(member.rejection(large)).toBe(null);
  expect(member.rejection(member.propose())).toBe("busy");
  member.accept(b, 1, 2);
  expect(member.outcomes.get(large)?.kind).toBe("committed");
  expect(member.rejection(member.propose())).toBe(null);
});

test("raft: the number of in-flight appends is limited (inflightMax)", () => {
  const member = leader({ inflightMax: 2 });
  for (let i = 0; i < 5; i += 1) member.propose();
  expect(member.takeSent("append").filter(({ to }) => to === b)).toHaveLength(2);
  member.accept(b, 1, 2);
  expect(member.takeSent("append").filter(({ to }) => to === b).length).toBeGreaterThan(0);
});

test("raft: the size of in-flight appends is limited (inflightBytesMax)", () => {
  const member = leader({ inflightBytesMax: 3 * entryBytes });
  for (let i = 0; i < 5; i += 1) member.propose();
  expect(member.takeSent("append").filter(({ to }) => to === b)).toHaveLength(3);
});

test("raft: an append is limited in size but can always hold two entries (appendBytes)", () => {
  const member = leader({ appendBytes: 1, inflightMax: 1 });
  for (let i = 0; i < 5; i += 1) member.propose(100);
  member.takeSent("append");
  member.accept(b, 1, 2);
  const [append] = member.takeSent("append").filter(({ to }) => to === b);
  expect(append?.entries.map(({ index }) => index)).toEqual([3, 4]);
});

test("raft: pending reads are limited (readsMax)", () => {
  const member = leader({ readsMax: 1 });
  const first = member.read();
  const second = member.read();
  expect([member.reads.get(first), member.reads.get(second)]).toEqual([undefined, "busy"]);
});

test("raft: the oldest message waiting for a sync is dropped at the limit (heldMax)", () => {
  const member = new OneMember(bootstrapped([a, b, c]), { heldMax: 2 });
  member.autoSync = false;
  for (let index = 1; index <= 4; index += 1)
    member.append(b, 1, [index - 1, index === 1 ? 0 : 1], [command(index, 1)]);
  member.sync();
  expect(member.takeSent("append-reply").map(({ index }) => index)).toEqual([3, 4]);
});

test("raft: oversized, duplicate and empty memberships are rejected (votersMax, membersMax)", () => {
  const member = leader({ votersMax: 3, membersMax: 4 });
  expect(member.rejection(member.change([a, b, c, d]))).toBe("members-invalid");
  expect(member.rejection(member.change([a, b, c], [d, e]))).toBe("members-invalid");
  expect(member.rejection(member.change([a, a, b]))).toBe("members-invalid");
  expect(member.rejection(member.change([]))).toBe("members-invalid");
});

test("raft: a learner that is behind does not become a voter (promotionLagMax)", () => {
  const member = leader({ promotionLagMax: 1 });
  member.change([a, b, c], [d]);
  member.accept(b, 1, 2);
  member.accept(d, 1, 2);
  for (let i = 0; i < 2; i += 1) member.accept(b, 1, 2 + member.propose() - 1);
  const behind = member.change([a, b, c, d]);
  expect(member.rejection(behind)).toBe("member-behind");
  member.accept(d, 1, member.raft.machine.log.last);
  expect(member.rejection(member.change([a, b, c, d]))).toBe(null);
});

test("raft: only the most recently removed members are remembered (removedMax)", () => {
  const member = leader({ removedMax: 2 });
  const temporary = ["x", "y", "z"].map((id) => memberId(id));
  for (const id of temporary) {
    member.change([a, b, c], [id]);
    member.accept(b, 1, member.raft.machine.log.last);
    member.change([a, b, c]);
    member.accept(b, 1, member.raft.machine.log.last);
  }
  expect(member.raft.configuration.removed).toEqual(temporary.slice(1));
});

test("raft: compaction retains some entries below the snapshot (retainedBytes)", () => {
  const member = leader({ retainedBytes: 2 * (entryBytes + 1) });
  for (let i = 0; i < 9; i += 1) member.propose();
  member.accept(b, 1, 10);
  member.step({ kind: "snapshot-saved", index: 10, bytes: 1 });
  expect(member.trimmed).toEqual([8]);
  expect(member.raft.machine.log.base).toBe(8);
});

test("raft: compaction retains no entry from before the previous snapshot", () => {
  const member = leader({ retainedBytes: 100 * entryBytes });
  for (let i = 0; i < 9; i += 1) member.propose();
  member.accept(b, 1, 10);
  for (const index of [4, 7, 10]) member.step({ kind: "snapshot-saved", index, bytes: 1 });
  expect(member.raft.machine.log.base).toBe(7);
});
