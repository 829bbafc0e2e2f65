import { expect, test } from "bun:test";
import { memberId, ticket, type Ticket } from "../../base/ids.ts";
import type { Entry, Stored } from "../raft/raft.ts";
import { isRejected } from "../../wire/rejection.ts";
import { Journal } from "./journal.ts";

const [me, other] = [memberId("me"), memberId("other")];
const configuration = { voters: [me, other], outgoing: [], learners: [], removed: [] };
const mark = { index: 0, term: 0, configuration, bytes: 0 };

function command(index: number, term: number): Entry {
  return { kind: "command", index, term, payload: new Uint8Array([index, term]) };
}

/** A journal of these writes: each a term and its entries, the first of which may replace others. */
function written(writes: readonly (readonly [term: number, ...indexes: number[]])[]): Uint8Array[] {
  const records: Uint8Array[] = [];
  const append = (_: number, batch: Uint8Array): Ticket => ticket(records.push(batch));
  const journal = new Journal(1000);
  journal.progress(ticket(0), 1_000_000, append);
  journal.begin({ clusterId: "c", configuration }, append);
  for (const [term, ...indexes] of writes) {
    const entries = indexes.map((index) => command(index, term));
    const state = { term, vote: other, commit: Math.max(0, term - 2) };
    journal.write({ ...state, reset: null, entries, repaired: [] }, append);
  }
  return records;
}

/** What a start finds when some records are damaged; null: their loss cannot be told. */
function found(records: readonly Uint8Array[], ...damaged: number[]): Stored | null {
  const journal = new Journal(1000);
  for (const [i, batch] of records.entries()) {
    if (damaged.includes(i + 1)) journal.lost(i + 1);
    else if (isRejected(journal.replay(batch))) throw new Error("the journal can be read");
  }
  return journal.isTorn ? null : journal.stored(mark);
}

function shown(stored: Stored | null): string | null {
  if (stored === null) return null;
  return stored.entries
    .map(({ kind, index, term }) => `${index}${kind === "corrupt" ? "?" : ":"}${term}`)
    .join(" ");
}

test("node: a journal is read as it was written, with entries that replaced others", () => {
  const records = written([
    [1, 1, 2, 3],
    [2, 3],
    [2, 4],
  ]);
  const stored = found(records);
  expect(shown(stored)).toBe("1:1 2:1 3:2 4:2");
  expect(stored).toMatchObject({ term: 2, vote: other, commit: 0 });
});

test("node: what a damaged record held is damaged, never absent", () => {
  const records = written([
    [1, 1],
    [1, 2],
    [1, 3],
    [1, 4],
  ]);
  expect(shown(found(records, 3))).toBe("1?-1 2?1 3:1 4:1");
  expect(shown(found(records, 3, 4))).toBe("1?-1 2?-1 3?1 4:1");
});

test("node: an entry that a damaged record may have replaced is not taken for the old one", () => {
  const records = written([
    [1, 1, 2, 3],
    [2, 2],
    [2, 3],
  ]);
  expect(shown(found(records))).toBe("1:1 2:2 3:2");
  expect(shown(found(records, 3))).toBe("1?-1 2?2 3:2");
});

test("node: what was committed before is as it was", () => {
  const records = written([
    [4, 1, 2, 3],
    [4, 4],
    [4, 5],
  ]);
  expect(shown(found(records, 3))).toBe("1:4 2:4 3?4 4?4 5:4");
});

test("node: a lost record that left the log as it was harms nothing", () => {
  const records = written([[1, 1, 2], [3], [3, 3]]);
  expect(shown(found(records, 3))).toBe("1:1 2:1 3:3");
});

test("node: without the newest record nobody knows whom the disk voted for", () => {
  const records = written([
    [1, 1],
    [2, 2],
  ]);
  expect(found(records, records.length)).toBeNull();
});
