// Corruption repair and snapshot installation on a single member.

import { describe, expect, test } from "bun:test";
import {
  a,
  b,
  c,
  command,
  bootstrapped,
  heartbeatMs,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";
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

describe("raft: snapshots", () => {
  const mark = {
    index: 5,
    term: 1,
    configuration: { ...emptyConfiguration, voters: [a, b, c] },
    bytes: 4,
  };
  const chunk = (text: string): Uint8Array => new TextEncoder().encode(text);

  test("raft: chunks are accepted in order, and the log is reset once the snapshot is durable", () => {
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, entries: [command(1, 1)] }));
    member.receive("heartbeat", b, 1, { commit: 0, round: 1 });
    const receiveChunk = (position: number, text: string): void =>
      member.receive("snapshot-chunk", b, 1, { snapshot: mark, position, chunk: chunk(text) });
    for (const [position, text] of [
      [0, "ab"],
      [0, "ab"],
      [3, "x"],
      [2, "cd"],
    ] as const)
      receiveChunk(position, text);
    expect(member.takeSent("snapshot-reply").map(({ position }) => position)).toEqual([2, 2, 2, 4]);
    expect(member.receivedChunks).toHaveLength(2);
    expect(member.raft.machine.log.last).toBe(1);
    member.step({ kind: "snapshot-installed", index: 5 });
    expect([member.raft.machine.log.base, member.raft.applied, member.restored]).toEqual([
      5,
      5,
      [5],
    ]);
    expect(member.writes.at(-1)?.reset).toEqual({ index: 5, term: 1 });
    expect(member.takeSent("append-reply").map(({ index }) => index)).toEqual([5]);
  });

  test("raft: a rejected snapshot is transferred again from the start", () => {
    const member = new OneMember(bootstrapped([a, b, c]));
    member.receive("snapshot-chunk", b, 1, { snapshot: mark, position: 0, chunk: chunk("abcd") });
    member.step({ kind: "snapshot-rejected", index: 5 });
    member.receive("snapshot-chunk", b, 1, { snapshot: mark, position: 4, chunk: chunk("") });
    expect(member.takeSent("snapshot-reply").map(({ position }) => position)).toEqual([4, 0]);
  });

  test("raft: matching entries after an installed snapshot are retained", () => {
    const entries = [1, 2, 3, 4, 5, 6, 7].map((at) => command(at, 1));
    entries[2] = { kind: "corrupt", index: 3, term: 1 };
    const member = new OneMember(bootstrapped([a, b, c], { term: 1, entries }));
    member.receive("snapshot-chunk", b, 1, { snapshot: mark, position: 0, chunk: chunk("abcd") });
    member.step({ kind: "snapshot-installed", index: 5 });
    const { log } = member.raft.machine;
    expect([log.base, log.last, log.corrupt]).toEqual([5, 7, []]);
  });

  test("raft: after a crash between snapshot and reset, only a matching log is retained", () => {
    const entries = [4, 5, 6].map((at) => command(at, 1));
    const other = [4, 5, 6].map((at) => command(at, 2));
    const same = new OneMember(bootstrapped([a, b, c], { term: 2, snapshot: mark, entries }));
    expect(same.raft.machine.log.last).toBe(6);
    const conflicting = new OneMember(
      bootstrapped([a, b, c], { term: 2, snapshot: mark, entries: other }),
    );
    expect(conflicting.raft.machine.log.last).toBe(5);
  });

  test("raft: a follower that needs compacted entries receives the snapshot", () => {
    const stored = bootstrapped([a, b, c], { term: 1, snapshot: mark });
    const member = new OneMember(stored).elect([b]);
    const rejection = { accepted: false, index: 5, hintIndex: 2, hintTerm: 1 };
    member.receive("append-reply", c, 2, rejection);
    expect(member.chunks.map(({ to, position }) => [to, position])).toEqual([[c, 0]]);
    expect(member.raft.isSendingSnapshot).toBe(true);
    member.receive("snapshot-reply", c, 2, { index: 5, position: 2 });
    expect(member.chunks.at(-1)?.position).toBe(2);
    member.accept(c, 2, 5);
    expect(member.raft.isSendingSnapshot).toBe(false);
  });
});
