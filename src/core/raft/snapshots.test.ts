// Taking, sending and installing snapshots on a single member.

import { describe, expect, test } from "bun:test";
import {
  a,
  b,
  c,
  d,
  bootstrapped,
  command,
  corrupt,
  heartbeatMs,
  OneMember,
  timeoutMs,
} from "../../../test/sim/component/raft/one_member.ts";
import { type Entry, emptyConfiguration } from "./raft.ts";

const mark = {
  index: 5,
  term: 1,
  configuration: { ...emptyConfiguration, voters: [a, b, c] },
  bytes: 4,
};
const chunk = (text: string): Uint8Array => new TextEncoder().encode(text);

const commands = (...indexes: number[]): Entry[] => indexes.map((index) => command(index, 1));
const acknowledged = (member: OneMember) =>
  member.takeSent("append-reply").map(({ index }) => index);
/** The chunks sent since the last call, as "snapshot index@position". */
const takeChunks = ({ chunks }: OneMember) =>
  chunks.splice(0).map(({ snapshot, position }) => `${snapshot.index}@${position}`);

/** A follower that has received a whole snapshot and is still writing it. */
function installing(entries: Entry[], snapshot = mark): OneMember {
  const member = new OneMember(bootstrapped([a, b, c], { term: 3, entries }));
  member.receive("snapshot-chunk", b, 3, { snapshot, position: 0, chunk: chunk("abcd") });
  return member;
}

function installed(entries: Entry[], snapshot = mark): OneMember {
  const member = installing(entries, snapshot);
  member.step({ kind: "snapshot-installed", index: 5 });
  return member;
}

/** The leader of term 2, which has sent the first chunk to c. */
function sending(): OneMember {
  const member = new OneMember(bootstrapped([a, b, c], { term: 1, snapshot: mark })).elect([b]);
  member.reject(c, 2, 5);
  expect(takeChunks(member)).toEqual(["5@0"]);
  return member;
}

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
  expect([member.raft.machine.log.base, member.raft.applied, member.restored]).toEqual([5, 5, [5]]);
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

test("raft: a snapshot has the term and membership of the last applied entry", () => {
  const member = new OneMember(bootstrapped([a, b, c])).elect([b]);
  member.change([a, b, c], [d]);
  expect(member.raft.appliedMetadata).toEqual({
    index: 1,
    term: 1,
    configuration: mark.configuration,
  });
});

test("raft: a chunk is resent after a timeout, but not for duplicate or unrelated replies", () => {
  const member = sending();
  for (const [from, index, position] of [
    [c, 5, 2],
    [c, 5, 2],
    [c, 4, 3],
    [b, 5, 3],
    [d, 5, 3],
  ] as const)
    member.receive("snapshot-reply", from, 2, { index, position });
  member.reject(c, 2, 5);
  member.tick(heartbeatMs);
  expect(takeChunks(member)).toEqual(["5@2"]);
  // The chunk is in transit for as long as the heartbeats after it are.
  member.tick(timeoutMs);
  expect(takeChunks(member)).toEqual([]);
  member.receive("heartbeat-reply", c, 2, { round: member.raft.machine.round });
  member.tick(heartbeatMs);
  expect(takeChunks(member)).toEqual(["5@2"]);
});

test.each(["heartbeat", "reply"])(
  "raft: a newer snapshot restarts the transfer (at the next %s)",
  (event) => {
    const member = sending();
    member.step({ kind: "snapshot-saved", index: 6, bytes: 4 });
    if (event === "heartbeat") member.tick(heartbeatMs);
    else member.receive("snapshot-reply", c, 2, { index: 5, position: 2 });
    expect(takeChunks(member)).toEqual(["6@0"]);
  },
);

test("raft: a follower whose window was full during compaction gets the snapshot", () => {
  const member = new OneMember(bootstrapped([a, b, c]), { inflightMax: 1, retainedBytes: 0 }).elect(
    [b, c],
  );
  for (const index of [2, 3]) {
    member.propose();
    member.accept(b, 1, index);
  }
  member.step({ kind: "snapshot-saved", index: 3, bytes: 4 });
  member.accept(c, 1, 2);
  expect(takeChunks(member)).toEqual(["3@0"]);
});

test("raft: the leader repairs a compacted entry with one snapshot transfer", () => {
  const member = sending();
  for (let i = 0; i < 2; i += 1) member.receive("repair-request", b, 2, { index: 3, entryTerm: 1 });
  expect(member.chunks).toMatchObject([{ to: b, position: 0 }]);
});

test("raft: a follower repairs a compacted entry with its snapshot, once its term is durable", () => {
  const member = new OneMember(bootstrapped([a, b, c], { term: 1, snapshot: mark }));
  member.receive("repair-request", b, 2, { index: 3, entryTerm: 1 });
  expect(takeChunks(member)).toEqual([]);
  member.receive("repair-request", b, 2, { index: 3, entryTerm: 1 });
  for (const [index, position] of [
    [5, 2],
    [4, 3],
    [5, 4],
  ] as const)
    member.receive("snapshot-reply", b, 1, { index, position });
  expect(takeChunks(member)).toEqual(["5@0", "5@2"]);
});

