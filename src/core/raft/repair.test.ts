// Corruption repair on a single member.

import { describe, expect, test } from "bun:test";
import {
  a,
  b,
  c,
  command,
  corrupt,
  d,
  bootstrapped,
  heartbeatMs,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";
import { toLogPosition } from "../../base/ids.ts";
import { type Entry, emptyConfiguration, unknownTerm } from "./raft.ts";

function withCorruptEntry(index: number, term: number, commit = 0): OneMember {
  const entries: Entry[] = [1, 2, 3, 4].map((at) => command(at, at < 3 ? 1 : 2));
  entries[index - 1] = { kind: "corrupt", index, term };
  return new OneMember(bootstrapped([a, b, c], { term: 2, commit, entries }));
}

describe("raft: corruption", () => {
  test("raft: a member with a corrupt log does not campaign", () => {
    const member = withCorruptEntry(2, 1);
    for (let i = 0; i < 10; i += 1) member.tick(timeoutMs);
    expect(member.takeSent("vote-request")).toEqual([]);
  });

  test("raft: corrupt entries count toward the election restriction", () => {
    for (const [lastIndex, granted] of [
      [4, true],
      [3, false],
    ] as const) {
      const request = { pre: false, transfer: false, campaign: 3, lastIndex, lastTerm: 2 };
      const member = withCorruptEntry(4, 2);
      member.receive("vote-request", b, 3, request);
      expect(member.takeSent("vote-reply").map((reply) => reply.granted)).toEqual([granted]);
    }
  });

  test("raft: a lost term is assumed to be the highest possible", () => {
    const request = { pre: false, transfer: false, campaign: 4, lastIndex: 9 };
    const member = withCorruptEntry(4, unknownTerm);
    member.receive("vote-request", b, 4, { ...request, lastTerm: 1 });
    expect(member.takeSent("vote-reply").map((reply) => reply.granted)).toEqual([false]);
  });

  test("raft: a repair is requested from all members and accepts only the same entry", () => {
    const member = withCorruptEntry(2, 1, 4);
    member.tick(heartbeatMs);
    expect(member.takeSent("repair-request").map(({ to, index }) => [to, index])).toEqual([
      [b, 2],
      [c, 2],
    ]);
    expect(member.applied.map(({ index }) => index)).toEqual([1]);
    const reply = { index: 2, entryTerm: 1, prevTerm: 1, nextTerm: 2, committed: true };
    member.receive("repair-reply", b, 2, { ...reply, entry: command(2, 2) });
    expect(member.raft.machine.log.corrupt).toEqual([2]);
    member.receive("repair-reply", b, 2, { ...reply, entry: command(2, 1) });
    expect(member.raft.machine.log.corrupt).toEqual([]);
    expect(member.writes.at(-1)?.repaired.map(({ index }) => index)).toEqual([2]);
    expect(member.applied.map(({ index }) => index)).toEqual([1, 2, 3, 4]);
  });

  test("raft: a repaired entry is acknowledged only when durable", () => {
    const member = withCorruptEntry(2, 1);
    member.receive("heartbeat", b, 2, { commit: 0, round: 1 });
    member.autoSync = false;
    member.append(b, 2, [1, 1], [command(2, 1), command(3, 2)]);
    expect(member.takeSent("append-reply")).toEqual([]);
    member.sync();
    expect(member.takeSent("append-reply").map(({ index }) => index)).toEqual([3]);
  });

  test("raft: appends after a corrupt entry are rejected until the leader repairs it", () => {
    const member = withCorruptEntry(2, 1);
    member.append(b, 2, [4, 2], []);
    const [reply] = member.takeSent("append-reply");
    expect([reply?.accepted, reply?.hintIndex]).toEqual([false, 1]);
    member.tick(heartbeatMs);
    expect(member.takeSent("repair-request").map(({ to }) => to)).toEqual([b]);
  });

  test("raft: an entry with a lost term is repaired only if the next entry's term matches", () => {
    const member = withCorruptEntry(2, unknownTerm);
    const reply = { index: 2, entryTerm: unknownTerm, prevTerm: 1, committed: false };
    member.receive("repair-reply", b, 2, { ...reply, entry: command(2, 1), nextTerm: 1 });
    expect(member.raft.machine.log.corrupt).toEqual([2]);
    member.receive("repair-reply", b, 2, { ...reply, entry: command(2, 1), nextTerm: 2 });
    expect(member.raft.machine.log.corrupt).toEqual([]);
  });

  test("raft: a lost last entry is replaced by a committed entry with the same predecessor", () => {
    const reply = { index: 4, entryTerm: unknownTerm, nextTerm: 0, committed: true };
    const member = withCorruptEntry(4, unknownTerm);
    member.receive("repair-reply", b, 2, { ...reply, entry: command(4, 2), prevTerm: 1 });
    expect(member.raft.machine.log.corrupt).toEqual([4]);
    member.receive("repair-reply", b, 2, { ...reply, entry: command(4, 2), prevTerm: 2 });
    expect(member.raft.machine.log.corrupt).toEqual([]);
  });

  test("raft: a corrupt entry is truncated once a majority lacks it in a later term", () => {
    const member = withCorruptEntry(4, 2);
    const absent = {
      index: 4,
      entryTerm: 2,
      entry: null,
      prevTerm: 0,
      nextTerm: 0,
      committed: false,
    };
    member.receive("repair-reply", b, 2, absent);
    expect(member.raft.term).toBe(2);
    member.receive("repair-reply", c, 2, absent);
    expect([member.raft.term, member.raft.machine.log.corrupt]).toEqual([3, [4]]);
    for (const from of [b, c]) member.receive("repair-reply", from, 3, absent);
    expect([member.raft.machine.log.last, member.raft.machine.log.corrupt]).toEqual([3, []]);
  });

  test("raft: reports that one entry is absent do not count for the next corrupt entry", () => {
    const entries: Entry[] = [command(1, 1)];
    for (const index of [2, 3]) entries.push({ kind: "corrupt", index, term: 1 });
    const member = new OneMember(bootstrapped([a, b, c], { term: 3, entries }));
    const absent = { entryTerm: 1, entry: null, prevTerm: 0, nextTerm: 0, committed: false };
    member.receive("repair-reply", b, 3, { ...absent, index: 2 });
    const reply = { index: 2, entryTerm: 1, prevTerm: 1, nextTerm: 0, committed: false };
    member.receive("repair-reply", c, 3, { ...reply, entry: command(2, 1) });
    expect(member.raft.machine.log.corrupt).toEqual([3]);
    member.receive("repair-reply", c, 3, { ...absent, index: 3 });
    expect(member.raft.machine.log.corrupt).toEqual([3]);
    member.receive("repair-reply", b, 3, { ...absent, index: 3 });
    expect(member.raft.machine.log.last).toBe(2);
  });

  test("raft: a committed corrupt entry is never truncated", () => {
    const member = withCorruptEntry(4, 2, 4);
    const absent = {
      index: 4,
      entryTerm: 2,
      entry: null,
      prevTerm: 0,
      nextTerm: 0,
      committed: false,
    };
    for (const from of [b, c]) member.receive("repair-reply", from, 9, absent);
    expect(member.raft.machine.log.corrupt).toEqual([4]);
  });

  test("raft: a member reports an entry as absent only while it has no leader", () => {
    const member = new OneMember(bootstrapped([a, b, c]));
    member.receive("repair-request", c, 1, { index: 4, entryTerm: 1 });
    expect(member.takeSent("repair-reply").map(({ entry }) => entry)).toEqual([null]);
    member.receive("heartbeat", b, 1, { commit: 0, round: 1 });
    member.receive("repair-request", c, 1, { index: 4, entryTerm: 1 });
    expect(member.takeSent("repair-reply")).toEqual([]);
  });
});

describe("raft: the leader repairs entries with lost terms", () => {
  /** Appends entries of these terms from index 2 on. Returns the acknowledged index and the log's terms. */
  function repair(terms: number[], commit = 0, last = corrupt(4, 2)) {
    const entries = [command(1, 1), corrupt(2), corrupt(3), last];
    const member = new OneMember(bootstrapped([a, b, c], { term: 2, commit, entries }));
    member.append(
      b,
      3,
      [1, 1],
      terms.map((term, i) => command(2 + i, term)),
    );
    const log = member.raft.machine.log.entries.map(({ term }) =>
      term === unknownTerm ? "?" : term,
    );
    return [member.takeSent("append-reply")[0]?.index, log.join(" ")];
  }

  test("an append must reach the next known term", () => {
    expect(repair([1, 2])).toEqual([1, "1 ? ? 2"]);
    expect(repair([1, 2, 2])).toEqual([4, "1 1 2 2"]);
    expect(repair([1, 1, 1])).toEqual([4, "1 1 1 1"]);
  });

  test("committed entries need no verification", () => {
    expect(repair([1, 2], 2)).toEqual([2, "1 1 ? 2"]);
  });

  test("a leader with a shorter log replaces them", () => {
    expect(repair([3])).toEqual([2, "1 3"]);
    expect(repair([1, 3])).toEqual([3, "1 1 3"]);
  });

  test("a log that ends without a known term is repaired too", () => {
    expect(repair([1], 0, corrupt(4))).toEqual([2, "1 1 ? ?"]);
    expect(repair([1, 3], 0, corrupt(4))).toEqual([3, "1 1 3"]);
  });
});

describe("raft: repair messages", () => {
  const reply = { index: 2, entryTerm: 1, prevTerm: 1, nextTerm: 0, committed: true };

  test("the leader resends an entry and its successors, but only to a member", () => {
    const member = new OneMember(
      bootstrapped([a, b, c], { term: 1, entries: [command(1, 1)] }),
    ).elect([b, c]);
    for (const [from, index] of [
      [b, 1],
      [c, 3],
      [d, 1],
    ] as const)
      member.receive("repair-request", from, 2, { index, entryTerm: 1 });
    expect(member.sent).toMatchObject([
      { to: b, prevIndex: 0, entries: [{ index: 1 }, { index: 2 }] },
    ]);
  });

  test("a follower supplies intact entries, and never reports a corrupt one as absent", () => {
    const member = withCorruptEntry(4, unknownTerm, 2);
    for (const index of [2, 3, 4])
      member.receive("repair-request", b, 1, { index, entryTerm: unknownTerm });
    member.receive("repair-request", b, 1, { index: 4, entryTerm: 1 });
    expect(member.sent).toMatchObject([
      { entry: command(2, 1), prevTerm: 1, nextTerm: 2, committed: true },
      { entry: command(3, 2), prevTerm: 1, nextTerm: 0, committed: false },
    ]);
  });

  test("an entry that both sides know to be committed is repaired once", () => {
    const member = withCorruptEntry(2, unknownTerm, 2);
    for (const from of [b, c])
      member.receive("repair-reply", from, 2, {
        ...reply,
        entryTerm: unknownTerm,
        entry: command(2, 1),
      });
    expect(member.writes.flatMap(({ repaired }) => repaired)).toEqual([command(2, 1)]);
  });

  test("a repaired membership change takes its place before later ones", () => {
    const change = (index: number, learners: (typeof d)[]): Entry => ({
      kind: "configuration",
      index,
      term: 1,
      configuration: { ...emptyConfiguration, voters: [a, b, c], learners },
    });
    const entries = [command(1, 1), corrupt(2, 1), change(3, [])];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, commit: 2, entries }));
    member.receive("repair-reply", b, 1, { ...reply, entry: change(2, [d]) });
    expect([
      member.raft.appliedMetadata.configuration.learners,
      member.raft.configuration.learners,
    ]).toEqual([[d], []]);
  });

  test("of two repairs in flight, each is applied after its own sync", () => {
    const entries = [command(1, 1), corrupt(2, 1), corrupt(3, 1), command(4, 1)];
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, commit: 4, entries }));
    member.autoSync = false;
    for (const index of [2, 3])
      member.receive("repair-reply", b, 1, { ...reply, index, entry: command(index, 1) });
    for (const [position, applied] of [
      [1, 2],
      [1, 2],
      [2, 4],
    ] as const) {
      member.step({ kind: "persisted", position: toLogPosition(position) });
      expect(member.raft.applied).toBe(applied);
    }
  });

  test("a member that does not know the voters yet truncates nothing", () => {
    const member = new OneMember(
      bootstrapped([], { term: 1, entries: [command(1, 1), corrupt(2, 1)] }),
    );
    member.receive("repair-reply", b, 2, { ...reply, entry: null, committed: false });
    expect(member.raft.last).toBe(2);
  });
});
