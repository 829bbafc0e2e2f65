import { expect, test } from "bun:test";
import { OneMember } from "../../../test/sim/component/raft/one_member.ts";
import { memberId, toLogPosition, type LogPosition } from "../../base/ids.ts";
import type { Entry, Stored } from "../raft/raft.ts";
import { isRejected } from "../../wire/rejection.ts";
import { Journal } from "./journal.ts";

const me = memberId("me");
const other = memberId("other");
const configuration = { voters: [me, other], outgoing: [], learners: [], removed: [] };
const mark = { index: 0, term: 0, configuration, bytes: 0 };

function command(index: number, term: number): Entry {
  return { kind: "command", index, term, payload: new Uint8Array([index, term]) };
}

/**
 * Writes a journal. Each write is a term and entry indexes, which may overwrite earlier entries.
 */
function writeJournal(
  writes: readonly (readonly [term: number, ...indexes: number[]])[],
): Uint8Array[] {
  const records: Uint8Array[] = [];
  const append = (_: number, batch: Uint8Array): LogPosition => toLogPosition(records.push(batch));
  const journal = new Journal(1000);
  journal.onProgress(toLogPosition(0), 1_000_000, append);
  journal.begin({ clusterId: "c", configuration }, append);
  for (const [term, ...indexes] of writes) {
    const entries = indexes.map((index) => command(index, term));
    const state = { term, vote: other, commit: Math.max(0, term - 2) };
    journal.write({ ...state, reset: null, entries, repaired: [] }, append);
  }
  return records;
}

/** Replays the journal with some records corrupt. Returns null if it cannot be recovered. */
function replay(records: readonly Uint8Array[], ...corruptOffsets: number[]): Stored | null {
  const journal = new Journal(1000);
  for (const [i, batch] of records.entries()) {
    if (corruptOffsets.includes(i + 1)) journal.markCorrupt(i + 1);
    else if (isRejected(journal.replay(batch))) throw new Error("the journal is unreadable");
  }
  return journal.isTorn ? null : journal.takeState(mark);
}

function format(stored: Stored | null): string | null {
  if (stored === null) return null;
  return stored.entries
    .map(({ kind, index, term }) => `${index}${kind === "corrupt" ? "?" : ":"}${term}`)
    .join(" ");
}

test("journal: replays writes, including overwritten entries", () => {
  const records = writeJournal([
    [1, 1, 2, 3],
    [2, 3],
    [2, 4],
  ]);
  const stored = replay(records);
  expect(format(stored)).toBe("1:1 2:1 3:2 4:2");
  expect(stored).toMatchObject({ term: 2, vote: other, commit: 0 });
});

test("journal: the entries of a corrupt record are marked corrupt, not missing", () => {
  const records = writeJournal([
    [1, 1],
    [1, 2],
    [1, 3],
    [1, 4],
  ]);
  expect(format(replay(records, 3))).toBe("1?-1 2?1 3:1 4:1");
  expect(format(replay(records, 3, 4))).toBe("1?-1 2?-1 3?1 4:1");
});

test("journal: an entry that a corrupt record may have overwritten is marked corrupt", () => {
  const records = writeJournal([
    [1, 1, 2, 3],
    [2, 2],
    [2, 3],
  ]);
  expect(format(replay(records))).toBe("1:1 2:2 3:2");
  expect(format(replay(records, 3))).toBe("1?-1 2?2 3:2");
});

test("journal: entries committed before a corrupt record are intact", () => {
  const records = writeJournal([
    [4, 1, 2, 3],
    [4, 4],
    [4, 5],
  ]);
  expect(format(replay(records, 3))).toBe("1:4 2:4 3?4 4?4 5:4");
});

test("journal: a corrupt record without entries is harmless", () => {
  const records = writeJournal([[1, 1, 2], [3], [3, 3]]);
  expect(format(replay(records, 3))).toBe("1:1 2:1 3:3");
});

test("journal: the vote is unknown if the latest record is corrupt", () => {
  const records = writeJournal([
    [1, 1],
    [2, 2],
  ]);
  expect(replay(records, records.length)).toBeNull();
});

test("journal: the initial membership survives a corrupt first record", () => {
  const journal = new Journal(1000);
  journal.markCorrupt(1);
  for (const batch of writeJournal([[1, 1]]).slice(1)) journal.replay(batch);
  expect(journal.origin).toEqual({ clusterId: "c", configuration });
});

test.each([
  ["shorter", [1, 2]],
  ["conflicting", [1, 2, 3, 4, 5, 6]],
])(
  "journal: entries acknowledged after an interrupted snapshot installation survive (%s log)",
  (_, indexes) => {
    // The snapshot is durable, but the node crashed before it wrote the reset.
    const snapshot = { ...mark, index: 5, term: 2, bytes: 1 };
    const records = writeJournal([[1, ...indexes], [2]]);
    const append = (_offset: number, batch: Uint8Array) => toLogPosition(records.push(batch));
    for (const index of [6, 7]) {
      const journal = new Journal(1000);
      for (const batch of records) expect(journal.replay(batch)).toBeNull();
      journal.onProgress(toLogPosition(0), 1_000_000, append);
      const member = new OneMember(journal.takeState(snapshot), {}, me);
      member.append(other, 2, [index - 1, 2], [command(index, 2)]);
      expect(member.takeSent("append-reply")).toMatchObject([{ accepted: true, index }]);
      for (const write of member.writes) journal.write(write, append);
    }
  },
);