test("raft: a snapshot that the log already covers only commits it", () => {
  const member = installing(commands(1, 2, 3, 4, 5, 6));
  member.receive("snapshot-chunk", b, 3, { snapshot: mark, position: 0, chunk: chunk("ab") });
  expect([member.raft.applied, member.receivedChunks, acknowledged(member)]).toEqual([
    5,
    [],
    [5, 5],
  ]);
});

test("raft: another sender takes over a transfer only after a timeout, and never a complete one", () => {
  const member = new OneMember(bootstrapped([a, b, c]));
  for (const [waitMs, from, text] of [
    [0, b, "bb"],
    [0, c, "xx"],
    [timeoutMs, c, "cccc"],
    [timeoutMs, b, "yy"],
  ] as const) {
    member.tick(waitMs);
    member.receive("snapshot-chunk", from, 1, { snapshot: mark, position: 0, chunk: chunk(text) });
  }
  expect(member.receivedChunks).toEqual([chunk("bb"), chunk("cccc")]);
});

test.each([5, 6])(
  "raft: a snapshot that appends overtook does not roll the state back (latest snapshot: %d)",
  (latest) => {
    const member = installing([]);
    member.append(b, 3, [0, 0], commands(1, 2, 3, 4, 5, 6), 6);
    if (latest === 6) member.step({ kind: "snapshot-saved", index: 6, bytes: 4 });
    member.step({ kind: "snapshot-installed", index: 5 });
    expect([member.restored, member.raft.applied, member.raft.machine.log.snapshot.index]).toEqual([
      [],
      6,
      latest,
    ]);
  },
);

test("raft: late completions and appends do not disturb an installed snapshot", () => {
  const member = installed(commands(1));
  member.step({ kind: "snapshot-saved", index: 1, bytes: 4 });
  member.step({ kind: "snapshot-installed", index: 5 });
  member.append(b, 3, [1, 1], commands(2));
  expect([member.restored, member.raft.machine.log.snapshot, acknowledged(member)]).toEqual([
    [5],
    mark,
    [5],
  ]);
});

test("raft: a candidate that installs a snapshot abandons its election", () => {
  const member = installing([]);
  member.tick(2 * timeoutMs);
  member.receive("vote-reply", c, 3, { pre: true, campaign: 4, granted: true });
  expect(member.raft.role).toBe("candidate");
  member.step({ kind: "snapshot-installed", index: 5 });
  expect(member.raft.role).toBe("follower");
});

test("raft: unsynced entries that a snapshot discards never count as durable", () => {
  const member = installing([], { ...mark, term: 2 });
  member.autoSync = false;
  member.append(b, 3, [0, 0], commands(1, 2, 3, 4, 5, 6));
  member.step({ kind: "snapshot-installed", index: 5 });
  member.sync();
  expect(member.raft.machine.journal.stable).toBe(5);
});

test("raft: a snapshot that covers a corrupt membership change supplies the membership", () => {
  const configuration = { ...emptyConfiguration, voters: [a, b, d] };
  const member = installed([...commands(1, 2), corrupt(3, 1), ...commands(4, 5, 6)], {
    ...mark,
    configuration,
  });
  expect(member.raft.configuration).toEqual(configuration);
});

describe.each(["installed", "found at startup"])(
  "raft: a snapshot ends at an entry with a lost term (%s)",
  (how) => {
    const snapshot = { ...mark, term: 2 };
    function followedBy(...rest: Entry[]): OneMember {
      const entries = [...commands(1, 2, 3, 4), corrupt(5), ...rest];
      return how === "installed"
        ? installed(entries, snapshot)
        : new OneMember(bootstrapped([a, b, c], { term: 3, snapshot, entries }));
    }

    test("later entries of an older term are discarded", () => {
      expect(followedBy(corrupt(6, 1)).raft.last).toBe(5);
    });

    test("the next entry is fetched again, whether or not it is corrupt", () => {
      for (const next of [command(6, 3), corrupt(6, 3)])
        expect(followedBy(next, corrupt(7, 3)).raft.machine.log.corrupt).toEqual([6, 7]);
    });

    test.each([
      [2, "command"],
      [1, undefined],
      [0, "corrupt"],
    ] as const)(
      "the next entry must follow the snapshot on a peer too (previous term %d)",
      (prevTerm, kind) => {
        const member = followedBy(command(6, 3));
        member.receive("repair-reply", c, 3, {
          index: 6,
          entryTerm: 3,
          entry: command(6, 3),
          prevTerm,
          nextTerm: 0,
          committed: false,
        });
        expect(member.raft.entryAt(6)?.kind).toBe(kind);
      },
    );
  },
);
